"""Part ``drivers``: what the load generator's clients add to the latency of each engine.

One client writes back to back: once as a trial of a sweep, once by the engine's native tool.
"""

from __future__ import annotations

import secrets
import shutil
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from orchestration.analysis.stats import describe_ms
from orchestration.engines.cluster import ClusterOrder, make_cluster
from orchestration.engines.registry import ENGINES
from orchestration.engines.servers.programs import availability
from orchestration.load.contract.plan import LoadPlan
from orchestration.trials.locust import LocustRun, run_locust
from tests.bench import native
from tests.bench.native import Target
from tests.bench.turns import LoadResult, median_p50_ms, take_turns, turns_table
from tests.bench.workload import KEYS, VALUE_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from orchestration.engines.cluster import Cluster
    from orchestration.engines.registry import Engine
    from tests.bench.part import Bench

WRITE_QUORUMS = (0, 1)
WARMUP_S = 1.0
OURS = "quorumeter"


class Yardstick(NamedTuple):
    """A native client, and how much slower than it ours may be.

    Attributes:
        name: in tables.
        run: one turn of it.
        share: the part of the yardstick's p50 that ours may add.
        more_ms: what it may add beyond that.
    """

    name: str
    run: Callable[[Target], LoadResult]
    share: float = 0.15
    more_ms: float = 0.05

    def most_ms(self, p50_ms: float) -> float:
        """The highest p50 that ours may have beside this one of the yardstick."""
        return p50_ms * (1 + self.share) + self.more_ms


REDIS_BENCHMARK = Yardstick("redis-benchmark, SET", native.redis_benchmark)
SET_AND_WAIT = Yardstick("raw socket, SET + WAIT", native.set_and_wait)
# A client library in greenlets costs more than a protocol of our own, whatever the engine takes.
YARDSTICKS = {
    "kv": Yardstick("wrk", native.wrk_kv),
    "valkey": SET_AND_WAIT,
    "redis": SET_AND_WAIT,
    "postgres": Yardstick("pgbench", native.pgbench, share=0.0, more_ms=0.25),
    "etcd": Yardstick("wrk", native.wrk_etcd),
    "nats": Yardstick("raw socket", native.raw_nats),
    "mariadb": Yardstick("PyMySQL", native.raw_pymysql, share=0.0, more_ms=0.25),
    "mongodb": Yardstick("PyMongo", native.raw_pymongo, share=0.0, more_ms=0.25),
}
YARDSTICKS |= {"mysql": YARDSTICKS["mariadb"], "patroni": YARDSTICKS["postgres"]}


def measure_drivers(bench: Bench) -> None:
    """One client of each engine that can start here, without and with a quorum to wait for."""
    for engine in ENGINES.values():
        if why_not := availability(engine).why_not:
            bench.console.print(f"{engine.name} is left out. {why_not}")
            continue
        for write_quorum in WRITE_QUORUMS:
            _compare(bench, engine, write_quorum)


def yardstick_of(engine: Engine, write_quorum: int) -> Yardstick:
    """What the client of an engine is held against."""
    yardstick = YARDSTICKS[engine.name]
    is_plain = yardstick is SET_AND_WAIT and not write_quorum
    return REDIS_BENCHMARK if is_plain and shutil.which("redis-benchmark") else yardstick


def _compare(bench: Bench, engine: Engine, write_quorum: int) -> None:
    """Lets both clients take turns on a cluster of their own."""
    yardstick = yardstick_of(engine, write_quorum)
    with bench.fresh_folder() as folder:
        secret = secrets.token_hex(16) if engine.has_password else ""
        with _run_cluster(engine, write_quorum, secret, folder) as cluster:
            target = Target(cluster.leader_url, write_quorum, secret, folder, bench.seconds)
            candidates = {
                yardstick.name: partial(yardstick.run, target),
                OURS: partial(_run_trial, engine, target),
            }
            results = take_turns(candidates, bench.rounds)
            if (parity := cluster.compare()).status not in {"match", "none"}:
                raise SystemExit(f"The replicas of {engine.name} are not equal: {parity}")
    title = f"{engine.name}, k={write_quorum}, one client"
    bench.console.print(turns_table(title, "writes", results))
    most_ms = yardstick.most_ms(median_p50_ms(results[yardstick.name]))
    bench.print_limit(f"{title}: p50 ms", median_p50_ms(results[OURS]), most_ms)


@contextmanager
def _run_cluster(engine: Engine, write_quorum: int, secret: str, folder: Path) -> Iterator[Cluster]:
    """A leader with twice as many followers as have to acknowledge: k and it are a majority."""
    order = ClusterOrder(
        place="local",
        followers=2 * write_quorum,
        log_dir=folder / "nodes",
        data_dir=folder / "data" if engine.needs_disk else None,
        ack=next(iter(engine.acks)),
        secret=secret,
    )
    cluster = make_cluster(engine.name, order)
    try:
        cluster.start()
        cluster.set_quorum(write_quorum)
        yield cluster
    finally:
        cluster.stop()


def _run_trial(engine: Engine, target: Target) -> LoadResult:
    """One trial as a sweep runs it; its latencies are those that reports have."""
    plan = LoadPlan(
        rate_per_s=0,
        warmup_s=WARMUP_S,
        duration_s=target.seconds,
        record_count=KEYS,
        value_bytes=(VALUE_BYTES, VALUE_BYTES),
        write_quorum=target.write_quorum if engine.quorum_is_of == "client" else None,
    )
    result = run_locust(
        LocustRun(
            scenario="writes",
            url=target.url,
            folder=target.folder / "trial",
            plan=plan,
            engine=engine.client or engine.name,
            environment={"CLUSTER_TOKEN": target.secret} if target.secret else None,
        )
    )
    writes = result.operations["write"]
    found_ms = describe_ms(writes.histograms["response"])
    return LoadResult(
        succeeded=writes.ok,
        failed=sum(writes.errors.values()),
        rate_per_s=result.ok_rate_per_s,
        p50_ms=found_ms["p50"] or 0.0,
        p99_ms=found_ms["p99"] or 0.0,
        cpu_share=result.generator_cpu_share,
    )
