"""Runs a rehearsal. Each fault gets a new cluster and application, so none affects the next."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from copy import replace
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, cast

import msgspec
from rich.console import Console

from orchestration.config.fault_names import shown_name
from orchestration.config.limits import format_duration
from orchestration.config.rehearsal import FAILOVERS, WRITE_QUANTITIES, Fault, cluster_for
from orchestration.config.scenario import REPORT_S
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.probe import Probe, probe_class
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.errors import ExitCode
from orchestration.failover.drill.command import new_table_name
from orchestration.failover.drill.live import cleanup, table
from orchestration.failover.drill.live.application import BASELINE_NS, Application
from orchestration.failover.drill.live.monitor import Monitor
from orchestration.failover.drill.records import NS_PER_S, DrillManifest, DrillPlan, DrillRun
from orchestration.failover.rehearsal import records, results, sentences, write_sentences, writes
from orchestration.failover.rehearsal.address import StableAddress
from orchestration.failover.rehearsal.faults import Deployment, port_of
from orchestration.failover.rehearsal.records import APP_LOG, FAULT_FILE, FaultRecord, RehearsalPlan
from orchestration.failover.rehearsal.watch import Watch
from orchestration.report.markup import plain
from orchestration.runner.clusters import password_of
from orchestration.runner.index import write_index
from orchestration.runner.lifecycle import ActiveRun, now
from orchestration.runner.output import OutputOptions, print_plan
from orchestration.runner.progress import announcement
from orchestration.runs.folder import REHEARSAL, RunFolder, to_json
from orchestration.system import silence
from orchestration.system.files import replace_file
from orchestration.system.interrupt import SignalGuard
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_problem, silent_console
from orchestration.text import count, exact, series
from orchestration.workload.application import check_host_is_free, running_application
from orchestration.workload.connection_check import ConnectionCheck
from orchestration.workload.preparation import initialize_database

LONGEST_DRILL_S: Final = 86_400.0
# An estimate of the time in which a small application and Locust start.
LOAD_START_S: Final = 3.0


def rehearse(
    plan: RehearsalPlan,
    spec: ClusterSpec,
    out: Path,
    output: OutputOptions,
    *,
    label: str,
    is_dry_run: bool,
) -> int:
    """Carry out a plan, write its report, and return the exit code."""
    if is_dry_run:
        values = msgspec.to_builtins({"plan": plan, "cluster": spec})
        description = f"{_describe(plan, spec)}\n{_announcement(plan, spec, len(plan.faults))}"
        return print_plan(values, description, is_json=output.is_json)
    check_host_is_free(plan.workload.host)
    unsupported = ["dead-host"] if "dead-host" in plan.faults and not silence.is_supported() else []
    faults = [fault for fault in plan.faults if fault not in unsupported]
    details = {"plan": msgspec.to_builtins(plan), "unsupported": unsupported}
    console = silent_console() if output.is_quiet else make_console(stderr=True)
    with SignalGuard(watch_parent=True) as guard:
        run = ActiveRun.create(
            out, run_type=REHEARSAL, clusters=[spec], details=details, label=label
        )
        rehearsal = _Rehearsal(plan, spec, run.folder, password_of(spec), guard, console)
        rehearsal.say(_describe(plan, spec))
        rehearsal.say(_announcement(plan, spec, len(faults)))
        outcome = run.execute(lambda: rehearsal.run(faults), held=guard.held)
        with guard.held(), run.writing():
            if outcome.status == "complete" or records.read(run.folder.path).records:
                return run.conclude(outcome, output)
            run.folder.remove_node_data()
            write_index(run.folder.root)
            print_problem(outcome.message)
            return outcome.exit_code or ExitCode.UNKNOWN


def _describe(plan: RehearsalPlan, spec: ClusterSpec) -> str:
    engine = find(spec.engine)
    followers = count(spec.followers, engine.follower_noun)
    names = series(map(shown_name, plan.faults))
    faults = (
        f"This rehearsal injects {names} for {exact(plan.fault_s)} s. Each fault "
        f"gets a new local cluster of {spec.engine} with {followers} and k={plan.k}, and a new "
        f"start of the application, which has {exact(plan.timeout_s)} s to recover."
    )
    load = (
        f"The application's load comes from {count(plan.users, 'user')} (--users). Beside it, the "
        f"rehearsal sends {exact(plan.rate_per_s)} test writes/s of its own (--rate)."
    )
    return "\n".join([faults, *engine.describe_acks([spec.ack]), load])


def _announcement(plan: RehearsalPlan, spec: ClusterSpec, faults: int) -> str:
    start_s = find(spec.engine).places.get(spec.place, 0.0) + LOAD_START_S
    ramp_s = plan.users / plan.spawn_rate if plan.spawn_rate else 0.0
    each_s = start_s + ramp_s + BASELINE_NS / NS_PER_S + plan.fault_s + plan.settle_s
    return (
        f"{announcement(count(faults, 'fault'), faults * each_s + REPORT_S)} Each fault from which "
        f"the application does not recover adds about {format_duration(plan.timeout_s)}."
    )


def _store(record: FaultRecord, folder: Path) -> None:
    replace_file(folder / FAULT_FILE, to_json(record))


@dataclass(frozen=True, slots=True)
class _Rehearsal:
    plan: RehearsalPlan
    spec: ClusterSpec
    folder: RunFolder
    secret: str = field(repr=False)
    guard: SignalGuard
    console: Console

    def say(self, text: str) -> None:
        print_message(self.console, text)

    def run(self, faults: Sequence[Fault]) -> None:
        for number, fault in enumerate(faults, 1):
            self.say(f"Fault {number} of {len(faults)}: {shown_name(fault)}")
            folder = records.folder_of(self.folder.path, fault)
            with self._deploy(cluster_for(fault, self.spec), folder) as deployment:
                self._measure(fault, deployment, folder)
            result = results.fault_result(records.read(self.folder.path), fault)
            self.say(f"  Application downtime: {plain(sentences.application_downtime(result))}")
            if result.writes:
                self.say(f"  Application's writes: {plain(write_sentences.outcome(result))}")

    @contextmanager
    def _deploy(self, spec: ClusterSpec, folder: Path) -> Iterator[Deployment]:
        context = ClusterContext(
            log_dir=folder / "nodes",
            data_dir=self.folder.make_node_data(),
            secret=self.secret,
            may_fail=True,
            held=self.guard.held,
            say=print_problem,
        )
        with open_cluster(spec, context) as started:
            initialize_database(started, self.plan.workload.init, self.say, is_for_application=True)
            cluster = for_failovers(started)
            cluster.set_quorum(self.plan.k)
            port = port_of(cluster.leader_url)
            engine = find(self.spec.engine)
            with (
                StableAddress(port, engine.subscription, engine.read_only_error) as address,
                StableAddress(port) as probe_address,
            ):
                yield Deployment(cluster, address, probe_address)

    def _measure(self, fault: Fault, deployment: Deployment, folder: Path) -> None:
        deployment.prepare(fault)
        database_url = self._url_at(deployment.address, deployment)
        check = ConnectionCheck(deployment.address, database_url)
        with running_application(
            self.plan.app,
            host=self.plan.workload.host,
            database_url=database_url,
            password=self.secret,
            log_path=folder / APP_LOG,
            folder=Path(self.plan.workload.app_folder).absolute(),
            held=self.guard.held,
        ) as app:
            check.await_connection(app, self.plan.workload)
            # Only now, because some migration tools refuse a database with an unknown table.
            url = self._url_at(deployment.probe_address, deployment)
            probe = probe_class(find(self.spec.engine))(url, self.secret, new_table_name())
            probe.may_have_consumers = False
            run = DrillRun(folder, self._prepare_drill(fault, probe))
            with self._uninterrupted(Monitor(run, probe, None, silent_console())) as monitor:
                watch = Watch(
                    plan=self.plan,
                    run=run,
                    deployment=deployment,
                    app=app,
                    monitor=monitor,
                    load=cast("Application", monitor.application),
                )
                record, earlier = watch.observe(fault)
            record = replace(record, app_exit_code=app.exit_code)
            cleanup.finish(probe, run)
            _store(replace(record, writes=writes.before_search(run)), folder)
            # The load has ended, but the application may still be working through a queue.
            patience_s = self.plan.timeout_s if record.app_exit_code is None else 0.0
            checked = writes.check(
                run, deployment.servers.dump, patience_s, record.interrupted_commits, earlier
            )
            _store(replace(record, writes=checked), folder)

    @contextmanager
    def _uninterrupted[T](self, manager: AbstractContextManager[T]) -> Iterator[T]:
        """Defer stop signals while a context is entered, and while it is left."""
        stack = ExitStack()
        try:
            with self.guard.held():
                entered = stack.enter_context(manager)
            yield entered
        finally:
            with self.guard.held():
                stack.close()

    def _url_at(self, address: StableAddress, deployment: Deployment) -> str:
        url = find(self.spec.engine).sql_url(self.spec, deployment.cluster.leader_url)
        return url.replace(f":{port_of(url)}", f":{address.port}", 1)

    def _prepare_drill(self, fault: Fault, probe: Probe) -> DrillManifest:
        """Create the drill's table. The manifest is stored only if the drill is completed."""
        with closing(table.open_leader(probe)) as session:
            server = session.describe()
        plan = self.plan
        return DrillManifest(
            run=f"{self.folder.name}/faults/{fault}",
            status="complete",
            plan=DrillPlan(
                engine=self.spec.engine,
                url=probe.url,
                table=probe.table,
                rate_per_s=plan.rate_per_s,
                duration_s=LONGEST_DRILL_S,
                timeout_s=plan.timeout_s,
                settle_s=plan.settle_s,
                requirements=tuple(
                    requirement
                    for requirement in plan.requirements
                    if requirement.quantity not in WRITE_QUANTITIES
                ),
                workload=plan.workload,
                users=plan.users,
                spawn_rate=plan.spawn_rate,
                expect="failover" if fault in FAILOVERS else "no-failover",
            ),
            began_at=now().astimezone(),
            place=probe.place,
            engine_version=server.version,
            durability=server.durability,
            replication=server.replication,
            revealed=server.revealed,
        )
