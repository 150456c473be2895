"""The one decision from which the headline, the badge and the exit code follow; pure."""

from enum import Enum
from typing import NamedTuple

from msgspec.structs import replace

from orchestration.commands.advise.evidence import Ending
from orchestration.commands.advise.facts import facts_of
from orchestration.commands.advise.in_force import given_up
from orchestration.commands.advise.load import overload_in_words
from orchestration.commands.advise.policy import policy_of, setting_name
from orchestration.commands.advise.summary import MET, MISSED, Advice, Option
from orchestration.config.limits import format_quorums
from orchestration.engines.interface.runbook import replication_of, runbook_of
from orchestration.engines.interface.unknown import (
    HiddenQuorum,
)
from orchestration.errors import ExitCode
from orchestration.report.document import Tone
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import exact, series


class Status(Enum):
    """A badge and its tone, from the worst to the best."""

    NONE_QUALIFIES = "no k qualifies", "bad"
    INCONCLUSIVE = "inconclusive", "doubtful"
    CAN_LOSE_DATA = "can lose data", "bad"
    NOT_RESUMED = "writes did not resume", "bad"
    UNEXPLAINED_LOSS = "a run lost data", "bad"
    NOT_RECOVERED = "application not recovered", "bad"
    REHEARSAL_FAILED = "a rehearsal failed", "bad"
    REQUESTS_FAILED = "requests failed", "bad"
    TOO_FEW_CONNECTIONS = "too few connections", "bad"
    LIMIT_BREACHED = "a run breached a limit", "bad"
    QUORUM_UNKNOWN = "k unknown", "doubtful"
    COST_UNKNOWN = "cost inconclusive", "doubtful"
    UNPROTECTED_AFTERWARD = "a failover lowered k", "doubtful"
    REHEARSAL_INCONCLUSIVE = "rehearsal inconclusive", "doubtful"
    UNTESTED = "no failover tested", "doubtful"
    FEW_FAILOVERS = "few failovers tested", "doubtful"
    RECOMMENDED = "recommended", "good"

    def __init__(self, badge: str, tone: Tone) -> None:
        self.badge, self.tone = badge, tone


class Decision(NamedTuple):
    status: Status
    headline: str
    exit_code: ExitCode


def decide(advice: Advice) -> Decision:
    """A limit that the application breached in a rehearsal fails the memo, but rules out no k."""
    decision = _decide_quorum(advice)
    if not (breached := advice.conditions.breached_in_rehearsal):
        return decision
    is_ruled_out = decision.status is Status.NONE_QUALIFIES
    return Decision(
        decision.status if is_ruled_out else Status.REHEARSAL_FAILED,
        f"{decision.headline} The application did not meet {series(map(code, breached))}.",
        ExitCode.BREACHED,
    )


def _decide_quorum(advice: Advice) -> Decision:
    """A cluster that hides its k always has its say, but sets the result only if it is alone."""
    unmet = [
        (option.hidden, option)
        for option in advice.described_options
        if option.hidden and option not in advice.recommended_options
    ]
    answers = [_as_it_is(k, option, advice) + _bad_news(option, advice) for k, option in unmet]
    if len(unmet) < len(advice.options) or not unmet:
        decision = _choose(advice)
        return decision._replace(headline=" ".join([decision.headline, *answers]))
    doubts = {doubt for _, option in unmet for doubt in _doubts(option, advice)}
    if advice.conditions.requirements and not advice.is_open:
        doubts.add(Status.NONE_QUALIFIES)
    exit_code = ExitCode.UNKNOWN if advice.is_open else ExitCode.BREACHED
    return Decision(min(doubts, key=[*Status].index), " ".join(answers), exit_code)


def _choose(advice: Advice) -> Decision:
    options = advice.recommended_options
    engines = dict.fromkeys(option.engine for option in advice.options)
    overloads = [text for engine in engines if (text := overload_in_words(advice, engine))]
    if not options:
        # No run could show that k=0 prevents data loss.
        must_protect = advice.conditions.needs_protection or not advice.conditions.requirements
        is_hopeless = 0 < len(overloads) == len(engines) and must_protect
        headline = " ".join(overloads if is_hopeless else [*overloads, _why_none(advice)])
        if advice.is_open and not is_hopeless:
            return Decision(Status.INCONCLUSIVE, headline, ExitCode.UNKNOWN)
        return Decision(Status.NONE_QUALIFIES, headline, ExitCode.BREACHED)
    doubts = {doubt for option in options for doubt in _doubts(option, advice)}
    # Requirements say what the user needs to know. Without them, that includes what k costs.
    has_gaps = bool(doubts & {Status.COST_UNKNOWN, Status.NOT_RESUMED})
    for option in options:
        facts = facts_of(option, advice)
        has_gaps |= facts.has_lost_after_failover or not facts.is_recovered_at_k
    is_complete = bool(advice.chosen) and (bool(advice.conditions.requirements) or not has_gaps)
    is_complete &= Status.REQUESTS_FAILED not in doubts
    answers = [_recommendation(option, advice) + _bad_news(option, advice) for option in options]
    first = [given_up(option, advice) for option in options]
    first += [facts_of(option, advice).shortage for option in options]
    return Decision(
        status=min(doubts, key=[*Status].index, default=Status.RECOMMENDED),
        headline=" ".join(filter(None, [*first, *overloads, *answers])),
        exit_code=ExitCode.OK if is_complete else ExitCode.UNKNOWN,
    )


