"""What the servers before and after an outage mean for a drill's result."""

from copy import replace

import pytest

from orchestration.engines.interface.server import Server
from orchestration.failover.drill.records import Sighting, Suspect
from orchestration.failover.drill.results import summarise
from tests.orchestration.failover.drill.scripted import Incident, S, Simulation

OLD = Server(node="5432", incarnation="1", uptime_s=99, interfaces=frozenset({"a"}))
ELSEWHERE = {"interfaces": frozenset({"b"})}


@pytest.mark.parametrize(
    ("changes", "service", "relation"),
    [
        ({}, "", "restarted"),
        ({"interfaces": frozenset({"socket"})}, "", "restarted"),
        ({"node": "5433"}, "", "other_node"),
        ({"uptime_s": 60}, "", "other_node"),
        ({"incarnation": ""}, "", "unknown"),
        ({"node": ""}, "", "unknown"),
        (ELSEWHERE, "", "unknown"),
        ({}, "Amazon RDS", "unknown"),
        ({"uptime_s": 60}, "Amazon RDS", "other_node"),
        (ELSEWHERE, "Amazon RDS", "other_node"),
    ],
)
def test_only_a_known_relation_meets_an_expectation(changes, service, relation, tmp_path):
    simulation = Simulation([Incident()])
    run = simulation.save(tmp_path, revealed={"manager": "rds" if service else ""})
    (truth,) = simulation.truths
    run.add(Sighting(0, truth.old_server, replace(OLD, interfaces=frozenset({"socket"}))))
    run.add(Sighting(S, truth.old_server, OLD))
    new = replace(OLD, incarnation="2", uptime_s=1)
    run.add(Sighting(5 * S, truth.new_server, replace(new, **changes)))

    def passes(expect):
        manifest = replace(run.manifest, plan=replace(run.manifest.plan, expect=expect))
        return summarise(replace(run, manifest=manifest)).verdict == "valid"

    assert summarise(run).outages[0].relation == relation
    assert passes(None)
    assert passes("failover") == (relation == "other_node")
    assert passes("no-failover") == (relation == "restarted")


def test_suspect_counts_until_it_is_cleared(tmp_path):
    run = Simulation([Incident()]).save(tmp_path)
    run.add(Suspect(1, "db3"))
    assert summarise(run).verdict == "unknown"
    run.add(Suspect(1, ""))
    assert summarise(run).verdict == "valid"
