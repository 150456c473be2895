"""The content of a drill's ``summary.json``; docs/reference/run-files.md explains each field."""

from datetime import datetime
from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Result
from orchestration.commands.drill.records import Expectation, Round

SCHEMA: Final = 1
UNOBSERVED: Final = "unobserved"
"""Takes the place of a symptom for downtime in which no attempt failed or had to wait."""

DelayCause = Literal["logins", "open_connections"]
RequestState = Literal["working", "failing", "hanging", "unconfirmed", "unchecked", "ambiguous"]


class OutageResult(msgspec.Struct, kw_only=True):
    """``lost`` and ``committed`` are None until a check has covered the outage."""

    number: int
    started_at: datetime
    start_s: float
    end_s: float
    downtime_s: float
    is_over: bool
    old_server: str
    new_server: str
    split_brain_s: float
    seconds_by_symptom: dict[str, float] = {}
    lost: int | None = None
    lost_span_s: float = 0.0
    lost_span_at_most_s: float | None = 0.0
    unknown: int = 0
    committed: int | None = None
    is_unreplicated: bool = False
    k: int | None = None
    k_after: int | None = None


class Delay(msgspec.Struct, frozen=True):
    """How long one kind of client failed, including the outages in that time."""

    cause: DelayCause
    duration_s: float
    is_over: bool


class ReaderResult(msgspec.Struct, frozen=True, kw_only=True):
    """A percentile is None if too many writes never became visible."""

    writes: int
    stale: int
    p50_ms: float | None
    p99_ms: float | None
    never_visible: int
    on_leader: int
    errors: int


class RequestResult(msgspec.Struct, frozen=True, kw_only=True):
    """What the outages did to the application's requests of one kind or name."""

    name: str
    downtime_s: float
    is_recovered: bool
    errors: int
    errors_until_s: float | None
    slowest_s: float
    is_frequent: bool
    usual_errors: list[str]
    state: RequestState = "unconfirmed"
    downtime_at_least_s: float = 0.0
    downtime_at_most_s: float | None = None
    failing_share: float | None = None
    baseline_requests: int = 0
    relapses: int = 0
    streak: int = 0
    last_error: str = ""


class ApplicationResult(msgspec.Struct, frozen=True, kw_only=True):
    """The longest downtime of a locustfile's requests, and the interval in which it lies."""

    downtime_s: float
    is_recovered: bool
    errors: int
    downtime_at_least_s: float = 0.0
    downtime_at_most_s: float | None = None
    is_observed: bool = True
    is_settled: bool = True
    stopped_users: int = 0
    hanging: int = 0
    silence_s: float = 0.0
    ignored_errors: int = 0
    kinds: list[RequestResult] = []
    requests: list[RequestResult] = []
    succeeded: list[int] = []
    failed: list[int] = []

    def kinds_in(self, *states: RequestState) -> list[RequestResult]:
        return [kind for kind in self.kinds if kind.state in states]

    @property
    def is_broken(self) -> bool:
        """Whether requests were seen to fail or hang at the end."""
        return bool(self.kinds_in("failing", "hanging"))


class RequirementResult(msgspec.Struct, frozen=True, kw_only=True):
    text: str
    quantity: str
    value: float | None = None
    is_lower_bound: bool = False
    at_least: float | None = None
    at_most: float | None = None
    result: Result = "unknown"


class Timeline(msgspec.Struct, frozen=True, kw_only=True):
    """Numbers of writes, for each step of time."""

    step_s: float
    acknowledged: list[int]
    lost: list[int]
    failed: list[int]


class DrillSummary(msgspec.Struct, kw_only=True):
    """``lost`` counts what the last check found, and is provisional unless ``is_verified``."""

    schema: int = SCHEMA
    run: str
    sentence: str = ""
    verdict: Literal["valid", "violated", "unknown"] = "unknown"
    doubts: list[str] = []
    result: Result | None = None
    status: str
    engine: str
    version: str
    url: str
    expect: Expectation | None = None
    client_setting: str = ""
    duration_s: float
    paused_s: float
    longest_pause_s: float
    longest_gap_s: float = 0.0
    acknowledged: int = 0
    is_verified: bool
    is_check_misdirected: bool
    lost: int = 0
    reappeared: int = 0
    unknown: int = 0
    committed: int = 0
    outages: list[OutageResult]
    delays: list[Delay] = []
    skipped_hosts: list[str] = []
    failovers: int
    losing_failovers: int = 0
    losing_share_at_most: float | None = None
    errors: dict[str, int] = {}
    rounds: list[Round]
    reader: ReaderResult | None
    application: ApplicationResult | None = None
    requirements: list[RequirementResult] = []
    timeline: Timeline

    @property
    def has_fault(self) -> bool:
        """Whether there was something to measure: an outage, or a fault that need not cause one."""
        return bool(self.outages) or (self.expect == "no-failover" and self.acknowledged > 0)

    @property
    def unattributed(self) -> int:
        """The number of lost writes that no outage explains."""
        return self.lost - sum(outage.lost or 0 for outage in self.outages)
