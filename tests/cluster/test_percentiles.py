"""On real runs with and without stalls, each percentile is within 1% of an independent log's.

This holds for a built-in workload, an HttpUser on two processes, and pgbench.
"""

import json
import os
from typing import NamedTuple

import numpy as np
import pytest

from orchestration.engines.interface.registry import find
from orchestration.workload.pgbench import find_pgbench
from tests.cluster.tool import assert_told, rows_of, run_folder
from tests.cluster.witnesses import Locustfile, Pgbench, Proxy, Stall

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

LEVELS = {"p50": 50, "p95": 95, "p99": 99}
SHORTEST_STALL_S = 0.25


class Plan(NamedTuple):
    """A sweep's trials, and the stalls by the number of their trial.

    The trials must have 1,000 requests in all, or no p99 is shown.
    """

    trials: int
    duration_s: float
    stalls: dict[int, Stall]


def sweep(tool, out, plan, *options, **environment):
    """Returns what the command printed after its progress."""
    done = tool.run(
        *("sweep", "--k=1", "--warmup=0", "--no-locust-html", "--out", out, *options),
        *(f"--trials={plan.trials}", f"--duration={plan.duration_s}"),
        **environment,
    )
    assert len(rows_of(out)) == plan.trials, done.stderr
    assert_told(done.returncode, out)
    return " ".join(done.stdout.split())


def percentile_ms(log, level):
    """The latency at the nearest rank. Interpolation would invent values at the edge of a stall.

    NumPy rounds half a rank to an even one, and HdrHistogram rounds it up.
    """
    latencies_ms = [request.latency_ms for request in log]
    return np.percentile(latencies_ms, level + 1e-9, method="closest_observation")


def assert_percentiles(out, plan, logs):
    summary = json.loads((run_folder(out) / "summary.json").read_text("utf-8"))
    (configuration,) = summary["cells"]
    assert [row["samples"] for row in rows_of(out)] == [len(log) for log in logs]
    requests = [request for log in logs for request in log]
    true_ms = {name: percentile_ms(requests, level) for name, level in LEVELS.items()}
    # On a busy machine a figure is marked and missing from response_ms, but it is still shown.
    shown_ms = {name: configuration["shown_ms"][name]["value"] for name in LEVELS}
    assert shown_ms == pytest.approx(true_ms, rel=0.01)
    for name in LEVELS:
        assert configuration["response_ms"].get(name) in {None, shown_ms[name]}
    if plan.stalls:  # otherwise an average of the trials' percentiles could pass too
        assert np.mean([percentile_ms(log, 99) for log in logs]) < 0.8 * true_ms["p99"]


def has_silence(log):
    return np.diff(sorted(request.end_s for request in log)).max() > 0.8 * SHORTEST_STALL_S


def assert_stalls(out, plan, printed, silent_trials):
    """A busy machine can cause a stall of its own, but then the trial's log has a silence."""
    rows = rows_of(out)
    stalled = {trial for trial, row in enumerate(rows) if row.get("stall_ms")}
    assert set(plan.stalls) <= stalled <= silent_trials
    for trial, stall in plan.stalls.items():
        assert rows[trial]["stall_ms"] > 0.5 * 1_000 * stall.length_s
        assert rows[trial]["stamp"] != "saturated", rows[trial]["reason"]
    assert not plan.stalls.keys() & {row["block"] for row in rows_of(out, "set_aside.jsonl")}
    if stalled:
        assert "Responses stalled at k=1" in printed
        assert f"in {len(stalled)} of {plan.trials} trials" in printed
    else:
        assert "stalled" not in printed


def silent_among(logs):
    return {trial for trial, log in enumerate(logs) if has_silence(log)}


def leader_url_with_link(make_cluster, min_delay_ms, max_delay_ms):
    cluster = make_cluster(1, 1)
    cluster.wait_connected()
    cluster.admin("delays", min_delay_ms=min_delay_ms, max_delay_ms=max_delay_ms).raise_for_status()
    return cluster.leader.url


def with_and_without_stalls(steady, stalled):
    assert any(
        stall.start_s < stalled.duration_s < stall.end_s for stall in stalled.stalls.values()
    )
    return pytest.mark.parametrize("plan", [steady, stalled], ids=["steady", "stalled"])


@pytest.mark.alone  # the proxy cannot see how long a response waits for the load generator
@with_and_without_stalls(Plan(2, 6, {}), Plan(3, 4, {1: Stall(3.2, 3.2)}))
def test_built_in_workload(tool, tmp_path, make_cluster, plan):
    out, rate_per_s = tmp_path / "out", 85
    # Over so long a link, 1% is more than the time for which a process usually waits for a core.
    proxy = Proxy(leader_url_with_link(make_cluster, 600, 1_000), out, plan.stalls)
    with proxy.running() as url:
        printed = sweep(tool, out, plan, "--attach", url, "--yes", f"--rate={rate_per_s}")
    logs = [proxy.log(trial, rate_per_s) for trial in range(plan.trials)]
    assert_percentiles(out, plan, logs)
    assert_stalls(out, plan, printed, silent_among(logs))


@pytest.mark.alone  # on a busy machine, the sweep and the witness can disagree on a brief silence
@with_and_without_stalls(Plan(2, 5, {}), Plan(4, 3, {0: Stall(0.6, 1.2), 2: Stall(1.7, 2.5)}))
def test_http_user_on_two_processes(tool, tmp_path, make_cluster, plan):
    out = tmp_path / "out"
    proxy = Proxy(leader_url_with_link(make_cluster, 150, 300), out, plan.stalls)
    locustfile = Locustfile(tmp_path, out, sending_s=plan.duration_s - 0.5)
    load = ("-f", locustfile.path, "--users=50", "--processes=2")
    with proxy.running() as url:
        printed = sweep(tool, out, plan, "--attach", url, "--yes", *load)
    pairs = [locustfile.logs_of_processes(trial) for trial in range(plan.trials)]
    assert_percentiles(out, plan, [first + second for first, second in pairs])
    silent_trials = {trial for trial, pair in enumerate(pairs) if silent_among(pair)}
    assert_stalls(out, plan, printed, silent_trials)


@pytest.mark.alone  # on a busy machine, the sweep and the witness can disagree on a brief silence
@with_and_without_stalls(Plan(2, 3.75, {}), Plan(3, 2.5, {0: Stall(0.9, 1.3), 2: Stall(2.2, 2.5)}))
def test_pgbench(tool, tmp_path, require_server, plan):
    require_server("postgres")
    out = tmp_path / "out"
    program, _ = find_pgbench(find("postgres"))
    pgbench = Pgbench(program, tmp_path, out, plan.stalls)
    # pgbench never sends what still waits for a client when its time is up. But logins take time.
    clients = 64 if plan.stalls else 16
    printed = sweep(
        *(tool, out, plan, "--engine=postgres", "--followers=1", "--delay=10:30", "--rate=160"),
        *("--pgbench", pgbench.script, "--init", pgbench.schema),
        f"--pgbench-options=--client={clients}",
        PATH=f"{pgbench.folder}{os.pathsep}{os.environ['PATH']}",
    )
    logs = [pgbench.log(trial, row["measured_s"]) for trial, row in enumerate(rows_of(out))]
    assert_percentiles(out, plan, logs)
    assert_stalls(out, plan, printed, silent_among(logs))
