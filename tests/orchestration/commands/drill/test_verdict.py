"""What a drill concludes from its counts and times."""

import pytest
from msgspec.structs import replace

from orchestration.commands.drill.results import summarise
from orchestration.commands.drill.sentences import headline
from orchestration.commands.drill.summary import NOT_RECOVERED, ApplicationResult
from orchestration.commands.drill.verdict import downtime_at_most_s, judge
from orchestration.config.custom_workload import CustomWorkload
from tests.orchestration.commands.drill.scripted import Incident, Simulation, add_application

RECOVERED = ApplicationResult(downtime_s=30.0, is_recovered=True, errors=5)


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
        ("app_errors<=99", {"is_settled": False}, "unknown"),
        ("app_errors<5", {"is_settled": False}, "breached"),
        ("app_downtime<=30s", {}, "passed"),
        ("app_downtime<30s", {}, "breached"),
        ("app_downtime<=30s", {"silence_s": 31.0}, "unknown"),
        ("app_downtime<=99s", {"is_recovered": False}, "unknown"),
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
    assert (NOT_RECOVERED in summary.doubts) is is_blamed
    assert (NOT_RECOVERED in headline(summary).lower()) is is_blamed


def test_only_failovers_that_lost_writes_count_as_losing(tmp_path):
    summary = summarise(Simulation([Incident(lost_s=0.5), Incident()]).save(tmp_path))
    assert (summary.failovers, summary.losing_failovers) == (2, 1)
    assert 0.5 < summary.losing_share_at_most < 1


def test_downtime_of_a_finished_outage_is_exact(tmp_path):
    summary = judged(tmp_path, "downtime<3s")
    (test,), (outage,) = summary.requirements, summary.outages
    assert test.value == test.at_most == round(1_000 * outage.downtime_s)
    assert not test.is_lower_bound


def test_undecided_requirement_is_a_doubt_with_the_measured_range(tmp_path):
    (doubt,) = judged(tmp_path, "app_errors<7", ignored_errors=3).doubts
    assert "5 to 8" in doubt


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
