"""The table that a sweep fills while it runs: one row per k, whatever the order of the trials."""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from statistics import fmean
from typing import Final

from rich.console import Console
from rich.text import Text

from orchestration.config.cluster import ACKS
from orchestration.config.scenario import PlannedTrial
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.wording import SHORT_CAUSES
from orchestration.report.bars import Bar, bar_lines
from orchestration.text import fixed, latency_decimals, series

# The report has the reason, once for all trials.
LEAST_WIDTH: Final = 40
# For the heading, and for the running trial below the table, whose lines may wrap.
OTHER_LINES: Final = 10
_TRIALS: Final = "trials"


def quorum_label(trial: PlannedTrial) -> str:
    is_baseline_of_majority = trial.ack == "majority" and not trial.k
    if trial.ack in {"", "memory"} or is_baseline_of_majority:
        return f"k={trial.k}"
    return f"k={trial.k} {trial.ack}"


class TrialTable:
    """The number of finished trials at each k of a plan, and their mean latency."""

    def __init__(self, plan: Iterable[PlannedTrial]) -> None:
        self._planned = Counter(map(quorum_label, sorted(plan, key=_position)))
        # All keys exist from the start, because the live view's thread iterates over them.
        self._rows: dict[str, list[TrialRow]] = {label: [] for label in self._planned}

    def add(self, trial: PlannedTrial, row: TrialRow) -> None:
        self._rows[quorum_label(trial)].append(row)

    def fits(self, console: Console) -> bool:
        """Whether the console has room. A live view cannot erase lines that have scrolled away."""
        return console.width >= LEAST_WIDTH and console.height >= len(self._rows) + OTHER_LINES

    def lines(self, console: Console) -> list[Text]:
        """Return the heading and the rows."""
        means_ms = {label: _mean_ms(rows) for label, rows in self._rows.items()}
        decimals = latency_decimals(means_ms.values())
        width = max(map(len, self._rows))
        bars = []
        for label, rows in self._rows.items():
            trials = f"{len(rows)}/{self._planned[label]}"
            mean_ms, causes = means_ms[label], _causes(rows)
            texts = []
            if mean_ms is not None:
                texts.append(f"{fixed(mean_ms, decimals)} ms")
            if causes:
                texts.append(f"({causes})")
            columns = f"{label:{width}}  {trials:>{len(_TRIALS)}}"
            bars.append(Bar(columns, mean_ms or 0.0, " ".join(texts), is_certain=not causes))
        heading = Text(f" {'':{width}}  {_TRIALS}  mean latency so far", "dim")
        return [heading, *bar_lines(console, bars)]

    def distortions(self) -> str:
        """Return a sentence on the trials with one of `SHORT_CAUSES`, or "" if there are none."""
        distorted: list[TrialRow] = []
        places = []
        for label, rows in self._rows.items():
            if some := [row for row in rows if row.status in SHORT_CAUSES]:
                distorted += some
                places.append(f"{len(some)} at {label}")
        return f"Distorted trials: {series(places)} ({_causes(distorted)})." if places else ""


def _position(trial: PlannedTrial) -> tuple[int, int]:
    return ("", *ACKS).index(trial.ack), trial.k


def _mean_ms(rows: Sequence[TrialRow]) -> float | None:
    """Return the mean of all successful requests, as the report will."""
    means_ms, requests = [], []
    for row in rows:
        mean_ms = row.response_ms.mean
        if row.headline_ok and mean_ms is not None and not math.isnan(mean_ms):
            means_ms.append(mean_ms)
            requests.append(row.headline_ok)
    return fmean(means_ms, requests) if means_ms else None


def _causes(rows: Sequence[TrialRow]) -> str:
    """Return why some of the trials are not ok, or ""."""
    statuses = dict.fromkeys(row.status for row in rows if row.status != "ok")
    return ", ".join(SHORT_CAUSES.get(status, status) for status in statuses)
