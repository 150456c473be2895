"""Simulated comparisons of a store with itself: six values of k with seven metrics each.

On a log scale, a trial's metric is the sum of a per-run effect, which a restart changes, and a
per-trial effect, which may drift. Metrics are drawn independently, although real metrics of one k
are correlated, so the simulation overestimates the false alarm rate.
"""

import math
from dataclasses import dataclass

import numpy as np

from orchestration.analysis.changes import ASSUMED_PERCENT, Calibrated, change, judge, noise_floor

CELLS, FIGURES = 6, 7
# No calibrated floor is below this many standard deviations of the difference between two runs.
# Smaller differences, which are nearly all of them, need not be checked.
LEAST_DEVIATIONS = 3.0


@dataclass(frozen=True, slots=True)
class Noise:
    """What makes identical runs differ, as standard deviations of logarithms (0.02 is 2%).

    Attributes:
        restart: The per-run effect.
        trial: The per-trial effect.
        memory: The correlation between the effects of consecutive trials.
    """

    restart: float
    trial: float
    memory: float = 0.0


def runs_of(
    noise: Noise | list[Noise], shape: tuple[int, ...], trials: int, rng: np.random.Generator
) -> np.ndarray:
    """Return log metrics of this shape. If `noise` is a list, it applies along the last axis."""
    kinds = noise if isinstance(noise, list) else [noise]
    restart, trial, memory = (
        np.array([getattr(kind, name) for kind in kinds]) for name in ("restart", "trial", "memory")
    )
    added = rng.normal(size=(trials, *shape))
    for index in range(1, trials):
        added[index] = memory * added[index - 1] + np.sqrt(1 - memory**2) * added[index]
    trial_effects: np.ndarray = np.moveaxis(trial * added, 0, -1)
    return trial_effects + (restart * rng.normal(size=shape))[..., None]


def share_with_alarm(
    noise: Noise | list[Noise],
    trials: int,
    rng: np.random.Generator,
    *,
    calibrated_runs: int | None,
    tables: int = 1_000,
) -> float:
    """Return the fraction of tables that report a change although nothing changed.

    Args:
        noise: One value for all metrics, or one per metric.
        trials: The number of trials per run.
        rng: The random number generator.
        calibrated_runs: The number of calibration runs, if any.
        tables: How many comparisons are made.
    """
    shape = (tables, CELLS * FIGURES)
    base, new = (runs_of(noise, shape, trials, rng) for _ in range(2))
    gaps = np.abs(base.mean(axis=-1) - new.mean(axis=-1))
    if calibrated_runs is None:
        scatter = np.zeros(shape)
        suspects = gaps > math.log1p(ASSUMED_PERCENT / 100)
    else:
        means = [runs_of(noise, shape, trials, rng).mean(axis=-1) for _ in range(calibrated_runs)]
        scatter = np.std(means, axis=0, ddof=1)
        suspects = gaps > LEAST_DEVIATIONS * math.sqrt(2) * scatter
    alarmed = set()
    for table, figure in np.argwhere(suspects).tolist():
        old, later = (np.exp(logs[table, figure]).tolist() for logs in (base, new))
        restarts = None
        if calibrated_runs is not None:
            restarts = Calibrated(float(scatter[table, figure]), calibrated_runs, trials)
        floor = noise_floor(old, later, restarts)
        if judge(change(old, later), floor.percent) in {"higher", "lower"}:
            alarmed.add(table)
    return len(alarmed) / tables
