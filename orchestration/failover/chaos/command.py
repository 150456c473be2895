"""Runs ``quorumeter chaos``: injects faults into one cluster after another, then reports."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from copy import replace
from pathlib import Path

import msgspec

from orchestration import shell
from orchestration.engines.base.programs import availability
from orchestration.engines.interface.capabilities import WarnsOwner
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.lifecycle import inspect_cluster, leftover_of
from orchestration.errors import ClusterError, UsageError
from orchestration.failover.chaos.campaign import Campaign, ClusterRun, FinalState
from orchestration.failover.chaos.checking import judge_part
from orchestration.failover.chaos.pilot import choose_rate, forecast
from orchestration.failover.chaos.plan import (
    LEAST_RATE_PER_S,
    ChaosPlan,
    ChaosRequest,
    Membership,
    PlannedFault,
    check_place,
    make_attached_plan,
    make_plan,
)
from orchestration.failover.chaos.report import describe_cluster, promotion_rule
from orchestration.failover.chaos.results import (
    PARTS_FILE,
    ROUNDS_FILE,
    ChaosManifest,
    Part,
    Round,
    append,
    fault_name,
    read,
    violations,
)
from orchestration.runner.clusters import confirm, password_of, report_leftover
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions
from orchestration.runner.progress import Progress, announcement, make_progress
from orchestration.runner.run_types import run_type_of
from orchestration.runs.folder import CHAOS, RunFolder, run_type_name, to_json
from orchestration.runs.latest import original_of
from orchestration.runs.lock import locked
from orchestration.runs.pilot import Pilot
from orchestration.runs.truncation import TruncatedRunError
from orchestration.system import processes
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_json, print_problem
from orchestration.text import count, exact, series


def plan_of(request: ChaosRequest, *, fresh_seed: int) -> ChaosPlan:
    """Return the plan of a request. An existing cluster is asked for its properties."""
    check_place(request)
    if request.rate_per_s is not None and request.rate_per_s < LEAST_RATE_PER_S:
        print_problem(
            f"At --rate {exact(request.rate_per_s)}, most faults occur while no write is in "
            "flight, and such faults are not counted. Omit --rate."
        )
    if request.cluster.attach_url is None:
        plan = make_plan(request, fresh_seed=fresh_seed)
        if not plan.leader_faults and (request.further or request.lagging or request.is_aimed):
            print_problem(
                "--follower-failures, --lagging and --after-ack have no effect here, because none "
                "of these faults causes a failover."
            )
        return plan
    report_leftover(leftover_of(request.cluster.to_spec(), ClusterContext()))
    with _inspected(request.cluster.to_spec()) as cluster:
        membership = _membership(cluster)
        quorum = cluster.quorum()
        info = cluster.info()
    return make_attached_plan(request, membership, quorum, info, fresh_seed=fresh_seed)


def _inspected(spec: ClusterSpec) -> AbstractContextManager[Cluster]:
    return inspect_cluster(
        spec, ClusterContext(secret=password_of(spec), may_fail=True, say=print_problem)
    )


def _membership(cluster: Cluster) -> Membership:
    cluster.quorum()  # makes an existing cluster discover its nodes
    names = {node.url: node.node_id for node in cluster.nodes}
    return Membership(nodes=tuple(names.values()), leader=names[cluster.leader_url])


def _confirm(plan: ChaosPlan, *, is_confirmed: bool) -> None:
    """Ask for confirmation before disturbing an existing cluster."""
    if plan.cluster.attached is None or plan.membership is None:
        return
    with _inspected(plan.cluster_to_open) as cluster:
        if _membership(cluster).nodes != plan.membership.nodes:
            raise ClusterError(
                f"The nodes of the cluster at {plan.cluster.attached.url} have changed since this "
                "run started. Start a new run."
            )
        warnings = [cluster.warning()] if isinstance(cluster, WarnsOwner) else []
        current_k = cluster.quorum().k
    if plan.quorums != (current_k,):
        quorums = series(map(str, plan.quorums))
        if len(plan.quorums) > 1:
            quorums += " in turns"
        warnings.append(
            f"The run sets the write quorum k to {quorums}, and restores it at the end."
        )
    if 0 in plan.quorums or plan.rule != "quorum":
        warnings.append("Acknowledged writes can be lost, including those of other clients.")
    confirm(" ".join(warnings), is_confirmed=is_confirmed)


def _print_leader(plan: ChaosPlan) -> None:
    """Print which node of an existing cluster is the leader now, and how to switch back."""
    location, original = plan.cluster.attached, plan.membership
    if location is None or original is None:
        return
    try:
        with _inspected(plan.cluster_to_open) as cluster:
            leader = _membership(cluster).leader
            urls = (
                [node.url for node in cluster.nodes] if location.follower_urls else [location.url]
            )
    except ClusterError as problem:
        print_problem(f"Could not determine the cluster's current leader. {problem}")
        return
    if leader != original.leader:
        nodes = [word for url in urls for word in ("--node", url)]
        command = shell.join(["quorumeter", "failover", *nodes, "--to", original.leader])
        print_problem(
            f"The node {leader} is now the leader. To switch back to the node {original.leader}, "
            f"run:\n  {command}"
        )


def _duration(plan: ChaosPlan) -> str:
    return announcement(count(plan.kills * len(plan.quorums), "fault"), plan.expected_s)


def dry_run(plan: ChaosPlan, *, is_json: bool, pilot: Pilot | None = None) -> int:
    """Print what would be done and how long it takes; start nothing."""
    if is_json:
        values = {
            "plan": plan.as_dict(),
            "clusters": [plan.cluster],
            "expected_duration_s": round(plan.expected_s),
            "pilot": pilot,
        }
        print_json(to_json(values).decode())
        return 0
    engine = plan.engine
    faults = ", ".join(
        dict.fromkeys(fault_name(fault, engine) for fault in plan.faults[: plan.kills])
    )
    moment = "just after an acknowledgment" if plan.is_aimed else "at a random moment"
    lines = [
        f"Cluster: {describe_cluster(plan)}.",
        *engine.describe_acks([plan.cluster.ack]),
        f"Write quorums: {series(f'k={k}' for k in plan.quorums)}.",
        f"Faults: {plan.kills:,} per write quorum ({faults}), each injected {moment}.",
    ]
    if plan.leader_faults:
        lines.append(f"Failover: {promotion_rule(plan)}.")
    if pilot and pilot.rate_per_s is None:
        lines.append(forecast(pilot))
    lines += [f"Seed: {plan.seed}.", _duration(plan)]
    print_message(make_console(), "\n".join(lines))
    return 0


def chaos(
    plan: ChaosPlan,
    out: Path,
    *,
    label: str = "",
    pilot: Pilot | None = None,
    is_confirmed: bool,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Carry out a plan, write its report in any case, and return the exit code."""
    _confirm(plan, is_confirmed=is_confirmed)
    run = create_run(out, plan, label=label, pilot=pilot)
    return _run_and_report(run, plan, OutputOptions(is_quiet=is_quiet, is_json=is_json))


