"""Clusters with disks under random writes and faults: what was acknowledged is nowhere lost."""

import asyncio
import random
import threading
import time
from dataclasses import dataclass, field

import pytest

from kv_app.core.log import ENTRY_BYTES, HeldPositions
from kv_app.core.messages import Change, Operation
from kv_app.errors import NotAttemptedError, OutcomeUnknownError, TooManyInFlightError
from kv_app.replication import delay_queue
from kv_app.storage import checkpoints, database, group_commit
from tests.kv_app.support.fakes import until
from tests.kv_app.support.wired import Wired

pytestmark = pytest.mark.extended

KEYS = [f"k{number}" for number in range(40)]
SETTINGS = {
    "idempotency_keys": 1000,
    "heartbeat_timeout_s": 0.5,
    "request_timeout_s": 0.5,
    "min_delay_ms": 0.0,
    "max_delay_ms": 2.0,
}
STEPS = 60


@dataclass
class History:
    """What was done, and what was answered.

    Attributes:
        expected: The value of each key as the leader's writes leave it, with its position.
        acknowledged: The position of each acknowledged idempotency key.
    """

    expected: dict[str, tuple[int, str | None]] = field(default_factory=dict)
    acknowledged: dict[str, int] = field(default_factory=dict)

    def note(self, seq, changes):
        for key, value in changes.items():
            if seq > self.expected.get(key, (0, None))[0]:
                self.expected[key] = (seq, value)


class Chaos:
    """Writes and faults, chosen by a seeded source."""

    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.random = random.Random(seed)
        self.history = History()
        self.writes: list[asyncio.Task[None]] = []
        self.count = 0

    def write(self):
        """Begins a put, a deletion or a batch."""
        self.count += 1
        name, pick = f"i{self.count}", self.random
        keys = pick.sample(KEYS, pick.choice([1, 1, 1, 3]))
        changes = {key: pick.choice([None, f"v{self.count}", f"v{self.count}"]) for key in keys}
        arguments: tuple[object, ...]
        if len(keys) > 1:
            some = tuple(Change(key, value) for key, value in changes.items())
            arguments = (Operation.BATCH, "", None, name, some)
        else:
            [(key, value)] = changes.items()
            operation = Operation.DELETE if value is None else Operation.PUT
            arguments = (operation, key, value, name, ())
        self.writes.append(asyncio.create_task(self._write(name, changes, *arguments)))

    async def _write(self, name, changes, *arguments):
        try:
            record = self.cluster.leader.writes.append(*arguments)
            await self.cluster.leader.writes.wait_committed(record)
        except OutcomeUnknownError:
            self.history.note(record.entry.seq, changes)  # the leader keeps it, and never fails
        except NotAttemptedError, TooManyInFlightError:
            pass
        else:
            self.history.acknowledged[name] = record.entry.seq
            self.history.note(record.entry.seq, changes)

    async def fault(self):
        """Does something to a follower, or mends it."""
        node = self.random.choice(self.cluster.followers)
        match self.random.randrange(6):
            case 0:
                await self.check_kept(node, node.restart)
            case 1 | 2:
                await self.check_kept(node, node.crash)
            case 3:
                await node.restart(wiped=True)
            case 4:
                node.reads_left = self.random.randrange(400)
            case _:
                await self.mend(node)

    async def check_kept(self, node, end):
        """Lets a follower end and start again, and holds it to what it had acknowledged."""
        [link] = [link for link in self.cluster.leader.links if link.url == node.url]
        before = node.follower
        acknowledged = link.progress.held if link.is_connected else HeldPositions()
        await end()
        after = node.follower
        assert after.replica.held.contiguous >= acknowledged.contiguous
        for span in acknowledged.ranges_above():
            assert all(after.replica.held.holds(seq) for seq in range(span.first, span.last + 1))
        for key in KEYS:
            was, now = before.replica.state.read(key), after.replica.state.read(key)
            if was is not None and acknowledged.holds(was.seq):
                assert (now.value if now else None) == was.value, (node.name, key)

    async def mend(self, node):
        """Lets a follower read again, on a new channel."""
        node.reads_left = None
        if node.channel is not None:
            await node.channel.ended()

    async def run(self):
        """Writes and breaks, then mends everything."""
        for _ in range(STEPS):
            for _ in range(self.random.randrange(4)):
                self.write()
            if self.random.random() < 0.2:
                await self.fault()
            await asyncio.sleep(self.random.choice([0, 0, 0.001, 0.005]))
        for node in self.cluster.followers:
            await self.mend(node)
        await asyncio.gather(*self.writes)
        await self.cluster.converged()


def slow_sync(seed, sync):
    """Returns a sync that takes up to some milliseconds, in which more comes."""
    source = random.Random(seed)

    def slow(storage):
        if threading.current_thread() is not threading.main_thread():
            time.sleep(source.choice([0.0, 0.001, 0.003]))
        sync(storage)

    return slow


@pytest.mark.parametrize("seed", range(6))
async def test_what_was_acknowledged_is_on_every_replica_whatever_happened_to_the_followers(
    seed, folder, monkeypatch
):
    """Restarts, crashes, lost disks, broken channels and snapshots: all end with equal replicas.

    The disks hold what the memories do: everything is compared again after one more start.
    """
    monkeypatch.setattr(checkpoints, "MARGIN_BYTES", 4 * ENTRY_BYTES)
    monkeypatch.setattr(database, "MAX_KEYS", 2)
    monkeypatch.setattr(delay_queue, "MAX_BATCH_ENTRIES", 5)
    monkeypatch.setattr(group_commit, "INLINE_SYNC_NS", -1 if seed % 2 else 1 << 60)
    if seed % 2:
        monkeypatch.setattr(database.Storage, "sync", slow_sync(seed, database.Storage.sync))
    # With a short log followers are sent snapshots, with a long one entries.
    log_entries = 12 if seed % 4 < 2 else 1000
    cluster = Wired(folder, 3, write_quorum=1 + seed % 2, log_entries=log_entries, **SETTINGS)
    monkeypatch.setattr("kv_app.replication.link.connect", cluster.connect)
    leader = cluster.start()
    await cluster.all_count()
    chaos = Chaos(cluster, seed)
    await chaos.run()
    history = chaos.history
    assert len(history.acknowledged) > STEPS / 2
    for is_restarted in (False, True):
        for node in cluster.followers:
            if is_restarted:
                await node.crash()
            check_replica(node, cluster, history)
            assert node.follower.replica.state.digests() == leader.state.digests()
    await until(lambda: all(link.counts for link in leader.links))
    shown = leader.state.values()
    await cluster.stop_leader()
    leader = cluster.start()
    assert leader.state.values() == shown
    for name, seq in history.acknowledged.items():
        remembered = leader.writes.idempotency.find(name)
        assert remembered is not None
        assert remembered.seq == seq
    await cluster.stop()


def check_replica(node, cluster, history):
    """Holds a follower to every acknowledged write: its value, and its idempotency key."""
    assert node.follower.replica.held.contiguous == cluster.leader.log.last_seq
    for key, (_, value) in history.expected.items():
        version = node.follower.replica.state.read(key)
        assert (version.value if version else None) == value, (node.name, key)
    for name, seq in history.acknowledged.items():
        remembered = node.follower.replica.idempotency.find(name)
        assert remembered is not None, (node.name, name)
        assert remembered.seq == seq
