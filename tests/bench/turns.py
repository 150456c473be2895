"""Measures several candidates alternately under the same load, and reports the medians."""

import statistics
import time
from collections.abc import Callable, Mapping
from copy import replace
from dataclasses import dataclass

import psutil
from rich.table import Table

from orchestration.text import fixed
from tests.bench.part import new_table

# The machine counts as idle if it uses at most this fraction of its CPU capacity.
REST_SHARE = 0.1
REST_WINDOW_S = 0.3
# A shared machine may never become idle, so the measurement starts after this time regardless.
LONGEST_REST_S = 20
US_PER_S = 1_000_000


@dataclass(frozen=True, slots=True)
class LoadResult:
    """The result of one measurement.

    Attributes:
        succeeded: The number of successful requests.
        failed: The number of error responses, socket errors and timeouts.
        rate_per_s: Successful requests per second.
        p50_ms: The median latency.
        p99_ms: The 99th percentile of the latency.
        cpu_share: The fraction of one core that the client used. Near 1, the client was the limit.
    """

    succeeded: int
    failed: int
    rate_per_s: float
    p50_ms: float
    p99_ms: float
    cpu_share: float

    @property
    def cpu_us(self) -> float:
        """The client's CPU time per successful request."""
        return self.cpu_share / self.rate_per_s * US_PER_S

    def in_operations(self, per_request: int) -> LoadResult:
        """Return the same result with each request counted as several operations."""
        return replace(
            self,
            succeeded=self.succeeded * per_request,
            failed=self.failed * per_request,
            rate_per_s=self.rate_per_s * per_request,
        )


Results = dict[str, list[LoadResult]]


def take_turns(candidates: Mapping[str, Callable[[], LoadResult]], rounds: int) -> Results:
    """Run the candidates alternately, so that a temporary disturbance affects all of them."""
    results: Results = {name: [] for name in candidates}
    for _ in range(rounds):
        for name, run in candidates.items():
            _rest()
            results[name].append(run())
    return results


def _rest() -> None:
    """Wait for the previous candidate to finish its background work, such as checkpoints."""
    until_s = time.monotonic() + LONGEST_REST_S
    while psutil.cpu_percent(REST_WINDOW_S) > 100 * REST_SHARE and time.monotonic() < until_s:
        pass


def median_rate_per_s(runs: list[LoadResult]) -> float:
    return statistics.median(run.rate_per_s for run in runs)


def median_p50_ms(runs: list[LoadResult]) -> float:
    return statistics.median(run.p50_ms for run in runs)


def count_successes(*results: Results, name: str) -> int:
    """Return the number of successful requests in all measurements of one candidate."""
    return sum(run.succeeded for result in results for run in result[name])


def turns_table(title: str, unit: str, results: Results) -> Table:
    """Return one row per candidate, with its medians, throughput range and total failures."""
    columns = (f"{unit.capitalize()}/s", "Range", "p50 (ms)", "p99 (ms)", "Failed", "Client CPU")
    table = new_table(title, "", *columns)
    for name, runs in results.items():
        rates = [run.rate_per_s for run in runs]
        failed = sum(run.failed for run in runs)
        # wrk reports a latency of 0 if it received no response at all.
        timed = [run for run in runs if run.succeeded]
        table.add_row(
            name,
            f"{median_rate_per_s(runs):,.0f}",
            f"{min(rates):,.0f} to {max(rates):,.0f}",
            fixed(median_p50_ms(timed) if timed else None, 3),
            fixed(statistics.median(run.p99_ms for run in timed) if timed else None, 3),
            f"[red]{failed:,}[/]" if failed else "0",
            f"{statistics.median(run.cpu_share for run in runs):.0%}",
        )
    return table
