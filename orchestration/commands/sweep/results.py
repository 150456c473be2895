"""The results of a sweep: ``summary.json`` and the exit code.

docs/reference/run-files.md explains each field of the file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from orchestration.commands.sweep.headline import (
    headline,
    is_cost_hidden,
    leading_statistic,
    main_configuration,
    many_failures,
    same_except_k,
)
from orchestration.commands.sweep.next_command import is_overloaded_application, suggest
from orchestration.commands.sweep.protection import protection
from orchestration.commands.sweep.requests import with_rare_names_pooled
from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.findings import causes, wording
from orchestration.findings.configurations import (
    Configuration,
    Operation,
    RunVerdict,
    configurations_of,
    latency_effect,
)
from orchestration.findings.figure import UNRELIABLE
from orchestration.findings.threshold_results import (
    RunResult,
    ThresholdResult,
    evaluate_all,
    finding,
    in_words,
    result_of,
)
from orchestration.findings.threshold_results import exit_code as of_thresholds
from orchestration.findings.waiting import Doubt, doubt_about_wait
from orchestration.findings.wording import listed
from orchestration.report.suggestion import Suggestion
from orchestration.runs.reasons import Code, Reason, merge_reasons
from orchestration.text import count

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.runs.records import Run


SCHEMA = 2


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a sweep; written as ``summary.json``.

    Attributes:
        run: ``<scenario>/<UTC timestamp>``.
        engine: the engine's name. For the built-in store it is ``local``, ``compose`` or
            ``attached``.
        seed: the random seed.
        ack: the acknowledgment level. It is ``memory and fsync`` if both were measured, and
            ``mixed`` if the nodes differ.
        verdict: ``violated`` if replicas differ, and ``unknown`` without a valid result or if a
            follower was behind or unreachable.
        doubt: why the sweep is inconclusive: even valid latencies do not show what ``main_k``
            costs. Otherwise None.
        result: the result of all thresholds: ``failed`` if one was breached, otherwise ``unknown``,
            ``unclear`` or ``passed``. It is None without thresholds.
        status: ``complete``, ``interrupted`` or ``failed``.
        planned_trials: the number of planned trials.
        trials_done: the number of finished trials.
        missing: a description of the trials that did not run.
        title, headline: the main result, in a short and a full form.
        sentence: the headline, guarantees, advice and command in one text.
        main_k: the k that the headline describes.
        guarantees: sentences on the durability and availability of that k. The list is empty if
            replicas differed, or the workload may not have waited.
        advice: what to do about missing results. It introduces ``next_command``, or replaces it.
        next_command: the command that would provide them, if there is one.
        configurations: one per k and acknowledgment level.
    """

    schema: int = SCHEMA
    run: str
    engine: str
    followers: int
    seed: int | None
    ack: str
    verdict: RunVerdict
    doubt: Doubt | None = None
    result: RunResult | None
    status: str
    planned_trials: int | None
    trials_done: int
    missing: str | None
    title: str
    sentence: str
    headline: str
    main_k: int | None
    guarantees: list[str]
    advice: str
    next_command: str | None
    configurations: list[Configuration] = msgspec.field(name="cells")
    thresholds: list[ThresholdResult]


def summarise(run: Run) -> Summary:
    manifest, rows = run.manifest, run.rows
    configurations = configurations_of(rows, manifest.ack)
    outcomes = evaluate_all(
        manifest.settings.thresholds, configurations, rows, manifest.settings.quorums
    )
    main = main_configuration(configurations, manifest)
    is_hidden = main is not None and is_cost_hidden(rows, configurations, main)
    reported = _reported(run, configurations)
    # The headline is about a row of the table, in which rare request names are pooled.
    pooled = with_rare_names_pooled(run, configurations) if manifest.custom else configurations
    pooled_main = main_configuration(pooled, manifest)
    title, second = headline(run, [*map(_without_costs, pooled)] if is_hidden else pooled)
    if doubt := doubt_about_wait(rows):
        title = f"{wording.WAIT_DOUBTS[doubt].capitalize()}, so this run gives no guarantee"
        second = wording.CHECK_WAIT.capitalize()
    verdict = (
        "violated" if run.has_mismatch else _verdict(configurations, has_thresholds=bool(outcomes))
    )
    if verdict == "valid" and run.lacks_followers:
        verdict = "unknown"
    if verdict == "violated":
        title, second = "The replicas have different data, so this run gives no guarantee", title
    failures = many_failures(run, configurations)
    text = " ".join(f"{sentence}." for sentence in (title, second, failures) if sentence)
    was_busy = main and not doubt and (is_hidden or _was_busy(run, configurations, main))
    is_decided = result_of(outcomes) in {"passed", "failed"}
    needs_advice = (was_busy and not is_decided) or is_overloaded_application(configurations)
    advice, command = suggest(run, configurations) if needs_advice else Suggestion()
    guarantees = []
    # A run in which replicas differ has refuted what its write quorum should guarantee.
    if main and not doubt and verdict != "violated":
        last_trial = next(row for row in reversed(rows) if main.has(row))
        guarantees = protection(run, last_trial, main.ack)
    if not doubt:
        doubt = _doubt_about_cost(pooled_main) if pooled_main else None
    return Summary(
        run=manifest.run,
        engine=manifest.engine,
        followers=manifest.followers,
        seed=manifest.seed,
        ack=manifest.ack,
        verdict=verdict,
        doubt=doubt,
        result=result_of(outcomes),
        status=manifest.status,
        planned_trials=manifest.planned_trials,
        trials_done=len(rows),
        missing=wording.missing(run, ""),
        title=title,
        sentence=" ".join(filter(None, [text, *guarantees, advice, command])),
        headline=text,
        main_k=main.k if main else None,
        guarantees=guarantees,
        advice=advice,
        next_command=command,
        configurations=reported,
        thresholds=outcomes,
    )


