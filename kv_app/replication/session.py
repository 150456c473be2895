"""The follower's end of one replication channel, from hello to its end."""

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Final, Protocol

import msgspec

from kv_app.core.bounds import shown
from kv_app.core.log import to_ranges
from kv_app.core.messages import (
    CLOSE_NORMAL,
    CLOSE_PROTOCOL,
    CLOSE_REFUSED,
    CLOSE_REPLACED,
    CLOSE_SILENT,
    DECODE_ERRORS,
    Ack,
    Base,
    BaseHeld,
    CaughtUp,
    Confirm,
    Confirmed,
    Delayed,
    Entries,
    Entry,
    Heartbeat,
    Hello,
    LeaderMessage,
    Lost,
    Refusal,
    Replace,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotKeys,
    Welcome,
    encode,
)
from kv_app.errors import ChannelError, ProtocolViolationError, StorageError, SupersededError
from kv_app.replication.channel import Silence
from kv_app.replication.delay_queue import Wire

logger = logging.getLogger("kv_app.roles.follower")

# How long a follower waits for the leader's hello.
HELLO_TIMEOUT_S = 5.0

_decode = msgspec.msgpack.Decoder(LeaderMessage).decode
_ALIVE: Final = Ack([])


class OpenChannel(Protocol):
    """The follower's end of a channel, as its session uses it.

    Attributes:
        is_congested: The leader reads too slowly, and the send buffer is full.
        last_received_s: The loop's time of the last bytes from the leader.
        closed: Done when the channel has ended, with the reason.
    """

    is_congested: bool
    last_received_s: float
    closed: asyncio.Future[str]

    def send(self, payload: bytes) -> None:
        """Sends one message; does nothing if the channel has ended."""

    def close(self, code: int, reason: str) -> None:
        """Closes the channel with a reason, unless it is already closed."""

    def pause(self) -> None:
        """Delivers no messages until ``resume``."""

    def resume(self) -> None:
        """Resumes delivering messages."""

    def trust(self) -> None:
        """Raises the message size limit, because the hello was accepted."""


class SessionOwner(Protocol):
    """The follower, as its sessions see it; ``Follower`` says what each call does."""

    def leave(self, session: Session) -> None:
        """A session has ended."""

    def follow(self, session: Session, hello: Hello) -> None:
        """Decides whether to follow a leader."""

    async def flush(self) -> None:
        """Makes all received entries durable."""

    def welcome(self) -> Welcome:
        """Returns the answer to a hello."""

    def fail(self, error: StorageError) -> None:
        """Exits the process, because its disk failed."""

    def is_followed(self, session: Session) -> bool:
        """Returns whether the replica accepts entries from this channel."""

    def replace(self, keep: int) -> None:
        """Prepares to replace all entries above a position."""

    def hold_base(self, base: Base) -> bool:
        """Becomes a voter."""

    def take(self, entries: list[Entry], stable_seq: int, done: Callable[[], None]) -> bool:
        """Applies entries."""

    @property
    def is_behind(self) -> bool:
        """True while too many entries are waiting for the disk to accept more of them."""

    def note_stable(self, stable_seq: int) -> None:
        """Notes the leader's commit position."""

    def begin_snapshot(self, begin: SnapshotBegin) -> None:
        """A snapshot follows."""

    def install(self, part: SnapshotChunk | SnapshotKeys) -> None:
        """Installs the next part of a snapshot."""

    def finish_snapshot(self, end: SnapshotEnd, done: Callable[[], None]) -> bool:
        """Handles the end of a snapshot."""


