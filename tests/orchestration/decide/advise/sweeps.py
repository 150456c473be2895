"""Simulated sweeps: of an application at a fixed rate, and of any engine's existing cluster."""

import json

import msgspec

from orchestration.engines.interface.spec import Attached, ClusterSpec
from tests.orchestration.decide.advise.folders import URL
from tests.orchestration.report import simulated, simulated_custom

BACKLOG = {
    "stamp": "saturated",
    "reason_code": "backlog",
    "reason_values": {"growth": 60, "open": 70},
}
FASTEST_MS = {"GET /products": 0, "POST /cart": 4, "POST /checkout": 20}


def scheduled(reports, rate, behind=(), custom=simulated_custom.LOCUSTFILE):
    """Three trials of k=0 to 2, in which each task sends two requests."""
    row = {"rate": rate, "users": None, "offered_rate": 2 * rate, "achieved_rate": 2 * rate}
    row["tasks"] = {"users": 20, "due": {"Customer": 1_050}}
    name = reports.sweep(custom, url="", row=row)
    path = reports.root / name / "trials.jsonl"
    trials = [json.loads(line) for line in path.read_text().splitlines()]
    for trial in trials:
        trial["fastest_ms"] = {request: 3 + trial["k"] * ms for request, ms in FASTEST_MS.items()}
        trial.update(dict(behind).get(trial["k"], {}))
    path.write_text("".join(f"{json.dumps(trial)}\n" for trial in trials))
    return name


def attached(revealed, quorums=(0,), engine="postgres", ack="fsync", names=()):
    followers = 1 if revealed.get("manager") == "azure" else 2
    spec = ClusterSpec(engine=engine, followers=followers, location=Attached(URL))
    return {
        "engine": engine,
        "followers": spec.followers,
        "ack": ack,
        "follower_names": names,
        "clusters": [msgspec.to_builtins(spec)],
        "scenario": {"workload": "writes", "quorums": quorums},
        "revealed": revealed,
    }


def sweep(root, revealed, quorums=(0,), name="sweep/01", **cluster):
    manifest = attached(revealed, quorums, **cluster)
    rows = [row | {"ack": manifest["ack"]} for row in simulated.sweep(quorums, n=2)]
    return simulated.write_run(root / name, rows, run=name, planned_trials=len(rows), **manifest)
