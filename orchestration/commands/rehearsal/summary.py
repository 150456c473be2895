"""The content of a rehearsal's ``summary.json``; docs/reference/run-files.md explains it."""

from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Result
from orchestration.commands.drill.summary import ApplicationResult, DrillSummary, RequirementResult
from orchestration.commands.rehearsal.records import CheckedWrites, Connections
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.rehearsal import Fault

SCHEMA: Final = 1

Outcome = Literal["recovered", "not-recovered", "exited", "inconclusive", "not-tested"]
Reads = Literal["stopped", "continued", "unknown"]
Diagnosis = Literal[
    "exited",
    "stayed-read-only",
    "stayed-on-dead-host",
    "left-late",
    "no-reconnect",
    "reads-stopped",
    "other",
]


class FaultResult(msgspec.Struct, frozen=True, kw_only=True):
    """``reads`` is None unless commits were blocked on a running leader.

    Attributes:
        waited_s: for how long the application was watched after the outage.
        unproven_writes: how many were acknowledged while the database could not commit, and were
            not looked up in it.
        exempt_writes: how many more of those the locustfile accepted with ``catch_response``.
    """

    fault: Fault
    outcome: Outcome
    downtime_s: float | None = None
    app_downtime_s: float | None = None
    reads: Reads | None = None
    reads_stopped_after_s: float | None = None
    lost: int = 0
    app_exit_code: int | None = None
    app_lost: int | None = None
    app_duplicates: int | None = None
    writes: list[CheckedWrites] = []
    waited_s: float | None = None
    exited_processes: list[str] = []
    rejected_writes: int = 0
    has_stopped_listening: bool = False
    canceled_commits: int = 0
    unproven_writes: int = 0
    exempt_writes: int = 0
    doubts: list[str] = []
    connections: Connections | None = None
    diagnosis: Diagnosis | None = None
    requirements: list[RequirementResult] = []
    drill: DrillSummary | None = None

    @property
    def has_failed(self) -> bool:
        return self.outcome in {"not-recovered", "exited"}

    @property
    def is_undecided(self) -> bool:
        return self.outcome in {"inconclusive", "not-tested"}

    @property
    def has_unexpected_loss(self) -> bool:
        return self.drill is not None and self.drill.verdict == "violated"

    @property
    def is_still_rejected(self) -> bool:
        """A single rejected write may be the one after which a pool closed its last connection."""
        return self.rejected_writes > 1 and bool(self.connections and self.connections.stranded)

    @property
    def has_wrong_writes(self) -> bool:
        return bool(self.app_lost or self.app_duplicates)

    def is_unpermitted(self, quantity: Literal["app_lost", "app_duplicates"]) -> bool:
        """Whether the application has such writes, and no requirement permits so many."""
        number = self.app_lost if quantity == "app_lost" else self.app_duplicates
        results = [test.result for test in self.requirements if test.quantity == quantity]
        return bool(number) and (not results or "breached" in results)

    @property
    def has_unexpected_writes(self) -> bool:
        return self.is_unpermitted("app_lost") or self.is_unpermitted("app_duplicates")

    @property
    def application(self) -> ApplicationResult | None:
        return self.drill.application if self.drill else None


class RehearsalSummary(msgspec.Struct, frozen=True, kw_only=True):
    schema: int = SCHEMA
    run: str
    sentence: str
    verdict: Literal["valid", "violated", "breached", "unknown"]
    result: Result | None
    status: str
    engine: str
    followers: int
    k: int
    app: str
    workload: CustomWorkload
    users: int
    fault_s: float
    faults: list[FaultResult]

    def of(self, fault: Fault) -> FaultResult | None:
        return next((result for result in self.faults if result.fault == fault), None)
