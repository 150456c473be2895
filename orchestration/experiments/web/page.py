"""What the cluster's page shows, with all its sentences; pure."""

import shlex
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from orchestration.analysis.stats import NS_PER_MS, SAMPLES_NEEDED
from orchestration.analysis.wait import MS_PER_S, choose_wait
from orchestration.engines.registry import Engine
from orchestration.experiments.web.clusters import CUT_OFF, JOINING, UP, Card, View
from orchestration.load.contract.live import Offered, Second
from orchestration.load.contract.plan import NS_PER_S
from orchestration.load.contract.results import LatencyCounts
from orchestration.spec.request import DEFAULT_DURATION_S
from orchestration.text import count

GENTLE_RATE = "50"
RATES = ["0", "10", GENTLE_RATE, "200", "1000"]
SHOWN_S = 120
MOST_ROWS = MOST_MARKS = 40


def meaning(view: View, engine: Engine) -> tuple[str, str]:
    """Return what the cluster's state means for writes, and what follows or helps."""
    k, followers, answering = view.k, len(view.cards) - 1, len(view.answering)
    actions = {action for card in view.cards for action in card.actions}
    promote = engine.manual.next_leader
    if "lead" in actions:
        promote = "Press Lead on a follower to promote it, or bring the leader back."
    elif "replace" in actions:
        promote = "Press Replace on the old leader."
    if view.leader is None:
        return "No node leads: no write is acknowledged.", promote
    if view.leader.state == CUT_OFF:
        alone = "what it acknowledges now is lost if another node leads"
        return f"The leader is cut off: {'no write is acknowledged' if k else alone}.", promote
    if answering < k:
        effect = "no write is acknowledged" if engine.is_own else engine.manual.too_few
        verb = "answers" if answering == 1 else "answer"
        # Our own store can lower k only if at least half of the followers answer.
        may_lower = "k" in view.choices and (not engine.is_own or 2 * answering >= followers)
        return (
            f"Writes wait for {count(k, 'follower')}, and {answering} {verb}: {effect}.",
            f"Lower k to {answering}, or bring followers back."
            if may_lower
            else "Bring followers back.",
        )
    if k == 0:
        return "A write waits for no follower: it can be lost with the leader.", ""
    more = f" and {k - 1} more" if k > 1 else ""
    condition = "" if engine.keeps_acknowledged else ", if a node that has it leads next"
    spare = engine.tolerated_failures(followers, k) - (followers - answering)
    if spare < 0:
        return "Fewer than a majority of the nodes are up: writes stop.", "Bring followers back."
    hints = [f"New writes stall with the loss of {count(spare + 1, 'more follower')}."]
    if "quorum" in engine.promotes and answering < (needed := followers - k + 1):
        hints.append(f"A safe promotion would take {needed} followers that answer.")
    if (zone := view.leader.zone) and sum(card.zone == zone for card in view.answering) >= k:
        hints.append(f"But all copies of a write can be in zone {zone}, and be lost with it.")
    waits = f"A write waits for {k} of {count(followers, 'follower')}"
    return f"{waits}: it survives the loss of the leader{more}{condition}.", " ".join(hints)


def title_of(card: Card, view: View) -> str:
    """The first leader keeps the name "leader" when another node has taken over."""
    return "old leader" if card.name == "leader" and view.leader and not card.leads else card.name


def theory_ms(view: View, rate_per_s: float) -> float | None:
    """Return the median wait for the links of the followers that answer, if there is a model."""
    links = [card.link for card in view.answering if card.link]
    if not 0 < view.k <= len(links):
        return None
    spacing_ms = MS_PER_S / rate_per_s if rate_per_s else None
    model = choose_wait(links, view.k, view.delay_model, spacing_ms=spacing_ms)
    return None if isinstance(model, str) else round(model.percentiles_ms([50])[0], 2) or None


class Setting(NamedTuple):
    """The conditions of a row of "What you have tried"."""

    k: int
    delays: str
    load: str
    faults: str


@dataclass(slots=True)
class Tally:
    acknowledged: LatencyCounts = field(default_factory=LatencyCounts)
    unknown: int = 0
    refused: int = 0
    figures: Sequence[float | None] = ()

    def add(self, second: Second) -> None:
        self.acknowledged.add_all(LatencyCounts(second.acknowledged))
        self.unknown += second.unknown
        self.refused += second.refused
        total, (p50, p99) = self.acknowledged.total, _percentiles_ms(self.acknowledged)
        p50 = p50 if total >= SAMPLES_NEEDED["p50"] else None
        p99 = p99 if total >= SAMPLES_NEEDED["p99"] else None
        self.figures = total, self.unknown, self.refused, p50, p99


def _percentiles_ms(times: LatencyCounts) -> list[float | None]:
    """Return p50 and p99; none without a write, since 0 would look like the best."""
    return [round(ns / NS_PER_MS, 2) if ns else None for ns in times.percentiles_ns((50, 99))]


