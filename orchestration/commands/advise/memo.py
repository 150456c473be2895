"""The memo of `quorumeter advise`: what a reviewer needs to approve and apply a write quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestration.analysis.guarantees import guarantees
from orchestration.analysis.stats import effect_of
from orchestration.analysis.wait import MS_PER_S
from orchestration.commands.advise.cost import cost_of, main_cost, slowest_request
from orchestration.commands.advise.existing import (
    conclusive,
    loss_evidence,
    lost_writes,
)
from orchestration.commands.advise.requirements import (
    configured_engine,
    recommended_ack,
    resume_command,
)
from orchestration.commands.chaos.results import failovers_with_loss
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.runbook import Policy, runbook_of
from orchestration.findings.wording import percent_change
from orchestration.report.document import Passage, Result, Section
from orchestration.report.markup import code, literal
from orchestration.report.sections import shortened
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, fixed, ms, seconds, seconds_span, series

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from orchestration.commands.advise.existing import DrillOutcome
    from orchestration.commands.advise.summary import Advice, Option
    from orchestration.commands.drill.summary import ApplicationResult
    from orchestration.engines.runbook import Runbook, Step

# 60 failovers without data loss bound its probability at 4.9%; 10 bound it at only 26%.
TIGHT_LOSS_BOUND = 0.055
UNKNOWN_COST = "The added latency is not known. It requires a reliable sweep of this k and of k=0."


def policy_of(option: Option, advice: Advice) -> Policy:
    """Return the policy of the runs, raised to the engine's default if that is stronger."""
    engine, cluster = recorded_engine(option.engine), advice.existing.get(option.engine)
    nouns = {"leader": engine.leader_noun, "follower": engine.follower_noun}

    def in_own_words(name: str) -> str:
        role = name.rstrip("0123456789")
        return nouns[role] + name.removeprefix(role)

    numbered = (f"follower{number}" for number in range(1, option.followers + 1))
    zones = advice.zones.get(option.engine, {})
    # Zones are known only for the servers of local runs, which cannot be matched to the real ones.
    seen_names = () if zones else advice.follower_names.get(option.engine, ())
    return Policy(
        engine=configured_engine(option.engine, cluster),
        k=option.k,
        followers=option.followers,
        ack=recommended_ack(engine, option.ack, option.k, option.followers),
        settings=engine.parse_settings(advice.settings.get(option.engine, ())),
        names=seen_names or tuple(map(in_own_words, ["leader", *numbered])),
        has_real_names=bool(seen_names),
        left_out=advice.left_out_names.get(option.engine, ()),
        zones={in_own_words(name): zone for name, zone in zones.items()},
        is_existing=cluster is not None,
        is_by_priority=cluster is not None and cluster.is_by_priority,
    )


# --- the answer -----------------------------------------------------------------------------------


def replication(policy: Policy) -> str:
    if not policy.k:
        return "asynchronous replication (k=0)"
    return f"synchronous replication to {policy.k} of {_candidates(policy)} (k={policy.k})"


def results(option: Option, advice: Advice) -> list[Result]:
    policy, cluster = policy_of(option, advice), advice.existing.get(option.engine)
    lines = {
        "Cost": _cost(option, advice, policy) if option.k else ["None."],
        "Benefit" if option.k else "Data loss": _benefit(option, advice, policy),
        "Downtime": _own_downtime(cluster.drills) if cluster else _downtime(option, policy),
        "New risk": [runbook_of(policy).too_few, *_blocking_zones(policy)] if option.k else [],
    }
    suffix = f" on {option.engine}" * advice.has_several_engines
    return [Result(name + suffix, " ".join(texts)) for name, texts in lines.items() if texts]


def _option_with_same_latency(option: Option, advice: Advice, policy: Policy) -> Option | None:
    """Return the measured option that takes as long as the policy.

    To wait for k followers in other zones takes as long as to wait for those k and all nearer ones.
    """
    k = option.k + policy.followers - policy.candidates
    return next((other for other in advice.options_of(option.engine) if other.k == k), None)


def is_cost_known(option: Option, advice: Advice) -> bool:
    same = _option_with_same_latency(option, advice, policy_of(option, advice))
    if same and same.estimated:
        return same.added_ms is not None
    if not (same and same.latency and same.latency.cost_ms):
        return not option.k
    return None not in {option.added_ms, same.added_ms} and not main_cost(same, advice).mark


