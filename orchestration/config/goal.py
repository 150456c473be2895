"""The SLO and the search settings of a saturation run, as stored in its manifest."""

from __future__ import annotations

import math
import random
from typing import TYPE_CHECKING, Final

import msgspec

from orchestration.analysis.search import Search
from orchestration.analysis.stats import FIGURES, SAMPLES_NEEDED
from orchestration.config import limits
from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.config.thresholds import (
    Threshold,
    parse_threshold,
)
from orchestration.errors import UsageError
from orchestration.text import count, exact, series

if TYPE_CHECKING:
    from collections.abc import Callable

    from orchestration.config.scenario import Scenario
    from orchestration.load.contract.plan import Arrivals

OBJECTIVE_NAME: Final = "--slo"
# Up to 1% of requests may fail, and a trial must still have enough samples for its percentile.
SAMPLES_TO_SPARE: Final = 1.05
# A mixed workload draws its operations at random, so a trial may have fewer writes than on average.
# Even this many standard deviations fewer must be enough for the percentile.
SPARE_DEVIATIONS: Final = 3
# The default of --start: nearly every store sustains this rate, and a trial at it shows what a
# request costs.
FIRST_RATE_PER_S: Final = 1_000.0
# A trial of the search lasts half as long as a confirming trial, where that is enough.
SEARCH_SHARE: Final = 0.5


class Goal(msgspec.Struct, frozen=True):
    """A latency SLO, and the search for the highest rate that meets it.

    Attributes:
        objective: such as "p99 < 50ms".
        search: the rates that may be tried, and how.
        quorums: every k, in the order in which they are searched.
    """

    objective: str
    search: Search
    quorums: tuple[int, ...]

    @property
    def threshold(self) -> Threshold:
        return parse_threshold(self.objective, "The run's SLO")

    def search_duration_s(self, scenario: Scenario, rate_per_s: float) -> float:
        """Return the measured window of a search trial. Confirming trials last the full duration.

        The window is long enough to collect the percentile's samples, and to reveal an overload as
        small as the precision. At 5%, the queue grows by 50 ms per second until it exceeds the SLO.
        """
        full_s = scenario.duration_s or 0.0
        if self.threshold.request:
            return full_s  # its fraction of all requests is not known
        sampled_s = full_s * self.search.lowest_rate_per_s / rate_per_s
        shown_s = self.threshold.limit / 1_000 / self.search.precision - scenario.warmup_s
        needed_s = max(SEARCH_SHARE * full_s, sampled_s, shown_s)
        return min(full_s, math.ceil(10 * needed_s) / 10)


def make_goal(
    scenario: Scenario,
    objective: str,
    *,
    precision: float,
    confirm: int,
    start_per_s: float | None = None,
    say: Callable[[str], None] = lambda _: None,
) -> Goal:
    """Return the goal of a saturation run.

    Args:
        scenario: its seed decides the order of k.
        precision: the largest ratio between adjacent rates, minus 1.
        confirm: the number of additional trials at the final rate.
        start_per_s: the first rate; raised if it gives too few requests for the percentile.
        say: receives a message if the first rate was raised.

    Raises:
        UsageError: the objective is not about response times, or no rate gives enough samples.
    """
    threshold = _check(parse_threshold(objective, OBJECTIVE_NAME), objective)
    if threshold.request and scenario.headline != ALL_REQUESTS:
        raise UsageError(
            f"{OBJECTIVE_NAME} was given {objective!r}, but only the requests of your own workload "
            "have names. Remove the 'of' clause, or pass --locustfile or --pgbench."
        )
    duration_s = scenario.duration_s or 0.0
    needed = SAMPLES_NEEDED.get(threshold.quantity, 1)
    operation = scenario.headline
    share = scenario.shares[operation]
    requests = requests_needed(SAMPLES_TO_SPARE * needed, share, scenario.arrivals)
    lowest_per_s = max(limits.RATE.low, requests / duration_s)
    # Rounded up to 0.1/s, so that the rate in the sentence below is high enough.
    enough_per_s = math.ceil(round(10 * lowest_per_s, 6)) / 10
    start_per_s = start_per_s or max(FIRST_RATE_PER_S, enough_per_s)
    first_per_s = min(max(start_per_s, enough_per_s), limits.RATE.high)
    if start_per_s != first_per_s:
        samples = count(
            needed, "request" if operation == ALL_REQUESTS else operation.replace("_", "-")
        )
        why = f"{threshold.quantity} requires {samples} per trial of {exact(duration_s)} s"
        if share < 1:
            why += f", and only {exact(round(100 * share, 3))}% of the requests are of that type"
        if first_per_s < lowest_per_s:
            raise UsageError(f"The trials are too short: measuring {why}. Increase --duration.")
        say(
            f"--start {exact(start_per_s)}/s is too low, so the search begins at "
            f"{first_per_s:,.1f}/s. Measuring {why}."
        )
    order = list(scenario.quorums)
    random.Random(scenario.seed).shuffle(order)  # noqa: S311 - reproducible order, no secret
    search = Search(
        precision=precision,
        confirm=confirm,
        first_rate_per_s=first_per_s,
        lowest_rate_per_s=lowest_per_s,
        highest_rate_per_s=limits.RATE.high,
    )
    return Goal(threshold.text, search, tuple(order))


def requests_needed(needed: float, share: float, arrivals: Arrivals = "constant") -> float:
    """Return how many requests almost always yield `needed` samples of one operation.

    The result is x / share, where x - SPARE_DEVIATIONS * sqrt(x * (1 - share)) = needed (binomial
    distribution). With Poisson arrivals, the variance is x.
    """
    margin = SPARE_DEVIATIONS * math.sqrt(1 if arrivals == "poisson" else 1 - share)
    root = (margin + math.sqrt(margin**2 + 4 * needed)) / 2
    return root**2 / share


def _check(threshold: Threshold, text: str) -> Threshold:
    if not threshold.is_response_time or not threshold.is_upper_bound:
        raise UsageError(
            f"{OBJECTIVE_NAME} was given {text!r}, but it must be an upper bound on latency, such "
            "as 'p99 < 200ms'."
        )
    if threshold.operation or threshold.quantity not in FIGURES:
        raise UsageError(
            f"{OBJECTIVE_NAME} was given {text!r}, but it supports only {series(FIGURES)}, and no "
            "'of' clause except for a request's name in quotes. Example: 'p99 < 200ms'."
        )
    if threshold.quorums is not None:
        raise UsageError(
            f"{OBJECTIVE_NAME} was given {text!r}, but the SLO applies to every k. Remove the 'at' "
            "clause, and choose the write quorums with --k."
        )
    return threshold
