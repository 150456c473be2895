"""Runs ``quorumeter chaos``: injects faults into one cluster after another, then reports."""

from __future__ import annotations

import shlex
import sys
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from orchestration.commands.chaos.campaign import Campaign, Stage, judge_part
from orchestration.commands.chaos.plan import (
    LEAST_RATE_PER_S,
    Membership,
    check_place,
    make_attached_plan,
    make_plan,
)
from orchestration.commands.chaos.report import describe_cluster, promotion_rule
from orchestration.commands.chaos.results import (
    PARTS_FILE,
    ROUNDS_FILE,
    ChaosManifest,
    append,
    counting_condition,
    fault_name,
    read,
    violations,
)
from orchestration.engines.base.programs import availability
from orchestration.engines.capabilities import WarnsOwner
from orchestration.engines.context import ClusterContext
from orchestration.engines.lifecycle import create_cluster
from orchestration.errors import ClusterError, ExitCode, QuorumeterError
from orchestration.runner.clusters import confirm
from orchestration.runner.index import write_index
from orchestration.runner.measuring import Ending
from orchestration.runner.progress import Progress, announcement, make_progress
from orchestration.runner.session import OutputOptions, check_same_environment, report_run
from orchestration.runs.folder import CHAOS, RunFolder, create_run_folder, timestamp, to_json
from orchestration.system import processes
from orchestration.system.files import replace_file
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.machine import machine, versions
from orchestration.system.terminal import make_console, print_json, tell
from orchestration.text import count, exact, series

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from orchestration.commands.chaos.campaign import FinalState
    from orchestration.commands.chaos.plan import ChaosPlan, ChaosRequest, Strike
    from orchestration.commands.chaos.results import Part, Round
    from orchestration.engines.protocol import Cluster
    from orchestration.engines.spec import ClusterSpec


def plan_of(request: ChaosRequest, *, fresh_seed: int) -> ChaosPlan:
    """The plan of a request; asks an attached cluster for its properties."""
    check_place(request)
    if request.rate_per_s is not None and request.rate_per_s < LEAST_RATE_PER_S:
        tell(
            f"At --rate {exact(request.rate_per_s)}, most faults occur while no write is in "
            "flight, and such faults are not counted. Use a rate of at least "
            f"{exact(LEAST_RATE_PER_S)}."
        )
    if request.cluster.attach_url is None:
        return make_plan(request, fresh_seed=fresh_seed)
    attached, cluster = _find(request.cluster.to_spec())
    return make_attached_plan(
        request, attached, cluster.quorum(), cluster.info(), fresh_seed=fresh_seed
    )


def _find(spec: ClusterSpec) -> tuple[Membership, Cluster]:
    """The cluster at a URL; changes nothing there."""
    cluster = create_cluster(spec, ClusterContext(may_fail=True, say=tell))
    cluster.quorum()
    names = {node.url: node.node_id for node in cluster.nodes}
    found = Membership(nodes=tuple(names.values()), leader=names[cluster.leader_url])
    return found, cluster


def _confirm(plan: ChaosPlan, *, is_confirmed: bool) -> None:
    """Ask for confirmation before disturbing an existing cluster."""
    if plan.cluster.attached is None or plan.membership is None:
        return
    found, cluster = _find(plan.cluster_to_open)
    if found.nodes != plan.membership.nodes:
        raise ClusterError(
            f"The nodes of the cluster at {plan.cluster.attached.url} have changed since this run "
            "started. Start a new run."
        )
    warnings = [cluster.warning()] if isinstance(cluster, WarnsOwner) else []
    if plan.quorums != (cluster.quorum().k,):
        quorums = ", then to ".join(map(str, plan.quorums))
        warnings.append(
            f"The run sets the write quorum k to {quorums}, and restores it at the end."
        )
    if 0 in plan.quorums or plan.rule != "quorum":
        warnings.append("Acknowledged writes can be lost, including those of other clients.")
    confirm(" ".join(warnings), is_confirmed=is_confirmed)


def _print_leader(spec: ClusterSpec, before: Membership) -> None:
    """Print which node leads now, and how to get the former leader back."""
    try:
        now, cluster = _find(spec)
    except ClusterError as problem:
        tell(f"Could not determine the cluster's current leader. {problem}")
        return
    if now.leader != before.leader:
        urls = (
            [node.url for node in cluster.nodes]
            if spec.attached.follower_urls
            else [spec.attached.url]
        )
        nodes = [word for url in urls for word in ("--node", url)]
        command = shlex.join(["quorumeter", "failover", *nodes, "--to", before.leader])
        tell(
            f"The node {now.leader} is now the leader. To switch back to the node {before.leader}, "
            f"run: {command}"
        )


def _duration(plan: ChaosPlan) -> str:
    return announcement(count(plan.kills * len(plan.quorums), "fault"), plan.expected_s)


