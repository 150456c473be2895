"""What sweeps, estimates and drills have shown about a user's existing cluster; pure."""

from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from typing import Final

from orchestration import shell
from orchestration.config.options import workload_options
from orchestration.decide.advise.observations import observing
from orchestration.decide.advise.sources.joining import clusters_of_cost
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.sources.stored import Drill, Origin, origin_of
from orchestration.decide.advise.summary import Advice, DrillOutcome, ExistingCluster
from orchestration.failover.drill import application_sentences, sentences, verdict
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.summary import DrillSummary
from orchestration.load.contract.passwords import has_password, has_secret, shown_command
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, seconds, series

ANY_DRILL: Final = 'quorumeter drill "$STAGING_URL"'
_REPEATED_OF_SWEEP: Final = ("--users", "--password-file", "--out")
_REPEATED_OF_DRILL: Final = ("--rate", "--timeout", "--spawn-rate", *_REPEATED_OF_SWEEP)


def existing_cluster(subject: Subject) -> ExistingCluster | None:
    # The results of `chaos --attach` are no simulation, and need no drill beside them.
    has_own_chaos = any(run.cluster.attached for run in subject.chaos)
    if not subject.drills and (has_own_chaos or not subject.history):
        return None
    history = sorted(subject.history, key=lambda origin: origin.timestamp)
    readings = [reading for origin in history for reading in origin.readings]
    managers = [reading.manager for reading in readings if reading.manager]
    rows = subject.sweep.rows if subject.sweep else []
    # An estimate's address is typically that of production, with a role that cannot write.
    writer = subject.drills[-1] if subject.drills else subject.sweep
    attached = clusters_of_cost(subject.cost).specs[0].attached if subject.cost else None
    return ExistingCluster(
        has_chosen_followers=bool(attached and attached.replica_names),
        manager=managers[-1] if managers else "",
        is_by_priority=any(
            row.quorum_setting and row.quorum_setting.is_by_priority for row in rows
        ),
        drills=[
            _outcome(drill, drill.summary, protection.initial_quorum(drill.manifest))
            for drill in subject.drills
        ],
        drill_command=ANY_DRILL,
        url=origin_of(writer).url if writer else "",
        readings=readings,
        initial_readings=[origin.readings[0] for origin in history],
        observations=[
            observation for drill in subject.drills for observation in observing.of_drill(drill)
        ],
        delays=[delay for drill in subject.drills for delay in observing.of_delays(drill)],
    )


def highest_quorum(drill: Drill) -> int:
    """Return the k that a drill was meant to test; a failover can lower it. 0 if it is unknown."""
    quorums = [protection.initial_quorum(drill.manifest), *(each.k for each in drill.outages)]
    return max(k or 0 for k in quorums)


def outcomes_at(k: int, drills: Sequence[Drill]) -> Iterator[DrillOutcome]:
    """Yield the results of each drill, without the outages that are known to have had another k."""
    for drill in drills:
        is_initial = protection.initial_quorum(drill.manifest) == k
        quorums = {k, None} if is_initial else {k}
        outages = [outage for outage in drill.outages if outage.k in quorums]
        if is_initial or outages:
            unattributed = drill.summary.unattributed if is_initial else 0
            yield _outcome(drill, observing.part_of(drill.summary, outages, unattributed), k)


def _outcome(drill: Drill, summary: DrillSummary, k: int | None) -> DrillOutcome:
    outages = summary.outages
    quorums = {outage.k for outage in outages}
    if summary.expect == "no-failover":
        outages = [outage for outage in outages if outage.new_server]
    return DrillOutcome(
        run=summary.run,
        k=k,
        failovers=summary.failovers,
        losing_failovers=summary.losing_failovers,
        lost=summary.lost,
        downtimes_s=[outage.downtime_s for outage in outages],
        downtime_at_most_s=verdict.downtime_at_most_s(summary),
        application=summary.application,
        doubts=drill.doubts,
        began_at=drill.manifest.began_at,
        trigger=shown_command(drill.manifest.plan.trigger),
        client_setting=summary.client_setting,
        lost_at_lower_k=drill.lost_after_leaving(k),
        lowers_k=any(earlier in quorums for _, earlier in protection.lowerings(drill.outages)),
    )


