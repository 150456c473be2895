"""Simulated saturation runs on stores whose capacity is known."""

import math
from collections.abc import Callable, Iterable, Mapping
from copy import replace
from pathlib import Path
from typing import Any

import msgspec

from orchestration.config.goal import Goal, make_goal
from orchestration.config.request import to_scenario
from orchestration.config.scenario import PlannedTrial
from orchestration.latency.measuring.duration import Forecast
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.records.run import TrialRow, read_run
from orchestration.latency.saturate.command import search
from orchestration.latency.saturate.results import SaturationSummary, SearchRun, summarise
from tests.orchestration.report import simulated
from tests.orchestration.requests import sweep_request

# What replaces the fields of the n-th trial of a k at this rate.
type Store = Callable[[float, int], dict[str, Any]]

SCENARIO = to_scenario(sweep_request(duration_s=40.0), fresh_seed=1)
FIGURES = ("mean", "p50", "p95", "p99", "max")
LATE = {
    "stamp": "generator-bound",
    "reason": "requests left late",
    "response_ms": dict.fromkeys(FIGURES, 3_000.0),
}


def queue(capacity_per_s: float) -> Store:
    """A store whose p99 is 5 ms without load and 50 ms at 90% of its capacity."""

    def trial(rate_per_s: float, _: int) -> dict[str, Any]:
        busy = rate_per_s / capacity_per_s
        p99_ms = 5 / (1 - busy) if busy < 0.99 else 2_000.0 * busy
        shares = (0.3, 0.25, 0.7, 1.0, 1.5)
        return {
            "response_ms": {n: s * p99_ms for n, s in zip(FIGURES, shares, strict=True)},
            "achieved_rate": min(rate_per_s, capacity_per_s),
        }

    return trial


def limited(capacity_per_s: float, generator_per_s: float) -> Store:
    """Such a store behind a generator that falls behind from a rate on."""
    store = queue(capacity_per_s)
    return lambda rate, n: store(rate, n) | (LATE if rate > generator_per_s else {})


# 90% of the capacities: what k=0 and k=3 sustain at p99 < 50 ms.
STORES = {0: queue(2_000), 3: queue(1_000)}


def goal(
    ks: Iterable[int] = (0, 3),
    objective: str = "p99<50ms",
    *,
    start_per_s: float | None = 100.0,
    **changes: Any,
) -> Goal:
    """A goal for trials of 40 s, measured in this order."""
    made = make_goal(
        replace(SCENARIO, **changes),
        objective,
        precision=0.05,
        confirm=3,
        start_per_s=start_per_s,
    )
    return replace(made, quorums=tuple(ks))


class Simulated:
    """What a search needs of a run's measurement, without a cluster."""

    scenario = SCENARIO
    progress = TrialProgress()
    forecast = Forecast(progress, math.inf)
    skipped: frozenset[int] = frozenset()

    def __init__(self, stores: Mapping[int, Store]) -> None:
        self._stores = stores
        self.rows: list[dict[str, Any]] = []

    def keep(self, row: TrialRow) -> None:
        """`run` has stored it."""

    def run(self, trial: PlannedTrial) -> TrialRow:
        """The row of a trial."""
        assert trial.rate_per_s is not None
        changes = self._stores[trial.k](trial.rate_per_s, trial.block)
        row = simulated.trial(0, writes=1_000, n=20, **changes)
        row |= {"k": trial.k, "block": trial.block, "rate": trial.rate_per_s}
        row |= {"scenario": "saturate", "ack": "memory", "offered_rate": trial.rate_per_s}
        row["followers"] = max(self.scenario.cluster.followers, *self._stores)
        row["duration_s"] = trial.duration_s or self.scenario.duration_s
        self.rows.append(row)
        return msgspec.convert(row, TrialRow)

    def check_leader(self) -> None:
        """The simulated leader never fails."""


def rows(search_goal: Goal, stores: Mapping[int, Store]) -> list[dict[str, Any]]:
    """The rows that a run writes; a k without a store was not begun."""
    measurement = Simulated(stores)
    begun = tuple(k for k in search_goal.quorums if k in stores)
    search(replace(search_goal, quorums=begun), measurement)
    return measurement.rows


def write_run(
    folder: Path, search_goal: Goal, written: Iterable[dict[str, Any]], **changes: Any
) -> Path:
    """Write a run's two files and return its folder."""
    settings = {
        "run": "saturate/2025-06-01T12-00-00Z",
        "scenario": {"name": "saturate", "workload": "writes"},
        "planned_trials": None,
        "record_lengths": {},  # so a k that was not begun is no truncation
        "saturation": msgspec.to_builtins(search_goal),
    }
    return simulated.write_run(folder, written, **settings | changes)


def summary_of(
    folder: Path, stores: Mapping[int, Store], search_goal: Goal | None = None, **manifest: Any
) -> SaturationSummary:
    search_goal = search_goal or goal()
    write_run(folder, search_goal, rows(search_goal, stores), **manifest)
    return summarise(SearchRun(read_run(folder), search_goal))
