"""The record of the advice and its parts, which ``advice_file.py`` publishes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, Literal

import msgspec

from orchestration.config.rehearsal import Fault
from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.evidence import (
    LOST,
    Evidence,
    Observation,
    Source,
    evidence_of,
    of_quantity,
)
from orchestration.decide.estimate.results import Consequences
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.unknown import HiddenQuorum, SeenQuorum, known_ack
from orchestration.failover.chaos.results import QuorumOutcome
from orchestration.failover.chaos.risk import LossBound
from orchestration.failover.drill.summary import ApplicationResult
from orchestration.failover.rehearsal.summary import Reads
from orchestration.latency.results.configurations import Configuration
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.keeping_up import KeptUp
from orchestration.latency.saturate.results import SearchOutcome
from orchestration.text import plural

Answer = Literal["met", "missed", "unknown"]
MET: Final[Answer] = "met"
MISSED: Final[Answer] = "missed"
UNKNOWN: Final[Answer] = "unknown"


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """The user's deployment, as far as they know it, and their requirements.

    Attributes:
        needs_protection: whether k must prevent data loss in addition to the requirements. It must,
            unless one of them permits a loss.
        of_scenario: the requirements that come from a scenario, and mean what they do in its sweep.
        breached_in_rehearsal: the scenario's other limits that a rehearsal above k=0 did not meet.
        undecided_in_rehearsal: those that it neither met nor missed.
        only_thresholds: whether all requirements are a scenario's ``thresholds``, which never lower
            today's k.
        is_scenarios_rate: whether ``writes_per_s`` is a scenario's ``rate``, which counts the tasks
            of a locustfile.
    """

    failures_per_year: float
    writes_per_s: float | None
    requirements: tuple[Threshold, ...]
    needs_protection: bool = False
    of_scenario: tuple[str, ...] = ()
    breached_in_rehearsal: tuple[str, ...] = ()
    undecided_in_rehearsal: tuple[str, ...] = ()
    only_thresholds: bool = False
    is_scenarios_rate: bool = False


class Sustained(msgspec.Struct, frozen=True, kw_only=True):
    """The maximum throughput at which a write quorum met an SLO, from ``saturation.json``.

    Attributes:
        objective, found, rate, next_rate: as in ``saturation.json``.
        limited_by: ``machine`` or ``generator`` if the rate is only a lower bound.
        is_breached: whether the result has a ``breach``.
    """

    objective: str
    found: SearchOutcome
    rate: float | None
    next_rate: float | None
    why: str
    limited_by: str = ""
    is_breached: bool = False


class Load(msgspec.Struct, frozen=True):
    """The load of a sweep of the user's own workload at one k.

    Attributes:
        rate: tasks per second if the workload has ``requests_per_task``; otherwise requests.
        kept_up: as in the sweep's configuration.
        is_closed: whether that is the rate which a closed loop achieved.
    """

    rate: float
    kept_up: KeptUp
    is_closed: bool = False

    @property
    def has_fallen_behind(self) -> bool:
        return self.kept_up not in {"yes", "unknown"}

    def sustains(self, rate: float) -> bool:
        return self.kept_up == "yes" and rate <= self.rate

    def fails(self, rate: float) -> bool:
        return self.kept_up == "no" and rate >= self.rate


class Tested(msgspec.Struct, frozen=True):
    """A figure of the sweep that a requirement applies to.

    Attributes:
        text: the requirement.
        request: whose latency it is; empty for that of the sweep's headline.
        figure: None if it was not measured.
        loaded: if the user's rate is above that of the sweep, the same latency in a search at that
            rate or above.
        reason: set if the sweep has no such request.
    """

    text: str
    request: str = ""
    figure: Figure | None = None
    loaded: Figure | None = None
    reason: str = ""


class DrillOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one drill.

    Attributes:
        failovers, losing_failovers, lost, application, doubts, client_setting: as in the drill's
            summary.
        downtime_at_most_s: None without a bound.
        lowers_k: whether k was lower after an outage than before.
        lost_at_lower_k: the writes that were lost in later outages.
    """

    run: str
    k: int | None
    failovers: int
    losing_failovers: int
    lost: int
    downtimes_s: list[float]
    downtime_at_most_s: float | None
    application: ApplicationResult | None
    doubts: list[str]
    began_at: datetime
    trigger: str
    client_setting: str
    lowers_k: bool
    lost_at_lower_k: int

    @property
    def is_recovered(self) -> bool:
        return not self.application or self.application.is_recovered


