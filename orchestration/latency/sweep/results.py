"""The results of a sweep: ``summary.json`` and the exit code.

docs/reference/run-files.md explains each field of the file.
"""

from typing import cast

import msgspec

from orchestration.errors import ExitCode
from orchestration.latency.records.reasons import Code, merge_reasons
from orchestration.latency.records.run import Run
from orchestration.latency.results import causes, wording
from orchestration.latency.results.configurations import Configuration, RunVerdict
from orchestration.latency.results.outcomes import Conclusion
from orchestration.latency.results.threshold_results import (
    RunResult,
    ThresholdResult,
    finding,
    in_words,
    result_of,
)
from orchestration.latency.results.waiting import Doubt
from orchestration.latency.results.wording import listed
from orchestration.latency.sweep import costs
from orchestration.latency.sweep.headline import headline
from orchestration.latency.sweep.next_command import has_fault, is_overloaded_application, suggest
from orchestration.latency.sweep.outcome import EXIT_CODES, Cause, Outcome, Status, outcome_of
from orchestration.latency.sweep.protection import Protection, protection
from orchestration.report.suggestion import Suggestion
from orchestration.text import count

SCHEMA = 2
EXPLAINED_BY_GAPS = frozenset({Status.FOLLOWER_MISSING, Status.NO_RESULT, Status.INVALID_TRIAL})


