"""Seeded sweeps with known latencies, judged by the product's own functions.

``python -m tests.orchestration.latency.results.simulations`` prints the figures of the manual.
"""

# ruff: noqa: T201 - its result

import numpy as np

from orchestration.analysis.stats import describe_ms
from orchestration.decide.compare.command import exit_code
from orchestration.decide.compare.results import compare
from orchestration.latency.records.run import OperationRow, Run, TrialLatency
from orchestration.latency.results.latencies import added_figure, latency_figure
from orchestration.load.contract.histogram import SIGNIFICANT_BITS, LatencyCounts
from tests.orchestration.clusters import manifest_of
from tests.orchestration.latency.results.trial_rows import row

RATE, REQUESTS = 260, 1_040  # a default trial of 4 s
LEVELS = {"p50": 50, "p95": 95, "p99": 99}


def link_delays(rng, trials):
    """The third of five delays of up to 100 ms."""
    return 100 * rng.beta(3, 3, (trials, REQUESTS))


def long_tail(rng, trials):
    return rng.lognormal(0, 1, (trials, REQUESTS))


def stalls(rng, trials, every_s=30.0):
    """A stall of 1 s. One clock runs through the sweep, in which a k has one of six places."""
    starts_s = 5.35 * (6 * np.arange(trials) + rng.integers(0, 6, trials)) + rng.uniform(0, every_s)
    phase_s = (starts_s[:, None] + np.arange(REQUESTS) / RATE) % every_s
    return rng.lognormal(1.6, 0.2, phase_s.shape) + 1_000 * np.maximum(1 - phase_s, 0)


def noisy(noise):
    """Trials whose latencies all differ by a common factor."""

    def draw(rng, trials):
        return rng.lognormal(1.6, 0.2, (trials, REQUESTS)) * rng.lognormal(0, noise, (trials, 1))

    return draw


def rows_of(latencies_ms, k=1):
    rows = []
    for block, values_ms in enumerate(latencies_ms):
        values_ns = np.rint(np.asarray(values_ms) * 1e6).astype(np.int64)
        shift = np.maximum(np.frexp(values_ns)[1] - SIGNIFICANT_BITS, 0)
        buckets, counts = np.unique(values_ns >> shift << shift, return_counts=True)
        histogram = LatencyCounts(dict(zip(buckets.tolist(), counts.tolist(), strict=True)))
        part = OperationRow(len(values_ns), histograms={"response": histogram.encode()})
        latency = TrialLatency(**describe_ms(histogram))
        rows.append(row(k, block, samples=part.ok, response_ms=latency, operations={"write": part}))
    return rows


def long_run(draw, rng):
    latencies = np.concatenate([draw(rng, 20) for _ in range(150)])
    levels = {name: np.percentile(latencies, level) for name, level in LEVELS.items()}
    return {"mean": latencies.mean(), **levels}


def coverage(draw, trials, sweeps):
    """Return by statistic how often its interval contains the long-run value, in percent."""
    rng = np.random.default_rng([1, trials])
    truth = long_run(draw, rng)
    hits = dict.fromkeys(truth, 0)
    for _ in range(sweeps):
        rows = rows_of(draw(rng, trials))
        for name, true_ms in truth.items():
            low, high = latency_figure(rows, name).ci95
            hits[name] += bool(low <= true_ms <= high)
    return {name: 100 * count / sweeps for name, count in hits.items()}


def coverage_of_added(trials, sweeps):
    """The same for the difference between `link_delays` and `long_tail`."""
    rng = np.random.default_rng([2, trials])
    new, old = long_run(link_delays, rng), long_run(long_tail, rng)
    hits = dict.fromkeys(new, 0)
    for _ in range(sweeps):
        rows, base = rows_of(link_delays(rng, trials)), rows_of(long_tail(rng, trials), k=0)
        for name in hits:
            low, high = added_figure(rows, base, name).ci95
            hits[name] += bool(low <= new[name] - old[name] <= high)
    return {name: 100 * count / sweeps for name, count in hits.items()}


def run_of(draw, rng, *, trials, quorums, factor=1.0):
    restart = rng.lognormal(0, 0.02)
    rows = [row for k in quorums for row in rows_of(factor * restart * draw(rng, trials), k)]
    return Run(manifest_of(), rows)


def passing(base_draw, new_draw, comparisons, *, factor=1.0, trials=5, quorums=(0, 1)):
    """Return how often ``compare --fail-on-regression`` exits with 0, in percent."""
    rng = np.random.default_rng([3, trials])
    passed = 0
    for _ in range(comparisons):
        base = run_of(base_draw, rng, trials=trials, quorums=quorums)
        new = run_of(new_draw, rng, trials=trials, quorums=quorums, factor=factor)
        passed += exit_code(compare(base, new)) == 0
    return 100 * passed / comparisons


def main():
    for draw in (link_delays, long_tail, noisy(0.1), stalls):
        for trials in (2, 5, 20):
            print(draw.__name__, trials, "trials:", coverage(draw, trials, 1_000), flush=True)
    print("added, 5 trials:", coverage_of_added(5, 1_000), flush=True)
    for noise in (0.05, 0.1, 0.2):
        draw = noisy(noise)
        rates = {f: passing(draw, draw, 300, factor=f) for f in (1.0, 1.2, 1.5, 2.0)}
        print(f"exit code 0 at {noise:.0%} noise, by slowdown:", rates, flush=True)


if __name__ == "__main__":
    main()