def check_engine(plan: ChaosPlan) -> None:
    plan.engine.check_installation(plan.cluster)
    if why_not := availability(find(plan.cluster.engine)).why_not:
        raise ClusterError(why_not)


def _forecasts_ms(plan: ChaosPlan) -> dict[int, float]:
    return {k: ms for k in plan.quorums if (ms := plan.forecast_ms(k)) is not None}


def create_run(
    out: Path | RunFolder, plan: ChaosPlan, *, label: str = "", pilot: Pilot | None = None
) -> ActiveRun:
    """Return a new chaos run; ``out`` is as for `ActiveRun.create`."""
    details = ChaosManifest(
        run="", plan=plan, ack=plan.cluster.ack, forecast_ms=_forecasts_ms(plan), pilot=pilot
    )
    return ActiveRun.create(
        out, run_type=CHAOS, clusters=details.clusters, details=details.as_dict(), label=label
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
    folder = original_of(folder)
    if run_type_name(folder) != CHAOS and (obstacle := run_type_of(folder).why_unresumable):
        raise UsageError(f"{folder} is {obstacle}.")
    stored = read(folder.resolve())
    if stored.truncated:
        raise TruncatedRunError(folder, stored.truncated)
    manifest = stored.manifest
    plan = manifest.plan
    if kills is not None:
        plan = replace(plan, kills=kills)
    if is_dry_run:
        return dry_run(plan, is_json=is_json, pilot=manifest.pilot)
    with locked(folder):
        run = ActiveRun.reopen(folder)
        check_engine(plan)
        _confirm(plan, is_confirmed=is_confirmed)
        run.manifest["plan"] |= plan.as_dict()
        run.manifest.setdefault("clusters", msgspec.to_builtins([plan.cluster]))
        return _run_and_report(run, plan, OutputOptions(is_quiet=is_quiet, is_json=is_json))


def _run_and_report(run: ActiveRun, plan: ChaosPlan, output: OutputOptions) -> int:
    with SignalGuard(watch_parent=True) as guard, run.writing():
        outcome = run_plan(run, plan, guard, is_quiet=output.is_quiet)
        with guard.held():
            why_no_report = "" if read(run.folder.path).parts else "no fault was completed"
            exit_code = run.conclude(outcome, output, why_no_report=why_no_report)
            if not run.cleanup_error:
                _print_leader(plan)
            return exit_code


def run_plan(run: ActiveRun, plan: ChaosPlan, guard: SignalGuard, *, is_quiet: bool) -> RunOutcome:
    """Inject the faults of a plan, and add the results to those in the run's folder."""
    progress = make_progress(make_console(stderr=True), is_quiet=is_quiet)

    def inject_all() -> None:
        first_part = _next_part(run.folder)
        progress.say(_duration(plan))
        with (
            processes.no_child_left(),
            progress.running(plan.kills * len(plan.quorums), expected_s=plan.expected_s),
        ):
            for part, (k, numbers) in enumerate(plan.clusters(), first_part):
                cluster_run = ClusterRun(_at_chosen_rate(plan, run), run.folder, part, k, guard)
                _run_on_cluster(cluster_run, plan.planned_faults(k, part, numbers), run, progress)

    return run.execute(inject_all, held=guard.held)


def _next_part(folder: RunFolder) -> int:
    """Return a number above those of all clusters so far, whose logs may have been deleted."""
    logged = (path.name.rpartition("-")[2] for path in folder.node_logs.glob("k*-*"))
    recorded = (part.part for part in read(folder.path).parts)
    return max([-1, *recorded, *map(int, filter(str.isdecimal, logged))]) + 1


def _pilot_of(run: ActiveRun) -> Pilot | None:
    stored = run.manifest.get("pilot")
    return msgspec.convert(stored, Pilot) if stored else None


def _at_chosen_rate(plan: ChaosPlan, run: ActiveRun) -> ChaosPlan:
    pilot = _pilot_of(run)
    return replace(plan, rate_per_s=pilot.rate_per_s) if pilot and pilot.rate_per_s else plan


def _run_pilot(campaign: Campaign, plan: ChaosPlan, run: ActiveRun, progress: Progress) -> None:
    """Choose and record the rate, if that has not been done yet.

    The first cluster has the smallest k, at which the clients send the most operations.
    """
    pilot = _pilot_of(run)
    if pilot is None or pilot.rate_per_s is not None:
        return
    progress.show("choosing the rate")
    choice = choose_rate(pilot.default_rate_per_s, campaign.cpu_share_at)
    campaign.set_rate(choice.rate_per_s)
    pilot = replace(pilot, **choice._asdict())
    plan = replace(plan, rate_per_s=choice.rate_per_s)
    run.record(
        pilot=pilot, plan=run.manifest["plan"] | plan.as_dict(), forecast_ms=_forecasts_ms(plan)
    )
    if sentence := pilot.describe():
        progress.say(sentence, is_result=True)


def _run_on_cluster(
    cluster_run: ClusterRun,
    planned_faults: Sequence[PlannedFault],
    run: ActiveRun,
    progress: Progress,
) -> None:
    """Inject the faults of one cluster, check them, and record the result, however it ends."""
    engine = cluster_run.plan.engine
    rounds: Sequence[Round] = ()
    final_state: FinalState | None = None
    histories: Sequence[str] = ()
    is_complete = False

    def check_writes() -> None:
        nonlocal final_state
        with cluster_run.guard.held_once():
            progress.show(f"k={cluster_run.k}: checking for lost writes")
            campaign.heal()
            final_state = campaign.finish()
            run.record(engine_version=final_state.version)

    try:
        progress.show(f"k={cluster_run.k}: starting the cluster")
        with Campaign(cluster_run) as campaign:
            _run_pilot(campaign, cluster_run.plan, run, progress)
            histories, rounds = campaign.histories, campaign.rounds
            try:
                for planned in planned_faults:
                    progress.show(f"k={cluster_run.k}: {fault_name(planned.fault, engine)}")
                    campaign.inject(planned)
                    progress.show(f"k={cluster_run.k}", advance=1)
            except Interrupted:
                progress.say(
                    "Stopping after a final check for lost writes. Press Ctrl-C again to skip it."
                )
                check_writes()
                raise
            except Exception:
                with suppress(ClusterError):  # the first error has the cause
                    check_writes()
                raise
            check_writes()
        is_complete = True
    finally:
        with cluster_run.guard.held():
            # Without the final state, nothing is known about an interrupted fault.
            if any(final_state is not None or not fault.is_interrupted for fault in rounds):
                progress.show(f"k={cluster_run.k}: checking the history")
                rounds, part = judge_part(cluster_run, rounds, histories, final_state)
                _record(cluster_run, rounds, part)
                result = _describe_part(rounds, part)
                if is_complete and (time_left := progress.time_left()):
                    result += f" ({time_left})"
                progress.say(result, is_result=True)
            cluster_run.run.remove_node_data()


def _record(cluster_run: ClusterRun, rounds: Sequence[Round], part: Part) -> None:
    # A loss that k does not protect against is expected, and needs no investigation.
    if cluster_run.plan.keeps_writes(cluster_run.k) and violations(rounds, [part]):
        part.data = cluster_run.run.keep_node_data(cluster_run.name)
    for fault in rounds:
        append(cluster_run.run.path / ROUNDS_FILE, fault)
    append(cluster_run.run.path / PARTS_FILE, part)


def _describe_part(rounds: Sequence[Round], part: Part) -> str:
    lost = sum(len(fault.lost) for fault in rounds) + len(part.lost_unseen)
    acknowledged = count(part.acknowledged, "acknowledged write")
    return f"k={part.k}: {count(len(rounds), 'fault')}, {lost:,} of {acknowledged} lost."
