"""The leader's end of the channel to one follower.

A link reconnects indefinitely. It sends entries, and reports acknowledgments to its owner, the
leader. It knows nothing of quorums or of the meaning of entries.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from copy import replace
from typing import Any, Protocol

import msgspec

from kv_app.core.log import HeldPositions, Log, LogRecord
from kv_app.core.membership import BaseRecord
from kv_app.core.messages import (
    CLOSE_NORMAL,
    CLOSE_PROTOCOL,
    CLOSE_REFUSED,
    CLOSE_SILENT,
    DECODE_ERRORS,
    Ack,
    Base,
    BaseHeld,
    CaughtUp,
    Confirm,
    Confirmed,
    FollowerMessage,
    Heartbeat,
    Hello,
    Lost,
    Refusal,
    Replace,
    SeqRange,
    Welcome,
)
from kv_app.core.peer_checks import check_welcome
from kv_app.errors import ChannelError, ProtocolViolationError
from kv_app.replication.channel import Channel, Silence, connect
from kv_app.replication.delay_queue import Outbox, Wire
from kv_app.replication.peers import node_headers
from kv_app.replication.progress import Progress
from kv_app.replication.reconnecting import CUT, ISOLATED, Reconnecting
from kv_app.settings import Settings

logger = logging.getLogger("kv_app.replication.link")

MAX_ACK_BYTES = 16 << 20
# How long a leader waits for a channel to open, and for the follower's welcome.
CONNECT_TIMEOUT_S = 5.0

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(FollowerMessage).decode


class Link(Reconnecting):
    """The channel from a leader to one follower, and the follower's progress.

    Attributes:
        index: The follower's number, from 0; its bit in the quorum's masks.
        progress: Which entries the follower has.
        parts: A number that grows while the follower receives what it had missed.
        ack_ns: The injected delay of each acknowledgment.
    """

    def __init__(
        self, index: int, url: str, settings: Settings, hello: Hello, owner: LinkOwner
    ) -> None:
        """Creates a link that connects once ``run`` is called.

        Args:
            index: The follower's number, from 0.
            url: The follower's URL.
            settings: The leader's settings.
            hello: The leader's hello; each channel fills in ``last_seq`` and ``is_formed``.
            owner: The leader.
        """
        super().__init__(url, settings.reconnect_max_s)
        self.index = index
        self.progress = Progress()
        self.parts = self.ack_ns = 0
        self._settings = settings
        self._hello = hello
        self._owner = owner
        self._loop = asyncio.get_running_loop()
        self._welcomed: asyncio.Future[None] | None = None
        self._outbox: Outbox | None = None
        self._acks: Wire[Ack] = Wire(self._on_acks, owner.now_ns)
        # Set exactly while the follower is connected.
        self._catch_up: CatchUp | None = None
        self._catching_up: asyncio.Task[None] | None = None
        # True from a fall-back until the follower confirms its snapshot. Entries in transit may
        # make it unnecessary, but a follower with a part of it writes no checkpoints.
        self._is_snapshot_due = False
        # True if this channel's hello said that the cluster is still to be formed.
        self._was_forming = False
        # The newest leadership check that was sent on this channel.
        self._asked = 0
        self._last_sent_s = 0.0
        self._writable = asyncio.Event()

    @property
    def counts(self) -> bool:
        """True while the follower's acknowledgments count toward the quorum."""
        catch_up = self._catch_up
        return catch_up is not None and not (
            self.progress.is_learner or catch_up.is_receiving_snapshot
        )

    @property
    def is_receiving_snapshot(self) -> bool:
        """True while the follower receives a snapshot instead of entries, and does not count."""
        return self._catch_up is not None and self._catch_up.is_receiving_snapshot

    @property
    def needs_deletions_above(self) -> int | None:
        """The leader must remember deletions above this position for the follower, if any."""
        return self._catch_up.needs_deletions_above if self._catch_up is not None else None

    @property
    def is_welcome(self) -> bool:
        """True from the follower's welcome to the end of its channel."""
        return self._channel is not None and self._welcomed is not None and self._welcomed.done()

    # --- sending ------------------------------------------------------------------------------

    def offer(self, records: Sequence[LogRecord], frames: Sequence[bytes]) -> None:
        """Sends new records, after those that the follower had missed.

        Args:
            records: New records, ascending.
            frames: The same records as encoded batches; empty if one of them has a delay.
        """
        outbox, catch_up, log = self._outbox, self._catch_up, self._owner.log
        if outbox is None or catch_up is None or not catch_up.is_live:
            return  # the catch-up will find these records in the log
        if frames and outbox.send_at_once(frames):
            return
        outbox.push(records)
        # The follower may not yet have acknowledged a snapshot that it was sent.
        if max(self.progress.held.contiguous, catch_up.last_snapshot_seq) + 1 >= log.first_seq:
            outbox.flush()
            return
        logger.warning(
            "Follower %s at %s is too slow: it is missing entries that are no longer in the log.",
            self.progress.node_id,
            self.url,
        )
        # The channel stays open, because closing it would discard a snapshot that is in transit.
        self._is_snapshot_due = True
        catch_up.fall_back()
        self._continue(catch_up)

    @property
    def waiting(self) -> int:
        """How many entries are queued until the follower reads them."""
        return len(self._outbox) if self._outbox is not None else 0

    def _wait_ns(self, record: LogRecord) -> int:
        """Returns how much of an entry's link delay is left."""
        if record.delays.is_zero:
            return 0
        entry, follower = record.entry, self.progress.node_id or ""
        delay_ns = record.delays.draw_ns(follower, entry.epoch, entry.seq, self.url)
        return max(0, record.appended_ns + delay_ns - self._owner.now_ns())

    def _send(self, payload: bytes) -> None:
        if self._channel is not None:
            self._last_sent_s = self._loop.time()
            self._channel.send(payload)

    # --- receiving ----------------------------------------------------------------------------

    def on_message(self, payload: bytes) -> None:
        """Handles a message from the follower; a protocol violation closes the channel."""
        try:
            self._on(_decode(payload))
        except (*DECODE_ERRORS, ProtocolViolationError) as error:
            self._disconnect(CLOSE_PROTOCOL, f"the follower violated the protocol: {error}")
        except ChannelError as error:
            self._disconnect(CLOSE_REFUSED, str(error))

    def on_writable(self) -> None:
        """Resumes sending, because the follower is reading again."""
        self._writable.set()
        if self._outbox is not None:
            self._outbox.flush()

    def on_cut(self) -> None:
        """Drops everything in transit, in both directions."""
        self._acks.lose()
        self._send(_encode(Lost()))

    def _on(self, message: FollowerMessage) -> None:
        match message:
            case Ack() if self.ack_ns:
                self._acks.carry([(message, self.ack_ns)], is_fifo=True)
            case Ack():
                self._on_ack(message.ranges)
            case CaughtUp():
                self._on_caught_up(message)
            case Welcome():
                self._on_welcome(message)
            case BaseHeld():
                self._on_base_held(message)
            case Confirmed():
                self._on_confirmed(message.round)
            case Refusal():
                self._on_refusal(message)

    def _on_refusal(self, refusal: Refusal) -> None:
        """Closes the channel, and may end the epoch if the follower has promised a newer one.

        Only a follower of the same cluster can end an epoch. A leader that is still forming its
        cluster respects any promise, which proves that a cluster exists.
        """
        is_same_cluster = refusal.cluster_id == self._hello.cluster_id
        if refusal.promised and (is_same_cluster or self._owner.base is None):
            self._owner.on_superseded(self, refusal.promised)
        raise ChannelError(f"the follower refused the channel: {refusal.reason}")

    def _on_acks(self, due: Sequence[Ack]) -> None:
        """Handles acknowledgments whose link delay has elapsed."""
        try:
            for ack in due:
                self._on_ack(ack.ranges)
        except ProtocolViolationError as error:
            self._disconnect(CLOSE_PROTOCOL, f"the follower violated the protocol: {error}")

    def _on_ack(self, ranges: Sequence[SeqRange]) -> None:
        if not self.is_connected:
            raise ProtocolViolationError("an acknowledgment arrived before the welcome message")
        self.progress.acknowledged(ranges, self._owner.log.last_seq)
        if self.progress.is_learner:
            # An older voter acknowledges the base without waiting for its disk. So if it answers
            # and still lacks a part, that part is in transit, perhaps long after it was sent.
            if self.progress.is_older_voter and not self.progress.is_base_sent:
                self.parts += 1
            self.offer_base()
        elif ranges:
            self._owner.on_acknowledged(self, ranges)

    def _on_caught_up(self, message: CaughtUp) -> None:
        if not self.is_connected:
            raise ProtocolViolationError("a snapshot was confirmed before the welcome message")
        catch_up = self._catch_up
        if catch_up is not None and not catch_up.is_receiving_snapshot:
            self._is_snapshot_due &= message.contiguous != catch_up.last_snapshot_seq
        held = [SeqRange(1, message.contiguous)] if message.contiguous else []
        self.progress.acknowledged(held, self._owner.log.last_seq)
        if self.progress.is_learner:
            self.offer_base()
        else:
            self._report_held()

    def offer_base(self) -> None:
        """Sends the base to a follower that has caught up: with the base it becomes a voter.

        A voter of an older epoch gets it at once, a learner when ``Voters.may_admit`` allows it.
        """
        base, progress = self._owner.base, self.progress
        if (
            base is not None
            and self.is_connected
            and progress.lacks_base_only
            and not self.is_receiving_snapshot
            and (progress.is_older_voter or self._owner.may_admit(self))
        ):
            progress.is_base_sent = True
            self._send(_encode(Base(base, progress.incarnation)))

    def ask(self, number: int) -> None:
        """Asks the follower whether it still follows this leader."""
        if self.is_connected:
            self._asked = number
            self._send(_encode(Confirm(number)))

    def _on_confirmed(self, number: int) -> None:
        if number > self._asked:
            raise ProtocolViolationError(
                f"it confirmed leadership check {number}, but the latest check is {self._asked}"
            )
        self._owner.on_confirmed(self, number)

    def _on_base_held(self, message: BaseHeld) -> None:
        if not self.progress.is_base_sent or message.epoch != self._hello.epoch:
            raise ProtocolViolationError(
                f"it confirmed a base of epoch {message.epoch}, which was not sent to it"
            )
        self.progress.installed_base()
        logger.info(
            "Follower %s at %s has caught up, and now counts toward the write quorum.",
            self.progress.node_id,
            self.url,
        )
        self._owner.on_base_held(self)
        self._report_held()

    def _report_held(self) -> None:
        """Reports the uncommitted entries that the follower holds.

        Their acknowledgments may have been lost with an earlier channel. Committed entries need
        none, and may be a whole log.
        """
        self._owner.on_acknowledged(self, self.progress.held_above(self._owner.stable_seq))

    def _on_welcome(self, welcome: Welcome) -> None:
        if self._welcomed is None or self._welcomed.done():
            raise ProtocolViolationError("a second welcome message arrived")
        check_welcome(welcome)
        self.progress.introduced(welcome)
        self.is_tried = True
        if self._was_forming and self._owner.base is not None:
            raise ChannelError(
                "the cluster was formed during the handshake, so the leader has to reconnect"
            )
        self._asked = 0
        owner = self._owner
        owner.on_welcome(self, welcome)  # this may form the cluster, and so set ``owner.base``
        self.progress.welcomed(welcome, self._hello.epoch, owner.base, owner.log.last_seq)
        self._welcomed.set_result(None)

    # --- connecting ---------------------------------------------------------------------------

    async def _connect(self) -> None:
        """Opens the channel, says hello, and waits for the welcome."""
        headers = list(node_headers(self._settings.cluster_token).items())
        address = f"ws{self.url.removeprefix('http')}/replication"
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                channel = await self._say_hello(address, headers)
        except TimeoutError:
            raise ChannelError(
                f"the follower did not respond within {CONNECT_TIMEOUT_S:g} s"
            ) from None
        self._check_allowed()
        if self._welcomed is None or not self._welcomed.done():
            raise ChannelError(channel.closed.result())

    def _check_allowed(self) -> None:
        """Aborts a connection attempt if the link was cut or muted meanwhile."""
        if not self.may_connect:
            raise ChannelError(CUT if self.is_cut else ISOLATED)

    async def _say_hello(self, address: str, headers: Sequence[tuple[str, str]]) -> Channel:
        """Returns a channel on which the follower has answered, or which has ended."""
        self._welcomed = self._loop.create_future()
        channel = self._channel = await connect(address, headers, self, max_bytes=MAX_ACK_BYTES)
        self._check_allowed()
        self._was_forming = self._owner.base is None
        hello = replace(
            self._hello, last_seq=self._owner.log.last_seq, is_formed=not self._was_forming
        )
        self._send(_encode(hello))
        waits: list[asyncio.Future[Any]] = [self._welcomed, channel.closed]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        return channel

    async def _serve(self) -> None:
        """Sends what the follower is missing, then keeps the channel alive until it closes."""
        channel = self._channel
        if channel is None:
            raise ChannelError("the channel was closed")
        try:
            self._begin(channel)
            silence, heard_s = Silence(self._settings.heartbeat_timeout_s), channel.last_received_s
            while not channel.closed.done():
                await asyncio.wait([channel.closed], timeout=silence.interval_s)
                if heard_s != channel.last_received_s:
                    heard_s = channel.last_received_s
                    silence.heard()
                self._keep_alive(channel, silence)
            self._note(channel.closed.result())
        finally:
            if self._catching_up is not None:
                self._catching_up.cancel()

    def _begin(self, channel: Channel) -> None:
        """Starts to replicate."""
        owner, progress = self._owner, self.progress
        outbox = self._outbox = Outbox(
            progress.node_id or "",
            self._send,
            lambda: channel.is_congested,
            lambda: owner.stable_seq,
            self._wait_ns,
        )
        catch_up = self._catch_up = owner.catch_up(
            progress.held, outbox, lambda: self._yield_to_clients(channel), self._on_snapshot_sent
        )
        if self._is_snapshot_due:
            catch_up.fall_back()
        self.is_connected = True
        self.detail = ""
        logger.info("Follower %s at %s is connected.", progress.node_id, self.url)
        if progress.truncate_to is not None:
            self._send(_encode(Replace(progress.truncate_to)))
        owner.on_connected(self)
        if not progress.is_learner:
            owner.on_base_held(self)
            self._report_held()
        is_live = catch_up.send_next_part()
        # After the entries of the base, on the same channel.
        self.offer_base()
        if not is_live:
            self._continue(catch_up)

    def _continue(self, catch_up: CatchUp) -> None:
        """Sends the rest of what the follower is missing, in a task."""
        self._catching_up = asyncio.create_task(catch_up.run())
        self._catching_up.add_done_callback(self._on_catch_up_done)

    def _on_snapshot_sent(self) -> None:
        """Continues as with a follower that has just connected: now entries follow."""
        self.offer_base()
        if not self.progress.is_learner:
            self._owner.on_base_held(self)
            self._report_held()

    def _on_catch_up_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            logger.error(
                "An internal error occurred while sending missing entries to %s.",
                self.url,
                exc_info=error,
            )
            self._disconnect(CLOSE_NORMAL, "the leader had an internal error (see its log)")

    async def _yield_to_clients(self, channel: Channel) -> None:
        """Yields to client writes, and waits while the follower is not reading."""
        self.parts += 1
        self._writable.clear()
        if channel.is_congested:
            await self._writable.wait()
        else:
            await asyncio.sleep(0)

    def _keep_alive(self, channel: Channel, silence: Silence) -> None:
        now_s = self._loop.time()
        if silence.check():
            self._disconnect(
                CLOSE_SILENT,
                f"the follower sent nothing for {self._settings.heartbeat_timeout_s:g} s",
            )
        # A follower does not reply to each part of a snapshot, so heartbeats are sent even then.
        elif now_s - min(self._last_sent_s, channel.last_received_s) > silence.interval_s / 2:
            self._send(_encode(Heartbeat(self._owner.log.last_seq, self._owner.stable_seq)))

    def _disconnect(self, code: int, reason: str) -> None:
        self._note(reason)
        if self._channel is not None:
            self._channel.close(code, reason)

    def _down(self) -> None:
        """Forgets the channel; the log still has everything that was not acknowledged."""
        was_connected, self.is_connected = self.is_connected, False
        if self._channel is not None:
            self._channel.close(CLOSE_NORMAL, "the leader closed the channel")
        self._channel = None
        self._acks.close()
        self._outbox = self._catch_up = None
        if self._owner.base is None and self.progress.has_data is False:
            # It may return with data, so no cluster is formed with it until it reports again.
            self.progress.has_data = None
        if was_connected:
            why = self.detail or "this node closed the channel"
            logger.warning(
                "Follower %s at %s is disconnected: %s.", self.progress.node_id, self.url, why
            )

    def _on_tried(self) -> None:
        self._owner.on_tried()


