"""The content of a rehearsal's ``summary.json``; docs/reference/run-files.md explains it."""

from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Result
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.fault_names import shown_name
from orchestration.config.rehearsal import Fault
from orchestration.failover.drill.summary import ApplicationResult, DrillSummary, RequirementResult
from orchestration.failover.rehearsal.records import CheckedWrites, Connections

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
    """The result of one planned fault.

    Attributes:
        downtime_s: the database's downtime: 0 without an outage, and None if the fault was not
            tested.
        app_downtime_s: the application's downtime, or None unless it recovered.
            ``drill.application`` has the interval.
        reads: what reads did while commits were blocked. It is None unless frozen standbys caused
            an outage.
        reads_stopped_after_s: how long after the start of that outage they stopped.
        lost, requirements: as for a drill.
        app_exit_code: None unless the application exited.
        app_lost, app_duplicates: the sums over ``writes``. Each is None instead of 0 if a check
            was not possible, which for duplicates includes untested retries. ``app_lost`` includes
            the writes that were only partly stored.
        untested_retries: in a crash of the primary, the kinds in ``writes`` of which not every
            commit was interrupted. With k=0, these are all.
        writes: one per kind of request that names stored values.
        waited_s: for how long the application was watched after the outage.
        exited_processes: the command lines of processes that exited and were not replaced.
        rejected_writes: the writes that the read-only server rejected in the last ``settle_s``.
        has_stopped_listening: whether the application had sent ``LISTEN`` before the fault, but not
            to the new primary.
        canceled_commits: on PostgreSQL, the commits that were canceled while they waited for the
            quorum.
        unprotected_writes: the writes with a stored value that were acknowledged without a quorum,
            but at most ``canceled_commits``.
        unproven_writes, exempt_writes: the writes that were acknowledged while the database could
            not commit, and were not searched for: without and with ``catch_response``.
        doubts: the reasons for an inconclusive outcome, in words.
        drill: the whole summary of this fault's drill. It does not cover the application's stored
            values.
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
    untested_retries: list[str] = []
    waited_s: float | None = None
    exited_processes: list[str] = []
    rejected_writes: int = 0
    has_stopped_listening: bool = False
    canceled_commits: int = 0
    unprotected_writes: int = 0
    unproven_writes: int = 0
    exempt_writes: int = 0
    doubts: list[str] = []
    connections: Connections | None = None
    diagnosis: Diagnosis | None = None
    requirements: list[RequirementResult] = []
    drill: DrillSummary | None = None

    @property
    def name(self) -> str:
        """The fault's name in text for users."""
        return shown_name(self.fault)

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
    def app_partly_stored(self) -> int:
        return sum(kind.partly_stored for kind in self.writes)

    @property
    def app_wholly_lost(self) -> int:
        """The part of ``app_lost`` that has no row in any table that keeps such values."""
        return (self.app_lost or 0) - self.app_partly_stored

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
        return (
            self.is_unpermitted("app_lost")
            or self.is_unpermitted("app_duplicates")
            or self.unprotected_writes > 0
        )

    def duplicates_of(self, kind: CheckedWrites) -> int | None:
        """Without a retry, finding no duplicate shows nothing."""
        is_untested = kind.request in self.untested_retries and not kind.duplicates
        return None if is_untested else kind.duplicates

    def write_counts(self, quantity: str) -> list[int | None]:
        """The parts of ``app_lost`` or ``app_duplicates``. None is a check that was not made."""
        counts: list[int | None] = []
        for kind in self.writes:
            if quantity == "app_lost":
                counts.append(kind.lost)
                is_partial = bool(kind.backlog or kind.stuck)
            else:
                counts.append(self.duplicates_of(kind))
                is_partial = bool(kind.varying_in)
            if is_partial:
                counts.append(None)
        return counts

    @property
    def application(self) -> ApplicationResult | None:
        return self.drill.application if self.drill else None


class RehearsalSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a rehearsal; written as ``summary.json``.

    Attributes:
        run, sentence, result, status: as for a drill.
        verdict: ``violated`` if writes were lost, partly stored, duplicated or unprotected, and
            ``breached`` if the application did not recover, or a requirement was not met.
        engine, followers, k: of the local cluster.
        app, workload, users, fault_s: as in the manifest's ``plan``.
        faults: one per planned fault.
        command: as in the manifest.
        truncated: the files that have lost records, which makes the run inconclusive.
    """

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
    command: list[str] = []
    truncated: list[str] | msgspec.UnsetType = msgspec.UNSET

    def of(self, fault: Fault) -> FaultResult | None:
        return next((result for result in self.faults if result.fault == fault), None)
