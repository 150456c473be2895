"""Joins the latency, data loss and throughput of each write quorum into the advice; pure."""

from __future__ import annotations

import statistics
from typing import TYPE_CHECKING

from orchestration import shell
from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import least_share
from orchestration.commands.advise.existing import (
    Estimated,
    ExistingCluster,
    drill_warnings,
    existing_cluster,
    origin_of,
)
from orchestration.commands.advise.joining import (
    acks_of,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    join,
    workload_difference,
)
from orchestration.commands.advise.next_command import NextRuns
from orchestration.commands.advise.requirements import (
    RUN_DRILL,
    Circumstances,
    check_requirements,
    has_only_stale_reads,
)
from orchestration.commands.advise.summary import (
    MET,
    Advice,
    Conditions,
    Option,
    OwnWorkload,
    Sustained,
    rate_unit_of,
)
from orchestration.commands.saturate.results import describe_search_limit, summarise
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.faults import SILENT_FOLLOWER
from orchestration.findings.configurations import Configuration, configurations_of
from orchestration.findings.waiting import doubt_about_wait
from orchestration.findings.wording import piloted_options, request_noun, workload
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import exact, series

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.commands.advise.existing import Drill
    from orchestration.commands.chaos.results import ChaosSummary, QuorumOutcome
    from orchestration.commands.estimate.report import EstimateRun
    from orchestration.commands.saturate.results import SearchRun
    from orchestration.runs.records import Run, RunHeader

    EngineQuorum = tuple[str, int]


USUAL_RULES = {"quorum", OWN_RULE}


def advise(
    sweeps: Sequence[Run],
    losses: Sequence[ChaosSummary],
    conditions: Conditions,
    searches: Sequence[SearchRun] = (),
    folders: Mapping[str, str] = {},
    *,
    estimates: Sequence[EstimateRun] = (),
    drills: Sequence[Drill] = (),
) -> Advice:
    """Join the runs by engine and write quorum, and check each k against the requirements.

    Args:
        folders: the folder of each chaos run, quoted for a shell, by the name of the run.
        estimates: of engines that have no sweep.
        drills: of engines that have a sweep or an estimate.

    Raises:
        UsageError: Runs of one engine differ in followers or acknowledgments.
    """
    timed = [*sweeps, *(search.run for search in searches)]
    costs: list[Run | EstimateRun] = [*sweeps, *estimates]
    clusters, mismatches = join(
        [
            *map(clusters_of_cost, costs),
            *(clusters_of_benchmark(search.run) for search in searches),
            *map(clusters_of_chaos, losses),
        ]
    )
    acks = {engine: str(spec.ack) for engine, spec in clusters.items()}
    latencies = _latencies(sweeps, acks)
    tested = {
        (summary.engine, outcome.k): (outcome, folders.get(summary.run, "FOLDER"))
        for summary in losses
        for outcome in summary.outcomes
    }
    sustained = _max_throughputs(searches, acks)
    searched = {engine for engine, _ in sustained}
    zones = {summary.engine: summary.zones for summary in losses if summary.zones} | {
        name_of(run): zones
        for run in timed
        if (zones := zones_of_nodes(clusters_of_benchmark(run).specs[0].link_per_follower))
    }
    workloads = {
        name_of(run): OwnWorkload(workload(run.manifest), request_noun(run.manifest))
        for run in timed
        if run.manifest.custom
    }
    doubts = {name_of(run): doubt_about_wait(run.rows) for run in sweeps}
    existing, cautions = _existing_clusters(costs, drills, losses)
    waits = _estimated_waits(estimates, acks)
    drilled = {
        (name, drill.k)
        for name, cluster in existing.items()
        for drill in cluster.drills
        if drill.k is not None and drill.k <= clusters[name].followers
    }
    options = []
    quorums = sorted({*latencies, *tested, *sustained, *waits, *drilled})
    for at in quorums:
        name, k = at
        cluster, wait = existing.get(name), waits.get(at)
        latency, added_ms = latencies.get(at, (None, wait.wait_ms["p50"] if wait else None))
        outcome, folder = tested.get(at, (None, ""))
        option = Option(
            engine=name,
            k=k,
            followers=clusters[name].followers,
            latency=latency,
            added_ms=added_ms,
            outcome=outcome,
            loss_events=_loss_events(outcome, conditions.failures_per_year),
            writes_lost=_writes_lost(outcome, conditions.writes_per_s),
            is_scaled=conditions.writes_per_s is not None,
            sustained=sustained.get(at),
            folder=folder,
            estimated=wait,
            drills=[drill for drill in (cluster.drills if cluster else ()) if drill.k == k],
        )
        next_runs = NextRuns(
            ack=acks[name],
            quorums=[quorum for engine, quorum in quorums if engine == name],
            sweep={name_of(run): run for run in sweeps}.get(name),
            search={name_of(search.run): search for search in searches}.get(name),
            losses=[summary for summary in losses if summary.engine == name],
        )
        circumstances = Circumstances(
            zones=zones.get(name, {}),
            rate_unit=rate_unit_of(workloads.get(name)),
            doubt=doubts.get(name),
            cluster=cluster,
            is_searched=name in searched,
            why_test=_why_test(name, cluster, losses, next_runs.for_failovers(k)),
            next_runs=next_runs,
        )
        options.append(check_requirements(option, conditions, circumstances))
    others: list[ChaosSummary | RunHeader] = [
        *losses,
        *estimates,
        *(drill.manifest for drill in drills),
    ]
    commands = [*map(_command_of, timed), *(run.command for run in others)]
    cautions += [literal(warning) for run in estimates for warning in run.estimate.warnings]
    chosen: dict[str, int] = {}
    for option in options:
        if option.answer == MET:
            chosen.setdefault(option.engine, option.k)
    return Advice(
        runs=list(dict.fromkeys([run.manifest.run for run in timed] + [run.run for run in others])),
        warnings=list(
            dict.fromkeys(
                [*cautions, *_fault_warnings(losses), *mismatches, *_unlike_costs(sweeps)]
            )
        ),
        conditions=conditions,
        options=options,
        chosen=chosen,
        zones=zones,
        settings={name_of(run): [*run.manifest.cluster.assignments] for run in sweeps},
        fault_settings={summary.engine: summary.settings for summary in losses},
        commands=list(dict.fromkeys(shell.join(command) for command in commands if command)),
        follower_names={
            name_of(run): names for run in sweeps if (names := run.manifest.follower_names)
        },
        left_out_names={
            name_of(run): names for run in sweeps if (names := run.manifest.left_out_names)
        },
        repeat_commands=_repeat_commands(sweeps, losses, acks),
        workloads=workloads,
        existing=existing,
    )


