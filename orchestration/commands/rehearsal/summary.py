"""The content of a rehearsal's ``summary.json``; docs/reference/run-files.md explains it."""

from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Result
from orchestration.commands.drill.summary import ApplicationResult, DrillSummary, RequirementResult
from orchestration.commands.rehearsal.records import Connections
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
    """``reads`` is None unless commits were blocked on a running leader."""

    fault: Fault
    outcome: Outcome
    downtime_s: float | None = None
    app_downtime_s: float | None = None
    reads: Reads | None = None
    reads_stopped_after_s: float | None = None
    lost: int = 0
    app_exit_code: int | None = None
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
