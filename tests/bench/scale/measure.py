"""Part ``scale``: the CPU time and memory of each command that does not measure, as inputs grow."""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from orchestration.errors import ExitCode
from orchestration.text import fixed
from tests.bench.part import Bench, new_table
from tests.bench.scale.files import EXAMPLES
from tests.bench.scale.jobs import JOBS, Dimension, Job
from tests.bench.tree import ROOT, Tree

FACTORS = (1, 10, 100)
SEEDS = {"input": 1, "other": 2}
USAGE_PROGRAM = Path(__file__).with_name("usage.py")
BYTES_PER_MB = 1_000_000
# A missed limit and a memo without a recommendation are results too.
RESULT_CODES = (ExitCode.OK, ExitCode.BREACHED)


class Usage(NamedTuple):
    cpu_s: float
    peak_mb: float


class Inputs:
    """Writes each input once, in the folder in which the commands run."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._paths: dict[tuple[Dimension, int, int], Path] = {}
        shutil.copytree(EXAMPLES, folder / "examples")

    def arguments_of(self, job: Job, factor: int) -> list[str]:
        values: dict[str, object] = {"root": ROOT}
        if job.dimension:
            size = job.dimension.usual * factor
            values["size"] = size
            for name, seed in SEEDS.items():
                if f"{{{name}}}" in job.arguments:
                    values[name] = self._path_of(job.dimension, seed, size)
        return [word.format_map(values) for word in job.arguments.split()]

    def _path_of(self, dimension: Dimension, seed: int, size: int) -> Path:
        key = (dimension, seed, size)
        if key not in self._paths:
            path = self.folder / f"input-{len(self._paths)}"
            dimension.write(path, seed, size)
            self._paths[key] = path
        return self._paths[key]


def measure_scale(bench: Bench) -> None:
    """Run each job once at each size. Unlike elapsed time, CPU time needs no further rounds."""
    sizes = [f"{factor}x" for factor in FACTORS]
    title = "Commands: CPU time in s / peak memory in MB, at multiples of the usual size"
    table = new_table(title, "Command", "Usual size", *sizes, "Growth")
    with bench.fresh_folder() as folder:
        inputs = Inputs(folder)
        # Python compiles the modules, and matplotlib lists the fonts, only on their first use.
        usage_of(["report", "examples/default"], folder)
        for job in JOBS:
            factors = FACTORS if job.dimension else FACTORS[:1]
            usages = [usage_of(inputs.arguments_of(job, factor), folder) for factor in factors]
            table.add_row(job.name, *_cells(job, usages))
    bench.console.print(table)
    bench.console.print(
        f"Growth is the ratio of {sizes[-1]} to {sizes[0]}. A command that must read all of its "
        f"input may grow up to {FACTORS[-1]} times."
    )


def _cells(job: Job, usages: Sequence[Usage]) -> list[str]:
    results = [f"{fixed(usage.cpu_s, 2)} / {fixed(usage.peak_mb, 0)}" for usage in usages]
    if job.dimension is None:
        return ["", *results]
    time_growth = usages[-1].cpu_s / usages[0].cpu_s
    memory_growth = usages[-1].peak_mb / usages[0].peak_mb
    growth = f"{fixed(time_growth, 1)} / {fixed(memory_growth, 1)}"
    return [f"{job.dimension.usual:,} {job.dimension.unit}", *results, growth]


def usage_of(arguments: Sequence[str], folder: Path) -> Usage:
    """Run ``quorumeter`` in a folder, and return what its process used.

    Raises:
        SystemExit: The command failed.
    """
    done = subprocess.run(
        [sys.executable, "-I", USAGE_PROGRAM, sys.executable, "-m", "orchestration", *arguments],
        cwd=folder,
        env=Tree("", (ROOT,)).environment(),
        capture_output=True,
        text=True,
        check=True,
    )
    exit_code, cpu_s, peak_bytes = done.stdout.split()
    # Generated failovers lose writes. But Python exits with the same code if it cannot start.
    has_crashed = "Traceback" in done.stderr
    is_loss = int(exit_code) == ExitCode.VIOLATED and arguments[0] != "check" and not has_crashed
    if int(exit_code) not in RESULT_CODES and not is_loss:
        command = " ".join(arguments)
        raise SystemExit(f"quorumeter {command} exited with code {exit_code}:\n{done.stderr}")
    return Usage(float(cpu_s), int(peak_bytes) / BYTES_PER_MB)
