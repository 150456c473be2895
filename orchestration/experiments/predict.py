"""``quorumeter predict``: what each write quorum will cost and lose, from the links alone."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from math import comb
from typing import TYPE_CHECKING

from orchestration.analysis.links import leaders_zone
from orchestration.analysis.loss import exposed_ms, last_to_answer
from orchestration.analysis.wait import MS_PER_S, QuorumWait
from orchestration.report.document import Column, Document, Table
from orchestration.report.media import print_document
from orchestration.runs.folder import to_json
from orchestration.spec.limits import format_duration
from orchestration.system.terminal import make_console, print_json
from orchestration.text import ABSENT, decimals_for, fixed

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.links import Link

ZONE = "its zone"
ROW_LOCKS = (
    "In an SQL database a commit holds its row locks while it waits, which limits the commits per "
    "second to any one row."
)
MINUTES_A_YEAR = 365.25 * 24 * 60


@dataclass(frozen=True, slots=True)
class Prediction:
    """One write quorum.

    Attributes:
        p50_ms: what the links add to a write, as the median; `p99_ms` likewise.
        last: the follower for whose acknowledgment most writes wait; None with k = 0.
        last_share: the share of writes that wait for it.
        lost: by what a fault cuts off, the acknowledged writes that it takes on average; None if
            no follower is left.
        blocked_minutes: a year, in which fewer than k followers are up.
        commits_per_s_per_row: the most that transactions on one row can reach, because a commit
            holds its row locks while it waits; None if it does not wait.
    """

    k: int
    p50_ms: float
    p99_ms: float
    last: str | None
    last_share: float
    lost: Mapping[str, float | None]
    blocked_minutes: float
    commits_per_s_per_row: float | None = None


def predict(
    links: tuple[Link, ...],
    quorums: Sequence[int],
    *,
    delay_model: str,
    writes_per_s: float,
    outages: float,
    outage_s: float,
) -> list[Prediction]:
    """Return the forecast for each write quorum.

    Args:
        links: one a follower; the leader stands in the first zone that they name.
        quorums: the write quorums.
        delay_model: "independent" or "fifo".
        writes_per_s: the rate of the application.
        outages: how often a follower is down a year.
        outage_s: how long each time.
    """
    spacing_ms = MS_PER_S / writes_per_s if delay_model == "fifo" else None
    followers, names = range(len(links)), names_of(links)
    taken = {"leader": [set[int]()]}
    zone, neighbours = leaders_zone(links)
    if zone:
        taken[f"{ZONE} {zone}"] = [set(neighbours)]
    taken["leader and one more"] = [{one} for one in followers]
    down = min(1.0, outages * outage_s / 60 / MINUTES_A_YEAR)
    found = []
    for k in quorums:
        wait = QuorumWait(links, k, spacing_ms)
        p50_ms, p99_ms = wait.percentiles_ms([50, 99])
        last, share = last_to_answer(links, k, spacing_ms) if k else (None, 0.0)
        lost: dict[str, float | None] = {}
        for what, sets in taken.items():
            left = [survivors for one in sets if (survivors := {*followers} - one)]
            exposed = [exposed_ms(links, k, one, spacing_ms) for one in left]
            lost[what] = writes_per_s * max(exposed) / MS_PER_S if exposed else None
        found.append(
            Prediction(
                k=k,
                p50_ms=p50_ms,
                p99_ms=p99_ms,
                last=None if last is None else names[last],
                last_share=share,
                lost=lost,
                blocked_minutes=MINUTES_A_YEAR * _more_than(len(links) - k, len(links), down),
                commits_per_s_per_row=MS_PER_S / wait.mean_ms if wait.mean_ms > 0 else None,
            )
        )
    return found


def names_of(links: Sequence[Link]) -> list[str]:
    """Return "follower 2 (zone b)" for each link."""
    return [
        f"follower {number}" + (f" (zone {link.zone})" if link.zone else "")
        for number, link in enumerate(links, start=1)
    ]


def _more_than(some: int, followers: int, down: float) -> float:
    """Return how likely more than some of the followers are down at once, each by itself."""
    return sum(
        comb(followers, number) * down**number * (1 - down) ** (followers - number)
        for number in range(some + 1, followers + 1)
    )


def run(
    links: tuple[Link, ...],
    quorums: Sequence[int],
    *,
    delay_model: str,
    writes_per_s: float,
    outages: float,
    outage_s: float,
    is_json: bool,
) -> int:
    """Print the forecast."""
    found = predict(
        links,
        quorums,
        delay_model=delay_model,
        writes_per_s=writes_per_s,
        outages=outages,
        outage_s=outage_s,
    )
    if is_json:
        print_json(to_json(found).decode())
    else:
        print_document(
            make_console(), document(found, delay_model, writes_per_s, outages, outage_s)
        )
    return 0


def document(
    found: Sequence[Prediction],
    delay_model: str,
    writes_per_s: float,
    outages: float,
    outage_s: float,
) -> Document:
    """Return the page; each figure stands beside what it assumes."""
    kind = f"{delay_model} (--delay-model)"
    decimals = decimals_for(one.p50_ms for one in found)
    columns = [
        Column("k", [str(one.k) for one in found]),
        Column("p50", [fixed(one.p50_ms, decimals) for one in found]),
        Column("p99", [fixed(one.p99_ms, decimals) for one in found]),
        Column(
            "waits for",
            [f"{one.last} ({one.last_share:.0%})" if one.last else "none" for one in found],
            is_number=False,
        ),
        Column("commits/s per row", [_row_limit(one.commits_per_s_per_row) for one in found]),
    ]
    losses = [
        Column("k", [str(one.k) for one in found]),
        *(Column(what, [_lost(one.lost[what]) for one in found]) for what in found[0].lost),
        Column("minutes a year", [fixed(one.blocked_minutes, 1) for one in found]),
    ]
    alone = (
        " If no follower shares the leader's zone, the first one named, name no zones. PostgreSQL "
        "can also survive the loss of that zone at k=1, if synchronous_standby_names lists only "
        "standbys in other zones."
    )
    alone *= any(what.startswith(ZONE) for what in found[0].lost)
    return Document(
        name="predict",
        sentence=sentence(found),
        blocks=[
            Table(
                columns=columns,
                caption=lambda _: f"ms that {kind} links add to a write. {ROW_LOCKS}",
            ),
            Table(
                columns=losses,
                caption=lambda _: (
                    f"Acknowledged writes that are lost, at {writes_per_s:g}/s, if these nodes are "
                    "cut off from all others, clients too. (Of a process that crashes, all that it "
                    "has sent arrives.) Minutes a year: without writes, since fewer than k "
                    f"followers are up, if each is down {outages:g} times a year for "
                    f"{format_duration(outage_s)}.{alone}"
                ),
            ),
        ],
    )


def _row_limit(commits_per_s: float | None) -> str:
    return ABSENT if commits_per_s is None else f"≤ {commits_per_s:,.0f}"


def _lost(writes: float | None) -> str:
    return "all" if writes is None else f"{writes:.2g}" if writes >= 0.01 else "0"  # noqa: PLR2004


def sentence(found: Sequence[Prediction]) -> str:
    """Return the least k that survives each loss, and where the price rises most."""
    least = {
        what: next((one.k for one in found if one.lost[what] == 0), None) for what in found[0].lost
    }
    survived = [f"of {_the(what)} from k={k} on" for what, k in least.items() if k is not None]
    parts = [f"Acknowledged writes survive the loss {', '.join(survived)}."] * bool(survived)
    if len(found) > 1:
        before, one = max(pairwise(found), key=lambda pair: pair[1].p50_ms - pair[0].p50_ms)
        added_ms = one.p50_ms - before.p50_ms
        parts.append(f"From k={before.k} to {one.k} a write takes {added_ms:.3g} ms longer.")
    return " ".join(parts)


def _the(what: str) -> str:
    return what if what.startswith(ZONE) else f"the {what}"
