"""A leader's end of a channel without a socket, for tests of the follower's side."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
import pytest

from kv_app.core.membership import BaseRecord, Config, Member, Role
from kv_app.core.messages import (
    PROTOCOL_VERSION,
    Base,
    BaseHeld,
    Change,
    Entries,
    Entry,
    FollowerMessage,
    Hello,
    Operation,
    Refusal,
    RememberedWrite,
    Version,
    Welcome,
)
from kv_app.errors import StorageError
from kv_app.replica import snapshot
from kv_app.replica.state import State
from kv_app.replication.session import Session
from kv_app.roles.follower import Follower
from kv_app.settings import Settings
from kv_app.storage.database import Storage
from tests.kv_app.support.fakes import TEST_LIMIT_S, WAIT_LIMIT_S, encode
from tests.kv_app.support.follower_end import FollowerEnd
from tests.kv_app.support.roles import make_replica

LEADER_URL = "http://leader:8000"


def make_follower(
    storage: Storage | None = None,
    on_failure: Callable[[StorageError], None] | None = None,
    **options: Any,
) -> Follower:
    """Returns a follower recovered from its disk."""
    settings = {"role": Role.FOLLOWER, "node_id": "f1", "start_id": "s1", **options}
    return Follower(make_replica(Settings(**settings), storage, on_failure))


def session_of(follower: Follower) -> Session:
    """Returns a follower's session without the surrounding node."""
    return Session(lambda _: follower, follower.replica.settings.heartbeat_timeout_s)


class Channel:
    """A leader's end of a channel.

    Attributes:
        follower: The other end.
        served: The follower's task that serves the channel.
        close_code: With what code the follower has ended it.
        heard_count: How many messages came from the follower.
    """

    def __init__(self, follower: Follower) -> None:
        self._answers: asyncio.Queue[Any] = asyncio.Queue()
        self.close_code: int | None = None
        self.heard_count = 0
        self.follower = FollowerEnd(session_of(follower), self._on_answer, self._on_close)
        self.served = self.follower.served

    def _on_answer(self, payload: bytes) -> None:
        self.heard_count += 1
        self._answers.put_nowait(msgspec.msgpack.decode(payload, type=FollowerMessage))

    def _on_close(self, code: int, _reason: str) -> None:
        self.close_code = code

    def say(self, message: Any) -> None:
        self.say_bytes(encode(message))

    def say_bytes(self, payload: bytes) -> None:
        self.follower.take(payload)

    def hang_up(self) -> None:
        self.follower.hang_up()

    async def heard(self) -> Any:
        """Waits for the follower's next message. Fails immediately if its task has ended."""
        if not self._answers.empty():  # sent before the channel closed
            return self._answers.get_nowait()
        answer = asyncio.create_task(self._answers.get())
        await asyncio.wait(
            [answer, self.served], timeout=WAIT_LIMIT_S, return_when=asyncio.FIRST_COMPLETED
        )
        if not answer.done():
            answer.cancel()
            pytest.fail(f"no answer; the channel is {self.served!r}")
        return answer.result()

    async def ask(self, message: Any) -> Any:
        self.say(message)
        return await self.heard()

    async def ended(self) -> int | None:
        """Waits for the follower's task to end, and returns its close code."""
        await asyncio.wait([self.served], timeout=WAIT_LIMIT_S)
        self.served.result()
        return self.close_code

    async def refused(self, message: Any) -> str:
        """Sends a message that must end the channel, and returns the reason."""
        answer = await self.ask(message)
        assert isinstance(answer, Refusal)
        await self.ended()
        return answer.reason

    async def leave(self) -> None:
        """Ends the channel and waits until the follower has noticed."""
        self.hang_up()
        await self.ended()

    async def give_base(self, welcome: Welcome, epoch: int = 1) -> None:
        assert await self.ask(Base(base(epoch), welcome.incarnation)) == BaseHeld(epoch)


def base(epoch: int = 1, position: int = 0, forced: int = 0) -> BaseRecord:
    config = Config((Member("leader", LEADER_URL), Member("f1", "http://f1:1")), 1, 1, 1)
    return BaseRecord(epoch, "leader", "life", config, position, forced)


def hello(
    cluster_id: str = "c1", epoch: int = 1, last_seq: int = 0, *, is_formed: bool = True
) -> Hello:
    return Hello(
        PROTOCOL_VERSION, cluster_id, epoch, "leader", LEADER_URL, last_seq, "first", is_formed
    )


def put(
    seq: int,
    value: str = "v",
    epoch: int = 1,
    *,
    key: str | None = None,
    idempotency_key: str | None = None,
) -> Entry:
    """Returns a put, of a key of its own if none is named."""
    return Entry(epoch, seq, int(Operation.PUT), key or f"k{seq}", value, idempotency_key)


def batch(seq: int, changes: dict[str, str | None], idempotency_key: str | None = None) -> Entry:
    some = tuple(Change(key, value) for key, value in changes.items())
    return Entry(1, seq, int(Operation.BATCH), "", None, idempotency_key, some)


def entries(*some: Entry, stable_seq: int = 0) -> Entries:
    """Returns entries as a leader sends them."""
    return Entries(list(some), stable_seq)


async def following(follower: Follower, cluster_id: str = "c1") -> Channel:
    """Returns a channel whose leader the follower has welcomed."""
    channel = Channel(follower)
    assert isinstance(await channel.ask(hello(cluster_id)), Welcome)
    return channel


def state_of(**versions: Version) -> State:
    """Returns a state that holds these."""
    state = State()
    for key, version in versions.items():
        state.install(key, version)
    return state


def snapshot_frames(
    state: State, stable_seq: int, remembered: Sequence[RememberedWrite] = (), since: int = 0
) -> list[bytes]:
    return list(snapshot.snapshot_frames(state, remembered, stable_seq, since))


def run(check: Callable[[], Awaitable[None]]) -> None:
    """Runs a test's coroutine function in an event loop, and cancels leftover tasks."""

    async def main() -> None:
        async with asyncio.timeout(TEST_LIMIT_S):
            await check()
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()

    asyncio.run(main())
