"""The memo of `quorumeter advise`: what a reviewer needs to approve and apply a write quorum."""

from collections.abc import Iterable, Iterator

from orchestration.analysis.guarantees import guarantees
from orchestration.analysis.wait import MS_PER_S
from orchestration.decide.advise.choice.reasons import (
    evidence_in_words,
    figure_in_words,
    how_to_bound,
)
from orchestration.decide.advise.choice.requirements import tested_evidence
from orchestration.decide.advise.evidence import DOWNTIME, RATE, Ending, Observation, of_quantity
from orchestration.decide.advise.observations import load
from orchestration.decide.advise.observations.facts import TIGHT_LOSS_BOUND, facts_of
from orchestration.decide.advise.observations.policy import (
    is_measured_differently,
    last_seen_setting,
    policy_of,
)
from orchestration.decide.advise.sources import rehearsals
from orchestration.decide.advise.summary import MET, Advice, Answers, Option
from orchestration.decide.advise.wording import before_after, cost_sentences, drills, hidden
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.runbook import Policy, Runbook, Step, candidates_of, runbook_of
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.failover.chaos.results import failovers_with_loss
from orchestration.report.document import Passage, Result, Section
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, plural, seconds, series, share

# --- the answer -----------------------------------------------------------------------------------


def results(advice: Advice) -> Iterator[Result]:
    """Yield the lines of the first screen. Drills are shown even if no k can be recommended."""
    option, cluster = advice.described, advice.existing
    lines = _lines(option, advice) if option else {}
    if cluster and cluster.drills and not option:
        lines = {
            "Now": [last_seen_setting(advice.engine, cluster)],
            "Data loss": drills.losses(cluster.observations, advice),
            "Downtime": drills.downtimes(cluster.observations, advice, None),
            "Connections": drills.delays(cluster, advice.engine),
        }
    if advice.workload and load.is_due_to_quorum(advice):
        remedies = load.REMEDIES.format(follower=recorded_engine(advice.engine).follower_noun)
        lines = {"To use a quorum": [remedies], **lines}
    lines["Your rate"] = [load.how_understood(advice)]
    if advice.answers:
        lines = _with_answers(lines, advice.answers, advice)
    for name, sentences in lines.items():
        if text := " ".join(filter(None, sentences)):
            yield Result(name, text)


def _with_answers(
    lines: dict[str, Iterable[str]], answers: Answers, advice: Advice
) -> dict[str, Iterable[str]]:
    """Put an application's answers first, and leave out the lines that they replace."""
    is_in_headline = advice.recommended is not None and advice.recommended.k == answers.k
    at_k = "" if is_in_headline else f" at k={answers.k}"
    replaced = {"Cost", "Your rate"} if answers.load.answer == MET else {"Cost"}
    return {
        f"Cost{at_k}": [answers.cost.text],
        f"Carries the load{at_k}": [answers.load.text],
        f"Survives a failover{at_k}": [answers.failover.text],
        **{name: sentences for name, sentences in lines.items() if name not in replaced},
    }


def _lines(option: Option, advice: Advice) -> dict[str, Iterable[str]]:
    if isinstance(option.quorum, HiddenQuorum):
        return hidden.lines(option.quorum, option, advice) | {"Limits": _limits(option, advice)}
    policy = policy_of(option, advice)
    cluster = advice.existing
    runbook = runbook_of(policy)
    rehearsed = rehearsals.measured_risk(advice.rehearsed)
    has_lost = any(observation.is_loss for observation in option.observations)
    is_benefit = option.k and not has_lost and option.k not in advice.not_waiting
    with_others = [each for each in _not_in_table(option, advice) if _has_others(each, advice)]
    return {
        **_settings_seen(option, advice, runbook),
        "Cost": cost_sentences.cost(option, advice) if option.k else ["None."],
        "Capacity": cost_sentences.unmeasured_capacity(option, advice) if option.k else [],
        "Benefit" if is_benefit else "Data loss": _benefit(option, advice, policy, runbook),
        "Downtime": [*_downtime_line(option, advice, policy), *_until_rejoined(option, policy)],
        "With other settings": drills.losses(with_others, advice, option.k),
        "Connections": drills.delays(cluster, option.engine) if cluster else [],
        "After a failover": [runbook.after_failover] if option.k else [],
        "New risk": [runbook.too_few, *rehearsed, *_blocking_zones(policy)] if option.k else [],
        "Limits": _limits(option, advice),
    }


