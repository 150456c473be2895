"""The folder of a run: its manifest and timeline, and the link to the latest run."""

import csv
import os
import re
import secrets
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import Final, Literal

import msgspec

from orchestration.compat import renamed
from orchestration.config.scenario import PlannedTrial
from orchestration.load.contract.results import TimelineRow, TimelineTail, merged_row
from orchestration.system.files import may_replace, replace_file

# --------------------------------------------------------------------------------------------------
# The folder, and ``manifest.json``: what is needed to read a run, and to repeat it.

RunStatus = Literal["running", "complete", "interrupted", "failed"]

SWEEP: Final = "sweep"
SATURATE: Final = "saturate"
CHAOS: Final = "chaos"
DRILL: Final = "drill"
ESTIMATE: Final = "estimate"
SET_ASIDE_FILE: Final = "set_aside.jsonl"
# Raised when a field has another name or meaning.
SCHEMA = 2
# This file marks a folder that quorumeter made, and may remove.
_OWN_MARK = ".quorumeter"
_VIOLATED = "violated_data"
# How many clusters that violated a guarantee keep their data, which may be large.
MOST_VIOLATED: Final = 3


@dataclass(frozen=True, slots=True)
class RunFolder:
    """The folder of one run.

    Attributes:
        path: ``<out>/<scenario>/<UTC timestamp>``.
        root: ``<out>``, for the files that stay the same from run to run.
    """

    path: Path
    root: Path

    @property
    def name(self) -> str:
        return self.path.relative_to(self.root).as_posix()

    @property
    def rows(self) -> Path:
        """A row per trial."""
        return renamed.rows_path(self.path)

    @property
    def set_aside(self) -> Path:
        """Rows of trials that do not count: burn-ins and distorted attempts."""
        return self.path / SET_ASIDE_FILE

    @property
    def node_logs(self) -> Path:
        return self.path / "nodes"

    @property
    def node_data(self) -> Path:
        """Data of nodes with a disk, while the run lasts."""
        return self.path / "data"

    def make_node_data(self) -> Path:
        """Create the folder, marked as ours to remove."""
        self.node_data.mkdir(exist_ok=True)
        (self.node_data / _OWN_MARK).touch()
        return self.node_data

    def remove_node_data(self) -> None:
        """Remove the nodes' data; a folder without our mark stays."""
        if self.owns_node_data:
            shutil.rmtree(self.node_data, ignore_errors=True)

    def keep_node_data(self, cluster: str) -> str:
        """Keep the data of a cluster that violated a guarantee, for an investigation.

        Of all runs of this scenario, only the newest `MOST_VIOLATED` clusters keep their data.

        Returns:
            The new path, relative to the run's folder; empty if the nodes left no data.
        """
        data = self.node_data / cluster
        if not data.is_dir() or not any(data.iterdir()):  # other engines remove theirs
            return ""
        destination = self.path / _VIOLATED / cluster
        destination.parent.mkdir(exist_ok=True)
        data.rename(destination)
        saved = self.path.parent.glob(f"*/{_VIOLATED}/*")
        newest = sorted(saved, key=lambda path: path.stat().st_mtime_ns, reverse=True)
        for old in newest[MOST_VIOLATED:]:
            shutil.rmtree(old, ignore_errors=True)
        return destination.relative_to(self.path).as_posix()

    @property
    def owns_node_data(self) -> bool:
        """Whether the folder has our mark."""
        return (self.node_data / _OWN_MARK).is_file()

    def trial(self, trial: PlannedTrial) -> Path:
        """The folder in which the load generator writes the files of a trial."""
        return self.path / "trials" / trial.folder


def create_run_folder(root: Path, scenario_name: str, now: datetime) -> RunFolder:
    """Create the folder of a run; a second run in the same second gets a number."""
    base = root / scenario_name / now.astimezone(UTC).strftime("%Y%m%dT%H%M%SZ")
    path, number = base, 1
    while True:
        try:
            path.mkdir(parents=True)
        except FileExistsError:
            number += 1
            path = base.with_name(f"{base.name}-{number}")
        else:
            return RunFolder(path=path, root=root)


def timestamp(now: datetime) -> str:
    """UTC, ISO 8601, to the millisecond."""
    return now.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def run_type_name(run_dir: Path) -> str:
    """Return the type of the run in a folder; "sweep" if its manifest names none.

    In the first version, a saturate run had an objective instead.
    """
    try:
        manifest = msgspec.json.decode((run_dir / "manifest.json").read_bytes(), type=dict)
    except (OSError, msgspec.MsgspecError):
        return SWEEP
    goal = manifest.get("saturation")
    if isinstance(goal, dict) and isinstance(goal.get("objective"), str):
        return SATURATE
    return str(manifest.get("kind", SWEEP))


# --------------------------------------------------------------------------------------------------
# Publishes a run in the root folder: as ``latest``, and as the files of the original workload. What
# quorumeter did not make there is never replaced.

# Copied to the root, where the original workload wrote them; only sweeps have them.
CHART_FILE = "quorum_vs_latency.png"
PERF_SUMMARY_FILE = "perf_summary.json"
COPIED = (CHART_FILE, PERF_SUMMARY_FILE)
LATEST_NAME = "latest"
# This file marks a copy of a run, which may be replaced.
COPY_MARK = ".quorumeter-copy"
# A run's folder is <scenario>/<timestamp> below the root.
_RUN_PARTS = 2


