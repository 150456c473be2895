"""Runs ``quorumeter saturate``: looks for the highest rate that each k sustains."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from orchestration.analysis.search import Attempt, Next, next_step, trials_to_find
from orchestration.commands.saturate.results import ANSWERS, rate_in_words
from orchestration.config import limits
from orchestration.config.goal import make_goal
from orchestration.config.scenario import REPORT_S, TRIAL_OVERHEAD_S, PlannedTrial, Scenario
from orchestration.findings import wording
from orchestration.findings.foreseen import foreseen
from orchestration.findings.validity import check_slo, for_slo
from orchestration.runner.benchmark import begin, resolve, run_benchmark
from orchestration.runner.output import print_plan
from orchestration.runner.progress import announcement
from orchestration.runs.folder import SATURATE
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import print_problem
from orchestration.text import count, exact, ms

if TYPE_CHECKING:
    from collections.abc import Mapping

    from orchestration.analysis.search import Answer
    from orchestration.config.goal import Goal
    from orchestration.config.request import SweepRequest
    from orchestration.runner.measurement import Measurement
    from orchestration.runner.output import OutputOptions
    from orchestration.runs.records import TrialRow


# The announcement estimates how long it takes to find this rate, as an example.
EXAMPLE_RATE_PER_S = 5_000.0


@dataclass(frozen=True, slots=True, kw_only=True)
class SaturateRequest:
    """The options of ``saturate``.

    Attributes:
        sweep: the options that ``sweep`` has as well; the search begins at their rate.
        precision: the largest relative difference between neighboring rates.
        confirm: the number of confirmation trials at the resulting rate.
    """

    sweep: SweepRequest
    objective: str
    precision: float
    confirm: int


def plan_run(request: SaturateRequest, *, fresh_seed: int) -> tuple[Scenario, Goal]:
    """The scenario and the goal of a request; asks an attached cluster for its followers."""
    scenario = resolve(request.sweep, fresh_seed=fresh_seed, needs_rate=True)
    if scenario.custom is not None:
        scenario = replace(scenario, name=f"{scenario.name}-{scenario.custom.run_name}")
    goal = make_goal(
        scenario,
        request.objective,
        precision=request.precision,
        confirm=request.confirm,
        start_per_s=request.sweep.rate_per_s,
        say=print_problem,
    )
    scenario = replace(scenario, rate_per_s=goal.search.first_rate_per_s)
    for sentence in foreseen(replace(scenario, thresholds=(goal.objective,))):
        print_problem(sentence)
    return scenario, goal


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
        longest_s = _duration_s(scenario, goal, confirming=goal.search.most_trials)
        subject = f"the maximum throughput at {count(len(goal.quorums), 'write quorum')}"
        duration = f"{announcement(subject, longest_s, at_most=True)} {_example(scenario, goal)}"
        benchmark = replace(benchmark, announcement=duration)
        return run_benchmark(benchmark, partial(search, goal), guard, output)


def dry_run(request: SaturateRequest, *, fresh_seed: int, is_json: bool) -> int:
    """Print what would be done and the longest time that it takes; start nothing."""
    scenario, goal = plan_run(request, fresh_seed=fresh_seed)
    most = goal.search.most_trials
    longest_s = _duration_s(scenario, goal, confirming=most)
    plan = {
        "scenario": scenario.as_dict(),
        "clusters": msgspec.to_builtins(scenario.clusters()),
        "saturation": msgspec.to_builtins(goal),
        "most_trials": most * len(goal.quorums),
        "longest_duration_s": round(longest_s, 1),
    }
    rates = goal.search
    workload = scenario.custom.name if scenario.custom else scenario.workload
    followers = count(scenario.cluster.followers, scenario.engine.follower_noun)
    text = (
        f"Cluster: {scenario.engine.display_name} with {followers} and "
        f"{wording.delays(scenario.cluster)}.\n"
        f"Write quorums: k={', '.join(map(str, goal.quorums))}.\n"
        f"Workload: {workload}.\n"
        f"SLO: {goal.objective}.\n"
        f"Rates: {rate_in_words(rates.lowest_rate_per_s)} to "
        f"{rate_in_words(rates.highest_rate_per_s)} requests/s, starting at "
        f"{rate_in_words(rates.first_rate_per_s)}, to within {exact(100 * rates.precision)}%.\n"
        f"Trials: at most {most} per k, including {rates.confirm} to confirm.\n"
        f"Seed: {scenario.seed}.\n"
        f"Duration: up to {limits.format_duration(longest_s)}. {_example(scenario, goal)}"
    )
    return print_plan(plan, text, is_json=is_json)


def _example(scenario: Scenario, goal: Goal) -> str:
    """Return how long an ordinary search takes, which is far less than the longest one."""
    trials = trials_to_find(goal.search, EXAMPLE_RATE_PER_S)
    confirming = goal.search.confirm
    duration_s = _duration_s(scenario, goal, confirming=confirming, searching=trials - confirming)
    return (
        f"If every k sustains {exact(EXAMPLE_RATE_PER_S)} requests/s, the search needs "
        f"{count(trials, 'trial')} per k and about {limits.format_duration(duration_s)}."
    )


def _duration_s(scenario: Scenario, goal: Goal, *, confirming: int, searching: int = 0) -> float:
    """About how long this many trials per k take, from the cluster's start to the report."""
    overhead_s = (confirming + searching) * (scenario.warmup_s + TRIAL_OVERHEAD_S)
    measured_s = confirming * (scenario.duration_s or 0.0)
    measured_s += searching * goal.search_duration_s(scenario, EXAMPLE_RATE_PER_S)
    return scenario.start_s + (overhead_s + measured_s) * len(goal.quorums) + REPORT_S


