"""What `advise` takes from rehearsals, and what it must not."""

from pathlib import Path

import pytest

from orchestration.commands.advise.decision import Status, decide
from orchestration.commands.advise.requirements import parse
from orchestration.commands.advise.results import advise
from orchestration.commands.advise.selection import select
from orchestration.commands.advise.summary import Conditions
from orchestration.commands.rehearsal.summary import FaultResult, RehearsalSummary
from orchestration.config.custom_workload import CustomWorkload
from orchestration.runs.records import read_run
from tests.orchestration.commands.advise.folders import Reports
from tests.orchestration.engines.runbooks.memos import memo_of

CRASH = FaultResult(fault="crash", outcome="recovered", downtime_s=5.1, app_downtime_s=5.3)
NO_QUORUM = FaultResult(
    fault="no-quorum", outcome="recovered", reads="stopped", reads_stopped_after_s=1.25
)


@pytest.fixture(scope="module", params=["", "postgresql://app@db.example/shop"])
def sweep(request, tmp_path_factory):
    reports = Reports(tmp_path_factory.mktemp("reports"))
    return read_run(reports.root / reports.sweep(url=request.param))


def advice_on(sweep, *rehearsals, workload=None, require=""):
    """Each rehearsal is a list of faults, and the newest comes first."""
    runs = {
        Path(str(number)): RehearsalSummary(
            run=f"rehearsal/{number}",
            sentence="",
            verdict="valid",
            result=None,
            status="complete",
            engine="postgres",
            followers=2,
            k=1,
            app="./shop",
            workload=workload or sweep.manifest.custom,
            users=10,
            fault_s=5.0,
            faults=faults,
        )
        for number, faults in enumerate(rehearsals)
    }
    requirements = parse(require, "--require") if require else ()
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=requirements)
    return advise(select(runs | {Path("sweep"): sweep}, is_named=False).subjects, conditions)


def test_new_risk_is_measured_but_the_downtime_is_not(sweep):
    lines = memo_of(advice_on(sweep, [CRASH, NO_QUORUM])).results
    assert "reads stopped after 1.25 s" in lines["New risk"]
    assert lines["Downtime"].startswith("Not measured")
    assert not advice_on(sweep, [CRASH], require="outage<60s").chosen


def test_failure_stays_until_the_same_fault_has_passed(sweep):
    failed, undecided, passed = (
        FaultResult(fault="read-only", outcome=outcome)
        for outcome in ("not-recovered", "inconclusive", "recovered")
    )
    advice = advice_on(sweep, [CRASH, undecided], [failed])
    assert decide(advice).status is Status.NOT_RECOVERED
    assert "read-only" in advice.warnings[0]
    assert advice_on(sweep, [passed], [failed]).warnings == []


def test_loss_in_a_rehearsal_rules_out_its_k(sweep):
    losing = FaultResult(fault="crash", outcome="recovered", lost=3)
    assert advice_on(sweep, [CRASH], [losing]).options[1].answer == "missed"


def test_rehearsal_of_another_application_changes_nothing(sweep):
    other = CustomWorkload(kind="locust", path="/other.py", digest="0")
    assert advice_on(sweep, [NO_QUORUM], workload=other) == advice_on(sweep)
