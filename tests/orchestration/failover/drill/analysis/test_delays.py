"""Failures outside an outage, and restarts, in simulated histories."""

import pytest

from orchestration.failover.drill.records import Start
from orchestration.failover.drill.results import summarise
from tests.orchestration.failover.drill.scripted import Incident, S, Simulation, ns

OLD, NEW = "db1.example:5432", "db2.example:5432"


@pytest.mark.parametrize(
    ("node", "times_s", "at_most_s", "result"),
    [
        (None, range(20, 22), 2, "passed"),
        (None, range(18, 20), 5, "passed"),
        (None, range(10, 20), 13, "unknown"),
        (None, range(40, 51), 12, "unknown"),
        (None, range(30, 90, 10), 2, "passed"),
        (None, range(99, 102), None, "unknown"),
        (OLD, range(20, 31), 10, "unknown"),
        (OLD, range(20, 81), None, "unknown"),
    ],
)
def test_failures_beside_working_writes_widen_the_downtime(
    node, times_s, at_most_s, result, tmp_path
):
    """The outage lasts from 20 s to 22 s, and the drill for 102 s."""
    simulation = Simulation([Incident(steady_s=80)], warmup_s=20)
    for at_s in times_s:
        simulation._add(at_s * S, "failed", node, symptom="read_only")
    simulation.writes.sort()
    (test,) = summarise(simulation.save(tmp_path, require="downtime<6s")).requirements
    assert (test.at_most and round(test.at_most / 1_000), test.result) == (at_most_s, result)


@pytest.mark.parametrize("outcome", ["ok", "failed", "unknown"])
@pytest.mark.parametrize(("duration_s", "delays_s"), [(0.9, []), (47, [47])])
def test_duration_decides_whether_a_write_hung(outcome, duration_s, delays_s, tmp_path):
    simulation = Simulation([Incident(steady_s=80)], warmup_s=20)
    symptom = None if outcome == "ok" else "refused"
    simulation._add(20 * S - 1, outcome, OLD, symptom=symptom, end_ns=ns(20 + duration_s))
    simulation.writes.sort()
    summary = summarise(simulation.save(tmp_path))
    assert [round(delay.duration_s) for delay in summary.delays] == delays_s


@pytest.mark.parametrize(
    ("address", "start_s", "failovers"), [("same", 4, 0), ("same", -9, 1), ("other", 4, 1)]
)
def test_restart_has_the_same_address_and_began_in_the_outage(
    address, start_s, failovers, tmp_path
):
    run = Simulation([Incident()]).save(tmp_path)
    run.add(Start(OLD, "same", -60 * S))
    run.add(Start(NEW, address, start_s * S))
    summary = summarise(run)
    assert (summary.failovers, summary.outages[0].new_server) == (failovers, NEW * failovers)


@pytest.mark.parametrize(("outcome", "delays"), [("ok", 0), ("unknown", 1)])
def test_slow_login_after_an_outage_is_no_hung_connection(outcome, delays, tmp_path):
    simulation = Simulation([Incident(steady_s=80)], warmup_s=20)
    symptom = None if outcome == "ok" else "refused"
    simulation._add(ns(23.98), outcome, NEW, symptom=symptom, end_ns=ns(25.41), is_fresh=True)
    simulation.writes.sort()
    assert len(summarise(simulation.save(tmp_path)).delays) == delays