class Board:
    """Collects looks at the cluster and seconds of the load; times are seconds since the start.

    Args:
        options: those of ``quorumeter sweep`` for a cluster like this one.
    """

    def __init__(self, engine: Engine, options: Sequence[str]) -> None:
        self._engine, self._options = engine, options
        self.view, self.offered = View(), Offered()
        self._facts: list[str] = []
        self._changed_s = 0.0
        self._before: tuple[float, Second] | None = None
        self._seconds: deque[list[float | None]] = deque(maxlen=SHOWN_S)
        self._marks: deque[tuple[float, str]] = deque(maxlen=MOST_MARKS)
        self._tried: dict[Setting, Tally] = {}
        self._measured = Offered(float(GENTLE_RATE))

    @property
    def _setting(self) -> Setting:
        view, offered = self.view, self.offered
        load = count(offered.users, "client") if offered.users else f"{offered.rate_per_s:g}/s"
        faults = [f"{title_of(card, view)} {card.state}" for card in view.cards if card.state != UP]
        return Setting(
            view.k, view.delays, load, ", ".join(faults + ["no leader"] * (not view.leader))
        )

    def see(self, view: View, offered: Offered, at_s: float) -> None:
        """Mark what has changed, whether a click, a command or a failure has changed it."""
        if self._engine.quorum_is_of == "client" and offered.write_quorum is not None:
            view.k = offered.write_quorum
        before, self.view, self.offered = self._setting, view, offered
        facts = [f"k={view.k}", f"delays {view.delays}", f"load {self._setting.load}"]
        facts += map(_fact_of, view.cards)
        if (new := [fact for fact in facts if fact not in self._facts]) or before != self._setting:
            self._changed_s = at_s
            self._marks += [(round(at_s, 1), fact) for fact in new if self._seconds]
        self._facts = facts

    def add(self, second: Second, at_s: float) -> None:
        times = LatencyCounts(second.acknowledged)
        theory = theory_ms(self.view, self.offered.rate_per_s) if times.total else None
        outcomes = times.total, second.unknown, second.refused, second.waiting
        self._seconds.append([round(at_s, 1), *_percentiles_ms(times), theory, *outcomes])
        # A second counts only if all its writes began after the last change of the setting. Looks
        # see a change late, so a second is counted when the next one ends.
        before, self._before = self._before, (at_s - 1 - second.longest_ns / NS_PER_S, second)
        if before and before[0] >= self._changed_s:
            tally = self._tried[self._setting] = self._tried.pop(self._setting, Tally())
            tally.add(before[1])
            self._measured = self.offered
            if len(self._tried) > MOST_ROWS:
                del self._tried[next(iter(self._tried))]

    @property
    def choices(self) -> dict[str, list[str]]:
        return self.view.choices | {"load": RATES}

    def command(self) -> str:
        """Return the sweep of each k that was tried, with the present delays and load."""
        view, load, words = self.view, self._measured, ["quorumeter", "sweep", *self._options]
        if "k" in view.choices:
            words += ["--k", ",".join(map(str, sorted({view.k, *(one.k for one in self._tried)})))]
        if view.delays and "--attach" not in words:
            words += ["--delay", view.delays]
            words += ["--delay-model", "fifo"] * (view.delay_model == "fifo")
        if not load.rate_per_s:
            return shlex.join([*words, "--users", str(load.users or 1)])
        duration_s = max(1 + SAMPLES_NEEDED["p99"] // load.rate_per_s, DEFAULT_DURATION_S)
        return shlex.join(
            [*words, "--rate", f"{load.rate_per_s:g}", "--duration", f"{duration_s:g}"]
        )

    def state(self, at_s: float) -> dict[str, Any]:
        """Return all that ``cluster.js`` draws."""
        view, offered = self.view, self.offered
        sentence, hint = meaning(view, self._engine)
        is_idle = not (offered.rate_per_s or offered.users)
        return {
            "sentence": sentence,
            "hint": f"{hint} {'No writes are sent now: the load is off.' * is_idle}".strip(),
            "choices": self.choices,
            "chosen": {
                "k": str(view.k),
                "delays": view.delays,
                "load": self._setting.load.removesuffix("/s"),
            },
            "failover": view.failover,
            "cards": [replace(card, link=None) for card in view.cards],
            "titles": [title_of(card, view) for card in view.cards],
            "costs": view.costs,
            "answering": len(view.answering),
            "range": [max(at_s - SHOWN_S, 0), max(at_s, SHOWN_S / 4)],
            "seconds": [*self._seconds],
            "marks": [*self._marks],
            "tried": [
                [*setting, *tally.figures] for setting, tally in reversed(self._tried.items())
            ],
            "command": self.command(),
        }


def _fact_of(card: Card) -> str:
    if card.state in {UP, JOINING}:
        return f"{card.name} {'leads' if card.leads else UP}"
    return f"{card.name} {card.state}"
