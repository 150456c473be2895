"""Part ``generator``: the load generator's CPU time per request, and its scheduling lag.

The nodes and the load generator share this machine, as they do in a local sweep.
"""

import statistics
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from orchestration.analysis.stats import describe_ms
from orchestration.config.custom_workload import CustomWorkload
from orchestration.load.contract.plan import LoadPlan
from orchestration.text import fixed
from orchestration.workload.locust import LocustRun, run_locust
from tests.bench import plain_locust
from tests.bench.native import Target
from tests.bench.part import Bench, new_table
from tests.bench.store import run_store
from tests.bench.turns import US_PER_S, LoadResult
from tests.bench.workload import puts, write_requests
from tests.bench.wrk import run_wrk

USERS = 16
WARMUP_S = 2
TASK_RATE = 1_000
TASK_USERS = 100
PACED = f"Locust's FastHttpUser, paced to {TASK_RATE:,}/s"
SCHEDULED = f"The same file with --rate {TASK_RATE}"


class Cost(NamedTuple):
    """The result of one measurement. Only an open loop has a scheduling lag."""

    rate_per_s: float
    cpu_us: float
    lag_p99_ms: float | None = None


class Candidate(NamedTuple):
    """A client, which takes a URL, a directory and a duration, and its optional targets."""

    name: str
    run: Callable[[str, Path, int], Cost]
    max_cpu_us: float | None = None
    max_lag_ms: float | None = None


def measure_generator(bench: Bench) -> None:
    """Compare the load generator with plain Locust and wrk, and then run it next to six nodes."""
    single_node = [
        Candidate("Open loop at 3,000/s", partial(_load_generator, 3_000), 80),
        Candidate("Open loop at 8,000/s", partial(_load_generator, 8_000), 45, 1.0),
        Candidate(f"Closed loop, {USERS} users", partial(_load_generator, 0), 40),
        Candidate(f"Locust's FastHttpUser, {USERS} users", _plain_locust),
        Candidate(PACED, partial(_plain_locust, rate_per_s=TASK_RATE)),
        Candidate(SCHEDULED, _scheduled_tasks),
        Candidate(f"wrk, {USERS} connections", _wrk),
    ]
    cpu_us = _compare(bench, single_node, followers=0, write_quorum=0)
    ratio = cpu_us[SCHEDULED] / cpu_us[PACED]
    bench.print_maximum("Scheduled tasks, CPU per request beside Locust's", ratio, 1 / 0.8)
    six_nodes = [
        Candidate("Open loop at 1,000/s", partial(_load_generator, 1_000), max_lag_ms=1.5),
        Candidate("Open loop at 2,000/s", partial(_load_generator, 2_000), max_lag_ms=3.0),
    ]
    _compare(bench, six_nodes, followers=5, write_quorum=3)


def _compare(
    bench: Bench, candidates: Sequence[Candidate], *, followers: int, write_quorum: int
) -> dict[str, float]:
    """Print the results, and return the CPU time per request of each candidate."""
    costs: dict[Candidate, list[Cost]] = {candidate: [] for candidate in candidates}
    with (
        bench.fresh_folder() as folder,
        run_store(
            folder, followers=followers, write_quorum=write_quorum, is_durable=False
        ) as cluster,
    ):
        for _ in range(bench.rounds):
            for candidate in candidates:
                costs[candidate].append(candidate.run(cluster.leader_url, folder, bench.seconds))
    medians = {candidate: _median(rounds) for candidate, rounds in costs.items()}
    title = f"Writes to a leader with {followers or 'no'} followers, k={write_quorum}"
    table = new_table(title, "", "Writes/s", "CPU per request (µs)", "Scheduling lag p99 (ms)")
    for candidate, cost in medians.items():
        values = fixed(cost.rate_per_s, 0), fixed(cost.cpu_us, 0), fixed(cost.lag_p99_ms, 2)
        table.add_row(candidate.name, *values)
    bench.console.print(table)
    for (name, _, max_cpu_us, max_lag_ms), cost in medians.items():
        if max_cpu_us is not None:
            bench.print_maximum(f"{name}, CPU per request (µs)", cost.cpu_us, max_cpu_us, 0)
        if max_lag_ms is not None and cost.lag_p99_ms is not None:
            bench.print_maximum(f"{name}, scheduling lag p99 (ms)", cost.lag_p99_ms, max_lag_ms)
    return {candidate.name: cost.cpu_us for candidate, cost in medians.items()}


def _median(costs: Sequence[Cost]) -> Cost:
    lags_ms = [cost.lag_p99_ms for cost in costs if cost.lag_p99_ms is not None]
    return Cost(
        statistics.median(cost.rate_per_s for cost in costs),
        statistics.median(cost.cpu_us for cost in costs),
        statistics.median(lags_ms) if lags_ms else None,
    )


def _load_generator(rate_per_s: float, url: str, folder: Path, seconds: int) -> Cost:
    plan = LoadPlan(rate_per_s=rate_per_s, warmup_s=WARMUP_S, duration_s=seconds)
    result = run_locust(
        LocustRun(scenario="writes", url=url, folder=folder / "trial", plan=plan, users=USERS)
    )
    # Both the CPU share and the number of recorded requests include the warm-up.
    cpu_us = result.generator_cpu_share * (WARMUP_S + seconds) * US_PER_S / result.recorded
    if not rate_per_s:
        return Cost(result.ok_rate_per_s, cpu_us)
    lag_ms = describe_ms(result.operations["write"].histograms["send_delay"])
    return Cost(result.ok_rate_per_s, cpu_us, lag_ms["p99"])


def _scheduled_tasks(url: str, folder: Path, seconds: int) -> Cost:
    """The locustfile measures its own CPU time, exactly as it does in plain Locust."""
    plan = LoadPlan(rate_per_s=TASK_RATE, arrivals="poisson", warmup_s=WARMUP_S, duration_s=seconds)
    run_locust(
        LocustRun(
            scenario="custom",
            custom=CustomWorkload(kind="locust", path=str(plain_locust.HTTP_LOCUSTFILE)),
            url=url,
            folder=folder / "trial",
            plan=plan,
            users=TASK_USERS,
            environment=plain_locust.locustfile_variables(folder),
        )
    )
    return _cost_of(plain_locust.take_result(folder))


def _wrk(url: str, folder: Path, seconds: int) -> Cost:
    requests = write_requests(folder / "puts", puts())
    return _cost_of(run_wrk(url, requests, connections=USERS, duration_s=seconds))


def _plain_locust(url: str, folder: Path, seconds: int, rate_per_s: float = 0.0) -> Cost:
    users = TASK_USERS if rate_per_s else USERS
    target = Target(url, 0, "", folder, seconds)
    return _cost_of(plain_locust.fast_http_user(target, users, rate_per_s))


def _cost_of(result: LoadResult) -> Cost:
    return Cost(result.rate_per_s, result.cpu_us)
