"""A node's files, cut short and with flipped bits: what is opened is right, or it is refused.

The folders are opened in a process of its own, since an engine that reads damage may take its
process with it.
"""

import json
import shutil
import subprocess
import sys
import threading
from copy import replace
from dataclasses import dataclass
from pathlib import Path

import pytest

from kv_app.core.membership import Role
from kv_app.replica.recovery import open_storage
from kv_app.storage.wal_check import BLOCK_BYTES, FULL, SECTOR_BYTES, complete_records
from tests.kv_app.storage.wal_records import piece
from tests.kv_app.support.disks import NODE_ID, append, crash, flush, memory_folder
from tests.kv_app.support.fake_leader import put

pytestmark = pytest.mark.extended

OPENING_LIMIT_S = 20.0
HEADER_BYTES = 7
FOLDED = 20
IN_FILES = 30
# What goes on behind the last file: three writes, the last one of two entries.
WRITES = [(31,), (32,), (33, 34)]


@dataclass
class Sample:
    """A store that was killed, and a process that opens damaged copies of it."""

    folder: Path
    work: Path
    process: subprocess.Popen[str]
    opened: int = 0

    def file(self, pattern):
        """Returns the newest of its files with such a name."""
        return max((self.folder / "store").glob(pattern))

    def open(self, damage):
        """Opens a damaged copy; fails if that ends the process."""
        self.opened += 1
        copy = self.work / str(self.opened)
        shutil.copytree(self.folder, copy)
        damage(copy / "store")
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(f"{copy}\n")
        self.process.stdin.flush()
        watchdog = threading.Timer(OPENING_LIMIT_S, self.process.kill)
        watchdog.start()
        answer = self.process.stdout.readline()
        watchdog.cancel()
        assert answer, f"the process died of it, or read for ever: {self.process.wait()}"
        shutil.rmtree(copy)
        return dict(json.loads(answer))

    def cut(self, name, size):
        """Opens it with a file cut short."""

        def damage(store):
            with (store / name).open("r+b") as file:
                file.truncate(size)

        return self.open(damage)

    def flip(self, name, at, bit):
        """Opens it with one bit of a file flipped."""

        def damage(store):
            data = bytearray((store / name).read_bytes())
            data[at] ^= 1 << bit
            (store / name).write_bytes(data)

        return self.open(damage)

    def record_bounds(self):
        """Returns where the log's records begin, and where the last one ends."""
        return [0, *(end for end, _ in complete_records(self.file("*.log").read_bytes()))]


def value_of(seq):
    """Returns a value that tells where it was written."""
    return f"value {seq}"


def expected(last_seq):
    """Returns what a store shows that holds all up to a position."""
    return {
        "notice": "",
        "held": [last_seq, last_seq],
        "values": {f"k{seq % 12}": value_of(seq) for seq in range(1, last_seq + 1)},
        "keys": [f"i{seq}" for seq in range(1, last_seq + 1) if seq % 5 == 0],
        "cluster_id": "c",
    }


def write_sample(folder):
    """Writes versions, entries and keys to files, and some entries to the log."""

    def entry(seq):
        key = f"i{seq}" if seq % 5 == 0 else None
        return put(seq, value_of(seq), key=f"k{seq % 12}", idempotency_key=key)

    storage = open_storage(folder / "live", NODE_ID, Role.FOLLOWER)
    storage.save(replace(storage.hard_state, cluster_id="c"))
    append(storage, *(entry(seq) for seq in range(1, IN_FILES + 1)))
    storage.checkpoint((1, FOLDED), (1, FOLDED), IN_FILES)
    flush(storage)
    for seqs in WRITES:
        append(storage, *(entry(seq) for seq in seqs))
        storage.sync()
    crash(storage, folder / "live", folder / "killed")


