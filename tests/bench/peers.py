"""Part ``peers``: the load generator's throughput and CPU time relative to other load generators.

All sides send the same writes back to back to a single node, and record every latency.
"""

import contextlib
import secrets
import statistics
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from orchestration.engines.interface.engine import Engine
from orchestration.engines.kv import KV
from orchestration.engines.postgres import POSTGRES
from orchestration.text import count, fixed
from tests.bench import native, plain_locust
from tests.bench.drivers import OURS, run_trial
from tests.bench.native import Target
from tests.bench.part import Bench
from tests.bench.store import run_engine, why_unavailable
from tests.bench.turns import LoadResult, Results, take_turns, turns_table

MANY_CLIENTS = 16
CLIENTS = (1, MANY_CLIENTS)


class Peer(NamedTuple):
    """Another load generator.

    Attributes:
        run: Makes one measurement with a number of clients.
        min_ratio: The fraction of its throughput that ours should reach.
        min_cpu_ratio: The multiple of its requests per CPU second that ours should reach, with
            `MANY_CLIENTS`.
    """

    name: str
    run: Callable[[Target, int], LoadResult]
    min_ratio: float | None = None
    min_cpu_ratio: float | None = None


POSTGRES_PEERS = (
    Peer("pgbench", native.pgbench),
    Peer("bare libpq", native.bare_libpq, min_ratio=0.9),
    Peer("Locust with psycopg", plain_locust.psycopg_user, min_cpu_ratio=4),
)
KV_PEERS = (
    Peer("wrk", native.wrk_kv),
    Peer("FastHttpUser", plain_locust.fast_http_user, min_cpu_ratio=7),
)
PEERS = ((POSTGRES, POSTGRES_PEERS), (KV, KV_PEERS))


def measure_peers(bench: Bench) -> None:
    for engine, peers in PEERS:
        if why_not := why_unavailable(engine.name):
            bench.console.print(f"Skipping {engine.name}. {why_not}", markup=False)
        else:
            _compare(bench, engine, peers)


@contextlib.contextmanager
def single_node(bench: Bench, engine: Engine) -> Iterator[Target]:
    """Run a leader without followers for the duration of the block."""
    secret = secrets.token_hex(16) if engine.has_password else ""
    ack = next(iter(engine.acks))
    with (
        bench.fresh_folder() as folder,
        run_engine(engine, folder, followers=0, write_quorum=0, ack=ack, secret=secret) as cluster,
    ):
        yield Target(cluster.leader_url, 0, secret, folder, bench.seconds)


def _compare(bench: Bench, engine: Engine, peers: Sequence[Peer]) -> None:
    with single_node(bench, engine) as target:
        for clients in CLIENTS:
            candidates = {peer.name: partial(peer.run, target, clients) for peer in peers}
            candidates[OURS] = partial(run_trial, engine, target, clients)
            results = take_turns(candidates, bench.rounds)
            title = f"{engine.name}, k=0, {count(clients, 'client')}"
            bench.console.print(turns_table(title, "writes", results))
            _print_cpu_times(bench, results)
            for peer in peers:
                _print_ratios(bench, peer, clients, results)


def _print_cpu_times(bench: Bench, results: Results) -> None:
    times = [
        f"{name} {fixed(statistics.median(run.cpu_us for run in runs), 1)}"
        for name, runs in results.items()
    ]
    bench.console.print(f"CPU per write (µs): {', '.join(times)}.")


def _print_ratios(bench: Bench, peer: Peer, clients: int, results: Results) -> None:
    """Ratios are computed per round, so that a drift in the machine's speed cancels out."""
    rounds = list(zip(results[OURS], results[peer.name], strict=True))
    ratios = [ours.rate_per_s / theirs.rate_per_s for ours, theirs in rounds]
    _print_median(bench, f"Throughput relative to {peer.name}", ratios, peer.min_ratio)
    if peer.min_cpu_ratio is not None:
        ratios = [theirs.cpu_us / ours.cpu_us for ours, theirs in rounds]
        minimum = peer.min_cpu_ratio if clients == MANY_CLIENTS else None
        _print_median(bench, f"Requests per CPU second relative to {peer.name}", ratios, minimum)


def _print_median(bench: Bench, name: str, ratios: Sequence[float], minimum: float | None) -> None:
    label = f"{name} (rounds: {fixed(min(ratios), 2)} to {fixed(max(ratios), 2)})"
    ratio = statistics.median(ratios)
    if minimum is None:
        bench.console.print(f"{label}: {fixed(ratio, 2)}.")
    else:
        bench.print_minimum(label, ratio, minimum)
