"""Runs ``quorumeter saturate``: looks for the highest rate that each k sustains."""

import math
import random
from collections.abc import Mapping
from copy import replace
from dataclasses import dataclass
from functools import partial

import msgspec

from orchestration.analysis.search import Answer, Attempt, Next, next_step, trials_to_find
from orchestration.analysis.stats import least_share
from orchestration.config import limits
from orchestration.config.goal import FIRST_TASKS_PER_S, Goal, make_goal
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import (
    BURN_IN,
    REPORT_S,
    TRIAL_OVERHEAD_S,
    PlannedTrial,
    Scenario,
)
from orchestration.errors import QuorumeterError, TooFewFollowersError, UsageError
from orchestration.latency.measuring.benchmark import begin, describe_pace, resolve, run_benchmark
from orchestration.latency.measuring.burn_in import check_workload_runs, run_burn_in
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results import wording
from orchestration.latency.results.full_machine import was_cpu_withheld
from orchestration.latency.results.plan_warnings import foreseen
from orchestration.latency.results.slo import check_slo, for_slo
from orchestration.latency.results.threshold_results import why_no_request
from orchestration.latency.saturate.results import ANSWERS, is_rough, rate_in_words
from orchestration.latency.trials.delivery import has_kept_up
from orchestration.runner.output import OutputOptions, print_plan
from orchestration.runner.progress import announcement
from orchestration.runs.folder import SATURATE
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import print_problem
from orchestration.text import count, exact, ms

# The result is not known in advance, so the expected duration is that of finding this rate.
EXAMPLE_RATE_PER_S = 5_000.0
EXAMPLE_TASKS_PER_S = 100.0
# A real search takes about this many times as long as an undisturbed one: confirmations fail near
# the limit, and an overloaded trial must work off its backlog.
DETOUR_FACTOR = 2
# The burn-in of an application measures about this many tasks.
BURN_IN_TASKS = 50


@dataclass(frozen=True, slots=True, kw_only=True)
class SaturateRequest:
    """The options of ``saturate``.

    Attributes:
        sweep: the options that ``sweep`` has as well; the search begins at their rate.
        precision: the largest relative difference between neighboring rates.
        confirm: the number of confirmation trials at the resulting rate.
    """

    sweep: SweepRequest
    objective: str | None
    precision: float
    confirm: int


def plan_run(request: SaturateRequest, *, fresh_seed: int) -> tuple[Scenario, Goal]:
    """The scenario and the goal of a request; asks an attached cluster for its followers."""
    if request.sweep.users is not None and request.sweep.custom.locustfile is None:
        raise UsageError(
            "saturate tries fixed rates, so --users applies only to a locustfile. Set the first "
            "rate with --start, or run `quorumeter sweep -u 10` instead."
        )
    # Any rate selects an open loop. The first one is known only with the goal.
    at_a_rate = replace(request.sweep, rate_per_s=request.sweep.rate_per_s or FIRST_TASKS_PER_S)
    scenario = resolve(at_a_rate, fresh_seed=fresh_seed)
    if scenario.custom is not None:
        scenario = replace(scenario, name=f"{scenario.name}-{scenario.custom.run_name}")
    goal = _goal_of(request, scenario)
    scenario = replace(scenario, rate_per_s=goal.search.first_rate_per_s)
    first_s = goal.confirm_duration_s(scenario, goal.search.first_rate_per_s)
    for sentence in foreseen(replace(scenario, thresholds=(goal.objective,), duration_s=first_s)):
        print_problem(sentence)
    return scenario, goal


def _goal_of(request: SaturateRequest, scenario: Scenario, per_arrival: float = 1.0) -> Goal:
    return make_goal(
        scenario,
        request.objective,
        precision=request.precision,
        confirm=request.confirm,
        start_per_s=request.sweep.rate_per_s,
        may_lengthen=scenario.custom is not None and request.sweep.duration_s is None,
        samples_per_arrival=per_arrival,
        say=print_problem,
    )


def saturate(request: SaturateRequest, output: OutputOptions, *, fresh_seed: int) -> int:
    with SignalGuard(watch_parent=True) as guard:
        scenario, goal = plan_run(request, fresh_seed=fresh_seed)
        benchmark = begin(
            request.sweep,
            scenario,
            planned_trials=None,
            run_type=SATURATE,
            saturation=msgspec.to_builtins(goal),
        )
        _, expected_s = _expected(scenario, goal)
        subject = f"the maximum throughput at {count(len(goal.quorums), 'write quorum')}"
        text = f"{announcement(subject, expected_s)} {describe_pace(scenario)}".strip()
        benchmark = replace(benchmark, announcement=text, expected_s=expected_s)
        return run_benchmark(benchmark, partial(_measure, request, goal), guard, output)