def _settings_seen(option: Option, advice: Advice, runbook: Runbook) -> dict[str, Iterable[str]]:
    if option.k in advice.not_waiting:  # the sentences would claim that they do
        return {}
    if runbook.start in {"", runbook.now}:
        return {"Now": [runbook.now]}
    is_applied = runbook.configuration and option.k == advice.in_force
    purpose = "The steps below are for a cluster that is still as before." if is_applied else ""
    return {"Before": [runbook.start], "Last run": [runbook.now, purpose]}


def _downtime_line(option: Option, advice: Advice, policy: Policy) -> Iterable[str]:
    if advice.existing is None:
        return _downtime(option, policy) if option.is_tested else []
    if before_after.is_shown(option, advice):
        others = _not_in_table(option, advice)
        at_unknown_k = [each for each in others if each.known_k is None]
        return [
            *before_after.longer_downtime(option, advice),
            *drills.downtimes_of(at_unknown_k, advice),
        ]
    if option.is_tested or advice.existing.drills:
        return drills.downtimes(advice.existing.observations, advice, option.k)
    return []


def _until_rejoined(option: Option, policy: Policy) -> Iterator[str]:
    """A trigger brings the failed server back within seconds, but a real repair can take hours."""
    has_spare = policy.followers + len(policy.left_out) > policy.k
    if option.is_drilled and policy.blocks and not has_spare and not policy.manager:
        yield "After a real failure, it lasts until the server is replaced, or k is lowered."


def _not_in_table(option: Option, advice: Advice) -> list[Observation]:
    observations = advice.existing.observations if advice.existing else []
    if not before_after.is_shown(option, advice):
        return observations
    in_table = before_after.shown_observations(option, advice)
    return [each for each in observations if each not in in_table]


def _has_others(observation: Observation, advice: Advice) -> bool:
    """Whether its drill had other settings than the memo's."""
    return observation.known_k != 0 and observation.run in advice.other_settings


def _protection(option: Option, advice: Advice, policy: Policy) -> Iterator[str]:
    if option.k in advice.not_waiting:
        yield advice.not_waiting[option.k]
        return
    if advice.existing and option.k not in advice.seen_waiting:
        copy = f"a copy on {_followers(policy, option.k)}"
        if option.k == advice.in_force:
            yield f"Writes are configured to wait for {copy}, but no run observed them waiting."
        else:
            yield f"Writes will wait for {copy}; no run has observed that yet."
    elif advice.existing or not option.is_tested_beyond_rehearsals:
        yield f"Writes wait for a copy on {_followers(policy, option.k)}."


def _limits(option: Option, advice: Advice) -> Iterator[str]:
    if option.answer != MET:
        return  # the warnings have the figures, with the reasons
    facts = facts_of(option, advice)
    for requirement in advice.conditions.requirements:
        figures = {
            tested.request: figure
            for tested in facts.tested_for(requirement)
            if (figure := tested.loaded or tested.figure) and requirement.quantity != RATE
        }
        if figures:
            request = min(figures, key=lambda name: abs(figures[name].value - requirement.limit))
            closest = figure_in_words(figures[request], requirement.unit, request)
            where = ", in the search at your rate or above" if facts.is_above_load else ""
            yield f"{code(requirement.text)}: {closest}{where}."
        elif evidence := tested_evidence(requirement.quantity, option, advice):
            yield f"{code(requirement.text)}: {evidence_in_words(requirement.quantity, evidence)}."


def _benefit(option: Option, advice: Advice, policy: Policy, runbook: Runbook) -> Iterator[str]:
    first = advice.options[0]
    if option.k:
        yield from _protection(option, advice, policy)
    drilled = [each for each in _not_in_table(option, advice) if not _has_others(each, advice)]
    yield from drills.losses(drilled, advice, option.k)
    if option.outcome:
        text = f"{'Local' if advice.existing else 'Test'} failovers that lost data: "
        text += failovers_with_loss(option.outcome)
        if first.k == 0 < option.k and first.outcome and first.outcome.losing:
            text += f" (asynchronous: {failovers_with_loss(first.outcome)})"
        yield f"{text}."
    if not option.k:
        yield "Any failover can lose acknowledged writes."
    elif option.k not in advice.not_waiting:
        yield from _limits_of_protection(option, policy, runbook)


