"""The lab's two files in the root folder, which a student hands in.

The files of a finished lab are replaced only by another finished lab. While the root has none, any
sweep copies its own files there. What quorumeter did not make is never replaced.
"""

import filecmp
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from orchestration.input_files import RUN_DOCUMENT, read_bytes, read_json
from orchestration.runs.latest import describe_failure
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration.results import migrate_perf_summary
from orchestration.system.files import may_replace, replace_file

CHART_FILE: Final = "quorum_vs_latency.png"
PERF_SUMMARY_FILE: Final = "perf_summary.json"
COPIED: Final = (CHART_FILE, PERF_SUMMARY_FILE)
_LAB_WORKLOAD: Final = "seed"
_UNREADABLE: Final = (OSError, ValueError, LookupError, TypeError)


def copy_to_root(root: Path, run_dir: Path) -> list[str]:
    """Copy the two files of a sweep to the root; other runs have none.

    Returns:
        The sentences that say which files were not replaced, and why.
    """
    names = [name for name in COPIED if (run_dir / name).exists()]
    if names and not _is_finished_lab(run_dir) and _has_files_of_lab(root):
        note = (
            f"{CHART_FILE} and {PERF_SUMMARY_FILE} in {root} were left unchanged, because only a "
            f"finished lab replaces a lab's files. Those of this run are in {run_dir}."
        )
        return [note]
    refusals = [_copy(run_dir / name, root / name) for name in names]
    return [refusal for refusal in refusals if refusal]


def _copy(source: Path, target: Path) -> str:
    try:
        if not may_replace(target):
            return (
                f"{target} was left unchanged because quorumeter did not create it. The result of "
                f"this run is at {source}."
            )
        replace_file(target, read_bytes(source, RUN_DOCUMENT))
    except OSError as problem:
        return describe_failure(target, source, problem)
    return ""


def _has_files_of_lab(root: Path) -> bool:
    """The summary names its workload, so the lab's folder is not needed.

    For an older summary, or a chart without a summary, the run that has the same file decides.
    """
    summary = _read_summary(root / PERF_SUMMARY_FILE)
    if "workload" not in summary:
        copy = root / (PERF_SUMMARY_FILE if summary else CHART_FILE)
        if originals := [*_runs_with(copy)]:
            return any(map(_is_finished_lab, originals))
        summary = migrate_perf_summary(summary)
    return summary["workload"] == _LAB_WORKLOAD and _has_every_k(summary)


def _has_every_k(run: Mapping[str, Any]) -> bool:
    """A manifest and a summary both have these fields. A lab skips a k if a follower is missing."""
    return run.get("status") == "complete" and not run.get("skipped_quorums")


def _read_summary(path: Path) -> dict[str, Any]:
    """Return an empty summary if the file is missing or damaged, or is not ours."""
    with suppress(*_UNREADABLE):
        if may_replace(path):
            summary: dict[str, Any] = read_json(path, RUN_DOCUMENT, dict[str, Any])
            return summary
    return {}


def _runs_with(copy: Path) -> Iterator[Path]:
    """Yield the runs beside a copy that have the same file."""
    for original in copy.parent.glob(f"*/*/{copy.name}"):
        with suppress(OSError):
            if filecmp.cmp(copy, original, shallow=False):
                yield original.parent


def _is_finished_lab(run_dir: Path) -> bool:
    try:
        manifest = read_manifest(run_dir)
        is_lab: bool = manifest["scenario"]["workload"] == _LAB_WORKLOAD
        return is_lab and _has_every_k(manifest)
    except _UNREADABLE:
        return False