class RehearsedFault(msgspec.Struct, frozen=True, kw_only=True):
    """How the application reacted to one fault of a local cluster.

    Attributes:
        app_lost, app_duplicates, reads, reads_stopped_after_s: as in the fault's result.
    """

    run: str
    fault: Fault
    fault_s: float
    has_failed: bool
    app_lost: int | None = None
    app_duplicates: int | None = None
    reads: Reads | None
    reads_stopped_after_s: float | None


class UnpassedRehearsal(msgspec.Struct, frozen=True, kw_only=True):
    """A rehearsal with a result that counts, and that is a failure or inconclusive.

    Attributes:
        k: the write quorum of its local cluster.
        has_failed: false if it was only inconclusive.
    """

    run: str
    k: int
    has_failed: bool


class Estimated(msgspec.Struct, frozen=True):
    """How long commits would wait at one k, according to ``quorumeter estimate``.

    Attributes:
        ack, wait_ms, hangs, consequences, commits_per_s: as in the estimate.
    """

    ack: str
    wait_ms: dict[str, float | None]
    hangs: bool = False
    consequences: Consequences = Consequences()
    commits_per_s: float | None = None


class ExistingCluster(msgspec.Struct, frozen=True, kw_only=True):
    """The user's cluster.

    Attributes:
        is_by_priority: whether the sweep waited for particular followers, not for the fastest.
        has_chosen_followers: whether the sweep or the estimate had ``--replica``.
        drills: all of its drills, including those with an unknown k.
        url: the last address that was written to: that of its newest drill, or else of its sweep.
        readings: what it revealed at the start of each run and after each outage, oldest first.
        initial_readings: those of them from the start of each run.
        observations: those of all its drills.
        delays: the drills' observations of ``logins`` or ``open_connections`` at an address.
    """

    manager: str
    is_by_priority: bool
    has_chosen_followers: bool = False
    drills: list[DrillOutcome]
    drill_command: str
    url: str
    readings: list[Revealed]
    initial_readings: list[Revealed]
    observations: list[Observation]
    delays: list[Observation] = []

    @property
    def quorum_of_service(self) -> int | None:
        """The k above 0 that a managed service has chosen, if it shows one."""
        if not service_named(self.manager):
            return None
        return max(reading.quorum or 0 for reading in self.readings) or None


