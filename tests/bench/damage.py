"""Part ``damage``: whether each storage engine detects a file that was corrupted after a commit.

Entries are committed one by one, the files are copied as a crash would leave them, one bit of the
copy is flipped or its end is cut off, and a process of its own opens it.
"""

import multiprocessing
import random
import shutil
from collections import Counter
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from rich.table import Table

from tests.bench.engines import ENTRY, Lmdb, RocksSyncWrite, Sqlite, Store, has_lmdb
from tests.bench.part import Bench

type Damage = Callable[[bytearray, int, random.Random], None]

ENTRIES = 10
ATTEMPTS = 100
SEED = 1
OPEN_TIMEOUT_S = 20
REFUSED, WHOLE, FEWER, WRONG, DIED = (
    "Detected",
    "Data intact",
    "Entries missing",
    "Wrong data",
    "Crashed or hung",
)
OUTCOMES = (REFUSED, WHOLE, FEWER, WRONG, DIED)


class Case(NamedTuple):
    """One file of one engine: how to open it, where it lies, whether it is closed before."""

    open_store: Callable[[Path], Store]
    file: str
    is_closed: bool = False


def measure_damage(bench: Bench) -> None:
    """Print how often each engine detected the corruption, and what it returned otherwise."""
    cases = {
        "RocksDB log": Case(RocksSyncWrite, "rocksdb/*.log"),
        "SQLite log": Case(Sqlite, "sqlite-wal"),
        "SQLite database": Case(Sqlite, "sqlite", is_closed=True),
    }
    if has_lmdb():
        cases["LMDB data file"] = Case(Lmdb, "lmdb/data.mdb")
    table = Table(
        title=f"Outcomes of opening {ATTEMPTS} corrupted copies of a file with {ENTRIES} entries"
    )
    for column in ("File", "Corruption", *OUTCOMES):
        table.add_column(column, justify="right" if column in OUTCOMES else "left")
    for name, case in cases.items():
        with bench.fresh_folder() as folder:
            original = _write(case, folder)
            for label, damage in (("Flipped bit", flip_bit), ("Truncation", cut_off)):
                outcome_counts = _count_outcomes(case, original, damage)
                counts = [str(outcome_counts[outcome] or "") for outcome in OUTCOMES]
                table.add_row(name, label, *counts)
    bench.console.print(table)


def flip_bit(data: bytearray, place: int, choices: random.Random) -> None:
    data[place] ^= 1 << choices.randrange(8)


def cut_off(data: bytearray, place: int, choices: random.Random) -> None:  # noqa: ARG001 - as above
    del data[place:]


def _write(case: Case, folder: Path) -> Path:
    """A folder as a crash would leave it after some commits."""
    written, left = folder / "written", folder / "left"
    written.mkdir()
    store = case.open_store(written)
    for seq in range(ENTRIES):
        store.commit(seq, 1)
    if case.is_closed:
        store.close()
    shutil.copytree(written, left)
    if not case.is_closed:
        store.close()
    return left


def _count_outcomes(case: Case, original: Path, damage: Damage) -> Counter[str]:
    choices = random.Random(SEED)
    outcome_counts: Counter[str] = Counter()
    copy = original.with_name("copy")
    for _ in range(ATTEMPTS):
        shutil.copytree(original, copy)
        (path,) = copy.glob(case.file)
        data = bytearray(path.read_bytes())
        # A file may be longer than what is in it.
        used = [index for index, byte in enumerate(data) if byte]
        damage(data, choices.choice(used), choices)
        path.write_bytes(data)
        outcome_counts[_open_apart(case.open_store, copy)] += 1
        shutil.rmtree(copy)
    return outcome_counts


def _open_apart(open_store: Callable[[Path], Store], folder: Path) -> str:
    """Open the folder in a separate process, since a damaged memory map can raise a signal."""
    # A fork of this process would inherit the locks of RocksDB's threads, but not the threads.
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    ours, theirs = context.Pipe(duplex=False)
    reader = context.Process(target=_judge, args=(open_store, folder, ENTRY, theirs))
    reader.start()
    theirs.close()
    try:
        return str(ours.recv()) if ours.poll(OPEN_TIMEOUT_S) else DIED
    except EOFError:
        return DIED
    finally:
        reader.kill()
        reader.join()
        ours.close()


def _judge(
    open_store: Callable[[Path], Store], folder: Path, entry: bytes, outcome: Connection
) -> None:
    """``entry`` is the writer's `ENTRY`, which is random in each process."""
    try:
        entries = open_store(folder).entries()
    except Exception:  # noqa: BLE001 - whatever it raises, it has refused
        outcome.send(REFUSED)
        return
    complete = dict.fromkeys(range(ENTRIES), entry)
    if entries == complete:
        outcome.send(WHOLE)
    else:
        outcome.send(FEWER if entries.items() <= complete.items() else WRONG)