def _existing_clusters(
    costs: Sequence[Run | EstimateRun], drills: Sequence[Drill], losses: Sequence[ChaosSummary]
) -> tuple[dict[str, ExistingCluster], list[str]]:
    """Return the user's cluster of each engine that has one, and warnings about its drills."""
    clusters: dict[str, ExistingCluster] = {}
    warnings: list[str] = []
    for cost in costs:
        origin = origin_of(cost)
        of_engine = [drill for drill in drills if drill.origin.engine == origin.engine]
        # The results of `chaos --attach` are no simulation, and need no drill beside them.
        has_chaos = any(run.engine == origin.engine and run.cluster.attached for run in losses)
        if of_engine or (origin.url and not has_chaos):
            clusters[origin.engine] = existing_cluster(cost, of_engine)
            warnings += drill_warnings(origin, of_engine)
    return clusters, warnings


def _estimated_waits(
    estimates: Sequence[EstimateRun], acks: Mapping[str, str]
) -> dict[EngineQuorum, Estimated]:
    waits = {}
    for run in estimates:
        name, ack, quorums = origin_of(run).engine, run.estimate.ack, run.estimate.quorums
        if ack == acks[name]:
            waits[name, 0] = Estimated(ack, dict.fromkeys(quorums[0].wait_ms, 0.0))
            waits |= {(name, wait.k): Estimated(ack, wait.wait_ms, wait.hangs) for wait in quorums}
    return waits


def _why_test(
    name: str, cluster: ExistingCluster | None, losses: Sequence[ChaosSummary], untested: str
) -> str:
    """Return why a k needs a failover test of its own; empty if its guarantees are enough."""
    if cluster and any(drill.lost and drill.k for drill in cluster.drills):
        return f"a drill lost writes despite synchronous replication; {RUN_DRILL}"
    return untested if any(summary.engine == name or not cluster for summary in losses) else ""


def _command_of(run: Run) -> list[str]:
    """Return the command of a run; for a sweep, with the load that its pilot chose."""
    command = run.manifest.command
    if command[1:2] != ["sweep"]:
        return command
    given = {word.partition("=")[0] for word in command}
    options = piloted_options(run.manifest).items()
    return [*command, *(word for option in options if option[0] not in given for word in option)]


def _unlike_costs(sweeps: Sequence[Run]) -> list[str]:
    """Warn if the latencies of several engines were measured under different loads."""
    warnings = [
        f"The latencies of {name_of(run)} and {name_of(sweeps[0])} are not comparable. "
        f"{name_of(run)}: {literal(difference)}."
        for run in sweeps[1:]
        if (difference := workload_difference(run, sweeps[0]))
    ]
    rates = {name_of(run): run.manifest.settings.rate_per_s for run in sweeps}
    if any(run.manifest.pilot for run in sweeps) and len({*filter(None, rates.values())}) > 1:
        each = series(f"{exact(rate)}/s on {name}" for name, rate in rates.items() if rate)
        warnings.append(f"Because of a pilot, the sweeps ran at different rates: {each}.")
    return warnings


