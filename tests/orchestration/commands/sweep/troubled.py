"""Simulated sweeps of k=0 and k=1, with any combination of troubles at each k."""

import tempfile
from functools import cache
from pathlib import Path
from typing import NamedTuple

from hypothesis import strategies as st

from orchestration.runs.records import read_run
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.simulated_custom import Request

RATE = 100.0
TASKS = {"rate": RATE, "users": None, "offered_rate": RATE}
TASKS["tasks"] = {"users": 20, "due": {"User": 1_000}}
SHOP = {"GET /products": Request(0, per_trial=900), "POST /cart": Request(5, per_trial=100)}
NO_COMMITS = {name: request._replace(commits=0) for name, request in SHOP.items()}
SATURATED = {
    "stamp": "saturated",
    "reason_code": "backlog",
    "reason_values": {"growth": 200, "open": 200},
    "achieved_rate": 0.8 * RATE,
    "open_at_end": 200,
}


def parity(**replica):
    replicas = [{"url": "http://127.0.0.1:8001", **replica}]
    return {"parity": {"status": replica["status"], "replicas": replicas}}


# What each trouble does to every trial at a k.
TROUBLES = {
    "": {},
    "busy": {"stamp": "machine-bound", "reason": "no free core"},
    "late": {"stamp": "generator-bound", "reason": "as planted"},
    "invalid": {"stamp": "invalid", "reason": "as planted"},
    "overload": SATURATED,
    "full": SATURATED | {"machine": {"busy": 0.99}},
    "backlog": {"open_at_end": 40, "achieved_rate": 0.96 * RATE},
    "stall": {"stall_ms": 2_000.0},
    "behind": parity(status="error", cause="behind"),
    "differs": parity(status="mismatch") | {"stamp": "invalid", "reason_code": "replicas_differ"},
    "unlogged": {"is_log_unchanged": True},
}
WORKLOADS = ("writes", "few writes", "noisy writes", "busy clients", "tasks", "users", "no commits")


class Story(NamedTuple):
    workload: str = "writes"
    at_k0: str = ""
    at_k1: str = ""
    status: str = "complete"


troubles = st.just("") | st.sampled_from([*TROUBLES])
stories = st.builds(
    Story,
    st.sampled_from(WORKLOADS),
    troubles,
    troubles,
    st.sampled_from(["complete", "complete", "complete", "interrupted"]),
)


def _trial(workload, k, block):
    if workload == "few writes":
        return simulated.trial(k, block, n=2, writes=3, delay_ms=(50.0, 60.0))
    if workload == "noisy writes":
        row = simulated.trial(k, block, n=2, delay_ms=(0.0, 0.0), cost_ms=5.0)
        return simulated.scaled(row, (1.0, 2.0, 0.5)[block]) if k else row
    if workload == "busy clients":
        changes = {"rate": None, "users": 8, "cost_ms": 5.0 + k}
        return simulated.trial(k, block, n=2, delay_ms=(0.0, 0.0), **changes)
    if workload == "writes":
        return simulated.trial(k, block, n=2, delay_ms=(50.0, 60.0))
    requests = NO_COMMITS if workload == "no commits" else SHOP
    load = {} if workload == "users" else TASKS | {"achieved_rate": RATE}
    return simulated_custom.trial(k, block, requests, n=2, **load)


@cache
def run_of(story):
    rows = [
        _trial(story.workload, k, block) | TROUBLES[trouble]
        for block in range(3)
        for k, trouble in enumerate((story.at_k0, story.at_k1))
    ]
    manifest = {"scenario": {"workload": "writes", "quorums": [0, 1]}}
    if rows[0]["scenario"] == "shop":
        manifest = simulated_custom.manifest(quorums=[0, 1])
    manifest |= {"followers": 2, "status": story.status, "planned_trials": len(rows)}
    with tempfile.TemporaryDirectory() as folder:
        return read_run(simulated.write_run(Path(folder), rows, **manifest))
