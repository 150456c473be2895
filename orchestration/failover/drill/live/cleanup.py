"""Ends a drill: checks the table a last time and removes it, now or in a later command.

Invariant: the table is in the journal from before it is created until it has been removed, and a
final check is saved before the removal. So a later command can finish a drill that was killed.

Callers hold the table's lock in the journal.

The final check decides the data loss, because an old leader can acknowledge writes long after the
outage. If that check fails or reaches only a replaced server, the loss is unknown.
"""

import os
import time
from collections.abc import Callable, Collection
from contextlib import closing, suppress
from copy import replace
from functools import partial
from pathlib import Path
from typing import Final

from orchestration import shell
from orchestration.config.target import PASSWORD_VARIABLE, mask_passwords, passwords_in_environment
from orchestration.engines.base.cleanup import journal
from orchestration.engines.base.cleanup.journal import DrillTable
from orchestration.engines.interface.probe import Probe, ProbeError, Session, Symptom, probe_class
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.errors import QuorumeterError, UsageError
from orchestration.failover.drill import records
from orchestration.failover.drill.analysis.outages import OutageTracker
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.live import table
from orchestration.failover.drill.records import Attempt, Check, DrillPlan, DrillRun, Sighting
from orchestration.histories.operation import Outcome
from orchestration.load.contract.passwords import mask_files
from orchestration.runner.clusters import password_of
from orchestration.runner.index import url_of_index, write_index
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.run_types import run_type_of
from orchestration.system.polling import with_retries
from orchestration.system.terminal import print_problem
from orchestration.text import count

# Enough for a login after three hosts that do not respond.
OPEN_LIMIT_S: Final = 12.0
# How long the final check looks for the current leader, at an address that also leads elsewhere.
SEARCH_LIMIT_S: Final = 5.0
RECHECK_AFTER_S: Final = 1.0
MAX_CHECKS: Final = 30


def open_probe(target: DrillPlan | DrillTable, password_file: Path | None) -> Probe:
    engine = find(target.engine)
    if not engine.token_variable:
        spec = ClusterSpec(engine=engine.name, location=Attached(target.url))
        secret = password_of(spec, password_file)
    elif password_file:
        raise UsageError(
            f"--password-file does not apply to {engine.display_name}. Set "
            f"{engine.token_variable} instead."
        )
    else:
        secret = os.environ.get(engine.token_variable, "")
    return probe_class(engine)(target.url, secret, target.table)


def open_limit_s(probe: Probe) -> float:
    return OPEN_LIMIT_S + 3 * probe.host_timeout_s


def password_source(engine_name: str) -> str:
    return find(engine_name).token_variable or f"{PASSWORD_VARIABLE} or --password-file"


def register(plan: DrillPlan, probe: Probe, folder: Path | None) -> None:
    """Record the table, in case this process cannot remove it."""
    earlier = journal.recorded_table(plan.table)
    uses_password = (
        probe.secret
        or passwords_in_environment(plan.engine)
        or (earlier and earlier.password_source)
    )
    entry = DrillTable(
        engine=plan.engine,
        url=plan.url,
        table=plan.table,
        place=probe.place,
        # The probe of a later command has not logged in yet, and so knows less.
        by_hand=earlier.by_hand if earlier and earlier.url == plan.url else probe.by_hand,
        folder=str(folder or ""),
        password_source=password_source(plan.engine) if uses_password else "",
    )
    journal.record_table(entry)


def is_checked(run: DrillRun) -> bool:
    return any(check.is_final for check in run.events(Check))


def retrying(step: Callable[[], None]) -> None:
    """Repeat a step after a closed connection, or after a login that timed out.

    A pooler may still be busy with the writers' last logins. A statement without a response is not
    repeated, because each attempt would leave a blocked connection.
    """

    def is_transient(error: Exception) -> bool:
        return isinstance(error, ProbeError) and (
            error.symptom is Symptom.REFUSED
            or (error.symptom is Symptom.TIMED_OUT and error.is_definite)
        )

    with_retries(step, is_transient)


def remove(probe: Probe, limit_s: float = OPEN_LIMIT_S) -> None:
    """Remove a table without a check. The limit is short, because commits may be blocked."""
    table.call_with_timeout(max(limit_s, open_limit_s(probe)), lambda: table.drop(probe))
    journal.forget_table(probe.table)


