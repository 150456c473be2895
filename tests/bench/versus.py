"""Parts ``etcd`` and ``redis``: durable writes of the built-in store and of established stores."""

from collections.abc import Callable
from functools import partial

from orchestration.engines.etcd import ETCD
from orchestration.engines.valkey import REDIS
from orchestration.engines.valkey import client as valkey
from orchestration.text import count
from tests.bench.native import Target, set_and_wait_concurrently
from tests.bench.part import Bench
from tests.bench.store import require_replicas, run_engine, run_store
from tests.bench.turns import (
    LoadResult,
    Results,
    count_successes,
    median_p50_ms,
    median_rate_per_s,
    take_turns,
    turns_table,
)
from tests.bench.workload import BATCH_OPERATIONS, batches, etcd_puts, puts, write_requests
from tests.bench.wrk import run_wrk

CONNECTIONS = 64
BUILT_IN = "Built-in store"
BATCHED = f"Built-in store, batches of {BATCH_OPERATIONS}"
# The built-in store's throughput should be at least these multiples of the other store's.
ETCD_TARGET, REDIS_TARGET = 4.0, 1.0


def measure_etcd(bench: Bench) -> None:
    """Compare three-node clusters that sync each write on two nodes, using the same HTTP client."""
    with (
        bench.fresh_folder() as folder,
        run_engine(ETCD, folder / "etcd", followers=2, write_quorum=1, ack="fsync") as etcd,
        run_store(folder / "kv", followers=2, write_quorum=1, is_durable=True) as store,
    ):
        etcd_requests = write_requests(folder / "etcd-puts", etcd_puts())
        store_requests = write_requests(folder / "puts", puts())

        def compare(connections: int) -> Results:
            etcd.find_leader()
            load = partial(run_wrk, connections=connections, duration_s=bench.seconds)
            candidates = {
                "etcd": partial(load, etcd.leader_url, etcd_requests),
                BUILT_IN: partial(load, store.leader_url, store_requests),
            }
            results = take_turns(candidates, bench.rounds)
            title = f"Durable writes, 3 nodes, k=1, {count(connections, 'connection')}"
            bench.console.print(turns_table(title, "writes", results))
            return results

        concurrent, single = compare(CONNECTIONS), compare(1)
        require_replicas(store, count_successes(concurrent, single, name=BUILT_IN))
    bench.print_minimum(
        f"Throughput relative to etcd, {CONNECTIONS} connections",
        median_rate_per_s(concurrent[BUILT_IN]) / median_rate_per_s(concurrent["etcd"]),
        ETCD_TARGET,
    )
    bench.print_maximum(
        "p50 latency relative to etcd, 1 connection",
        median_p50_ms(single[BUILT_IN]) / median_p50_ms(single["etcd"]),
        1.0,
    )


def measure_redis(bench: Bench) -> None:
    """Compare Redis's SET and WAIT with batched and single writes, with five followers and k=3."""
    followers, write_quorum = 5, 3
    redis_name = f"Redis, SET + WAIT {write_quorum}"
    start_store = partial(
        run_store, followers=followers, write_quorum=write_quorum, is_durable=True
    )
    with (
        bench.fresh_folder() as folder,
        run_engine(
            REDIS, folder / "redis", followers=followers, write_quorum=write_quorum, ack="fsync"
        ) as redis,
        # Separate clusters, so that neither load pays for checkpointing the other's writes.
        start_store(folder / "batched") as batched,
        start_store(folder / "single") as single,
    ):
        for url in (redis.leader_url, *redis.follower_urls):
            # Rewriting the append-only file during a measurement would slow Redis down.
            valkey.ask(url, "CONFIG", "SET", "auto-aof-rewrite-percentage", "0")
        target = Target(redis.leader_url, write_quorum, "", folder, bench.seconds)
        load = partial(run_wrk, connections=CONNECTIONS, duration_s=bench.seconds)
        batch_file = write_requests(folder / "batches", batches())
        candidates: dict[str, Callable[[], LoadResult]] = {
            redis_name: partial(set_and_wait_concurrently, target, CONNECTIONS),
            BATCHED: lambda: load(batched.leader_url, batch_file).in_operations(BATCH_OPERATIONS),
            BUILT_IN: partial(load, single.leader_url, write_requests(folder / "puts", puts())),
        }
        results = take_turns(candidates, bench.rounds)
        require_replicas(batched, count_successes(results, name=BATCHED) // BATCH_OPERATIONS)
        require_replicas(single, count_successes(results, name=BUILT_IN))
    title = f"Durable writes, {followers} followers, k={write_quorum}, {CONNECTIONS} connections"
    bench.console.print(turns_table(title, "keys", results))
    rates = {name: median_rate_per_s(runs) for name, runs in results.items()}
    bench.print_minimum(
        "Throughput relative to Redis, with batches",
        rates[BATCHED] / rates[redis_name],
        REDIS_TARGET,
    )
    bench.console.print(
        "Throughput relative to Redis, with one key per request: "
        f"{rates[BUILT_IN] / rates[redis_name]:.2f}."
    )
