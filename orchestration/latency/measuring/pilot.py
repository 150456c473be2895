"""The pilot of a sweep: short trials that find a rate with valid results, if the user gave none."""

import math
from collections.abc import Sequence
from copy import replace
from typing import Final

from orchestration.analysis.pilot import LIMIT, Step, decide
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.config.goal import requests_needed
from orchestration.config.lengthening import LONGEST_TRIAL_S, duration_at
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import BURN_IN, PlannedTrial, Scenario, burn_ins, plan
from orchestration.latency.measuring.burn_in import run_burn_in
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.causes import separating_delay, usable_cores
from orchestration.latency.results.plan_warnings import link_waits
from orchestration.latency.results.validity import is_at_most_slowed
from orchestration.latency.trials.audit import FOREIGN_SHARE, contention_strain, generator_share
from orchestration.runs.pilot import Pilot
from orchestration.system.machine import machine
from orchestration.text import exact, series

LOWER_RATES_PER_S: Final = (130.0, 60.0, 25.0, 10.0)
# The status of a shorter trial is too noisy to choose a rate by.
SHORTEST_TRIAL_S: Final = 2.0
PILOT_REQUESTS: Final = 100
LONGEST_PILOT_TRIAL_S: Final = 5.0
# Below this use of the cores, scheduling lag is not due to the load, and a lower rate keeps it.
IDLE_SHARE: Final = 0.3
_OVERLOADS: Final = frozenset(
    {
        Code.NO_SUCCESS,
        Code.MANY_ERRORS,
        Code.REPLICAS_UNCHECKED,
        Code.GENERATOR_CPU,
        Code.CONNECTION_LIMIT,
    }
)


def planned_pilot(request: SweepRequest, scenario: Scenario) -> Pilot | None:
    """Return the pilot that a sweep begins with; None if its rate is fixed.

    An ordinary locustfile has no default rate, and so no pilot. A resumed sweep keeps the rate that
    its pilot chose.
    """
    if request.rate_per_s is not None or scenario.rate_per_s is None:
        return None
    # A lower rate could make a cluster that has become slower meet its thresholds.
    if scenario.thresholds or scenario.total_requests:
        return None
    if (scenario.duration_s or 0.0) < SHORTEST_TRIAL_S:
        return None
    pilot = Pilot(default_rate_per_s=scenario.rate_per_s, may_lengthen=request.duration_s is None)
    return pilot if len(rates_of(scenario, pilot)) > 1 else None


def rates_of(scenario: Scenario, pilot: Pilot) -> list[float]:
    """Return the scenario's rate, and the lower ones at which the trials still have a median."""
    highest = scenario.rate_per_s or pilot.default_rate_per_s
    longest_s = LONGEST_TRIAL_S if pilot.may_lengthen else scenario.duration_s or 0.0
    lowest = _requests_for(scenario, "p50") / longest_s
    return [highest, *(rate for rate in LOWER_RATES_PER_S if lowest <= rate < highest)]


def forecast(scenario: Scenario, pilot: Pilot) -> str:
    """Return the sentence with which a dry run announces the pilot."""
    lowest = exact(rates_of(scenario, pilot)[-1])
    remedy = f"lower the rate to no less than {lowest}/s"
    if pilot.may_lengthen:
        remedy += f", and lengthen trials to at most {exact(LONGEST_TRIAL_S)} s"
    return (
        f"If this machine or the cluster cannot sustain {exact(pilot.default_rate_per_s)} "
        f"requests/s, a pilot will {remedy}. Pass --rate to prevent that."
    )


def at_rate(scenario: Scenario, pilot: Pilot) -> Scenario:
    """Return the scenario with the pilot's rate, and with trials as long as that rate requires."""
    if pilot.rate_per_s is None or not pilot.is_lowered:
        return scenario
    scenario = replace(scenario, rate_per_s=pilot.rate_per_s)
    if not pilot.may_lengthen:
        return scenario
    requests = [_requests_for(scenario, name) for name in ("p99", "p95")]
    return replace(scenario, duration_s=duration_at(pilot.rate_per_s, requests))


def _requests_for(scenario: Scenario, percentile: str) -> float:
    """Return how many requests each trial needs, so that all of them give this percentile."""
    share = scenario.shares[scenario.headline]
    requests = requests_needed(SAMPLES_NEEDED[percentile], share, scenario.arrivals)
    # The first or the last request of a schedule may fall outside the measured period.
    return requests / scenario.trials + 1


