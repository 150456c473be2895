"""The context in which each part of the benchmark runs, and checks of the machine."""

import contextlib
import platform
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil
from rich.console import Console
from rich.table import Table

from orchestration.text import count, exact, fixed, series

IN_MEMORY = {"ramfs", "tmpfs"}


@dataclass(frozen=True, slots=True)
class Bench:
    """The settings that all parts share.

    Attributes:
        console: Receives the results.
        folder: An empty directory on a disk, under which the parts store their data.
        rounds: How many times each candidate is measured.
        seconds: The duration of one measurement.
    """

    console: Console
    folder: Path
    rounds: int
    seconds: int

    @contextlib.contextmanager
    def fresh_folder(self) -> Iterator[Path]:
        """Yield a temporary directory on the disk that all candidates use."""
        with tempfile.TemporaryDirectory(dir=self.folder) as folder:
            yield Path(folder)

    def print_maximum(self, label: str, value: float, maximum: float, decimals: int = 2) -> None:
        """Print whether a value stays within its target."""
        target = f"at most {exact(round(maximum, decimals))}"
        self._print_target(f"{label}: {fixed(value, decimals)}", target, is_met=value <= maximum)

    def print_minimum(self, label: str, value: float, minimum: float, decimals: int = 2) -> None:
        """Print whether a value reaches its target."""
        target = f"at least {exact(minimum)}"
        self._print_target(f"{label}: {fixed(value, decimals)}", target, is_met=value >= minimum)

    def _print_target(self, result: str, target: str, *, is_met: bool) -> None:
        # A missed target is not an error, because a busy machine misses all of them.
        verdict = "[green]met[/]" if is_met else "[red]missed[/]"
        self.console.print(f"{result}. Target ({target}): {verdict}.")


def new_table(title: str, first_column: str, *number_columns: str) -> Table:
    """Return a table with one column of labels, followed by right-aligned columns."""
    table = Table(first_column, title=title, min_width=min(len(title), 80))
    for column in number_columns:
        table.add_column(column, justify="right")
    return table


def require(programs: Iterable[str]) -> None:
    """Exit with an error unless all programs are installed."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        raise SystemExit(
            f"Cannot run the benchmark without {series(missing)}. On Debian, run "
            f"`apt-get install {' '.join(missing)}`, or select other parts with --parts."
        )


@contextlib.contextmanager
def disk_folder() -> Iterator[Path]:
    """Yield a temporary directory in which a sync reaches a real disk.

    Raises:
        SystemExit: Temporary files are stored in memory on this machine.
    """
    with tempfile.TemporaryDirectory(prefix="quorumeter-bench-") as name:
        folder = Path(name).resolve()
        kind = file_system(folder)
        if kind in IN_MEMORY:
            raise SystemExit(
                f"Cannot measure disk syncs in {folder}, because it is stored in memory ({kind}). "
                "Set TMPDIR to a directory on a disk."
            )
        yield folder


def file_system(folder: Path) -> str:
    """Return the type of the file system that contains a directory, such as ext4."""
    mounts = psutil.disk_partitions(all=True)
    holding = [mount for mount in mounts if folder.is_relative_to(mount.mountpoint)]
    return max(holding, key=lambda mount: len(mount.mountpoint)).fstype


def describe_machine(folder: Path) -> str:
    """Return a one-line description of the hardware and software."""
    memory_gib = psutil.virtual_memory().total / 2**30
    return (
        f"{count(psutil.cpu_count() or 1, 'core')}, {memory_gib:.0f} GiB, {platform.system()} "
        f"{platform.release()}, Python {platform.python_version()}, "
        f"data on {file_system(folder)}."
    )
