"""Runs ``quorumeter estimate``: watches a primary that is in use, and changes nothing there."""

import math
from copy import replace
from importlib import import_module
from pathlib import Path

import msgspec
import numpy as np
from rich.console import Console
from rich.text import Text

from orchestration import shell
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.config.limits import WATCHED
from orchestration.config.request import DEFAULT_OUT
from orchestration.decide.estimate.clients import Sessions
from orchestration.decide.estimate.report import RUN_TYPE, EstimateRun, conclude, document
from orchestration.decide.estimate.results import (
    GRACE_S,
    Activity,
    Prices,
    estimate_costs,
    least_waits,
    waits,
)
from orchestration.decide.estimate.waiting import Observation, commits_wait, usual_wal_per_s
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.observer import Counters, Observer, ReplicationState, Selection
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.errors import ClusterError, ExitCode
from orchestration.report.media import print_document
from orchestration.runner.clusters import password_of, report_leftover
from orchestration.runner.index import PAGE, write_index
from orchestration.runner.lifecycle import ActiveRun, now
from orchestration.runs.folder import ESTIMATE, timestamp, to_json
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_json, print_note, print_path
from orchestration.text import exact, series

# The commit rate varies, so a suggested duration is longer than the one that would just suffice.
DURATION_MARGIN = 1.2


def run(
    engine: Engine,
    url: str,
    *,
    ack: str | None,
    duration_s: float,
    replica_names: tuple[str, ...] = (),
    password_file: Path | None,
    is_json: bool,
    out: Path | None,
) -> int:
    """Print the state of the primary at an address, watch it, and print the cost of each k."""
    spec = ClusterSpec(engine=engine.name, location=Attached(url, replica_names=replica_names))
    context = ClusterContext(secret=password_of(spec, password_file))
    primary: Observer = import_module(engine.observer).create_observer(engine, spec, context)
    console = make_console(stderr=is_json)
    options = shell.to_words({"--ack": ack, "--password-file": password_file, "--out": out})
    command = ["quorumeter", "estimate", url, *options]
    for name in replica_names:
        command += ["--replica", name]
    if is_json:
        command.append("--json")
    try:
        is_changed = report_leftover(primary.leftover())
        state = primary.state()
        _show_state(console, state, primary.leader_url)
        primary.selection()  # refuses a wrong --replica before the observation
        estimate, state, selection = _watch(
            primary, state, ack or state.ack, duration_s, console, command
        )
    finally:
        primary.stop()
    followers = max(len(selection.counted), selection.current.k if selection.current else 0)
    observed = EstimateRun(
        run=ESTIMATE,
        clusters=(replace(spec, followers=followers),),
        follower_names=selection.counted,
        revealed=state.revealed,
        estimate=estimate,
        quorum_in_force=state.quorum_in_force,
        assumed=state.settings_for(estimate.ack),
        notes=state.notes(),
    )
    if is_json:
        print_json(to_json(estimate).decode())
    else:
        print_document(console, document(observed, estimate))
        if estimate.flushes < SAMPLES_NEEDED["p99"]:
            advice = _longer_run(command, estimate.flushes, estimate.measured_s, "p99")
            print_message(console, advice)
    # The terminal has shown these warnings with the state, which the report and the memo lack.
    _save(replace(observed, notes=[*observed.notes, *state.warnings()]), out or DEFAULT_OUT)
    exit_code, _ = conclude(estimate)
    if exit_code != ExitCode.OK:
        return exit_code
    return ExitCode.UNKNOWN if is_changed or state.missing else ExitCode.OK


def _longer_run(command: list[str], flushes: int, measured_s: float, percentile: str) -> str:
    """Return how to observe enough WAL flushes for a percentile, at the rate that was seen."""
    needed = SAMPLES_NEEDED[percentile]
    duration_s = DURATION_MARGIN * measured_s * needed / flushes + GRACE_S
    shortage = f"The {percentile} requires {needed:,} WAL flushes, but there were {flushes:,}."
    if duration_s > WATCHED.high:
        return f"{shortage} Run the command again when the application writes more."
    longer = shell.join([*command, "--duration", f"{math.ceil(duration_s)}s"])
    return f"{shortage} To collect enough, run:\n  {longer}"


