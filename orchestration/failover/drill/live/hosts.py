"""Decides whether one host of an address with several has become a second leader. Does no I/O.

A write would prove that, but it would damage a follower that accepts writes. So only a host that
was seen to be promoted gets one. Any other shows that it follows by receiving the leader's writes.

A host counts as promoted if it accepts writes after it was read-only, if it reports the leader's
role after its logins failed, or if another node has taken its place. Any other writable host is a
*suspect* while it has received none of the leader's writes for `SHARING_NS`. Its role is then
unknown, so a host that is still a suspect at the end makes the drill inconclusive.
"""

from collections.abc import Callable

from orchestration.engines.interface.probe import Symptom
from orchestration.engines.interface.server import Relation, Role, Server, relate
from orchestration.failover.drill.analysis.outages import SHARING_NS
from orchestration.failover.drill.records import NS_PER_S, Attempt


class WatchedHost:
    """Takes the result of each login for writes.

    Attributes:
        suspect: the name of its server, while that accepts writes and lacks those of the leader.
    """

    def __init__(self) -> None:
        self.suspect = ""
        # The server that last accepted writes here without a promotion, and when.
        self._usual: Server | None = None
        self._usual_ns = 0
        self._has_led = False
        self._failure: Symptom | None = None
        self._awaited: Attempt | None = None

    def note_failure(self, symptom: Symptom) -> None:
        self._failure, self._awaited = symptom, None
        if symptom is Symptom.READ_ONLY:
            self._usual, self.suspect = None, ""

    def is_promoted(self, server: Server, now_ns: int) -> bool:
        if self._usual:
            elapsed_s = (now_ns - self._usual_ns) / NS_PER_S
            return relate(self._usual, server, elapsed_s) is Relation.OTHER_NODE
        if self._failure is Symptom.READ_ONLY:
            return True
        # A standby can refuse logins until its promotion.
        return self._failure is not None and server.role is Role.LEADER

    def note_leading(self, server: Server, now_ns: int) -> None:
        self._usual, self._usual_ns, self._has_led = server, now_ns, True
        self._awaited, self.suspect = None, ""

    def note_writable(self, server: Server, now_ns: int) -> None:
        if not self._usual or self._usual.incarnation != server.incarnation:
            self._has_led = False
        self._usual, self._usual_ns = server, now_ns

    def check(self, name: str, latest: Attempt, has_any: Callable[[int, int], bool]) -> None:
        """Look for the leader's writes on a writable server that was not promoted.

        Args:
            latest: the last write that the leader has acknowledged.
            has_any: whether the server has a number from the first up to the second.
        """
        awaited = self._awaited
        if self._has_led:
            return  # the pool follows a former leader
        if awaited is None or awaited.node != latest.node:
            self._awaited = latest
        elif has_any(awaited.key, max(awaited.key, latest.key) + 1):
            self._awaited, self.suspect = latest, ""
        elif latest.end_ns - awaited.end_ns > SHARING_NS:
            self.suspect = name
