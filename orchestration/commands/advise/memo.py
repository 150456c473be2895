"""The memo of `quorumeter advise`: what a reviewer needs to approve and apply a write quorum."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from orchestration.analysis.guarantees import guarantees
from orchestration.analysis.wait import MS_PER_S
from orchestration.commands.advise.results import leaving_zone, recommended_ack, resume_command
from orchestration.commands.chaos.results import loss_bound
from orchestration.commands.sweep.requests import most_affected
from orchestration.config.limits import format_quorums
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.runbook import Policy, runbook_of
from orchestration.findings.configurations import latency_effect
from orchestration.findings.wording import no_difference, throughput_effect
from orchestration.report.document import Passage, Section
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, fixed, latency_decimals, plural, series, share

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from orchestration.analysis.stats import Effect, Estimate
    from orchestration.commands.advise.results import Advice, Option, OwnWorkload
    from orchestration.engines.runbook import Runbook, Step

# 60 failovers without data loss bound its probability at 4.9%; 10 bound it at only 26%.
TIGHT_LOSS_BOUND = 0.05
FAULT_NAMES = {
    "crash": "a crash",
    "isolate": "a network partition",
    "pause": "a pause",
    "wipe": "a lost disk",
    "full-disk": "a full disk",
    "zone": "a zone failure",
    "crash-server": "a server crash",
    "long-isolate": "a long network partition",
    "silent-follower": "a {follower} went silent",
}


def policy_of(option: Option, advice: Advice) -> Policy:
    """Return the policy of the runs, raised to the engine's default if that is stronger."""
    engine = recorded_engine(option.engine)
    nouns = {"leader": engine.leader_noun, "follower": engine.follower_noun}

    def in_own_words(name: str) -> str:
        role = name.rstrip("0123456789")
        return nouns[role] + name.removeprefix(role)

    numbered = (f"follower{number}" for number in range(1, option.followers + 1))
    zones = advice.zones.get(option.engine, {})
    # Zones are known only for the servers of local runs, which cannot be matched to the real ones.
    seen_names = () if zones else advice.follower_names.get(option.engine, ())
    return Policy(
        engine=engine,
        k=option.k,
        followers=option.followers,
        ack=recommended_ack(engine, _measured_ack(option), option.k, option.followers),
        settings=engine.parse_settings(advice.settings.get(option.engine, ())),
        names=seen_names or tuple(map(in_own_words, ["leader", *numbered])),
        has_real_names=bool(seen_names),
        left_out=advice.left_out_names.get(option.engine, ()),
        zones={in_own_words(name): zone for name, zone in zones.items()},
    )


def sections(option: Option, advice: Advice) -> list[Section]:
    policy = policy_of(option, advice)
    runbook = runbook_of(policy)
    prefix = f"{option.engine}: " * advice.has_several_engines

    def prose(heading: str, *paragraphs: Iterable[str], is_on_console: bool = False) -> Section:
        texts = (" ".join(sentences) for sentences in paragraphs)
        passages = [Passage(text) for text in texts if text]
        return Section(heading=prefix + heading, passages=passages, is_on_console=is_on_console)

    def steps(heading: str, runbook_steps: Iterable[Step], **flags: bool) -> Section:
        passages = [Passage(step.text, step.code, step.language) for step in runbook_steps]
        return Section(heading=prefix + heading, passages=passages, **flags)

    parts = [
        prose("Recommendation", [reasons(option, advice)], is_on_console=True),
        steps("Configuration", [*runbook.configuration], is_on_console=True),
        *_weaker_runs(option, advice, policy, runbook, prefix),
        steps("Verification", runbook.verification),
        prose("Added latency", _added_latency(option, advice, policy)),
        prose(
            "Data loss (RPO)",
            _guarantees(policy),
            runbook.conditions * (policy.k > 0),
            _tested(option),
        ),
        prose("Downtime (RTO)", _downtime(option, policy, runbook), _availability(policy, runbook)),
        steps("Failover", runbook.failover, is_numbered=len(runbook.failover) > 1),
        steps("Rollback", runbook.rollback),
        prose("Not tested", _not_tested(option, advice, runbook)),
    ]
    return [section for section in parts if section.passages]


