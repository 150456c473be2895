"""Words the decision as the memo's headline; pure."""

from collections.abc import Mapping
from typing import Final

from orchestration.analysis.guarantees import guarantees
from orchestration.config.limits import format_quorums
from orchestration.decide.advise.choice.decision import (
    Cause,
    Decision,
    can_lose_data,
    has_application_failed,
    has_unfinished_outage,
    is_every_quorum_hidden,
)
from orchestration.decide.advise.choice.in_force import given_up, is_eligible, is_open
from orchestration.decide.advise.choice.next_command import option_to_drill
from orchestration.decide.advise.choice.requirements import permits_loss
from orchestration.decide.advise.observations.facts import facts_of
from orchestration.decide.advise.observations.load import overload_in_words
from orchestration.decide.advise.observations.policy import policy_of, setting_name
from orchestration.decide.advise.summary import MET, MISSED, Advice, Option
from orchestration.engines.interface.runbook import Policy, replication_of, runbook_of
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import exact, plural, series

# With these causes of exit code 2, the headline still recommends a k.
WHY_INCONCLUSIVE: Final[Mapping[Cause, str]] = {
    Cause.UNDECIDED_IN_REHEARSAL: "a rehearsal left a limit of the scenario undecided",
    Cause.REQUESTS_FAILED: "requests failed at that k, but not at the smallest",
    Cause.SWEEP_INCONCLUSIVE: "the sweep has no clear result",
    Cause.COST_UNKNOWN: "the cost of that k is not known",
    Cause.NOT_RECOVERED: "the database or the application did not recover in a drill",
    Cause.LOSS_AFTER_FAILOVER: "a failover in a drill lowered k, and a later one lost writes",
    Cause.UNEXPLAINED_LOSS: "a run lost writes",
    Cause.REHEARSAL_FAILED: "a rehearsal failed",
    Cause.REHEARSAL_INCONCLUSIVE: "a rehearsal has no clear result",
    Cause.TOO_FEW_CONNECTIONS: "a client would have too few connections",
}


def headline(advice: Advice, decision: Decision) -> str:
    recommended, described = advice.recommended, advice.described
    sentences = []
    if recommended:
        sentences.append(facts_of(recommended, advice).shortage)
    sentences.append(overload_in_words(advice))
    is_explained = decision.cause is Cause.OVERLOAD or is_every_quorum_hidden(advice)
    if recommended:
        sentences.append(_recommendation(recommended, advice) + _bad_news(recommended, advice))
        sentences.append(given_up(recommended, advice))
    elif not is_explained:
        sentences.append(_why_none(advice, decision.cause))
    if described and described.hidden and not recommended:
        as_it_is = _as_it_is(described.hidden, described, advice)
        sentences.append(as_it_is + _bad_news(described, advice))
    if breached := advice.conditions.breached_in_rehearsal:
        sentences.append(f"The application did not meet {series(map(code, breached))}.")
    if undecided := advice.conditions.undecided_in_rehearsal:
        limits = series(map(code, undecided))
        sentences.append(f"The rehearsal did not show that the application meets {limits}.")
        sentences.append(
            "Follow the remedies in its report, and rehearse every fault again with "
            f"{code('--scenario')}."
        )
    return " ".join(filter(None, sentences))


def _as_it_is(k: HiddenQuorum, option: Option, advice: Advice) -> str:
    sentences = [k.describe(recorded_engine(option.engine).follower_noun)]
    if option.protection == MISSED:
        sentences.append("A drill lost acknowledged writes.")
    if option.answer == MET:
        sentences.append(f"As it is, the cluster {_needs(advice, has_protection=False)}.")
    elif option.sustains == MISSED:
        rate = f"{exact(advice.rate_needed or 0.0)} {advice.rate_unit}"
        sentences.append(f"As it is, the cluster does not sustain {rate}.")
    elif advice.conditions.requirements and option.answer == MISSED:
        sentences.append("As it is, the cluster misses your requirements.")
    elif advice.conditions.requirements:
        sentences.append(
            f"Whether the cluster {_needs(advice, has_protection=False)} is inconclusive."
        )
    return " ".join(sentences)


