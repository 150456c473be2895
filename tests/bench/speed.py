"""Parts ``start`` and ``speed``: startup time and in-memory write performance of six nodes."""

import contextlib
import os
import socket
import statistics
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from orchestration.text import count
from tests.bench.part import Bench, new_table
from tests.bench.store import require_replicas, run_store
from tests.bench.tree import ROOT
from tests.bench.turns import (
    Results,
    count_successes,
    median_p50_ms,
    median_rate_per_s,
    take_turns,
    turns_table,
)
from tests.bench.workload import puts, write_requests
from tests.bench.wrk import run_wrk

FOLLOWERS, WRITE_QUORUM = 5, 3
CONNECTIONS = 64
BUILT_IN, EMPTY, NAIVE = "Built-in store", "Empty server", "Naive store"

_run_cluster = partial(run_store, followers=FOLLOWERS, write_quorum=WRITE_QUORUM, is_durable=False)


def measure_start(bench: Bench) -> None:
    """Print how long a cluster takes to start and to stop."""
    startups_s, shutdowns_s = [], []
    for _ in range(bench.rounds):
        with bench.fresh_folder() as folder:
            begin_s = time.monotonic()
            with _run_cluster(folder):
                ready_s = time.monotonic()
            startups_s.append(ready_s - begin_s)
            shutdowns_s.append(time.monotonic() - ready_s)
    table = new_table(f"One leader and {FOLLOWERS} followers", "", "Median (s)", "Maximum (s)")
    for label, times_s in (("Startup", startups_s), ("Shutdown", shutdowns_s)):
        table.add_row(label, f"{statistics.median(times_s):.2f}", f"{max(times_s):.2f}")
    bench.console.print(table)


def measure_speed(bench: Bench) -> None:
    """Compare the store with a server that does nothing, and with naive HTTP replication."""
    with bench.fresh_folder() as folder, contextlib.ExitStack() as stack:
        cluster = stack.enter_context(_run_cluster(folder))
        followers = [stack.enter_context(_serve("naive_store", folder)) for _ in range(FOLLOWERS)]
        naive_leader = _serve(
            "naive_store", folder, FOLLOWERS=",".join(followers), QUORUM=str(WRITE_QUORUM)
        )
        urls = {
            EMPTY: stack.enter_context(_serve("empty_server", folder)),
            BUILT_IN: cluster.leader_url,
            NAIVE: stack.enter_context(naive_leader),
        }
        requests = write_requests(folder / "puts", puts())

        def compare(connections: int) -> Results:
            load = partial(run_wrk, connections=connections, duration_s=bench.seconds)
            candidates = {name: partial(load, url, requests) for name, url in urls.items()}
            results = take_turns(candidates, bench.rounds)
            title = f"In memory, {FOLLOWERS} followers, k={WRITE_QUORUM}"
            title += f", {count(connections, 'connection')}"
            bench.console.print(turns_table(title, "writes", results))
            return results

        # One connection comes first, because many leave the naive store with a long backlog.
        single, concurrent = compare(1), compare(CONNECTIONS)
        require_replicas(cluster, count_successes(single, concurrent, name=BUILT_IN))
    rate = median_rate_per_s(concurrent[BUILT_IN])
    # The naive store can collapse under many connections, so its better result is used.
    naive_rate = max(median_rate_per_s(results[NAIVE]) for results in (single, concurrent))
    ratios = {
        "Throughput relative to the empty server": rate / median_rate_per_s(concurrent[EMPTY]),
        "Throughput relative to the naive store's best result": rate / naive_rate,
        "p50 latency relative to the empty server, 1 connection": (
            median_p50_ms(single[BUILT_IN]) / median_p50_ms(single[EMPTY])
        ),
    }
    for label, ratio in ratios.items():
        bench.console.print(f"{label}: {ratio:,.2f}.")


@contextlib.contextmanager
def _serve(application: str, folder: Path, **variables: str) -> Iterator[str]:
    """Run an application from `baselines` under uvicorn, and yield its URL."""
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "uvicorn", f"tests.bench.baselines:{application}"]
    command += [f"--app-dir={ROOT}", f"--host={HOST}", f"--port={port}", "--log-level=warning"]
    log_path = folder / f"uvicorn-{port}.log"
    server = processes.spawn(command, os.environ | variables, log_path)
    mark = processes.mark(server.pid)

    def is_listening() -> bool:
        if server.poll() is not None:
            raise SystemExit(f"{application} failed to start:\n{processes.tail(log_path)}")
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    try:
        wait_until(is_listening, f"{application} is not listening on port {port}")
        yield f"http://{HOST}:{port}"
    finally:
        processes.stop([mark])
        server.wait()  # collects the exit status
