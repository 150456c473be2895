"""Runs ``quorumeter drill``: writes through an application's address during the user's failover."""

import re
import secrets
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from copy import replace
from pathlib import Path
from typing import Final

import msgspec
from rich.console import Console
from rich.filesize import decimal

from orchestration.config.target import engine_at, mask_passwords
from orchestration.engines.background import lookup
from orchestration.engines.base.cleanup import journal
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.probe import (
    TABLE_PREFIX,
    Probe,
    ProbeError,
    ServerInfo,
    Session,
    Symptom,
)
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.lifecycle import leftover_of
from orchestration.errors import ClusterError, ExitCode, QuorumeterError, UsageError, of_signal
from orchestration.failover.drill import records
from orchestration.failover.drill.live import cleanup, table
from orchestration.failover.drill.live.monitor import Monitor
from orchestration.failover.drill.live.pool import MAX_POOL
from orchestration.failover.drill.records import HISTORY_BYTES_PER_WRITE, DrillPlan, DrillRun
from orchestration.runner.clusters import confirm, report_leftover
from orchestration.runner.lifecycle import ActiveRun, now
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions, print_plan, report_run
from orchestration.runs.folder import DRILL
from orchestration.runs.latest import original_of
from orchestration.runs.lock import locked
from orchestration.shell import quote
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_note, print_problem, silent_console
from orchestration.text import count, exact

S_PER_HOUR: Final = 3_600
# A command that only looks for abandoned tables holds each lock for a moment.
LOCK_TIMEOUT_S: Final = 1.0


class RunFolderError(QuorumeterError):
    """The files of a drill cannot be written."""

    exit_code = ExitCode.IO


def new_table_name() -> str:
    """A random name, so that drills from several machines never share a table."""
    return TABLE_PREFIX + secrets.token_hex(4)


def drill(
    plan: DrillPlan,
    out: Path,
    output: OutputOptions,
    *,
    password_file: Path | None,
    label: str,
    is_confirmed: bool,
    is_dry_run: bool,
) -> int:
    """Carry out a plan, write its report in any case, and return the exit code."""
    probe = cleanup.open_probe(plan, password_file)
    if is_dry_run:
        values = {"plan": msgspec.to_builtins(plan)}
        return print_plan(values, _warning(plan, probe), is_json=output.is_json)
    server = _describe(plan, probe, for_writes=True)
    reader = _open_reader(plan, probe, server) if plan.reader_url else None
    plan = replace(plan, engine=server.engine)
    total_bytes = round(plan.rate_per_s * plan.duration_s * probe.bytes_per_write)
    if reason := _on_leader(probe, lambda session: session.why_unsafe(total_bytes)):
        raise ClusterError(f"Cannot measure {probe.url}: {reason}.")
    _report_other_runs(plan, probe)
    confirm(f"{server.caveat} {_warning(plan, probe)}".lstrip(), is_confirmed=is_confirmed)
    console = silent_console() if output.is_quiet else make_console(stderr=True)
    print_message(console, f"Connected to {server.version} ({server.durability}).")
    # Drop the table before it exists, so that none is created that the user cannot remove.
    _on_leader(probe, lambda session: session.drop())
    with SignalGuard(watch_parent=True) as guard, _owning_table(plan):
        cleanup.register(plan, probe, None)
        if lookup.with_node(plan.url) is None:
            print_note(f"If this run is killed, undo its changes with:\n  {probe.by_hand}")
        with ExitStack() as stack:
            with guard.held_once():
                _create_table(probe)
                stack.callback(_remove, probe, guard)  # until `_execute` takes that over
            run = _create_run(plan, probe, server, out, label)
            cleanup.register(plan, probe, run.folder.path)
            outcome = _execute(run, probe, reader, console, guard, take_over=stack.pop_all)
        if outcome.exit_code == ExitCode.UNKNOWN:
            outcome = replace(outcome, exit_code=None)  # a loss outranks a failed trigger
        try:
            with guard.held():
                if journal.recorded_table(plan.table):
                    run.cleanup_error = (
                        f"The drill could not remove {probe.place}. Unless you will finish the "
                        f"drill with --resume, run:\n  {probe.by_hand}"
                    )
                    run.record(cleanup_error=run.cleanup_error)
                return run.conclude(outcome, output)
        except OSError as problem:
            raise RunFolderError(
                f"{outcome.message} The report cannot be written: {problem.strerror}. To try "
                f"again, run `quorumeter drill --resume {quote(str(run.folder.path))}`.".lstrip()
            ) from problem


