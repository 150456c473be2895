"""What a power cut may take: nothing that was synced, and no more than the batch written last."""

from typing import Any

from kv_app.core.membership import Role
from kv_app.core.messages import Version
from kv_app.replica.recovery import open_storage
from kv_app.storage import database
from kv_app.storage.database import Storage
from kv_app.storage.wal_check import manifest_of
from tests.kv_app.support.disks import NODE_ID, append, crash, opened
from tests.kv_app.support.fake_leader import put

MANY = 1000


class Engine:
    """Stands before a database's engine, and notes each write and sync."""

    def __init__(self, storage):
        self.calls: list[str] = []
        self._real: Any = storage._database
        storage._database = self

    def write(self, *batch):
        self.calls.append("write")
        self._real.write(*batch)

    def flush_wal(self, *, sync):
        self.calls.append("sync")
        self._real.flush_wal(sync=sync)

    def set_options(self, options):
        self.calls.append("set_options")
        self._real.set_options(options)

    def __getattr__(self, name):
        return getattr(self._real, name)


def test_nothing_is_written_behind_what_may_still_be_lost(folder, monkeypatch):
    """Else a node finds intact records behind a damaged one, and cannot tell what was promised."""
    monkeypatch.setattr(database, "MAX_POSTPONED_BYTES", 1)
    with opened(folder) as storage:
        engine = Engine(storage)
        append(storage, put(1), put(2))
        append(storage, put(3))
        storage.checkpoint((1, 3), (1, 3), MANY)
        storage.forget_remembered((1, 2))
        storage.install([("a", Version("new", 1, 9))], ["b"])
        storage.finish_snapshot((1, 9))
        storage.save(storage.hard_state)
        storage.stage_begin()
        storage.stage([("a", Version("newer", 2, 10))])
        storage.switch(storage.hard_state, ())
        assert engine.calls.count("write") > 8
        assert ("write", "write") not in zip(engine.calls, engine.calls[1:], strict=False)


def test_what_nobody_waits_for_shares_the_next_write_and_its_sync(folder):
    """A checkpoint costs a slow disk nothing more than its bytes."""
    with opened(folder) as storage:
        append(storage, put(1), put(2))
        storage.sync()
        engine = Engine(storage)
        storage.checkpoint((1, 2), (1, 2), MANY)
        storage.forget_remembered((1, 1))
        assert engine.calls == []
        append(storage, put(3))
        storage.sync()
        assert engine.calls == ["write", "sync"]
        assert [key for key, _ in storage.versions()] == ["k1", "k2"]


def test_changes_that_wait_are_written_before_they_fill_the_memory(folder):
    """A snapshot may be larger than that."""
    with opened(folder) as storage:
        engine = Engine(storage)
        value = "v" * (database.MAX_POSTPONED_BYTES // 4)
        for number in range(1, 9):
            storage.install([(f"k{number}", Version(value, 1, number))], ())
        assert engine.calls == ["write", "sync", "write"]
        engine.calls.clear()
        for number in range(database.MAX_POSTPONED):
            storage.install((), [f"k{number}"])
        assert engine.calls == ["sync", "write"]


def test_engine_merges_no_files_before_its_new_log_has_a_record(folder, monkeypatch):
    """Merging changes its list of files, whose end a power cut may take."""
    begin, engines = Storage.begin, list[Engine]()

    def may_merge():
        newest = max((folder / "store").glob("OPTIONS-*"))
        return "disable_auto_compactions=false" in newest.read_text("utf-8")

    def watched(storage):
        assert not may_merge()
        engines.append(Engine(storage))
        begin(storage)

    monkeypatch.setattr(Storage, "begin", watched)
    with opened(folder):
        assert engines[0].calls == ["write", "sync", "set_options"]
        assert may_merge()


def test_node_starts_again_whose_power_goes_just_after_a_start(folder):
    """The engine was about to note in its list of files that it has merged some."""
    with opened(folder / "live") as storage:
        append(storage, put(1))
    storage = open_storage(folder / "live", NODE_ID, Role.FOLLOWER)
    cut = crash(storage, folder / "live", folder / "cut")
    manifest = manifest_of(cut / "store")
    assert manifest is not None
    with manifest.open("r+b") as file:
        begun = file.read(20)
        file.seek(0, 2)
        file.write(begun)
    with opened(cut) as storage:
        assert [entry.seq for entry in storage.entries()] == [1]
