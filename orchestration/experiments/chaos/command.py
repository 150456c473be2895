"""Runs ``quorumeter chaos``: faults on one cluster after the other, then the report."""

from __future__ import annotations

import sys
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import msgspec

from orchestration.engines.cluster import make_cluster
from orchestration.engines.registry import KV, find
from orchestration.engines.servers.programs import availability
from orchestration.errors import ClusterError, ExitCode, QuorumeterError
from orchestration.experiments.chaos.campaign import Campaign, Stage, attached_order, judge_part
from orchestration.experiments.chaos.plan import (
    LEAST_RATE_PER_S,
    Attached,
    check_place,
    make_attached_plan,
    make_plan,
)
from orchestration.experiments.chaos.results import (
    PARTS_FILE,
    ROUNDS_FILE,
    ChaosManifest,
    append,
    read,
    violations,
)
from orchestration.experiments.index import write_index
from orchestration.experiments.measuring import Ending
from orchestration.experiments.progress import Progress, make_progress
from orchestration.experiments.session import OutputOptions, confirm, report_run
from orchestration.runs.folder import CHAOS, RunFolder, create_run_folder, timestamp, to_json
from orchestration.system import processes
from orchestration.system.files import replace_file
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.machine import machine, versions
from orchestration.system.terminal import make_console, print_json, tell
from orchestration.text import count

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from orchestration.engines.cluster import Cluster
    from orchestration.experiments.chaos.campaign import FinalState
    from orchestration.experiments.chaos.plan import ChaosPlan, ChaosRequest, Strike
    from orchestration.experiments.chaos.results import Part, Round


def plan_of(request: ChaosRequest, *, fresh_seed: int) -> ChaosPlan:
    """The plan of a request; asks an attached cluster for its properties."""
    check_place(request)
    if request.rate_per_s is not None and request.rate_per_s < LEAST_RATE_PER_S:
        tell(
            f"--rate {request.rate_per_s:g}: most faults will hit no write, and will not count. "
            f"Give at least {LEAST_RATE_PER_S:g}."
        )
    if request.attach_url is None:
        return make_plan(request, fresh_seed=fresh_seed)
    attached, cluster = _find(request.attach_url, request.reached_urls)
    return make_attached_plan(
        request, attached, cluster.quorum(), cluster.facts(), fresh_seed=fresh_seed
    )


def _find(url: str, reached_urls: tuple[str, ...]) -> tuple[Attached, Cluster]:
    """The cluster at a URL; changes nothing there."""
    cluster = make_cluster(KV.name, attached_order(url, reached_urls))
    cluster.quorum()
    names = {node.url: node.node_id for node in cluster.nodes}
    found = Attached(
        url=url,
        reached_urls=reached_urls,
        nodes=tuple(names.values()),
        leader=names[cluster.leader_url],
    )
    return found, cluster


def _confirm(plan: ChaosPlan, *, is_confirmed: bool) -> None:
    """Ask for confirmation before disturbing an existing cluster."""
    if plan.attached is None:
        return
    found, cluster = _find(plan.attached.url, plan.attached.reached_urls)
    if found.nodes != plan.attached.nodes:
        raise ClusterError(
            f"The cluster at {found.url} has other nodes than the run began with: begin a new run."
        )
    warnings = [cluster.warning()]
    if plan.quorums != (cluster.quorum().k,):
        quorums = ", then ".join(map(str, plan.quorums))
        warnings.append(f"During the run k is {quorums}; at the end it is restored.")
    if 0 in plan.quorums or plan.rule != "quorum":
        warnings.append("Acknowledged writes can be lost, also those of other clients.")
    confirm(" ".join(warnings), is_confirmed=is_confirmed)


def _print_leader(before: Attached) -> None:
    """Print which node leads now, and how to get the former leader back."""
    try:
        now, cluster = _find(before.url, before.reached_urls)
    except ClusterError as problem:
        tell(f"The cluster's leader is not known now: {problem}")
        return
    if now.leader != before.leader:
        urls = [node.url for node in cluster.nodes] if before.reached_urls else [before.url]
        nodes = " ".join(f"--node {url}" for url in urls)
        tell(
            f"{now.leader} leads the cluster now. To have {before.leader} lead again: "
            f"quorumeter failover {nodes} --to {before.leader}"
        )


def _duration(plan: ChaosPlan) -> str:
    return f"About {max(1, round(plan.expected_s / 60))} min in all."


def dry_run(plan: ChaosPlan, *, is_json: bool) -> int:
    """Print what would be done and how long it takes; start nothing."""
    if is_json:
        found = {"plan": plan, "expected_duration_s": round(plan.expected_s)}
        print_json(to_json(found).decode())
        return 0
    moment = "in the moment after an acknowledgment" if plan.is_aimed else "at random moments"
    failover = f" After a leader failure, the rule {plan.rule!r} chooses the next leader."
    make_console().print(
        f"{plan.engine}, {plan.followers} followers, seed {plan.seed}. At each k of "
        f"{', '.join(map(str, plan.quorums))}: {count(plan.kills, 'fault')} "
        f"({', '.join(plan.faults)}) {moment}.{failover * bool(plan.leader_faults)} "
        f"Link delays are {plan.delay_ms[0]:g} to {plan.delay_ms[1]:g} ms.\n"
        f"{_duration(plan)}",
        soft_wrap=True,
    )
    return 0