def _limits_of_protection(option: Option, policy: Policy, runbook: Runbook) -> Iterator[str]:
    if policy.is_existing and not policy.zones:
        follower, leader = policy.engine.follower_noun, policy.engine.leader_noun
        yield f"A {follower} that fails together with the {leader} gives no protection."
    if policy.is_existing and (option.k < option.followers or policy.has_chosen_names):
        yield runbook.safe_failover
    if not policy.wait.among and (home := guarantees(policy.layout, policy.k).leader_zone):
        verb = "are copied outside" if home.keeps_writes else "can still be lost with"
        yield f"Writes {verb} zone {literal(home.zone)}."


def _downtime(option: Option, policy: Policy) -> Iterator[str]:
    outages = of_quantity(option.observations, DOWNTIME)
    endings = {observation.ending for observation in outages}
    if longest_s := [
        observation.least / MS_PER_S
        for observation in outages
        if observation.ending is Ending.FAILOVER
    ]:
        detection = "" if OWN_RULE in policy.engine.promotes else ", plus detection time"
        yield f"Up to {seconds(max(longest_s))} per failover in local tests{detection}."
    if Ending.SPLIT_BRAIN in endings:
        yield "A network partition caused a split brain."
    if Ending.UNFINISHED in endings:
        yield "Some failures blocked writes until the nodes were restored."


# --- the sections ---------------------------------------------------------------------------------


def sections(option: Option, advice: Advice) -> tuple[list[Section], list[Section]]:
    """Return the sections that a page shows, and those that it folds."""
    if isinstance(option.quorum, HiddenQuorum):
        return [], []
    policy = policy_of(option, advice)
    runbook = runbook_of(policy)

    def prose(heading: str, *paragraphs: Iterable[str]) -> Section:
        texts = (" ".join(sentences) for sentences in paragraphs)
        return Section(heading=heading, passages=[Passage(text) for text in texts if text])

    def steps(heading: str, parts: Iterable[Step | Passage], **flags: bool) -> Section:
        passages = [Passage(step.text, step.code, step.language) for step in parts]
        return Section(heading=heading, passages=passages, **flags)

    shown = [
        steps("Block or continue", _choice(policy, runbook)),
        steps("Change", [*_for_drill_only(option, advice, runbook), *runbook.configuration]),
        steps("Verify", runbook.verification),
        steps("Undo", runbook.rollback),
        steps("If writes block", runbook.emergency),
        steps("Capacity", cost_sentences.capacity_section(option, advice)),
    ]
    if policy.k and option.k not in advice.not_waiting:
        guarantee = filter(None, [*_guarantees(policy), runbook.safe_failover])
        shown.append(prose("Data loss (RPO)", guarantee, runbook.conditions))
        shown.append(prose("Stale reads", [_current_reads(policy, runbook)]))
    if not policy.is_existing:
        shown.append(prose("Downtime (RTO)", [_availability(policy), *runbook.downtime_notes]))
    return shown, [
        steps("Failover", runbook.failover, is_numbered=len(runbook.failover) > 1),
        steps("Measured with weaker durability", _weaker_runs(option, advice, policy, runbook)),
        prose("Not tested", _not_tested(option, advice, runbook)),
    ]


def _choice(policy: Policy, runbook: Runbook) -> Iterator[Step | Passage]:
    if runbook.choice is None:
        return
    followers = plural(policy.engine.follower_noun)
    reason = "it keeps every acknowledged write protected"
    recommended = "blocking"
    if not policy.blocks:
        recommended, reason = "continuing", "it met your limits, which permit a loss"
    yield Passage(
        f"Without enough {followers}, writes must block or continue unprotected. This memo "
        f"recommends {recommended}, because {reason}. Its other sections assume that. To decide "
        "otherwise, run the other statements after Change; Verify may then report that difference."
    )
    for name, behavior in {
        "block": runbook.choice.block,
        "continue": runbook.choice.proceed,
    }.items():
        yield Passage(f"If you {name}: {behavior.consequence}")
        yield from behavior.steps


def _for_drill_only(option: Option, advice: Advice, runbook: Runbook) -> Iterator[Passage]:
    """Yield the risk of a k that the first screen does not describe."""
    if runbook.configuration and option != advice.described:
        yield Passage(
            f"These steps lead to k={option.k} for the drill. It is not recommended yet. "
            f"{runbook.too_few} After a failover: {runbook.after_failover}"
        )


def _weaker_runs(option: Option, advice: Advice, policy: Policy, runbook: Runbook) -> list[Passage]:
    if not is_measured_differently(option, advice):
        return []
    commands = "\n".join(advice.repeat_commands.get(policy.ack, []))
    texts = ["These commands measure the recommended configuration."]
    if "--attach" in commands and policy.ack not in policy.engine.attached_acks:
        texts += ["Apply it to the attached cluster first.", *runbook.attach_notes]
    return [Passage(" ".join(texts), commands, "sh")] if commands else []


