"""What an estimate shows about one k, in the words of both its report and the memo; pure."""

from collections.abc import Iterator
from typing import Final

from orchestration.analysis.wait import MS_PER_S
from orchestration.decide.capacity import commit_limit, is_much_slower, more_connections
from orchestration.decide.estimate.results import Consequences, Demand, Prices
from orchestration.decide.estimate.waiting import SHORT_SHARE, STRAY_SHARE
from orchestration.report.markup import code
from orchestration.text import count, estimated, ms, seconds, series, shortened

# A wait is a stall if it is this many times the median, and this much longer.
STALL_RATIO: Final = 3
STALL_MS: Final = 100
# With random arrivals, requests queue for a connection well before all are busy on average.
TIGHT_SHARE: Final = 2 / 3


def not_waiting(estimate: Prices) -> str:
    """Return a sentence with the evidence that commits do not wait for standbys, or ""."""
    if estimate.commits_wait is not False:
        return ""
    waiting, expected = estimate.sessions_waiting or 0.0, estimate.sessions_expected or 0.0
    which = "Some commits" if waiting > STRAY_SHARE * expected else "Commits"
    # The setting of a role is evidence too, and then the rate can lack that role's commits.
    if waiting >= SHORT_SHARE * expected:
        return f"{which} do not wait for standbys."
    return (
        f"{which} do not wait for standbys: {estimated(waiting)} sessions were waiting on average, "
        f"but {estimated(estimate.commits_per_s or 0.0)} commits/s would keep "
        f"{estimated(expected)} waiting."
    )


def shortage(k: int, demand: Demand | None) -> str:
    """Return the sentences for a headline, or ""."""
    if demand is None or not demand.is_short:
        return ""
    return (
        f"At k={k}, {_client(demand)} would need {demand.needed:,.1f} connections for its "
        f"{estimated(demand.pool.commits_per_s)} commits/s, but has "
        f"{demand.pool.connections:,} open. Unless it can use more, it will fall behind."
    )


def _client(demand: Demand) -> str:
    pool = demand.pool
    role = f"role {code(shortened(pool.role))}"
    return f"{code(shortened(pool.application))} ({role})" if pool.application else role


def slower_commits(wait_ms: dict[str, float | None], effects: Consequences) -> Iterator[str]:
    """Yield when commits would wait much longer than the median.

    The longest wait is named if it exceeds both `STALL_RATIO` and `STALL_MS`. The median without
    the fastest standby is named if it `is_much_slower` (at least twice as long, and 2 ms longer),
    or if only that case leaves a client with too few connections.
    """
    median, mean, longest = (wait_ms[name] or 0.0 for name in ("p50", "mean", "max"))
    if longest > max(STALL_RATIO * median, median + STALL_MS):
        yield f"With stalls of up to {seconds(longest / MS_PER_S)}, the mean was {ms(mean)}."
    if not (without_ms := effects.without_fastest_ms):
        return
    fastest = series(map(code, effects.fastest), "or")
    text = f"If {fastest} fails, it is at least {ms(without_ms)}"
    demand = effects.demand_without_fastest
    if demand and demand.is_short and not (effects.demand and effects.demand.is_short):
        yield (
            f"{text}, and {_client(demand)} needs {demand.needed:,.1f} connections instead of its "
            f"{demand.pool.connections:,}."
        )
    elif is_much_slower(without_ms, median):
        yield f"{text}."


def capacity(
    wait_ms: dict[str, float | None], effects: Consequences, commits_per_s: float | None
) -> Iterator[str]:
    if commits_per_s and effects.added_ms:
        yield more_connections(commits_per_s, effects.added_ms)
    demand = effects.demand
    if demand and not demand.is_short and demand.needed > TIGHT_SHARE * demand.pool.connections:
        yield (
            f"Requests may queue, because {_client(demand)} would use {demand.needed:,.1f} of its "
            f"{count(demand.pool.connections, 'connection')}."
        )
    if mean_ms := wait_ms["mean"]:
        yield commit_limit(mean_ms, has_row_locks=True)
        yield "NOTIFY acts like one shared row."
