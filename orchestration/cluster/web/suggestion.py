"""The ``quorumeter sweep`` command that measures what was tried on the live page."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from orchestration import shell
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.cluster.web.view import View
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.options import cluster_options, workload_options
from orchestration.config.request import DEFAULT_DURATION_S, DEFAULT_TRIALS
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.load.contract.live import Offered
from orchestration.load.contract.passwords import has_password
from orchestration.text import count

S_PER_MINUTE = 60


class Suggestion(NamedTuple):
    command: str
    least_time: str


def as_typed(option: str, arguments: Sequence[str]) -> list[str]:
    """Return an option with the value that the user typed, or nothing if it was not passed.

    Parsed links cannot be turned back into an option, because a link may come from a file.
    """
    return shell.to_words({option: shell.value_of(arguments, option)})


def sweep_options(spec: ClusterSpec, ack: str, password_file: Path | None) -> list[str]:
    """Return the options that describe a cluster, except those that clicks can change.

    Args:
        ack: the level that the running nodes have.
    """
    options = cluster_options(spec, find(spec.engine), [ack])
    return shell.to_words(options | {"--password-file": password_file if spec.attached else None})


def custom_options(custom: CustomWorkload | None, init_file: Path | None) -> list[str]:
    """Return the options that describe the user's locustfile.

    Viewers see them, so a host with a password is not shown.
    """
    if custom is None:
        return []
    path = Path(custom.path)
    folder = Path.cwd()
    options = workload_options(custom) | {
        "-f": str(path.relative_to(folder) if path.is_relative_to(folder) else path),
        "--host": "URL" if has_password(custom.host) else custom.host,
        "--init": init_file,
    }
    return shell.to_words(options)


@dataclass(frozen=True, slots=True)
class Sweep:
    """The options for a sweep of the page's cluster.

    Attributes:
        options: those that no click changes.
        delay_option: ``--delay`` as it was typed, if it was.
        first_delays: `View.delays` when the page started, which ``delay_option`` stands for.
        default_delay_model: the engine's, which needs no option.
    """

    options: Sequence[str] = ()
    delay_option: Sequence[str] = ()
    first_delays: str = ""
    default_delay_model: str = "independent"

    def suggest(self, view: View, tried_ks: Collection[int], load: Offered) -> Suggestion:
        ks = sorted({view.k, *tried_ks}) if "k" in view.choices else []
        words = ["quorumeter", "sweep", *self.options]
        words += ["--k", ",".join(map(str, ks))] if ks else []
        words += self._delay_words(view)
        duration_s = DEFAULT_DURATION_S
        if load.rate_per_s:
            duration_s = max(1 + SAMPLES_NEEDED["p99"] // load.rate_per_s, duration_s)
            words += shell.to_words({"--rate": load.rate_per_s, "--duration": duration_s})
        else:
            words += ["--users", str(load.users or 1)]
        total_s = int(max(len(ks), 1) * DEFAULT_TRIALS * duration_s)
        minutes = total_s // S_PER_MINUTE
        least_time = count(minutes, "minute") if minutes else count(total_s, "second")
        return Suggestion(shell.join(words), least_time)

    def _delay_words(self, view: View) -> list[str]:
        is_attached = "--attach" in self.options
        is_default = is_attached or not view.delays or view.delay_model == self.default_delay_model
        model = [] if is_default else ["--delay-model", view.delay_model]
        if self.delay_option and view.delays == self.first_delays:
            return [*self.delay_option, *model]
        if is_attached or not view.delays:
            return []
        delays = view.delays
        zones = [card.zone for card in view.cards[1:]]
        if view.delays != self.first_delays and any(zones) and "," not in delays:
            # A button sets one range for all links, but the nodes stay in their zones.
            delays = ",".join(f"{zone}={delays}" if zone else delays for zone in zones)
        return ["--delay", delays, *model]
