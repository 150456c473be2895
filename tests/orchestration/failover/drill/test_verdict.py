"""What a drill concludes from its counts and times."""

from copy import replace

import pytest

from orchestration.config.custom_workload import CustomWorkload
from orchestration.engines.interface.revealed import Revealed
from orchestration.failover.drill.records import Setting
from orchestration.failover.drill.results import summarise
from orchestration.failover.drill.sentences import headline, warnings
from orchestration.failover.drill.summary import ApplicationResult
from orchestration.failover.drill.verdict import conclude, downtime_at_most_s, judge
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application, ns

RECOVERED = ApplicationResult(
    downtime_s=30.0, downtime_at_least_s=30.0, downtime_at_most_s=30.0, is_recovered=True, errors=5
)


def judged(folder, require="", *, pause_s=0.0, status="complete", **changes):
    run = Simulation([Incident()]).save(folder, require=require, status=status)
    application = replace(RECOVERED, **changes)
    summary = replace(summarise(run), application=application, longest_pause_s=pause_s)
    judge(summary, run.manifest.plan)
    return summary


@pytest.mark.parametrize(
    ("require", "changes", "result"),
    [
        ("app_errors<=5", {}, "passed"),
        ("app_errors<5", {}, "breached"),
        ("app_errors<=5", {"ignored_errors": 1}, "unknown"),
        ("app_errors<=6", {"ignored_errors": 1}, "passed"),
        ("app_errors<=99", {"downtime_at_most_s": None}, "unknown"),
        ("app_errors<5", {"downtime_at_most_s": None}, "breached"),
        ("app_downtime<=30s", {}, "passed"),
        ("app_downtime<30s", {}, "breached"),
        ("app_downtime<=30s", {"downtime_at_most_s": 31.0}, "unknown"),
        ("app_downtime<=99s", {"downtime_at_most_s": None}, "unknown"),
        ("app_downtime<29s", {"pause_s": 1.0}, "breached"),
        ("app_downtime<=29s", {"pause_s": 1.0}, "unknown"),
        ("app_downtime<1s", {"pause_s": 40.0}, "unknown"),
    ],
)
def test_requirement_is_decided_only_if_all_possible_values_agree(
    tmp_path, require, changes, result
):
    assert judged(tmp_path, require, **changes).result == result


@pytest.mark.parametrize(
    ("changes", "bound_s"),
    [({}, 30.0), ({"is_recovered": False}, None), ({"status": "failed"}, None)],
)
def test_only_a_conclusive_drill_bounds_the_downtime(tmp_path, changes, bound_s):
    assert downtime_at_most_s(judged(tmp_path, **changes)) == bound_s


@pytest.mark.parametrize(("status", "is_blamed"), [("complete", True), ("failed", False)])
def test_application_is_not_blamed_if_the_drill_stopped_watching_it(tmp_path, status, is_blamed):
    run = Simulation([Incident()], warmup_s=6).save(tmp_path, status=status)
    summary = summarise(add_application(run, {"POST /orders": (6, 99)}))
    assert summary.verdict == "unknown"
    assert ("the application did not recover" in summary.doubts) is is_blamed
    assert ("the application did not recover" in headline(summary).lower()) is is_blamed


def test_only_failovers_that_lost_writes_count_as_losing(tmp_path):
    summary = summarise(Simulation([Incident(lost_s=0.5), Incident()]).save(tmp_path))
    assert (summary.failovers, summary.losing_failovers) == (2, 1)
    assert 0.5 < summary.losing_share_at_most < 1


def test_downtime_of_a_finished_outage_is_exact(tmp_path):
    summary = judged(tmp_path, "downtime<3s")
    (test,), (outage,) = summary.requirements, summary.outages
    assert test.value == test.at_most == round(1_000 * outage.downtime_s)
    assert not test.is_lower_bound


@pytest.mark.parametrize("outages", [[], [Incident((("refused", 0.3),), "same")]])
def test_short_outage_does_not_hide_a_longer_stall(tmp_path, outages):
    simulation = Simulation([Incident((("timed_out", 0.9),), "same"), *outages])
    simulation.writes = [write for write in simulation.writes if write.symptom != "timed_out"]
    simulation.committed.clear()
    run = simulation.save(tmp_path, require="downtime<500ms")
    manifest = replace(run.manifest, plan=replace(run.manifest.plan, expect="no-failover"))
    summary = summarise(replace(run, manifest=manifest))
    assert (len(summary.outages), summary.result) == (len(outages), "unknown")


@pytest.mark.parametrize(("timeout_s", "exit_code"), [(5, 2), (300, 0)])
def test_next_round_does_not_rescue_a_stuck_application(tmp_path, timeout_s, exit_code):
    """It stays on the old primary, which leads again after the second round."""
    incidents = [Incident(steady_s=16), Incident(successor="previous", steady_s=15)]
    run = Simulation(incidents, warmup_s=6).save(tmp_path, trigger="switch")
    add_application(run, {"POST /orders": (6, 26)})
    manifest = replace(run.manifest, plan=replace(run.manifest.plan, timeout_s=timeout_s))
    summary = summarise(replace(run, manifest=manifest))
    assert conclude(summary)[0] == exit_code
    if exit_code:
        assert summary.doubts == ["the application did not recover"]
        assert summary.application.downtime_at_most_s is None
        assert "`POST /orders` had not recovered when the next round began." in headline(summary)


