"""Results of rehearsals, and the advice that follows from them."""

from orchestration.config.custom_workload import CustomWorkload
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.results import advise
from orchestration.decide.advise.summary import Conditions
from orchestration.failover.drill.summary import RequirementResult
from orchestration.failover.rehearsal.summary import FaultResult, RehearsalSummary
from tests.orchestration.decide.advise.joined import subject_of

CRASH = FaultResult(fault="crash", outcome="recovered", downtime_s=5.1, app_downtime_s=5.3)
NO_QUORUM = FaultResult(
    fault="no-quorum", outcome="recovered", reads="stopped", reads_stopped_after_s=1.25
)
STUCK = FaultResult(fault="crash", outcome="not-recovered")
OTHER_WORKLOAD = CustomWorkload(kind="locust", path="/other.py", digest="0")
BREACHED = RequirementResult(text="app_downtime<1s", quantity="app_downtime", result="breached")


def rehearsal_of(number, faults, workload):
    return RehearsalSummary(
        run=f"rehearsal/{number}",
        sentence="",
        verdict="valid",
        result=None,
        status="complete",
        engine="postgres",
        followers=2,
        k=1,
        app="./shop",
        workload=workload,
        users=10,
        fault_s=5.0,
        faults=faults,
    )


def advice_on(sweep, *rehearsals, workload=None, require=""):
    """Each rehearsal is a list of faults, and the newest comes first."""
    workload = workload or sweep.manifest.custom
    runs = [rehearsal_of(number, faults, workload) for number, faults in enumerate(rehearsals)]
    return advice_on_runs(sweep, runs, require)


def advice_on_runs(sweep, newest_first, require=""):
    requirements = parse(require, "--require") if require else ()
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=requirements)
    return advise(subject_of([*newest_first, sweep], limits=requirements), conditions)