def probes_of(scenario: Scenario) -> list[PlannedTrial]:
    """Return the largest k of each cluster, and then the smallest k of each.

    Throughput is lowest at the largest k. At the smallest k latency is lowest, so that CPU
    contention and scheduling lag distort it most.
    """
    by_k = sorted(plan(scenario), key=lambda trial: (trial.k, trial.block))
    smallest = {scenario.cluster_of(trial): trial for trial in reversed(by_k)}
    largest = {scenario.cluster_of(trial): trial for trial in by_k}
    # All k of a quick sweep have the same load.
    trials = [*({} if scenario.is_quick else largest).values(), *smallest.values()]
    distinct: dict[tuple[int, str], PlannedTrial] = {}
    for trial in trials:
        distinct.setdefault((trial.k, trial.ack), replace(trial, attempt=BURN_IN))
    return [*distinct.values()]


def strain_of(row: TrialRow, added_ms: Sequence[float] = ()) -> float:
    """Return how near a trial came to distorting the results because of its rate; see `decide`.

    Args:
        added_ms: what the links add to the trial's latency at each other k.
    """
    strain = _own_strain(row)
    mean_ms = row.response_ms.mean
    if not mean_ms or min(added_ms, default=0.0) <= 0 or not is_at_most_slowed([row], "mean"):
        return strain
    # A distortion is harmless if it is small beside the smallest difference. A valid added latency
    # also requires that the whole baseline is small beside it.
    beside_smallest = strain * (row.response_ms.p50 or mean_ms) / min(added_ms)
    return min(strain, max(beside_smallest, mean_ms / (FOREIGN_SHARE * max(added_ms))))


def _own_strain(row: TrialRow) -> float:
    if row.status == "saturated" or row.cause.code in _OVERLOADS:
        return math.inf
    if row.status == "invalid":
        return 0.0  # such as replicas that differ: the sweep will report it
    strain = contention_strain(row, row.contention_share or 0.0)
    if row.machine.busy is not None and row.machine.busy < IDLE_SHARE:
        return strain
    strain = max(strain, generator_share(row, "p50") / FOREIGN_SHARE)
    return max(strain, 2 * LIMIT) if row.cause.code == Code.SEND_LAG else strain


def run_pilot(measurement: Measurement, pilot: Pilot) -> list[PlannedTrial]:
    """Choose and record the rate, and return the burn-ins that the pilot has not replaced."""
    scenario = measurement.scenario
    rates = rates_of(scenario, pilot)
    probes = probes_of(scenario)
    cold = {scenario.cluster_of(trial): trial for trial in burn_ins(scenario)}
    waits_ms = {wait.write_quorum: wait.mean_ms for wait in link_waits(scenario)}
    strains: list[float] = []
    rows: list[TrialRow] = []
    while isinstance(step := decide(rates, len(probes), strains), Step):
        trial = probes[step.probe]
        burn_in = cold.pop(scenario.cluster_of(trial), None)
        short_s = min(
            max(PILOT_REQUESTS / step.rate_per_s, SHORTEST_TRIAL_S), LONGEST_PILOT_TRIAL_S
        )
        trial = replace(
            trial,
            rate_per_s=step.rate_per_s,
            duration_s=burn_in.duration_s if burn_in else short_s,
            pilot_step=len(strains) + 1,
        )
        row = run_burn_in(measurement, trial)
        added_ms = [wait_ms - waits_ms[row.k] for k, wait_ms in waits_ms.items() if k != row.k]
        rows.append(row)
        strains.append(strain_of(rows[-1], added_ms))
    pilot = replace(pilot, rate_per_s=step.rate_per_s, is_sustained=step.is_sustained)
    measurement.adopt(at_rate(scenario, pilot), pilot)
    measurement.progress.say(describe_choice(measurement.scenario, pilot), is_result=True)
    delay = separating_delay(scenario.cluster, rows, usable_cores(machine()))
    if delay and not pilot.is_sustained:
        measurement.progress.say(
            "Some results may be only upper bounds, because the nodes compete for cores at any "
            f"rate. To measure with a simulated delay instead, press Ctrl-C and add:\n"
            f"  --delay {delay}"
        )
    return [*cold.values()]


def describe_choice(scenario: Scenario, pilot: Pilot) -> str:
    """Return what the pilot chose, and which percentiles that costs."""
    if not pilot.is_lowered:
        default_kept = f"The pilot keeps the default rate of {exact(pilot.default_rate_per_s)}/s."
        return pilot.describe() or default_kept
    rate_per_s, duration_s = scenario.rate_per_s or 0.0, scenario.duration_s or 0.0
    needed_s = {name: _requests_for(scenario, name) / rate_per_s for name in ("p95", "p99")}
    missing = [name for name, seconds in needed_s.items() if seconds > duration_s]
    length = f"Each trial measures for {exact(duration_s)} s"
    if missing:
        length += (
            f", which is too short for {series(missing)}. To measure p99 too, pass "
            f"--rate {exact(rate_per_s)} --duration {math.ceil(needed_s['p99'])}s"
        )
    return f"{pilot.describe()} {length}."
