"""The files of simulated rehearsals."""

import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

import msgspec

from orchestration.cli.drill_options import _parse_requirements
from orchestration.config.rehearsal import WRITE_QUANTITIES
from orchestration.failover.rehearsal import records
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application

FOREVER_S = 1_000


class Behavior(NamedTuple):
    """What happens around a failover of 5 s."""

    down_s: float = 5
    new: int = 4
    lingering: int = 0
    stranded: int = 0
    kept: int = 0
    exit_code: int | None = None
    lost_s: float = 0
    before: int = 4
    record: Mapping = MappingProxyType({})


STUCK = Behavior(FOREVER_S, stranded=4)


def storing(lost=0, duplicates=0, obstacle=None, *, is_interrupted=True, found=(), **behavior):
    writes = {"request": "POST /orders", "acknowledged": 200, "met_fault": 9, "obstacle": obstacle}
    if not obstacle:
        writes |= {"lost": lost, "duplicates": duplicates, "tables": ["orders"]}
        writes["lost_values"] = ["first"] * lost
        writes["duplicated_values"] = ["second"] * (duplicates or 0)
        writes |= {"stored_in": ["orders"], **dict(found)}
    interrupted = {"POST /orders": {"commits": 1 if is_interrupted else 2, "values": ["third"]}}
    return Behavior(record={"writes": [writes], "interrupted_commits": interrupted}, **behavior)


def save(folder, behaviors, require=""):
    """Store a rehearsal. A fault without a behavior was not tested."""
    for fault, behavior in behaviors.items():
        if behavior is None:
            continue
        incident = Incident(phases=(("refused", 5),), steady_s=25, lost_s=behavior.lost_s)
        simulation = Simulation([incident], rate=10, warmup_s=5)
        of_drill = "" if require.startswith(WRITE_QUANTITIES) else require
        drill = simulation.save(records.folder_of(folder, fault), require=of_drill)
        add_application(drill, {"POST /orders": (5, 5 + behavior.down_s)})
        (drill.folder / "manifest.json").unlink()
        record = {
            "drill": drill.manifest,
            "connections": {"during": 4, **behavior._replace(record=None)._asdict()},
            "app_exit_code": behavior.exit_code,
            **behavior.record,
        }
        (drill.folder / records.FAULT_FILE).write_bytes(msgspec.json.encode(record))
    manifest = {
        "kind": "rehearsal",
        "run": f"rehearsal/{folder.name}",
        "command": ["quorumeter", "drill"],
        "started_at": "2025-06-01T10:02:00Z",
        "status": "complete",
        "clusters": [{"engine": "postgres", "followers": 2}],
        "plan": {
            "app": "./serve",
            "workload": {"kind": "locust", "path": "users.py"},
            "k": 1,
            "faults": [*behaviors],
            "users": 10,
            "spawn_rate": None,
            "rate_per_s": 10,
            "settle_s": 10,
            "timeout_s": 25,
            "requirements": msgspec.to_builtins(_parse_requirements(require, ""))
            if require
            else [],
        },
    }
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "manifest.json").write_text(json.dumps(manifest))
    return folder
