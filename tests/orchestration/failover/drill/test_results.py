"""The summary of a drill agrees with the script that the simulated database followed."""

import re
import subprocess
import sys
from collections import Counter
from copy import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from orchestration.failover.drill.records import Check
from orchestration.failover.drill.results import summarise
from orchestration.failover.drill.sentences import measured_value
from orchestration.failover.drill.verdict import conclude
from tests.orchestration.failover.drill.scripted import (
    ERRORS,
    LATENCY_NS,
    SUSPENDED,
    Incident,
    S,
    Simulation,
    ranges,
)

CRASH = Incident()
LOSS = Incident(lost_s=0.5)
DEAD = Incident((("refused", 40.0),), "none")
READS = {"writes": 100, "stale": 31, "visible_ms": {0: 69, 12: 20, 42: 10, 900: 1}}


@pytest.fixture
def summary_of(tmp_path):
    return lambda *incidents, **options: summarise(Simulation(incidents).save(tmp_path, **options))


@st.composite
def scripts(draw):
    """Scripts in which every loss has only one possible cause."""
    phase = st.tuples(st.sampled_from([*ERRORS, SUSPENDED]), st.sampled_from([0.6, 1.5, 4.0]))
    successors = draw(st.lists(st.sampled_from(["new", "same", "previous"]), max_size=5))
    incidents, has_previous = [], False
    for index, wanted in enumerate(successors):
        successor = "new" if wanted == "previous" and not has_previous else wanted
        has_previous |= successor == "new"
        following = successors[index + 1 :]
        phases = tuple(draw(st.lists(phase, max_size=3)))
        if successor == "same":
            phases = (("refused", 0.6), *phases, ("read_only", 0.6))
        is_brief = successor == "new" and following[:1] == ["new"] and draw(st.booleans())
        can_be_late = phases and successor == "new" and "previous" not in following
        reach_s = 5.0 if not incidents or incidents[-1].is_checked else 0.2
        incidents.append(
            Incident(
                phases,
                successor,
                lost_s=draw(st.sampled_from([0.0, 0.1, reach_s])),
                delayed_s=draw(st.sampled_from([0.0, 1.0])) if not is_brief else 0.0,
                split_brain_s=draw(st.sampled_from([0.0, 2.5])) if successor != "same" else 0.0,
                late_s=draw(st.sampled_from([0.0, 0.2, 4.5])) if can_be_late else 0.0,
                steady_s=0.4 if is_brief else 4.0,
                is_checked=not is_brief,
            )
        )
    if incidents:  # long enough for all late responses
        incidents[-1] = replace(incidents[-1], steady_s=6.0)
    return incidents


@pytest.mark.extended
@settings(
    max_examples=4 * settings.default.max_examples,
    suppress_health_check=[*HealthCheck],
)
@given(scripts(), st.sampled_from([5, 20]), st.booleans())
def test_summary_follows_the_script(tmp_path, script, rate, is_final):
    simulation = Simulation(script, rate=rate)
    run = simulation.save(tmp_path, is_final=is_final, require="lost=0 and rpo=0")
    summary = summarise(run)
    resolution_s = 1 / rate + 0.1 + LATENCY_NS / S
    assert len(summary.outages) == len(script)
    for outage, truth in zip(summary.outages, simulation.truths, strict=True):
        incident, parts_s = truth.incident, Counter()
        for symptom, length_s in incident.phases:
            parts_s[symptom] += length_s
        assert (outage.old_server, outage.new_server) == (truth.old_server, truth.new_server)
        assert -0.01 <= outage.downtime_s - parts_s.total() <= resolution_s
        assert outage.split_brain_s == pytest.approx(incident.split_brain_s, abs=resolution_s)
        assert sum(outage.seconds_by_symptom.values()) == pytest.approx(
            outage.downtime_s, abs=0.004
        )
        if SUSPENDED not in parts_s:
            for symptom in ERRORS:
                measured_s = outage.seconds_by_symptom.get(symptom, 0)
                assert measured_s == pytest.approx(parts_s[symptom], abs=resolution_s + 0.2)
        assert (outage.unknown, outage.committed) == (truth.unknown, truth.committed)
        if is_final:
            assert outage.lost == len(truth.lost)
    if is_final:
        assert summary.lost == sum(len(truth.lost) for truth in simulation.truths)
        assert not summary.unattributed
    assert summary.acknowledged == len(simulation.acknowledged)
    is_proven = is_final and bool(script) and not summary.lost
    assert ("none" in summary.sentence) == (summary.result == "passed") == is_proven
    has_other_harm = summary.reappeared or any(incident.split_brain_s for incident in script)
    assert (conclude(summary)[0] == 0) == (is_proven and not has_other_harm)