def _show_state(console: Console, state: ReplicationState, leader_url: str) -> None:
    """Print the state; raise `ClusterError` if nothing can be estimated."""
    for line in state.describe():
        console.print(Text(line))
    for line in state.warnings():
        console.print(Text(line, style="yellow"))
    if obstacle := state.obstacle(leader_url):
        raise ClusterError(obstacle)


def _watch(
    primary: Observer,
    before: ReplicationState,
    ack: str,
    duration_s: float,
    console: Console,
    command: list[str],
) -> tuple[Prices, ReplicationState, Selection]:
    """Return the estimate, and the state at its end, when a delayed standby has shown itself."""
    names = primary.standbys()
    print_note(f"Observing commits on {primary.leader_url} for {exact(duration_s)} s.")
    sessions = Sessions()
    with primary.sampling_sessions(sessions.add):
        first = primary.counters()
        rows = np.concatenate([*primary.watch(ack, duration_s)])
        last = primary.counters()
    grown = Counters(*(end - start for start, end in zip(first, last, strict=True)))
    state = primary.state()
    if state.obstacle(primary.leader_url) or len(state.warnings()) > len(before.warnings()):
        console.print("The replication state changed during the observation:")
        _show_state(console, state, primary.leader_url)
    if changed := {name for _, name in names.items() ^ primary.standbys().items()}:
        which = series(sorted(changed))
        raise ClusterError(
            f"The estimate is invalid, because {which} connected or disconnected during the "
            "observation. Run the command again."
        )
    selection = primary.selection()
    polls = np.stack([rows[rows[:, 0] == pid, 1:] for pid in names])
    observed = waits(polls)
    flushes = len(observed.at_s)
    if not flushes or not grown.transaction_ids:
        raise ClusterError(
            "No commit was observed. Run the command while the application is writing."
        )
    if flushes < SAMPLES_NEEDED["p50"]:
        raise ClusterError(_longer_run(command, flushes, observed.measured_s, "p50"))
    watched_s = observed.measured_s + GRACE_S
    commits = sessions.commits(grown, flushes * watched_s / observed.measured_s, len(polls[0]))
    do_commits_wait = None
    if selection.current:
        least_wait_s = None
        if state.revealed == before.revealed and not state.has_other_acknowledgers:
            least_wait_s = least_waits(
                polls, [*names.values()], selection.current, is_weakest=ack == "memory"
            )
        seen = Observation(
            duration_s=watched_s,
            sessions=sessions,
            grown=grown,
            commits=commits,
            wal_bytes=float(polls[0, -1, 1] - polls[0, 0, 1]),
            usual_wal_per_s=usual_wal_per_s(polls[0, :, 0], polls[0, :, 1]),
            exempt=primary.exempt(sessions.clients),
            at_s=observed.at_s,
            least_wait_s=least_wait_s,
        )
        do_commits_wait = commits_wait(seen)
    activity = Activity(
        ids_per_s=grown.transaction_ids / watched_s,
        commits_per_s=commits / watched_s,
        lock_wait_share=sessions.lock_wait_share,
        sessions=sessions.most,
        pools=sessions.pools(commits, watched_s),
        commits_wait=do_commits_wait,
        sessions_waiting=sessions.waiting / sessions.samples if sessions.samples else None,
    )
    estimate = estimate_costs(observed, [*names.values()], ack, activity, selection)
    estimate = replace(estimate, leader_url=primary.leader_url, state=msgspec.to_builtins(state))
    return estimate, state, selection


def _save(run: EstimateRun, root: Path) -> None:
    """Store the run for `advise`. Scripts expect ``latest`` to stay, and may lack write access."""
    try:
        stored = ActiveRun.create(
            root, run_type=ESTIMATE, clusters=run.clusters, details=msgspec.to_builtins(run)
        )
        stored.record(status="complete", finished_at=timestamp(now()))
        RUN_TYPE.write(stored.folder.path)
    except OSError as problem:
        print_note(f"The estimate was not saved in {root} ({problem.strerror}). Use --out DIR.")
        return
    write_index(stored.folder.root)
    print_path("Report", stored.folder.path / PAGE)
