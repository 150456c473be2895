"""Part ``drivers``: how much latency the load generator's client adds for each engine.

A single client sends writes back to back, alternately through the load generator and through a
reference client.
"""

import secrets
import shutil
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from orchestration.analysis.stats import describe_ms
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.registry import ENGINES
from orchestration.load.contract.plan import LoadPlan
from orchestration.workload.locust import SECRET_VARIABLE, LocustRun, OnPoll, run_locust
from tests.bench import native
from tests.bench.native import Target
from tests.bench.part import Bench
from tests.bench.store import run_engine, why_unavailable
from tests.bench.tree import Tree
from tests.bench.turns import LoadResult, median_p50_ms, take_turns, turns_table
from tests.bench.workload import KEYS, VALUE_BYTES

WRITE_QUORUMS = (0, 1)
WARMUP_S = 1.0
OURS = "Load generator"


class Yardstick(NamedTuple):
    """A reference client, and how much slower the load generator is allowed to be.

    Attributes:
        name: The client's name in tables.
        run: Makes one measurement.
        share: The allowed overhead, as a fraction of the reference client's p50.
        more_ms: An allowed constant overhead, in addition to that fraction.
    """

    name: str
    run: Callable[[Target], LoadResult]
    share: float = 0.15
    more_ms: float = 0.05

    def most_ms(self, p50_ms: float) -> float:
        """Return the load generator's maximum p50, given the reference client's p50."""
        return p50_ms * (1 + self.share) + self.more_ms


REDIS_BENCHMARK = Yardstick("redis-benchmark, SET", native.redis_benchmark)
SET_AND_WAIT = Yardstick("raw socket, SET + WAIT", native.set_and_wait)
# A client library in greenlets has a higher constant overhead than a hand-written protocol.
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
    """Measure every available engine, with and without a write quorum."""
    for engine in ENGINES.values():
        if why_not := why_unavailable(engine.name):
            bench.console.print(f"Skipping {engine.name}. {why_not}", markup=False)
            continue
        for write_quorum in WRITE_QUORUMS:
            _compare(bench, engine, write_quorum)


def yardstick_of(engine: Engine, write_quorum: int) -> Yardstick:
    """Return the reference client for an engine."""
    yardstick = YARDSTICKS[engine.name]
    is_plain = yardstick is SET_AND_WAIT and not write_quorum
    return REDIS_BENCHMARK if is_plain and shutil.which("redis-benchmark") else yardstick


def _compare(bench: Bench, engine: Engine, write_quorum: int) -> None:
    """Measure both clients on a cluster in which the leader and k followers are a majority."""
    yardstick = yardstick_of(engine, write_quorum)
    secret = secrets.token_hex(16) if engine.has_password else ""
    with (
        bench.fresh_folder() as folder,
        run_engine(
            engine,
            folder,
            followers=2 * write_quorum,
            write_quorum=write_quorum,
            ack=next(iter(engine.acks)),
            secret=secret,
        ) as cluster,
    ):
        target = Target(cluster.leader_url, write_quorum, secret, folder, bench.seconds)
        candidates = {
            yardstick.name: partial(yardstick.run, target),
            OURS: partial(run_trial, engine, target),
        }
        results = take_turns(candidates, bench.rounds)
    title = f"{engine.name}, k={write_quorum}, one client"
    bench.console.print(turns_table(title, "writes", results))
    most_ms = yardstick.most_ms(median_p50_ms(results[yardstick.name]))
    bench.print_maximum("Load generator's p50 (ms)", median_p50_ms(results[OURS]), most_ms, 3)


def run_trial(
    engine: Engine,
    target: Target,
    users: int = 1,
    tree: Tree | None = None,
    on_poll: OnPoll = lambda _: None,
) -> LoadResult:
    """Run one trial exactly as a sweep does, and return the latencies that it would report.

    The load generator is that of ``tree``, or by default that of the working tree.
    """
    environment = {} if tree is None else tree.variables()
    if target.secret:
        environment[SECRET_VARIABLE] = target.secret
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
            users=users,
            engine=engine.client or engine.name,
            environment=environment,
        ),
        on_poll=on_poll,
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