class Option(msgspec.Struct, frozen=True, kw_only=True):
    """One write quorum.

    Attributes:
        latency: the sweep's configuration.
        added_ms: its added median latency compared with the smallest k (None for that k itself,
            unless it is 0).
        outcome: its results in a chaos run.
        loss_events: the lower and upper bounds on failovers with data loss per year, if every
            failure is of the worst type in the chaos run.
        writes_lost: the median and maximum lost writes per failover that lost data.
        is_scaled: whether they are scaled to the user's rate.
        sustained: the maximum throughput.
        answers: one for each requirement.
        why: the reasons for those that were not met.
        folder: the folder of the chaos run.
        estimated: an estimate. Its median wait is ``added_ms``.
        drills: each drill with the memo's settings for this k, without its outages at other k.
        observations: the evidence.
        protection: the answer to whether k prevents data loss, whatever the requirements.
        lacks_only_failovers: whether further failovers without loss in ``chaos`` would make every
            answer ``met``, as for a limit on ``loss_events/yr``.
        load: the load of the sweep, if that ran the user's own workload.
        loaded_ms: if the user's rate is above that load, the latencies of a search at that rate or
            above.
        sustains: the answer to whether k sustains the user's rate; None if that is not tested.
        hidden: None unless the cluster hides its write quorum. The option is then the cluster as it
            is, and its k of 0 counts only the visible followers.
        candidates: among how many followers the sweep or the estimate took the fastest k; None if
            among all.
        tested: the sweep's figures for the requirements.
        breached: the limits that were given to the runs themselves, and not met at this k.
    """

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
    answers: list[Answer] = []
    why: list[str] = []
    folder: str = ""
    estimated: Estimated | None = None
    drills: list[DrillOutcome] = []
    observations: list[Observation] = []
    protection: Answer = UNKNOWN
    lacks_only_failovers: bool = False
    load: Load | None = None
    loaded_ms: dict[str, Figure] = {}
    sustains: Answer | None = None
    hidden: HiddenQuorum | None = None
    candidates: int | None = None
    tested: list[Tested] = []
    breached: list[str] = []

    @property
    def quorum(self) -> SeenQuorum:
        """What to say about k."""
        return self.hidden or self.k

    def evidence(self, quantity: str) -> Evidence | None:
        return evidence_of(self.observations, quantity)

    @property
    def drilled(self) -> list[Observation]:
        return [
            observation for observation in self.observations if observation.source is Source.DRILL
        ]

    @property
    def is_drilled(self) -> bool:
        """Whether a drill has shown if this k loses data."""
        return evidence_of(self.drilled, LOST) is not None

    @property
    def is_rehearsed(self) -> bool:
        """Whether a rehearsal has taken the application through a failover at this k."""
        return any(
            each.source is Source.REHEARSAL and each.supports_k for each in self.observations
        )

    @property
    def chaos_losses(self) -> Observation | None:
        """What a chaos run lost at this k; None unless it had a failover."""
        for observation in of_quantity(self.observations, LOST):
            if observation.source is Source.CHAOS and observation.failovers:
                return observation
        return None

    @property
    def loss_bound(self) -> LossBound | None:
        """At k=0, losses depend on the link delays, so a run's bound holds for no other network."""
        return self.outcome.loss_bound if self.outcome and self.k else None

    @property
    def has_cost(self) -> bool:
        return bool(self.latency or self.estimated)

    @property
    def ack(self) -> str | None:
        """The acknowledgment level at which the cost was measured, if that is known."""
        cost = self.latency or self.estimated
        return known_ack(cost.ack) if cost else None

    @property
    def is_tested(self) -> bool:
        """Whether any run, also a local one, has shown if this k loses data."""
        return self.evidence(LOST) is not None

    @property
    def is_tested_beyond_rehearsals(self) -> bool:
        return self.is_drilled or self.chaos_losses is not None

    @property
    def answer(self) -> Answer:
        """The worst of all answers."""
        return next((bad for bad in (MISSED, UNKNOWN) if bad in self.answers), MET)


class OwnWorkload(msgspec.Struct, frozen=True):
    """A custom workload in words.

    Attributes:
        description: for example "the pgbench script tpcb-like".
        noun: the word for its requests, such as "transaction".
        requests_per_task: only if a run scheduled the tasks of an ordinary locustfile, or if the
            rate is a scenario's. Rates then count tasks.
        is_built_in: whether it is one of pgbench's own scripts.
        is_sql: whether it ran in pgbench or a ``SqlUser``, and not through the application.
    """

    description: str
    noun: str
    requests_per_task: float | None = None
    is_built_in: bool = False
    is_sql: bool = False

    @property
    def rate_unit(self) -> str:
        return f"{plural(self.noun if self.requests_per_task is None else 'task')}/s"


class CostAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """What k costs the application.

    Attributes:
        text: the memo's line.
        added_ms: the added latency in that line; None if it is inconclusive.
    """

    text: str
    added_ms: Figure | None


class LoadAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the application carries its load.

    Attributes:
        answer: ``met`` for yes, and ``missed`` for no.
        text: the memo's line.
        rate: the rate that was tested: the user's, or else the fixed rate of the sweep.
        why: the reason if that rate was not met.
    """

    answer: Answer = UNKNOWN
    text: str
    rate: float | None = None
    why: str = ""


class FailoverAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the application survives a failover.

    Attributes:
        answer: ``met`` for yes, and ``missed`` for no.
        text: the memo's line.
        recovered, failed, inconclusive, not_rehearsed: the engine's faults, by their result in the
            application's rehearsals at this k.
        checked_writes: how many of its acknowledged writes those rehearsals searched for. If it is
            0, a yes covers only the recovery.
    """

    answer: Answer = UNKNOWN
    text: str = ""
    recovered: list[Fault]
    failed: list[Fault]
    inconclusive: list[Fault]
    not_rehearsed: list[Fault]
    checked_writes: int


