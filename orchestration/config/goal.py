"""The SLO and the search settings of a saturation run, as stored in its manifest."""

import math
import random
from collections.abc import Callable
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
from orchestration.load.contract.plan import Arrivals
from orchestration.text import count, exact, series

if TYPE_CHECKING:
    from orchestration.config.scenario import Scenario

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
DEFAULT_OBJECTIVE: Final = "p99 < 200ms"
# An application may be overloaded at a small fraction of that rate, where p99 would take minutes.
FIRST_TASKS_PER_S: Final = 10.0
LOWEST_OWN_RATE_PER_S: Final = 1.0
APPLICATION_OBJECTIVE: Final = "p95 < 1s"
# Random arrivals vary the load of a short trial, and its queue has no time to settle. So the
# trials of a user's own workload grow to these numbers of arrivals, within these times.
SEARCH_ARRIVALS: Final = 100
LONGEST_SEARCH_S: Final = 10.0
CONFIRM_ARRIVALS: Final = 400
LONGEST_TRIAL_S: Final = 60.0
# In a trial of this many times the SLO's limit, an overload of 10% breaches it.
CONFIRM_PER_LIMIT: Final = 20


class Goal(msgspec.Struct, frozen=True, omit_defaults=True):
    """A latency SLO, and the search for the highest rate that meets it.

    Attributes:
        objective: such as "p99 < 50ms".
        search: the rates that may be tried, and how.
        quorums: every k, in the order in which they are searched.
        arrivals: how many a trial needs for the SLO's statistic, if trials may be lengthened to
            get them; otherwise 0.
    """

    objective: str
    search: Search
    quorums: tuple[int, ...]
    arrivals: float = 0.0

    @property
    def threshold(self) -> Threshold:
        return parse_threshold(self.objective, "The run's SLO")

    def search_duration_s(self, scenario: Scenario, rate_per_s: float) -> float:
        """Return the measured window of a search trial.

        The window is long enough to collect the percentile's samples, and to reveal an overload as
        small as the precision. At 5%, the queue grows by 50 ms per second until it exceeds the SLO.
        """
        full_s = scenario.duration_s or 0.0
        shown_s = self.threshold.limit / 1_000 / self.search.precision - scenario.warmup_s
        short_s = min(full_s, max(SEARCH_SHARE * full_s, shown_s))
        if self.arrivals:
            steady_s = min(SEARCH_ARRIVALS / rate_per_s, LONGEST_SEARCH_S)
            return _rounded_up(max(short_s, steady_s, self.arrivals / rate_per_s))
        if self.threshold.request:
            return full_s  # its fraction of all requests is not known
        sampled_s = full_s * self.search.lowest_rate_per_s / rate_per_s
        return min(full_s, _rounded_up(max(short_s, sampled_s)))

    def confirm_duration_s(self, scenario: Scenario, rate_per_s: float) -> float:
        """Return the measured window of a confirming trial."""
        full_s = scenario.duration_s or 0.0
        if not self.arrivals:
            return full_s
        settled_s = CONFIRM_PER_LIMIT * self.threshold.limit / 1_000
        steady_s = min(max(CONFIRM_ARRIVALS / rate_per_s, settled_s), LONGEST_TRIAL_S)
        return _rounded_up(max(full_s, steady_s, self.arrivals / rate_per_s))


def _rounded_up(duration_s: float) -> float:
    return math.ceil(10 * duration_s) / 10


def make_goal(
    scenario: Scenario,
    objective: str | None,
    *,
    precision: float,
    confirm: int,
    start_per_s: float | None = None,
    may_lengthen: bool = False,
    samples_per_arrival: float = 1.0,
    say: Callable[[str], None] = lambda _: None,
) -> Goal:
    """Return the goal of a saturation run.

    Args:
        scenario: its seed decides the order of k.
        precision: the largest ratio between adjacent rates, minus 1.
        confirm: the number of additional trials at the final rate.
        start_per_s: the first rate; raised if it gives too few requests for the percentile.
        may_lengthen: whether trials may be longer than the scenario's at low rates.
        samples_per_arrival: how many of the SLO's requests a task of an ordinary locustfile sends.
        say: receives a message if the first rate was raised.

    Raises:
        UsageError: the objective is not about response times, or no rate gives enough samples.
    """
    if objective is None:
        objective = APPLICATION_OBJECTIVE if scenario.has_plain_users else DEFAULT_OBJECTIVE
    threshold = _check(parse_threshold(objective, OBJECTIVE_NAME), objective)
    if threshold.request and scenario.headline != ALL_REQUESTS:
        raise UsageError(
            f"{OBJECTIVE_NAME} was given {objective!r}, but only the requests of your own workload "
            "have names. Remove the 'of' clause, or pass --locustfile or --pgbench."
        )
    duration_s = max(scenario.duration_s or 0.0, LONGEST_TRIAL_S if may_lengthen else 0.0)
    needed = SAMPLES_NEEDED.get(threshold.quantity, 1)
    operation = scenario.headline
    share = scenario.shares[operation] * min(samples_per_arrival, 1.0)
    requests = requests_needed(SAMPLES_TO_SPARE * needed, share, scenario.arrivals)
    least_per_s = min(LOWEST_OWN_RATE_PER_S, start_per_s or math.inf) if may_lengthen else 0.0
    lowest_per_s = max(limits.RATE.low, least_per_s, requests / duration_s)
    # Rounded up to 0.1/s, so that the rate in the sentence below is high enough.
    enough_per_s = math.ceil(round(10 * lowest_per_s, 6)) / 10
    usual_per_s = FIRST_TASKS_PER_S if scenario.has_plain_users else FIRST_RATE_PER_S
    start_per_s = start_per_s or max(usual_per_s, enough_per_s)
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
    if scenario.has_plain_users:
        # Each search jumps to the result of the one before, which must not be far above its own.
        order.sort(reverse=True)
    search = Search(
        precision=precision,
        confirm=confirm,
        first_rate_per_s=first_per_s,
        lowest_rate_per_s=lowest_per_s,
        highest_rate_per_s=limits.RATE.high,
    )
    return Goal(threshold.text, search, tuple(order), requests if may_lengthen else 0.0)


def requests_needed(needed: float, share: float, arrivals: Arrivals = "constant") -> float:
    """Return how many requests almost always yield `needed` samples of one operation.

    The result is x / share, where x - SPARE_DEVIATIONS * sqrt(x * (1 - share)) = needed (binomial
    distribution). With Poisson arrivals, the variance is x.
    """
    margin = SPARE_DEVIATIONS * math.sqrt(1 if arrivals == "poisson" else 1 - share)
    root = (margin + math.sqrt(margin**2 + 4 * needed)) / 2
    return root**2 / share


def is_objective(threshold: Threshold) -> bool:
    """Whether a search can use this limit as its SLO."""
    try:
        _check(threshold, threshold.text)
    except UsageError:
        return False
    return True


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
