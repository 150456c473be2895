"""Simulated sweeps of k=0 and k=1, with any combination of troubles at each k."""

import tempfile
from functools import cache
from pathlib import Path
from typing import NamedTuple

from hypothesis import strategies as st

from orchestration.latency.records.run import read_run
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
    "undelivered": {"stamp": "generator-bound", "reason": "as planted", "dropped": 1},
    "invalid": {"stamp": "invalid", "reason": "as planted"},
    "overload": SATURATED,
    "full": SATURATED | {"machine": {"busy": 0.99}},
    "backlog": {"open_at_end": 40, "achieved_rate": 0.96 * RATE},
    "stall": {"stall_ms": 2_000.0},
    "behind": parity(status="error", cause="behind"),
    "differs": parity(status="mismatch") | {"stamp": "invalid", "reason_code": "replicas_differ"},
    "own check": {"own_exit_code": 1},
    "unlogged": {"is_log_unchanged": True},
    "failing": {
        "errors": {"http_500": 100},
        "stamp": "invalid",
        "reason_code": "many_errors",
        "reason_values": {"failed": 100, "completed": 1_100, "limit": 0.01},
    },
    "rarely failing": {"errors": {"http_500": 4}},
    "mostly failing": {"errors": {"http_500": 4}},
    "one request fails": {"errors": {"http_500": 4}},
}
# How often a further request succeeds in a trial, whose few errors are all its own.
SUCCESSES_OF_FAILING = {"rarely failing": 20, "mostly failing": 1, "one request fails": 0}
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


def _troubled(row, trouble):
    row |= TROUBLES[trouble]
    if trouble in SUCCESSES_OF_FAILING and row["scenario"] == "shop":
        ok = SUCCESSES_OF_FAILING[trouble]
        histograms = {"response": simulated.histogram_of([5.0] * ok).encode()} if ok else {}
        failing = {"ok": ok, "errors": row["errors"], "histograms": histograms}
        row["operations"] |= {"POST /pay": failing}
    return row


@cache
def run_of(story):
    with tempfile.TemporaryDirectory() as folder:
        return read_run(write(story, Path(folder)))


def write(story, folder, thresholds=()):
    rows = [
        _troubled(_trial(story.workload, k, block), trouble)
        for block in range(3)
        for k, trouble in enumerate((story.at_k0, story.at_k1))
    ]
    manifest = {"scenario": {"workload": "writes", "quorums": [0, 1]}}
    if rows[0]["scenario"] == "shop":
        manifest = simulated_custom.manifest(quorums=[0, 1])
    manifest |= {"followers": 2, "status": story.status, "planned_trials": len(rows)}
    manifest["scenario"] |= {"thresholds": [*thresholds]}
    return simulated.write_run(folder, rows, **manifest)
