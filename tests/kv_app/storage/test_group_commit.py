"""The way of entries to the disk: what shares a sync, where it runs, and a disk that fails."""

import asyncio
import threading
import time
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.errors import StorageError
from kv_app.storage import group_commit
from kv_app.storage.checkpoints import Checkpoints, Margin
from kv_app.storage.group_commit import INLINE_ENTRIES, GroupCommit
from tests.kv_app.support.fake_leader import put
from tests.kv_app.support.fakes import run, until

ONE = b"entry"


class SpyStorage:
    """Stands for a ``Storage``: notes what is asked of it, and fails or waits when it is told to.

    Attributes:
        calls: What was asked, in order.
        sync_threads: Where each sync ran.
        gate: A sync ends only while it is set.
    """

    def __init__(self):
        self.stable = None
        self.collected_seq = 0
        self.calls: list[tuple[Any, ...]] = []
        self.sync_threads: list[int] = []
        self.gate = threading.Event()
        self.gate.set()
        self.failing = ""

    def append(self, entries):
        self._note("append", *(seq for _, seq, _ in entries))

    def sync(self):
        self.sync_threads.append(threading.get_ident())
        self.gate.wait(10)
        self._note("sync")

    def note_stable(self, stable):
        self.stable = stable

    def _note(self, *call):
        self.calls.append(call)
        if call[0] == self.failing:
            raise StorageError(f"no {call[0]}")


class Commits:
    """A group commit on a spy, and all that it reports."""

    def __init__(self):
        self.storage = SpyStorage()
        self.failures: list[str] = []
        checkpoints = Checkpoints(self.storage, Margin(), lambda: None, self._fail)
        self.group = GroupCommit(self.storage, checkpoints, self._fail)

    def _fail(self, error):
        self.failures.append(str(error))

    def add(self, first, last=None):
        """Adds entries; that they are durable is noted among the calls."""
        seqs = range(first, (first if last is None else last) + 1)
        self.group.add(
            [put(seq) for seq in seqs],
            [ONE for _ in seqs],
            lambda: self.storage.calls.append(("durable", *seqs)),
        )

    @property
    def durable(self):
        """Everything that was reported as durable, in order."""
        return [seq for name, *seqs in self.storage.calls if name == "durable" for seq in seqs]


def on_the_disk(monkeypatch, *, is_slow):
    """Makes every disk look slow, so that all syncs run in a thread, or none slow."""
    monkeypatch.setattr(group_commit, "INLINE_SYNC_NS", -1 if is_slow else 1 << 60)


# --- what shares a sync -----------------------------------------------------------------------


async def test_all_that_is_added_in_one_turn_shares_one_write_and_one_sync():
    """It is durable in the order in which it came, after the sync and not before."""
    commits = Commits()
    for seq in (1, 2, 3):
        commits.add(seq)
    assert commits.storage.calls == []
    await until(lambda: commits.durable)
    assert commits.storage.calls == [
        ("append", 1, 2, 3),
        ("sync",),
        ("durable", 1),
        ("durable", 2),
        ("durable", 3),
    ]
    await commits.group.close()


async def test_commit_that_is_asked_for_is_made_at_once_and_only_once():
    """A leader does not wait for the loop's next turn, which then has nothing to do."""
    commits = Commits()
    commits.add(1)
    commits.group.commit()
    assert commits.durable == [1]
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert [name for name, *_ in commits.storage.calls] == ["append", "sync", "durable"]
    await commits.group.close()


async def test_commit_records_the_settled_position():
    commits = Commits()
    commits.group.checkpoints.settled = (1, 7)
    commits.add(8)
    await commits.group.close()
    assert commits.storage.stable == (1, 7)


async def test_what_is_added_while_a_sync_runs_shares_the_next_one(monkeypatch):
    """The disk is never asked for two things at once, and nothing is durable too early."""
    on_the_disk(monkeypatch, is_slow=True)
    commits = Commits()
    commits.storage.gate.clear()
    commits.add(1)
    await until(lambda: commits.storage.sync_threads)
    for seq in (2, 3, 4):
        commits.add(seq)
        await asyncio.sleep(0)
    commits.group.commit()
    assert commits.storage.calls == [("append", 1)]
    assert commits.group.unsynced_bytes == 4 * len(ONE)
    commits.storage.gate.set()
    await until(lambda: commits.durable == [1, 2, 3, 4])
    names = [name for name, *_ in commits.storage.calls]
    assert names == ["append", "sync", "durable", "append", "sync", *["durable"] * 3]
    assert commits.group.unsynced_bytes == 0
    await commits.group.close()


