"""Runs the tool on a store: one trial, measured, audited and reported as in a sweep."""

from copy import replace
from pathlib import Path

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterInfo
from orchestration.latency.records.run import MachineUse, TrialRow
from orchestration.latency.results.validity import refusal
from orchestration.latency.trials.machine import MachineWatch
from orchestration.latency.trials.row import empty_result, trial_row
from orchestration.latency.trials.watch import Observations
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import TrialResult
from orchestration.system.cores import Cores
from orchestration.workload.locust import LoadgenError, load_plan, make_runner
from tests.truth.conditions import WARMUP_S, Condition
from tests.truth.store import Store


def scenario_of(condition: Condition) -> Scenario:
    """The sweep that measures a condition."""
    return Scenario(
        workload="writes",
        cluster=ClusterSpec(engine="kv", ack="memory"),
        quorums=(0,),
        trials=1,
        warmup_s=WARMUP_S,
        duration_s=condition.duration_s,
        rate_per_s=condition.rate_per_s,
        users=condition.users,
        total_requests=None,
        record_count=None,
        seed=condition.seed,
        arrivals=condition.arrivals,
        value_bytes=(condition.value_bytes, condition.value_bytes),
    )


def trial_of(condition: Condition) -> PlannedTrial:
    """The only trial of that sweep."""
    return PlannedTrial(block=0, k=0, seed=condition.seed)


def load_plan_of(condition: Condition) -> LoadPlan:
    return load_plan(scenario_of(condition), trial_of(condition))


def measure(condition: Condition, store: Store, folder: Path) -> tuple[TrialResult, TrialRow]:
    """Runs the load, and returns the load generator's output and the data for a report."""
    run = make_runner(scenario_of(condition), Cores())
    machine, failure = MachineWatch(store.pid, ()), ""
    try:
        result = run(trial_of(condition), store.url, folder, lambda _: None, machine.sample)
    except LoadgenError as error:
        result, failure = empty_result(), error.reason
    row = row_of(condition, result, machine.use(result))
    return result, replace(row, reason=failure) if failure else row


def row_of(condition: Condition, result: TrialResult, machine: MachineUse) -> TrialRow:
    """Returns a result with its audit, as a run stores it."""
    scenario, trial, observed = scenario_of(condition), trial_of(condition), _observed(machine)
    return trial_row(scenario, trial, result, ClusterInfo("memory"), observed, "")


def _observed(machine: MachineUse) -> Observations:
    """External observations of a trial on a store that has no replicas and only records times."""
    return Observations(Parity.of(()), machine)


def is_quoted(row: TrialRow, name: str) -> bool:
    """Whether a report of this trial would include a response time statistic."""
    return refusal([row], name) is None
