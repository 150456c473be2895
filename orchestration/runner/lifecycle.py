"""`ActiveRun`: the folder, the lock, the manifest, the resume check and the exit code of a run.

A command creates or reopens a run, passes its work to `execute`, and returns what `conclude`
returns::

    run = ActiveRun.create(out, "chaos", run_type=CHAOS, clusters=[spec], details={...})
    with run.writing():
        outcome = run.execute(inject_faults, held=guard.held)
        with guard.held():
            return run.conclude(outcome, output)
"""

import errno
import json
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from copy import replace
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from orchestration.engines.base.programs import find_programs
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import CleanupError, ExitCode, QuorumeterError, UsageError
from orchestration.load.contract.passwords import mask_files
from orchestration.runner.index import write_index
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions, report_run
from orchestration.runner.run_types import run_type_of
from orchestration.runs.folder import RunFolder, create_run_folder, read_stored_manifest, timestamp
from orchestration.runs.lock import locked
from orchestration.runs.manifest import RunHeader
from orchestration.runs.migration import FORMAT
from orchestration.runs.truncation import LENGTHS_FIELD, record_lengths
from orchestration.shell import quote
from orchestration.system.files import replace_file
from orchestration.system.interrupt import Interrupted
from orchestration.system.machine import machine, versions
from orchestration.system.terminal import print_problem
from orchestration.text import series, valid_text

_NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
# With less free space, a failure of a node or of the load generator is probably due to the disk.
_NEARLY_FULL_BYTES: Final = 2**20


class FullDiskError(QuorumeterError):
    """A run cannot write its files, because their disk is full."""

    exit_code = ExitCode.IO


def now() -> datetime:
    return datetime.now(UTC)


