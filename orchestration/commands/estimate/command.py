"""Runs ``quorumeter estimate``: watches a primary that is in use, and changes nothing there."""

from __future__ import annotations

import math
import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np
from msgspec.structs import replace
from rich.text import Text

from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.commands.estimate import state as states
from orchestration.commands.estimate.primary import WatchedPostgres
from orchestration.commands.estimate.results import GRACE_S, Activity, prices, waits
from orchestration.config.limits import WATCHED
from orchestration.engines.context import ClusterContext
from orchestration.engines.postgres import POSTGRES
from orchestration.engines.postgres.runbook import SYNCHRONOUS_COMMIT
from orchestration.engines.spec import Attached, ClusterSpec
from orchestration.errors import ClusterError
from orchestration.report.document import Column, Document, Table
from orchestration.report.media import print_document
from orchestration.runner.clusters import password_of
from orchestration.runs.folder import to_json
from orchestration.system.terminal import make_console, print_json, print_note
from orchestration.text import count, exact, fixed, latency_decimals, series

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from rich.console import Console

    from orchestration.commands.estimate.results import Prices, Wait
    from orchestration.commands.estimate.state import State

# The commit rate varies, so a suggested duration is longer than the one that would just suffice.
DURATION_MARGIN = 1.2
BLOCKED = (
    "Commits are blocked, so there is nothing to estimate. Reconnect a synchronous standby, "
    "or lower k in synchronous_standby_names."
)
NO_STANDBY = (
    "No standby is connected to {url}, so there is nothing to estimate. A managed service can "
    "replicate in a way that PostgreSQL does not show. In that case, or to plan new standbys, use "
    "`quorumeter predict`."
)


@dataclass(frozen=True, slots=True)
class Invocation:
    """The user's arguments, for suggesting the same command with another duration.

    The URL has no password, since the command line refuses one.
    """

    url: str
    ack: str | None = None
    password_file: Path | None = None
    is_json: bool = False

    def with_duration(self, duration_s: float) -> str:
        words = ["quorumeter", "estimate", self.url, "--duration", f"{math.ceil(duration_s)}s"]
        if self.ack:
            words += ["--ack", self.ack]
        if self.password_file:
            words += ["--password-file", str(self.password_file)]
        if self.is_json:
            words.append("--json")
        return shlex.join(words)


def run(
    url: str, *, ack: str | None, duration_s: float, password_file: Path | None, is_json: bool
) -> int:
    """Print the state of the primary at a URL, watch it, and print the cost of each k."""
    spec = ClusterSpec(engine=POSTGRES.name, location=Attached(url))
    context = ClusterContext(secret=password_of(spec, password_file))
    primary = WatchedPostgres(POSTGRES, spec, context)
    console = make_console(stderr=is_json)
    invocation = Invocation(url, ack, password_file, is_json)
    try:
        state = primary.state()
        _show_state(console, state)
        if not state.standbys:
            raise ClusterError(NO_STANDBY.format(url=url))
        levels = {level: name for name, level in SYNCHRONOUS_COMMIT.items()}
        ack = ack or levels.get(state.synchronous_commit, "fsync")
        estimate = _watch(primary, state, ack, duration_s, console, invocation)
    finally:
        primary.stop()
    if is_json:
        print_json(to_json(estimate).decode())
    else:
        print_document(console, document(estimate))
        if estimate.flushes < SAMPLES_NEEDED["p99"]:
            advice = _longer_run(invocation, estimate.flushes, estimate.measured_s, "p99")
            console.print(advice, soft_wrap=True)  # on one line, so that it can be pasted
    return 0


def _longer_run(invocation: Invocation, flushes: int, measured_s: float, percentile: str) -> str:
    """Return how to observe enough WAL flushes for a percentile, at the rate that was seen."""
    needed = SAMPLES_NEEDED[percentile]
    duration_s = DURATION_MARGIN * measured_s * needed / flushes + GRACE_S
    shortage = (
        f"The primary flushed WAL {count(flushes, 'time')} in {measured_s:.0f} s, but estimating "
        f"the {percentile} requires {needed:,} flushes."
    )
    if duration_s > WATCHED.high:
        return f"{shortage} Run the command again when the application writes more."
    return f"{shortage} To collect enough, run: {invocation.with_duration(duration_s)}"


