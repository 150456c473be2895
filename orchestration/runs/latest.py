"""Publishes a run in the root folder: as ``latest``, and as the files of the original workload.

What quorumeter did not make there is never replaced.
"""

import os
import secrets
import shutil
import sys
from pathlib import Path

from orchestration.input_files import RUN_DOCUMENT, read_bytes
from orchestration.system.files import may_replace, replace_file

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
        replace_file(target, read_bytes(source, RUN_DOCUMENT))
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
        return is_below and (not latest.exists() or _is_run(latest))
    return not latest.exists() or (latest / COPY_MARK).is_file()


def _is_run(folder: Path) -> bool:
    """Other programs write a manifest.json too. Ours has had this field in every version."""
    try:
        return b'"started_at"' in read_bytes(folder / "manifest.json", RUN_DOCUMENT)
    except OSError:
        return False


def _replace_latest(latest: Path, run_dir: Path) -> None:
    # A random name, since a killed run may have left its temporary link behind.
    temporary = latest.with_name(f".{LATEST_NAME}.{secrets.token_hex(4)}")
    try:
        # Links are not resolved: `_is_own` recognizes only a target below the root.
        target = os.path.relpath(run_dir, latest.parent)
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
