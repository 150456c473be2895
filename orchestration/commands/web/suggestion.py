"""The ``quorumeter sweep`` command that measures what was tried on the live page."""

import argparse
import shlex
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.commands.web.view import View
from orchestration.config.request import DEFAULT_DURATION_S, DEFAULT_TRIALS
from orchestration.load.contract.live import Offered
from orchestration.text import count, exact

S_PER_MINUTE = 60


class Suggestion(NamedTuple):
    command: str
    least_time: str


def as_typed(option: str, arguments: Sequence[str]) -> list[str]:
    """Return an option with the value that the user typed, or nothing if it was not passed.

    Parsed links cannot be turned back into an option, because a link may come from a file.
    """
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument(option, dest="value", nargs="?")
    value = parser.parse_known_args(arguments)[0].value
    return [] if value is None else [option, value]


@dataclass(frozen=True, slots=True)
class Sweep:
    """The options for a sweep of the page's cluster.

    Attributes:
        options: those that no click changes.
        delay_option: ``--delay`` as it was typed, if it was.
        first_delays: `View.delays` when the page started, which ``delay_option`` stands for.
    """

    options: Sequence[str] = ()
    delay_option: Sequence[str] = ()
    first_delays: str = ""

    def suggest(self, view: View, tried_ks: Collection[int], load: Offered) -> Suggestion:
        ks = sorted({view.k, *tried_ks}) if "k" in view.choices else []
        words = ["quorumeter", "sweep", *self.options]
        words += ["--k", ",".join(map(str, ks))] if ks else []
        words += self._delay_words(view)
        duration_s = DEFAULT_DURATION_S
        if load.rate_per_s:
            duration_s = max(1 + SAMPLES_NEEDED["p99"] // load.rate_per_s, duration_s)
            words += ["--rate", _plain(load.rate_per_s), "--duration", _plain(duration_s)]
        else:
            words += ["--users", str(load.users or 1)]
        total_s = int(max(len(ks), 1) * DEFAULT_TRIALS * duration_s)
        minutes = total_s // S_PER_MINUTE
        least_time = count(minutes, "minute") if minutes else count(total_s, "second")
        return Suggestion(shlex.join(words), least_time)

    def _delay_words(self, view: View) -> list[str]:
        is_attached = "--attach" in self.options
        model = ["--delay-model", "fifo"] if view.delay_model == "fifo" and not is_attached else []
        if self.delay_option and view.delays == self.first_delays:
            return [*self.delay_option, *model]
        if is_attached or not view.delays:
            return []
        delays, zones = view.delays, [card.zone for card in view.cards[1:]]
        if view.delays != self.first_delays and any(zones) and "," not in delays:
            # A button sets one range for all links, but the nodes stay in their zones.
            delays = ",".join(f"{zone}={delays}" if zone else delays for zone in zones)
        return ["--delay", delays, *model]


def _plain(number: float) -> str:
    return exact(number).replace(",", "")
