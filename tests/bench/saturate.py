"""Part ``saturate``: the throughput that ``quorumeter saturate`` finds, compared with wrk's.

wrk uses very little CPU, so its throughput approximates the store's capacity on this machine. The
search gets less, because its load generator competes with the nodes for the same cores.
"""

import json
import statistics
import time
from collections import defaultdict
from typing import Any

from orchestration.errors import ExitCode
from tests.bench.command import FINISHED_CODES, run_quorumeter
from tests.bench.part import Bench, new_table
from tests.bench.store import run_store
from tests.bench.workload import puts, write_requests
from tests.bench.wrk import run_wrk

FOLLOWERS = 5
WRITE_QUORUMS = (0, 3)
MAX_P99_MS = 50
SLO = f"p99 < {MAX_P99_MS}ms"
CONNECTIONS = (16, 32, 64, 128)
TARGET_RATIO = 0.7
TARGET_DURATION_S = 180


def measure_saturate(bench: Bench) -> None:
    """Run wrk and the search alternately, each on a new cluster."""
    wrk_rates: dict[int, list[float]] = defaultdict(list)
    searches: dict[int, list[dict[str, Any]]] = defaultdict(list)
    durations_s = []
    for number in range(1, bench.rounds + 1):
        for k in WRITE_QUORUMS:
            wrk_rates[k].append(_best_wrk_rate(bench, k))
        begin_s = time.monotonic()
        for result in _search(bench):
            searches[result["k"]].append(result)
        durations_s.append(time.monotonic() - begin_s)
        bench.console.print(f"[dim]Finished round {number} of {bench.rounds}.[/]", highlight=False)

    title = f"Maximum writes/s with {SLO}, {FOLLOWERS} followers, in memory"
    table = new_table(title, "k", "wrk", "Search", "Search range", "Trials", "Limited by the store")
    ratios = {}
    for k, results in sorted(searches.items()):
        rates = [result["rate"] or 0.0 for result in results]
        ratios[k] = statistics.median(rates) / statistics.median(wrk_rates[k])
        table.add_row(
            str(k),
            f"{statistics.median(wrk_rates[k]):,.0f}",
            f"{statistics.median(rates):,.0f}",
            f"{min(rates):,.0f} to {max(rates):,.0f}",
            f"{statistics.median(result['trials'] for result in results):.0f}",
            f"{sum(result['found'] == 'sustained' for result in results)} of {len(results)}",
        )
    bench.console.print(table)
    for k, ratio in ratios.items():
        bench.print_minimum(f"Search result relative to wrk at k={k}", ratio, TARGET_RATIO)
    bench.print_maximum("Longest search (s)", max(durations_s), TARGET_DURATION_S, 0)


def _best_wrk_rate(bench: Bench, write_quorum: int) -> float:
    """Return wrk's highest throughput that meets the SLO, over several numbers of connections."""
    with (
        bench.fresh_folder() as folder,
        run_store(
            folder, followers=FOLLOWERS, write_quorum=write_quorum, is_durable=False
        ) as cluster,
    ):
        requests = write_requests(folder / "puts", puts())
        runs = [
            run_wrk(cluster.leader_url, requests, connections=connections, duration_s=bench.seconds)
            for connections in CONNECTIONS
        ]
    rates = [run.rate_per_s for run in runs if run.p99_ms < MAX_P99_MS and not run.failed]
    if not rates:
        raise SystemExit(
            f"There is no reference throughput for k={write_quorum}, because wrk never met "
            f"{SLO}. Run this part on an idle machine."
        )
    return max(rates)


def _search(bench: Bench) -> list[dict[str, Any]]:
    """Return the search's result for each k."""
    quorums = ",".join(map(str, WRITE_QUORUMS))
    options = {"followers": FOLLOWERS, "k": quorums, "delay": 0, "slo": SLO}
    with bench.fresh_folder() as folder:
        # A search that meets the SLO at no rate has a result too, which misses the target.
        codes = (*FINISHED_CODES, ExitCode.BREACHED)
        run = run_quorumeter("saturate", options, folder / "reports", finished_codes=codes)
        return list(json.loads((run / "saturation.json").read_bytes())["results"])