def finish(probe: Probe, run: DrillRun, *, is_deferred: bool = False) -> None:
    """Make the final check of a run, and then remove its table.

    Raises:
        ProbeError: The check was not possible. The table and its journal entry remain.
    """
    if is_checked(run):  # an earlier attempt has failed only in the removal
        remove(probe)
        return
    # This comes first, because a proxy may close a connection that is idle for so long.
    outcomes, tracker, unanswered = _replay(run)
    has_recovered = all(outage.is_over for outage in tracker.outages)
    leader = tracker.server if has_recovered else ""
    current = {leader, *filter(tracker.is_peer, tracker.replaced)} if leader else set()
    roster = Roster(run.events(Sighting))
    with closing(_open_leader(probe, roster, current)) as session:
        server = roster.name_of(session.identity)
        # By the time of a later command, a former leader may have been promoted again.
        if current and server in tracker.replaced.keys() - current and not is_deferred:
            detail = f"the address leads to a server that has been replaced ({server})"
            raise ProbeError(Symptom.ERROR, detail, is_definite=True)
        check = _settled_check(outcomes, session, roster)
        run.add(replace(check, is_deferred=is_deferred))
        table.call_with_timeout(table.STATEMENT_LIMIT_S, session.drop)
        if tracker.outages and not is_deferred:
            with suppress(ProbeError):  # the setting then remains unknown
                run.add(
                    table.call_with_timeout(
                        OPEN_LIMIT_S, lambda: table.read_setting(session, roster, check.at_ns)
                    )
                )
    journal.forget_table(probe.table)
    if current and check.server not in current:
        print_problem(
            f"The final check was made on another server ({check.server}) than the drill's last "
            f"writes ({leader}). If both still accept writes, the check applies only to the former."
        )
    late = sum(
        write.node == check.server and not records.contains(check.committed, write.key)
        for write in unanswered
    )
    if late and probe.is_created_by_writes:
        print_problem(
            f"{count(late, 'write')} had no response at the end, and may yet recreate "
            f"{probe.place}. In that case, remove it with `{probe.by_hand}`."
        )


def _replay(run: DrillRun) -> tuple[table.Outcomes, OutageTracker, list[Attempt]]:
    """Return the outcomes, the outages, and the writes that were in flight at the end."""
    outcomes = table.Outcomes()
    tracker = OutageTracker(run.manifest.plan.interval_ns)
    unanswered: list[Attempt] = []
    end_ns = 0
    for attempt in run.attempts():
        outcomes.add(attempt)
        tracker.add(attempt)
        if attempt.end_ns > end_ns:
            end_ns = attempt.end_ns
            unanswered.clear()
        if attempt.outcome is Outcome.UNKNOWN:
            unanswered.append(attempt)
    tracker.finish(end_ns)
    return outcomes, tracker, unanswered


def _open_leader(probe: Probe, roster: Roster, expected: Collection[str]) -> Session:
    """Prefer an expected server, because in a split brain the address may lead to either."""
    deadline_s = time.monotonic() + SEARCH_LIMIT_S
    while True:
        session = table.call_with_timeout(open_limit_s(probe), lambda: table.open_leader(probe))
        is_expected = not expected or roster.name_of(session.identity) in expected
        if is_expected or time.monotonic() > deadline_s:
            return session
        session.close()
        with suppress(ProbeError):
            among_hosts = partial(table.open_among_hosts, probe, roster, expected)
            return table.call_with_timeout(open_limit_s(probe), among_hosts)
        time.sleep(table.POLL_S)


def _settled_check(outcomes: table.Outcomes, session: Session, roster: Roster) -> Check:
    """Check until a loss is found twice, because a new leader may still be applying its log."""
    lost: records.Ranges = []
    for _ in range(MAX_CHECKS):
        check = outcomes.check(session, roster, is_final=True)
        if check.lost in ([], lost):
            return check
        lost = check.lost
        time.sleep(RECHECK_AFTER_S)
    detail = f"the table was still changing after {MAX_CHECKS} checks"
    raise ProbeError(Symptom.TIMED_OUT, detail, is_definite=True)


