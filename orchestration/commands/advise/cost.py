"""The added latency that the advice shows for each write quorum; pure."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from orchestration.analysis.stats import Estimate
from orchestration.commands.advise.policy import option_with_same_cost
from orchestration.findings.configurations import latency_effect

if TYPE_CHECKING:
    from collections.abc import Iterable

    from orchestration.commands.advise.summary import Advice, Option
    from orchestration.findings.configurations import Configuration

NOISY, DISTORTED = "?", "*"


class Cost(NamedTuple):
    """The latency in ms that a k adds, the resulting latency, and a mark if they are doubtful."""

    added: Estimate | None = None
    total_ms: float | None = None
    mark: str = ""


def slowest_request(configurations: Iterable[Configuration]) -> str:
    """Return the request that slows most over all k; "" if the workload names none."""
    added_ms: dict[str, float] = defaultdict(float)
    for configuration in configurations:
        for name, operation in configuration.operations.items():
            if operation.shown_cost_ms:
                added_ms[name] += operation.shown_cost_ms.value
    return max(added_ms, key=lambda name: added_ms[name], default="")


def is_cost_known(option: Option, advice: Advice) -> bool:
    if option.k == 0:
        return True
    same_cost = option_with_same_cost(option, advice)
    if same_cost is None or same_cost.added_ms is None:
        return False
    cost = main_cost(same_cost, advice)
    return cost.added is not None and not cost.mark


def main_cost(option: Option, advice: Advice) -> Cost:
    """Return what a k adds to the request that slows most, because reads dilute an average."""
    request = advice.requests.get(option.engine, "")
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
        return Cost() if option.k else Cost(Estimate(0.0, None))
    added = result.cost_ms.estimate(statistic) if result.cost_ms else None
    if added is None or (statistic == "p99" and base.response_ms.p99 is None):
        difference_ms = result.shown_ms[statistic].value - base.shown_ms[statistic].value
        return Cost(Estimate(difference_ms, None), mark=DISTORTED)
    # Waiting makes no write faster, so a lower latency is noise.
    is_noisy = latency_effect(result, statistic) in {"noisy", "lower"}
    return Cost(added, getattr(result.response_ms, statistic), NOISY if is_noisy else "")