def resume(
    folder: Path, output: OutputOptions, password_file: Path | None, url: str | None = None
) -> int:
    """Make the final check of a drill that could not make it, and report again."""
    folder = folder.resolve()
    own_table = ""
    try:
        run = records.read(original_of(folder))
        own_table = run.manifest.plan.table
        _finish_again(run, password_file, url or run.manifest.plan.url)
        root = None if run.folder == folder else folder.parent  # to update the copy
        exit_code = report_run(run.folder, RunOutcome("complete"), output, root=root)
        cleanup.update_index(run)
        return exit_code
    finally:
        # The user may have meant one of these, since `latest` never names a killed drill.
        for entry in journal.abandoned_tables():
            if entry.table != own_table:
                print_problem(cleanup.advice(entry))


def _finish_again(run: DrillRun, password_file: Path | None, url: str) -> None:
    plan = replace(run.manifest.plan, url=url)
    is_moved = url != run.manifest.plan.url
    if is_moved and engine_at(url).probe != find(plan.engine).probe:
        raise UsageError(f"This drill ran on {plan.engine}. Pass a URL of the same database.")
    # The journal may be gone with the machine that ran the drill, as in CI.
    is_unfinished = run.manifest.status == "running" or bool(run.manifest.cleanup_error)
    with _owning_table(plan), locked(run.folder):
        if is_unfinished or journal.recorded_table(plan.table) or not cleanup.is_checked(run):
            probe = cleanup.open_probe(plan, password_file)
            try:
                # The table's name is random, so only this database and its copies have it.
                if is_moved and not cleanup.has_table(probe):
                    raise UsageError(
                        f"{url} does not have {probe.place}. Pass a URL of the database on which "
                        "this drill ran."
                    )
                cleanup.register(plan, probe, run.folder)  # the folder may have been moved
                cleanup.finish_later(probe, run, table.STATEMENT_LIMIT_S)
            except ProbeError as problem:
                raise _unusable(plan, probe, problem) from problem


@contextmanager
def _owning_table(plan: DrillPlan) -> Iterator[None]:
    """Keep other commands away from the table, and say so if it remains at the end."""
    with journal.lock_table(plan.table, LOCK_TIMEOUT_S) as is_ours:
        if not is_ours:
            raise ClusterError(
                "This drill is still running, or another command is finishing it. Wait for that "
                "command, or stop it with Ctrl-C."
            )
        try:
            yield
        finally:
            if entry := journal.recorded_table(plan.table):
                print_problem(cleanup.advice(entry))


def _report_other_runs(plan: DrillPlan, probe: Probe) -> None:
    """Name what others have left, if this user may see it. Only a sweep can repair a setting."""
    spec = ClusterSpec(engine=plan.engine, location=Attached(plan.url))
    report_leftover(leftover_of(spec, ClusterContext(secret=probe.secret)))
    with suppress(ClusterError):
        for name in sorted(_on_leader(probe, lambda session: session.drill_tables())):
            if re.fullmatch(f"{TABLE_PREFIX}[0-9a-f]{{8}}", name):
                other = type(probe)(probe.url, probe.secret, name)
                _on_leader(other, lambda _: None)  # a login completes `by_hand`
                print_problem(
                    f"Another drill has created {other.place}. If that drill has ended, and you "
                    f"will not resume it, run:\n  {other.by_hand}"
                )


