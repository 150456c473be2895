"""``--against REV``: compares the working tree with a revision, metric by metric.

Each round measures both versions on new clusters, so the confidence intervals include the variation
between cluster starts. The order alternates, so that a gradual slowdown affects both equally.
"""

import contextlib
import json
import statistics
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil
from rich.table import Table

from orchestration.engines.kv.local import LocalKvCluster
from orchestration.runs.folder import trials_path
from orchestration.text import ABSENT
from tests.bench.command import run_quorumeter
from tests.bench.drivers import run_trial
from tests.bench.interleaving import interleave
from tests.bench.part import Bench, new_table
from tests.bench.peers import MANY_CLIENTS, PEERS, single_node
from tests.bench.ratios import by_figure, paired_ratio, verdict
from tests.bench.store import require_replicas, run_store, why_unavailable
from tests.bench.tree import Tree, check_out, this_tree
from tests.bench.turns import US_PER_S, LoadResult
from tests.bench.workload import get_one, puts, write_requests
from tests.bench.wrk import run_wrk

# Each group of metrics has the name of the part that measures the same subject.
COMPARABLE_PARTS = ("speed", "etcd", "peers")
CONNECTIONS = 64
IN_MEMORY = {"followers": 5, "write_quorum": 3}
ON_DISK = {"followers": 2, "write_quorum": 1}
GENERATOR_RATE_PER_S = 1_000
GENERATOR_WARMUP_S = 1
MIB = 2**20


class Figure(NamedTuple):
    """One line of the table."""

    label: str
    decimals: int
    is_more_better: bool = False


FIGURES = {
    "start_s": Figure("Startup of six nodes (s)", 2),
    "writes_per_s": Figure("Writes/s, 64 connections", 0, is_more_better=True),
    "write_p50_ms": Figure("Write p50, 1 connection (ms)", 3),
    "reads_per_s": Figure("Leader reads/s, 64 connections", 0, is_more_better=True),
    "leader_us": Figure("Leader CPU per write, 64 connections (µs)", 1),
    "followers_us": Figure("CPU of 5 followers per write, 64 connections (µs)", 1),
    "lone_leader_us": Figure("Leader CPU per write, 1 connection (µs)", 0),
    "lone_followers_us": Figure("CPU of 5 followers per write, 1 connection (µs)", 0),
    "leader_mib": Figure("Leader memory after the writes (MiB)", 0),
    "disk_writes_per_s": Figure("Durable writes/s, 64 connections", 0, is_more_better=True),
    "disk_write_p50_ms": Figure("Durable write p50, 1 connection (ms)", 3),
    "generator_us": Figure("Load generator CPU per request at 1,000/s (µs)", 0),
    "send_delay_p99_ms": Figure("Scheduling lag p99 at 1,000/s (ms)", 3),
    "kv_generator_us": Figure("Load generator CPU per HTTP write, 16 users (µs)", 1),
    "postgres_generator_us": Figure("Load generator CPU per PostgreSQL write, 16 users (µs)", 1),
}


def measure_against(bench: Bench, revision: str, parts: Sequence[str]) -> None:
    """Print a table of the metrics of these parts. An extra first round warms up the machine."""
    with bench.fresh_folder() as folder:
        old, new = check_out(revision, folder), this_tree()
        turns: dict[Tree, list[dict[str, float]]] = {old: [], new: []}
        for number in range(bench.rounds + 1):
            order = (old, new) if number % 2 else (new, old)
            for tree, figures in measure_round(bench, order, parts).items():
                turns[tree].append(figures)
            finished = f"round {number} of {bench.rounds}" if number else "the warm-up round"
            bench.console.print(f"[dim]Finished {finished}.[/]", highlight=False)
        counted = {tree: by_figure(tree_turns[1:]) for tree, tree_turns in turns.items()}
        bench.console.print(ratio_table(counted[old], counted[new], (old.name, new.name)))


def ratio_table(
    old: Mapping[str, list[float]], new: Mapping[str, list[float]], names: tuple[str, str]
) -> Table:
    """Return one row per metric that both versions report."""
    title = f"Old: {names[0]}. New: {names[1]}."
    table = new_table(title, "Metric", "Old", "New", "New/old", "95% CI", "Result")
    table.caption = "Values are medians. The confidence level applies to all intervals together."
    shared = [name for name in FIGURES if name in old and name in new]
    for name in shared:
        figure = FIGURES[name]
        ratio = paired_ratio(old[name], new[name], comparisons=len(shared))
        table.add_row(
            figure.label,
            *(f"{statistics.median(each[name]):,.{figure.decimals}f}" for each in (old, new)),
            f"{ratio.value:.3f}" if ratio else ABSENT,
            f"{ratio.low:.3f} to {ratio.high:.3f}" if ratio else ABSENT,
            verdict(ratio, is_more_better=figure.is_more_better),
        )
    return table


