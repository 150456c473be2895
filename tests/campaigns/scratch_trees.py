"""Disposable copies of the project, and test runs in them."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib.util import cache_from_source
from pathlib import Path
from queue import Queue
from types import MappingProxyType

from tests.campaigns.campaign import Stage

ROOT = Path(__file__).parents[2]
# What pytest's exit codes say.
GREEN, RED = 0, 1


def make_trees(stage: Stage, count: int) -> list[Path]:
    """Makes copies of the working tree, including uncommitted changes."""
    trees = [stage.room(f"tree{number}") for number in range(count)]
    for tree in trees:
        _copy_to(tree)
    return trees


def _copy_to(target: Path) -> None:
    """Copies all but what git ignores."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    for name in filter(None, listed.split("\0")):
        if (ROOT / name).is_file():  # else removed, and not committed yet
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target / name)


def try_each[Item, Fate](
    trees: Sequence[Path], items: Sequence[Item], attempt: Callable[[Path, Item], Fate]
) -> Iterator[Fate]:
    """Yields the results of attempts in input order. Each attempt has its own tree."""
    idle: Queue[Path] = Queue()
    for tree in trees:
        idle.put(tree)

    def attempt_one(item: Item) -> Fate:
        tree = idle.get()
        try:
            return attempt(tree, item)
        finally:
            idle.put(tree)

    pool = ThreadPoolExecutor(len(trees))
    try:
        yield from pool.map(attempt_one, items)
    finally:  # those that run are ended with all other processes of the campaign
        pool.shutdown(wait=False, cancel_futures=True)


@contextmanager
def broken(path: Path, break_it: Callable[[str], str]) -> Iterator[None]:
    """Replaces a file's text for the duration of a block."""
    text = path.read_text(encoding="utf-8")
    _rewrite(path, break_it(text))
    try:
        yield
    finally:
        _rewrite(path, text)


def _rewrite(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8")
    # Python reuses bytecode if a file has the same size, and was changed in the same second.
    Path(cache_from_source(str(path))).unlink(missing_ok=True)


def run_tests(
    tree: Path, tests: Sequence[str], seed: int, timeout_s: float
) -> subprocess.CompletedProcess[str] | None:
    """Runs tests of a copy until the first fails; None if they did not end in time."""
    cache = f"cache_dir={tree / '.cache'}"
    command = ["-m", "pytest", "-x", "-q", "-o", cache, f"--hypothesis-seed={seed}"]
    command.append("--hypothesis-profile=thorough")
    try:
        return run_python(tree, [*command, *tests], timeout_s)
    except subprocess.TimeoutExpired:
        return None


def run_python(
    tree: Path,
    arguments: Sequence[str],
    timeout_s: float,
    variables: Mapping[str, str] = MappingProxyType({}),
) -> subprocess.CompletedProcess[str]:
    """Runs Python in a copy.

    Raises:
        subprocess.TimeoutExpired: It did not end in time.
    """
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=tree,
        # Processes that tests start are those of the copy too, wherever they run.
        env={
            **os.environ,
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPATH": str(tree),
            **variables,
        },
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
    )