def _open_reader(plan: DrillPlan, probe: Probe, server: ServerInfo) -> Probe:
    reader = type(probe)(plan.reader_url, probe.secret, plan.table)
    database = _describe(plan, reader, for_writes=False).database
    if (database or reader.place) != (server.database or probe.place):
        raise UsageError(
            f"--reader would read {reader.place}, but the drill writes to {probe.place}. Name the "
            "same database in both URLs."
        )
    return reader


def _describe(plan: DrillPlan, probe: Probe, *, for_writes: bool) -> ServerInfo:
    def describe() -> ServerInfo:
        with closing(probe.connect(for_writes=for_writes)) as session:
            return session.describe()

    try:
        server = table.call_with_timeout(cleanup.open_limit_s(probe), describe)
    except ProbeError as problem:
        raise _unusable(plan, probe, problem) from problem
    if server.ignored_selection:
        raise UsageError(f"Cannot use {probe.url}: {server.ignored_selection}.")
    return server


def _unusable(plan: DrillPlan, probe: Probe, problem: ProbeError) -> ClusterError:
    secret = "token" if find(plan.engine).token_variable else "password"
    reason = mask_passwords(problem, probe.secret)
    hint = {
        Symptom.READ_ONLY: f"Use an address that leads to the {find(plan.engine).leader_noun}",
        Symptom.ERROR: f"Check that the address is correct, and that any {secret} is in "
        + cleanup.password_source(plan.engine),
    }.get(problem.symptom, "Check that the address is correct, and that the database is available")
    return ClusterError(f"Cannot use {probe.url}: {reason}. {hint}.")


def _warning(plan: DrillPlan, probe: Probe) -> str:
    growth, history = (
        decimal(round(plan.rate_per_s * S_PER_HOUR * size), precision=0)
        for size in (probe.bytes_per_write, HISTORY_BYTES_PER_WRITE)
    )
    units = {"h": S_PER_HOUR, "min": 60, "s": 1}
    unit = next((name for name, length_s in units.items() if not plan.duration_s % length_s), "s")
    limit = f"{exact(plan.duration_s / units[unit])} {unit}"
    end = "when writes have recovered" if plan.trigger else "when you press Ctrl-C"
    times = f"{plan.times} times" if plan.times > 1 else "once"
    text = (
        f"This drill creates {probe.place} at {probe.url}, and removes it afterward. It sends "
        f"{exact(plan.rate_per_s)} writes/s on up to {MAX_POOL} connections, and keeps opening "
        f"new ones. It ends {end}, or at the latest after {limit}. Each hour adds about "
        f"{growth} to the database, and {history} to the local history. "
    )
    if plan.workload:
        text += f"It also runs {count(plan.users, 'user')} of {plan.workload.name}. "
    if plan.trigger:
        return f"{text}It runs this command {times}:\n  {plan.trigger}"
    return f"{text}It changes no setting and causes no failover."


def _on_leader[T](probe: Probe, work: Callable[[Session], T]) -> T:
    def connect_and_work() -> T:
        with closing(probe.connect(for_writes=True)) as session:
            return work(session)

    try:
        return table.call_with_timeout(cleanup.open_limit_s(probe), connect_and_work)
    except ProbeError as problem:
        raise _unwritable(probe, problem) from problem


def _create_table(probe: Probe) -> None:
    """Create, write and read the table, to find a missing privilege before the failover."""

    def create() -> None:
        with closing(probe.connect(for_writes=True)) as session:
            session.create()
            session.write(table.MARKER)
            session.read(table.MARKER, table.MARKER + 1)

    try:
        table.call_with_timeout(cleanup.open_limit_s(probe), create)
    except ProbeError as problem:
        # After a timeout, the table may yet appear, and a later command finds it.
        if problem.is_definite or problem.symptom is not Symptom.TIMED_OUT:
            with suppress(ProbeError):
                cleanup.retrying(lambda: cleanup.remove(probe))
        raise _unwritable(probe, problem) from problem


