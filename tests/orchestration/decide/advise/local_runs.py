"""Simulated sweeps and chaos runs of a local cluster, and the advice on them."""

import tempfile
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.failover.chaos.results import PARTS_FILE, ROUNDS_FILE, append, summarise
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.failover.chaos.simulated import changed_plan, cluster, lost_leader, run_of
from tests.orchestration.report.simulated import sweep, write_run


@cache
def measured(followers=5):
    """A sweep of k = 0 to 3 as its folder has it."""
    with tempfile.TemporaryDirectory() as folder:
        rows = sweep(range(4), n=followers)
        return read_run(write_run(Path(folder), rows, followers=followers))


def losses(faults, *, losing_at_0=True, **plan):
    return summarise(run_with_losses(faults, losing_at_0=losing_at_0, **plan))


def run_with_losses(faults, *, losing_at_0=True, **plan):
    """A chaos run at k = 0 to 3, in which only k = 0 loses writes."""
    rounds, parts = [], []
    for k in range(4):
        lost = ["once-a-1"] * 5 if losing_at_0 and k == 0 else []
        rounds += [lost_leader(number, k=k, part=k, lost=lost) for number in range(faults)]
        parts.append(cluster(k=k, part=k))
    run = run_of(rounds, *parts)
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(0, 1, 2, 3), **plan)
    return run


KNOWN: dict[str, Any] = {"failures_per_year": 2.0, "writes_per_s": None, "requirements": ()}


def advice(require="", faults=60, **known):
    """Return the advice for a sweep and such a chaos run."""
    conditions = Conditions(
        failures_per_year=known.get("failures_per_year", 2.0),
        writes_per_s=known.get("writes_per_s"),
        requirements=parse(require, "--require") if require else (),
    )
    return advise([measured()], [losses(faults)], conditions)


def write_losses(folder, count=1, **plan):
    """A run at k=1 that lost nothing, as its folder has it."""
    folder.mkdir(parents=True)
    faults = run_of([lost_leader(number) for number in range(count)])
    faults.manifest.run = folder.name
    faults.manifest.plan = changed_plan(faults.manifest.plan, **plan)
    manifest = faults.manifest.as_dict()
    (folder / "manifest.json").write_bytes(msgspec.json.encode(manifest))
    for round_ in faults.rounds:
        append(folder / ROUNDS_FILE, round_)
    append(folder / PARTS_FILE, faults.parts[0])
