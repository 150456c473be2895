"""Followers and channels without sockets, for tests of the leader's side."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from kv_app.core.log import HeldPositions
from kv_app.core.messages import (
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
    SeqRange,
    SnapshotBegin,
    SnapshotEnd,
    Welcome,
)
from kv_app.errors import StorageError
from kv_app.replication.channel import Listener
from kv_app.roles.leader import Leader
from kv_app.settings import Settings
from kv_app.storage.database import Storage
from tests.kv_app.support.roles import forming_leader

WAIT_LIMIT_S = 5.0
TEST_LIMIT_S = 120.0
encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(LeaderMessage).decode


def run(check: Callable[[], Awaitable[None]]) -> None:
    """Runs a test's coroutine function in an event loop."""

    async def main() -> None:
        async with asyncio.timeout(TEST_LIMIT_S):  # fail instead of hanging
            await check()

    asyncio.run(main())


def positions_of(held: HeldPositions) -> tuple[int, list[SeqRange]]:
    """Returns which positions are held, to compare them."""
    return held.contiguous, held.ranges_above()


async def until(condition: Callable[..., object]) -> None:
    """Polls a condition on each iteration of the event loop.

    Raises:
        TimeoutError: The condition never became true.
    """
    async with asyncio.timeout(WAIT_LIMIT_S):
        while not condition():  # noqa: ASYNC110  what plain objects hold sets no event
            await asyncio.sleep(0)


class Clock:
    """A nanosecond clock that only the test advances, so machine load has no effect."""

    def __init__(self) -> None:
        self.now_ns = time.perf_counter_ns()

    def __call__(self) -> int:
        return self.now_ns

    def advance(self, ms: int) -> None:
        self.now_ns += ms * 1_000_000


class FakeClient:
    """Replaces the leader's end of a ``Channel``."""

    def __init__(self, follower: FakeFollower, listener: Listener) -> None:
        self._follower = follower
        self.listener = listener
        self.closed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.close_code: int | None = None
        self.is_congested = False
        self.last_received_s = asyncio.get_running_loop().time()
        self.frames: list[Any] = []
        self.sent_ns: dict[int, int] = {}

    @property
    def entries(self) -> list[Entry]:
        """All entries that were sent, in order."""
        batches = [frame.entries for frame in self.frames if isinstance(frame, Entries | Delayed)]
        return [entry for batch in batches for entry in batch]

    @property
    def seqs(self) -> list[int]:
        return [entry.seq for entry in self.entries]

    async def has_sent(self, seq: int) -> None:
        """Waits until a position was sent."""
        await until(lambda: seq in self.seqs)

    def send(self, payload: bytes) -> None:
        """Records a message and lets the follower respond."""
        if self.closed.done():
            return
        message = decode(payload)
        self.frames.append(message)
        if isinstance(message, Entries | Delayed):
            now_ns = time.perf_counter_ns()
            for entry in message.entries:
                self.sent_ns.setdefault(entry.seq, now_ns)
        answer = self._follower.answer(message)
        if answer is not None:
            asyncio.get_running_loop().call_soon(self.say, answer)

    def close(self, code: int, reason: str) -> None:
        if not self.closed.done():
            self.close_code = code
            self.closed.set_result(reason)

    def say(self, message: object) -> None:
        """Sends a message of the follower to the leader."""
        self.say_bytes(encode(message))

    def say_bytes(self, payload: bytes) -> None:
        """Sends anything to the leader, unless the channel has ended."""
        if not self.closed.done():
            self.last_received_s = asyncio.get_running_loop().time()
            self.listener.on_message(payload)

    def acknowledge(self, first: int, last: int | None = None) -> None:
        self.say(Ack([SeqRange(first, first if last is None else last)]))


def welcome(cluster_id: str = "", contiguous: int = 0, *above: SeqRange) -> Welcome:
    """Returns the welcome of a follower that holds some entries, and no base."""
    return Welcome(
        "f1", "s", cluster_id, 1, contiguous, list(above), "life 1", 0, is_durable=False, settled=0
    )


