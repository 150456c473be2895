"""Parts ``theory`` and ``links``: measured latencies compared with predicted ones."""

import json
import secrets
from collections.abc import Sequence
from typing import Any

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.latency.records.run import TrialRow, read_run
from orchestration.runs.manifest import read_manifest
from orchestration.text import fixed
from tests.bench.command import run_quorumeter
from tests.bench.part import Bench, new_table
from tests.bench.store import why_unavailable
from tests.orchestration.analysis.bands import standard_errors, tail_of

FOLLOWERS, MAX_DELAY_MS, RATE_PER_S = 5, 100, 100
# At this low rate, a trial must be longer than other measurements to have enough samples.
DURATION_FACTOR = 5
PERCENTILES = {"p50": 50.0, "p95": 95.0, "p99": 99.0}
STATISTICS = ("mean", *PERCENTILES)
CONFIDENCE = 0.99
# The time allowed for the round trip to the followers, in addition to the latency at k=0.
REPLICATION_MS = 2.0
INCONCLUSIVE = "The comparison is inconclusive. Repeat it on an idle machine."

DELAYED_ENGINES = ("valkey", "postgres")
LINK_STATISTICS = ("mean", "p50", "p95")
MAX_UNEXPLAINED_MS = 1.0


def measure_theory(bench: Bench) -> None:
    """Check that the built-in store's latencies match the prediction for both delay models."""
    for model, spacing_ms in (("independent", None), ("fifo", 1_000 / RATE_PER_S)):
        seed = secrets.randbits(32)
        options = {
            "followers": FOLLOWERS,
            "k": f"0-{FOLLOWERS}",
            "delay": f"0:{MAX_DELAY_MS}",
            "delay-model": model,
            "seed": seed,
            "rate": RATE_PER_S,
            "trials": 1,
            "warmup": 1,
            "duration": DURATION_FACTOR * bench.seconds,
        }
        with bench.fresh_folder() as folder:
            rows = read_run(run_quorumeter("sweep", options, folder / "reports")).rows
        # If a trial was repeated, its last attempt counts.
        trials = {trial.k: trial for trial in sorted(rows, key=lambda row: (row.k, row.attempt))}
        title = f"Latency (ms), {model} link delays of 0 to {MAX_DELAY_MS} ms, seed {seed}"
        _compare_with_prediction(bench, title, list(trials.values()), spacing_ms)


def sampling_bands(
    wait: QuorumWait, writes: int, tail: float
) -> dict[str, tuple[float, float, float]]:
    """Return the predicted value of each statistic, and the range in which sampling leaves it.

    A statistic falls beyond each end of its range with probability ``tail``. The mean is normally
    distributed. A percentile is the r-th smallest of N waits, whose quantile follows the
    distribution Beta(r, N - r + 1).
    """
    from scipy.special import betaincinv  # noqa: PLC0415 - importing it takes 0.4 s

    margin_ms = standard_errors(tail) * wait.mean_error_ms(writes)
    bands = {"mean": (wait.mean_ms, wait.mean_ms - margin_ms, wait.mean_ms + margin_ms)}
    samples = wait.independent_writes(writes)
    for name, percentile in PERCENTILES.items():
        rank = max(1, round(percentile / 100 * samples))
        ends = [100 * float(betaincinv(rank, samples - rank + 1, p)) for p in (tail, 1 - tail)]
        predicted_ms, low_ms, high_ms = wait.percentiles_ms([percentile, *ends])
        bands[name] = predicted_ms, low_ms, high_ms
    return bands


def _compare_with_prediction(
    bench: Bench, title: str, trials: Sequence[TrialRow], spacing_ms: float | None
) -> None:
    if failed := [trial for trial in trials if trial.response_ms.mean is None]:
        raise SystemExit(f"The trial at k={failed[0].k} measured nothing: {failed[0].reason}")
    baseline, *replicated = trials
    links = same_links(FOLLOWERS, (0.0, MAX_DELAY_MS))
    tail = tail_of(len(replicated) * len(STATISTICS), CONFIDENCE)
    table = new_table(
        title, "k", "Statistic", "Measured", "Predicted", "Expected range", "In range"
    )
    outside = 0
    for trial in replicated:
        bands = sampling_bands(QuorumWait(links, trial.k, spacing_ms), trial.headline_ok, tail)
        for name, (predicted_ms, low_ms, high_ms) in bands.items():
            measured_ms = getattr(trial.response_ms, name)
            # Overhead only adds latency. A value below the range means an early acknowledgment.
            limit_ms = high_ms + getattr(baseline.response_ms, name) + REPLICATION_MS
            is_inside = low_ms <= measured_ms <= limit_ms
            outside += not is_inside
            table.add_row(
                str(trial.k),
                name,
                fixed(measured_ms, 1),
                fixed(predicted_ms, 1),
                f"{fixed(low_ms, 1)} to {fixed(limit_ms, 1)}",
                "yes" if is_inside else "[red]no[/]",
            )
    bench.console.print(table)
    if distorted := [trial for trial in trials if trial.status != "ok"]:
        for trial in distorted:
            bench.console.print(f"k={trial.k} has the status {trial.status}: {trial.reason}")
        bench.console.print(INCONCLUSIVE)
    else:
        bench.print_maximum("Values outside their expected range", outside, 0, decimals=0)


def measure_links(bench: Bench) -> None:
    """Check that real databases behind delayed links have the predicted latency."""
    for engine in DELAYED_ENGINES:
        if reason := why_unavailable(engine):
            bench.console.print(f"Skipping {engine}. {reason}", markup=False)
            continue
        options = {
            "engine": engine,
            "followers": 3,
            "k": "0-3",
            "delay": "0:20",
            "rate": 260,
            "trials": bench.rounds,
            "duration": max(bench.seconds, 4),
        }
        with bench.fresh_folder() as folder:
            run = run_quorumeter("sweep", options, folder / "reports")
            configurations = json.loads((run / "summary.json").read_bytes())["cells"]
            relay_ms = read_manifest(run)["relay_ms"]
        _print_overhead(bench, engine, configurations, relay_ms)


def _print_overhead(
    bench: Bench, engine: str, configurations: Sequence[dict[str, Any]], relay_ms: float
) -> None:
    baseline, *replicated = sorted(configurations, key=lambda configuration: configuration["k"])
    title = f"{engine}: measured minus predicted latency (ms)"
    table = new_table(title, "k", *LINK_STATISTICS, "Status")
    table.caption = "A dash marks a value that the sweep withheld as unreliable."
    unexplained_ms = []
    for configuration in replicated:
        overhead_ms = {name: configuration["residual_ms"][name] for name in LINK_STATISTICS}
        values = (fixed(value, 2, sign=True) for value in overhead_ms.values())
        table.add_row(str(configuration["k"]), *values, configuration["stamp"])
        # A withheld latency at k=0 counts as 0, which can only overstate the result.
        unexplained_ms += [
            value - (baseline["response_ms"][name] or 0.0) - relay_ms
            for name, value in overhead_ms.items()
            if value is not None
        ]
    bench.console.print(table)
    if not unexplained_ms:
        bench.console.print(INCONCLUSIVE)
        return
    label = "Largest overhead beyond the relay and the latency at k=0 (ms)"
    bench.print_maximum(label, max(unexplained_ms), MAX_UNEXPLAINED_MS)
