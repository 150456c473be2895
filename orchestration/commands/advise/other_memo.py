"""Finds the memo that the user may have meant, if a newer run is of another cluster; pure."""

from collections.abc import Mapping
from pathlib import Path

from orchestration.commands.advise.history import history_of, origins_of
from orchestration.commands.advise.selection import Selection, Why, select
from orchestration.commands.advise.stored import AnyRun, origin_of


def newer_run_elsewhere(newest_first: Mapping[Path, AnyRun], selection: Selection) -> Path | None:
    """Return the newest run of another cluster, unless the subject has a newer one."""
    own = {origin.run for subject in selection.subjects for origin in subject.history}
    own |= {origin_of(subject.cost).run for subject in selection.subjects if subject.cost}
    for path, run in newest_first.items():
        if origin_of(run).run in own or not own:
            break
        obstacle = selection.skipped.get(path)
        if obstacle and obstacle.why in {Why.OTHER_CLUSTER, Why.UNPROVEN_CLUSTER}:
            return path
    return None


def runs_for_memo_on(
    wanted: Path, newest_first: Mapping[Path, AnyRun], rate_per_s: float | None
) -> list[Path]:
    """Return the runs of a memo that uses this one, oldest first; none if there is no such memo."""
    origins = origins_of(newest_first)
    history = history_of(origins[wanted], origins.values()) if origins[wanted].url else []
    candidates = {
        path: newest_first[path]
        for path, origin in origins.items()
        if origin.engine == origins[wanted].engine and (origin in history or not origin.url)
    }
    subjects, skipped = select(candidates, is_named=False, rate_per_s=rate_per_s)
    if not subjects or wanted in skipped:
        return []
    return [path for path in reversed(candidates) if path not in skipped]