def test_write_that_survives_one_failover_is_lost_by_the_next(summary_of):
    first, second = summary_of(CRASH, Incident(lost_s=6.0)).outages
    assert (first.lost, second.lost) == (0, 20 + 61)
    assert second.lost_span_s == pytest.approx(5.95)


def test_loss_in_a_restart_is_not_blamed_on_a_later_failover(summary_of):
    summary = summary_of(replace(LOSS, successor="same"), CRASH, CRASH)
    assert [outage.lost for outage in summary.outages] == [10, 0, 0]
    assert summary.losing_share_at_most is None


def test_writes_that_reappear_are_counted_but_not_lost(summary_of):
    summary = summary_of(Incident(delayed_s=1.0))
    assert (summary.reappeared, summary.lost, summary.verdict) == (20, 0, "violated")


@pytest.mark.parametrize(
    ("require", "verdict"),
    [
        ("lost<=29", "violated"),
        ("lost<=30", "valid"),
        ("rpo<900ms", "violated"),
        ("rpo<2s", "valid"),
    ],
)
def test_limit_on_loss_must_cover_the_writes_that_reappeared(summary_of, require, verdict):
    summary = summary_of(Incident(lost_s=0.5, delayed_s=1.5), require=require)
    assert (summary.reappeared, summary.lost, summary.verdict) == (20, 10, verdict)


def test_write_on_its_way_to_a_peer_has_not_gone_missing(tmp_path):
    """As in Galera, where a check can read another member than the one that acknowledged."""
    simulation = Simulation([Incident(steady_s=6.0)])
    shared = simulation._add(6 * S, "ok", simulation.truths[0].old_server)
    simulation.writes.sort()
    (check_ns,) = simulation.check_times
    newest = [write for write in simulation.acknowledged if write.end_ns <= check_ns][-1]
    simulation.missing[newest.key] = check_ns, check_ns + 1
    history = [line | {"found": shared.key} for line in simulation.history()]
    simulation.history = lambda: history
    summary = summarise(simulation.save(tmp_path))
    assert (summary.reappeared, summary.verdict) == (0, "valid")


def test_stall_right_after_a_failover_belongs_to_it(summary_of):
    stall = Incident((("timed_out", 1.5),), "same")
    summary = summary_of(Incident(steady_s=1.0, is_checked=False), stall, Incident(lost_s=5.0))
    assert [round(outage.downtime_s, 1) for outage in summary.outages] == [3.6, 2.0]
    assert [outage.lost for outage in summary.outages] == [0, 10 + 61]


@pytest.mark.parametrize("phase", [("timed_out", 0.8), ("refused", 0.2), (SUSPENDED, 60.0)])
def test_short_stall_or_suspended_drill_is_no_outage(summary_of, phase):
    assert not summary_of(Incident((phase,), "same")).outages


@pytest.mark.parametrize("then", [(), (CRASH,)])
def test_brief_return_to_the_first_server_is_a_failover_and_no_split_brain(summary_of, then):
    summary = summary_of(CRASH, Incident((), "previous", steady_s=0.4, is_checked=False), *then)
    assert summary.failovers == 2 + len(then)
    assert not any(outage.split_brain_s for outage in summary.outages)


def test_stray_connection_to_the_old_server_is_a_split_brain_and_no_failback(tmp_path):
    simulation = Simulation([Incident(steady_s=10.0), CRASH])
    simulation._add(7 * S, "ok", simulation.truths[0].old_server, is_fresh=True)
    simulation.writes.sort()
    summary = summarise(simulation.save(tmp_path))
    assert [outage.split_brain_s for outage in summary.outages] == [2.0, 0.0]


