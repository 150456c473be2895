"""Sweeps and throughput searches of any size, in which no two trials are alike."""

import csv
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from orchestration.analysis import stats
from orchestration.latency.records.timeline import TIMELINE_COLUMNS
from orchestration.load.contract.histogram import SIGNIFICANT_BITS, LatencyCounts
from tests.orchestration.report import simulated, simulated_custom, simulated_search

type Row = dict[str, Any]

QUORUMS = range(5)
FOLLOWERS = 5
DELAY_MS = (0.0, 100.0)
RATE_PER_S = 260
WARMUP_S = 1
REQUESTS_PER_NAME = 40


def write_sweep(folder: Path, seed: int, *, trials: int = 25, duration_s: int = 4) -> None:
    """Write a sweep of the built-in workload."""
    random = np.random.default_rng(seed)
    blocks = range(trials // len(QUORUMS))
    rows = [_trial(random, k, block, duration_s) for block in blocks for k in QUORUMS]
    scenario = {"workload": "writes", "k": [*QUORUMS], "trials": len(blocks), "rate": RATE_PER_S}
    simulated.write_run(folder, rows, run=f"writes/{seed}", scenario=scenario)
    _write_timeline(folder, random, rows, duration_s)


def _trial(random: np.random.Generator, k: int, block: int, duration_s: int) -> Row:
    writes = RATE_PER_S * duration_s
    waits_ms = simulated.waits_ms(random, writes, FOLLOWERS, k, DELAY_MS)
    service_ms = waits_ms + simulated.COST_MS * random.lognormal(0, 0.3, writes)
    send_delay_ms = random.exponential(0.02, writes)
    histograms = {
        "response": _histogram_of(service_ms + send_delay_ms),
        "service": _histogram_of(service_ms),
        "send_delay": _histogram_of(send_delay_ms),
    }
    row = simulated.trial(k, writes=1) | {
        "block": block,
        "rate": RATE_PER_S,
        "duration_s": duration_s,
        "measured_s": duration_s,
        "offered": writes,
        "samples": writes,
        "offered_rate": RATE_PER_S,
        "achieved_rate": RATE_PER_S,
        "operations": {"write": _operation(histograms)},
    }
    return row | {f"{name}_ms": stats.describe_ms(part) for name, part in histograms.items()}


def write_custom_sweep(folder: Path, seed: int, *, names: int) -> None:
    """Write a sweep of a user's locustfile, whose requests differ in their work and commits."""
    random = np.random.default_rng(seed)
    # All sweeps are of the same application, so that they can be compared.
    application = np.random.default_rng(0)
    requests = {
        f"POST /shop/{number}/items": simulated_custom.Request(
            commits=application.integers(4), work_ms=application.uniform(1, 20)
        )
        for number in range(names)
    }
    rows = [_custom_trial(random, k, block, requests) for block in range(5) for k in range(3)]
    manifest = simulated_custom.manifest() | {"run": f"shop/{seed}"}
    simulated.write_run(folder, rows, **manifest)


def _custom_trial(
    random: np.random.Generator,
    k: int,
    block: int,
    requests: Mapping[str, simulated_custom.Request],
) -> Row:
    histograms = {}
    for name, request in requests.items():
        work_ms = request.work_ms * random.lognormal(0, 0.2, REQUESTS_PER_NAME)
        histograms[name] = _histogram_of(work_ms + request.commits * k * simulated_custom.WAIT_MS)
    overall = stats.merge_histograms(histograms.values())
    operations = {
        name: _operation({"response": histogram, "service": histogram})
        for name, histogram in ({"all": overall} | histograms).items()
    }
    return simulated_custom.trial(
        k,
        block,
        offered=overall.total,
        samples=overall.total,
        response_ms=stats.describe_ms(overall),
        operations=operations,
    )


def write_search(folder: Path, seed: int, *, duration_s: int) -> None:
    """Write a run of ``saturate``. Its precision, not the user, sets the number of its trials."""
    random = np.random.default_rng(seed)
    goal = simulated_search.goal(QUORUMS, duration_s=float(duration_s))
    stores = {k: simulated_search.queue(random.uniform(8_000, 9_000) / (1 + k)) for k in QUORUMS}
    rows = simulated_search.rows(goal, stores)
    simulated_search.write_run(folder, goal, rows)
    _write_timeline(folder, random, rows, duration_s)


def _histogram_of(values_ms: np.ndarray) -> LatencyCounts:
    """Count the values all at once. One by one, those of a long sweep would take a minute."""
    values_ns = np.ceil(values_ms * stats.NS_PER_MS).astype(np.int64)
    _, bits = np.frexp(values_ns)
    shifts = np.maximum(bits - SIGNIFICANT_BITS, 0)
    lowest_ns, counts = np.unique(values_ns >> shifts << shifts, return_counts=True)
    return LatencyCounts(dict(zip(lowest_ns.tolist(), counts.tolist(), strict=True)))


def _operation(histograms: Mapping[str, LatencyCounts]) -> Row:
    encoded = {name: histogram.encode() for name, histogram in histograms.items()}
    return {"ok": histograms["response"].total, "errors": {}, "histograms": encoded}


def _write_timeline(
    folder: Path, random: np.random.Generator, rows: Sequence[Row], duration_s: int
) -> None:
    with (folder / "timeline.csv").open("w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, TIMELINE_COLUMNS, restval=0, lineterminator="\n")
        writer.writeheader()
        for row in sorted(rows, key=lambda row: (row["block"], row["k"])):
            trial = {
                "trial": f"block{row['block']}-k{row['k']}-memory",
                "block": row["block"],
                "k": row["k"],
                "ack": "memory",
                "change": "",
            }
            for second in range(1, WARMUP_S + duration_s + 1):
                writer.writerow(trial | _second(random, row, second))


def _second(random: np.random.Generator, row: Row, second: int) -> Row:
    requests = random.poisson(row["rate"])
    factor = random.lognormal(0, 0.05)
    latencies = {
        f"response_{name}_ms": round(factor * row["response_ms"][name], 3)
        for name in ("p50", "p95", "p99", "max")
    }
    t_s = round(second + random.uniform(0, 0.04), 3)
    return {"t_s": t_s, "offered": requests, "completed": requests, "ok": requests, **latencies}
