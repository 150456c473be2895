"""What is known of a trial when its status is decided. Pure."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestration.analysis.stats import least_share
from orchestration.engines.interface.replica_check import ParityStatus
from orchestration.latency.records.run import MachineUse, TrialLatency
from orchestration.load.contract.tasks import Tasks

# Percentiles cover only the requests that succeeded. With more than 1% of errors, the requests that
# failed are the ones that a p99 is about.
ERROR_SHARE: Final = 0.01


class Backlog(NamedTuple):
    """The open requests of some names at both ends of the measured period.

    Attributes:
        requests: how many of them were due in that period.
        unloaded: how many would be open on average if none had to wait for another.
    """

    at_start: int
    at_end: int
    requests: int
    unloaded: float = 0.0

    @property
    def growth(self) -> int:
        return self.at_end - self.at_start

    @property
    def deviation(self) -> float:
        """The standard deviation of the growth if the load is steady."""
        return math.sqrt(self.at_start + self.at_end)


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What is known of a trial; counts are of requests due after the warm-up.

    Most fields are those of its `TrialResult` and `Observations`. Latencies are of one operation,
    the headline.

    Attributes:
        samples: successes of all operations.
        headline_ok: successes of the headline operation.
        receive_delay_ms: how late the generator read answers; both other latencies include it.
        usually_open: how many requests would be in flight on average, by Little's law.
        needed_connections: the same if no request had to wait for another.
        k: how many followers the headline operation waits for.
        link_wait_ms: how long it waits for them on average if only the links take time.
        sent: the most writes that the store can have counted; None if there may be other clients.
        lacks_followers: whether a follower was behind or unreachable. The acknowledged writes still
            had their quorum, so their latency is valid.
        is_custom: whether the workload is the user's own, whose requests may commit any number of
            times, or wait for each other's locks.
        has_think_time: whether its users may pause between requests by design.
        is_pgbench: whether the load is from pgbench, whose only failures are conflicts.
        stalled: how many requests were due during the longest stall.
        backlogs: only with ``tasks``.
        warmup_s, measured_s: the length of both periods.
    """

    offered: int
    completed: int
    dropped: int
    samples: int
    headline_ok: int
    response_ms: TrialLatency
    service_ms: TrialLatency
    receive_delay_ms: TrialLatency
    generator_cpu_share: float
    pause_ms: float | None
    open_at_start: int
    open_at_end: int
    usually_open: float
    k: int
    link_wait_ms: float
    machine: MachineUse
    written: int
    sent: int | None
    stored: int | None
    has_ended_early: bool
    parity: ParityStatus
    lacks_followers: bool = False
    unconfirmed: int = 0
    queued: int = 0
    connections: int = 0
    needed_connections: float = 0.0
    send_delay_ms: TrialLatency = TrialLatency()  # noqa: RUF009 - it is frozen
    is_custom: bool = False
    has_think_time: bool = False
    is_pgbench: bool = False
    stalled: float = 0.0
    tasks: Tasks | None = None
    start_errors: Mapping[str, Mapping[str, int]] | None = None
    backlogs: Sequence[Backlog] = ()
    warmup_s: float = 0.0
    measured_s: float = 1.0
    permitted_errors: float = 0.0


def has_many_errors(failed: int, samples: int, permitted: float = 0.0) -> bool:
    """Whether the error rate exceeds `error_limit` with statistical significance."""
    return least_share(failed, failed + samples) > error_limit(permitted)


def error_limit(permitted: float) -> float:
    """Return the share of a valid trial's requests that may fail. A threshold can raise it."""
    return max(ERROR_SHARE, permitted)
