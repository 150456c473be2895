"""The three answers with which an application's memo begins: cost, load and failover; pure."""

from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from typing import Final

from orchestration.config.fault_names import shown_name
from orchestration.config.limits import format_quorums
from orchestration.decide.advise.choice.next_command import NextRuns
from orchestration.decide.advise.choice.reasons import Reasons, evidence_in_words
from orchestration.decide.advise.choice.requirements import check_rate
from orchestration.decide.advise.evidence import APP_DOWNTIME, RATE, Ending, of_quantity
from orchestration.decide.advise.observations.cost import is_cost_known, main_cost
from orchestration.decide.advise.observations.facts import coverage_of, facts_of
from orchestration.decide.advise.observations.load import load_in_words
from orchestration.decide.advise.observations.policy import option_with_same_cost
from orchestration.decide.advise.sources import rehearsals
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import (
    MET,
    MISSED,
    UNKNOWN,
    Advice,
    Answer,
    Answers,
    CostAnswer,
    FailoverAnswer,
    LoadAnswer,
    Option,
    OwnWorkload,
)
from orchestration.decide.advise.wording import cost_sentences
from orchestration.failover.drill.application_sentences import rarely_confirmed
from orchestration.failover.rehearsal import write_sentences
from orchestration.failover.rehearsal.summary import FaultResult
from orchestration.latency.results.incidents import often_failing
from orchestration.latency.saturate.results import rate_in_words
from orchestration.report.markup import code
from orchestration.text import exact, series

_WORDS: Final[Mapping[Answer, str]] = {MET: "Yes", MISSED: "No", UNKNOWN: "Not known"}


def quorum_in_question(advice: Advice) -> int:
    """Return the k of the answers. It is never 0, because the user asks what a quorum changes.

    It is the recommended k, or else a drilled one. Otherwise it is the smallest k above 0,
    preferably one that may still meet the requirements.
    """
    hopeful_first = sorted(advice.options, key=lambda option: option.answer == MISSED)
    candidates = filter(None, [advice.described, *hopeful_first])
    return next((option.k for option in candidates if option.k), 1)


def answers(option: Option, advice: Advice, next_runs: NextRuns) -> Answers:
    measured = option_with_same_cost(option, advice) or option
    return Answers(
        k=option.k,
        cost=CostAnswer(
            text=" ".join(cost_sentences.cost(option, advice)),
            added_ms=main_cost(measured, advice).added if is_cost_known(option, advice) else None,
        ),
        load=_load(option, measured, advice, next_runs),
        failover=_failover(option, next_runs),
    )


# --- does it carry its load? ----------------------------------------------------------------------


def _load(option: Option, measured: Option, advice: Advice, next_runs: NextRuns) -> LoadAnswer:
    own, stated = advice.workload, advice.conditions.writes_per_s
    if own is None or next_runs.subject.application is None:
        return LoadAnswer(text="Not known. Run `quorumeter sweep -f FILE` with its locustfile.")
    sweep = next_runs.sweep
    if sweep and sweep.manifest.status == "failed" and option.sustains != MISSED:
        return LoadAnswer(text="Not known, because the sweep stopped early.")
    if not (measured.load or measured.sustained):
        return LoadAnswer(text="Not known, because the sweep did not include this k.")
    # A closed loop slows down instead of falling behind, so it always carries its own rate.
    swept = measured.load.rate if measured.load and not measured.load.is_closed else None
    if not (rate := advice.rate_needed or swept):
        reached = load_in_words(measured, advice.workload)
        seen = _maximum(measured) or (reached and f" The sweep's users reached {reached}.")
        return LoadAnswer(text=f"Not known.{seen} Pass your peak rate as `--writes-per-s`.")
    reasons = Reasons(option, advice, next_runs)
    answer, why = check_rate(rate, option, advice, coverage_of(next_runs.subject), reasons)
    if answer == MET and measured.latency and often_failing(measured.latency):
        is_in_headline = option == advice.recommended
        failure = "too many requests failed" if is_in_headline else facts_of(option, advice).failure
        answer, why = UNKNOWN, f"in the sweep, {failure}"
    whose = "your" if stated else "the sweep's"
    at_rate = f"at {whose} {_rate_in_words(rate, own)}"
    if answer == MET:
        return LoadAnswer(answer=MET, text=f"Yes, {at_rate}.{_maximum(measured)}", rate=rate)
    # If the rate keeps k from being recommended, the headline states it.
    start = _WORDS[answer] if option.sustains == answer else f"{_WORDS[answer]}, {at_rate}"
    text = f"{start}: {why}."
    if answer == MISSED:
        text += _maximum(measured) or _reached(measured)
        if any(not each.k and each.sustains == MET for each in advice.options):
            text += " At k=0, it carries that load."
    return LoadAnswer(answer=answer, text=text, rate=rate, why=why)


def _rate_in_words(rate: float, own: OwnWorkload) -> str:
    text = f"{exact(rate)} {own.rate_unit}"
    if not own.requests_per_task:
        return f"{text}, including reads"
    requests = rate_in_words(rate * own.requests_per_task)
    return f"{text} (about {requests} requests/s, including reads)"