def measure_round(
    bench: Bench, trees: Sequence[Tree], parts: Sequence[str]
) -> dict[Tree, dict[str, float]]:
    """Measure each version once, on new, empty clusters."""
    figures: dict[Tree, dict[str, float]] = {tree: {} for tree in trees}
    if "peers" in parts:
        figures = _closed_loops(bench, trees)
    for tree in trees:
        if "speed" in parts:
            with bench.fresh_folder() as folder:
                figures[tree] |= _in_memory(bench, tree, folder)
        if "etcd" in parts:
            with bench.fresh_folder() as folder:
                figures[tree] |= _on_disk(bench, tree, folder)
    return figures


def _in_memory(bench: Bench, tree: Tree, folder: Path) -> dict[str, float]:
    requests = write_requests(folder / "puts", puts())
    begin_s = time.monotonic()
    with _store(tree, folder, is_durable=False, **IN_MEMORY) as cluster:
        start_s = time.monotonic() - begin_s
        url = cluster.leader_url
        many, many_us = _write(bench, cluster, requests, CONNECTIONS)
        leader_mib = psutil.Process(cluster.nodes[0].process.pid).memory_info().rss / MIB
        single, single_us = _write(bench, cluster, requests, 1)
        gets = write_requests(folder / "gets", get_one())
        reads = run_wrk(url, gets, connections=CONNECTIONS, duration_s=bench.seconds)
        require_replicas(cluster, many.succeeded + single.succeeded)
        return {
            "start_s": start_s,
            "writes_per_s": many.rate_per_s,
            "write_p50_ms": single.p50_ms,
            "reads_per_s": reads.rate_per_s,
            "leader_us": many_us[0],
            "followers_us": many_us[1],
            "lone_leader_us": single_us[0],
            "lone_followers_us": single_us[1],
            "leader_mib": leader_mib,
            **_generator(bench, tree, url, folder),
        }


def _write(
    bench: Bench, cluster: LocalKvCluster, requests: Path, connections: int
) -> tuple[LoadResult, tuple[float, float]]:
    """Return the result of a load, and the CPU µs per write of the leader and all followers."""
    leader, *followers = [psutil.Process(node.process.pid) for node in cluster.nodes]
    before = _cpu_s([leader]), _cpu_s(followers)
    run = run_wrk(cluster.leader_url, requests, connections=connections, duration_s=bench.seconds)
    used_s = _cpu_s([leader]) - before[0], _cpu_s(followers) - before[1]
    return run, (used_s[0] / run.succeeded * US_PER_S, used_s[1] / run.succeeded * US_PER_S)


def _on_disk(bench: Bench, tree: Tree, folder: Path) -> dict[str, float]:
    requests = write_requests(folder / "puts", puts())
    with _store(tree, folder, is_durable=True, **ON_DISK) as cluster:
        url = cluster.leader_url
        many = run_wrk(url, requests, connections=CONNECTIONS, duration_s=bench.seconds)
        single = run_wrk(url, requests, connections=1, duration_s=bench.seconds)
        require_replicas(cluster, many.succeeded + single.succeeded)
        return {"disk_writes_per_s": many.rate_per_s, "disk_write_p50_ms": single.p50_ms}


@contextlib.contextmanager
def _store(
    tree: Tree, folder: Path, *, followers: int, write_quorum: int, is_durable: bool
) -> Iterator[LocalKvCluster]:
    with run_store(
        folder,
        followers=followers,
        write_quorum=write_quorum,
        is_durable=is_durable,
        environment=tree.environment(),
    ) as cluster:
        yield cluster


def _generator(bench: Bench, tree: Tree, url: str, folder: Path) -> dict[str, float]:
    """Return the overhead of a version's own load generator, as far as that version reports it."""
    options = {
        "attach": url,
        "yes": True,
        "k": IN_MEMORY["write_quorum"],
        "rate": GENERATOR_RATE_PER_S,
        "trials": 1,
        "warmup": GENERATOR_WARMUP_S,
        "duration": bench.seconds,
    }
    run = run_quorumeter("sweep", options, folder / "reports", tree.environment())
    row = json.loads(trials_path(run).read_text(encoding="utf-8"))
    metrics = {"send_delay_p99_ms": row.get("send_delay_ms", {}).get("p99")}
    if row.get("generator_cpu_share") and row.get("achieved_rate"):
        metrics["generator_us"] = row["generator_cpu_share"] / row["achieved_rate"] * US_PER_S
    return {name: value for name, value in metrics.items() if value is not None}


def _closed_loops(bench: Bench, trees: Sequence[Tree]) -> dict[Tree, dict[str, float]]:
    """Measure the versions' load generators on the working tree's servers, where installed."""
    figures: dict[Tree, dict[str, float]] = {tree: {} for tree in trees}
    for engine, _ in PEERS:
        if why_unavailable(engine.name):
            continue
        with single_node(bench, engine) as target:
            candidates = []
            for number, tree in enumerate(trees):
                own_target = target._replace(folder=target.folder / f"generator-{number}")
                candidates.append(partial(run_trial, engine, own_target, MANY_CLIENTS, tree))
            for tree, result in zip(trees, interleave(candidates), strict=True):
                figures[tree][f"{engine.name}_generator_us"] = result.cpu_us
    return figures


def _cpu_s(processes: list[psutil.Process]) -> float:
    times = [process.cpu_times() for process in processes]
    return sum(each.user + each.system for each in times)
