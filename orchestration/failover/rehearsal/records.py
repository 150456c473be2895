"""The files of a rehearsal; docs/reference/run-files.md explains each field.

Each fault has the files of a drill, but no ``manifest.json``. So no command can take it for a drill
of the user's own cluster.
"""

from collections.abc import Iterator
from copy import replace
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.rehearsal import Fault
from orchestration.config.thresholds import Threshold
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import UsageError
from orchestration.failover.drill.records import DrillManifest, DrillRun
from orchestration.input_files import RUN_DOCUMENT, read_json
from orchestration.runs.manifest import RunHeader, read_manifest
from orchestration.runs.migration.records import migrate_fault
from orchestration.runs.truncation import find_truncated, is_truncated_document

FAULT_FILE: Final = "fault.json"
APP_LOG: Final = "app.log"
LINGER_S: Final = 8.0

Obstacle = Literal["short", "repeated", "secret", "too-few", "not-kept", "not-searched"]


class RehearsalPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a rehearsal.

    Attributes:
        app: the application's command.
        workload, users, spawn_rate, rate_per_s, settle_s, timeout_s, requirements: as for a drill.
        fault_s: the planned length of each fault.
    """

    app: str
    workload: CustomWorkload
    k: int
    faults: tuple[Fault, ...]
    users: int
    spawn_rate: float | None
    rate_per_s: float
    settle_s: float
    timeout_s: float
    requirements: tuple[Threshold, ...] = ()
    fault_s: float = 5.0


class RehearsalManifest(RunHeader, kw_only=True):
    """``manifest.json`` of a rehearsal.

    Attributes:
        unsupported: the planned faults that the run's machine could not cause.
    """

    clusters: Annotated[list[ClusterSpec], msgspec.Meta(min_length=1)]
    plan: RehearsalPlan
    unsupported: tuple[Fault, ...] = ()


class Connections(msgspec.Struct, frozen=True, kw_only=True):
    """The application's connections to the stable address. `LINGER_S` defines ``lingering``.

    Attributes:
        before, during: how many were open when the fault began, and just before it ended.
        new: how many were opened after it.
        lingering, stranded: how many led to a read-only or dead server 8 s after it (0 if the drill
            had ended), and at the end of the drill.
        kept: those of ``stranded`` that had failed: the read-only server had rejected a write, or
            the dead host owed a response. It is 0 in a run of 0.9.0 or earlier.
    """

    before: int
    during: int
    new: int
    stranded: int
    lingering: int = 0
    kept: int = 0


class Trait(msgspec.Struct, frozen=True, order=True):
    """A row with a stored value, or the content of one of its columns.

    Attributes:
        table: the row's table.
        column: its position from 1, or 0 for the row itself.
        content: as in the dump, but in lower case and without hyphens.
    """

    table: str
    column: int = 0
    content: str = ""


class CheckedWrites(msgspec.Struct, frozen=True, kw_only=True):
    """The acknowledged requests of one kind that named a stored value.

    Attributes:
        request: the kind of request.
        acknowledged, met_fault: its successes, and those of them that ran during the fault or in
            the second before it.
        obstacle: why they were not checked, or None if they were.
        lost, duplicates: the values with fewer rows than usual, and with more; None if unknown.
        partly_stored, partly_missing_in: the part of ``lost`` that does have a row in one of
            ``stored_in``, and the tables that lack its other rows.
        lost_values, duplicated_values: up to three values of each.
        tables, found_in: the tables that lack or duplicate values, and other tables that do have a
            lost value, such as a queue.
        lost_in, duplicated_in: the two parts of ``tables``.
        stored_in, varying_in: the tables that keep its values, and those of them in which
            duplicates cannot be counted, because the number of rows varies.
        backlog: what distinguishes many writes after the fault from the oldest ones, or None.
        stuck: what distinguishes some writes around the fault from older and newer ones, or None.
    """

    request: str
    acknowledged: int
    met_fault: int
    obstacle: Obstacle | None = None
    lost: int | None = None
    duplicates: int | None = None
    partly_stored: int = 0
    partly_missing_in: list[str] = []
    lost_values: list[str] = []
    duplicated_values: list[str] = []
    tables: list[str] = []
    found_in: list[str] = []
    lost_in: list[str] = []
    duplicated_in: list[str] = []
    stored_in: list[str] = []
    varying_in: list[str] = []
    backlog: Trait | None = None
    stuck: Trait | None = None

    @property
    def wholly_lost(self) -> int | None:
        """The part of ``lost`` that has no row in any of ``stored_in``."""
        return None if self.lost is None else self.lost - self.partly_stored


class Interrupted(msgspec.Struct, frozen=True):
    """The commits of one kind of request whose responses were dropped before a crash.

    Attributes:
        commits: how often one request commits its value.
        values: for each of those commits that was interrupted, the value of that request.
    """

    commits: int
    values: list[str]


class FaultRecord(msgspec.Struct, frozen=True, kw_only=True):
    """`FAULT_FILE`, which is written once the fault's drill is complete.

    Attributes:
        connections, app_exit_code, exited_processes, rejected_writes, has_stopped_listening,
            canceled_commits, writes: as in the fault's result.
        interrupted_commits: by kind of request, in a crash.
        settled_ns: when the wait for the requests ended with their recovery, or None. Later
            requests count only for ``writes``.
    """

    drill: DrillManifest
    connections: Connections
    app_exit_code: int | None = None
    exited_processes: list[str] = []
    rejected_writes: int = 0
    has_stopped_listening: bool = False
    canceled_commits: int = 0
    interrupted_commits: dict[str, Interrupted] = {}
    settled_ns: int | None = None
    writes: list[CheckedWrites] = []


class RehearsalRun(msgspec.Struct, frozen=True):
    folder: Path
    manifest: RehearsalManifest
    records: dict[Fault, FaultRecord]
    truncated: list[str] = []

    def lacking_records(self) -> Iterator[str]:
        for fault, record in self.records.items():
            drill = DrillRun(folder_of(self.folder, fault), record.drill)
            for name in drill.lacking_records(is_checked=True):
                yield (folder_of(Path(), fault) / name).as_posix()


def folder_of(run_folder: Path, fault: Fault) -> Path:
    return run_folder / "faults" / fault


def read(folder: Path) -> RehearsalRun:
    try:
        values = read_manifest(folder)
        manifest = msgspec.convert(values, RehearsalManifest)
        paths = {fault: folder_of(folder, fault) / FAULT_FILE for fault in manifest.plan.faults}
        torn = [path for path in paths.values() if is_truncated_document(path)]
        records = {
            fault: msgspec.convert(
                migrate_fault(read_json(path, RUN_DOCUMENT), values), FaultRecord
            )
            for fault, path in paths.items()
            if path.exists() and path not in torn
        }
        run = RehearsalRun(folder, manifest, records)
        truncated = [path.relative_to(folder).as_posix() for path in torn]
        truncated += find_truncated(folder, values, run.lacking_records)
    except (OSError, ValueError, UsageError, msgspec.MsgspecError) as error:
        raise UsageError(
            f"{folder} cannot be read as a rehearsal ({str(error).rstrip('.')}). To list your "
            "runs, use `quorumeter runs`."
        ) from error
    return replace(run, truncated=truncated)