def _cost(option: Option, advice: Advice, policy: Policy) -> Iterator[str]:
    same = _option_with_same_latency(option, advice, policy)
    added, total_ms, _ = main_cost(same or option, advice)
    if same and same.estimated and added:
        yield f"Median {ms(added.value, sign=True)} per commit, estimated from live traffic."
    elif same and same.latency and same.latency.cost_ms and added and is_cost_known(option, advice):
        request, base = slowest_request(advice, option.engine), same.latency.cost_ms.against
        yield (
            f"{code(shortened(request)) if request else 'Median latency'} "
            + ms(added.value, sign=True)
            + (f" ({ms(total_ms)} in total)" if total_ms else "")
            + " in the sweep"
            + f" compared with k={base}" * (base > 0)
            + f", as at k={same.k}" * (same is not option)
            + "."
        )
    else:
        yield UNKNOWN_COST
    if same and same.latency and (change := same.latency.throughput):
        unclear = {"none": "is unchanged", "noisy": "is too noisy to compare"}
        yield f"Throughput {unclear.get(effect_of(change.ci95), percent_change(change)[0])}."


def _benefit(option: Option, advice: Advice, policy: Policy) -> Iterator[str]:
    first = advice.options_of(option.engine)[0]
    unprotected = loss_evidence(first.drills) if first.k == 0 < option.k else []
    chaos_base = (
        first.outcome
        if first.outcome and first.outcome.losing and first.k == 0 < option.k
        else None
    )
    if drills := loss_evidence(option.drills):
        yield f"This setting {_lost_in(drills)}."
    elif option.k and not option.outcome:
        yield f"Acknowledged writes survive the {policy.engine.leader_noun}'s failure (not tested)."
    if lost_writes(unprotected):
        yield f"Asynchronous replication {_lost_in(unprotected)}."
    if option.outcome:
        yield (
            f"{'Local' if policy.is_existing else 'Test'} failovers that lost data: "
            + failovers_with_loss(option.outcome)
            + (f" (asynchronous: {failovers_with_loss(chaos_base)})." if chaos_base else ".")
        )
    if option.k and not lost_writes(unprotected) and not (option.outcome and chaos_base):
        yield "Asynchronous replication risks data loss."
    if not option.k:
        yield "Any failover can lose acknowledged writes."
    elif not policy.wait.among and (home := guarantees(policy.layout, policy.k).leader_zone):
        verb = "are copied outside" if home.keeps_writes else "can still be lost with"
        yield f"Writes {verb} zone {literal(home.zone)}."


def _lost_in(drills: Sequence[DrillOutcome]) -> str:
    lost = lost_writes(drills)
    return f"lost {count(lost, 'write') if lost else 'no writes'} in {count(len(drills), 'drill')}"


def _own_downtime(all_drills: Sequence[DrillOutcome]) -> Iterator[str]:
    """Use only drills, because a local cluster has other timeouts, proxies and clients."""
    drills = [drill for drill in conclusive(all_drills) if drill.downtimes_s]
    if drills:
        database = seconds_span([time_s for drill in drills for time_s in drill.downtimes_s])
        application = _application_downtime(
            [drill.application for drill in drills if drill.application and drill.is_recovered]
        )
        source = count(len(drills), "drill")
        yield f"In a failover, {database} for the database{application} ({source})."
    else:
        yield "Not measured on your cluster."
    if stuck := [drill for drill in all_drills if not drill.is_recovered]:
        is_seen = all(drill.application and drill.application.is_broken for drill in stuck)
        verb = "did not" if is_seen and conclusive(stuck) == stuck else "was not seen to"
        yield f"The application {verb} recover in {count(len(stuck), 'drill')}."


def _application_downtime(applications: Sequence[ApplicationResult]) -> str:
    if not applications:
        return ""
    least_s = [app.downtime_s for app in applications]
    most_s = [app.downtime_at_most_s for app in applications if app.downtime_at_most_s is not None]
    if len(most_s) == len(applications):
        return f" and {seconds_span(least_s + most_s)} for the application"
    time = f"at least {seconds(max(least_s))}" if any(least_s) else "an unknown time"
    return f" and {time} for the application"


def _downtime(option: Option, policy: Policy) -> Iterator[str]:
    outcome = option.outcome
    outages = [
        outage
        for fault, outage in (outcome.outages.items() if outcome else ())
        if outcome and not outcome.is_split_brain(fault)
    ]
    if medians := [outage.median_ms / MS_PER_S for outage in outages if not outage.blocked]:
        span = " to ".join(dict.fromkeys(fixed(end, 2) for end in (min(medians), max(medians))))
        detection = ", plus detection time" * (OWN_RULE not in policy.engine.promotes)
        yield f"{span} s per failover in local tests{detection}."
    if len(medians) < len(outages):
        yield "Some failures blocked writes until the nodes were restored."
    if not outages:
        yield "Not measured."


# --- the sections ---------------------------------------------------------------------------------