def _unwritable(probe: Probe, problem: ProbeError) -> ClusterError:
    reason = mask_passwords(problem, probe.secret)
    return ClusterError(
        f"Cannot create, use and remove {probe.place} at {probe.url}: {reason}. Check that writes "
        "work, and that the user has the privileges in docs/reference/drills.md."
    )


def _create_run(
    plan: DrillPlan, probe: Probe, server: ServerInfo, out: Path, label: str
) -> ActiveRun:
    run = ActiveRun.create(
        out,
        run_type=DRILL,
        clusters=[ClusterSpec(engine=plan.engine, location=Attached(plan.url))],
        details={
            "plan": msgspec.to_builtins(plan),
            "place": probe.place,
            "engine_version": server.version,
            "durability": server.durability,
            "client_setting": server.client_setting,
            "replication": server.replication,
            "revealed": msgspec.to_builtins(server.revealed),
        },
        label=label,
    )
    run.record(began_at=now().astimezone())
    return run


def _execute(
    run: ActiveRun,
    probe: Probe,
    reader: Probe | None,
    console: Console,
    guard: SignalGuard,
    *,
    take_over: Callable[[], object],
) -> RunOutcome:
    folder, has_folder = run.folder.path, True

    def measure() -> None:
        nonlocal has_folder
        stored = records.read(folder)
        try:
            _write_until_done(Monitor(stored, probe, reader, console), stored.manifest.plan, guard)
        except OSError as problem:
            raise RunFolderError(
                f"The drill stopped because it cannot write to {folder}: {problem.strerror}. Free "
                "some space, or choose another folder with --out."
            ) from problem
        finally:
            with _ending(probe, guard):
                take_over()
                if has_folder := folder.exists():
                    console.print("Checking for lost writes, and removing the table.")
                    cleanup.retrying(lambda: cleanup.finish(probe, stored))

    outcome = run.execute(measure, held=guard.held)
    if not has_folder:
        shutil.rmtree(folder)  # `execute` has made it again, with only a manifest
        raise RunFolderError(
            f"{folder} was deleted or moved during the drill. If it was moved, pass its new path "
            "to `quorumeter drill --resume`."
        )
    return outcome


def _write_until_done(monitor: Monitor, plan: DrillPlan, guard: SignalGuard) -> None:
    try:
        with ExitStack() as stack:
            with guard.held():
                stack.enter_context(monitor)
            try:
                _wait_for_end(monitor, plan, guard)
            finally:
                with guard.held():  # no writer may outlive the table
                    stack.close()
    except Interrupted:
        # Without a trigger, a stop signal is the normal way to finish.
        if plan.trigger:
            raise


def _wait_for_end(monitor: Monitor, plan: DrillPlan, guard: SignalGuard) -> None:
    """After Ctrl-C during an outage, wait for writes to resume.

    A second Ctrl-C ends that wait, and a third skips the final check.
    """
    try:
        monitor.warm_up()
        if plan.trigger:
            monitor.run_rounds(guard.held)
        else:
            monitor.watch()
    except Interrupted as stop:
        if stop.exit_code == of_signal(signal.SIGINT):  # after other signals, nobody is waiting
            with guard.held_once():
                monitor.wait_until_up()
        raise
    except QuorumeterError as problem:
        monitor.say(str(problem))  # now, because the wait can be long
        monitor.wait_until_up()  # a trigger that fails may still have caused an outage
        raise
    monitor.wait_until_up()


def _remove(probe: Probe, guard: SignalGuard) -> None:
    with _ending(probe, guard):
        cleanup.retrying(lambda: cleanup.remove(probe))


@contextmanager
def _ending(probe: Probe, guard: SignalGuard) -> Iterator[None]:
    """For the last steps. A first stop signal is ignored, and a failure is printed."""
    with suppress(Interrupted), guard.held_once():
        try:
            yield
        except (ProbeError, OSError) as problem:
            reason = mask_passwords(problem, probe.secret)
            print_problem(f"The drill could not be finished: {reason}.")