def dry_run(plan: ChaosPlan, *, is_json: bool) -> int:
    """Print what would be done and how long it takes; start nothing."""
    if is_json:
        found = {
            "plan": plan.as_dict(),
            "clusters": [plan.cluster],
            "expected_duration_s": round(plan.expected_s),
        }
        print_json(to_json(found).decode())
        return 0
    engine = plan.engine
    faults = ", ".join(dict.fromkeys(fault_name(fault, engine) for fault in plan.faults))
    moment = "just after an acknowledgment" if plan.is_aimed else "at a random moment"
    lines = [
        f"Cluster: {describe_cluster(plan)}.",
        f"Write quorums: {series(f'k={k}' for k in plan.quorums)}.",
        f"Faults: {plan.kills:,} per write quorum ({faults}), each injected {moment}.",
        *[f"Failover: {promotion_rule(plan)}."] * bool(plan.leader_faults),
        f"Seed: {plan.seed}.",
        _duration(plan),
    ]
    make_console().print("\n".join(lines), soft_wrap=True)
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
    _check_engine(plan)
    _confirm(plan, is_confirmed=is_confirmed)
    run = create_run_folder(out.resolve(), CHAOS, datetime.now(UTC))
    manifest = make_manifest(run, plan)
    manifest.label = label
    return _carry_out(run, manifest, OutputOptions(is_quiet=is_quiet, is_json=is_json))


def _check_engine(plan: ChaosPlan) -> None:
    if why_not := availability(plan.engine).why_not:
        raise ClusterError(why_not)


def make_manifest(run: RunFolder, plan: ChaosPlan) -> ChaosManifest:
    return ChaosManifest(
        run=run.name,
        plan=plan,
        ack=plan.cluster.ack,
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
    """Add more faults to a run; its report then covers all of them."""
    path = folder.resolve()
    manifest = read(path).manifest
    if kills is not None:
        manifest.plan = replace(manifest.plan, kills=kills)
    if is_dry_run:
        return dry_run(manifest.plan, is_json=is_json)
    check_same_environment(folder, manifest.machine | manifest.versions)
    _check_engine(manifest.plan)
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
                tell(
                    f"{ending.message} There is no report, because no fault was completed. The "
                    f"logs are in {run.node_logs}.".strip()
                )
                write_index(run.root)
                code = code or ExitCode.OK
            if manifest.plan.membership is not None:
                _print_leader(manifest.plan.cluster_to_open, manifest.plan.membership)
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
        with (
            processes.no_child_left(),
            progress.running(plan.kills * len(plan.quorums), expected_s=plan.expected_s),
        ):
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
    """Inject the faults of one cluster, check them, and record the result, however it ends."""
    engine = stage.plan.engine
    rounds: Sequence[Round] = ()
    final_state: FinalState | None = None
    histories: Sequence[str] = ()
    is_complete = False
    try:
        progress.show(f"k={stage.k}: starting the cluster")
        with Campaign(stage) as campaign:
            histories = campaign.histories
            try:
                for strike in strikes:
                    progress.show(f"k={stage.k}: {fault_name(strike.fault, engine)}")
                    campaign.strike(strike)
                    progress.show(f"k={stage.k}", advance=1)
            except Interrupted:
                progress.say(
                    "Stopping after a final check for lost writes. Press Ctrl-C again to skip it."
                )
                raise
            finally:
                rounds = campaign.rounds
                with stage.guard.held_once():
                    progress.show(f"k={stage.k}: checking for lost writes")
                    campaign.heal()
                    final_state = campaign.finish()
                    manifest.engine_version = final_state.version
        is_complete = True
    finally:
        with stage.guard.held():
            # Without the final state, nothing is known about an interrupted fault.
            if any(final_state is not None or not fault.is_interrupted for fault in rounds):
                progress.show(f"k={stage.k}: checking the history")
                rounds, part = judge_part(stage, rounds, histories, final_state)
                _record(stage, rounds, part)
                left = f" ({progress.time_left()})" * (is_complete and bool(progress.time_left()))
                progress.say(_describe_part(stage, rounds, part) + left, is_result=True)
            stage.run.remove_node_data()


def _record(stage: Stage, rounds: Sequence[Round], part: Part) -> None:
    # A loss that k does not protect against is expected, and needs no investigation.
    if stage.plan.keeps_writes(stage.k) and violations(rounds, [part]):
        part.data = stage.run.keep_node_data(stage.name)
    for fault in rounds:
        append(stage.run.path / ROUNDS_FILE, fault)
    append(stage.run.path / PARTS_FILE, part)


_READ_PROBLEMS = {
    "violated": "Some reads violated the consistency model.",
    "unknown": "The reads could not be checked.",
}
_REPLICA_PROBLEMS = {
    "mismatch": "The replicas held different data at the end.",
    "error": "The replicas could not be compared.",
}


def _describe_part(stage: Stage, rounds: Sequence[Round], part: Part) -> str:
    """Return the results of one cluster as a line."""
    lost = sum(len(fault.lost) for fault in rounds) + len(part.lost_unseen)
    acknowledged = count(part.acknowledged, "acknowledged write")
    sentences = [f"k={stage.k}: {count(len(rounds), 'fault')}, {lost:,} of {acknowledged} lost."]
    uncounted = [fault for fault in rounds if not fault.counts and not fault.lost]
    if idle := sum(not fault.is_interrupted for fault in uncounted):
        condition = counting_condition(is_aimed=stage.plan.is_aimed)
        sentences.append(f"Not counted: {count(idle, 'fault')} that did not occur {condition}.")
    if idle < len(uncounted):
        sentences.append("The last fault was interrupted and is not counted.")
    sentences += [_READ_PROBLEMS.get(part.verdict, ""), _REPLICA_PROBLEMS.get(part.replicas, "")]
    if part.data:
        sentences.append(f"The nodes' data was saved in {stage.run.path / part.data}.")
    return " ".join(filter(None, sentences))


def _write(run: RunFolder, manifest: ChaosManifest) -> None:
    replace_file(run.path / "manifest.json", to_json(manifest.as_dict()))
