"""A real leader and real followers in one process, with channels between them and no sockets."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from kv_app.core.log import LogRecord
from kv_app.core.membership import Role
from kv_app.core.messages import Operation
from kv_app.errors import StorageError
from kv_app.replica.recovery import open_storage
from kv_app.replication.channel import Listener
from kv_app.roles.leader import Leader
from kv_app.settings import Settings
from kv_app.storage.database import Storage
from tests.kv_app.support.disks import crash
from tests.kv_app.support.fake_leader import make_follower, session_of
from tests.kv_app.support.fakes import until
from tests.kv_app.support.follower_end import FollowerEnd
from tests.kv_app.support.roles import forming_leader

WRITES_AT_ONCE = 10


class WiredChannel:
    """The leader's end of a channel to a follower that runs beside it."""

    def __init__(self, node: FollowerNode, listener: Listener) -> None:
        loop = asyncio.get_running_loop()
        self.listener = listener
        self.closed: asyncio.Future[str] = loop.create_future()
        self.is_congested = False
        self.last_received_s = loop.time()
        self._loop = loop
        self._node = node
        self._follower = FollowerEnd(
            session_of(node.follower), self._answer, self._on_close, node.may_read
        )

    def _answer(self, payload: bytes) -> None:
        self.last_received_s = self._loop.time()
        self._loop.call_soon(self._deliver, payload)

    def _on_close(self, code: int, reason: str) -> None:
        self._loop.call_soon(self.close, code, reason)  # after the messages that it already sent

    def _deliver(self, payload: bytes) -> None:
        if not self.closed.done():
            self.listener.on_message(payload)

    def send(self, payload: bytes) -> None:
        """Sends a message to the follower. A test may modify it in transit."""
        if not self.closed.done():
            self._node.sent += 1
            self._follower.take(self._node.tamper(payload))

    def close(self, code: int, reason: str) -> None:
        """Ends the channel on both ends."""
        del code
        if not self.closed.done():
            self.closed.set_result(reason)
            self._follower.hang_up()

    async def ended(self) -> None:
        """Breaks the channel, and waits until the follower has noticed."""
        self.close(1006, "broken")
        self._follower.served.cancel()
        await asyncio.wait([self._follower.served])


class FollowerNode:
    """A follower that can start, stop, crash and lose its disk.

    Attributes:
        follower: The most recently started instance.
        storage: Its database, or None if it is in-memory.
        is_up: Whether it accepts connections.
        sent: The number of messages sent to it.
        reads_left: How many more messages it reads, or None for no limit.
        tamper: A hook that modifies messages in transit.
        failures: The errors that its disk reported.
    """

    def __init__(self, number: int, folder: Path | None, options: dict[str, Any]) -> None:
        self.name = f"f{number}"
        self.url = f"http://{self.name}:1"
        self.is_up = True
        self.sent = 0
        self.reads_left: int | None = None
        self.tamper: Callable[[bytes], bytes] = lambda payload: payload
        self.channel: WiredChannel | None = None
        self.failures: list[StorageError] = []
        self._options = options
        self._folder = folder
        self._lives = itertools.count()
        self._data_dir = self._new_folder()
        self.storage: Storage | None = None
        self.start()

    def _new_folder(self) -> Path | None:
        life = f"{self.name}-{next(self._lives)}"
        return None if self._folder is None else self._folder / life

    def start(self) -> None:
        """Starts from its disk."""
        if self._data_dir is not None:
            self.storage = open_storage(self._data_dir, self.name, Role.FOLLOWER)
        self.follower = make_follower(
            self.storage, self.failures.append, node_id=self.name, **self._options
        )
        self.is_up = True

    async def end(self) -> None:
        """Ends as on SIGTERM."""
        self.is_up = False
        if self.channel is not None:
            await self.channel.ended()
        await self.follower.stop()
        if self.storage is not None:
            self.storage.close()

    async def restart(self, *, wiped: bool = False) -> None:
        """Ends and starts again, with or without its data."""
        await self.end()
        if wiped:
            self._data_dir = self._new_folder()
        self.start()

    async def crash(self) -> None:
        """Ends as on SIGKILL, and starts again from what is on its disk."""
        self.is_up = False
        if self.channel is not None:
            await self.channel.ended()
        assert self.storage is not None
        assert self._data_dir is not None
        old, self._data_dir = self._data_dir, self._new_folder()
        assert self._data_dir is not None
        crash(self.storage, old, self._data_dir)
        await self.follower.stop()  # a process that is gone has no threads either
        self.failures.clear()
        self.start()

    def may_read(self) -> bool:
        """Returns whether it reads another message, and counts the read."""
        if self.reads_left is not None:
            if self.reads_left == 0:
                return False
            self.reads_left -= 1
        return True


