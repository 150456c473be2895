"""Runs ``quorumeter estimate``: watches a primary that is in use, and changes nothing there."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
from msgspec.structs import replace
from rich.text import Text

from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.engines.cluster import ClusterOrder
from orchestration.engines.registry import POSTGRES
from orchestration.engines.runbooks.postgres import SYNCHRONOUS_COMMIT
from orchestration.errors import ClusterError
from orchestration.experiments.estimate import state as states
from orchestration.experiments.estimate.primary import WatchedPostgres
from orchestration.experiments.estimate.results import Activity, prices, waits
from orchestration.experiments.session import password_of
from orchestration.report.document import Column, Document, Table
from orchestration.report.media import print_document
from orchestration.runs.folder import to_json
from orchestration.spec.limits import format_duration
from orchestration.system.terminal import make_console, print_json, print_note
from orchestration.text import count, decimals_for, fixed

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from rich.console import Console

    from orchestration.experiments.estimate.results import Prices, Wait
    from orchestration.experiments.estimate.state import State

BLOCKED = (
    "Commits are blocked, so there is nothing to estimate. Bring a synchronous standby back, or "
    "lower k in synchronous_standby_names."
)
NO_STANDBY = (
    "No standby is connected to {url}, so there is nothing to estimate. A managed service can "
    "replicate in a way that PostgreSQL does not show. In that case, or to plan new standbys, use "
    "`quorumeter predict`."
)


def run(
    url: str, *, ack: str | None, duration_s: float, password_file: Path | None, is_json: bool
) -> int:
    """Print the state of the primary at a URL, watch it, and print the cost of each k."""
    secret = password_of(POSTGRES, "attached", password_file)
    primary = WatchedPostgres(ClusterOrder(place="attached", attach_url=url, secret=secret))
    console = make_console(stderr=is_json)
    try:
        state = primary.state()
        _show_state(console, state)
        if not state.standbys:
            raise ClusterError(NO_STANDBY.format(url=url))
        levels = {level: name for name, level in SYNCHRONOUS_COMMIT.items()}
        ack = ack or levels.get(state.synchronous_commit, "fsync")
        estimate = _watch(primary, state, ack, duration_s, console)
    finally:
        primary.stop()
    if is_json:
        print_json(to_json(estimate).decode())
    else:
        print_document(console, document(estimate))
    return 0


def _show_state(console: Console, state: State) -> None:
    """Print the state; raise `ClusterError` if commits are blocked."""
    for line in states.describe(state):
        console.print(Text(line))
    for line in states.warnings(state):
        console.print(Text(line, style="yellow"))
    if state.is_blocked:
        raise ClusterError(BLOCKED)


def _watch(
    primary: WatchedPostgres, before: State, ack: str, duration_s: float, console: Console
) -> Prices:
    names = primary.standbys()
    print_note(f"Watching {', '.join(names.values())} for {duration_s:g} s.")
    with primary.sampling_sessions() as sessions:
        first_transaction = primary.next_transaction()
        rows = np.concatenate([*primary.watch(ack, duration_s)])
        transactions = primary.next_transaction() - first_transaction
    state = primary.state()
    if state.is_blocked or len(states.warnings(state)) > len(states.warnings(before)):
        console.print("The state has changed:")
        _show_state(console, state)
    if changed := {name for _, name in names.items() ^ primary.standbys().items()}:
        which = ", ".join(sorted(changed))
        raise ClusterError(f"{which} connected or disconnected meanwhile. Run the command again.")
    looks = np.stack([rows[rows[:, 0] == pid, 1:] for pid in names])
    found = waits(looks)
    flushes, needed = len(found.at_s), SAMPLES_NEEDED["p50"]
    if not flushes or not transactions:
        raise ClusterError("No commit was seen. Run the command while the application writes.")
    if flushes < needed:
        raise ClusterError(
            f"The primary flushed WAL {count(flushes, 'time')} in {found.measured_s:.0f} s, and an "
            f"estimate requires {needed}. Run the command for "
            f"{format_duration(found.measured_s * needed / flushes)}, or under more load."
        )
    activity = Activity(
        commits_per_s=transactions / float(looks[0, -1, 0] - looks[0, 0, 0]),
        lock_waits=sessions.lock_waits,
        sessions=sessions.most,
    )
    return replace(prices(found, [*names.values()], ack, activity), state=state)


def document(found: Prices) -> Document:
    ks, standbys, state = found.quorums, found.standbys, found.state
    needed = SAMPLES_NEEDED["p99"]
    longer = format_duration(needed * found.measured_s / found.flushes)
    in_force = state.k if state and state.waits and not state.is_by_priority else 0
    of_ks = [
        Column("k", [f"{price.k}{' (in force)' * (price.k == in_force)}" for price in ks]),
        *_waits(ks),
        Column("waits for", [f"{price.last} ({price.last_share:.0%})" for price in ks]),
        Column("commits/s per row", [f"≤ {price.commits_per_s_per_client:,.0f}" for price in ks]),
    ]
    of_standbys = [
        Column("standby", [standby.name for standby in standbys]),
        *_waits(standbys),
        Column("commits behind, mean", [fixed(standby.waiting_mean, 1) for standby in standbys]),
        Column("maximum", [f"{standby.waiting_most:,}" for standby in standbys]),
    ]
    meaning = (
        f"Milliseconds that a commit would wait with ANY k and synchronous_commit = "
        f"{SYNCHRONOUS_COMMIT[found.ack]}, from {count(found.commits, 'commit')} "
        f"({found.commits / found.measured_s:,.0f} per second). A commit holds its row locks while "
        "it waits, which limits the commits per second to any one row, and of any one client."
    )
    by_priority = state is not None and state.waits and state.is_by_priority
    of_first = (
        "The setting in force lists standbys by priority. Commits wait for each standby whose "
        "state is sync, so the second table applies to them, not the first."
    )
    behind = "With k=0, a failover to a standby loses the commits that it is behind."
    return Document(
        name="estimate",
        sentence=found.sentence,
        notes=[
            *[of_first] * by_priority,
            *found.warnings,
            *[f"A p99 requires {needed:,} WAL flushes: {longer} at this rate."]
            * (found.flushes < needed),
        ],
        blocks=[
            Table(columns=of_ks, caption=lambda _: meaning),
            Table(columns=of_standbys, caption=lambda _: behind),
        ],
    )


def _waits(rows: Sequence[Wait]) -> list[Column]:
    decimals = decimals_for(row.wait_ms["p50"] for row in rows)
    return [
        Column(
            name, ["blocks" if row.hangs else fixed(row.wait_ms[name], decimals) for row in rows]
        )
        for name in ("p50", "p99")
    ]