def reasons(option: Option, advice: Advice) -> str:
    """Return why this k was chosen, what it costs, and what the failovers showed."""
    policy = policy_of(option, advice)
    engine, zones = policy.engine, advice.zones.get(option.engine, {})
    goal = f"prevents data loss when the {engine.leader_noun} fails"
    if advice.conditions.requirements:
        goal = "meets your requirements"
    elif option.k > 1 and option.k == leaving_zone(option.engine, zones, _measured_ack(option)):
        goal = f"copies every acknowledged write outside the {engine.leader_noun}'s zone"
    subject = f"On {option.engine}, k={option.k}" if advice.has_several_engines else "This"
    sentences = [f"{subject} is the smallest measured write quorum that {goal}."]
    if option.k:
        sentences.append(
            f"With k={option.k}, each write waits for acknowledgments from {option.k} of the "
            f"{_followers(policy, option.followers)}."
        )
    if policy.wait.among:
        sentences.append(f"Only {plural(engine.follower_noun)} in other zones count.")
    equivalent = _option_with_same_latency(option, advice, policy)
    cost = equivalent.price.cost_ms if equivalent and equivalent.price else None
    own = advice.workloads.get(option.engine)
    if own:
        sentences.append(f"The cost was measured with {literal(own.description)}.")
        sentences += _throughput(equivalent, own)
    if unclear := _no_rise(equivalent, "p50"):
        sentences.append(unclear)
    elif cost is not None and cost.p50 is not None:
        about = "about " * bool(policy.wait.among)
        sentences.append(
            f"It adds {about}{_ms(cost.p50)} ms to median latency compared with k={cost.against}."
        )
    elif option.added_ms is None:
        sentences.append(
            "Its added latency is not known, because the sweep has no valid latency for it. "
            "Run `quorumeter sweep` again."
        )
    return " ".join([*sentences, *_observed_losses(option), *_blocking_zones(policy)])


def _throughput(option: Option | None, own: OwnWorkload) -> list[str]:
    if option is None or option.price is None or option.price.throughput is None:
        return []
    return [throughput_effect(option.k, option.price.throughput, own.noun)[1]]


def _measured_ack(option: Option) -> str:
    return option.price.ack if option.price else ""


def _ms(value: float) -> str:
    return fixed(value, latency_decimals([value]))


def _weaker_runs(
    option: Option, advice: Advice, policy: Policy, runbook: Runbook, prefix: str
) -> list[Section]:
    measured = _measured_ack(option)
    if measured == policy.ack:
        return []
    text = (
        f"The runs measured `--ack {measured}`. That is weaker than the configuration above, which "
        f"does not go below the defaults of {option.engine}, so its latency can be higher than "
        "reported here."
    )
    commands = advice.repeat_commands.get(option.engine, {}).get(policy.ack, [])
    if any(word.startswith("--attach") for command in commands for word in shlex.split(command)):
        text += " Apply the configuration to the attached cluster before you repeat its sweep."
        text = " ".join([text, *runbook.attach_notes])
    passage = Passage(f"{text} To measure it:" if commands else text, "\n".join(commands), "sh")
    return [
        Section(
            heading=f"{prefix}Measured with weaker durability",
            passages=[passage],
            is_on_console=True,
        )
    ]


# --- latency --------------------------------------------------------------------------------------


def _option_with_same_latency(option: Option, advice: Advice, policy: Policy) -> Option | None:
    """Return the measured option that takes as long as the policy.

    To wait for k followers in other zones takes as long as to wait for those k and all nearer ones.
    """
    k = option.k + policy.followers - policy.candidates
    same = (other for other in advice.options if (other.engine, other.k) == (option.engine, k))
    return next(same, None)