def chaos(
    plan: ChaosPlan,
    out: Path,
    *,
    label: str = "",
    is_confirmed: bool,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Carry out a plan, write its report in any case, and return the exit code."""
    if why_not := availability(find(plan.engine)).why_not:
        raise ClusterError(why_not)
    _confirm(plan, is_confirmed=is_confirmed)
    run = create_run_folder(out.resolve(), CHAOS, datetime.now(UTC))
    manifest = make_manifest(run, plan)
    manifest.label = label
    return _carry_out(run, manifest, OutputOptions(is_quiet=is_quiet, is_json=is_json))


def make_manifest(run: RunFolder, plan: ChaosPlan) -> ChaosManifest:
    return ChaosManifest(
        run=run.name,
        plan=plan,
        ack=plan.ack,
        command=["quorumeter", *sys.argv[1:]],
        versions=versions(),
        machine=machine(),
        started_at=timestamp(datetime.now(UTC)),
        forecast_ms={k: ms for k in plan.quorums if (ms := plan.forecast_ms(k)) is not None},
    )


def resume(
    folder: Path,
    *,
    kills: int | None,
    is_confirmed: bool,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Add further faults to a run; its figures then cover all faults."""
    path = folder.resolve()
    manifest = read(path).manifest
    if kills is not None:
        manifest.plan = replace(manifest.plan, kills=kills)
    if is_dry_run:
        return dry_run(manifest.plan, is_json=is_json)
    _confirm(manifest.plan, is_confirmed=is_confirmed)
    run = RunFolder(path, path.parents[1])
    return _carry_out(run, manifest, OutputOptions(is_quiet=is_quiet, is_json=is_json))


def _carry_out(run: RunFolder, manifest: ChaosManifest, output: OutputOptions) -> int:
    with SignalGuard(watch_parent=True) as guard:
        code = None
        try:
            lose_leaders(run, manifest, guard, is_quiet=output.is_quiet)
        except (Interrupted, QuorumeterError) as problem:
            code = problem.exit_code
        ending = Ending(manifest.status, code, manifest.message)
        with guard.held():
            if read(run.path).parts:
                code = report_run(run.path, ending, output, root=run.root)
            else:
                logs = f"Logs are in {run.node_logs}."
                tell(f"{ending.message} No fault had completed. {logs}".strip())
                write_index(run.root)
                code = code or ExitCode.OK
            if manifest.plan.attached is not None:
                _print_leader(manifest.plan.attached)
            return code


def lose_leaders(
    run: RunFolder, manifest: ChaosManifest, guard: SignalGuard, *, is_quiet: bool
) -> None:
    """Carry out a plan, and write its results beside the earlier ones in the run's folder.

    The manifest gets the status of the run, also if this function raises an exception.
    """
    plan = manifest.plan
    manifest.status, manifest.message = "running", ""
    _write(run, manifest)
    done = len([*run.node_logs.glob("k*-*")])
    progress = make_progress(make_console(stderr=True), is_quiet=is_quiet)
    progress.say(_duration(plan))
    try:
        with processes.no_child_left(), progress.running(plan.kills * len(plan.quorums)):
            for part, (k, kills) in enumerate(plan.clusters(), done):
                stage = Stage(plan, run, part, k, guard)
                _on_cluster(stage, plan.strikes(k, part, kills), manifest, progress)
        manifest.status = "complete"
    except Interrupted as stop:
        manifest.status, manifest.message = "interrupted", f"The run was {stop}."
        raise
    except QuorumeterError as problem:
        manifest.status, manifest.message = "failed", str(problem)
        raise
    finally:
        with guard.held():
            manifest.finished_at = timestamp(datetime.now(UTC))
            _write(run, manifest)


def _on_cluster(
    stage: Stage, strikes: Sequence[Strike], manifest: ChaosManifest, progress: Progress
) -> None:
    """Carry out the faults of one cluster, judge them, and record the result, however it ends."""
    rounds: list[Round] = []
    left: FinalState | None = None
    histories: Sequence[str] = ()
    try:
        progress.show(f"k={stage.k}: starting")
        with Campaign(stage) as campaign:
            histories = campaign.histories
            try:
                for strike in strikes:
                    progress.show(f"k={stage.k}: {strike.fault}")
                    rounds.append(campaign.strike(strike))
                    progress.show(f"k={stage.k}", advance=1)
            except Interrupted:
                progress.say(
                    "Stopping. The remaining data are checked first; Ctrl-C again skips that."
                )
                raise
            finally:
                with stage.guard.held_once():
                    progress.show(f"k={stage.k}: checking")
                    campaign.heal()
                    left = campaign.finish()
                    manifest.engine_version = left.version
    finally:
        with stage.guard.held():
            if rounds:
                progress.show(f"k={stage.k}: judging")
                progress.say(_keep(stage, *judge_part(stage, rounds, histories, left)))
            stage.run.remove_node_data()


def _keep(stage: Stage, rounds: Sequence[Round], part: Part) -> str:
    """Record the results of a cluster, and return them as a line."""
    # A loss of nodes that had a write is expected to cost it, and needs no investigation.
    if stage.k > stage.plan.most_taken and violations(rounds, [part]):
        part.data = stage.run.keep_node_data(stage.name)
    for one in rounds:
        append(stage.run.path / ROUNDS_FILE, one)
    append(stage.run.path / PARTS_FILE, part)
    lost = sum(len(one.lost) for one in rounds) + len(part.lost_unseen)
    return (
        f"k={stage.k}: {lost:,} of {part.acknowledged:,} acknowledged writes lost in "
        f"{count(len(rounds), 'fault')}, reads {part.verdict}, replicas {part.replicas}"
        + (f"; its nodes' data are in {stage.run.path / part.data}" if part.data else "")
    )


def _write(run: RunFolder, manifest: ChaosManifest) -> None:
    known = msgspec.to_builtins(manifest) | {"kind": CHAOS}
    replace_file(run.path / "manifest.json", to_json(known))
