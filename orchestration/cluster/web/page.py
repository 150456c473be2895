"""Builds the live page's state from polls of the cluster and from the load's results; pure."""

from collections import Counter, deque
from collections.abc import Iterable
from copy import replace
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple

from orchestration.analysis.stats import NS_PER_MS, samples_for
from orchestration.analysis.wait import MS_PER_S, choose_wait
from orchestration.cluster.web import wording
from orchestration.cluster.web.losses import Ledger, Loss
from orchestration.cluster.web.suggestion import Sweep
from orchestration.cluster.web.view import Card, Failover, View
from orchestration.config.custom_workload import CustomKind
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.status import NodeState
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.live import Named, Offered, Second
from orchestration.load.contract.plan import NS_PER_S
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.report.document import Judgement
from orchestration.report.markup import plain
from orchestration.text import ABSENT, count, exact, fixed, latency_decimals, ms

GENTLE_RATE = "50"
RATES = ["0", "10", GENTLE_RATE, "200", "1000"]
GENTLE_USERS = "5"
USERS = ["0", "1", GENTLE_USERS, "20", "50", "200"]
SHOWN_S = 120
MOST_ROWS = 40
MOST_MARKS = 200
# Request names in the table; those that first appear later are pooled.
MOST_NAMES = 20
# The page reports overload after this many seconds with a p50 above twice what the link delays
# explain, plus this margin.
OVERLOAD_S, OVERLOAD_MARGIN_MS = 3, 20.0


class Rank(IntEnum):
    """Which marks of the charts get a label first; `cluster.js` and `plot.js` know the values.

    Each event is a vertical line in both charts. The latency chart labels changes of k and of the
    link delays, and the other chart labels the remaining events.
    """

    OBSERVED = 0
    REQUESTED = 1
    DELAY = 2
    QUORUM = 3
    LOSS = 4


class Configuration(NamedTuple):
    """The conditions of one row of the results."""

    k: int
    delays: str
    load: str
    faults: str


@dataclass(slots=True)
class Row:
    """The results of one configuration.

    Attributes:
        lost: a lower bound; None if no failover was checked for this configuration.
        is_at_risk: whether a failover may have lost writes that were not counted.
        stall_s: the longest time for which requests were waiting and none ended.
        by_name: the results of each request name, for a user's locustfile.
        errors: the failures of a request name, by their code.
    """

    acknowledged: LatencyCounts = field(default_factory=LatencyCounts)
    latencies_ms: tuple[float | None, ...] = (None, None, None)
    seconds: int = 0
    unknown: int = 0
    refused: int = 0
    lost: int | None = None
    is_at_risk: bool = False
    stall_s: int = 0
    by_name: dict[str, Row] = field(default_factory=dict)
    errors: Counter[str] = field(default_factory=Counter)

    def add_named(self, name: str, named: Named) -> None:
        row = self.by_name.setdefault(name, Row())
        row.add(Second(named.succeeded, unknown=0, refused=0, waiting=0, longest_ns=0))
        row.errors.update(named.errors)
        self.errors.update(named.errors)

    def add(self, second: Second) -> None:
        self.acknowledged.add_all(LatencyCounts(second.acknowledged))
        self.seconds += 1
        self.unknown += second.unknown
        self.refused += second.refused
        total = self.acknowledged.total
        p50, p99, longest = _percentiles_ms(self.acknowledged, (50, 99, 100))
        self.latencies_ms = (
            p50 if total >= samples_for("p50", beyond=1) else None,
            p99 if total >= samples_for("p99", beyond=1) else None,
            longest,
        )

    @property
    def has_loss(self) -> bool:
        return bool(self.lost) or self.is_at_risk

    @property
    def lost_text(self) -> str:
        if self.lost:
            return f"\N{GREATER-THAN OR EQUAL TO} {self.lost:,}"
        return "possible" if self.is_at_risk else fixed(self.lost, 0)


def _percentiles_ms(times: LatencyCounts, percents: tuple[int, ...]) -> list[float | None]:
    """Return None without a write, since 0 would look like the best result."""
    return [round(ns / NS_PER_MS, 2) if ns else None for ns in times.percentiles_ns(percents)]


def predicted_ms(view: View, rate_per_s: float) -> float | None:
    """Return the median quorum wait for the links of the reachable followers, if it has a model."""
    links = [card.link for card in view.reachable if card.link]
    if not 0 < view.k <= len(links):
        return None
    spacing_ms = MS_PER_S / rate_per_s if rate_per_s else None
    model = choose_wait(links, view.k, view.delay_model, spacing_ms=spacing_ms)
    if isinstance(model, str):  # the reason why no model applies
        return None
    median_ms = round(model.percentiles_ms([50])[0], 2)
    return median_ms if median_ms > 0 else None


