"""Estimates the variance between identical runs: from restarts, trials, and drift.

Simulated tables are only as good as their parameters. ``MEASURED`` in
``tests.orchestration.analysis.test_tables`` comes from the ``comparisons`` campaign.
"""

from collections.abc import Sequence
from datetime import UTC, datetime

import numpy as np

from orchestration.decide.compare.metrics import FIGURES, trials_by_configuration, values_of
from orchestration.latency.records.run import Run
from orchestration.system.machine import machine
from tests.orchestration.analysis.simulated_tables import Noise

# The variance of only two means is not reliable.
RUNS_NEEDED = 3
MEMORIES = np.linspace(-0.9, 0.95, 186)


def measured_noise(runs: Sequence[Run]) -> dict[int, dict[str, Noise]]:
    """The noise of each metric, at each k that enough runs of one scenario include."""
    cells = [trials_by_configuration(run) for run in runs]
    noise_by_k: dict[int, dict[str, Noise]] = {}
    for key in cells[0]:
        for name in FIGURES:
            quoted = [values for by_k in cells if (values := values_of(by_k[key], name).values)]
            if len(quoted) >= RUNS_NEEDED:
                noise_by_k.setdefault(key.k, {})[name] = components(np.log(quoted))
    return noise_by_k


def components(logs: np.ndarray) -> Noise:
    """Estimates the noise from a table with one row per run and one column per trial.

    The longer the machine's state persists, the less adjacent trials differ, and the more a run's
    trials understate the long-term variance. Both effects are corrected with an autoregressive
    model.
    """
    trials = logs.shape[1]
    within = float(logs.var(axis=1, ddof=1).mean())
    if not within:
        return Noise(float(logs.mean(axis=1).std(ddof=1)), 0.0)
    steps = float((np.diff(logs, axis=1) ** 2).mean()) / 2
    apart = np.arange(1, trials)
    # How alike two trials of a run are on average, for each memory that there may be.
    alike = (2 * (trials - apart) * MEMORIES[:, None] ** apart).sum(axis=1)
    alike /= trials * (trials - 1)
    best = np.abs((1 - MEMORIES) / (1 - alike) - steps / within).argmin()
    trial = within / (1 - alike[best])
    of_means = trial * (1 + (trials - 1) * alike[best]) / trials
    restart = max(0.0, float(logs.mean(axis=1).var(ddof=1)) - of_means)
    return Noise(restart**0.5, trial**0.5, float(MEMORIES[best]))


def as_constant(noise: dict[int, dict[str, Noise]], runs: int) -> list[str]:
    """The lines that belong into the tests: what was measured, when, and on what."""
    here = machine()
    lines = [
        f"# {runs} restarts, {datetime.now(UTC):%Y-%m-%d}, {here['cores']} cores ({here['cpu']}).",
        "MEASURED = {",
    ]
    for k, figures in noise.items():
        lines.append(f"    {k}: {{")
        lines += [
            f'        "{name}": Noise({noise.restart:.4f}, {noise.trial:.4f}, {noise.memory:.2f}),'
            for name, noise in figures.items()
        ]
        lines.append("    },")
    return [*lines, "}"]