@dataclass
class FakeFollower:
    """A scripted follower that sends a welcome, and acknowledges entries if configured to.

    It stores any base that it receives, and confirms it unless configured to stay silent.
    """

    node_id: str
    start_id: str = "first"
    incarnation: str = "life 1"
    base_epoch: int = 0
    is_durable: bool = False
    cluster_id: str = ""
    contiguous: int = 0
    above: Sequence[SeqRange] = ()
    is_reachable: bool = True
    is_silent: bool = False
    holds_bases: bool = True
    acknowledges: bool = False
    confirms: bool = True
    clients: list[FakeClient] = field(default_factory=list)
    headers: list[tuple[str, str]] = field(default_factory=list)
    attempts: int = 0

    @property
    def client(self) -> FakeClient:
        return self.clients[-1]

    @property
    def leads_on(self) -> str:
        """The cluster of the leader that sent the most recent hello."""
        return str(self.client.frames[0].cluster_id)

    def keep(self, contiguous: int, above: Sequence[SeqRange] = ()) -> None:
        """Makes subsequent welcomes report that it holds these entries of its leader."""
        self.cluster_id, self.contiguous, self.above = self.leads_on, contiguous, above

    def lose_all(self) -> None:
        """Restarts without data, with a new incarnation and no base."""
        self.incarnation = f"life {len(self.clients) + 1}"
        self.base_epoch, self.cluster_id, self.contiguous, self.above = 0, "", 0, ()
        self.client.close(1000, "restarts empty")

    def answer(self, message: object) -> object:
        """Returns its response to a message, or None."""
        match message:
            case Hello() if not self.is_silent:
                return Welcome(
                    self.node_id,
                    self.start_id,
                    self.cluster_id,
                    message.epoch if self.contiguous or self.above else 0,
                    self.contiguous,
                    list(self.above),
                    self.incarnation,
                    self.base_epoch,
                    self.is_durable,
                    0,
                )
            case Heartbeat() if not self.is_silent:
                return Ack([])
            case Base() if self.holds_bases and message.incarnation == self.incarnation:
                self.base_epoch = message.record.epoch
                return BaseHeld(message.record.epoch)
            case Confirm() if self.confirms:
                return Confirmed(message.round)
            case Entries() | Delayed() if self.acknowledges:
                return Ack([SeqRange(entry.seq, entry.seq) for entry in message.entries])
            case SnapshotEnd() if self.acknowledges:
                begins = [frame for frame in self.client.frames if isinstance(frame, SnapshotBegin)]
                return CaughtUp(begins[-1].stable_seq)
        return None


class FakeNetwork:
    """All followers by URL. Replaces ``kv_app.replication.link.connect``."""

    def __init__(self, followers: int) -> None:
        self.followers = {
            f"http://f{number}:1": FakeFollower(f"f{number}") for number in range(1, followers + 1)
        }

    def __getitem__(self, number: int) -> FakeFollower:
        """Returns a follower by its number, from 1."""
        return self.followers[f"http://f{number}:1"]

    async def connect(
        self, url: str, headers: Sequence[tuple[str, str]], listener: Listener, *, max_bytes: int
    ) -> FakeClient:
        """Opens a channel to a follower."""
        if max_bytes <= 0:
            raise ValueError(max_bytes)
        follower = self.followers[f"http{url.removeprefix('ws').removesuffix('/replication')}"]
        follower.attempts += 1
        follower.headers = list(headers)
        if not follower.is_reachable:
            raise ConnectionRefusedError("nobody listens there")
        follower.clients.append(FakeClient(follower, listener))
        return follower.client

    def make_leader(
        self,
        storage: Storage | None = None,
        on_failure: Callable[[StorageError], None] | None = None,
        now_ns: Callable[[], int] = time.perf_counter_ns,
        **options: Any,
    ) -> Leader:
        """Returns a leader of all these followers that has not connected yet."""
        settings = {
            "node_id": "leader",
            "follower_urls": tuple(self.followers),
            "reconnect_max_s": 0.01,
            **options,
        }
        return forming_leader(Settings(**settings), storage, on_failure, now_ns)

    async def start_leader(self, *arguments: Any, **options: Any) -> Leader:
        """Returns a leader that is connected to all reachable followers.

        If there are enough of them to form a cluster, the epoch is open and they are voters.
        """
        leader = self.make_leader(*arguments, **options)
        leader.start()
        reachable = [link for link in leader.links if self.followers[link.url].is_reachable]
        await until(
            lambda: (
                all(link.is_connected for link in reachable)
                if leader.base is None
                else leader.is_open and all(link.counts for link in reachable)
            )
        )
        return leader
