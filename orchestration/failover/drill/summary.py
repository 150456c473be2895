"""The content of a drill's ``summary.json``; docs/reference/run-files.md explains each field."""

from datetime import datetime
from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Result
from orchestration.engines.interface.server import Relation
from orchestration.failover.drill.records import Expectation, Round

SCHEMA: Final = 1
UNOBSERVED: Final = "unobserved"
"""Takes the place of a symptom for downtime in which no attempt failed or had to wait."""

DelayCause = Literal["logins", "open_connections"]
RequestState = Literal[
    "working", "failing", "hanging", "stuck", "unconfirmed", "unchecked", "ambiguous"
]


class OutageResult(msgspec.Struct, kw_only=True):
    """One outage.

    Attributes:
        number: its number, starting at 1.
        started_at: its start in local time.
        start_s, end_s: the times of the acknowledged writes before and after it.
        downtime_s: the time without acknowledged writes. It is less than the difference of those
            times if the outage has several gaps.
        is_over: whether writes resumed. If not, ``end_s`` is the end of the drill, and
            ``downtime_s`` is a lower bound.
        old_server, new_server: the servers before and after it. ``new_server`` is empty unless
            another node is known to have taken over.
        relation: what the server after it is to the one before. ``unknown`` means that the servers
            do not show whether it was a failover. It is None if no server resumed, or if one with
            the same name did in a drill that did not record the servers' identities.
        split_brain_s: how long the old server kept acknowledging writes after the new one began to.
            It is 0 if the new one got them.
        seconds_by_symptom: the downtime by symptom: ``refused``, ``timed_out``, ``read_only``,
            ``no_replicas``, ``error`` and ``unobserved``.
        lost: its lost writes; None until a check has covered the outage.
        lost_span_s: the time from the first of their acknowledgments to the last.
        lost_span_at_most_s: the upper end of that span for a client that writes all the time, or
            None if it has none.
        unknown: its writes without a definite response.
        committed: those of them that were present; None until a check has covered these writes.
        is_unreplicated: whether the new server lacked even the first write.
        k, k_after: the write quorum as it was last read before this outage, and before the next one
            or at the end. Each is None if it is not known.
    """

    number: int
    started_at: datetime
    start_s: float
    end_s: float
    downtime_s: float
    is_over: bool
    old_server: str
    new_server: str
    relation: Relation | None = None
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

    @property
    def is_failover_unknown(self) -> bool:
        return self.relation is Relation.UNKNOWN


class Delay(msgspec.Struct, frozen=True):
    """How long one kind of client failed, including the outages in that time.

    Attributes:
        duration_s: how long that kind of client failed, including the outages in that time.
    """

    cause: DelayCause
    duration_s: float
    is_over: bool


class ReaderResult(msgspec.Struct, frozen=True, kw_only=True):
    """What the reader saw of the drill's writes.

    Attributes:
        writes, stale: the writes that were sampled for stale reads, and those that the first read
            missed.
        p50_ms, p99_ms: the time from a write's acknowledgment until the response of the first read
            that saw it. They include writes that were not sampled. A percentile is None if too many
            writes never became visible.
        never_visible: writes that were still missing when the reader stopped waiting.
        on_leader, errors: writes that were read from a primary, and failed reads or logins.
        on_unknown: writes that were read from a server whose role is unknown.
        unanswered: writes that count as stale because their first read failed or hung.
    """

    writes: int
    stale: int
    p50_ms: float | None
    p99_ms: float | None
    never_visible: int
    on_leader: int
    on_unknown: int = 0
    errors: int
    unanswered: int = 0

    @property
    def is_leader_only(self) -> bool:
        """Whether reads were answered, but none by a server that is known to be a follower."""
        return 0 < self.on_leader + self.on_unknown == self.writes - self.unanswered


class RequestResult(msgspec.Struct, frozen=True, kw_only=True):
    """What the outages did to the application's requests of one kind or name.

    Attributes:
        downtime_s, downtime_at_least_s, downtime_at_most_s, is_recovered, errors: as for the whole
            application.
        errors_until_s: the longest time from an outage's start to an error.
        slowest_s: the longest wait for a response.
        is_frequent, usual_errors, baseline_requests: its behavior before the first outage.
        state: its kind's state at the end. ``stuck`` means that it failed or hung until a later
            round began, ``unconfirmed`` too few successes, ``ambiguous`` too many usual errors, and
            ``unchecked`` a write that succeeded without the database.
        failing_share: if it is failing, the fraction of its last 200 requests that failed or hung.
        relapses, streak: how often it failed again after a success, and its successes since the
            last failure or outage.
        last_error: the last error that counted.
        unknown_responses, unusual_redirect: the responses whose redirect was unlike those before
            the fault, and where the last one led (empty if it lacked the usual redirect).
    """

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
    unknown_responses: int = 0
    unusual_redirect: str = ""