def test_undecided_requirement_casts_no_doubt_on_the_measurements(tmp_path):
    summary = judged(tmp_path, "app_errors<7", ignored_errors=3)
    assert (summary.doubts, summary.verdict, downtime_at_most_s(summary)) == ([], "unknown", 30)
    exit_code, message = conclude(summary)
    assert exit_code == 2
    assert "5 to 8" in message


RESTART = Incident(successor="same")


@pytest.mark.parametrize(
    ("incidents", "expect", "exit_code"),
    [
        ([Incident()], "failover", 0),
        ([RESTART], "failover", 2),
        ([Incident(), RESTART], "failover", 2),
        ([RESTART], None, 0),
        ([], None, 2),
        ([], "no-failover", 0),
        ([RESTART], "no-failover", 0),
        ([Incident((("timed_out", 9),), "same")], "no-failover", 99),
        ([Incident()], "no-failover", 2),
        ([Incident(lost_s=0.5)], "no-failover", 1),
    ],
)
def test_expectation_decides_which_outages_count(tmp_path, incidents, expect, exit_code):
    run = Simulation(incidents).save(tmp_path, trigger="fault", require="downtime<5s and lost=0")
    manifest = replace(run.manifest, plan=replace(run.manifest.plan, expect=expect))
    assert conclude(summarise(replace(run, manifest=manifest)))[0] == exit_code


@pytest.mark.parametrize(
    ("readings", "k"),
    [
        ([], None),
        ([Revealed(quorum=0, followers=1)], 0),
        ([Revealed(followers=0)], 0),
        ([Revealed(quorum=0, followers=1), Revealed(quorum=1, followers=1)], 1),
    ],
    ids=["not read", "turned off", "no follower left", "restored"],
)
def test_each_outage_has_the_last_k_that_was_read_before_it(tmp_path, readings, k):
    simulation = Simulation([Incident(), Incident()])
    run = simulation.save(tmp_path, revealed={"quorum": 1, "followers": 2})
    first = simulation.truths[0]
    stale = first.old_server, Revealed(quorum=2)
    for server, revealed in [*((first.new_server, reading) for reading in readings), stale]:
        run.add(
            Setting(at_ns=ns(7), server=server, durability="", replication=None, revealed=revealed)
        )
    summary = summarise(run)
    assert [(outage.k, outage.k_after) for outage in summary.outages] == [(1, k), (k, None)]
    assert bool([*warnings(summary)]) is (k == 0)


def test_lower_k_is_noticed_without_a_reading_between_two_failovers(tmp_path):
    simulation = Simulation([Incident(steady_s=0.4, is_checked=False), Incident()])
    run = simulation.save(tmp_path, revealed={"quorum": 1, "followers": 2})
    server, revealed = simulation.server, Revealed(quorum=0, followers=1)
    run.add(Setting(at_ns=ns(9), server=server, durability="", replication=None, revealed=revealed))
    assert "k=0 instead of k=1" in summarise(run).sentence


@pytest.mark.parametrize(
    ("manifest", "setting"),
    [
        ({"client_setting": "w=majority"}, "w=majority"),
        ({"durability": "WAIT 1 after each write; appendonly no"}, "WAIT 1"),
    ],
)
def test_headline_says_whose_writes_were_checked(tmp_path, manifest, setting):
    run = Simulation([Incident(steady_s=15)], warmup_s=6).save(tmp_path, **manifest)
    text = headline(summarise(add_application(run, {"POST /orders": (6, 8)})))
    assert f"drill's writes ({setting})" in text
    assert "application's writes were not checked" in text


@pytest.mark.parametrize(("application", "verdict"), [(RECOVERED, "valid"), (None, "unknown")])
def test_drill_with_a_locustfile_needs_a_result_of_the_application(tmp_path, application, verdict):
    run = Simulation([Incident()]).save(tmp_path)
    summary = replace(summarise(run), application=application)
    workload = CustomWorkload(kind="locust", path="shop.py")
    judge(summary, replace(run.manifest.plan, workload=workload))
    assert summary.verdict == verdict


def test_loss_of_unknown_span_is_at_least_a_millisecond(tmp_path):
    run = Simulation([Incident()]).save(tmp_path, require="rpo<1s")
    summary = replace(summarise(run), lost=3)
    judge(summary, run.manifest.plan)
    (test,) = summary.requirements
    assert (test.value, test.at_most, test.result) == (1, None, "unknown")


def test_k_that_the_client_chooses_does_not_drop_with_the_followers(tmp_path):
    simulation = Simulation([Incident()])
    run = simulation.save(tmp_path, revealed={"quorum": 1, "followers": 2}, client_setting="w=2")
    server, revealed = simulation.truths[0].new_server, Revealed(quorum=1, followers=0)
    run.add(Setting(at_ns=ns(7), server=server, durability="", replication=None, revealed=revealed))
    assert summarise(run).outages[0].k_after == 1


@pytest.mark.parametrize(("unanswered", "result"), [(5, "unknown"), (4, "passed")])
def test_failed_reads_say_nothing_about_a_replica(tmp_path, unanswered, result):
    reads = {"writes": 100, "stale": 5, "on_leader": 95, "visible_ms": {1: 100}}
    run = Simulation([Incident()]).save(
        tmp_path, reads=reads | {"unanswered": unanswered}, require="stale<10% and visible<1s"
    )
    summary = summarise(run)
    assert [test.result for test in summary.requirements] == [result, result]
    assert ("went to the primary" in summary.sentence) is (result == "unknown")
