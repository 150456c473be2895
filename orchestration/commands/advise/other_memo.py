"""Finds the memo that the user may have meant, if a newer run is of another cluster; pure."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orchestration.commands.advise.history import history_of, origins_of
from orchestration.commands.advise.selection import Selection, Why, select
from orchestration.commands.advise.stored import AnyRun, origin_of
from orchestration.commands.advise.summary import Conditions

ELSEWHERE: Final = frozenset({Why.OTHER_CLUSTER, Why.UNPROVEN_CLUSTER})


def newer_run_elsewhere(newest_first: Mapping[Path, AnyRun], selection: Selection) -> Path | None:
    """Return the newest run of another cluster, unless the subject has a newer one."""
    existing = {origin.run for subject in selection.subjects for origin in subject.history}
    costs = [subject.latest_cost for subject in selection.subjects]
    for path, run in newest_first.items():
        obstacle = selection.skipped.get(path)
        if origin_of(run).run in existing or any(run is cost for cost in costs):
            break
        if obstacle is None and not existing:  # a local subject includes chaos runs and others
            break
        if obstacle and obstacle.why in ELSEWHERE:
            return path
    return None


def runs_for_memo_on(
    wanted: Path, newest_first: Mapping[Path, AnyRun], conditions: Conditions
) -> list[Path]:
    """Return the runs of a memo on this run's cluster, oldest first; none without such a memo."""
    origins = origins_of(newest_first)
    history = history_of(origins[wanted], origins.values()) if origins[wanted].url else []
    candidates = {
        path: newest_first[path]
        for path, origin in origins.items()
        if origin.engine == origins[wanted].engine and (origin in history or not origin.url)
    }
    subjects, skipped = select(candidates, is_named=False, conditions=conditions)
    if not subjects or (wanted in skipped and skipped[wanted].why in ELSEWHERE):
        return []
    return [path for path in reversed(candidates) if path not in skipped]
