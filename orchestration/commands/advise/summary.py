"""The content of ``advice.json``; docs/reference/run-files.md explains each field."""

from __future__ import annotations

import msgspec

from orchestration.commands.advise.existing import (
    DrillOutcome,
    Estimated,
    ExistingCluster,
    loss_evidence,
)
from orchestration.commands.chaos.results import QuorumOutcome
from orchestration.commands.saturate.results import SearchOutcome
from orchestration.config.requirements import Requirement
from orchestration.findings.configurations import Configuration
from orchestration.text import plural

MET, MISSED, UNKNOWN = "met", "missed", "unknown"


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """The user's deployment, as far as they know it, and their requirements."""

    failures_per_year: float
    writes_per_s: float | None
    requirements: tuple[Requirement, ...]


class Sustained(msgspec.Struct, frozen=True, kw_only=True):
    """The maximum throughput at which a write quorum met an SLO, from ``saturation.json``."""

    objective: str
    found: SearchOutcome
    rate: float | None
    next_rate: float | None
    why: str


class Option(msgspec.Struct, frozen=True, kw_only=True):
    """One write quorum. ``outcome`` has its results in chaos runs."""

    engine: str
    k: int
    followers: int
    latency: Configuration | None = msgspec.field(name="price")
    added_ms: float | None
    outcome: QuorumOutcome | None = msgspec.field(name="goods")
    loss_events: tuple[float, float] | None
    writes_lost: tuple[float, float] | None
    is_scaled: bool
    sustained: Sustained | None = None
    answers: list[str] = []
    why: list[str] = []
    folder: str = ""
    estimated: Estimated | None = None
    drills: list[DrillOutcome] = []

    @property
    def ack(self) -> str:
        """The acknowledgment level at which the cost was measured; empty if it was not."""
        cost = self.latency or self.estimated
        return cost.ack if cost else ""

    @property
    def is_tested(self) -> bool:
        return bool(self.outcome or loss_evidence(self.drills))

    @property
    def answer(self) -> str:
        """The worst of all answers."""
        return next((bad for bad in (MISSED, UNKNOWN) if bad in self.answers), MET)


class OwnWorkload(msgspec.Struct, frozen=True):
    """A custom workload in words: "the pgbench script tpcb-like", and "transaction"."""

    description: str
    noun: str


class Advice(msgspec.Struct, frozen=True, kw_only=True):
    """The results; written as ``advice.json``."""

    schema: int = 1
    runs: list[str]
    warnings: list[str]
    conditions: Conditions
    options: list[Option]
    chosen: dict[str, int]
    zones: dict[str, dict[str, str]] = {}
    settings: dict[str, list[str]] = {}
    fault_settings: dict[str, tuple[str, ...]] = {}
    commands: list[str] = []
    follower_names: dict[str, tuple[str, ...]] = {}
    left_out_names: dict[str, tuple[str, ...]] = {}
    repeat_commands: dict[str, dict[str, list[str]]] = {}
    workloads: dict[str, OwnWorkload] = {}
    existing: dict[str, ExistingCluster] = {}

    def options_of(self, engine: str) -> list[Option]:
        return [option for option in self.options if option.engine == engine]

    @property
    def rate_unit(self) -> str:
        """The unit of the maximum throughput."""
        searched = {option.engine for option in self.options if option.sustained}
        return " or ".join(sorted({rate_unit_of(self.workloads.get(name)) for name in searched}))

    @property
    def is_open(self) -> bool:
        """Whether another run may show that a further k meets all requirements."""
        return any(option.answer == UNKNOWN for option in self.options)

    @property
    def has_several_engines(self) -> bool:
        return len({option.engine for option in self.options}) > 1

    @property
    def chosen_options(self) -> list[Option]:
        return [option for option in self.options if self.chosen.get(option.engine) == option.k]

    @property
    def rate_needed(self) -> float | None:
        """The user's writes/s; None if unknown, or if no search was made."""
        has_search = any(option.sustained for option in self.options)
        return self.conditions.writes_per_s if has_search else None


def rate_unit_of(own: OwnWorkload | None) -> str:
    return f"{plural(own.noun) if own else 'writes'}/s"
