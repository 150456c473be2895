"""What a node's disk keeps, and what it refuses to open."""

from copy import replace
from typing import Any

import pytest

from kv_app.core.membership import FORMAT, BaseRecord, Config, HardState, Member, Promise, Role
from kv_app.core.messages import Version, encode
from kv_app.errors import StorageError
from kv_app.replica.recovery import open_storage
from kv_app.storage import database, records
from kv_app.storage.database import CHECKPOINT_STEP
from tests.kv_app.support.disks import NODE_ID, append, crash, flush, opened
from tests.kv_app.support.fake_leader import batch, put

MANY = 1000


def refusal(folder, node_id=NODE_ID):
    """Returns why a folder is not opened."""
    with pytest.raises(StorageError) as refused:
        open_storage(folder, node_id, Role.FOLLOWER)
    return str(refused.value)


def versions_in(storage):
    """Returns all versions, those that wait for the next batch as well."""
    append(storage)
    return dict(storage.versions())


def test_new_disk_holds_a_node_of_its_name_that_knows_nothing(folder):
    """Each has an incarnation of its own, which it keeps."""
    with (
        opened(folder / "a" / "deep", Role.LEADER) as leader_storage,
        opened(folder / "b") as other,
    ):
        assert leader_storage.hard_state == HardState(
            NODE_ID, Role.LEADER, leader_storage.hard_state.incarnation
        )
        assert leader_storage.hard_state.format == FORMAT
        assert len(leader_storage.hard_state.incarnation) == 16
        assert leader_storage.hard_state.incarnation != other.hard_state.incarnation
        first = leader_storage.hard_state
    with opened(folder / "a" / "deep", Role.FOLLOWER) as again:
        assert again.hard_state == first
        assert again.notice == ""


def test_record_of_a_node_comes_back_as_it_was_saved(folder):
    """Promise, base, members, k and floor: all that later epochs rest on."""
    config = Config((Member("a", "http://a:1"), Member("", "http://b:1")), 1, 1, 2)
    with opened(folder) as storage:
        saved = replace(
            storage.hard_state,
            cluster_id="c",
            promise=Promise(3, "a", "attempt"),
            base=BaseRecord(2, "a", "life", config, 7, 1),
            checkpointed=(1, 5),
            stable=(1, 6),
        )
        storage.save(saved)
    with opened(folder) as storage:
        assert storage.hard_state == saved


def test_half_made_disk_is_made_anew(folder):
    """A crash while the first database is made leaves nothing that is taken for one."""
    (folder / "store.new").mkdir()
    (folder / "store.new" / "CURRENT").write_text("MANIFEST-000099\n")
    with opened(folder):
        assert sorted(path.name for path in folder.iterdir()) == ["store"]


def test_disk_that_a_killed_node_was_making_is_made_anew_whatever_files_it_has(folder):
    """All that the engine makes is known for its own, after writes, checkpoints and starts too."""
    live = folder / "live"
    for seq in (1, 2):  # a second start has logs and options of the first
        with opened(live) as storage:
            append(storage, put(seq))
            storage._database.flush()
    storage = open_storage(live, NODE_ID, Role.FOLLOWER)
    append(storage, put(3))
    killed = crash(storage, live, folder / "killed")
    (killed / "store").rename(killed / "store.new")
    with opened(killed) as reopened:
        assert list(reopened.entries()) == []
    assert [path.name for path in killed.iterdir()] == ["store"]


def test_disk_of_another_node_is_refused_by_both_names(folder):
    """One node's data never becomes another's; it is closed again, for its owner."""
    with opened(folder):
        pass
    message = refusal(folder, "other")
    assert f"contains the data of node {NODE_ID!r}" in message
    assert "NODE_ID=" in message
    with opened(folder):
        pass


def test_disk_that_is_in_use_is_refused_and_left_alone(folder):
    """Two nodes on one folder would each write over the other."""
    with opened(folder) as storage:
        append(storage, put(1))
        assert "is in use by another process" in refusal(folder)
        append(storage, put(2))
        storage.sync()
    with opened(folder) as storage:
        assert [entry.seq for entry in storage.entries()] == [1, 2]