def _recommendation(option: Option, advice: Advice) -> str:
    if isinstance(option.quorum, HiddenQuorum):
        return _as_it_is(option.quorum, option, advice)
    policy = policy_of(option, advice)
    title = runbook_of(policy).title or f"Use {replication_of(policy)}"
    if can_lose_data(option):
        safe = [
            other.k for other in advice.options if other.answer == MET and not can_lose_data(other)
        ]
        alternative = "No k is known to do so without data loss."
        if safe:
            alternative = f"The smallest k that does so without data loss is k={safe[0]}."
        setting = replication_of(policy).capitalize()
        return f"{setting} (k={option.k}) {_needs(advice)}, but can lose data. {alternative}"
    if facts_of(option, advice).shortage and runbook_of(policy).configuration:
        title = f"Once that is resolved, {title[0].lower()}{title[1:]}"
    answers = advice.answers_on(option)
    if answers and answers.failover.answer == MISSED:
        title = f"Fix the application, and {title[0].lower()}{title[1:]}"
    text = f"{title} (k={option.k}).{_without_followers(policy)}"
    has_rate = bool(advice.rate_needed) and not (answers and answers.load.rate)
    if advice.conditions.requirements or has_rate:
        text += f" This k {_needs(advice, has_rate=has_rate, has_protection=False)}."
    if facts_of(option, advice).has_lost_after_failover:
        text += " In a drill, it ended at a failover, and the next failover lost data."
    if has_unfinished_outage(option, advice):
        text += " First find out why writes did not resume in a drill."
    return text


def _without_followers(policy: Policy) -> str:
    """Return what an approver must know about missing followers, with a space before it, or ""."""
    noun = policy.engine.follower_noun
    if not policy.k:
        return ""
    if not policy.blocks and runbook_of(policy).choice:
        return f" Without enough {plural(noun)}, writes can continue unprotected."
    can_others_acknowledge = policy.left_out and not policy.engine.takes_names
    if can_others_acknowledge or guarantees(policy.layout, policy.k).failures_without_blocking:
        return ""
    stops = "can stop" if policy.manager else "stops"
    return f" There is no spare {noun}, so losing one {stops} writes."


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


def _why_none(advice: Advice, cause: Cause) -> str:
    if cause is Cause.ANSWER_IS_NO and advice.answers and has_application_failed(advice):
        return f"Fix the application first: it does not survive a failover at k={advice.answers.k}."
    if not advice.options and advice.workload:
        return "A decision needs a sweep that the application completes."
    if not advice.options:
        return "These drills give no basis for recommending a change of the write quorum."
    losing = [setting_name(option, advice) for option in advice.refuted_options]
    if losing and not permits_loss(advice.conditions.requirements):
        return f"No k is recommended, because a drill lost data despite {series(losing)}."
    if cause is Cause.NOT_WAITING:
        k = advice.in_force if advice.in_force in advice.not_waiting else min(advice.not_waiting)
        return f"Writes are not protected at k={k}, because commits were seen not to wait."
    if is_open(advice):
        return _what_is_missing(advice)
    possible = [option for option in advice.options if option.k and option.answer != MISSED]
    has_weaker = not all(is_eligible(option, advice) for option in possible)
    candidate = "k that is at least today's" if has_weaker else "k"
    return f"No {candidate} {_needs(advice)}."


def _what_is_missing(advice: Advice) -> str:
    """Name the first run that the smallest promising k needs. The warnings have the others."""
    if advice.provisional is not None:
        return f"A decision on k={advice.provisional} needs more failovers in `chaos`."
    if option := option_to_drill(advice):
        return f"A decision on k={option.k} needs {advice.missing[option.k] or 'another run'}."
    if permits_loss(advice.conditions.requirements) and (missing := advice.missing.get(0)):
        return f"A decision on k=0 needs {missing}."
    return "A decision needs a sweep at a higher k."


def _needs(advice: Advice, *, has_rate: bool = True, has_protection: bool = True) -> str:
    """Return the requirements as a predicate: "meets p99<80ms and sustains 300 writes/s"."""
    requirements = " and ".join(literal(each.text) for each in advice.conditions.requirements)
    text = f"meets {requirements}" if requirements else "prevents data loss in a failover"
    rate = advice.rate_needed if has_rate else None
    if has_protection and advice.conditions.needs_protection:
        text = f"protects acknowledged writes{',' if rate else ' and'} {text}"
    return text if rate is None else f"{text} and sustains {exact(rate)} {advice.rate_unit}"
