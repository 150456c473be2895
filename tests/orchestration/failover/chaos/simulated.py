"""Chaos runs that are built without a cluster."""

from copy import replace
from typing import Any

from orchestration.engines.interface.spec import ClusterSpec
from orchestration.failover.chaos.plan import make_plan
from orchestration.failover.chaos.report import document
from orchestration.failover.chaos.results import ChaosManifest, ChaosRun, Part, Round, summarise
from tests.orchestration.requests import chaos_request

MS = 1_000_000


def lost_leader(number=0, **changes):
    """A fault that hit writes under way, and cost none."""
    defaults: dict[str, Any] = {
        "k": 1,
        "part": 0,
        "fault": "crash",
        "node": "leader",
        "began_ns": 1_000 * MS * number,
        "led_ns": 1_000 * MS * number + 50 * MS,
        "whole_ns": 1_000 * MS * number + 900 * MS,
        "checked": 100,
        "lost": [],
        "survived": 1,
        "vanished": 2,
        "in_flight": 3,
        "recent": 200,
        "outage_ms": 70.0,
        "is_blocked": False,
    }
    return Round(**defaults | changes)


def cluster(**changes):
    """Return the record of a cluster without violations."""
    defaults: dict[str, Any] = {
        "part": 0,
        "k": 1,
        "seed": 1,
        "history": "histories/k1-0.jsonl.gz",
        "operations": 2_000,
        "acknowledged": 1_000,
        "lost_unseen": [],
        "model": "linearizable",
        "verdict": "valid",
        "reason": "",
        "witness": [],
        "reads": 900,
        "stale": None,
        "replicas": "match",
        "unknown": 0,
        "timeline": {"crash": [100.0] * 59},
    }
    return Part(**defaults | changes)


def run_of(rounds, *parts):
    """A run at k=1."""
    plan = make_plan(chaos_request(quorums="1"), fresh_seed=1)
    manifest = ChaosManifest(run="chaos/20261223T120000Z", plan=plan, status="complete")
    manifest.record_lengths = {}  # so fewer faults than planned are no truncation
    return ChaosRun(manifest=manifest, rounds=rounds, parts=list(parts or (cluster(),)))


def changed_plan(plan, **changes):
    """Return the plan with other values for its own fields, or for those of its cluster."""
    of_spec = {name: changes.pop(name) for name in {*changes} & {*ClusterSpec.__slots__}}
    return replace(plan, cluster=replace(plan.cluster, **of_spec), **changes)


def table_of(run, heading):
    (table,) = (table for table in document(run, summarise(run)).tables if table.heading == heading)
    return table