def _doubts(option: Option, advice: Advice) -> set[Status]:
    facts = facts_of(option, advice)
    cluster = advice.existing.get(option.engine)
    drilled = cluster.observations if cluster else []
    # What happened at an unknown k may have happened at this one.
    relevant = [observation for observation in drilled if observation.k in {option.k, None}]
    has_lost = any(observation.is_loss for observation in relevant)
    is_enough = advice.conditions.requirements or facts.is_loss_bound_tight
    applies = {
        Status.CAN_LOSE_DATA: _can_lose_data(option),
        Status.NOT_RESUMED: any(each.ending is Ending.UNFINISHED for each in relevant),
        Status.UNEXPLAINED_LOSS: has_lost
        or facts.has_lost_after_failover
        or facts.has_skipped_loss,
        Status.NOT_RECOVERED: not facts.is_recovered,
        Status.REHEARSAL_FAILED: bool(facts.failed_rehearsals),
        Status.REQUESTS_FAILED: facts.has_new_failures,
        Status.TOO_FEW_CONNECTIONS: bool(facts.shortage),
        Status.LIMIT_BREACHED: bool(facts.breached),
        Status.QUORUM_UNKNOWN: isinstance(option.quorum, HiddenQuorum),
        Status.COST_UNKNOWN: not facts.is_cost_known,
        Status.UNPROTECTED_AFTERWARD: facts.is_lowered_by_failover,
        Status.REHEARSAL_INCONCLUSIVE: bool(facts.inconclusive_rehearsals),
        Status.UNTESTED: not (option.is_tested or option.is_rehearsed),
        Status.FEW_FAILOVERS: option.answer != MET or not (is_enough and option.is_tested),
    }
    return {status for status, does_apply in applies.items() if does_apply}


def _can_lose_data(option: Option) -> bool:
    return option.quorum == 0 or option.protection == MISSED


def _as_it_is(k: HiddenQuorum, option: Option, advice: Advice) -> str:
    sentences = [k.describe(recorded_engine(option.engine).follower_noun)]
    subject = f"the {option.engine} cluster" if advice.has_several_engines else "the cluster"
    advice = replace(advice, options=advice.options_of(option.engine))
    if option.protection == MISSED:
        sentences.append("A drill lost acknowledged writes.")
    if option.answer == MET:
        sentences.append(f"As it is, {subject} {_needs(advice)}.")
    elif option.sustains == MISSED:
        rate = f"{exact(advice.rate_needed or 0.0)} {advice.rate_unit}"
        sentences.append(f"As it is, {subject} does not sustain {rate}.")
    elif advice.conditions.requirements and option.answer == MISSED:
        sentences.append(f"As it is, {subject} misses your requirements.")
    elif advice.conditions.requirements:
        sentences.append(f"Whether {subject} {_needs(advice)} is inconclusive.")
    return " ".join(sentences)


def _recommendation(option: Option, advice: Advice) -> str:
    if isinstance(option.quorum, HiddenQuorum):
        return _as_it_is(option.quorum, option, advice)
    policy = policy_of(option, advice)
    title = runbook_of(policy).title or f"Use {replication_of(policy)}"
    where = f" on {option.engine}" if advice.has_several_engines else ""
    # The user's rate is tested only on an engine that has a search.
    advice = replace(advice, options=advice.options_of(option.engine))
    if _can_lose_data(option):
        safe = [
            other.k for other in advice.options if other.answer == MET and not _can_lose_data(other)
        ]
        alternative = "No k is known to do so without data loss."
        if safe:
            alternative = f"The smallest k that does so without data loss is k={safe[0]}."
        setting = replication_of(policy).capitalize()
        return f"{setting} (k={option.k}){where} {_needs(advice)}, but can lose data. {alternative}"
    if facts_of(option, advice).shortage and runbook_of(policy).configuration:
        title = f"Once that is resolved, {title[0].lower()}{title[1:]}"
    text = f"{title} (k={option.k}){where}."
    answers = advice.answers_on(option)
    has_rate = bool(advice.rate_needed) and not (answers and answers.load.rate)
    if advice.conditions.requirements or has_rate:
        text += f" It {_needs(advice, has_rate=has_rate)}."
    if facts_of(option, advice).has_lost_after_failover:
        text += " In a drill, it ended at a failover, and the next failover lost data."
    if Status.NOT_RESUMED in _doubts(option, advice):
        text += " First find out why writes did not resume in a drill."
    return text


def _bad_news(option: Option, advice: Advice) -> str:
    facts = facts_of(option, advice)
    failure = f" In the sweep at this k, {facts.failure}." if facts.failure else ""
    if facts.breached:
        failure += f" A run at this k did not meet {series(map(code, facts.breached))}."
    # A rehearsal at any k counts, because an application usually fails in the same way at each.
    news = {"failed": facts.failed_rehearsals, "was inconclusive": facts.inconclusive_rehearsals}
    return failure + "".join(
        f" A rehearsal at k={format_quorums(quorums)} {text}."
        for text, quorums in news.items()
        if quorums
    )


def _why_none(advice: Advice) -> str:
    if not advice.options:
        return "These drills give no basis for recommending a change of the write quorum."
    losing = [setting_name(option, advice) for option in advice.refuted_options]
    if losing and not advice.conditions.requirements:
        return f"No k is recommended, because a drill lost data despite {series(losing)}."
    if advice.is_open:
        return f"Whether any k {_needs(advice)} is still inconclusive."
    return f"No k {_needs(advice)}."


def _needs(advice: Advice, *, has_rate: bool = True) -> str:
    """Return the requirements as a predicate: "meets p99<80ms and sustains 300 writes/s"."""
    requirements = " and ".join(literal(each.text) for each in advice.conditions.requirements)
    text = f"meets {requirements}" if requirements else "prevents data loss in a failover"
    rate = advice.rate_needed if has_rate else None
    if advice.conditions.needs_protection:
        text = f"protects acknowledged writes{',' if rate else ' and'} {text}"
    return text if rate is None else f"{text} and sustains {exact(rate)} {advice.rate_unit}"