def has_table(probe: Probe) -> bool:
    return table.call_with_timeout(open_limit_s(probe), lambda: table.exists(probe))


def finish_later(probe: Probe, run: DrillRun | None, drop_limit_s: float = OPEN_LIMIT_S) -> None:
    """Like `finish`, for a drill whose process has ended; also updates its manifest."""
    where = f"{probe.place} at {probe.url}"
    print_problem(f"Connecting to {probe.url} to finish an earlier drill.")
    if run is not None and run.manifest.status == "running":
        mask_files(run.folder / records.APPLICATION_FOLDER)
        ActiveRun.load(run.folder).record(status="interrupted", message="The drill was killed.")
    if run is None or is_checked(run):
        remove(probe, drop_limit_s)
        print_problem(f"Removed {where}, which an earlier drill had left.")
    elif has_table(probe):
        finish(probe, run, is_deferred=True)
        print_problem(f"Made the final check of the drill in {run.folder}, and removed {where}.")
    else:
        # Someone may have removed it, so its absence proves no loss.
        remove(probe, drop_limit_s)
        print_problem(
            f"The drill in {run.folder} cannot be checked, because {where} is gone. If that "
            "address now leads to another database, remove it from the original one with "
            f"`{probe.by_hand}`."
        )
    if run is not None and (ended := ActiveRun.load(run.folder)).manifest.pop("cleanup_error", ""):
        ended.record()


def update_index(run: DrillRun) -> None:
    if page := url_of_index(run.folder, run.manifest.run):
        write_index((run.folder / page).resolve().parent)


def advice(entry: DrillTable) -> str:
    """Return what to do about a table that has not been removed."""
    step = "run another drill at that address"
    if entry.folder and Path(entry.folder).exists():
        step = (
            f"run `quorumeter drill --resume {shell.quote(entry.folder)}` "
            "(add a URL if the database has moved)"
        )
    elif entry.folder:
        step = f"run `quorumeter drill --resume FOLDER` with the new path of {entry.folder}"
    if entry.password_source:
        step += f", with the same credentials in {entry.password_source},"
    return (
        f"An unfinished drill may have left {entry.place} at {entry.url}. To finish it, {step} "
        f"when the database is available. To remove it manually, use `{entry.by_hand}`. After "
        f"that, or if the database no longer exists, delete {journal.table_path(entry.table)}."
    )


def finish_abandoned(entry: DrillTable, urls: Collection[str], password_file: Path | None) -> None:
    """Finish a drill that an earlier command has left, or say how to do that.

    Args:
        urls: the addresses that the present command names. Its password belongs only to those.
    """
    secret = ""
    try:
        if not _may_connect(entry, urls, password_file):
            print_problem(advice(entry))
            return
        journal.record_table(replace(entry, was_tried=True))
        run = run_in(Path(entry.folder), entry.table) if entry.folder else None
        probe = open_probe(entry, password_file if entry.url in urls else None)
        secret = probe.secret
        # The folder may have been moved, and its final check still needs the table.
        if entry.folder and run is None and has_table(probe):
            print_problem(advice(entry))
            return
        finish_later(probe, run)
        if run is not None:
            run_type_of(run.folder).write(run.folder)
            update_index(run)
    except (QuorumeterError, OSError) as problem:
        remedy = f" {advice(entry)}" if journal.recorded_table(entry.table) else ""
        reason = mask_passwords(problem, secret).rstrip(".")
        print_problem(f"Cannot finish an earlier drill: {reason}.{remedy}")


def _may_connect(entry: DrillTable, urls: Collection[str], password_file: Path | None) -> bool:
    if entry.url in urls:
        # A pipe can be read only once, and the present command needs it.
        return password_file is None or password_file.is_file()
    # Each try can delay an unrelated command, and leave a blocked connection on the server.
    # Client libraries read password variables themselves, so with those no connection is safe.
    return not (entry.was_tried or entry.password_source or passwords_in_environment(entry.engine))


def run_in(folder: Path, table_name: str) -> DrillRun | None:
    """Return the run in a folder, if it is the drill that has this table."""
    if not (folder / "manifest.json").exists():
        return None
    run = records.read(folder)
    return run if run.manifest.plan.table == table_name else None
