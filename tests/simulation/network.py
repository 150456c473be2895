"""A network with delays, broken connections and partitions. Channels are ordered, like TCP."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Sequence
from copy import replace
from random import Random
from typing import Any, Protocol

import msgspec

from kv_app.core.calls import Answer, FetchSnapshot, Question
from kv_app.core.membership import BaseRecord, Config
from kv_app.core.messages import (
    Ack,
    Base,
    BaseHeld,
    CaughtUp,
    Entries,
    Entry,
    FollowerMessage,
    LeaderMessage,
    Replace,
    SeqRange,
    SnapshotBegin,
    SnapshotEnd,
)
from kv_app.replication.peers import PeerError
from kv_app.roles.node import Node
from tests.kv_app.support.follower_end import FollowerEnd

_encode = msgspec.msgpack.Encoder().encode
_decode_question = msgspec.msgpack.Decoder(Question).decode
_decode_answer = msgspec.msgpack.Decoder(Answer).decode
# On a slow link, a part of a message arrives at this interval.
PART_S = 0.1
# Invalid messages from a leader: no such epoch, position, base or snapshot can exist.
_NOWHERE = Entry(0, 0, 1, "a", "a lie", None)
_FAR = 1 << 60
FALSE_ORDERS: tuple[LeaderMessage, ...] = (
    Entries([_NOWHERE], 0),
    Entries([replace(_NOWHERE, epoch=_FAR, seq=1)], 0),
    Entries([replace(_NOWHERE, epoch=1, seq=-1)], 0),
    Replace(_FAR),
    SnapshotBegin(-1, 0),
    SnapshotBegin(_FAR, _FAR),
    SnapshotEnd(b""),
    Base(BaseRecord(_FAR, "nobody", "", Config((), 0, 0, 0), 0), ""),
)


def invalid_responses(held: int) -> list[FollowerMessage]:
    """Returns messages that a correct follower would never send, or never repeat.

    Args:
        held: What the follower holds.
    """
    answers: list[FollowerMessage] = [
        Ack([SeqRange(5, 2)]),
        Ack([SeqRange(0, 0)]),
        Ack([SeqRange(_FAR, _FAR)]),
        Ack([SeqRange(1, _FAR)]),
        CaughtUp(_FAR),
        BaseHeld(_FAR),
    ]
    if held:
        answers.append(Ack([SeqRange(1, held)] * 50))
    return answers


class Host(Protocol):
    """A machine on the network.

    Attributes:
        url: Its address.
        node: The running node, if any.
    """

    url: str
    node: Node | None


class Network:
    """All hosts and the links between them.

    Attributes:
        blocked: The (source, destination) pairs of URLs that are partitioned.
        mean_s: The mean message latency.
        loss: The fraction of calls whose request or response is lost.
        closed: The URLs that accept calls but no channels.
        slow_s: The added latency of a call from one URL to another.
        bytes_per_s: The bandwidth of the channels to a URL, if it is limited.
        window: How many messages may be in flight to a follower before its channel is congested. A
            small window makes snapshots slow.
    """

    def __init__(self, random: Random, mean_s: float, loss: float, window: int = 1 << 30) -> None:
        self.hosts: dict[str, Host] = {}
        self.blocked: set[tuple[str, str]] = set()
        self.mean_s = mean_s
        self.loss = loss
        self.window = window
        self.closed: set[str] = set()
        self.slow_s: dict[tuple[str, str], float] = {}
        self.bytes_per_s: dict[str, float] = {}
        self.channels: list[Channel] = []
        self._random = random

    def delay_s(self) -> float:
        return self._random.expovariate(1 / self.mean_s)

    def is_lost(self, source: str, target: str) -> bool:
        """Returns whether a call's message is lost."""
        return (source, target) in self.blocked or self._random.random() < self.loss

    def running(self, url: str) -> Node | None:
        host = self.hosts.get(url)
        return host.node if host is not None else None

    async def connect(
        self, url: str, headers: Sequence[tuple[str, str]], listener: Any, *, max_bytes: int
    ) -> Channel:
        """Opens a channel. Replaces ``kv_app.replication.link.connect``."""
        del headers, max_bytes
        source = listener._hello.leader_url
        target = f"http{url.removeprefix('ws').removesuffix('/replication')}"
        await asyncio.sleep(self.delay_s())
        node = self.running(target)
        if node is None or (source, target) in self.blocked or target in self.closed:
            raise ConnectionRefusedError("nobody listens there")
        channel = Channel(self, source, target, node, listener)
        self.channels.append(channel)
        return channel

    def cut(self, url: str) -> None:
        """Breaks all channels of a host whose process has died."""
        for channel in self.channels:
            if url in {channel.source, channel.target}:
                channel.break_off()
        self.channels = [channel for channel in self.channels if not channel.is_over]

    def break_some(self) -> None:
        self.channels = [channel for channel in self.channels if not channel.is_over]
        if self.channels:
            self._random.choice(self.channels).break_off()

    def congest_some(self, for_s: float) -> None:
        """Makes one follower stop reading for a while."""
        open_ones = [channel for channel in self.channels if not channel.is_over]
        if open_ones:
            channel = self._random.choice(open_ones)
            channel.is_held_up = True
            asyncio.get_running_loop().call_later(for_s, channel.relieve)


