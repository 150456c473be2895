"""Runs the ``quorumeter`` command in a subprocess, as a user would."""

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.bench.tree import ROOT, Tree

# Exit code 2 means that the run finished but withheld some results. The others are still usable.
FINISHED_CODES = (0, 2)


def run_quorumeter(
    command: str,
    options: Mapping[str, object],
    out: Path,
    environment: Mapping[str, str] | None = None,
    finished_codes: tuple[int, ...] = FINISHED_CODES,
) -> Path:
    """Run a command that creates one run under ``out``, and return the run's folder.

    Raises:
        SystemExit: The command failed.
    """
    arguments = [
        f"--{name}" if value is True else f"--{name}={value}"
        for name, value in {**options, "out": out}.items()
    ]
    done = subprocess.run(
        [sys.executable, "-m", "orchestration", command, "--quiet", *arguments],
        # In the project's directory, Python would import this tree instead of the requested one.
        cwd=out.parent,
        env=environment or Tree("", (ROOT,)).environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    # The layout under `out` differs between versions, and includes a link to the latest run.
    runs = {path.resolve().parent for path in out.rglob("manifest.json")}
    if done.returncode not in finished_codes or len(runs) != 1:
        raise SystemExit(f"quorumeter {command} exited with code {done.returncode}:\n{done.stderr}")
    return runs.pop()
