"""Runs sweeps with a fake cluster and a fake load generator."""

import json
from typing import Any
from unittest.mock import patch

import httpx

from orchestration.analysis.links import same_links
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import BURN_IN, Scenario
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.cluster import KvCluster
from orchestration.latency.measuring import benchmark
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.results import QUANTITIES, OperationResult, TrialResult
from tests.orchestration.stand_ins import group_of

LEADER, FOLLOWER = "http://leader", "http://follower"
LINK = {
    "node_id": "follower",
    "epoch": 1,
    "contiguous": 0,
    "max_seq": 0,
    "holes": 0,
    "connected": True,
    "learner": False,
    "detail": "",
}
SCENARIO = Scenario(
    workload="writes",
    cluster=ClusterSpec(
        engine="kv",
        followers=1,
        ack="memory",
        links=same_links(1, (0.0, 10.0)),
        delay_model="independent",
    ),
    quorums=(0, 1),
    trials=2,
    warmup_s=1.0,
    duration_s=10.0,
    rate_per_s=100.0,
    users=None,
    total_requests=None,
    record_count=None,
    seed=1,
    name="writes",
)


class FakeCluster(KvCluster):
    """A leader and a follower behind a transport, which notes what is done to it."""

    def __init__(self):
        control = NodeClient(transport=httpx.MockTransport(self.answer))
        super().__init__(SCENARIO.cluster, ClusterContext(), control)
        self.calls: list[str] = []
        self.quorums: list[int] = []
        self.is_leader_alive = True
        self.durable = {"leader": True, "follower": True}

    @property
    def leader_url(self):
        return LEADER

    @property
    def follower_urls(self):
        return {FOLLOWER: FOLLOWER}

    def start(self):
        self.calls.append("start")

    def stop(self):
        self.calls.append("stop")

    def answer(self, request):
        """What the node at the request's URL says."""
        path = request.url.path
        if not self.is_leader_alive and request.url.host == "leader":
            raise httpx.ConnectError("refused", request=request)
        if path == "/admin/quorum":
            self.quorums.append(json.loads(request.content)["write_quorum"])
        bodies: dict[str, dict[str, Any]] = {
            "/admin/delays": {
                "min_delay_ms": 0.0,
                "max_delay_ms": 10.0,
                "delay_model": "independent",
            },
            "/admin/links": {
                "epoch": 1,
                "last_seq": 0,
                "stable_seq": 0,
                "links": {FOLLOWER: LINK | {"durable": self.durable["follower"]}},
            },
            "/health": {"durable": self.durable["leader"]},
        }
        return httpx.Response(200, json=bodies.get(path, {}))


def good_result():
    """1,000 writes of 1 ms each."""
    histograms = {name: LatencyCounts() for name in QUANTITIES}
    for name, value_ns in zip(QUANTITIES, (1_000_000, 900_000, 100_000, 900_000), strict=True):
        for _ in range(1_000):
            histograms[name].add(value_ns)
    return TrialResult(
        operations={"write": OperationResult(ok=1_000, errors={}, histograms=histograms)},
        offered=1_000,
        dropped=0,
        unfinished=0,
        measured_s=10.0,
        generator_cpu_share=0.1,
        ended_early=False,
        ok_in_window=1_000,
    )


def new_run(tmp_path, scenario=SCENARIO, **more):
    """A run as `begin` creates it, without asking an existing cluster for consent."""
    with patch.object(benchmark, "ask_consent"):
        request = SweepRequest(out=tmp_path)
        return benchmark.begin(request, scenario, **{"planned_trials": 4, **more}).run


def run_sweep(tmp_path, cluster, trial):
    """A sweep whose i-th trial gives ``trial(i)``."""
    run = new_run(tmp_path)
    return carry_on(run, cluster, trial), run.folder


def carry_on(run, cluster, trial, done=(), repeated=()):
    """A sweep that leaves out what is done; its i-th trial after the burn-in gives ``trial(i)``."""
    count = iter(range(100))

    def run_trial(cell, *_):
        return good_result() if cell.attempt == BURN_IN else trial(next(count))

    return Measurement(
        SCENARIO,
        run,
        group_of({SCENARIO.clusters()[0]: cluster}),
        run_trial=run_trial,
        progress=TrialProgress(),
        done=done,
        repeated=repeated,
    ).execute(in_plan_order)


def rows(run):
    path = run.path / "trials.jsonl"
    return (
        [json.loads(line) for line in path.read_text("utf-8").splitlines()] if path.exists() else []
    )