# --------------------------------------------------------------------------------------------------
# The search itself: one trial after the other, on one cluster.


def search(goal: Goal, measurement: Measurement) -> None:
    """Find the highest rate of one k after the other, then confirm all of them in blocks.

    A block has one trial of each k, in shuffled order: a machine that slows down meanwhile affects
    all k alike. If a rate is not confirmed, the search for its k continues at lower rates, and the
    new result must be confirmed as well.
    """
    attempts: dict[int, list[Attempt]] = {k: [] for k in goal.quorums}
    shuffler = random.Random(measurement.scenario.seed)  # noqa: S311 - reproducible, no secret
    most = goal.search.most_trials
    longest_s = _duration_s(measurement.scenario, goal, confirming=most)
    with measurement.progress.running(len(goal.quorums) * most, expected_s=longest_s, at_most=True):
        while block := _find(goal, measurement, attempts):
            shuffler.shuffle(block)
            for k in block:
                if isinstance(step := next_step(goal.search, attempts[k]), Next):
                    _try(goal, measurement, k, attempts[k], step)


def _find(goal: Goal, measurement: Measurement, attempts: Mapping[int, list[Attempt]]) -> list[int]:
    """Search until each k has a rate to confirm or is done; return those that have one.

    Each search begins at the result of the k before, since their results are mostly close.
    """
    guess: int | None = None
    open_ks = []
    for k, tried in attempts.items():
        while isinstance(step := next_step(goal.search, tried, guess), Next):
            if step.purpose != "search":
                open_ks.append(k)
                break
            _try(goal, measurement, k, tried, step)
        guess = step.rung
    return open_ks


def _try(goal: Goal, measurement: Measurement, k: int, attempts: list[Attempt], step: Next) -> None:
    scenario = measurement.scenario
    rate_per_s = goal.search.rate_per_s(step.rung)
    is_search = step.purpose == "search"
    trial = PlannedTrial(
        block=len(attempts),
        k=k,
        seed=(scenario.seed + len(attempts)) % (limits.SEED.high + 1),
        ack=scenario.acks[0],
        rate_per_s=rate_per_s,
        duration_s=goal.search_duration_s(scenario, rate_per_s) if is_search else None,
    )
    row = measurement.measure(trial)
    measurement.check_leader()
    answer = check_slo(row, goal.threshold)
    attempts.append(Attempt(step.rung, step.purpose, answer))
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