def drill_command(subject: Subject, url: str) -> str:
    """Return a drill of this address, with the options of the last drill or else of the sweep."""
    # A service can fail over to a copy of the disk, which no drill can tell from a restart.
    options: dict[str, object] = {} if subject.hidden else {"--expect": "failover"}
    failovers = [drill for drill in subject.drills if drill.summary.failovers]
    if subject.drills:
        manifest = (failovers or subject.drills)[-1].manifest
        command, workload, names = manifest.command, manifest.plan.workload, [*_REPEATED_OF_DRILL]
        trigger = manifest.plan.trigger
        if failovers and trigger and not (has_password(trigger) or has_secret(trigger)):
            # Only a second failover shows whether the setting survives the first.
            options = {"--trigger": trigger, "--times": 2, **options}
            names.append("--settle")
    elif subject.sweep:
        command, workload = subject.sweep.manifest.command, subject.sweep.manifest.custom
        names = [*_REPEATED_OF_SWEEP]
    else:
        return ANY_DRILL
    if workload and workload.kind == "locust" and workload.host:
        options = workload_options(workload) | {"--init": None, "--app": None} | options
    else:
        names.remove("--users")
    options |= {name: shell.value_of(command, name) for name in names}
    return shell.join(["quorumeter", "drill", url, *shell.to_words(options)])


def drill_warnings(subject: Subject, advice: Advice) -> Iterator[str]:
    """Yield the bad news of every drill, except a loss at k=0 or with other settings.

    The memo's lines have those losses.
    """
    if subject.drills and subject.cost and not origin_of(subject.cost).url:
        yield "The cost was measured on a local cluster, not on that of the drills."
    if subject.drills and subject.cost:
        yield from _resizing(origin_of(subject.cost), origin_of(subject.drills[-1]))
    for drill in subject.drills:
        yield from _bad_news(drill, advice.other_settings.get(drill.summary.run, {}))
    yield from _skipped_hosts(subject.drills)


def _skipped_hosts(drills: Sequence[Drill]) -> Iterator[str]:
    """Drills of one address have this warning in common, so it is given once."""
    names_by_symptom: dict[str, list[str]] = {}
    for drill in drills:
        for symptom in drill.summary.skipped_hosts:
            names_by_symptom.setdefault(symptom, []).append(literal(drill.summary.run))
    for symptom, names in names_by_symptom.items():
        warning = sentences.skip_warning(symptom)
        yield f"{series(names)}: {warning.cause} {warning.remedy}"


def _resizing(cost: Origin, drill: Origin) -> Iterator[str]:
    """Warn if the last drill is newer than the cost, and saw another number of followers.

    The drill is still used, because a follower may merely have been down.
    """
    before = cost.readings[0].followers
    after = max(reading.followers or 0 for reading in drill.readings)
    if before and after and before != after and drill.timestamp > cost.timestamp:
        noun = recorded_engine(cost.engine).follower_noun
        yield (
            f"The memo describes the cluster of {literal(cost.run)}, with {count(before, noun)}, "
            f"but {literal(drill.run)} saw {after}. If that has changed, so has the risk: measure "
            "the cost again."
        )


def _bad_news(drill: Drill, other_settings: Mapping[str, str]) -> Iterator[str]:
    summary = drill.summary
    name = literal(drill.summary.run)
    if other_settings:
        name += f" (with {settings_in_words(other_settings)})"
    for observation in observing.of_drill(drill):
        if observation.is_loss and observation.known_k != 0 and not other_settings:
            lost = count(round(observation.least), "acknowledged write")
            yield f"{name} lost {lost} at {quorum_in_words(observation.known_k)}."
    for k in dict.fromkeys(outage.k for outage in drill.outages):
        if unprotected := drill.lost_after_leaving(k):
            lost = count(unprotected, "acknowledged write")
            yield f"{name} lost {lost} after k={k} had ended in an earlier failover."
    if summary.outages and not (last := drill.outages[-1]).is_over:
        yield (
            f"{name}: Writes had not resumed after {seconds(last.downtime_s)} at "
            f"{quorum_in_words(last.k)}."
        )
    else:
        if summary.application and not summary.application.is_recovered:
            yield f"{name}: {application_sentences.headline(summary.application, summary)}"
        if drill.doubts:
            yield f"{name} is inconclusive, because {literal(series(drill.doubts))}."
    others = replace(summary, delays=[], skipped_hosts=[])  # the memo's lines have the delays
    yield from (f"{name}: {warning.cause}" for warning in sentences.warnings(others))


def quorum_in_words(k: int | None) -> str:
    return "an unknown k" if k is None else f"k={k}"


def settings_in_words(settings: Mapping[str, str]) -> str:
    return series(code(f"{name} = {value}") for name, value in settings.items())