def effect_on(option: Option | None, statistic: str) -> Effect:
    """Return the effect of a k. Waiting makes no write faster, so a lower latency is noise."""
    effect = latency_effect(option.price, statistic) if option and option.price else "untested"
    return "noisy" if effect == "lower" else effect


def _no_rise(option: Option | None, statistic: str) -> str:
    """Return what to say in place of an added latency that the trials do not show; else ""."""
    if option is None or (effect := effect_on(option, statistic)) not in {"none", "noisy"}:
        return ""
    is_median = statistic == "p50"
    metric = f"{'median' if is_median else statistic} latency"
    remedy = " Repeat the sweep with more or longer trials." * (is_median and effect == "noisy")
    return f"{no_difference(effect, f'k={option.k}', metric)}.{remedy}"


def has_p99_baseline(option: Option, advice: Advice) -> bool:
    """Whether the sweep reports a p99 for the smallest k, with which this option is compared."""
    prices = (other.price for other in advice.options if other.engine == option.engine)
    baseline = next(filter(None, prices), None)
    return baseline is not None and baseline.response_ms.p99 is not None


def _added_latency(option: Option, advice: Advice, policy: Policy) -> Iterator[str]:
    equivalent = _option_with_same_latency(option, advice, policy)
    cost = equivalent.price.cost_ms if equivalent and equivalent.price else None
    p50, p99 = (cost.estimate(name) if cost else None for name in ("p50", "p99"))
    if own := advice.workloads.get(option.engine):
        yield f"These results cover all {plural(own.noun)} of {literal(own.description)}."
        yield from _throughput(equivalent, own)
    if equivalent is None or cost is None or p50 is None:
        yield "The added latency is not known. It requires a valid sweep of this k and of k=0."
        return
    if equivalent.k != option.k:
        yield f"The results are those of k={equivalent.k}, which also waits for another zone."
    yield (
        _no_rise(equivalent, "p50")
        or f"Compared with k={cost.against}, median latency rises by {_with_interval(p50)}."
    )
    if not has_p99_baseline(equivalent, advice):
        yield (
            "The change in p99 latency is not known: the sweep has no valid p99 at "
            f"k={cost.against}."
        )
    elif p99 is not None:
        yield _no_rise(equivalent, "p99") or f"p99 latency rises by {_with_interval(p99)}."
    if own and equivalent.price:
        yield from filter(None, [most_affected(equivalent.price, own.noun)])
    elif (
        policy.engine.has_row_locks
        and cost.mean
        and cost.mean > 0
        and not _no_rise(equivalent, "mean")
    ):
        yield (
            "A commit holds its row locks while it waits, so transactions that update the same row "
            f"cannot exceed about {MS_PER_S / cost.mean:,.0f} commits per second in total. The "
            "sweep does not show such contention unless it uses `--record-count 1`."
        )


def _with_interval(estimate: Estimate) -> str:
    if estimate.interval is None:
        return f"{_ms(estimate.value)} ms"
    low, high = (fixed(end, latency_decimals([estimate.value])) for end in estimate.interval)
    return f"{_ms(estimate.value)} ms (95% CI: {low} to {high} ms)"


# --- data loss ------------------------------------------------------------------------------------


def _followers(policy: Policy, number: int) -> str:
    return count(number, policy.engine.follower_noun)