def _repeat_commands(
    sweeps: Sequence[Run], losses: Sequence[ChaosSummary], acks: Mapping[str, str]
) -> dict[str, dict[str, list[str]]]:
    """By engine, and by each of its other acks, the commands that repeat the runs with that ack."""
    runs = [(name_of(run), _command_of(run)) for run in sweeps]
    runs += [(summary.engine, summary.command) for summary in losses]
    return {
        name: {
            ack: list(
                dict.fromkeys(
                    _with_ack(command, ack)
                    for engine, command in runs
                    if engine == name and command
                )
            )
            for ack in recorded_engine(name).acks
            if ack != measured
        }
        for name, measured in acks.items()
    }


def _with_ack(command: Sequence[str], ack: str) -> str:
    if any(word.partition("=")[0] == "--attach" for word in command):
        return shell.join(command)  # the deployment's own settings decide
    dropped = dict.fromkeys(["--k"] * (ack == "majority"))  # a majority is only one k
    remaining = [word for word in command if word != "--durable"]
    return shell.join(shell.with_options(remaining, {**dropped, "--ack": ack}))


def name_of(run: Run) -> str:
    return run.manifest.cluster.engine


def unusual_options(losses: ChaosSummary) -> str:
    """Return the options that make a run lose more writes than usual, such as ``--after-ack``.

    Zone failures are not unusual: a user who names zones wants them considered.
    """
    rule = "" if losses.rule in USUAL_RULES else f"--rule {losses.rule}"
    follower_failures = "--follower-failures" * bool(losses.follower_failures)
    faults = {fault for outcome in losses.outcomes for fault in outcome.outages}
    no_failover = f"--faults {SILENT_FOLLOWER}" * (faults == {SILENT_FOLLOWER})
    return " ".join(
        filter(None, ["--after-ack" * losses.is_aimed, follower_failures, rule, no_failover])
    )


def _latencies(
    sweeps: Sequence[Run], acks: Mapping[str, str]
) -> dict[EngineQuorum, tuple[Configuration, float | None]]:
    """Return the latency of each k, and what it adds to the median of the smallest k."""
    latencies: dict[EngineQuorum, tuple[Configuration, float | None]] = {}
    for run in sweeps:
        name = name_of(run)
        configurations = [
            configuration
            for configuration in configurations_of(run.rows, run.manifest.ack)
            if configuration.ack == acks[name]
        ]
        smallest_k = min((configuration.k for configuration in configurations), default=0)
        latencies |= {
            (name, configuration.k): (configuration, _added_ms(configuration, smallest_k))
            for configuration in configurations
        }
    return latencies


def _added_ms(configuration: Configuration, smallest_k: int) -> float | None:
    if configuration.k == smallest_k:
        return None if configuration.response_ms.p50 is None else 0.0
    return configuration.cost_ms.p50 if configuration.cost_ms else None


def _max_throughputs(
    searches: Sequence[SearchRun], acks: Mapping[str, str]
) -> dict[EngineQuorum, Sustained]:
    return {
        (name_of(search.run), result.k): Sustained(
            objective=search.goal.objective,
            found=result.found,
            rate=result.rate,
            next_rate=result.next_rate,
            why=result.reason or describe_search_limit(result),
        )
        for search in searches
        if acks[name_of(search.run)] in acks_of(search.run)
        for result in summarise(search).results
    }


def _fault_warnings(losses: Sequence[ChaosSummary]) -> list[str]:
    warnings = [
        f"{summary.engine}: {literal(summary.run)} used unusual faults ({unusual}), so its data "
        "loss may not be typical."
        for summary in losses
        if (unusual := unusual_options(summary))
    ]
    warnings += [
        f"{summary.engine}: k={outcome.k} lost no acknowledged write, but {outcome.why[0]}."
        for summary in losses
        for outcome in summary.outcomes
        if has_only_stale_reads(outcome)
    ]
    return warnings


def _loss_events(
    outcome: QuorumOutcome | None, failures_per_year: float
) -> tuple[float, float] | None:
    """Return the bounds on the yearly number of failovers with data loss."""
    if outcome is None or outcome.losing_share_at_most is None:
        return None
    least = least_share(outcome.losing, outcome.faults)
    # Any failure may lose writes: at k=0 that depends on the user's network, and at other k some
    # writes were lost without a known fault.
    most = 1.0 if outcome.k == 0 or outcome.unattributed else outcome.losing_share_at_most
    return failures_per_year * least, failures_per_year * most


def _writes_lost(
    outcome: QuorumOutcome | None, writes_per_s: float | None
) -> tuple[float, float] | None:
    """Return the median and the largest loss of a failover, at the user's rate if it is known."""
    if outcome is None or not outcome.lost_in_a_fault:
        return None
    scale = 1 / WATCHED_SHARE
    if writes_per_s and outcome.writes_per_s:
        scale *= writes_per_s / outcome.writes_per_s
    return statistics.median(outcome.lost_in_a_fault) * scale, max(outcome.lost_in_a_fault) * scale