def _delays_text(delays: str) -> str:
    """Describe delays briefly; the button shows those of each link."""
    if "," in delays:
        return "link delay per follower"
    if not delays:
        return ""
    if delays == "0:0":
        return "no link delay"
    return "link delay " + delays.replace(":", "\N{EN DASH}") + " ms"


class PageModel:
    """Collects everything that the page shows. Times are in seconds since the start.

    Args:
        kind: that of the user's locustfile; None for the built-in writes.
        users: those of a closed loop with which the load begins; None for a gentle load.
    """

    def __init__(
        self, engine: Engine, sweep: Sweep, kind: CustomKind | None = None, users: int | None = None
    ) -> None:
        self._engine, self._sweep, self.kind = engine, sweep, kind
        self._names: set[str] = set()
        self.view, self.offered = View(), Offered()
        self._leader_name = ""  # of the last known leader
        self._facts: dict[str, tuple[str, Rank]] = {}
        self._changed_s = 0.0
        self._previous: tuple[float, Second] | None = None
        self._seconds: deque[list[float | None]] = deque(maxlen=SHOWN_S)
        self._marks: deque[tuple[float, str, Rank]] = deque(maxlen=MOST_MARKS)
        self._quorums: deque[tuple[float, int]] = deque(maxlen=MOST_MARKS)  # since when, and k
        self._rows: dict[Configuration, Row] = {}
        gentle_load = self.load_of(GENTLE_USERS if self.counts_users else GENTLE_RATE)
        self.first_load = self._measured = Offered(users=users) if users else gentle_load
        self._slow_seconds = self._stalled_seconds = 0
        self._deposed: set[str] = set()  # old leaders that can still acknowledge writes
        # The last configuration that acknowledged writes while followers were reachable, and those
        # that have done so since. A failover may lose their writes.
        self._exposed: list[Configuration] = []
        self._ledger: Ledger[Configuration] = Ledger()
        self._failovers: list[tuple[float, wording.Tone, str]] = []
        self._loss_marks: list[tuple[float, str, int]] = []
        self._losses: list[Loss] = []
        self._parity = {"tone": "soft", "text": "The replicas have not been compared yet."}
        self._mismatch = ""

    @property
    def choices(self) -> dict[str, list[str]]:
        return self.view.choices | {"load": USERS if self.counts_users else RATES}

    @property
    def counts_users(self) -> bool:
        """Whether the load is a number of Locust users, and not a rate."""
        return self.kind == "locust"

    def load_of(self, choice: str) -> Offered:
        return Offered(users=int(choice)) if self.counts_users else Offered(float(choice))

    @property
    def _configuration(self) -> Configuration:
        view, offered, leader = self.view, self.offered, self._engine.leader_noun
        unit = "requests/s" if self.kind else "writes/s"
        client = "user" if self.counts_users else "client"
        load = f"{exact(offered.rate_per_s)} {unit}" if offered.rate_per_s else "load off"
        faults = [self._fault_text(card) for card in view.cards if card.state != NodeState.UP]
        if not view.leader:
            faults.append(f"no {leader}")
        if offered.users:
            load = count(offered.users, client)
        if offered.ramp_users is not None:
            load = f"ramp to {load}"
        return Configuration(view.k, view.delays, load, ", ".join(faults))

    def _fault_text(self, card: Card) -> str:
        title = self._title(card)
        if self._is_promoted(card):
            title += f" ({self._engine.leader_noun})"
        return f"{title} {card.state}"

    def _title(self, card: Card) -> str:
        return wording.title_of(card, self._leader_name, self._engine)

    def _is_promoted(self, card: Card) -> bool:
        return card.name == self._leader_name != "leader"

    def observe(self, view: View, offered: Offered, at_s: float) -> None:
        """Record a poll, and mark what a click, a command or a failure has changed."""
        self._note_deposed(view)
        before, self.view, self.offered = self._configuration, view, offered
        if view.leader:
            self._leader_name = view.leader.name
        now = self._configuration
        self._ledger.record(now, view, at_s)
        self._mark_quorum(now.k, at_s)
        facts = {
            "--delay": (_delays_text(now.delays), Rank.DELAY),
            "--rate": (now.load, Rank.REQUESTED),
        }
        facts |= {card.name: self._fact_of(card) for card in view.cards}
        changed = [subject for subject, fact in facts.items() if fact != self._facts.get(subject)]
        if changed or before != now:
            self._changed_s = at_s
            self._slow_seconds = self._stalled_seconds = 0
        titles = {card.name: self._title(card) for card in view.cards}
        for subject in changed if self._seconds else ():
            text, rank = facts[subject]
            # The end of a fault matters as much as the fault did.
            rank = min(rank, self._facts.get(subject, (text, rank))[1])
            label = f"{titles[subject]} {text}" if subject in titles else text
            self._marks.append((round(at_s, 1), label, rank))
        self._facts = facts

    def _note_deposed(self, view: View) -> None:
        """A partitioned leader does not learn of a failover, and at k=0 it needs no follower."""
        needs_no_follower = self.view.k == 0 or self._engine.fallback_s is not None
        if view.leader and view.leader.name != self._leader_name and needs_no_follower:
            self._deposed.add(self._leader_name)
        self._deposed &= {
            card.name
            for card in view.cards
            if card.state == NodeState.PARTITIONED and not card.leads
        }

    @property
    def _may_write_to_deposed(self) -> bool:
        return bool(self._deposed) and self.offered.is_on and not self.offered.goes_to_leader

    def _mark_quorum(self, k: int, at_s: float) -> None:
        if self._quorums and self._quorums[-1][1] == k:
            return
        if not self._seconds:  # no load has run at the previous k
            self._quorums.clear()
        self._quorums.append((round(at_s, 1), k))

    def _fact_of(self, card: Card) -> tuple[str, Rank]:
        if card.state in {NodeState.UP, NodeState.JOINING}:
            return f"is {self._engine.leader_noun}" if card.leads else NodeState.UP, Rank.REQUESTED
        return card.state, Rank.OBSERVED if card.state == NodeState.UNREACHABLE else Rank.REQUESTED

    def mark_changing(self, at_s: float) -> None:
        """Note that a click is being carried out, so that the configuration is uncertain."""
        self._changed_s, self._stalled_seconds = at_s, 0

    def add(self, second: Second, at_s: float) -> None:
        if not self.kind:  # for a locustfile, the page would call these requests failed
            second = replace(second, unknown=second.unknown + second.abandoned)
        times = LatencyCounts(second.acknowledged)
        p50, p99 = _percentiles_ms(times, (50, 99))
        # How often a request of the user waits for the quorum is unknown.
        has_model = times.total and not self.kind
        predicted = predicted_ms(self.view, self.offered.rate_per_s) if has_model else None
        outcomes = times.total, second.unknown, second.refused, second.waiting
        self._seconds.append([round(at_s, 1), p50, p99, predicted, *outcomes])
        self._slow_seconds = self._slow_seconds + 1 if self._is_too_slow(p50, predicted) else 0
        self._note_stall(second)
        if times.total and self._may_write_to_deposed:
            self._row(self._configuration).is_at_risk = True
        # A second counts only if all its writes began after the last change of configuration.
        # Polls see a change late, so each second is counted when the next one ends.
        previous, self._previous = self._previous, (at_s - 1 - second.longest_ns / NS_PER_S, second)
        if previous and previous[0] >= self._changed_s:
            row = self._row(self._configuration)
            row.add(previous[1])
            if previous[1].acknowledged:
                self._note_exposed()
            for name, named in previous[1].by_name.items() if self.kind else ():
                if len(self._names) < MOST_NAMES:
                    self._names.add(name)
                row.add_named(name if name in self._names else OTHER_REQUESTS, named)
            self._measured = self.offered

    def _note_exposed(self) -> None:
        if self.view.reachable:
            self._exposed.clear()
        if self._configuration not in self._exposed:
            self._exposed.append(self._configuration)

    def _note_stall(self, second: Second) -> None:
        """The requests of a stall often end only after the next change, and so are in no row."""
        has_ended = second.acknowledged or second.unknown or second.refused
        self._stalled_seconds = 0 if has_ended or not second.waiting else self._stalled_seconds + 1
        # They may have begun at the very end of the first of these seconds.
        if (stall_s := self._stalled_seconds - 1) > 0:
            row = self._row(self._configuration)
            row.stall_s = max(row.stall_s, stall_s)

    def _is_too_slow(self, p50_ms: float | None, predicted_ms: float | None) -> bool:
        """Whether the link delays cannot explain a second's latency."""
        view = self.view
        if self.kind:
            return False
        if p50_ms is None or view.longest_delay_ms is None or len(view.reachable) < view.k:
            return False
        longest_wait_ms = view.longest_delay_ms if view.k else 0
        expected_ms = predicted_ms or longest_wait_ms
        return p50_ms > 2 * expected_ms + OVERLOAD_MARGIN_MS

    def _row(self, configuration: Configuration) -> Row:
        """Return a row, and make it the newest. A row with data loss is never dropped."""
        row = self._rows[configuration] = self._rows.pop(configuration, Row())
        droppable = [key for key, other in self._rows.items() if not other.has_loss]
        if len(droppable) > MOST_ROWS:
            del self._rows[droppable[0]]
        return row

    def add_failover(self, failover: Failover, at_s: float) -> None:
        losses = self._ledger.losses(failover)
        lost = sum(loss.writes for _, loss in losses)
        for configuration, loss in reversed(losses):
            row = self._row(configuration)
            row.lost = (row.lost or 0) + loss.writes
            self._losses.append(loss)
        last = self._ledger.configuration_before(failover)
        affected = [configuration for configuration, _ in losses] or self._exposed
        if not affected and last:
            affected = [last]
        self._exposed = []
        at_quorums = wording.at_quorums({configuration.k for configuration in affected})
        tone, text = wording.failover_text(failover, lost, at_quorums, self._engine)
        if tone == "at-risk":
            for configuration in affected:
                self._row(configuration).is_at_risk = True
        elif tone == "safe" and last:
            row = self._row(last)
            row.lost = row.lost or 0
        self._failovers.append((at_s, tone, text))
        if failover.is_forced:
            effect = f"{lost:,} lost" if lost else "possible loss"
            self._loss_marks.append((round(at_s, 1), f"{effect}{at_quorums}", lost))

    def add_parity(self, line: Judgement, at_s: float) -> None:
        line = line._replace(text=f"At {fixed(at_s, 0)} s, {line.text}")
        shown = self.with_earlier_mismatch(line)
        if line.tone == "bad":
            self._mismatch = line.text
        tone = {"good": "good", "bad": "bad"}.get(shown.tone, "")
        self._parity = {"tone": tone, "text": plain(shown.text)}

    def with_earlier_mismatch(self, line: Judgement) -> Judgement:
        """A later match withdraws no mismatch, because the load may have overwritten its keys."""
        if line.tone == "bad" or not self._mismatch:
            return line
        return line._replace(text=f"{line.text} {self._mismatch}", tone="bad")

    def state(self, at_s: float) -> dict[str, Any]:
        """Return everything that ``cluster.js`` draws."""
        view, offered = self.view, self.offered
        headline, notes = wording.status_of(view, self._engine)
        if not offered.is_on:
            control = "a number of users" if self.counts_users else "a rate"
            advice = f"Choose {control} to send {'requests' if self.kind else 'writes'}."
            notes["Load"] = f"The load is off. {offered.problem or advice}"
        elif offered.ramp_users is not None:
            running = f"{offered.ramp_users:,} {'is' if offered.ramp_users == 1 else 'are'} running"
            notes["Load"] = f"The users are ramping to {offered.users:,}, and {running}."
        elif self._slow_seconds >= OVERLOAD_S and "--attach" not in self._sweep.options:
            notes["Overload"] = (
                "Latency is far higher than the link delays explain. This machine is probably "
                "overloaded, so choose a lower rate."
            )
        if self._may_write_to_deposed:
            notes["Data loss"] = wording.deposed_leader(self._engine)
        from_s = max(at_s - SHOWN_S, 0)
        suggestion = self._sweep.suggest(view, {key.k for key in self._rows}, self._measured)
        load = count(offered.users, "client") if offered.users else f"{offered.rate_per_s:.12g}"
        if self.counts_users:
            load = str(offered.users)
        return {
            "headline": headline,
            "notes": notes,
            "parity": self._parity,
            "choices": self.choices,
            "chosen": {"k": str(view.k), "delays": view.delays, "load": load},
            "failovers": self.failovers(),
            "cards": [self._card_state(card) for card in view.cards],
            "waits": self._waits(),
            "catch_up": [
                {"ms": time_ms, "text": ABSENT if time_ms is None else ms(time_ms)}
                for time_ms in view.catch_up_ms.values()
            ],
            "range": [from_s, max(at_s, SHOWN_S / 4)],
            "seconds": [*self._seconds],
            "marks": self._marks_since(from_s),
            "losses": [[loss.from_s, loss.to_s] for loss in self._losses],
            **self.results(),
            **suggestion._asdict(),
        }

    def failovers(self) -> list[dict[str, str]]:
        """Return the line of each failover, newest first."""
        return [
            {"tone": tone, "text": f"At {fixed(when_s, 0)} s: {text}"}
            for when_s, tone, text in reversed(self._failovers)
        ]

    def _card_state(self, card: Card) -> dict[str, Any]:
        role = str(card.state)
        if card.state == NodeState.UP and self.view.leader:
            role = self._engine.leader_noun if card.leads else self._engine.follower_noun
        facts = [f"zone {card.zone}"] if card.zone else []
        facts += [
            "" if card.lag is None else f"lag: {count(card.lag, self._engine.lag_unit)}",
            "" if card.share is None else f"in {card.share:.0%} of quorums",
        ]
        names = "name", "state", "leads", "lag", "actions"
        shown = {"title": self._title(card), "role": role, "facts": facts}
        return {name: getattr(card, name) for name in names} | shown

    def _waits(self) -> list[dict[str, Any]]:
        waits = []
        for k, (wait_ms, zone) in enumerate(self.view.waits):
            if is_blocked := k > len(self.view.reachable):
                text = "no quorum"
            elif wait_ms is None:
                text = "too few writes"
            elif zone:
                text = f"{ms(wait_ms)}, {zone}"
            else:
                text = ms(wait_ms)
            waits.append({"ms": 0 if is_blocked else wait_ms, "text": text, "blocked": is_blocked})
        return waits

    def _marks_since(self, from_s: float) -> list[tuple[float, str, Rank]]:
        """Return the marks in time order. The first k and earlier losses stay at the left edge."""
        quorums = [(at_s, k) for at_s, k in self._quorums if at_s > from_s]
        if earlier_quorums := [k for at_s, k in self._quorums if at_s <= from_s]:
            quorums.insert(0, (from_s, earlier_quorums[-1]))
        marks = [(at_s, f"k={k}", Rank.QUORUM) for at_s, k in quorums]
        marks += [mark for mark in self._marks if mark[0] >= from_s]
        marks += [(at_s, text, Rank.LOSS) for at_s, text, _ in self._loss_marks if at_s >= from_s]
        if earlier := [lost for at_s, _, lost in self._loss_marks if at_s < from_s]:
            effect = f"{sum(earlier):,} lost" if any(earlier) else "possible loss"
            marks.append((from_s, f"earlier: {effect}", Rank.LOSS))
        return sorted(marks, key=lambda mark: mark[0])

    def results(self) -> dict[str, Any]:
        """Return the table, newest row first, and the conditions that all its rows share."""
        shared = _shared(_delays_text(key.delays) for key in self._rows)
        shared += _shared(key.load for key in self._rows)
        parts = [part for row in self._rows.values() for part in (row, *row.by_name.values())]
        columns = zip(*(part.latencies_ms for part in parts), strict=True)
        decimals = [latency_decimals(column) for column in columns]
        rows = []
        for key, row in reversed(self._rows.items()):
            conditions = f"k={key.k}", key.faults, _delays_text(key.delays), key.load
            name = ", ".join(text for text in conditions if text and text not in shared)
            requests = [
                _cells(request, part, decimals) for request, part in sorted(row.by_name.items())
            ]
            rows.append(_cells(name, row, decimals) | {"requests": requests})
        return {"rows": rows, "shared": ", ".join(shared)}


def _cells(name: str, row: Row, decimals: Iterable[int]) -> dict[str, Any]:
    p50, p99, longest = map(fixed, row.latencies_ms, decimals, strict=True)
    counts = {
        "acknowledged": row.acknowledged.total,
        "unknown": row.unknown,
        "refused": row.refused,
        "failed": row.errors.total(),
    }
    cells = {
        "name": name,
        "has_loss": row.has_loss,
        "lost": row.lost_text,
        "p50": p50,
        "p99": p99,
        "max": longest,
        "error": next((code for code, _ in row.errors.most_common(1)), ""),
    } | {column: f"{total:,}" if row.seconds else ABSENT for column, total in counts.items()}
    stall_ms = row.stall_s * MS_PER_S
    if stall_ms > (row.latencies_ms[-1] or 0):
        cells["max"] = f"\N{GREATER-THAN OR EQUAL TO} {fixed(stall_ms, 0)}"
    if (row.lost or 0) > row.acknowledged.total:  # also in the seconds that the row omits
        cells["acknowledged"] = row.lost_text
    return cells


def _shared(texts: Iterable[str]) -> list[str]:
    distinct = {*texts}
    return [*distinct] if len(distinct) == 1 and all(distinct) else []