def test_disk_of_another_format_is_refused_with_both(folder):
    """A version that would misread it says so, and does not lock it."""
    with opened(folder) as storage:
        storage.save(replace(storage.hard_state, format=FORMAT + 1))
    for _ in range(2):
        assert f"format {FORMAT + 1}, but this version reads format {FORMAT}" in refusal(folder)


@pytest.mark.parametrize(
    ("record", "part"), [(None, "no node metadata"), (b"\xc1", "cannot be read")]
)
def test_disk_without_a_readable_record_of_its_node_is_refused(record, part, folder):
    """Data without its owner is nobody's, and is not overwritten."""
    with opened(folder) as storage:
        if record is None:
            storage._database.delete(b"M")
        else:
            storage._database.put(b"M", record)
    for _ in range(2):
        assert part in refusal(folder)


def test_folder_that_cannot_be_used_is_refused_with_its_name(folder):
    """A file in its place, as a mistyped DATA_DIR has it."""
    (folder / "file").write_text("")
    assert f"DATA_DIR={folder / 'file'} cannot be used" in refusal(folder / "file")


def test_record_that_cannot_be_read_is_refused_when_it_is(folder):
    """Bytes that are no entry are damage, not an end."""
    with opened(folder) as storage:
        storage.append([(1, 1, b"\xc1")])
        with pytest.raises(StorageError, match=r"is corrupt .*a record cannot be read"):
            list(storage.entries())


def test_use_after_the_end_is_an_error_of_the_disk(folder):
    """Whatever the engine raises, its callers meet one error."""
    with opened(folder) as storage:
        pass
    for use in (storage.sync, lambda: append(storage, put(1)), lambda: list(storage.entries())):
        with pytest.raises(StorageError, match="the disk failed to"):
            use()


def test_checkpoint_is_written_when_it_has_many_keys_or_all_there_are(folder):
    """It costs writes of its own, so a few entries wait for more; the disk has them meanwhile."""
    with opened(folder) as storage:
        append(storage, *(put(seq) for seq in range(1, database.MAX_KEYS + 100)))
        upto = (1, database.MAX_KEYS + 50)
        assert storage.checkpoint(upto, upto, 400) == 400
        assert storage.hard_state.checkpointed == (0, 0)
        assert len(entries_on_disk(storage)) == database.MAX_KEYS + 99
        assert storage.checkpoint(upto, upto, 400) == 400
        assert storage.checkpoint(upto, upto, 400) == database.MAX_KEYS - 800
        assert storage.hard_state.checkpointed == (1, database.MAX_KEYS)
        assert storage.checkpoint(upto, (1, 1100), 400) == 50
        assert storage.hard_state.checkpointed == upto
        assert storage.hard_state.stable == (1, 1100)
        written = storage.hard_state
        assert storage.checkpoint(upto, upto, 400) == 0  # nothing to take, and nothing to write
        assert storage.hard_state is written


