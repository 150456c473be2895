"""The folder of a run: its name, its type, and where its files are."""

import shutil
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from orchestration.config.scenario import PlannedTrial
from orchestration.input_files import RUN_DOCUMENT, read_json
from orchestration.runs.migration.manifests import kind_of
from orchestration.runs.migration.records import file_of_trials
from orchestration.system.files import suggesting

RunStatus = Literal["running", "complete", "interrupted", "failed"]

SWEEP: Final = "sweep"
SATURATE: Final = "saturate"
CHAOS: Final = "chaos"
DRILL: Final = "drill"
REHEARSAL: Final = "rehearsal"
ESTIMATE: Final = "estimate"
SET_ASIDE_FILE: Final = "set_aside.jsonl"
LOCUST_PAGE: Final = "locust.html"
OUT_REMEDY: Final = "Pass --out with a folder that you can write to."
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
        return trials_path(self.path)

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


@suggesting(OUT_REMEDY)
def create_run_folder(root: Path, scenario_name: str, now: datetime) -> RunFolder:
    """Create the folder of a run; a second run in the same second gets a number."""
    base = root / scenario_name / now.astimezone(UTC).strftime("%Y%m%dT%H%M%SZ")
    base.parent.mkdir(parents=True, exist_ok=True)
    path, number = base, 1
    while True:
        try:
            path.mkdir()
        except FileExistsError:
            number += 1
            path = base.with_name(f"{base.name}-{number}")
        else:
            return RunFolder(path=path, root=root)


def timestamp(now: datetime) -> str:
    """UTC, ISO 8601, to the millisecond."""
    return now.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def trials_path(run_dir: Path) -> Path:
    return file_of_trials(run_dir / "trials.jsonl")


def read_stored_manifest(run_dir: Path) -> dict[str, Any]:
    """Return a manifest as it is stored, to write it again. Others use `records.read_manifest`."""
    manifest: dict[str, Any] = read_json(run_dir / "manifest.json", RUN_DOCUMENT, dict[str, Any])
    return manifest


def run_type_name(run_dir: Path) -> str:
    """Return the type of the run in a folder, even of a damaged one; "sweep" if it is unknown."""
    try:
        return kind_of(read_stored_manifest(run_dir))
    except OSError, msgspec.MsgspecError:
        return SWEEP


def to_json(value: object) -> bytes:
    """Serialize; values without a JSON form become text."""
    text = msgspec.json.encode(value, enc_hook=str)
    return msgspec.json.format(text, indent=2) + b"\n"
