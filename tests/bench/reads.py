"""Part ``reads``: read throughput of a single node, and of a follower under write load."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.local import LocalKvCluster
from tests.bench.part import Bench
from tests.bench.store import require_replicas, run_store
from tests.bench.turns import LoadResult, Results, median_rate_per_s, take_turns, turns_table
from tests.bench.workload import get_one, keys, puts, value, write_requests
from tests.bench.wrk import run_wrk

CONNECTIONS = 64
# Readers and writers share the machine's cores, so more readers would starve the writes.
FOLLOWER_READ_CONNECTIONS = 4
TARGET_READS_PER_S = 10_000
TARGET_REPLICATED_PER_S = 5_000
# Both loads run this much longer on each side of the period in which entries are counted.
MARGIN_S = 1


def measure_reads(bench: Bench) -> None:
    """Print the read throughput, and whether reads keep a follower from replicating."""
    _measure_single_node(bench)
    for label, is_durable in (("in memory", False), ("on disk", True)):
        _measure_follower(bench, label, is_durable=is_durable)


def _measure_single_node(bench: Bench) -> None:
    with (
        bench.fresh_folder() as folder,
        run_store(folder, followers=0, write_quorum=0, is_durable=False) as cluster,
    ):
        requests = _prepare_reads(cluster, folder)
        load = partial(
            run_wrk, cluster.leader_url, requests, connections=CONNECTIONS, duration_s=bench.seconds
        )
        results = take_turns({"Single node": load}, bench.rounds)
    title = f"Reads of one key, {CONNECTIONS} connections"
    bench.console.print(turns_table(title, "reads", results))
    rate_per_s = median_rate_per_s(results["Single node"])
    bench.print_minimum("Reads/s", rate_per_s, TARGET_READS_PER_S, decimals=0)


def _measure_follower(bench: Bench, label: str, *, is_durable: bool) -> None:
    reads: list[LoadResult] = []
    writes: list[LoadResult] = []
    replicated_per_s = []
    with (
        bench.fresh_folder() as folder,
        run_store(folder, followers=1, write_quorum=1, is_durable=is_durable) as cluster,
        ThreadPoolExecutor(2) as pool,
    ):
        leader, follower = cluster.nodes
        get_file = _prepare_reads(cluster, folder)
        put_file = write_requests(folder / "puts", puts())
        load = partial(run_wrk, duration_s=bench.seconds + 2 * MARGIN_S)
        for _ in range(bench.rounds):
            writer = pool.submit(load, leader.url, put_file, connections=CONNECTIONS)
            reader = pool.submit(
                load, follower.url, get_file, connections=FOLLOWER_READ_CONNECTIONS
            )
            time.sleep(MARGIN_S)
            replicated_per_s.append(_replication_rate(leader.url, bench.seconds))
            writes.append(writer.result())
            reads.append(reader.result())
        require_replicas(cluster, sum(run.succeeded for run in writes))
    results: Results = {"Follower reads": reads, "Leader writes": writes}
    title = f"Concurrent reads and writes, 1 follower, k=1, {label}"
    bench.console.print(turns_table(title, "requests", results))
    bench.print_minimum(
        "Entries replicated per second",
        statistics.median(replicated_per_s),
        TARGET_REPLICATED_PER_S,
        decimals=0,
    )


def _prepare_reads(cluster: LocalKvCluster, folder: Path) -> Path:
    """Write the key that will be read, and return the request file for wrk."""
    with NodeClient() as control:
        control.put(cluster.leader_url, keys()[0], value(), timeout_s=10)
    return write_requests(folder / "get", get_one())


def _replication_rate(leader_url: str, seconds: int) -> float:
    """Return how many entries per second the follower acknowledges without leaving a hole."""
    with NodeClient() as control:
        first, begin_s = control.positions(leader_url).links[0].contiguous, time.monotonic()
        time.sleep(seconds)
        last, end_s = control.positions(leader_url).links[0].contiguous, time.monotonic()
    return (last - first) / (end_s - begin_s)