@dataclass(slots=True)
class ActiveRun:
    """A run that this process is measuring.

    Attributes:
        manifest: the content of ``manifest.json``, without any migration. It is a dict so that a
            resumed run keeps the fields that this version does not know.
        warnings: sentences that are added to the run's message, however it ends.
        cleanup_error: the message of a `CleanupError`, which outranks the run's results.
    """

    folder: RunFolder
    manifest: dict[str, Any]
    warnings: list[str] = field(default_factory=list)
    cleanup_error: str = ""

    @classmethod
    def create(
        cls,
        out: Path | RunFolder,
        name: str = "",
        *,
        run_type: str,
        clusters: Sequence[ClusterSpec],
        details: Mapping[str, Any],
        label: str = "",
    ) -> Self:
        """Return a new run. Its manifest is written by `execute`.

        Args:
            out: the root of all runs, in which ``name/TIMESTAMP`` is created; or an empty folder.
            name: the name of the scenario; by default that of the run type.
            details: the fields of the manifest that only this type of run has.

        Raises:
            ClusterError: A program that a local cluster needs is not installed.
        """
        for engine in {spec.engine for spec in clusters if spec.place == "local"}:
            find_programs(find(engine))
        started_at = now()
        if not isinstance(out, RunFolder):
            out = create_run_folder(out.resolve(), name or run_type, started_at)
        header = RunHeader(
            run=out.name,
            label=valid_text(label),
            command=[valid_text(word) for word in ["quorumeter", *sys.argv[1:]]],
            versions=versions(),
            machine=machine(),
            started_at=timestamp(started_at),
        )
        common = {
            "format": FORMAT,
            "kind": run_type,
            "clusters": msgspec.to_builtins(list(clusters)),
        }
        return cls(out, {**details, **msgspec.to_builtins(header), **common})

    @classmethod
    def reopen(cls, path: Path) -> Self:
        """Return the run in a folder, to measure more of it. Nothing is written yet.

        Raises:
            UsageError: New results could not be combined with those in the folder.
        """
        folder = RunFolder(path.resolve(), path.resolve().parents[1])
        try:
            manifest = read_stored_manifest(folder.path)
            recorded = {**manifest["machine"], **manifest["versions"]}
            manifest["resumed_at"] = [*manifest.get("resumed_at", ()), timestamp(now())]
        except (OSError, ValueError, LookupError, TypeError) as problem:
            raise UsageError(
                f"{path} cannot be resumed: its manifest.json is incomplete or unreadable "
                f"({problem}). Start a new run."
            ) from problem
        _check_same_environment(path, recorded)
        if folder.node_data.exists() and not folder.owns_node_data:
            raise UsageError(
                f"The run cannot be resumed because it needs {folder.node_data} for the nodes' "
                "data, and quorumeter did not create that folder. Move the folder elsewhere."
            )
        return cls(folder, manifest)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Return the run in a folder, only to `record` how it ended."""
        return cls(RunFolder(path, path.parent.parent), read_stored_manifest(path))

    @property
    def times_resumed(self) -> int:
        return len(self.manifest.get("resumed_at", ()))

    def record(self, **fields: object) -> None:
        """Set these fields of the manifest, and write it."""
        self.manifest |= msgspec.to_builtins(fields)
        content = f"{json.dumps(self.manifest, indent=2)}\n"
        replace_file(self.folder.path / "manifest.json", content.encode())

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Hold the run's lock, and explain a full disk. It is reentrant.

        Raises:
            InUseError: Another process is measuring the run.
            FullDiskError: A file could not be written for lack of space.
        """
        try:
            with locked(self.folder.path):
                yield
        except OSError as problem:
            if problem.errno not in _NO_SPACE:
                raise
            self.folder.remove_node_data()
            place = problem.filename or self.folder.path
            raise FullDiskError(
                f"Cannot write to {place}: {problem.strerror}. Free some space on that disk."
                f"\n{self._after_full_disk()}"
            ) from problem

    def _after_full_disk(self) -> str:
        """Return the next step. It depends on the manifest that could still be written."""
        path = quote(str(self.folder.path))
        try:
            stored = read_stored_manifest(self.folder.path)
        except OSError:
            return "Then repeat the command, or choose another disk with --out."
        to_finish = run_type_of(self.folder.path).to_finish
        if to_finish and stored["status"] != "complete":
            return to_finish.format(folder=path, seed=stored.get("seed"))
        return f"To write the report of what was measured, run:\n  quorumeter report {path}"

    def _warn_of_full_disk(self) -> None:
        with suppress(OSError):
            if shutil.disk_usage(self.folder.path).free < _NEARLY_FULL_BYTES:
                self.warnings.append(f"The disk of {self.folder.path} is full. Free some space.")

    def execute(
        self,
        work: Callable[[], None],
        *,
        held: Callable[[], AbstractContextManager[None]] = nullcontext,
        completed: Callable[[], str] | None = None,
    ) -> RunOutcome:
        """Call ``work``, and record in the manifest how it ended.

        A stop signal or a `QuorumeterError` becomes the outcome. Other exceptions propagate.

        Args:
            held: defers a stop signal while the manifest is written.
            completed: returns how much was done when a signal came, such as "3 trials".
        """
        with self.writing():
            return self._execute(work, held, completed)

    def _execute(
        self,
        work: Callable[[], None],
        held: Callable[[], AbstractContextManager[None]],
        completed: Callable[[], str] | None,
    ) -> RunOutcome:
        self.manifest.pop("cleanup_error", None)
        self.manifest.pop(LENGTHS_FIELD, None)
        self.record(status="running", finished_at=None, message="")
        outcome = RunOutcome("failed", ExitCode.INTERNAL)
        try:
            # If the run was killed before, its nodes left data, which new nodes would load.
            self.folder.remove_node_data()
            work()
            outcome = RunOutcome("complete")
        except Interrupted as signal:
            after = f" after {completed()}" if completed else ""
            message = f"The run was {signal}{after}."
            outcome = RunOutcome("interrupted", signal.exit_code, message, signal)
        except CleanupError as problem:
            self.cleanup_error = str(problem)
            outcome = RunOutcome("failed", problem.exit_code, error=problem)
        except QuorumeterError as problem:
            self._warn_of_full_disk()
            outcome = RunOutcome("failed", problem.exit_code, str(problem), problem)
        finally:
            with held():
                if self.cleanup_error:  # at once, because writing the report can fail too
                    print_problem(self.cleanup_error)
                    self.manifest["cleanup_error"] = self.cleanup_error
                message = " ".join([outcome.message, *self.warnings]).strip()
                outcome = replace(outcome, message=message)
                self.manifest[LENGTHS_FIELD] = record_lengths(self.folder.path)
                self.record(status=outcome.status, finished_at=timestamp(now()), message=message)
        return outcome

    def conclude(
        self, outcome: RunOutcome, output: OutputOptions, *, why_no_report: str = ""
    ) -> int:
        """Remove the nodes' data, write and print the report, and return the exit code.

        Call it with stop signals deferred, because removing gigabytes of data can take long.

        Args:
            why_no_report: a clause, if the run has no results to report.
        """
        self.folder.remove_node_data()
        with suppress(OSError):
            mask_files(self.folder.path, "**/*.log")  # a server logs the statements that fail
        # A sweep writes its timeline after `execute`.
        self.record(**{LENGTHS_FIELD: record_lengths(self.folder.path)})
        at_best = ExitCode.UNKNOWN if self.cleanup_error else ExitCode.OK
        # Around a run that was moved and then resumed, the folders are not ours.
        root = self.folder.root if self.folder.name == self.manifest["run"] else None
        if not why_no_report:
            return report_run(self.folder.path, outcome, output, root=root)
        print_problem(
            f"{outcome.message} There is no report, because {why_no_report}. The logs are in "
            f"{self.folder.path}.".strip()
        )
        if root:
            write_index(root)
        return outcome.exit_code or at_best


def _check_same_environment(path: Path, recorded: Mapping[str, Any]) -> None:
    """Refuse to resume a run on another machine, or with other versions of the software.

    Args:
        recorded: the machine and the versions in the run's manifest. A field that the manifest
            lacks is unknown, not different.
    """
    current = {**machine(), **versions()}
    comparable = sorted((current.keys() & recorded.keys()) - {"quorumeter", "hdrhistogram"})
    if changed := [name for name in comparable if recorded[name] != current[name]]:
        raise UsageError(
            f"{path} cannot be resumed because it was measured on another machine or with other "
            f"software versions (changed: {series(changed)}). Start a new run."
        )
