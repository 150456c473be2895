"""The added latency that the advice shows for each write quorum; pure."""

from collections.abc import Mapping
from copy import replace
from typing import NamedTuple

from orchestration.decide.advise.observations.policy import option_with_same_cost
from orchestration.decide.advise.summary import Advice, Option
from orchestration.latency.results.configurations import (
    Configuration,
    Operation,
    latency_effect,
    valid_among,
)
from orchestration.latency.results.figure import UNRELIABLE, Figure, Origin


class Cost(NamedTuple):
    """The latency in ms that a k adds, and the resulting latency if that is valid."""

    added: Figure | None = None
    total: Figure | None = None
    is_noisy: bool = False
    is_overloaded: bool = False

    @property
    def mark(self) -> str:
        return self.added.mark if self.added else ""


def result_of(configuration: Configuration, request: str) -> Configuration | Operation | None:
    """Return the results of this request, or of all writes if it is empty."""
    return configuration.operations.get(request) if request else configuration


def latencies_of(configuration: Configuration | None, request: str) -> Mapping[str, Figure]:
    result = result_of(configuration, request) if configuration else None
    return result.shown_ms if result and not result.is_handful else {}


def is_cost_known(option: Option, advice: Advice) -> bool:
    if option.k == 0:
        return True
    same_cost = option_with_same_cost(option, advice)
    if same_cost is None:
        return False
    cost = main_cost(same_cost, advice)
    return cost.added is not None and cost.added.is_conclusive


def main_statistic(advice: Advice) -> str:
    return "mean" if advice.request else "p50"


def main_cost(option: Option, advice: Advice) -> Cost:
    """Return what a k adds to the request that slows most, because reads dilute an average."""
    return cost_of(option, main_statistic(advice), advice.request)


def cost_of(option: Option, statistic: str, request: str = "") -> Cost:
    if option.estimated:
        wait_ms = option.estimated.wait_ms.get(statistic)
        origin: Origin = "estimated" if option.k else "measured"
        return Cost() if wait_ms is None else Cost(Figure(wait_ms, origin=origin))
    result = result_of(option.latency, request) if option.latency and not option.hidden else None
    if result is None or result.is_handful or statistic not in result.shown_ms:
        return Cost()
    if option.k == 0:
        return Cost(Figure(0.0))
    if (added := result.added_ms.get(statistic)) is None:
        return Cost()
    # Waiting makes no write faster, so a lower latency is noise.
    if latency_effect(result, statistic) in {"noisy", "lower"}:
        return Cost(replace(added, mark=UNRELIABLE), is_noisy=True)
    is_overloaded = option.load is not None and option.load.kept_up == "no"
    return Cost(added, valid_among(result.shown_ms).get(statistic), is_overloaded=is_overloaded)
