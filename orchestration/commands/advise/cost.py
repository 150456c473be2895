"""The added latency that the advice shows for each write quorum; pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from orchestration.analysis.stats import Estimate
from orchestration.findings.configurations import latency_effect

if TYPE_CHECKING:
    from orchestration.commands.advise.summary import Advice, Option

NOISY, DISTORTED = "?", "*"


class Cost(NamedTuple):
    """The latency in ms that a k adds, the resulting latency, and a mark if they are doubtful."""

    added: Estimate | None = None
    total_ms: float | None = None
    mark: str = ""


def slowest_request(advice: Advice, engine: str) -> str:
    """Return the request that slows most at the chosen k, or else at any k; "" if none is named."""
    costs = (
        (operation.shown_cost_ms.value, name)
        for option in advice.options_of(engine)
        if option.latency and advice.chosen.get(engine) in {None, 0, option.k}
        for name, operation in option.latency.operations.items()
        if operation.shown_cost_ms
    )
    return max(costs, default=(0.0, ""))[1]


def main_cost(option: Option, advice: Advice) -> Cost:
    """Return what a k adds to the request that slows most, because reads dilute an average."""
    request = slowest_request(advice, option.engine)
    return cost_of(option, advice, "mean" if request else "p50", request)


def cost_of(option: Option, advice: Advice, statistic: str, request: str = "") -> Cost:
    if option.estimated:
        wait_ms = option.estimated.wait_ms.get(statistic)
        return Cost() if wait_ms is None else Cost(Estimate(wait_ms, None))
    baseline = next((other for other in advice.options_of(option.engine) if other.latency), option)
    result, base = (
        latency.operations.get(request) if latency and request else latency
        for latency in (option.latency, baseline.latency)
    )
    if not (result and base and statistic in result.shown_ms.keys() & base.shown_ms.keys()):
        return Cost()
    if result is base:
        return Cost(Estimate(0.0, None))
    added = result.cost_ms.estimate(statistic) if result.cost_ms else None
    if added is None or (statistic == "p99" and base.response_ms.p99 is None):
        difference_ms = result.shown_ms[statistic].value - base.shown_ms[statistic].value
        return Cost(Estimate(difference_ms, None), mark=DISTORTED)
    # Waiting makes no write faster, so a lower latency is noise.
    is_noisy = latency_effect(result, statistic) in {"noisy", "lower"}
    return Cost(added, getattr(result.response_ms, statistic), NOISY * is_noisy)
