"""Finds the outages in a stream of writes, for the live view and for the report; pure.

Invariant: one server is the leader at a time, and downtime is a gap between acknowledgments of
leaders. A former leader that acknowledges beside the current one is in a split brain, unless the
current one gets those writes. It leads again only if new connections reach it and the current one
falls silent.

An outage is a change of the server, or an acknowledgment that is overdue. The members of a Galera
cluster get each other's writes within `SHARING_NS`, and so are not in a split brain.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestration.engines.interface.probe import Symptom
from orchestration.failover.drill.records import NS_PER_MS, NS_PER_S, Attempt

# A gap between acknowledgments is an outage if it exceeds the interval between writes by this much.
MIN_STALL_NS: Final = NS_PER_S
MIN_GAP_WITH_ERRORS_NS: Final = 250 * NS_PER_MS
# Gaps that are closer together are one outage, unless each of them ends on another server.
MERGE_NS: Final = 2 * NS_PER_S
# How long a write of a former leader may take to reach the current one.
SHARING_NS: Final = 2 * NS_PER_S


@dataclass(slots=True)
class Outage:
    """A time without acknowledged writes, or a change of server, or both.

    Attributes:
        gaps: for each gap, the times of the acknowledgments before and after it.
        new_server: empty if a server with the same name resumed, or none did.
        split_brain_ns: how long the old server kept acknowledging writes beside the new one.
        is_shared: whether the new server got a later write of the old one, as in Galera.
    """

    gaps: list[tuple[int, int]]
    old_server: str
    new_server: str = ""
    switched_ns: int = 0
    split_brain_ns: int = 0
    is_over: bool = True
    is_shared: bool = False

    @property
    def start_ns(self) -> int:
        return self.gaps[0][0]

    @property
    def end_ns(self) -> int:
        return self.gaps[-1][1]

    @property
    def downtime_s(self) -> float:
        return sum(end_ns - start_ns for start_ns, end_ns in self.gaps) / NS_PER_S


@dataclass(slots=True)
class _Return:
    """New connections lead to a former server again.

    That is a failback if the current server falls silent, and otherwise a split brain.

    Attributes:
        gap: from the current server's acknowledgment before the return, to the return.
        split_brain_ns: that of the former server before its return.
        last_ack_ns: its last acknowledgment on a new connection.
    """

    server: str
    gap: tuple[int, int]
    split_brain_ns: int
    last_ack_ns: int = 0


class Sought(NamedTuple):
    """A write of a former leader, and the outage of that server with its split brain until then."""

    number: int
    acknowledged_ns: int
    outage: Outage
    split_brain_ns: int

    def is_overdue(self, at_ns: int) -> bool:
        return at_ns - self.acknowledged_ns > SHARING_NS


@dataclass(slots=True)
class OutageTracker:
    """Follows which server is the leader, by its acknowledgments.

    Those of a server that has been replaced do not end an outage, since they are likely to be lost.

    Attributes:
        last_ack_ns: the last acknowledgment of the current server.
        replaced: for each former server, the outage in which it was replaced.
        sought: the write to look for on the current server; see `Attempt.found`.
    """

    interval_ns: int
    outages: list[Outage] = field(default_factory=list)
    server: str = ""
    last_ack_ns: int = 0
    replaced: dict[str, Outage] = field(default_factory=dict)
    sought: Sought | None = None
    _last_sent_ns: int = 0  # of the write that was acknowledged at `last_ack_ns`
    _switched_ns: int = 0
    _steady_since_ns: int = 0
    _return: _Return | None = None
    # Since the last acknowledgment of the current server:
    _has_errors: bool = False
    _paused_ns: int = 0

    def add(self, attempt: Attempt) -> None:
        """Take the next write, in the order in which writes ended."""
        server = attempt.node or ""
        at_ns = attempt.end_ns
        self._paused_ns += attempt.paused_ns
        if not attempt.is_ok:
            # Connections that stay on a former leader say nothing about the current one.
            self._has_errors |= attempt.symptom is not Symptom.TIMED_OUT and not (
                attempt.is_stranded and server != self.server
            )
            return
        self.server = self.server or server
        self._note_sharing(attempt)
        is_new = server != self.server and server not in self.replaced
        if server != self.server and (is_new or self.is_down(at_ns)):
            self._fail_back()
        if server != self.server and attempt.start_ns < self._switched_ns:
            return  # a late response says nothing about which server leads now
        if is_new:
            self._switch(server, (self.last_ack_ns, at_ns))
        elif server != self.server:
            self._add_from_former(server, attempt)
        elif self.last_ack_ns and self.is_down(at_ns):
            self._add_gap((self.last_ack_ns, at_ns))
            self._return = None  # the former server did not take over meanwhile
        elif self._return and attempt.start_ns > self._return.last_ack_ns + MERGE_NS:
            self._return = None  # new connections, at least one per second, no longer lead there
        if server == self.server:
            self.last_ack_ns, self._last_sent_ns = at_ns, attempt.start_ns
            self._has_errors, self._paused_ns = False, 0

    def is_down(self, at_ns: int) -> bool:
        """Whether the time since the last acknowledgment is long enough to be an outage."""
        overdue_ns = at_ns - self.last_ack_ns - self._paused_ns - self.interval_ns
        return overdue_ns >= (MIN_GAP_WITH_ERRORS_NS if self._has_errors else MIN_STALL_NS)

    def steady_ns(self, at_ns: int) -> int:
        """How long one server, and no other, has been acknowledging writes."""
        return 0 if self.is_down(at_ns) else max(self.last_ack_ns - self._steady_since_ns, 0)

    def was_replaced(self, server: str, at_ns: int) -> bool:
        """Whether, at that time, a server was a former leader and another one was working."""
        begun = [outage for outage in self.outages if outage.start_ns < at_ns]
        failovers = [outage for outage in begun if 0 < outage.switched_ns <= at_ns]
        own = [outage for outage in failovers if outage.old_server == server]
        return (
            bool(own)
            and not own[-1].is_shared
            and failovers[-1].new_server != server
            and begun[-1].is_over
        )

    def is_peer(self, server: str) -> bool:
        """Whether a former leader was seen to pass its writes on."""
        return server in self.replaced and self.replaced[server].is_shared

    def finish(self, at_ns: int) -> None:
        if self._return and (self._last_sent_ns < self._return.gap[1] or self.is_down(at_ns)):
            self._fail_back()
        if self.server and self.is_down(at_ns):
            self._add_gap((self.last_ack_ns, at_ns)).is_over = False

    def _note_sharing(self, write: Attempt) -> None:
        if (sought := self.sought) and write.found == sought.number:
            sought.outage.is_shared, sought.outage.split_brain_ns = True, sought.split_brain_ns
            self.sought = self._return = None

    def _add_from_former(self, server: str, write: Attempt) -> None:
        outage, at_ns = self.replaced[server], write.end_ns
        if outage.is_shared and not self.is_down(at_ns):
            return
        if self.sought is None or self.sought.is_overdue(at_ns):
            self.sought = Sought(write.key, at_ns, outage, outage.split_brain_ns)
        if write.is_fresh and not (self._return and self._return.server == server):
            self._return = _Return(server, (self.last_ack_ns, at_ns), outage.split_brain_ns)
        if not outage.is_shared:
            outage.split_brain_ns, self._steady_since_ns = at_ns - outage.switched_ns, at_ns
        if write.is_fresh and self._return:
            self._return.last_ack_ns = at_ns
            if self.is_down(at_ns):
                self._fail_back()

    def _fail_back(self) -> None:
        """If a former server has returned, it was the leader since, and the current one a rival."""
        if not (returned := self._return):
            return
        self.replaced[returned.server].split_brain_ns = returned.split_brain_ns
        outage = self._switch(returned.server, returned.gap)
        if self._last_sent_ns > outage.switched_ns:
            outage.split_brain_ns = self.last_ack_ns - outage.switched_ns
        self._steady_since_ns = outage.switched_ns + outage.split_brain_ns
        self.last_ack_ns = max(self.last_ack_ns, returned.last_ack_ns)

    def _switch(self, server: str, gap: tuple[int, int]) -> Outage:
        outage = self._add_gap(gap, is_switch=True)
        outage.new_server = server
        outage.switched_ns = self._switched_ns = gap[1]
        self.replaced.pop(server, None)
        self.replaced[self.server], self.server = outage, server
        self.sought = self._return = None
        return outage

    def _add_gap(self, gap: tuple[int, int], *, is_switch: bool = False) -> Outage:
        last = self.outages[-1] if self.outages else None
        if not last or gap[0] - last.end_ns > MERGE_NS or (is_switch and last.new_server):
            self.outages.append(last := Outage([gap], self.server))
        else:
            last.gaps.append(gap)
        self._steady_since_ns = gap[1]
        return last
