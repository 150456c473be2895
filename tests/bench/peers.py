"""Part ``peers``: the load generator's throughput as a fraction of pgbench's and of wrk's.

Both sides send the same writes back to back to a single node, and record every latency.
"""

from __future__ import annotations

import secrets
import statistics
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from orchestration.engines.kv import KV
from orchestration.engines.postgres import POSTGRES
from orchestration.text import count, fixed
from tests.bench import native
from tests.bench.drivers import OURS, run_trial
from tests.bench.native import Target
from tests.bench.store import run_engine, why_unavailable
from tests.bench.turns import take_turns, turns_table

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from orchestration.engines.engine import Engine
    from tests.bench.part import Bench
    from tests.bench.turns import LoadResult

CLIENTS = (1, 16)


class Peer(NamedTuple):
    """A load generator written in C.

    Attributes:
        run: Makes one measurement with a number of clients.
        min_ratios: The load generator's targets, by the number of clients.
    """

    name: str
    engine: Engine
    run: Callable[[Target, int], LoadResult]
    min_ratios: Mapping[int, float]


PEERS = (
    Peer("pgbench", POSTGRES, native.pgbench, {1: 0.9, 16: 0.75}),
    Peer("wrk", KV, native.wrk_kv, {}),
)


def measure_peers(bench: Bench) -> None:
    for peer in PEERS:
        if why_not := why_unavailable(peer.engine.name):
            bench.console.print(f"Skipping {peer.name}. {why_not}", markup=False)
        else:
            _compare(bench, peer)


def _compare(bench: Bench, peer: Peer) -> None:
    engine = peer.engine
    secret = secrets.token_hex(16) if engine.has_password else ""
    ack = next(iter(engine.acks))
    with (
        bench.fresh_folder() as folder,
        run_engine(engine, folder, followers=0, write_quorum=0, ack=ack, secret=secret) as cluster,
    ):
        target = Target(cluster.leader_url, 0, secret, folder, bench.seconds)
        for clients in CLIENTS:
            candidates = {
                peer.name: partial(peer.run, target, clients),
                OURS: partial(run_trial, engine, target, clients),
            }
            results = take_turns(candidates, bench.rounds)
            setting = count(clients, "client")
            bench.console.print(turns_table(f"{engine.name}, k=0, {setting}", "writes", results))
            ratios = throughput_ratios(results[OURS], results[peer.name])
            spread = f"{fixed(min(ratios), 2)} to {fixed(max(ratios), 2)}"
            label = f"Throughput relative to {peer.name}, {setting} (rounds: {spread})"
            ratio = statistics.median(ratios)
            if clients in peer.min_ratios:
                bench.print_minimum(label, ratio, peer.min_ratios[clients])
            else:
                bench.console.print(f"{label}: {fixed(ratio, 2)}.")


def throughput_ratios(ours: Sequence[LoadResult], theirs: Sequence[LoadResult]) -> list[float]:
    """Return the ratio in each round, so that a drift in the machine's speed cancels out."""
    return [own.rate_per_s / peer.rate_per_s for own, peer in zip(ours, theirs, strict=True)]