class ApplicationResult(msgspec.Struct, frozen=True, kw_only=True):
    """The longest downtime of a locustfile's requests, and the interval in which it lies.

    Attributes:
        downtime_s: the longest downtime that was seen: for a frequent request from one success to
            the next, and otherwise from its first failure to its last. If only rare requests
            failed, and each just once, it is their upper end, or ``silence_s`` if they have none.
        is_recovered, is_settled: both say whether every request that failed was seen to recover,
            and none failed or hung in the last ``settle_s``.
        errors, ignored_errors: the requests that failed, and those with a usual error that did not
            count.
        unknown_responses: the sum over ``kinds``. They count as neither successes nor errors.
        downtime_at_least_s: the lower end of the interval that decides requirements.
        downtime_at_most_s: its upper end, or None if there is none.
        is_observed: false if the database was down, but no request failed or slowed.
        stopped_users, hanging: the number of Locust users that stopped, and of requests that still
            hung at the end.
        silence_s: the longest time in which no request succeeded.
        kinds: one per kind of request. These decide the application's results.
        requests: one per request name.
        succeeded, failed: the requests in each step of the drill's ``timeline``.
    """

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
    unknown_responses: int = 0
    kinds: list[RequestResult] = []
    requests: list[RequestResult] = []
    succeeded: list[int] = []
    failed: list[int] = []

    def kinds_in(self, *states: RequestState) -> list[RequestResult]:
        return [kind for kind in self.kinds if kind.state in states]

    @property
    def errors_at_most(self) -> int:
        return self.errors + self.ignored_errors + self.unknown_responses

    @property
    def is_broken(self) -> bool:
        """Whether requests were seen to fail or hang at the end of the drill, or of a round."""
        return bool(self.kinds_in("failing", "hanging", "stuck"))


class RequirementResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one requirement.

    Attributes:
        text, quantity: for example ``downtime<30s`` and ``downtime``.
        value: the measured value in ms, writes or percent.
        is_lower_bound: whether the true value can be larger.
        at_least, at_most: the smallest and the largest that the true value can be, or None if that
            is not known.
    """

    text: str
    quantity: str
    value: float | None = None
    is_lower_bound: bool = False
    at_least: float | None = None
    at_most: float | None = None
    result: Result = "unknown"


class Timeline(msgspec.Struct, frozen=True, kw_only=True):
    """Numbers of writes, for each step of time.

    Attributes:
        step_s: the length of a step.
        acknowledged, lost, failed: for each step, the writes that were acknowledged in it, those of
            them that were lost, and all other attempts that ended in it.
    """

    step_s: float
    acknowledged: list[int]
    lost: list[int]
    failed: list[int]


class DrillSummary(msgspec.Struct, kw_only=True):
    """The results of a drill; written as ``summary.json``.

    Attributes:
        run, sentence, status: as in a sweep's ``summary.json``.
        verdict: ``violated`` after data loss, a split brain or writes that reappeared, unless a
            requirement permits that, and ``unknown`` if the drill is inconclusive.
        doubts: the reasons why the measurements are inconclusive. A requirement that cannot be
            decided also makes the verdict ``unknown``, but is not listed here.
        result: the result of all requirements: ``breached`` if one was breached, otherwise
            ``unknown`` or ``passed``. It is None without requirements.
        engine, version, url: the engine, the server's version at the start, and the address.
        expect: the value of ``--expect``.
        client_setting: the durability of the drill's writes, such as ``w=majority``, if each client
            chooses it.
        duration_s, longest_gap_s: the time until the last write ended, and the longest time without
            an acknowledgment.
        paused_s, longest_pause_s: the total and the longest time for which the drill itself did not
            run, for example on a suspended machine.
        acknowledged, lost: the acknowledged writes, and those that were missing in the last check.
        is_verified: whether the final check was made, and counts. If not, ``lost`` and
            ``committed`` count only what earlier checks found, and **0 does not mean that nothing
            was lost**.
        is_check_misdirected: whether the final check does not count, because it read a server that
            had been replaced.
        reappeared: acknowledged writes that were missing in one check, but present in the last.
        unknown, committed: writes without a definite response, and those of them that were present
            in the last check.
        delays: failures beyond the outages.
        skipped_hosts: the symptoms of hosts that logins skipped, although the URL does not ask for
            that.
        addresses: for each server whose name has no host, where the drill first reached it.
        service: the managed service that runs the cluster, if one was recognized.
        suspects: listed servers that accepted writes, but were not receiving those of the primary
            when they were last seen.
        failovers: outages after which another node is known to have acknowledged writes.
        losing_failovers: failovers with data loss.
        losing_share_at_most: the 95% upper bound on their probability. It is None without a
            failover, without the final check, or if writes were lost outside a failover.
        errors: the first 10 different error messages, with the number of attempts that received
            each.
        rounds: one per run of the trigger.
        reader: None without ``--reader``.
        application: None without ``-f``, or if no request succeeded before the first outage.
        background_exceptions: a sentence on each exception that ended a greenlet or a thread of the
            locustfile.
        timeline: the data of the chart.
        truncated: the files that have lost records, which makes the run inconclusive.
    """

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
    addresses: dict[str, str] = {}
    service: str = ""
    suspects: list[str] = []
    failovers: int
    losing_failovers: int = 0
    losing_share_at_most: float | None = None
    errors: dict[str, int] = {}
    rounds: list[Round]
    reader: ReaderResult | None
    application: ApplicationResult | None = None
    background_exceptions: list[str] = []
    requirements: list[RequirementResult] = []
    timeline: Timeline
    truncated: list[str] | msgspec.UnsetType = msgspec.UNSET

    @property
    def has_fault(self) -> bool:
        """Whether there was something to measure: an outage, or a fault that need not cause one."""
        return bool(self.outages) or (self.expect == "no-failover" and self.acknowledged > 0)

    @property
    def has_split_brain(self) -> bool:
        return any(outage.split_brain_s for outage in self.outages)

    @property
    def possible_failovers(self) -> int:
        """The number of outages of which it is unknown whether they were failovers."""
        return sum(outage.is_failover_unknown for outage in self.outages)

    @property
    def unattributed(self) -> int:
        """The number of lost writes that no outage explains."""
        return self.lost - sum(outage.lost or 0 for outage in self.outages)