class Channel:
    """One connection: the leader's end, and the session at the other."""

    def __init__(
        self, network: Network, source: str, target: str, node: Node, listener: Any
    ) -> None:
        loop = asyncio.get_running_loop()
        self.source, self.target = source, target
        self.listener = listener
        self.closed: asyncio.Future[str] = loop.create_future()
        self.is_over = False
        self.is_held_up = False
        self._on_their_way = 0
        self.last_received_s = loop.time()
        self._loop = loop
        self._network = network
        self._last_s = {source: 0.0, target: 0.0}
        self._follower = FollowerEnd(node.session(), self._answer, self._on_close)

    # --- the leader's end ---

    @property
    def is_congested(self) -> bool:
        """True while the window is full or the follower is not reading."""
        return self.is_held_up or self._on_their_way >= self._network.window

    def send(self, payload: bytes) -> None:
        if not self.closed.done():
            self._on_their_way += 1
            self._carry(self.source, self.target, self._take, payload)

    def _take(self, payload: bytes) -> None:
        was_congested = self.is_congested
        self._on_their_way -= 1
        self._follower.take(payload)
        if was_congested:
            self._tell_if_writable()

    def _tell_if_writable(self) -> None:
        if not self.is_congested and not self.closed.done():
            self.listener.on_writable()

    def close(self, code: int, reason: str) -> None:
        """Ends the channel from the leader's end."""
        del code
        if not self.closed.done():
            self.closed.set_result(reason)
            self._carry(self.source, self.target, self._hang_up, None)

    # --- the follower's end ---

    def _answer(self, payload: bytes) -> None:
        if not self.is_over:
            self._carry(self.target, self.source, self._deliver, payload)

    def _on_close(self, _code: int, reason: str) -> None:
        if not self.is_over:
            self._carry(self.target, self.source, self._end, reason)

    def _hang_up(self, _: None) -> None:
        self._follower.hang_up()

    def _deliver(self, payload: bytes) -> None:
        if not self.closed.done():
            self.last_received_s = self._loop.time()
            self.listener.on_message(payload)

    def _end(self, reason: str) -> None:
        if not self.closed.done():
            self.closed.set_result(reason)
        self.is_over = True

    # --- between them ---

    def _carry(self, source: str, target: str, take: Any, message: Any) -> None:
        """Delivers a message in order, after a delay."""
        at_s = max(self._loop.time() + self._network.delay_s(), self._last_s[source] + 1e-6)
        if take == self._take and target in self._network.bytes_per_s:
            at_s = self._trickle(at_s, len(message) / self._network.bytes_per_s[target])
        self._last_s[source] = at_s
        self._loop.call_at(at_s, self._arrive, source, target, take, message, at_s)

    def _trickle(self, start_s: float, duration_s: float) -> float:
        """Lets the bytes of a message reach the follower; returns when the last one does."""
        for part in range(int(duration_s / PART_S)):
            self._loop.call_at(start_s + part * PART_S, self._receive_part)
        return start_s + duration_s

    def _receive_part(self) -> None:
        if not self.is_over and (self.source, self.target) not in self._network.blocked:
            self._follower.last_received_s = self._loop.time()

    def _arrive(self, source: str, target: str, take: Any, message: Any, sent_s: float) -> None:
        if self.is_over and take == self._take:
            return
        if self._network.running(target) is None:
            return
        if (source, target) in self._network.blocked:
            self.break_off()
            return
        del sent_s
        take(message)

    def relieve(self) -> None:
        """Makes the follower resume reading."""
        self.is_held_up = False
        self._tell_if_writable()

    def lie(self, random: Random) -> None:
        """Sends an invalid message from one end. The other end must not act on it."""
        if random.random() < 0.5:
            held = self.listener.progress.held.contiguous
            self._deliver(_encode(random.choice(invalid_responses(held))))
        else:
            self._follower.take(_encode(random.choice(FALSE_ORDERS)))

    def break_off(self) -> None:
        """Breaks the connection and drops messages in flight. Each end notices independently."""
        if self.is_over:
            return
        self.is_over = True
        self._end("the connection broke")
        self._follower.hang_up()

    def kill(self) -> None:
        """Cancels the session's task because its process has died."""
        self._follower.served.cancel()


class SimulatedPeers:
    """Calls between hosts. Replaces ``kv_app.replication.peers.HttpPeers``."""

    def __init__(self, network: Network, url: str) -> None:
        self._network = network
        self._url = url

    async def call(self, url: str, question: Question, timeout_s: float) -> Answer:
        """Asks a node."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self._call(url, _encode(question))
        except TimeoutError:
            raise PeerError(f"{url} did not answer in time") from None

    async def _call(self, url: str, payload: bytes) -> Answer:
        network = self._network
        await asyncio.sleep(network.delay_s() + network.slow_s.get((self._url, url), 0.0))
        if network.is_lost(self._url, url):
            await asyncio.Event().wait()
        node = network.running(url)
        if node is None:
            raise PeerError(f"{url} refuses connections")
        encoded = _encode(await node.responder.answer(_decode_question(payload)))
        await asyncio.sleep(network.delay_s())
        if network.running(url) is not node or network.is_lost(url, self._url):
            await asyncio.Event().wait()
        answer: Answer = _decode_answer(encoded)
        return answer

    async def fetch_snapshot(self, url: str, question: FetchSnapshot) -> AsyncIterator[bytes]:
        """Yields the messages of a node's snapshot."""
        network = self._network
        await asyncio.sleep(network.delay_s())
        node = network.running(url)
        if node is None or network.is_lost(self._url, url):
            raise PeerError(f"{url} refuses connections")
        frames: Iterable[bytes] = node.responder.snapshot(question)
        for number, frame in enumerate(frames):
            if number % 64 == 0:
                await asyncio.sleep(network.delay_s())
            if network.running(url) is not node or (url, self._url) in network.blocked:
                raise PeerError(f"{url} went away")
            yield frame


async def quietly(task: asyncio.Task[Any]) -> None:
    """Waits for a task to finish, ignoring its outcome."""
    with contextlib.suppress(BaseException):
        await task