@given(sizes=st.lists(st.integers(min_value=0, max_value=12), max_size=12), is_slow=st.booleans())
def test_everything_added_becomes_durable_once_in_order_after_its_sync(sizes, *, is_slow):
    """Whatever comes together, in the loop or in a thread."""

    async def check():
        commits = Commits()
        seq = 0
        for size in sizes:
            if size:
                commits.add(seq + 1, seq + size)
                seq += size
            else:
                await asyncio.sleep(0)
        await commits.group.close()
        assert commits.durable == list(range(1, seq + 1))
        written: set[int] = set()
        synced: set[int] = set()
        for name, *seqs in commits.storage.calls:
            if name == "append":
                written.update(seqs)
            elif name == "sync":
                synced = set(written)
            else:
                assert synced.issuperset(seqs)

    with pytest.MonkeyPatch.context() as patch:
        on_the_disk(patch, is_slow=is_slow)
        run(check)


# --- where it runs ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entries", "is_slow", "is_inline"),
    [(INLINE_ENTRIES, False, True), (INLINE_ENTRIES + 1, False, False), (1, True, False)],
)
async def test_sync_of_little_on_a_fast_disk_runs_in_the_loop_and_others_in_a_thread(
    entries, monkeypatch, *, is_slow, is_inline
):
    """A hop to a thread costs as much as a short sync; a long one must not hold up the loop."""
    on_the_disk(monkeypatch, is_slow=is_slow)
    commits = Commits()
    commits.add(1, entries)
    await until(lambda: commits.durable)
    [thread] = commits.storage.sync_threads
    assert (thread == threading.get_ident()) is is_inline
    await commits.group.close()


async def test_disk_that_is_slowed_down_holds_up_what_waits_for_it_and_not_the_loop():
    """From the first sync on, and until that is ended."""
    commits = Commits()
    commits.storage.gate.clear()
    commits.add(1, INLINE_ENTRIES + 1)
    await until(lambda: commits.storage.sync_threads)  # one is under way, and will be quick
    commits.group.slow_down(0.05)
    commits.storage.gate.set()
    await until(lambda: commits.durable)
    began_s = time.perf_counter()
    commits.add(99)
    await until(lambda: 99 in commits.durable)
    assert time.perf_counter() - began_s >= 0.03  # on Windows, a wait can end a tick early
    assert threading.get_ident() not in commits.storage.sync_threads
    commits.group.slow_down(3600)
    commits.add(7)
    await until(lambda: ("append", 7) in commits.storage.calls)
    commits.group.slow_down(0)
    await until(lambda: 7 in commits.durable)
    commits.add(100)
    await until(lambda: 100 in commits.durable)  # times out if the delay of an hour remains
    commits.group.slow_down(3600)
    commits.add(101)
    await commits.group.close()  # a node that is told to end does so
    assert 101 in commits.durable


async def test_loop_goes_on_while_a_thread_syncs(monkeypatch):
    """A disk that hangs holds up what waits for it, and nothing else."""
    on_the_disk(monkeypatch, is_slow=True)
    commits = Commits()
    commits.storage.gate.clear()
    commits.add(1)
    await asyncio.sleep(0.005)
    assert commits.durable == []
    commits.storage.gate.set()
    await until(lambda: commits.durable)
    await commits.group.close()


async def test_close_commits_what_waits_and_what_came_meanwhile(monkeypatch):
    """A node that stops loses nothing that it took."""
    on_the_disk(monkeypatch, is_slow=True)
    commits = Commits()
    commits.storage.gate.clear()
    commits.add(1)
    await until(lambda: commits.storage.sync_threads)
    commits.add(2)
    asyncio.get_running_loop().call_later(0.005, commits.storage.gate.set)
    await commits.group.close()
    assert commits.durable == [1, 2]
    await commits.group.close()  # nothing is left, and that is no error


# --- a disk that fails ------------------------------------------------------------------------


@pytest.mark.parametrize("is_slow", [False, True])
@pytest.mark.parametrize("failing", ["append", "sync"])
async def test_disk_that_fails_is_reported_and_nothing_is_durable_after_it(
    failing, monkeypatch, *, is_slow
):
    """Whoever is told ends the process; what came before stays durable."""
    on_the_disk(monkeypatch, is_slow=is_slow)
    commits = Commits()
    commits.add(1)
    await until(lambda: commits.durable)
    commits.storage.failing = failing
    commits.add(2)
    await until(lambda: commits.failures)
    commits.add(3)
    await until(lambda: len(commits.failures) == 2)
    assert commits.failures == [f"no {failing}"] * 2
    assert commits.durable == [1]
    await commits.group.close()