def _followers(policy: Policy, number: int) -> str:
    return count(number, policy.engine.follower_noun)


def _guarantees(policy: Policy) -> Iterator[str]:
    leader, follower = policy.engine.leader_noun, policy.engine.follower_noun
    others = guarantees(policy.layout, policy.k).failures_without_loss - 1
    with_followers = f" together with {_followers(policy, others)}" if others else ""
    yield (
        f"A write that was acknowledged at this k is on the {leader} and at least "
        f"{_followers(policy, policy.k)}, so it survives the failure of the "
        f"{leader}{with_followers}."
    )
    if not policy.zones:
        if not policy.is_existing:
            yield (
                f"The runs named no zones. If a {follower} shares the {leader}'s zone, both can "
                "fail together; name the zones in `--delay` to take that into account."
            )
        elif policy.engine.takes_names and not policy.has_chosen_names:
            yield (
                f"If a {follower} can fail with the {leader}, repeat the estimate or the sweep "
                "with `--replica NAME` for each of the others."
            )
        return
    leader_name, *follower_names = policy.zones.keys()
    zone = literal(policy.zones[leader_name])
    neighbors = _followers(policy, policy.followers - len(policy.outside_zone_of(leader_name)))
    whole_zone = f"zone {zone}, which contains the {leader} and {neighbors}"
    if not policy.survives_zone_of(leader_name):
        yield f"It can be lost in a failure of {whole_zone}."
        return
    yield f"It also survives the failure of {whole_zone}."
    if exposed := [code(name) for name in follower_names if not policy.survives_zone_of(name)]:
        yield f"That no longer holds after a failover to {series(exposed, 'or')}."


def _current_reads(policy: Policy, runbook: Runbook) -> str:
    follower = policy.engine.follower_noun
    setting = f" ({code(runbook.apply_setting)})" if runbook.apply_setting else ""
    return (
        f"k alone does not make a {follower}'s reads current: they are sure to include every "
        f"acknowledged write only if each write waits until every {follower} has applied it"
        f"{setting}."
    )


def _availability(policy: Policy) -> str:
    if spare := guarantees(policy.layout, policy.k).failures_without_blocking:
        return f"Writes continue with up to {spare} of the {candidates_of(policy)} down."
    return f"k={policy.k} requires {candidates_of(policy)} to be up."


def _blocking_zones(policy: Policy) -> list[str]:
    """Return a sentence on the zones whose failure leaves too few nodes for writes."""
    zones = [
        literal(failure.zone)
        for failure in guarantees(policy.layout, policy.k).zones
        if not failure.accepts_writes
        or (
            failure.has_leader
            and not _can_resume_after_zone_failure(policy, next(iter(policy.zones)))
        )
    ]
    if not zones:
        return []
    return [f"If zone {series(zones, 'or')} fails, too few nodes remain for k={policy.k}."]


def _can_resume_after_zone_failure(policy: Policy, leader: str) -> bool:
    """Whether any server outside the leader's zone would find k followers there."""
    survivors = set(policy.outside_zone_of(leader))
    return all(
        len(survivors & set(policy.wait_of(new).among or survivors) - {new}) >= policy.k
        for new in survivors
    )


def _not_tested(option: Option, advice: Advice, runbook: Runbook) -> Iterator[str]:
    if not option.outcome:
        return
    faults = option.outcome.outages
    tested = advice.fault_settings
    follower = recorded_engine(option.engine).follower_noun
    others = {
        "zone": "zone failures",
        "long-isolate": "long network partitions",
        "silent-follower": f"a {follower} that goes silent",
    }
    gaps = [
        "power failures",
        *(f"{name} (`--faults {fault}`)" for fault, name in others.items() if fault not in faults),
        *(
            f"failovers with {code(setting)}"
            for setting in advice.settings
            if setting not in tested
        ),
        *runbook.untested,
    ]
    yield f"The runs did not cover {'; '.join(gaps)}."
    yield "`chaos` ran on one machine, with single writes and injected link delays."
    if option.k and not option.outcome.lost and not facts_of(option, advice).is_loss_bound_tight:
        bound = share(TIGHT_LOSS_BOUND)
        yield f"Bounding the risk of loss at {bound} {how_to_bound(option, TIGHT_LOSS_BOUND)}."