def _show_state(console: Console, state: State) -> None:
    """Print the state; raise `ClusterError` if commits are blocked."""
    for line in states.describe(state):
        console.print(Text(line))
    for line in states.warnings(state):
        console.print(Text(line, style="yellow"))
    if state.is_blocked:
        raise ClusterError(BLOCKED)


def _watch(
    primary: WatchedPostgres,
    before: State,
    ack: str,
    duration_s: float,
    console: Console,
    invocation: Invocation,
) -> Prices:
    names = primary.standbys()
    print_note(f"Observing commits for {exact(duration_s)} s.")
    with primary.sampling_sessions() as sessions:
        first_transaction = primary.next_transaction()
        rows = np.concatenate([*primary.watch(ack, duration_s)])
        transactions = primary.next_transaction() - first_transaction
    state = primary.state()
    if state.is_blocked or len(states.warnings(state)) > len(states.warnings(before)):
        console.print("The replication state changed during the observation:")
        _show_state(console, state)
    if changed := {name for _, name in names.items() ^ primary.standbys().items()}:
        which = series(sorted(changed))
        raise ClusterError(
            f"The estimate is invalid, because {which} connected or disconnected during the "
            "observation. Run the command again."
        )
    looks = np.stack([rows[rows[:, 0] == pid, 1:] for pid in names])
    found = waits(looks)
    flushes = len(found.at_s)
    if not flushes or not transactions:
        raise ClusterError(
            "No commit was observed. Run the command while the application is writing."
        )
    if flushes < SAMPLES_NEEDED["p50"]:
        raise ClusterError(_longer_run(invocation, flushes, found.measured_s, "p50"))
    activity = Activity(
        commits_per_s=transactions / float(looks[0, -1, 0] - looks[0, 0, 0]),
        lock_waits=sessions.lock_waits,
        sessions=sessions.most,
    )
    return replace(prices(found, [*names.values()], ack, activity), state=state)


def document(found: Prices) -> Document:
    ks, standbys, state = found.quorums, found.standbys, found.state
    in_force = state.k if state and state.waits and not state.is_by_priority else 0
    decimals = latency_decimals(price.wait_ms["p50"] for price in ks)
    of_ks = [
        Column("k", [f"{price.k}{' (current)' * (price.k == in_force)}" for price in ks]),
        *_waits(ks, decimals),
        Column("usually waits for", [f"{price.last} ({price.last_share:.0%})" for price in ks]),
        Column("max commits/s per row", [f"{price.commits_per_s_per_client:,.0f}" for price in ks]),
    ]
    of_standbys = [
        Column("standby", [standby.name for standby in standbys]),
        *_waits(standbys, decimals),
        Column("mean lag (commits)", [fixed(standby.waiting_mean, 1) for standby in standbys]),
        Column("max lag (commits)", [f"{standby.waiting_most:,}" for standby in standbys]),
    ]
    meaning = (
        "The table shows how long a commit would wait for standbys with ANY k and "
        f"synchronous_commit = {SYNCHRONOUS_COMMIT[found.ack]}. It is based on "
        f"{count(found.commits, 'commit')} ({found.commits / found.measured_s:,.0f} per "
        "second). A commit holds its row locks while it waits, which limits the commit rate "
        "for any single row or client."
    )
    by_priority = state is not None and state.waits and state.is_by_priority
    of_first = (
        "The current setting lists standbys by priority. Commits wait for each standby whose "
        "state is sync, so use the table of standbys, not the table of k."
    )
    behind = (
        "The table shows how long a commit would wait for each standby. With k=0, promoting a "
        "standby loses the commits by which it lags."
    )
    return Document(
        name="estimate",
        sentence=found.sentence,
        notes=[
            *[of_first] * by_priority,
            *found.warnings,
        ],
        blocks=[
            Table(columns=of_ks, caption=lambda _: meaning),
            Table(columns=of_standbys, caption=lambda _: behind),
        ],
    )


def _waits(rows: Sequence[Wait], decimals: int) -> list[Column]:
    return [
        Column(
            f"{name} (ms)",
            ["blocks" if row.hangs else fixed(row.wait_ms[name], decimals) for row in rows],
        )
        for name in ("p50", "p99")
    ]