@pytest.fixture(scope="module")
def sample():
    """The store, and the process, for all tests of this module."""
    command = [sys.executable, "-m", "tests.kv_app.support.opener"]
    root = Path(__file__).parents[3]
    with (
        memory_folder() as folder,
        subprocess.Popen(
            command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process,
    ):
        try:
            write_sample(folder)
            yield Sample(folder / "killed", folder, process)
        finally:
            process.kill()


def test_store_that_was_killed_opens_whole(sample):
    """The undamaged copy, without which the other tests would say nothing."""
    assert sample.open(lambda _: None) == expected(34)
    assert len(sample.record_bounds()) == 1 + len(WRITES)


# --- the log ----------------------------------------------------------------------------------


def test_last_write_cut_at_any_byte_leaves_all_before_it_and_a_notice(sample):
    """It was never finished; both of its entries go, and the sizes are told."""
    name = sample.file("*.log").name
    *_, start, end = sample.record_bounds()
    assert sample.cut(name, start) == expected(32)
    for size in range(start + 1, end):
        outcome = sample.cut(name, size)
        assert f"incomplete {size - start}-byte write" in outcome["notice"], size
        assert outcome["notice"].endswith(f"{name}."), size
        assert {**outcome, "notice": ""} == expected(32), size


def test_last_write_with_any_flipped_bit_is_refused_or_gone_with_a_notice(sample):
    """Only a length that leads beyond the file looks like a write that was never finished."""
    name = sample.file("*.log").name
    *_, start, end = sample.record_bounds()
    cut = 0
    for at in range(start, end):
        bits = range(8) if at < start + HEADER_BYTES else [at % 8]
        for bit in bits:
            outcome = sample.flip(name, at, bit)
            if "refusal" in outcome:
                assert "is corrupt" in outcome["refusal"]
                continue
            cut += 1
            assert start + 4 <= at < start + 6, (at, bit)
            assert f"incomplete {end - start}-byte write" in outcome["notice"]
            assert {**outcome, "notice": ""} == expected(32), (at, bit)
    assert cut > 0


def test_write_in_the_middle_with_any_flipped_bit_is_refused(sample):
    """What stands behind it was acknowledged: a length that leads beyond the file is no end."""
    name = sample.file("*.log").name
    _, start, end, _ = sample.record_bounds()
    for at in range(start, end):
        bits = range(8) if at < start + HEADER_BYTES else [at % 8]
        for bit in bits:
            assert "is corrupt" in sample.flip(name, at, bit).get("refusal", ""), (at, bit)


def test_last_write_whose_pages_never_came_is_gone_with_a_notice(sample):
    """The power went when the file had grown already."""
    log = sample.file("*.log")
    *_, start, end = sample.record_bounds()

    def damage(store):
        data = log.read_bytes()
        (store / log.name).write_bytes(data[: start + 12] + bytes(end - start - 12 + 4000))

    outcome = sample.open(damage)
    assert "Removed an incomplete" in outcome["notice"]
    assert {**outcome, "notice": ""} == expected(32)


def test_last_write_of_many_blocks_cut_where_a_block_ends_is_gone_with_a_notice(sample):
    """Its first blocks are intact, but it is not whole: one value, or all of a batch, goes."""
    folder = sample.work / "large"
    storage = open_storage(folder / "live", NODE_ID, Role.FOLLOWER)
    append(storage, put(1))
    start = next((folder / "live" / "store").glob("*.log")).stat().st_size
    append(storage, put(2, "x" * 3 * BLOCK_BYTES), put(3))
    large = replace(sample, folder=crash(storage, folder / "live", folder / "killed"))
    assert large.open(lambda _: None)["held"] == [3, 3]
    for size in (start + 1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 3, 3 * BLOCK_BYTES):
        outcome = large.cut(large.file("*.log").name, size)
        assert f"incomplete {size - start}-byte write" in outcome["notice"], size
        assert (outcome["held"], outcome["values"]) == ([1, 1], {"k1": "v"}), size
    sample.opened = large.opened


# --- all other files --------------------------------------------------------------------------

FILES = ["*.sst", "MANIFEST-*", "CURRENT", "OPTIONS-*", "rocksdict-config.json", "IDENTITY"]
PLACES = 25


def places(size):
    """Returns places all over a file, its first and last byte among them."""
    count = min(size, PLACES)
    return [index * (size - 1) // max(1, count - 1) for index in range(count)]


def check_same_or_refused(outcome, where):
    """Holds a damaged copy to the promise; returns whether it was refused."""
    if "refusal" in outcome:
        assert "is corrupt" in outcome["refusal"] or "cannot be opened" in outcome["refusal"]
        return True
    assert outcome == expected(34), where
    return False


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize("pattern", FILES)
def test_file_with_a_flipped_bit_is_refused_or_changes_nothing(pattern, sample):
    """Data is checked wherever it is; what is no data may be damaged without harm."""
    file = sample.file(pattern)
    outcomes = [
        check_same_or_refused(sample.flip(file.name, at, at % 8), at)
        for at in places(file.stat().st_size)
    ]
    is_data = pattern in {"*.sst", "MANIFEST-*", "CURRENT"}
    assert any(outcomes) == is_data


@pytest.mark.parametrize("pattern", FILES)
def test_file_that_is_cut_short_or_missing_is_refused_or_changes_nothing(pattern, sample):
    """Least of all does a store begin anew where there was data."""
    file = sample.file(pattern)
    if pattern == "MANIFEST-*":  # cut where one of its records ends it is whole, as the log is
        ends = {end for end, _ in complete_records(file.read_bytes())}
    else:
        ends = set()
    outcomes = [
        check_same_or_refused(sample.cut(file.name, size), size)
        for size in places(file.stat().st_size)
        if size not in ends
    ]
    outcomes.append(
        check_same_or_refused(sample.open(lambda store: (store / file.name).unlink()), "missing")
    )
    is_data = pattern in {"*.sst", "MANIFEST-*", "CURRENT"}
    assert any(outcomes) == is_data


def test_pages_that_the_last_record_of_the_manifest_lacks_are_no_damage(sample):
    """As after a power cut; that of the log may lack some, too."""
    manifest, log = sample.file("MANIFEST-*").name, sample.file("*.log").name
    record = SECTOR_BYTES * b"x"

    def damage(store):
        torn = (store / manifest).read_bytes() + piece(FULL, record)
        (store / manifest).write_bytes(torn[:-SECTOR_BYTES] + bytes(SECTOR_BYTES))

    def damage_both(store):
        damage(store)
        with (store / log).open("ab") as file:
            file.write(piece(FULL, record)[:-SECTOR_BYTES] + bytes(SECTOR_BYTES))

    for make, notices in ((damage, 1), (damage_both, 2)):
        outcome = sample.open(make)
        assert outcome["notice"].count("Removed an incomplete") == notices
        assert {**outcome, "notice": ""} == expected(34)


def test_store_without_its_log_is_refused(sample):
    """There always is one, so that a missing one is not an empty one."""
    name = sample.file("*.log").name
    outcome = sample.open(lambda store: (store / name).unlink())
    assert "the write-ahead log does not continue" in outcome["refusal"]
