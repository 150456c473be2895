"""Part ``failover``: the time from a promotion request to the first acknowledged write.

All followers are up to date when the leader is killed. Failure detection and any catch-up would add
to this time.
"""

import statistics
import time

import httpx
import psutil

from orchestration.engines.kv.client import NodeClient
from orchestration.system.polling import wait_until
from tests.bench.part import Bench, new_table
from tests.bench.store import run_store
from tests.bench.workload import fill

FOLLOWERS, WRITE_QUORUM = 3, 2
FEW_KEYS, MANY_KEYS = 10_000, 1_000_000
TARGET_S = 1.0
TIMEOUT_S = 60.0


def measure_failover(bench: Bench) -> None:
    """Fail over small and large stores, in memory and on disk."""
    title = f"Time from promotion to the first write, {FOLLOWERS} followers, k={WRITE_QUORUM}"
    table = new_table(title, "Storage", "Keys", "Failovers", "Median (s)", "Maximum (s)")
    medians_s = {}
    # Loading a million keys is slow, so that size is measured only once.
    for keys, rounds in ((FEW_KEYS, bench.rounds), (MANY_KEYS, 1)):
        for storage, is_durable in (("Memory", False), ("Disk", True)):
            times_s = [_fail_over(bench, keys, is_durable=is_durable) for _ in range(rounds)]
            medians_s[keys, is_durable] = median_s = statistics.median(times_s)
            table.add_row(
                storage, f"{keys:,}", str(rounds), f"{median_s:.3f}", f"{max(times_s):.3f}"
            )
    bench.console.print(table)
    slower_s = max(medians_s[FEW_KEYS, False], medians_s[FEW_KEYS, True])
    bench.print_maximum(f"Higher median with {FEW_KEYS:,} keys (s)", slower_s, TARGET_S, 3)


def _fail_over(bench: Bench, keys: int, *, is_durable: bool) -> float:
    with (
        bench.fresh_folder() as folder,
        run_store(
            folder, followers=FOLLOWERS, write_quorum=WRITE_QUORUM, is_durable=is_durable
        ) as cluster,
        NodeClient() as control,
    ):
        leader, candidate, *_ = cluster.nodes
        with httpx.Client(base_url=leader.url, timeout=TIMEOUT_S, trust_env=False) as client:
            for batch in fill(keys):
                client.post("/kv", json=batch).raise_for_status()

        def is_replicated() -> bool:
            positions = control.positions(leader.url)
            return all(link.contiguous == positions.last_seq for link in positions.links)

        wait_until(is_replicated, "the followers have not caught up", TIMEOUT_S)
        psutil.Process(leader.process.pid).kill()
        begin_s = time.monotonic()
        control.promote(candidate.url, write_quorum=None, force=False)
        control.put(candidate.url, "first", "after the failover", timeout_s=TIMEOUT_S)
        return time.monotonic() - begin_s
