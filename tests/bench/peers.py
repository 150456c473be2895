"""Part ``peers``: the load generator's throughput relative to pgbench, bare libpq and wrk.

All sides send the same writes back to back to a single node, and record every latency.
"""

import secrets
import statistics
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from orchestration.engines.interface.engine import Engine
from orchestration.engines.kv import KV
from orchestration.engines.postgres import POSTGRES
from orchestration.text import count, fixed
from tests.bench import native
from tests.bench.drivers import OURS, run_trial
from tests.bench.native import Target
from tests.bench.part import Bench
from tests.bench.store import run_engine, why_unavailable
from tests.bench.turns import LoadResult, take_turns, turns_table

CLIENTS = (1, 16)


class Peer(NamedTuple):
    """Another load generator.

    Attributes:
        run: Makes one measurement with a number of clients.
        min_ratio: The fraction of its throughput that ours should reach.
    """

    name: str
    run: Callable[[Target, int], LoadResult]
    min_ratio: float | None = None


PEERS = (
    (POSTGRES, (Peer("pgbench", native.pgbench), Peer("bare libpq", native.bare_libpq, 0.9))),
    (KV, (Peer("wrk", native.wrk_kv),)),
)


def measure_peers(bench: Bench) -> None:
    for engine, peers in PEERS:
        if why_not := why_unavailable(engine.name):
            bench.console.print(f"Skipping {engine.name}. {why_not}", markup=False)
        else:
            _compare(bench, engine, peers)


def _compare(bench: Bench, engine: Engine, peers: Sequence[Peer]) -> None:
    secret = secrets.token_hex(16) if engine.has_password else ""
    ack = next(iter(engine.acks))
    with (
        bench.fresh_folder() as folder,
        run_engine(engine, folder, followers=0, write_quorum=0, ack=ack, secret=secret) as cluster,
    ):
        target = Target(cluster.leader_url, 0, secret, folder, bench.seconds)
        for clients in CLIENTS:
            candidates = {peer.name: partial(peer.run, target, clients) for peer in peers}
            candidates[OURS] = partial(run_trial, engine, target, clients)
            results = take_turns(candidates, bench.rounds)
            title = f"{engine.name}, k=0, {count(clients, 'client')}"
            bench.console.print(turns_table(title, "writes", results))
            for peer in peers:
                _print_ratio(bench, peer, throughput_ratios(results[OURS], results[peer.name]))


def _print_ratio(bench: Bench, peer: Peer, ratios: Sequence[float]) -> None:
    spread = f"{fixed(min(ratios), 2)} to {fixed(max(ratios), 2)}"
    label = f"Throughput relative to {peer.name} (rounds: {spread})"
    ratio = statistics.median(ratios)
    if peer.min_ratio is None:
        bench.console.print(f"{label}: {fixed(ratio, 2)}.")
    else:
        bench.print_minimum(label, ratio, peer.min_ratio)


def throughput_ratios(ours: Sequence[LoadResult], theirs: Sequence[LoadResult]) -> list[float]:
    """Return the ratio in each round, so that a drift in the machine's speed cancels out."""
    return [own.rate_per_s / peer.rate_per_s for own, peer in zip(ours, theirs, strict=True)]