class Answers(msgspec.Struct, frozen=True, kw_only=True):
    """The three answers with which an application's memo begins.

    Attributes:
        k: the write quorum that they apply to. It is above 0, and need not be recommended.
        cost, load, failover: the answers.
    """

    k: int
    cost: CostAnswer
    load: LoadAnswer
    failover: FailoverAnswer


@dataclass(kw_only=True)
class Advice:
    """The results on one cluster. `AdviceFile` explains the fields that it publishes.

    Attributes:
        blocks: see `Policy.blocks`.
        missing: by k, the first run that it needs for a decision, such as "a sweep".
        not_waiting: by k, sentences on how commits were seen not to wait for it.
        seen_waiting: the k for which they were seen to wait.
        first_k: the k at which the runs on the existing cluster began, if it is known.
        drill_settings: by run, the decisive settings that each drill recorded.
        tested_settings: by k, those of its newest drill.
        other_settings: by run, those of a drill that differ from the memo's settings for its k.
            Such a drill is reported, but counts neither for nor against that k.
        folders: by run, its folder, quoted for a shell.
        links: by run, the address of its report, relative to the memo.
    """

    engine: str
    conditions: Conditions
    runs: list[str] = field(default_factory=list)
    commands: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    options: list[Option] = field(default_factory=list)
    chosen: int | None = None
    provisional: int | None = None
    answers: Answers | None = None
    blocks: bool = True
    missing: dict[int, str] = field(default_factory=dict)
    not_waiting: dict[int, str] = field(default_factory=dict)
    seen_waiting: set[int] = field(default_factory=set)
    folders: Mapping[str, str] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)

    existing: ExistingCluster | None = None
    in_force: int | None = None
    first_k: int | None = None
    drill_settings: dict[str, Mapping[str, str]] = field(default_factory=dict)
    tested_settings: dict[int, Mapping[str, str]] = field(default_factory=dict)
    other_settings: dict[str, Mapping[str, str]] = field(default_factory=dict)
    zones: dict[str, str] = field(default_factory=dict)
    follower_names: tuple[str, ...] = ()
    left_out_names: tuple[str, ...] = ()

    workload: OwnWorkload | None = None
    request: str = ""
    settings: list[str] = field(default_factory=list)
    is_simulated: bool = False
    has_equal_links: bool = False
    inconclusive_sweep: str = ""
    repeat_commands: dict[str, list[str]] = field(default_factory=dict)

    fault_settings: tuple[str, ...] = ()
    skipped_losses: list[str] = field(default_factory=list)
    rehearsed: list[RehearsedFault] = field(default_factory=list)
    unpassed_rehearsals: list[UnpassedRehearsal] = field(default_factory=list)

    def option_at(self, k: int | None) -> Option | None:
        return next((option for option in self.options if option.k == k), None)

    def answers_on(self, option: Option) -> Answers | None:
        return self.answers if self.answers and self.answers.k == option.k else None

    @property
    def rate_unit(self) -> str:
        """The unit of the maximum throughput, and of the user's rate."""
        return self.workload.rate_unit if self.workload else "writes/s"

    @property
    def recommended(self) -> Option | None:
        return self.option_at(self.chosen)

    @property
    def refuted_options(self) -> list[Option]:
        """Those at which a drill lost writes despite synchronous replication."""
        return [
            option
            for option in self.options
            if any(observation.is_loss and observation.known_k for observation in option.drilled)
        ]

    @property
    def described(self) -> Option | None:
        """Without a recommendation, the memo is on a k that needs the user's attention."""
        in_force_first = sorted(self.options, key=lambda option: option.k != self.in_force)
        candidates = [
            *(option for option in self.options if option.k == self.provisional),
            *self.refuted_options,
            *(option for option in in_force_first if option.k in self.not_waiting),
            *(option for option in self.options if option.k and option.drills),
            *(option for option in self.options if option.hidden),
        ]
        return self.recommended or next(iter(candidates), None)

    @property
    def rate_needed(self) -> float | None:
        """The rate that a k must sustain; None if it is unknown, or if the load was synthetic.

        Unless the user states one, it is that of a sweep which some k could not keep up with.
        """
        if stated := self.conditions.writes_per_s:
            is_tested = any(option.sustained or option.load for option in self.options)
            return stated if is_tested else None
        loads = (option.load for option in self.options if option.load)
        return next((load.rate for load in loads if load.has_fallen_behind), None)
