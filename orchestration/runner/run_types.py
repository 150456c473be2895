"""The kinds of runs, and how every run gets its report.

To add a kind, add its folder beside ``sweep``, with a `Kind` named ``KIND`` in its ``report.py``,
and the folder's name to `KINDS`. Its runs name it as ``kind`` in their ``manifest.json``.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from importlib import import_module
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from orchestration.errors import UsageError
from orchestration.report.media import pages
from orchestration.runner.index import url_of_index
from orchestration.runs import folder
from orchestration.runs.records import read_manifest
from orchestration.system.files import replace_file
from orchestration.text import series

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from orchestration.errors import ExitCode
    from orchestration.report.document import Document

KINDS = [folder.SWEEP, folder.SATURATE, folder.CHAOS]
Found = TypeVar("Found")
Summary = TypeVar("Summary")


@dataclass(frozen=True, slots=True)
class Report(Generic[Summary]):
    """The results of a run as typed records, and the document that shows them."""

    summary: Summary
    document: Document


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind(Generic[Found, Summary]):
    """A kind of run.

    Attributes:
        read: Reads the run in a folder; UnreadableRunError if it has no run of this kind.
        summarise: Computes the results of the run.
        document: Makes the report of the results.
        files: The content of the files beside the document's pages, by name.
        may_be_stale: A pattern of files. If only an earlier report has them, they are removed.
        conclude: The exit code that the results ask for, and why it is not 0, in a sentence. With
            ``is_strict`` a sweep's code is not 0 if any configuration is not ok.
        to_finish: How to measure the rest of a run that was stopped, a sentence with its {folder}
            and {seed}.
        why_incomparable: Completes "RUN is ..." if `quorumeter compare` refuses such runs.
        why_unresumable: Completes "RUN is ..." if `quorumeter sweep --resume` refuses such runs.
    """

    read: Callable[[Path], Found]
    summarise: Callable[[Found], Summary]
    document: Callable[[Found, Summary], Document]
    files: Callable[[Found, Summary], dict[str, bytes]]
    may_be_stale: str = ""
    conclude: Callable[..., tuple[ExitCode, str]]
    to_finish: str = ""
    why_incomparable: str = ""
    why_unresumable: str = ""

    def write(self, run_dir: Path) -> Report[Summary]:
        """Write all files that a reader of the run gets, into its folder.

        Every file is replaced atomically, so an interrupted report leaves no half file.
        """
        found = self.read(run_dir)
        summary = self.summarise(found)
        document = self.document(found, summary)
        document = replace(
            document,
            label=str(read_manifest(run_dir).get("label") or ""),
            index_url=url_of_index(run_dir, document.name),
        )
        report = Report(summary, document)
        files = self.files(found, summary) | pages(report.document)
        for name, content in files.items():
            replace_file(run_dir / name, content)
        for stale in run_dir.glob(self.may_be_stale) if self.may_be_stale else ():
            if stale.name not in files:
                stale.unlink()
        return report


def kind_of(run_dir: Path) -> Kind[Any, Any]:
    """Return the kind of the run in a folder; a sweep if there is no run."""
    name = folder.kind_of(run_dir)
    if name not in KINDS:
        raise UsageError(
            f"Cannot open {run_dir}: it is a run of kind {name!r}, and this version of Quorumeter "
            f"supports only {series(KINDS)}. Open it with the version that measured it."
        )
    found: Kind[Any, Any] = import_module(f"orchestration.commands.{name}.report").KIND
    return found
