"""Keeps a skipped run from changing the recommendation, the answers or the exit code; pure.

A run whose results are outranked can still decide which cluster was measured last, tell which
setting is in force, or link two addresses. If that changes the advice, the run is a *witness*, and
is not skipped.
"""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from orchestration.commands.advise.decision import decide
from orchestration.commands.advise.selection import Selection
from orchestration.commands.advise.stored import AnyRun, origin_of
from orchestration.commands.advise.summary import Advice


def find_witnesses(
    runs: Mapping[Path, AnyRun],
    selection: Selection,
    advice: Advice,
    advise_on: Callable[[Mapping[Path, AnyRun]], Advice],
) -> list[Path]:
    """Return the witnesses among the runs, which are given newest first."""
    expected = _conclusions(advice)

    def matter(paths: Collection[Path]) -> bool:
        others = {path: run for path, run in runs.items() if path not in paths}
        return _conclusions(advise_on(others)) != expected

    skipped = [path for path in runs if path in selection.skipped]
    history = {origin.run for subject in selection.subjects for origin in subject.history}
    latest = [subject.latest_cost for subject in selection.subjects]
    on_cluster = [path for path in skipped if origin_of(runs[path]).run in history]
    deciding = [path for path in skipped if any(runs[path] is run for run in latest)]
    witnesses = [path for path in dict.fromkeys(deciding + on_cluster[:1]) if matter([path])]
    # Several runs may have seen the same, so that none matters alone.
    unused = {*skipped} - {*witnesses}
    if on_cluster and matter(unused):
        unused -= {*on_cluster}
        for path in reversed(on_cluster):
            if path not in witnesses and not matter({*unused, path}):
                unused.add(path)
    return [path for path in skipped if path not in unused]


def _conclusions(advice: Advice) -> tuple[object, ...]:
    return advice.chosen, advice.provisional, advice.answers, decide(advice).exit_code
