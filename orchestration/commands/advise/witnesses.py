"""Keeps a skipped run from changing the recommendation, the answers or the exit code; pure.

Every run on an existing cluster tells which setting was in force, and can link two addresses, even
if its results are not used. If that changes the advice, the run is a *witness*, and is not skipped.
"""

from collections.abc import Callable, Mapping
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
    """Return the skipped runs of the subject's history, if the advice differs without them."""
    history = {origin.run for subject in selection.subjects for origin in subject.history}
    unused = [path for path in runs if path in selection.skipped]
    candidates = [path for path in unused if origin_of(runs[path]).run in history]
    if not candidates:
        return []
    without = advise_on({path: run for path, run in runs.items() if path not in unused})
    return candidates if _conclusions(without) != _conclusions(advice) else []


def _conclusions(advice: Advice) -> tuple[object, ...]:
    return advice.chosen, advice.provisional, advice.answers, decide(advice).exit_code