class Summary(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """The results of a sweep; written as ``summary.json``.

    Attributes:
        run: ``<scenario>/<UTC timestamp>``.
        engine: the engine's name. For the built-in store it is ``local``, ``compose`` or
            ``attached``.
        seed: the random seed.
        ack: the acknowledgment level. It is ``memory and fsync`` if both were measured, and
            ``mixed`` if the nodes differ.
        conclusion: ``valid``, ``inconclusive``, ``overload`` or ``violated``. The sweep exits with
            code 0 only if this is ``valid``, and all thresholds passed.
        verdict: whether there is any result: ``violated`` if replicas differ, and ``unknown``
            without a valid result or if a follower was behind or unreachable.
        doubt: why even valid latencies do not show what ``main_k`` costs. Otherwise None.
        result: the result of all thresholds: ``failed`` if one was breached, otherwise ``unknown``,
            ``unclear`` or ``passed``. It is None without thresholds.
        status: ``complete``, ``interrupted`` or ``failed``.
        planned_trials: the number of planned trials.
        trials_done: the number of finished trials.
        missing: a description of the trials that did not run.
        title, headline: the main result, in a short and a full form.
        sentence: the headline, guarantees, advice and command in one text.
        main_k: the k that the headline describes, unless that compares the lab's smallest and
            largest k.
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
    conclusion: Conclusion = msgspec.field(name="outcome")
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

    @property
    def outcome(self) -> Outcome:
        """What these fields express. It is not stored, because the run's files determine it."""
        return cast("Outcome", vars(self)["outcome"])


def summarise(run: Run) -> Summary:
    manifest = run.manifest
    outcome = outcome_of(run)
    sweep = outcome.sweep
    sentences = headline(outcome)
    text = " ".join(f"{sentence}." for sentence in sentences if sentence)
    advice, command = _next_step(outcome)
    guaranteed = protection_in(outcome)
    guarantees = guaranteed.sentences if guaranteed else []
    summary = Summary(
        run=manifest.run,
        engine=manifest.engine,
        followers=manifest.followers,
        seed=manifest.seed,
        ack=manifest.ack,
        conclusion=outcome.conclusion,
        verdict=outcome.verdict,
        doubt=outcome.doubt_about_wait or ("noisy" if outcome.has(Status.NOISY) else None),
        result=result_of(sweep.thresholds),
        status=manifest.status,
        planned_trials=manifest.planned_trials,
        trials_done=len(run.rows),
        missing=wording.missing(run, ""),
        title=sentences[0],
        sentence=" ".join(filter(None, [text, *guarantees, advice, command])),
        headline=text,
        main_k=sweep.main.k if sweep.main else None,
        guarantees=guarantees,
        advice=advice,
        next_command=command,
        configurations=costs.as_reported(run, sweep.measured),
        thresholds=sweep.thresholds,
    )
    vars(summary)["outcome"] = outcome
    return summary


def protection_in(outcome: Outcome) -> Protection | None:
    """Return what the main k guarantees, unless the run has cast doubt on that."""
    run, main = outcome.sweep.run, outcome.sweep.main
    if main is None or outcome.has(Status.REPLICAS_DIFFER) or outcome.doubt_about_wait:
        return None
    last_trial = next(row for row in reversed(run.rows) if main.has(row))
    return protection(run, last_trial, main.ack)


def _next_step(outcome: Outcome) -> Suggestion:
    """Suggest another run if the load or the machine kept this one from showing its main result."""
    sweep, main = outcome.sweep, outcome.sweep.main
    if has_fault(sweep.run):
        return Suggestion()
    if is_overloaded_application(sweep.configurations):
        return suggest(sweep.run, sweep.configurations)
    if main is None or sweep.are_thresholds_decided or outcome.doubt_about_wait:
        return Suggestion()
    figure = main.shown_cost_ms or main.shown_ms.get("mean")
    if figure is None or figure.is_valid or costs.shows_cost(main) or sweep.shows_cost_at(main):
        return Suggestion()
    baseline = sweep.baseline_of(main)
    trials = [row for row in sweep.run.rows if main.has(row) or baseline.has(row)]
    if any(row.status == "invalid" and not causes.has_timed_out(row) for row in trials):
        return Suggestion()  # idle cores would not correct that
    return suggest(sweep.run, sweep.configurations)


# --------------------------------------------------------------------------------------------------
# The exit code of a sweep that was not stopped, and the reason if it is not 0.


def exit_code(summary: Summary, *, is_strict: bool = False) -> ExitCode:
    return EXIT_CODES[summary.outcome.cause(is_strict=is_strict)]


def conclude(summary: Summary, *, is_strict: bool = False) -> tuple[ExitCode, str]:
    cause = summary.outcome.cause(is_strict=is_strict)
    return EXIT_CODES[cause], _describe_cause(cause, summary).strip()


def _describe_cause(cause: Cause, summary: Summary) -> str:
    match cause:
        case Cause.REPLICAS_DIFFER:
            return _describe_mismatch(summary)
        case Cause.THRESHOLD_BREACHED | Cause.THRESHOLD_UNDECIDED:
            return _describe_thresholds(summary)
        case Cause.INCONCLUSIVE if summary.outcome.status in EXPLAINED_BY_GAPS:
            return _describe_gaps(summary) or summary.headline
        case Cause.INCONCLUSIVE | Cause.OVERLOAD:
            return summary.headline
        case Cause.STRICT:
            return f"With --strict, a distorted result does not pass. {_describe_gaps(summary)}"
        case Cause.SUCCESS:
            return ""


def _describe_mismatch(summary: Summary) -> str:
    differing = [each.key for each in summary.outcome.at(Status.REPLICAS_DIFFER)]
    if not differing:
        return "The replica check found different data after a discarded trial."
    keys = [configuration.key for configuration in summary.configurations]
    return f"The replica check found different data at {listed(differing, among=keys)}."


def _describe_thresholds(summary: Summary) -> str:
    """Name the thresholds that have the worst result."""
    status = "breached" if summary.result == "failed" else summary.result
    worst = [threshold for threshold in summary.thresholds if threshold.status == status]
    joint = ", measured " if status == "breached" else ": "
    texts = "; ".join(f"{threshold.text}{joint}{finding(threshold)}" for threshold in worst)
    return f"{count(len(worst), 'threshold')} {in_words(worst[0].status)}: {texts}."


def _describe_gaps(summary: Summary) -> str:
    """Return sentences on the latencies, replica checks and trials that are missing."""
    keys = [configuration.key for configuration in summary.configurations]
    reasons = merge_reasons(
        (note.reason, configuration.key)
        for configuration in summary.configurations
        for note in configuration.remarks
        if "mean" in note.missing or note.reason.code == Code.LAG_IN_STATISTIC
    )
    sentences = [
        f"The latency at {listed(named, among=keys)} is not valid, because "
        f"{reason.describe(summary.engine)}."
        for reason, named in reasons
    ]
    if unchecked := [each.key for each in summary.configurations if each.parity == "error"]:
        sentences.append(f"The replica check did not pass at {listed(unchecked, among=keys)}.")
    if summary.status == "complete" and summary.missing:
        sentences.append(summary.missing)
    return " ".join(sentences)