class Wired:
    """A leader and its followers. Replaces ``kv_app.replication.link.connect``."""

    def __init__(self, folder: Path | None, followers: int, **options: Any) -> None:
        """Makes the followers; ``start`` makes the leader.

        Args:
            folder: Where all disks are; None for memory only.
            followers: n.
            options: Settings of all nodes.
        """
        self._folder = folder
        self._options = {"reconnect_max_s": 0.01, **options}
        self.followers = [
            FollowerNode(number, folder, self._options) for number in range(1, followers + 1)
        ]
        self.storage: Storage | None = None
        self.leader: Leader

    async def connect(
        self, url: str, headers: Sequence[tuple[str, str]], listener: Listener, *, max_bytes: int
    ) -> WiredChannel:
        """Opens a channel to a follower."""
        del headers, max_bytes
        [node] = [follower for follower in self.followers if follower.name in url]
        if not node.is_up:
            raise ConnectionRefusedError("nobody listens there")
        node.channel = WiredChannel(node, listener)
        return node.channel

    def start(self, **options: Any) -> Leader:
        """Starts the leader, from its disk if it has one."""
        if self._folder is not None:
            self.storage = open_storage(self._folder / "leader", "leader", Role.LEADER)
        settings = {
            "node_id": "leader",
            "follower_urls": tuple(node.url for node in self.followers),
            **self._options,
            **options,
        }
        self.leader = forming_leader(Settings(**settings), self.storage)
        self.leader.start()
        return self.leader

    async def stop_leader(self) -> None:
        await self.leader.stop()
        if self.storage is not None:
            self.storage.close()
            self.storage = None

    async def stop(self) -> None:
        """Ends all nodes."""
        await self.stop_leader()
        for node in self.followers:
            with contextlib.suppress(StorageError):  # it may have ended already
                await node.end()

    async def all_count(self) -> None:
        """Waits until every follower counts toward the quorum."""
        await until(lambda: all(link.counts for link in self.leader.links))

    async def converged(self) -> None:
        """Waits until every follower has all of the leader's entries and the same state."""
        last_seq = self.leader.log.last_seq
        await self.all_count()
        await until(lambda: self.leader.stable_seq == last_seq)
        for node in self.followers:
            held = node.follower.replica.held
            await until(lambda held=held: held.contiguous == last_seq)
            assert node.follower.replica.state.digests() == self.leader.state.digests(), node.name

    async def put(
        self, key: str, value: str = "v", idempotency_key: str | None = None
    ) -> LogRecord:
        """Writes a value, and waits for its quorum."""
        record = self.leader.writes.append(Operation.PUT, key, value, idempotency_key)
        await self.leader.writes.wait_committed(record)
        return record

    async def put_many(self, first: int, last: int) -> None:
        """Writes the keys with these numbers, some of them concurrently."""
        for start in range(first, last + 1, WRITES_AT_ONCE):
            numbers = range(start, min(start + WRITES_AT_ONCE, last + 1))
            await asyncio.gather(*(self.put(f"k{number}", f"v{number}") for number in numbers))