def dry_run(request: SaturateRequest, *, fresh_seed: int, is_json: bool) -> int:
    """Print what would be done and how long it takes; start nothing."""
    scenario, goal = plan_run(request, fresh_seed=fresh_seed)
    most = goal.search.most_trials
    _, expected_s = _expected(scenario, goal)
    plan = {
        "scenario": scenario.as_dict(),
        "clusters": msgspec.to_builtins(scenario.clusters()),
        "saturation": msgspec.to_builtins(goal),
        "most_trials": most * len(goal.quorums),
        "longest_duration_s": round(_longest_s(scenario, goal), 1),
    }
    rates = goal.search
    workload = scenario.custom.name if scenario.custom else scenario.workload
    followers = count(scenario.cluster.followers, scenario.engine.follower_noun)
    level = "".join(f"{line}\n" for line in scenario.engine.describe_acks(scenario.acks))
    text = (
        f"Cluster: {scenario.engine.display_name} with {followers} and "
        f"{wording.delays(scenario.cluster)}.\n"
        f"{level}"
        f"Write quorums: k={', '.join(map(str, goal.quorums))}.\n"
        f"Workload: {workload}.\n"
        f"SLO: {goal.objective}.\n"
        f"Rates: {rate_in_words(rates.lowest_rate_per_s)} to "
        f"{rate_in_words(rates.highest_rate_per_s)} {scenario.rate_unit}, starting at "
        f"{rate_in_words(rates.first_rate_per_s)}, to within {exact(100 * rates.precision)}%.\n"
        f"Trials: at most {most} per k, including {rates.confirm} to confirm.\n"
        f"Seed: {scenario.seed}.\n"
        f"Duration: about {limits.format_duration(expected_s)}.\n"
        f"{describe_pace(scenario)}"
    )
    return print_plan(plan, text.strip(), is_json=is_json)


def _expected(scenario: Scenario, goal: Goal) -> tuple[int, float]:
    """Return the trials per k and the seconds of an ordinary run."""
    rate_per_s = EXAMPLE_TASKS_PER_S if scenario.has_plain_users else EXAMPLE_RATE_PER_S
    trials, confirming = trials_to_find(goal.search, rate_per_s), goal.search.confirm
    measured_s = confirming * goal.confirm_duration_s(scenario, rate_per_s)
    measured_s += (trials - confirming) * goal.search_duration_s(scenario, rate_per_s)
    trials *= DETOUR_FACTOR
    return trials, _duration_s(scenario, goal, trials, DETOUR_FACTOR * measured_s)


def _longest_s(scenario: Scenario, goal: Goal) -> float:
    trials = goal.search.most_trials
    trial_s = goal.confirm_duration_s(scenario, goal.search.first_rate_per_s)
    return _duration_s(scenario, goal, trials, trials * trial_s)


def _duration_s(scenario: Scenario, goal: Goal, trials: int, measured_s: float) -> float:
    """About how long this many trials per k take, from the cluster's start to the report."""
    overhead_s = trials * (scenario.warmup_s + TRIAL_OVERHEAD_S)
    return scenario.start_s + (overhead_s + measured_s) * len(goal.quorums) + REPORT_S


# --------------------------------------------------------------------------------------------------
# The search itself: one trial after the other, on one cluster.


def _measure(request: SaturateRequest, goal: Goal, measurement: Measurement) -> None:
    if measurement.scenario.has_plain_users:
        goal = _after_burn_in(request, goal, measurement)
    search(goal, measurement)


def _after_burn_in(request: SaturateRequest, goal: Goal, measurement: Measurement) -> Goal:
    """Warm up an application, and return the goal for the requests that its tasks really send."""
    scenario = measurement.scenario
    rate_per_s = goal.search.first_rate_per_s
    duration_s = scenario.duration_s or 0.0
    if not goal.threshold.request:
        duration_s = min(duration_s, math.ceil(BURN_IN_TASKS / rate_per_s))
    trial = PlannedTrial(
        block=0,
        k=goal.quorums[0],
        seed=scenario.seed,
        ack=scenario.acks[0],
        attempt=BURN_IN,
        duration_s=duration_s,
    )
    row = run_burn_in(measurement, trial)
    check_workload_runs(scenario, row)
    tasks, samples = row.tasks.total if row.tasks else 0, for_slo(row, goal.threshold).headline_ok
    if goal.threshold.request and not samples:
        problem = why_no_request(goal.threshold, [row]) or "none of them succeeded"
        raise QuorumeterError(
            f"The SLO cannot be measured, because {problem}. If that request is rare, pass a "
            "higher --start."
        )
    if 0 < samples < tasks - math.sqrt(tasks):
        goal = _goal_of(request, scenario, least_share(samples, tasks))
        measurement.record(saturation=msgspec.to_builtins(goal))
    return goal


