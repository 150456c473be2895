"""A leader: creates, starts and stops its components, and forwards events from the links."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence

from kv_app.addresses import own_url
from kv_app.core.bootstrap import Condition, Readiness
from kv_app.core.delays import NO_DELAY, NS_PER_MS, DelayModel, LinkDelay
from kv_app.core.log import HeldPositions
from kv_app.core.membership import BaseRecord, Promise
from kv_app.core.messages import PROTOCOL_VERSION, Hello, SeqRange, Welcome
from kv_app.core.reconfiguration import Quorums
from kv_app.errors import ChannelError
from kv_app.replica.replica import Replica
from kv_app.replication.delay_queue import Outbox
from kv_app.replication.link import Link
from kv_app.roles.catch_up import CatchUp
from kv_app.roles.leader_view import LeaderView
from kv_app.roles.opening import Opening
from kv_app.roles.quorum_changes import QuorumChanges
from kv_app.roles.voters import Voters
from kv_app.roles.write_path import WritePath
from kv_app.settings import Settings

logger = logging.getLogger("kv_app.roles.leader")


class Leader(LeaderView):
    """The leader of one epoch. A process leads only epochs that it began itself (rule 5).

    Attributes:
        writes: The path of its writes, from append to response.
        log, state, reads: The attributes of ``writes``.
        quorum_changes: Changes k and f.
        voters: Decides which followers count.
        opening: Opens the epoch, and forms the cluster if there is none.
        now_ns: A monotonic clock.
    """

    def __init__(
        self,
        replica: Replica,
        promise: Promise,
        *,
        base: BaseRecord | None = None,
        is_blank: bool = False,
        needed: Sequence[str] | None = None,
        delays: DelayModel | None = None,
        on_open: Callable[[], None] = lambda: None,
        on_superseded: Callable[[int], None] = lambda _: None,
        on_recovering: Callable[[], None] = lambda: None,
        now_ns: Callable[[], int] = time.perf_counter_ns,
    ) -> None:
        """Creates a leader that connects to its followers when ``start`` is called.

        Args:
            replica: The node's data, including the entire base.
            promise: The node's promise for the epoch that it is to lead.
            base: The base; without one the leader forms a new cluster.
            is_blank: True if the node held no base before. It then does not count toward the
                majority that opens the epoch.
            needed: The URLs of the nodes that have to hold the base before the epoch opens; if not
                given, any majority of the electors is enough.
            delays: The link delays; those of the settings if not given.
            on_open: Called once the leader accepts writes.
            on_superseded: Called with the newer epoch that a follower has promised.
            on_recovering: Called if followers hold data that this node has lost.
            now_ns: A monotonic clock.
        """
        super().__init__(promise.epoch, base, _quorums_of(replica, base))
        self.now_ns = now_ns
        self._on_superseded = on_superseded
        self._tasks: list[asyncio.Task[None]] = []
        # Each part needs those made before it. The links come last, since they report to all parts.
        own, urls = _urls_of(replica, base)
        delays = delays or _delays_of(replica.settings, own)
        writes = self.writes = WritePath(self, replica, delays, now_ns)
        self.log, self.state, self.reads = writes.log, writes.state, writes.reads
        self._tracker = writes.tracker
        self.on_acknowledged: Callable[[Link, Sequence[SeqRange]], None] = writes.on_acknowledged
        self.voters = Voters(
            self, replica, writes.tracker, own_url=own, is_blank=is_blank, needed=needed
        )
        self.quorum_changes = QuorumChanges(
            self, writes, self._try_form, replica.settings.request_timeout_s
        )
        self.opening = Opening(
            self,
            replica,
            promise,
            writes,
            self.voters,
            self.quorum_changes,
            on_open=on_open,
            on_recovering=on_recovering,
        )
        hello = _hello_of(replica, promise)
        self.links = [Link(i, url, replica.settings, hello, self) for i, url in enumerate(urls)]
        self.delays = writes.delays
        self._try_form()

    # --- life ---------------------------------------------------------------------------------

    def start(self) -> None:
        """Starts to connect to all followers."""
        if self.write_quorum > len(self.links):
            logger.warning(
                "WRITE_QUORUM=%d exceeds the number of followers (%d), so writes will be refused.",
                self.write_quorum,
                len(self.links),
            )
        self._tasks = [asyncio.create_task(link.run()) for link in self.links]
        self.opening.try_open()

    def drain(self) -> None:
        """Refuses new writes from now on; those in the log may still commit."""
        self.decision = Readiness(Condition.DRAINING, "the node is shutting down")

    async def stop(self) -> None:
        """Closes all links. The outcome of writes that are still waiting is unknown."""
        self.drain()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        # The last sync may still commit writes. Only then are the rest answered as unknown.
        if self.writes.group_commit is not None:
            await self.writes.group_commit.close()
        self.writes.end_waits()

    def abdicate(self, promised: int) -> list[asyncio.Task[None]]:
        """Steps down immediately: nothing more is committed, made visible or sent (rule 9).

        The log returns to the replica. The outcome of waiting writes is unknown.

        Args:
            promised: The newer epoch that has been promised; 0 if there is none.

        Returns:
            The tasks of its links, which are about to end.
        """
        # Not a coroutine, on purpose: if another task ran meanwhile, an acknowledgment could commit
        # a write that the new epoch does not have.
        self.decision = Readiness(
            Condition.SUPERSEDED,
            f"this node was the leader of epoch {self.epoch}, but epoch {promised} has started",
        )
        self.is_open = False
        # The tasks that wait for these events check the node's role next.
        self.opened.set()
        self.counted.set()
        self.writes.return_log()
        for task in self._tasks:
            task.cancel()
        self.writes.end_waits(f"epoch {self.epoch} has ended")
        self.reads.end()
        self.voters.end()
        self.quorum_changes.end()
        return self._tasks

    def end_waits(self) -> None:
        """Ends all current and future waits for followers, because the node is stopping.

        The outcome of writes and changes of k is unknown; reads are refused.
        """
        self.writes.end_waits()
        self.voters.end()
        self.quorum_changes.end()
        self.counted.set()

    # --- for the links ------------------------------------------------------------------------

    @property
    def stable_seq(self) -> int:
        """Every entry at or below is committed."""
        return self._tracker.stable_seq

    def catch_up(
        self,
        held: HeldPositions,
        outbox: Outbox,
        yield_to_clients: Callable[[], Awaitable[None]],
        on_snapshot_sent: Callable[[], None],
    ) -> CatchUp:
        """Returns the catch-up of a follower; see ``LinkOwner``."""
        return CatchUp(self.writes, held, outbox, yield_to_clients, on_snapshot_sent)

    def _try_form(self) -> None:
        self.opening.try_form()

    def on_tried(self) -> None:
        """The first attempt to reach a follower has failed."""
        self._try_form()

    def on_welcome(self, link: Link, welcome: Welcome) -> None:
        """Decides whether a follower may follow, and whether a cluster can be formed with it.

        Raises:
            ChannelError: The follower may not; the message says why.
        """
        self.voters.on_welcome(link, welcome)
        # Before the refusal below: an empty leader has to know that this follower holds data. Then
        # it recovers the data instead of forming a new cluster.
        self._try_form()
        if link.progress.has_data:
            raise ChannelError(
                "the follower has entries from an earlier leader, which this leader will not "
                "overwrite"
            )

    def on_connected(self, link: Link) -> None:
        """A follower is now receiving entries."""
        self.voters.on_connected(link)

    def may_admit(self, link: Link) -> bool:
        """Returns whether a learner that has caught up may be given the base."""
        return self.voters.may_admit(link)

    def on_base_held(self, link: Link) -> None:
        """A follower holds the base: it has just received it, or has reconnected with it."""
        self.opening.on_base_held(link)

    def on_confirmed(self, link: Link, number: int) -> None:
        """A follower has answered that it still follows this leader."""
        self.voters.on_confirmed(link, number)

    def on_superseded(self, link: Link, promised: int) -> None:
        """Steps down: a follower has promised a newer epoch, or another attempt at this one."""
        if self.base is None:  # this node is still forming a cluster, and the follower has one
            link.progress.has_data = True
            self._try_form()
        else:
            self._on_superseded(promised)

    # --- control ------------------------------------------------------------------------------

    @property
    def base_progress(self) -> int:
        """A sum over all followers that changes as long as any of them receives the base.

        It falls when a follower reconnects and holds less than before.
        """
        return sum(link.progress.held.contiguous + link.parts for link in self.links)

    @property
    def write_quorum(self) -> int:
        """The k of new writes."""
        return self.quorums.write_quorum

    @property
    def delays(self) -> DelayModel:
        """The link delays of new entries."""
        return self.writes.delays

    @delays.setter
    def delays(self, delays: DelayModel) -> None:
        self.writes.delays = delays
        for link in self.links:
            link.ack_ns = int(delays.of(link.url).ack_ms * NS_PER_MS)


def _quorums_of(replica: Replica, base: BaseRecord | None) -> Quorums:
    """Returns the write quorum of the base, or without a base that of the settings."""
    if base is None:
        k = replica.settings.initial_write_quorum
        return Quorums(k, k, k)
    return Quorums(base.config.write_quorum, base.config.floor, base.config.wanted)


def _delays_of(settings: Settings, own_url: str) -> DelayModel:
    """Returns the configured link delays.

    After a failover, a link between two former followers uses whichever of their two distributions
    has the higher median.
    """
    links = settings.link_delays
    own = links.get(own_url, NO_DELAY)
    return DelayModel(
        LinkDelay.of([settings.min_delay_ms, settings.max_delay_ms]),
        settings.delay_seed,
        settings.delay_kind,
        {url: max(own, link, key=lambda delay: delay.at(0.5)) for url, link in links.items()},
    )


def _urls_of(replica: Replica, base: BaseRecord | None) -> tuple[str, Sequence[str]]:
    """Returns the leader's own URL, and those of its followers."""
    settings = replica.settings
    if base is None:
        return settings.advertise_url, settings.follower_urls
    members = base.config.members
    own = own_url(members, settings.node_id, settings.advertise_url)
    return own, [member.url for member in members if member.url != own]


def _hello_of(replica: Replica, promise: Promise) -> Hello:
    """Returns the leader's hello; each link fills in ``last_seq`` and ``is_formed``."""
    settings, cluster_id = replica.settings, replica.hard_state.cluster_id
    return Hello(
        PROTOCOL_VERSION,
        cluster_id,
        promise.epoch,
        settings.node_id,
        settings.advertise_url,
        last_seq=0,
        attempt=promise.attempt,
        is_formed=False,
    )