def sections(option: Option, advice: Advice) -> tuple[list[Section], list[Section]]:
    """Return the sections that a page shows, and those that it folds."""
    policy = policy_of(option, advice)
    runbook = runbook_of(policy)
    prefix = f"{option.engine}: " * advice.has_several_engines

    def prose(heading: str, *paragraphs: Iterable[str]) -> Section:
        texts = (" ".join(sentences) for sentences in paragraphs)
        return Section(heading=prefix + heading, passages=[Passage(text) for text in texts if text])

    def steps(heading: str, parts: Iterable[Step | Passage], **flags: bool) -> Section:
        passages = [Passage(step.text, step.code, step.language) for step in parts]
        return Section(heading=prefix + heading, passages=passages, **flags)

    return [
        steps("Change", runbook.configuration),
        steps("Verify", runbook.verification),
        steps("Undo", runbook.rollback),
        steps("If writes block", runbook.emergency),
        prose("Row locks", _row_limit(option, advice, policy)),
        prose("Data loss (RPO)", *[_guarantees(policy), runbook.conditions] * (policy.k > 0)),
        prose(
            "Downtime (RTO)",
            [_availability(policy), *runbook.downtime_notes * (not policy.is_existing)],
        ),
    ], [
        steps("Failover", runbook.failover, is_numbered=len(runbook.failover) > 1),
        steps("Measured with weaker durability", _weaker_runs(option, advice, policy, runbook)),
        prose("Not tested", _not_tested(option, advice, runbook)),
    ]


def _weaker_runs(option: Option, advice: Advice, policy: Policy, runbook: Runbook) -> list[Passage]:
    commands = "\n".join(advice.repeat_commands.get(option.engine, {}).get(policy.ack, []))
    texts = ["These commands measure the recommended configuration."]
    if "--attach" in commands:
        texts += ["Apply it to the attached cluster first.", *runbook.attach_notes]
    return [Passage(" ".join(texts), commands, "sh")] if commands else []


def _row_limit(option: Option, advice: Advice, policy: Policy) -> Iterator[str]:
    same = _option_with_same_latency(option, advice, policy)
    if same and policy.engine.has_row_locks and option.engine not in advice.workloads:
        added, _, mark = cost_of(same, advice, "mean")
        if added and not mark and (added.interval or [added.value])[0] > 0:
            yield (
                "A commit holds its row locks while it waits, so one row can take at most about "
                f"{MS_PER_S / added.value:,.0f} commits per second."
            )


def _candidates(policy: Policy) -> str:
    return _followers(policy, policy.candidates) + " in other zones" * bool(policy.wait.among)


def _followers(policy: Policy, number: int) -> str:
    return count(number, policy.engine.follower_noun)


def _guarantees(policy: Policy) -> Iterator[str]:
    leader, follower = policy.engine.leader_noun, policy.engine.follower_noun
    others = guarantees(policy.layout, policy.k).failures_without_loss - 1
    with_followers = f" together with {_followers(policy, others)}" * (others > 0)
    yield (
        f"Every acknowledged write is on the {leader} and at least {_followers(policy, policy.k)}, "
        f"so it survives the failure of the {leader}{with_followers}."
    )
    if not policy.zones:
        yield (
            f"The runs named no zones. If a {follower} shares the {leader}'s zone, both can fail "
            "together"
            + "; name the zones in `--delay` to take that into account" * (not policy.is_existing)
            + "."
        )
        return
    present, *followers = policy.zones
    zone = literal(policy.zones[present])
    neighbors = _followers(policy, policy.followers - len(policy.outside_zone_of(present)))
    whole_zone = f"zone {zone}, which contains the {leader} and {neighbors}"
    if not policy.survives_zone_of(present):
        yield f"It can be lost in a failure of {whole_zone}."
        return
    yield f"It also survives the failure of {whole_zone}."
    if exposed := [code(name) for name in followers if not policy.survives_zone_of(name)]:
        yield f"That no longer holds after a failover to {series(exposed, 'or')}."


def _availability(policy: Policy) -> str:
    if spare := guarantees(policy.layout, policy.k).failures_without_blocking:
        return f"Writes continue with up to {spare} of the {_candidates(policy)} down."
    return f"Writes require {_candidates(policy)} to be up."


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
    if loss_evidence(option.drills):
        yield "The drills apply only to the failures that you caused."
    if not option.outcome:
        yield "`quorumeter chaos` tests many crashes and network partitions on a local cluster."
        return
    faults = option.outcome.outages
    tested = advice.fault_settings.get(option.engine, ())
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
            for setting in advice.settings.get(option.engine, ())
            if setting not in tested
        ),
        *runbook.untested,
    ]
    yield f"The runs did not cover {'; '.join(gaps)}."
    yield "`chaos` ran on one machine, with single writes and injected link delays."
    if option.k and not is_bound_tight(option):
        yield f"To test more failovers, run {resume_command(option.folder, 60)}."


def is_bound_tight(option: Option) -> bool:
    return (
        option.outcome is not None
        and (option.outcome.losing_share_at_most or 1) <= TIGHT_LOSS_BOUND
    )