def _reached(measured: Option) -> str:
    if not (measured.latency and measured.latency.achieved_rate):
        return ""
    rate = rate_in_words(measured.latency.achieved_rate)
    return f" It completed {rate} requests/s; `quorumeter saturate` finds its limit."


def _maximum(measured: Option) -> str:
    """Return a sentence on the search, with a space before it, or ""."""
    evidence = measured.evidence(RATE)
    if not (measured.sustained and evidence and evidence.interval.least):
        return ""
    rate = evidence_in_words(RATE, evidence)
    return f" Its maximum with {measured.sustained.objective} is {rate}."


# --- does it survive a failover? ------------------------------------------------------------------


def _failover(option: Option, next_runs: NextRuns) -> FailoverAnswer:
    """A yes needs every default fault that can be injected. Without any, it needs a drill."""
    subject = next_runs.subject
    results = [result for run in subject.rehearsals if run.k == option.k for result in run.faults]
    found = _by_outcome(results, option)
    drilled, of_drills = _other_tests(option)
    is_open = found.inconclusive or {*found.not_rehearsed} - subject.unsupported_faults
    answer = UNKNOWN
    if found.failed or drilled == MISSED:
        answer = MISSED
    elif not is_open and drilled != UNKNOWN and (found.recovered or drilled == MET):
        answer = MET
    is_unchecked = answer == MET and not found.checked_writes
    opening = "Yes, but its writes were not checked." if is_unchecked else f"{_WORDS[answer]}."
    if answer == UNKNOWN and drilled == MET:
        opening = "Not known for every kind of fault."
    sentences = [
        opening,
        of_drills,
        *(_rehearsed(found, results) if results else _unused_rehearsals(subject)),
    ]
    if results and not (found.checked_writes or is_unchecked):
        sentences.append("Its writes were not checked.")
    if answer != MISSED and results and not any(result.writes for result in results):
        sentences.append(write_sentences.HOW_TO_CHECK)
    if answer == UNKNOWN and drilled != UNKNOWN:
        purpose = "To test the others" if drilled == MET else "To find out"
        sentences.append(f"{purpose}, {next_runs.for_rehearsal(option.k)}.")
    return replace(found, answer=answer, text=" ".join(filter(None, sentences)))


def _by_outcome(results: Sequence[FaultResult], option: Option) -> FailoverAnswer:
    """If several results of a fault still stand, the worst one counts."""
    failed = {result.fault for result in results if rehearsals.is_failure(result, option.k)}
    unclear = {result.fault for result in results if not rehearsals.has_answer(result, option.k)}
    unclear -= failed
    rehearsed = {result.fault for result in results}
    faults = rehearsals.default_faults(option.engine)
    return FailoverAnswer(
        recovered=[fault for fault in faults if fault in rehearsed - failed - unclear],
        failed=[fault for fault in faults if fault in failed],
        inconclusive=[fault for fault in faults if fault in unclear],
        not_rehearsed=[fault for fault in faults if fault not in rehearsed],
        checked_writes=sum(
            kind.acknowledged for result in results for kind in result.writes if not kind.obstacle
        ),
    )


def _other_tests(option: Option) -> tuple[Answer | None, str]:
    """Return what drills show, or a loss in any run. A passed rehearsal overrules neither."""
    if any(observation.is_loss for observation in option.observations):
        return MISSED, "The database lost acknowledged writes."
    if any(drill.application and drill.application.is_broken for drill in option.drills):
        return MISSED, "It did not recover in a drill."
    is_unfinished = any(each.ending is Ending.UNFINISHED for each in option.drilled)
    if is_unfinished or not all(drill.is_recovered for drill in option.drills):
        return UNKNOWN, "A drill ended before it had recovered, so repeat that drill."
    downtimes = of_quantity(option.drilled, APP_DOWNTIME)
    if any(each.supports_k and each.most is not None for each in downtimes):
        return MET, "It recovered in a drill of your cluster."
    return None, ""


def _rehearsed(found: FailoverAnswer, results: Sequence[FaultResult]) -> Iterator[str]:
    outcomes = {
        "failed in": found.failed,
        "had no clear result in": found.inconclusive,
        "recovered from": found.recovered,
    }
    clauses = (f"{verb} {_in_words(faults)}" for verb, faults in outcomes.items() if faults)
    yield f"In a local rehearsal, it {', and '.join(clauses)}."
    if found.checked_writes:
        yield f"Checked writes: {rehearsals.writes_in_words(results)}."
    if met := rehearsals.limits_with("passed", results):
        yield f"It met {series(map(code, met))} there."
    apps = [each.drill.application for each in results if each.drill and not found.failed]
    for caution in rarely_confirmed(kind for app in apps if app for kind in app.kinds):
        yield caution.cause
    if found.not_rehearsed:
        yield f"Not rehearsed: {_in_words(found.not_rehearsed)}."


def _in_words(faults: Sequence[str]) -> str:
    return series(map(shown_name, faults))


def _unused_rehearsals(subject: Subject) -> Iterator[str]:
    if quorums := {run.k for run in subject.rehearsals}:
        yield f"It was rehearsed only at k={format_quorums(quorums)}."
    elif subject.has_other_rehearsals:
        yield "The rehearsal had another `--app` or locustfile than the sweep."