class Session:
    """One replication channel on the follower's side, from hello to its end.

    Each message is handled in the event loop iteration in which it arrived. The exceptions are the
    welcome, which waits for the disk, and entries with a link delay.
    """

    def __init__(
        self,
        accept: Callable[[Hello], SessionOwner],
        silence_s: float,
        now_ns: Callable[[], int] = time.perf_counter_ns,
    ) -> None:
        """Creates a session; ``serve`` gives it a channel.

        Args:
            accept: Returns the follower that receives a leader's entries, or raises
                ``ChannelError``.
            silence_s: A leader that sends nothing for this long is presumed dead.
            now_ns: A monotonic clock.
        """
        self._accept = accept
        self._accepted: SessionOwner | None = None
        self._channel: OpenChannel
        self._silence_s = silence_s
        self._silence = Silence(silence_s)
        # The channel's ``last_received_s`` at the last check.
        self._received_s = 0.0
        # True if something has arrived or was handled since the last reply.
        self._has_advanced = False
        self._loop = asyncio.get_running_loop()
        self._hello: Hello | None = None
        self._welcoming: asyncio.Task[None] | None = None
        # True while no message is read: the disk or the leader has to catch up first.
        self._is_paused = False
        self._is_installing = False  # a snapshot
        # Each entry with the commit position that came with it.
        self._wire: Wire[tuple[Entry, int]] = Wire(self._on_arrived, now_ns)
        self._is_fifo = False
        # The position of the newest snapshot that began.
        self._snapshot_seq = 0
        # Positions that became durable and were not acknowledged yet.
        self._durable: list[int] = []
        self._caught_up: CaughtUp | None = None
        self._acknowledging: asyncio.Handle | None = None

    async def serve(self, channel: OpenChannel) -> None:
        """Follows the leader that says hello on a channel, until the channel ends."""
        self._channel = channel
        no_hello = self._loop.call_later(HELLO_TIMEOUT_S, self._on_no_hello)
        try:
            await channel.closed
            await self._wire.wait_empty()  # delayed entries arrive even if their leader is dead
        finally:
            no_hello.cancel()
            self._wire.close()
            if self._welcoming is not None:
                self._welcoming.cancel()
            channel.close(CLOSE_NORMAL, "this node closed the channel")
            if self._accepted is not None and self._hello is not None:
                self._accepted.leave(self)
                logger.info("The replication channel from %s is closed.", self._hello.leader_id)

    @property
    def is_open(self) -> bool:
        """False once the channel has closed, though entries may still be in transit."""
        return not self._channel.closed.done()

    @property
    def _follower(self) -> SessionOwner:
        """The follower that receives the leader's messages; there is none before the hello."""
        if self._accepted is None:
            raise ProtocolViolationError("the first message on a channel must be a hello")
        return self._accepted

    @property
    def _waits_for_disk(self) -> bool:
        """True while the session reads nothing because of this node's own disk."""
        is_behind = self._accepted is not None and self._accepted.is_behind
        return is_behind or self._welcoming is not None

    # --- events of the channel ----------------------------------------------------------------

    def on_message(self, payload: bytes) -> None:
        """Handles a message from the leader; a protocol violation closes the channel."""
        self._note_progress()
        try:
            self._on(self._read(payload))
        except DECODE_ERRORS as error:
            reason = f"a message cannot be decoded: {error}"
            self._close_on_error(ProtocolViolationError(reason))
        except Exception as error:  # noqa: BLE001  ``_close_on_error`` logs it
            self._close_on_error(error)
        self._pause_or_resume()

    def on_cut(self) -> None:
        """Drops everything in transit, because this node is isolated."""
        self._wire.lose()

    def on_writable(self) -> None:
        """The leader is reading replies again, so more of its messages can be handled."""
        self._pause_or_resume()

    def _close_on_error(self, error: Exception) -> None:
        """Closes the channel and tells the leader why; exits the process if the disk failed."""
        match error:
            case SupersededError():
                refusal = self._refusal(str(error), error.promised, error.cluster_id)
                self.close(CLOSE_REFUSED, refusal)
            case ProtocolViolationError():
                self.close(CLOSE_PROTOCOL, Refusal(str(error), 0, ""))
            case ChannelError():
                self.close(CLOSE_REFUSED, Refusal(str(error), 0, ""))
            case StorageError() if self._accepted is not None:
                self._accepted.fail(error)
            case _:
                # If the channel stayed open, heartbeats would continue, and the leader would wait
                # for acknowledgments that never come.
                logger.error("An internal error occurred on a replication channel.", exc_info=error)
                self.close(
                    CLOSE_NORMAL, Refusal("this node had an internal error (see its log)", 0, "")
                )

    def _pause_or_resume(self) -> None:
        """Reads messages only while the disk keeps up and the leader reads the replies."""
        is_paused = self._channel.is_congested or self._waits_for_disk
        if is_paused != self._is_paused:
            self._is_paused = is_paused
            if is_paused:
                self._channel.pause()
            else:
                self._channel.resume()

    def _read(self, payload: bytes) -> LeaderMessage:
        message: LeaderMessage = _decode(payload)
        if self._hello is None and not isinstance(message, Hello):
            raise ProtocolViolationError("the first message on a channel must be a hello")
        return message

    def _on(self, message: LeaderMessage) -> None:
        match message:
            case Entries() | Delayed():
                self._on_entries(message)
            case Heartbeat():
                self._follower.note_stable(message.stable_seq)
                self._reply(_ALIVE)
            case Confirm():
                if self._follower.is_followed(self):
                    self._reply(Confirmed(message.round))
            case Replace():
                self._follower.replace(message.keep)
            case Base():
                if self._follower.hold_base(message):
                    self._reply(BaseHeld(message.record.epoch))
            case Hello():
                self._on_hello(message)
            case Lost():
                self._wire.lose()
            case _:
                self._take_snapshot(message)

    # --- the beginning ------------------------------------------------------------------------

    def _on_hello(self, hello: Hello) -> None:
        if self._hello is not None:
            raise ProtocolViolationError("a second hello message arrived")
        self._hello = hello
        self._accepted = self._accept(hello)
        self._accepted.follow(self, hello)
        self._channel.trust()
        self._received_s = self._channel.last_received_s
        self._welcoming = self._loop.create_task(self._welcome(self._accepted, hello))
        self._watch()

    async def _welcome(self, follower: SessionOwner, hello: Hello) -> None:
        """Tells the leader what this node holds, once all of that is durable."""
        try:
            await follower.flush()
            self._reply(follower.welcome())
            logger.info("This node is following %s at %s.", hello.leader_id, hello.leader_url)
        except Exception as error:  # noqa: BLE001  ``_close_on_error`` logs it
            self._close_on_error(error)
        self._welcoming = None
        self._pause_or_resume()

    def _on_no_hello(self) -> None:
        if self._hello is None:
            self.close(CLOSE_PROTOCOL, Refusal("the hello message did not arrive in time", 0, ""))

    # --- taking -------------------------------------------------------------------------------

    def _on_entries(self, message: Entries | Delayed) -> None:
        """Applies entries, or holds them back until their link delays have elapsed."""
        wait_ns = [0] * len(message.entries)
        if isinstance(message, Delayed):
            wait_ns, self._is_fifo = message.wait_ns, message.is_fifo
            if len(wait_ns) != len(message.entries):
                raise ProtocolViolationError(
                    "the number of delays differs from the number of entries"
                )
        elif not (self._is_fifo and self._wire):
            self._take(message.entries, message.stable_seq)
            return
        sent = ((entry, message.stable_seq) for entry in message.entries)
        self._wire.carry(zip(sent, wait_ns, strict=True), is_fifo=self._is_fifo)

    def _on_arrived(self, due: list[tuple[Entry, int]]) -> None:
        """Applies entries whose link delays have elapsed."""
        try:
            self._take([entry for entry, _ in due], max(stable_seq for _, stable_seq in due))
        except Exception as error:  # noqa: BLE001  ``_close_on_error`` logs it
            self._close_on_error(error)

    def _take(self, entries: list[Entry], stable_seq: int) -> None:
        """Applies entries, but ignores them while a snapshot is in progress.

        None could be settled before the snapshot ends, so they would only fill memory. The leader
        sends them again, since they are not acknowledged.
        """
        if self._is_installing:
            return
        seqs = [entry.seq for entry in entries]

        def acknowledge() -> None:
            self._durable += seqs
            self._acknowledge_soon()

        if self._follower.take(entries, stable_seq, acknowledge):
            self._reply(_acknowledgment(seqs))

    def _take_snapshot(
        self, message: SnapshotBegin | SnapshotChunk | SnapshotKeys | SnapshotEnd
    ) -> None:
        match message:
            case SnapshotBegin():
                # The leader resends the entries that the snapshot does not include.
                self._wire.lose()
                self._follower.begin_snapshot(message)
                self._is_installing, self._snapshot_seq = True, message.stable_seq
            case SnapshotEnd():
                self._finish_snapshot(message)
            case _:
                self._follower.install(message)

    def _finish_snapshot(self, end: SnapshotEnd) -> None:
        caught_up = CaughtUp(self._snapshot_seq)

        def acknowledge() -> None:
            self._caught_up = caught_up
            self._acknowledge_soon()

        is_done = self._follower.finish_snapshot(end, acknowledge)
        self._is_installing = False
        if is_done:
            self._reply(caught_up)

    # --- acknowledging what became durable ----------------------------------------------------

    def _acknowledge_soon(self) -> None:
        """Acknowledges with one message all entries that one sync has made durable."""
        if self._acknowledging is None:
            self._acknowledging = self._loop.call_soon(self._acknowledge)

    def _acknowledge(self) -> None:
        self._acknowledging = None
        seqs, self._durable = self._durable, []
        caught_up, self._caught_up = self._caught_up, None
        try:
            if seqs:
                self._reply(_acknowledgment(seqs))
            if caught_up is not None:
                self._reply(caught_up)
        except Exception as error:  # noqa: BLE001  ``_close_on_error`` logs it
            self._close_on_error(error)
        self._pause_or_resume()

    def _reply(self, message: Welcome | Ack | CaughtUp | BaseHeld | Confirmed) -> None:
        self._has_advanced = False
        self._channel.send(encode(message))

    # --- the end ------------------------------------------------------------------------------

    def replace(self) -> None:
        """Closes this channel because the leader has opened another one."""
        self.close(CLOSE_REPLACED, Refusal("the leader opened another channel", 0, ""))

    def supersede(self, promised: int, cluster_id: str) -> None:
        """Closes this channel because this node has promised another epoch in a cluster."""
        reason = f"this node has promised epoch {promised}"
        self.close(CLOSE_REFUSED, self._refusal(reason, promised, cluster_id))

    def _refusal(self, reason: str, promised: int, cluster_id: str) -> Refusal:
        """Returns a refusal, which names the promise only to a leader of the same cluster.

        Epochs of another cluster mean nothing to a leader, and a cluster's ID is a secret of its
        nodes. But a leader that is still forming its cluster gets the epoch, because it has to know
        that a cluster exists.
        """
        hello = self._hello
        if hello is not None and hello.cluster_id == cluster_id:
            return Refusal(reason, promised, cluster_id)
        is_forming = hello is not None and not hello.is_formed
        return Refusal(reason, promised if is_forming else 0, "")

    def close(self, code: int, refusal: Refusal) -> None:
        """Sends a refusal, and closes the channel."""
        self._wire.lose()
        if self._channel.closed.done():
            return
        logger.warning("This node is closing a replication channel: %s.", shown(refusal.reason))
        self._channel.send(encode(refusal))
        self._channel.close(code, refusal.reason)

    def _note_progress(self) -> None:
        self._silence.heard()
        self._has_advanced = True

    def _watch(self) -> None:
        """Closes the channel if the leader has been silent too long, or checks again later.

        Neither end of a slow channel may take the other for dead. A single message can take longer
        than the timeout to arrive, so each byte counts. The leader's heartbeats wait behind its
        data, so a follower that makes progress answers without them.
        """
        if self._channel.closed.done():
            return
        if self._received_s != self._channel.last_received_s:
            self._received_s = self._channel.last_received_s
            self._note_progress()
        if self._waits_for_disk:
            self._silence.heard()
        if self._has_advanced and self._welcoming is None:
            self._reply(_ALIVE)
        if self._silence.check():
            reason = f"the leader sent nothing for {self._silence_s:g} s"
            self.close(CLOSE_SILENT, Refusal(reason, 0, ""))
        else:
            self._loop.call_later(self._silence.interval_s, self._watch)


def _acknowledgment(seqs: list[int]) -> Ack:
    """Returns the acknowledgment of some positions, which may be in any order, some twice."""
    return Ack(to_ranges(sorted(set(seqs))))