def test_stall_after_a_stray_connection_to_the_old_server_is_no_failback(tmp_path):
    stall = Incident((("timed_out", 1.1),), "same")
    simulation = Simulation([Incident(steady_s=5.0), stall])
    simulation._add(19 * S // 2, "ok", simulation.truths[0].old_server, is_fresh=True)
    simulation.writes.sort()
    summary = summarise(simulation.save(tmp_path))
    assert summary.failovers == 1
    assert [outage.split_brain_s for outage in summary.outages] == [4.5, 0.0]
    assert summary.outages[1].downtime_s == pytest.approx(1.15)


@pytest.mark.parametrize(
    ("incidents", "require", "result", "measured"),
    [
        ([Incident(lost_s=1.9)], "rpo<100ms", "unknown", "0.00 s to 2.00 s"),
        ([Incident(lost_s=1.9)], "rpo<3s", "passed", "0.00 s to 2.00 s"),
        ([Incident(lost_s=2.9)], "rpo<1s", "breached", "1.00 s to 3.00 s"),
        # The replica may lack everything since long before the drill.
        ([Incident(lost_s=600.0)], "rpo<1m", "unknown", "at least 2.00 s"),
        # The old server may have gone on after the drill had left it.
        ([Incident(split_brain_s=60.0)], "rpo<5m", "unknown", "at least 59.0 s"),
        ([Incident(((SUSPENDED, 60.0),), lost_s=1.9)], "rpo<1m", "unknown", "0.00 s to 63.0 s"),
    ],
)
def test_rpo_is_only_known_within_bounds(tmp_path, incidents, require, result, measured):
    summary = summarise(Simulation(incidents, rate=1).save(tmp_path, require=require))
    assert summary.result == result
    assert measured_value(summary.requirements[0], summary) == measured
    assert ("spanning at least" in summary.sentence) == ("at least" in measured)


def test_rpo_can_reach_back_to_the_last_write_that_survived(tmp_path):
    simulation = Simulation([LOSS])
    simulation.writes = [write for write in simulation.writes if not 1.8 < write.end_ns / S < 2.5]
    assert summarise(simulation.save(tmp_path, require="rpo<1s")).result == "unknown"


def check_old_server(run, simulation, **fields):
    """Add a final check that finds the writes of the first server, and only those."""
    server = simulation.truths[0].old_server
    lost = ranges(write.key for write in simulation.acknowledged if write.node != server)
    at_ns = simulation.writes[-1].end_ns
    run.add(Check(at_ns=at_ns, server=server, lost=lost, committed=[], is_final=True, **fields))
    return summarise(run)


@pytest.mark.parametrize(
    ("require", "exit_code"), [("lost<=999", 2), ("rpo<1m", 2), ("lost<=5", 1)]
)
def test_final_check_on_a_replaced_server_does_not_count(tmp_path, require, exit_code):
    simulation = Simulation([Incident(split_brain_s=1.0)])
    run = simulation.save(tmp_path, is_final=False, require=require)
    summary = check_old_server(run, simulation)
    assert (conclude(summary)[0], summary.is_verified, summary.lost) == (exit_code, False, 20)
    assert summary.doubts == ["the final check read a server that had been replaced"]
    assert "(RPO): unknown" in summary.sentence


@pytest.mark.parametrize(
    ("then", "is_deferred"),
    [((), True), ((DEAD,), False), ((replace(CRASH, successor="previous"),), False)],
)
def test_final_check_counts_if_the_old_server_can_be_the_leader_again(tmp_path, then, is_deferred):
    simulation = Simulation([CRASH, *then])
    run = simulation.save(tmp_path, is_final=False)
    summary = check_old_server(run, simulation, is_deferred=is_deferred)
    assert (summary.is_verified, summary.lost) == (True, 61)


def test_loss_without_a_final_check_is_not_called_a_lower_bound(summary_of):
    summary = summary_of(LOSS, is_final=False, require="lost=0")
    assert "at least" not in summary.sentence
    assert "unknown (10 of 121" in summary.sentence
    assert measured_value(summary.requirements[0], summary) == "10 so far"
    assert conclude(summary) == (
        1,
        "A check during the drill did not find 10 acknowledged writes, spanning 0.45 s.",
    )


def test_server_that_only_responds_late_is_not_taken_for_the_leader(tmp_path):
    simulation = Simulation([CRASH])
    late = simulation._add(4 * S, "ok", "frozen", is_fresh=True, end_ns=6 * S)
    simulation.missing[late.key] = 0, float("inf")
    simulation.writes.sort()
    assert [outage.lost for outage in summarise(simulation.save(tmp_path)).outages] == [1]


def test_writes_far_from_any_outage_belong_to_none(tmp_path):
    simulation = Simulation([Incident(steady_s=20.0)])
    simulation.missing[simulation.writes[-1].key] = 0, float("inf")
    simulation._add(20 * S, "unknown", simulation.server, symptom="refused")
    simulation.writes.sort()
    summary = summarise(simulation.save(tmp_path, require="rpo<1s"))
    assert (summary.unknown, summary.outages[0].unknown) == (3, 2)
    assert (summary.unattributed, summary.result, summary.verdict) == (1, "unknown", "unknown")


def test_bound_is_that_of_clopper_and_pearson(summary_of):
    assert summary_of(*[CRASH] * 5).losing_share_at_most == pytest.approx(1 - 0.05 ** (1 / 5))
    assert summary_of(CRASH, CRASH, is_final=False).losing_share_at_most is None


@pytest.mark.parametrize(
    ("incidents", "options", "exit_code", "result"),
    [
        ([CRASH], {}, 0, None),
        ([LOSS], {}, 1, None),
        ([LOSS], {"is_final": False, "status": "failed"}, 1, None),
        ([], {}, 2, None),
        ([DEAD], {}, 2, None),
        ([CRASH], {"is_final": False}, 2, None),
        ([CRASH], {"status": "failed"}, 2, None),
        ([CRASH], {"status": "running"}, 2, None),
        ([CRASH], {"require": "downtime<3s and lost=0"}, 0, "passed"),
        ([CRASH], {"require": "downtime<2s and lost=0"}, 99, "breached"),
        ([], {"require": "downtime<3s"}, 2, "unknown"),
        ([DEAD], {"require": "downtime<30s"}, 99, "breached"),
        ([DEAD], {"require": "downtime<60s"}, 2, "unknown"),
        ([Incident(((SUSPENDED, 60.0),))], {"require": "downtime<30s"}, 2, "unknown"),
        ([Incident(((SUSPENDED, 60.0),))], {"require": "downtime<90s"}, 0, "passed"),
        ([CRASH, Incident(((SUSPENDED, 60.0),), "same")], {"require": "downtime<9s"}, 2, "unknown"),
        ([LOSS], {"require": "downtime<1s"}, 1, "breached"),
        ([LOSS], {"require": "downtime<3s"}, 1, "passed"),
        ([LOSS], {"require": "lost<=10"}, 0, "passed"),
        ([LOSS], {"require": "lost<10"}, 1, "breached"),
        ([LOSS], {"require": "lost<=10", "is_final": False}, 2, "unknown"),
        ([LOSS], {"require": "lost<=10 and downtime<1s"}, 99, "breached"),
        ([LOSS], {"require": "rpo<1s"}, 0, "passed"),
        ([LOSS], {"require": "rpo<400ms and lost<99"}, 1, "breached"),
        ([Incident(lost_s=0.05)], {"require": "rpo=0"}, 1, "breached"),
        ([], {"reads": READS}, 0, None),
        ([], {"reads": READS, "trigger": "true"}, 2, None),
        ([], {"reads": READS, "require": "lost=0"}, 2, "unknown"),
        ([], {"reads": {}, "require": "stale<1%"}, 2, "unknown"),
        ([], {"reads": READS, "require": "stale<=31% and visible<=42ms"}, 0, "passed"),
        ([], {"reads": READS, "require": "stale<31%"}, 99, "breached"),
        ([], {"reads": READS, "require": "visible<42ms"}, 99, "breached"),
        ([], {"reads": READS | {"never_visible": 9}, "require": "visible<1s"}, 99, "breached"),
        ([], {"reads": READS | {"never_visible": 9}, "require": "visible<90s"}, 2, "unknown"),
        ([], {"reads": {"writes": 1, "stale": 1}, "require": "visible<1s"}, 2, "unknown"),
    ],
)
def test_exit_code_and_requirements(summary_of, incidents, options, exit_code, result):
    summary = summary_of(*incidents, **options)
    code, reason = conclude(summary)
    assert (code, summary.result, bool(reason)) == (exit_code, result, bool(exit_code))


@pytest.mark.parametrize(
    ("reads", "numbers"),
    [
        (READS, [31, 100, 31, 0, 42]),
        ({"writes": 50, "visible_ms": {1: 50}, "never_visible": 2}, [0, 50, 1, 2]),
        ({"writes": 900, "stale": 1, "visible_ms": {2: 899, 5: 1}}, [1, 900, 2, 2]),
        ({"writes": 9, "stale": 9, "never_visible": 8, "errors": 4}, [9, 9, 100, 8, 4]),
    ],
)
def test_numbers_on_reads(summary_of, reads, numbers):
    assert [*map(float, re.findall(r"\b\d[\d.]*", summary_of(reads=reads).sentence))] == numbers


@pytest.mark.extended
def test_memory_does_not_grow_with_the_number_of_writes(tmp_path):
    program = (sys.executable, "-m", "tests.orchestration.failover.drill.peak_memory")
    output = subprocess.check_output([*program, str(tmp_path), "59", "239"], text=True)
    short_bytes, long_bytes = map(int, output.split())
    assert long_bytes - short_bytes < 40 * (239 - 59)