def publish(root: Path, run_dir: Path) -> list[str]:
    """Point ``latest`` at a run, and copy its ``COPIED`` files to the root.

    Returns:
        A sentence for each file that could not be replaced.
    """
    refusals = [_publish_file(root / name, run_dir / name) for name in COPIED]
    return [refusal for refusal in [*refusals, point_latest(root, run_dir)] if refusal]


def _publish_file(target: Path, source: Path) -> str:
    if not source.exists():
        return ""
    try:
        if not may_replace(target):
            return _refusal(target, source)
        replace_file(target, source.read_bytes())
    except OSError as problem:
        return _failure(target, source, problem)
    return ""


def _refusal(target: Path, source: Path) -> str:
    return (
        f"{target} was left unchanged because quorumeter did not create it. The result of this "
        f"run is at {source}."
    )


def _failure(target: Path, source: Path, problem: OSError) -> str:
    return (
        f"{target} could not be replaced ({problem.strerror}). The result of this run is at "
        f"{source}."
    )


def point_latest(root: Path, run_dir: Path) -> str:
    """Make ``root/latest`` a relative link to the run, or a copy if the system refuses links.

    Returns:
        Why that was not possible, or "".
    """
    latest = root / LATEST_NAME
    if not _is_own(latest):
        return _refusal(latest, run_dir)
    try:
        _replace_latest(latest, run_dir)
    except OSError as problem:
        return _failure(latest, run_dir, problem)
    return ""


def _is_own(latest: Path) -> bool:
    """Whether the name is free, a link to a run below the same root, or a copy with our mark."""
    if latest.is_symlink():
        target = latest.readlink()
        is_below = len(target.parts) == _RUN_PARTS and not target.is_absolute()
        return is_below and (not latest.exists() or (latest / "manifest.json").is_file())
    return not latest.exists() or (latest / COPY_MARK).is_file()


def _replace_latest(latest: Path, run_dir: Path) -> None:
    # A random name, since a killed run may have left its temporary link behind.
    temporary = latest.with_name(f".{LATEST_NAME}.{secrets.token_hex(4)}")
    try:
        target = os.path.relpath(run_dir.resolve(), latest.parent.resolve())
        temporary.symlink_to(target, target_is_directory=True)
    except (OSError, NotImplementedError):
        shutil.copytree(run_dir, temporary)
        (temporary / COPY_MARK).touch()
    try:
        # A link replaces a link in one step, except on Windows; anything else is removed first.
        if latest.is_dir() and not latest.is_symlink():
            shutil.rmtree(latest)
        elif sys.platform == "win32" or not temporary.is_symlink():
            latest.unlink(missing_ok=True)
        temporary.replace(latest)
    except OSError:
        if temporary.is_symlink():
            temporary.unlink()
        else:
            shutil.rmtree(temporary, ignore_errors=True)
        raise


# --------------------------------------------------------------------------------------------------
# ``timeline.csv``: what happened in each second of each trial of a run.

# "block10", "k3", "rate1500.5", "fsync"
_NUMBERED = re.compile(r"([a-z]+)([\d.]*)")
_ATTEMPT = "attempt"
TIMELINE_COLUMNS = ("trial", "block", "k", "ack", *TimelineRow._fields)


def gather_timelines(run_path: Path) -> None:
    """Merge the timelines of all trials into one file."""
    with (run_path / "timeline.csv").open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(TIMELINE_COLUMNS)
        for folder in _counted((run_path / "trials").glob("block*")):
            block, k, *more = folder.name.split("-")
            ack = next((part for part in more if not part.startswith(("rate", _ATTEMPT))), "")
            trial = [folder.name, block.removeprefix("block"), k.removeprefix("k"), ack]
            for row in _rows(folder):
                writer.writerow([*trial, *row])


def _counted(folders: Iterable[Path]) -> Iterable[Path]:
    """The folders of trials in order; for a repeated trial that of the last attempt."""
    ordered = sorted(folders, key=_in_order)
    return {folder.name.partition(f"-{_ATTEMPT}")[0]: folder for folder in ordered}.values()


def _in_order(trial: Path) -> list[tuple[str, float]]:
    """Sort key in which block 2 comes before block 10."""
    parts = (_NUMBERED.fullmatch(part) for part in trial.name.split("-"))
    return [(part[1], float(part[2] or 0)) for part in parts if part]


def _rows(trial: Path) -> list[TimelineRow]:
    """The rows of a trial: one for each second, merged from all load processes."""
    processes = [TimelineTail(path).new_rows() for path in sorted(trial.glob("timeline-*.csv"))]
    if len(processes) == 1:
        return processes[0]
    seconds: dict[int, list[TimelineRow]] = defaultdict(list)
    for row in chain(*processes):
        seconds[round(row.t_s)].append(row)
    return [merged_row(seconds[second]) for second in sorted(seconds)]


# --------------------------------------------------------------------------------------------------
# Writes results as indented JSON.


def to_json(value: object) -> bytes:
    """Serialize; values without a JSON form become text."""
    plain = msgspec.json.decode(msgspec.json.encode(value, enc_hook=str))
    text = msgspec.json.encode(renamed.with_old_names_within(plain))
    return msgspec.json.format(text, indent=2) + b"\n"