# --------------------------------------------------------------------------------------------------
# What a link asks of its owner, the leader.


class CatchUp(Protocol):
    """Sends one follower what it is missing; see ``roles/catch_up.py``.

    Attributes:
        is_live: True once the entire log has been queued, and new entries follow by ``Link.offer``.
        is_receiving_snapshot: True while a snapshot is being sent instead of entries.
        last_snapshot_seq: The position of the last completely sent snapshot; 0 if there is none.
    """

    is_live: bool
    is_receiving_snapshot: bool
    last_snapshot_seq: int

    @property
    def needs_deletions_above(self) -> int | None:
        """The leader must remember deletions above this position for the follower, if any."""

    def send_next_part(self) -> bool:
        """Queues the next part of the log; returns True if that was the last."""

    def fall_back(self) -> None:
        """Makes a snapshot the next thing to be sent."""

    async def run(self) -> None:
        """Sends what the follower is missing, no faster than it reads, until it is live."""


class LinkOwner(Protocol):
    """The leader, as its links see it.

    Attributes:
        log: Its newest entries.
        now_ns: Its monotonic clock.
        on_acknowledged: Called with the positions that a follower has acknowledged. It is an
            attribute so that it can be the counting function itself, which runs once per write and
            follower.
    """

    log: Log
    now_ns: Callable[[], int]
    on_acknowledged: Callable[[Link, Sequence[SeqRange]], None]

    @property
    def base(self) -> BaseRecord | None:
        """The base of its epoch; None before the cluster is formed."""

    @property
    def stable_seq(self) -> int:
        """Everything at or below is committed."""

    def catch_up(
        self,
        held: HeldPositions,
        outbox: Outbox,
        yield_to_clients: Callable[[], Awaitable[None]],
        on_snapshot_sent: Callable[[], None],
    ) -> CatchUp:
        """Returns the catch-up of a follower.

        Args:
            held: The positions that the follower holds.
            outbox: Sends to the follower.
            yield_to_clients: Lets other tasks run, and waits while the channel is congested.
            on_snapshot_sent: Called when entries resume after a snapshot.
        """

    def on_tried(self) -> None:
        """The first attempt to reach a follower has failed."""

    def on_welcome(self, link: Link, welcome: Welcome) -> None:
        """A follower has reported what it holds.

        Raises:
            ChannelError: The follower may not follow; the message says why.
        """

    def on_connected(self, link: Link) -> None:
        """A follower is now receiving entries."""

    def may_admit(self, link: Link) -> bool:
        """Returns whether a learner that has caught up may be given the base."""

    def on_base_held(self, link: Link) -> None:
        """A follower holds the base: it has just received it, or has reconnected with it."""

    def on_confirmed(self, link: Link, number: int) -> None:
        """A follower has answered a leadership check: it still follows this leader."""

    def on_superseded(self, link: Link, promised: int) -> None:
        """A follower has promised a newer epoch, or another attempt at this one."""