def search(goal: Goal, measurement: Measurement) -> None:
    """Find the highest rate of one k after the other, then confirm all of them in blocks.

    A block has one trial of each k, in shuffled order: a machine that slows down meanwhile affects
    all k alike. If a rate is not confirmed, the search for its k continues at lower rates, and the
    new result must be confirmed as well.
    """
    attempts: dict[int, list[Attempt]] = {k: [] for k in goal.quorums}
    shuffler = random.Random(measurement.scenario.seed)  # noqa: S311 - reproducible, no secret
    trials, expected_s = _expected(measurement.scenario, goal)
    planned = [k for k in goal.quorums for _ in range(trials)]
    searching_s = expected_s - measurement.scenario.start_s - REPORT_S
    measurement.forecast.plan((k, searching_s / len(planned)) for k in planned)
    with measurement.progress.running(len(goal.quorums) * trials, expected_s):
        while block := _find(goal, measurement, attempts):
            shuffler.shuffle(block)
            for k in block:
                if isinstance(step := next_step(goal.search, attempts[k]), Next):
                    _try(goal, measurement, k, attempts[k], step)


def _find(goal: Goal, measurement: Measurement, attempts: Mapping[int, list[Attempt]]) -> list[int]:
    """Search until each k has a rate to confirm or is done; return those that have one.

    Each search begins at the result of the k before, since their results are mostly close. That of
    an application tries the first rate before, so that each k has a latency without a queue.
    """
    guess: int | None = None
    open_ks = []
    for k, tried in attempts.items():
        if k in measurement.skipped:
            continue
        if measurement.scenario.has_plain_users and not tried:
            _try(goal, measurement, k, tried, Next(0, "search"))
        while k not in measurement.skipped:
            step = next_step(goal.search, tried, guess)
            if isinstance(step, Next) and step.purpose == "search":
                _try(goal, measurement, k, tried, step)
                continue
            if isinstance(step, Next):
                open_ks.append(k)
            guess = step.rung
            break
    return open_ks


def _try(goal: Goal, measurement: Measurement, k: int, attempts: list[Attempt], step: Next) -> None:
    scenario = measurement.scenario
    rate_per_s = goal.search.rate_per_s(step.rung)
    duration_of = goal.search_duration_s if step.purpose == "search" else goal.confirm_duration_s
    trial = PlannedTrial(
        block=len(attempts),
        k=k,
        seed=(scenario.seed + len(attempts)) % (limits.SEED.high + 1),
        ack=scenario.acks[0],
        rate_per_s=rate_per_s,
        duration_s=duration_of(scenario, rate_per_s),
    )
    try:
        row = measurement.run(trial)
        if was_cpu_withheld(row) and not has_kept_up(row) and not is_rough(row):
            measurement.set_aside(trial, row)
            row = measurement.run(replace(trial, attempt=measurement.repeats[trial] + 1))
    except TooFewFollowersError:
        measurement.skip(trial)
        return
    measurement.keep(row)
    measurement.check_leader()
    answer = check_slo(row, goal.threshold)
    attempts.append(Attempt(step.rung, step.purpose, answer, is_rough(row)))
    measurement.progress.say(describe(row, goal, answer), is_result=True)


def describe(row: TrialRow, goal: Goal, answer: Answer) -> str:
    """Return a trial in one line: "k=3 at 1,600/s: SLO met, p99 12.3 ms"."""
    name = goal.threshold.quantity
    latency_ms = getattr(for_slo(row, goal.threshold).response_ms, name)
    parts = [ANSWERS[answer]]
    if row.status in {"ok", "machine-bound"} and latency_ms is not None:
        parts.append(f"{name} {ms(latency_ms)}")
    if row.reason:
        parts.append(row.reason)
    if row.errors:
        parts.append(f"{sum(row.errors.values()):,} of {count(row.offered, 'request')} failed")
    return f"k={row.k} at {rate_in_words(row.rate)}/s: {', '.join(parts)}"