def reported_configurations(run: Run) -> list[Configuration]:
    """Return the configurations as the sweep's own report has them, for other commands."""
    return _reported(run, configurations_of(run.rows, run.manifest.ack))


def _reported(run: Run, configurations: list[Configuration]) -> list[Configuration]:
    main = main_configuration(configurations, run.manifest)
    if main and is_cost_hidden(run.rows, configurations, main):
        return [*map(_without_costs, configurations)]
    return configurations


def _without_costs(configuration: Configuration) -> Configuration:
    busy = [Reason(Code.BUSY_DIFFERENCE)]
    added = {
        statistic: replace(figure, within=None)
        if figure.mark
        else replace(figure, ci95=None, mark=UNRELIABLE, reasons=busy)
        for statistic, figure in configuration.added_ms.items()
    }
    return replace(
        configuration,
        cost_ms=None,
        disk_cost_ms=None,
        added_ms=added,
        disk_added_ms={},
        shown_cost_ms=added.get("mean"),
    )


def _was_busy(run: Run, configurations: Sequence[Configuration], main: Configuration) -> bool:
    """Whether the main result is distorted, and idle cores would correct that."""
    if has_conclusive_cost(main):
        return False
    shown = main.shown_cost_ms or main.shown_ms.get("mean")
    baseline = same_except_k(configurations, main)[0]
    trials = [row for row in run.rows if main.has(row) or baseline.has(row)]
    invalid = [row for row in trials if row.status == "invalid"]
    return bool(shown and shown.mark) and all(map(causes.has_timed_out, invalid))


def has_conclusive_cost(result: Configuration | Operation) -> bool:
    added = result.added_ms.get(leading_statistic(result))
    return added is not None and added.is_conclusive


def _doubt_about_cost(main: Configuration) -> Doubt | None:
    results: list[Configuration | Operation] = [main, *main.operations.values()]
    has_answer = (main.throughput and main.throughput.is_significant) or any(
        latency_effect(result, leading_statistic(result)) == "higher" for result in results
    )
    return "noisy" if latency_effect(main, "mean") == "noisy" and not has_answer else None


def _verdict(configurations: Sequence[Configuration], *, has_thresholds: bool) -> RunVerdict:
    if any(configuration.throughput for configuration in configurations):
        return "valid"
    if has_thresholds:  # they ask about single values of k, which need no baseline
        means = (configuration.shown_ms.get("mean") for configuration in configurations)
        return "valid" if any(mean and mean.is_bounded for mean in means) else "unknown"
    baselines = (same_except_k(configurations, each)[0] for each in configurations)
    has_baseline = any(baseline.is_quotable for baseline in baselines)
    return "valid" if has_baseline or any(map(has_conclusive_cost, configurations)) else "unknown"


# --------------------------------------------------------------------------------------------------
# The exit code of a sweep that was not stopped, and the reason if it is not 0.


def exit_code(summary: Summary, *, is_strict: bool = False) -> ExitCode:
    """Return the exit code for the results.

    A violation comes before a breached threshold, and that before unknown results. With
    ``is_strict``, a configuration that is not ok counts as unknown, and so does a marked figure.
    """
    objectives = of_thresholds(summary.thresholds)
    if summary.verdict != "violated" and objectives is ExitCode.BREACHED:
        return ExitCode.BREACHED
    if is_strict and not _is_clean(summary):
        objectives = ExitCode.UNKNOWN
    return OF_VERDICT[summary.verdict] or objectives


def _is_clean(summary: Summary) -> bool:
    tested = [check.figure for outcome in summary.thresholds for check in outcome.checks]
    is_marked = any(figure and figure.mark for figure in tested)
    return not is_marked and all(each.status == "ok" for each in summary.configurations)


def conclude(summary: Summary, *, is_strict: bool = False) -> tuple[ExitCode, str]:
    code = exit_code(summary, is_strict=is_strict)
    return code, describe_exit_reason(summary) if code is not ExitCode.OK else ""


def describe_exit_reason(summary: Summary) -> str:
    """Return the most serious reason why the exit code of a run is not 0."""
    keys = [configuration.key for configuration in summary.configurations]
    if differing := [
        configuration.key
        for configuration in summary.configurations
        if configuration.parity == "mismatch"
    ]:
        return f"The replica check found different data at {listed(differing, among=keys)}."
    if summary.verdict == "violated":
        return "The replica check found different data after a discarded trial."
    for status in ("breached", "unknown", "unclear"):
        if outcomes := [outcome for outcome in summary.thresholds if outcome.status == status]:
            joint = ", measured " if status == "breached" else ": "
            texts = "; ".join(f"{outcome.text}{joint}{finding(outcome)}" for outcome in outcomes)
            return f"{count(len(outcomes), 'threshold')} {in_words(status)}: {texts}."
    reasons = merge_reasons(
        (note.reason, configuration.key)
        for configuration in summary.configurations
        for note in configuration.remarks
        if "mean" in note.missing or note.reason.code == Code.LAG_IN_STATISTIC
    )
    sentences = [
        f"The latency at {listed(named, among=keys)} is inconclusive, because "
        f"{reason.describe(summary.engine)}."
        for reason, named in reasons
    ]
    if unchecked := [each.key for each in summary.configurations if each.parity == "error"]:
        sentences.append(f"The replica check did not pass at {listed(unchecked, among=keys)}.")
    if summary.status == "complete" and summary.missing:
        sentences.append(summary.missing)
    return " ".join(sentences) or summary.headline
