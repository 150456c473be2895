"""Ranks the requests of a user's workload by how much k slows them. Pure."""

import math
from collections.abc import Sequence

from orchestration.latency.results.configurations import Configuration, latency_effect
from orchestration.latency.results.figure import TOO_LOW


def names_by_cost(configurations: Sequence[Configuration], main: Configuration | None) -> list[str]:
    """Return all request names by what the main k adds to them, significant increases first."""
    operations = main.operations if main else {}
    is_queued = main is not None and main.status == "saturated" and main.has_unqueued_latencies

    def added_ms(name: str) -> tuple[bool, float]:
        if name not in operations or (added := operations[name].shown_cost_ms) is None:
            return False, -math.inf
        # A request must not drop out of sight because it also fails.
        is_real = latency_effect(operations[name], "mean") == "higher" or added.mark == TOO_LOW
        if is_queued and operations[name].unqueued_cost_ms is None:
            return False, 0.0  # its time in the queue cannot be compared with the others' cost
        return is_real, operations[name].slowdown_ms or 0.0

    names = sorted({name for configuration in configurations for name in configuration.operations})
    return sorted(names, key=added_ms, reverse=True)


def slowest_request(configurations: Sequence[Configuration], main: Configuration | None) -> str:
    """Return the request that a report is about; "" if none has a cost.

    That is the first at a k that fell behind, or else at the main k, or else at any other.
    """
    behind = [
        each for answer in ("no", "doubtful") for each in configurations if each.kept_up == answer
    ]
    for configuration in filter(None, (*behind, main, *configurations)):
        for name in names_by_cost([configuration], configuration):
            request = configuration.operations[name]
            if request.shown_cost_ms is not None and not request.is_handful:
                return name
    return ""
