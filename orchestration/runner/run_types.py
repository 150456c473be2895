"""The types of runs, and how each gets its report.

To add a type, add its folder to a tool, with a `RunType` named ``RUN_TYPE`` in its ``report.py``,
and add it to `RUN_TYPES`. The key is the ``kind`` in the ``manifest.json`` of its runs.
"""

import json
from collections.abc import Callable, Sequence
from copy import replace
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

from orchestration.errors import ExitCode, UsageError
from orchestration.report import junit
from orchestration.report.document import Caution, Document, Judgement
from orchestration.report.markup import code, literal
from orchestration.report.media import pages
from orchestration.runner.index import url_of_index
from orchestration.runs import folder
from orchestration.runs.manifest import read_manifest
from orchestration.runs.truncation import REMEDY, TruncatedRunError, clause, is_truncated_document
from orchestration.system.files import replace_file, suggesting
from orchestration.text import series

RUN_TYPES = {
    folder.SWEEP: "orchestration.latency.sweep.report",
    folder.SATURATE: "orchestration.latency.saturate.report",
    folder.CHAOS: "orchestration.failover.chaos.report",
    folder.DRILL: "orchestration.failover.drill.report",
    folder.REHEARSAL: "orchestration.failover.rehearsal.report",
    folder.ESTIMATE: "orchestration.decide.estimate.report",
}
# For a run whose results alone would pass.
STOPPED = Judgement("Run", "stopped by an error", "bad")


@dataclass(frozen=True, slots=True)
class Report[Summary]:
    """The results of a run as typed records, and the document that shows them.

    Attributes:
        has_results: false if the run ended before its first trial, fault or write.
        truncated: the files that have lost records.
        has_failed: whether an error ended the run, or its cleanup.
    """

    summary: Summary
    document: Document
    has_results: bool = True
    cleanup_error: str = ""
    truncated: Sequence[str] = ()
    has_failed: bool = False

    @property
    def results(self) -> object:
        """What ``--json`` prints."""
        if not self.cleanup_error:
            return self.summary
        return json.loads(folder.to_json(self.summary)) | {"cleanup_error": self.cleanup_error}


@dataclass(frozen=True, slots=True, kw_only=True)
class RunType[Records, Summary]:
    """A type of run.

    Attributes:
        read: Reads the run in a folder; UnreadableRunError if it has no run of this type.
        summarise: Computes the results of the run.
        document: Makes the report of the results.
        files: The content of the files beside the document's pages, by name.
        has_results: Whether the run has measured anything. If not, it is not published.
        truncated: The files of the run that have lost records. Its results must then pass nothing.
        may_be_stale: A pattern of files. If only an earlier report has them, they are removed.
        conclude: The exit code that the results ask for, and why it is not 0, in a sentence. With
            ``is_strict`` a sweep's code is not 0 if any configuration is not ok.
        to_finish: How to measure the rest of a run that was stopped, a sentence with its {folder}
            and {seed}.
        why_incomparable: Completes "RUN is ..." if `quorumeter compare` refuses such runs.
        why_unresumable: Completes "RUN is ..." if another command's `--resume` refuses such runs.
    """

    read: Callable[[Path], Records]
    summarise: Callable[[Records], Summary]
    document: Callable[[Records, Summary], Document]
    files: Callable[[Records, Summary], dict[str, bytes]]
    has_results: Callable[[Records], bool] = lambda _: True
    truncated: Callable[[Records], Sequence[str]] = lambda _: ()
    may_be_stale: str = ""
    conclude: Callable[..., tuple[ExitCode, str]]
    to_finish: str = ""
    why_incomparable: str = ""
    why_unresumable: str = ""

    def build(self, run_dir: Path) -> Report[Summary]:
        """Return the report of a run without writing it."""
        return self._report_of(run_dir, self.read(run_dir))

    def write(self, run_dir: Path) -> Report[Summary]:
        """Write all files that a reader of the run gets, into its folder.

        Every file is replaced atomically, so an interrupted report leaves no partial file.
        """
        records = self.read(run_dir)
        report = self._report_of(run_dir, records)
        files = self.files(records, report.summary)
        if report.cleanup_error:
            files = _files_with_cleanup_error(files, report)
        if report.truncated and "junit.xml" in files:
            files["junit.xml"] = junit.with_truncation(files["junit.xml"], clause(report.truncated))
        if STOPPED in report.document.judgements and "junit.xml" in files:
            files["junit.xml"] = junit.with_error(files["junit.xml"], STOPPED.text)
        files |= pages(report.document)
        for name, content in files.items():
            with suggesting("Copy the run to a folder that you can write to, and report it there."):
                replace_file(run_dir / name, content)
        for stale in run_dir.glob(self.may_be_stale) if self.may_be_stale else ():
            if stale.name not in files:
                stale.unlink()
        return report

    def _report_of(self, run_dir: Path, records: Records) -> Report[Summary]:
        summary = self.summarise(records)
        document = self.document(records, summary)
        manifest = read_manifest(run_dir)
        if truncated := self.truncated(records):
            document = _with_truncation(document, truncated)
        if cleanup_error := str(manifest.get("cleanup_error") or ""):
            document = _with_cleanup_error(document, cleanup_error)
        has_failed = bool(cleanup_error) or manifest.get("status") == "failed"
        if has_failed and self.conclude(summary)[0] == ExitCode.OK and not cleanup_error:
            document = replace(document, judgements=[STOPPED, *document.judgements])
        document = replace(
            document,
            label=str(manifest.get("label") or ""),
            index_url=url_of_index(run_dir, document.name),
        )
        has_results = self.has_results(records)
        return Report(summary, document, has_results, cleanup_error, truncated, has_failed)


def _files_with_cleanup_error(files: dict[str, bytes], report: Report[Any]) -> dict[str, bytes]:
    results = files.keys() & {"summary.json", "saturation.json"}
    changed = dict.fromkeys(results, folder.to_json(report.results))
    if "junit.xml" in files:
        changed["junit.xml"] = junit.with_cleanup_error(files["junit.xml"], report.cleanup_error)
    return files | changed


def _with_cleanup_error(document: Document, message: str) -> Document:
    cause, *steps = message.splitlines()
    remedy = " ".join(code(line.strip()) if line[:1] == " " else literal(line) for line in steps)
    return replace(
        document,
        sentence=f"The cleanup failed, so your cluster may still be changed. {document.sentence}",
        judgements=[Judgement("Cleanup", "failed", "bad"), *document.judgements],
        warnings=[Caution(literal(cause), remedy), *document.warnings],
    )


def _with_truncation(document: Document, truncated: Sequence[str]) -> Document:
    cause = f"The run is inconclusive, because {literal(clause(truncated))}."
    return replace(
        document,
        sentence=f"The records of this run are incomplete. {document.sentence}",
        judgements=[Judgement("Records", "truncated", "bad"), *document.judgements],
        warnings=[Caution(cause, REMEDY), *document.warnings],
    )


def run_type_of(run_dir: Path) -> RunType[Any, Any]:
    """Return the type of the run in a folder; a sweep if there is no run."""
    if is_truncated_document(run_dir / "manifest.json"):
        raise TruncatedRunError(run_dir, ["manifest.json"])
    name = folder.run_type_name(run_dir)
    if name not in RUN_TYPES:
        raise UsageError(
            f"Cannot open {run_dir}: it is a run of kind {name!r}, and this version of Quorumeter "
            f"supports only {series([*RUN_TYPES])}. Open it with the version that measured it."
        )
    run_type: RunType[Any, Any] = import_module(RUN_TYPES[name]).RUN_TYPE
    return run_type