def _guarantees(policy: Policy) -> Iterator[str]:
    leader, follower = policy.engine.leader_noun, policy.engine.follower_noun
    if not policy.k:
        yield (
            "With k=0, replication is asynchronous, so any failover can lose acknowledged writes. "
            "The amount depends on replication lag."
        )
        return
    others = guarantees(policy.layout, policy.k).failures_without_loss - 1
    with_followers = f" together with {_followers(policy, others)}" * (others > 0)
    yield (
        f"Every acknowledged write is on the {leader} and at least {_followers(policy, policy.k)}, "
        f"so it survives the failure of the {leader}{with_followers}."
    )
    if not policy.zones:
        yield (
            f"The runs named no zones. If a {follower} shares the {leader}'s zone, both can fail "
            "together; name the zones in `--delay` to take that into account."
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


def _observed_losses(option: Option) -> list[str]:
    outcome = option.goods
    if outcome is None or not outcome.faults:
        return []
    highest = loss_bound(outcome)
    if highest is None:
        return ["In testing, writes were lost that could not be attributed to a failover."]
    # At k=0 the bound holds for the links of this run only.
    bound = f" (95% upper bound: {share(highest)} per failover)" * (option.k > 0)
    return [
        f"In testing, {outcome.losing} of {count(outcome.faults, 'failover')} lost data{bound}."
    ]


def _tested(option: Option) -> Iterator[str]:
    outcome = option.goods
    if outcome is None or not outcome.faults:
        return
    yield from _observed_losses(option)
    if zone := outcome.outages.get("zone"):
        losing = len(outcome.lost_by_fault.get("zone", ()))
        yield f"Of these, {zone.faults} followed a zone failure, and {losing} of those lost data."
    if outcome.idle:
        yield (
            f"The total omits {count(outcome.idle, 'fault')} that occurred while no write was in "
            "progress, because counting such easy cases would understate the risk."
        )
    if outcome.forced:
        yield (
            f"{outcome.forced} of the promotions had to be forced, because no reachable node was "
            "guaranteed to have every acknowledged write."
        )
    if (
        option.k
        and not outcome.losing
        and (outcome.losing_share_at_most or 0) >= TIGHT_LOSS_BOUND + 0.005
    ):
        yield f"To tighten the bound, run {resume_command(option.folder, 60)}."


# --- downtime -------------------------------------------------------------------------------------


def _downtime(option: Option, policy: Policy, runbook: Runbook) -> Iterator[str]:
    outcome, engine = option.goods, policy.engine
    if outcome is None or not outcome.outages:
        yield "No failover was measured."
        return
    names = {
        fault: FAULT_NAMES.get(fault, fault).format(follower=engine.follower_noun)
        for fault in outcome.outages
    }
    blocked = [fault for fault, outage in outcome.outages.items() if outage.blocked]
    medians = [
        f"{outcome.outage_in_words(fault)} after {names[fault]}"
        for fault in outcome.outages
        if fault not in blocked and not outcome.is_split_brain(fault)
    ]
    if medians:
        yield f"Median write downtime was {series(medians)}."
    if blocked:
        after = " or ".join(names[fault] for fault in blocked)
        yield f"After {after}, writes did not resume until the failed nodes were restored."
    if OWN_RULE not in engine.promotes:
        yield "The tests failed over immediately, so add the time you need to detect a failure."
    yield from runbook.downtime_notes


def _availability(policy: Policy, runbook: Runbook) -> Iterator[str]:
    if not policy.k:
        yield f"Writes continue even if every {policy.engine.follower_noun} is down."
        return
    spare = guarantees(policy.layout, policy.k).failures_without_blocking
    candidates = _followers(policy, policy.candidates) + " in other zones" * bool(policy.wait.among)
    if spare:
        yield f"Writes continue with up to {spare} of the {candidates} down."
    else:
        yield f"Writes require {'all' if policy.candidates > 1 else 'the'} {candidates} to be up."
    yield runbook.too_few
    yield from _blocking_zones(policy)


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
    same_engine = [other for other in advice.options if other.engine == option.engine]
    untested_ks = [other.k for other in same_engine if not other.goods]
    faults = option.goods.outages if option.goods else {}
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
        *([f"failovers at k={format_quorums(untested_ks)}"] if untested_ks else []),
        *(
            f"failovers with {code(setting)}"
            for setting in advice.settings.get(option.engine, ())
            if setting not in tested
        ),
        *runbook.untested,
    ]
    yield f"The runs did not cover {'; '.join(gaps)}."
    yield "Failovers were tested on one machine, under steady load, with injected link delays."