def test_large_values_are_checkpointed_before_they_fill_the_memory(folder):
    """However few their keys are."""
    with opened(folder) as storage:
        append(storage, *(put(seq, "v" * (database.MAX_BYTES // 4)) for seq in range(1, 9)))
        assert storage.checkpoint((1, 8), (1, 8), MANY) == 4
        assert storage.hard_state.checkpointed == (1, 4)


def test_key_that_many_entries_wrote_is_checkpointed_once(folder, monkeypatch):
    """With its last version; a deletion counts as one."""
    written: list[str] = []

    def put_version(batch, key, version, generation):
        written.append(key)
        records.put_version(batch, key, version, generation)

    monkeypatch.setattr(database, "put_version", put_version)
    with opened(folder) as storage:
        append(storage, *(put(seq, f"v{seq}", key="ab"[seq % 2]) for seq in range(1, 400)))
        append(storage, batch(400, {"a": None, "c": "3"}))
        assert storage.checkpoint((1, 400), (1, 400), MANY) == 400
        assert sorted(written) == ["a", "b", "c"]
        assert versions_in(storage) == {
            "b": Version("v399", 1, 399),
            "c": Version("3", 1, 400),
        }


def test_checkpoint_reads_so_many_operations_at_once_whatever_it_was_asked_for(folder):
    """Requests wait meanwhile; the changes of a batch count each, and it is moved whole."""
    with opened(folder) as storage:
        changes: dict[str, str | None] = {
            f"k{number}": "v" for number in range(CHECKPOINT_STEP - 1)
        }
        append(storage, batch(1, changes), batch(2, changes), *(put(n) for n in range(3, 2000)))
        assert storage.checkpoint((1, 1999), (1, 1999), 5000) == 2
        assert storage.checkpoint((1, 1999), (1, 1999), 5000) == CHECKPOINT_STEP


@pytest.mark.parametrize("what", ["snapshot", "tail", "all"])
def test_checkpoint_in_the_making_is_given_up_when_what_it_was_made_of_is_replaced(what, folder):
    """Its versions are older than what has come, or of entries that were taken back."""
    with opened(folder) as storage:
        append(storage, *(put(seq, "old", key=f"k{seq}") for seq in range(1, 7)))
        assert storage.checkpoint((1, 6), (1, 6), 4) == 4
        new = put(3, "new", key="k3", epoch=2)
        if what == "snapshot":
            storage.install([("k3", Version("new", 2, 3))], ["k4", "k5", "k6"])
            storage.finish_snapshot((2, 3))
        elif what == "tail":
            storage.replace_tail(storage.hard_state, 2, [(2, 3, encode(new))])
        else:
            storage.stage_begin()
            storage.stage([("k1", Version("old", 1, 1)), ("k2", Version("old", 1, 2))])
            reached = replace(storage.hard_state, checkpointed=(1, 2))
            storage.switch(reached, [(2, 3, encode(new))])
        storage.checkpoint((2, 3), (2, 3), MANY)
        assert storage.hard_state.checkpointed == (2, 3)
        assert versions_in(storage)["k3"] == Version("new", 2, 3)
        assert "k4" not in versions_in(storage)


def test_fold_stops_where_an_entry_is_missing(folder):
    """It may be on its way to the disk; what is checkpointed is not looked for in the log."""
    with opened(folder) as storage:
        append(storage, put(1), put(2), put(4))
        assert storage.checkpoint((1, 4), (1, 4), MANY) == 2
        assert storage.checkpoint((1, 4), (1, 4), MANY) == 0
        append(storage, put(3))
        assert storage.checkpoint((2, 4), (2, 4), MANY) == 2
        append(storage, put(5, epoch=2))
        assert storage.checkpoint((2, 5), (2, 5), MANY) == 1
        assert storage.hard_state.checkpointed == (2, 5)


def test_snapshot_under_way_keeps_older_entries_from_its_versions(folder):
    """What a checkpoint would move is older than what has come, and is dropped at the end."""
    with opened(folder) as storage:
        append(storage, put(1, "old", key="a"), put(2, "old", key="b"))
        storage.install([("a", Version("new", 1, 9))], ["b"])
        assert storage.checkpoint((1, 2), (1, 2), MANY) == 0
        storage.finish_snapshot((1, 9))
        append(storage, put(10, key="c"))
        assert storage.checkpoint((1, 10), (1, 10), MANY) == 1
        assert versions_in(storage) == {
            "a": Version("new", 1, 9),
            "c": Version("v", 1, 10),
        }


def test_checkpoints_go_on_after_a_snapshot_that_changed_no_key(folder):
    """It moves the checkpoint all the same, past what one in the making had taken."""
    with opened(folder) as storage:
        append(storage, *(put(seq) for seq in range(1, 7)))
        assert storage.checkpoint((1, 6), (1, 6), 4) == 4
        storage.finish_snapshot((1, 9))
        append(storage, put(10))
        assert storage.checkpoint((1, 10), (1, 10), MANY) == 1
        assert storage.hard_state.checkpointed == (1, 10)


def test_entries_of_older_epochs_behind_a_snapshot_are_checkpointed_as_well(folder):
    """A base ends with them; collected up to its end they would fill the memory."""
    with opened(folder) as storage:
        storage.finish_snapshot((5, 10))
        value = "v" * (database.MAX_BYTES // 4)
        append(storage, *(put(seq, value, epoch=3) for seq in range(11, 19)))
        assert storage.checkpoint((5, 18), (5, 18), MANY) == 4
        assert storage.hard_state.checkpointed == (3, 14)


def entries_on_disk(storage):
    """Returns the positions of all entries that take room, also of those that are read no more."""
    append(storage)
    keys: list[Any] = list(storage._database.keys())
    return [int.from_bytes(key[1:]) for key in keys if key.startswith(b"L")]


def test_entries_that_were_folded_or_replaced_by_a_snapshot_take_no_room(folder):
    """The disk does not grow with the number of writes."""
    with opened(folder) as storage:
        append(storage, *(put(seq) for seq in range(1, 101)))
        storage.checkpoint((1, 70), (1, 70), MANY)
        assert entries_on_disk(storage) == list(range(71, 101))
        storage.install([], [])
        storage.finish_snapshot((1, 95))
        assert entries_on_disk(storage) == list(range(96, 101))


def log_of(folder):
    """Returns the file that holds a store's newest writes."""
    return max((folder / "store").glob("*.log"))


def test_unfinished_write_is_cut_off_with_a_notice_once(folder):
    """What was whole stays; the next start finds nothing to repair."""
    storage = open_storage(folder / "live", NODE_ID, Role.FOLLOWER)
    append(storage, put(1))
    whole = log_of(folder / "live").stat().st_size
    append(storage, put(2))
    log = log_of(crash(storage, folder / "live", folder / "killed"))
    with log.open("r+b") as file:
        file.truncate(whole + 5)
    with opened(folder / "killed") as reopened:
        assert reopened.notice == f"Removed an incomplete 5-byte write from the end of {log}."
        assert [entry.seq for entry in reopened.entries()] == [1]
    with opened(folder / "killed") as reopened:
        assert reopened.notice == ""


@pytest.mark.parametrize("at", [10, 50, -10])
def test_damaged_log_is_refused_and_left_as_it_is(at, folder):
    """A second look finds the same damage: nothing was made of it, whatever the folder's name."""
    storage = open_storage(folder / "live", NODE_ID, Role.FOLLOWER)
    for seq in (1, 2, 3):
        append(storage, put(seq))
    killed = folder / "block"  # is no lock
    log = log_of(crash(storage, folder / "live", killed))
    data = bytearray(log.read_bytes())
    data[at] ^= 1
    log.write_bytes(data)
    for _ in range(2):
        assert "the data on disk is corrupt" in refusal(killed)
    assert log.read_bytes() == data


def test_store_without_its_files_is_refused_and_not_begun_anew(folder):
    """The folder alone says that there was data."""
    with opened(folder):
        pass
    (folder / "store" / "CURRENT").unlink()
    for _ in range(2):
        assert "cannot be opened" in refusal(folder)


@pytest.mark.parametrize("name", ["store", "store.new"])
@pytest.mark.parametrize("current", [None, b"mine", b"MANIFEST-000007\n"])
def test_folder_of_somebody_else_stays_as_it_is(name, current, folder):
    """Their names are plain: whoever has such folders already must not lose what is in them."""
    theirs = folder / name
    theirs.mkdir(parents=True)
    for file in ("thesis.tex", "LOG", "LOG.old", "000009.log"):
        (theirs / file).write_bytes(b"mine")
    if current is not None:
        (theirs / "CURRENT").write_bytes(current)
    before = {path: path.read_bytes() for path in theirs.iterdir()}
    assert f"{theirs} " in refusal(folder)
    assert {path: path.read_bytes() for path in theirs.iterdir()} == before


def test_file_of_versions_that_is_damaged_is_refused_when_it_is_read(folder):
    """The engine checks each block that it reads, and all are read at the start."""
    with opened(folder) as storage:
        append(storage, *(put(seq) for seq in range(1, 40)))
        storage.checkpoint((1, 39), (1, 39), 100)
        flush(storage)
    file = max((folder / "store").glob("*.sst"))
    data = bytearray(file.read_bytes())
    data[20] ^= 1
    file.write_bytes(data)
    with (
        pytest.raises(StorageError, match="the data on disk is corrupt"),
        opened(folder) as storage,
    ):
        list(storage.versions())
