"""Why a trial or a result is not valid: a code with values, and its wording.

Programs decide by the code. The text is made from it last, and is never parsed.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from string import Formatter
from typing import Final, NamedTuple, override

import msgspec

from orchestration.runs.engines import recorded_engine
from orchestration.text import fixed, latency_decimals, plural, span

type Value = int | float | str | tuple[float, float]
"""A number, a text, or the range of a number over several trials."""


class Code(StrEnum):
    """The values of ``reason_code``. They are stored in run folders, so they never change."""

    # Of one trial.
    ENDED_EARLY = "ended_early"
    LOAD_FAILED = "load_failed"
    START_FAILED = "start_failed"
    NO_SUCCESS = "no_success"
    REPLICAS_DIFFER = "replicas_differ"
    REPLICAS_UNCHECKED = "replicas_unchecked"
    QUORUM_BYPASSED = "quorum_bypassed"
    WRITES_MISSING = "writes_missing"
    OTHER_WRITER = "other_writer"
    MANY_ERRORS = "many_errors"
    GENERATOR_CPU = "generator_cpu"
    CLIENT_PAUSES = "client_pauses"
    LAG_SHARE = "lag_share"
    SEND_LAG = "send_lag"
    LOOP_LAG = "loop_lag"
    CONNECTION_LIMIT = "connection_limit"
    FEW_USERS = "few_users"
    SHORT_WARMUP = "short_warmup"
    TASKS_DROPPED = "tasks_dropped"
    OVERLOAD_ERRORS = "overload_errors"
    DROPPED = "dropped"
    UNFINISHED = "unfinished"
    UNANSWERED = "unanswered"
    BACKLOG = "backlog"
    CPU_CONTENTION = "cpu_contention"
    CPU_THROTTLED = "cpu_throttled"
    CPU_STOLEN = "cpu_stolen"
    OTHER = "other"
    UNRECORDED = "unrecorded"
    # Of a statistic over several trials.
    MIXED_OPERATIONS = "mixed_operations"
    NO_SAMPLES = "no_samples"
    FEW_SAMPLES = "few_samples"
    FEW_SAMPLES_THEN = "few_samples_then"
    LAG_IN_STATISTIC = "lag_in_statistic"
    NO_VALUE = "no_value"
    NONE_FINISHED = "none_finished"
    CONTENTION_UNKNOWN = "contention_unknown"
    KEYS_DIFFER = "keys_differ"
    REPLICA_DIFFERS = "replica_differs"
    REPLICA_BEHIND = "replica_behind"
    REPLICA_UNCHECKED = "replica_unchecked"
    NO_MODEL = "no_model"
    BUSY_DIFFERENCE = "busy_difference"
    LOAD_NOT_DELIVERED = "load_not_delivered"
    GROWING_BACKLOG = "growing_backlog"
    STALL_LEFT_OUT = "stall_left_out"
    LEADER_IGNORED = "leader_ignored"
    NOTHING_LOGGED = "nothing_logged"


class _Wording(NamedTuple):
    """A clause with placeholders for `_ValueFormatter`, and a sentence on what to do."""

    clause: str
    remedy: str = ""


_READ_LOGS: Final = "Look for the cause in the logs in the run's folder."
_MORE_PROCESSES: Final = "Reduce the load, or spread it over more --processes."
_IDLE_MACHINE: Final = "Stop other programs, or try --pin."
_LOWER_RATE: Final = "Lower --rate, or find the highest sustainable rate with quorumeter saturate."
_LONGER_TRIALS: Final = "Increase --duration or --trials to collect more samples."
_CONTENTION: Final = "about {share:%} of the mean latency was spent waiting for a CPU"

_WORDINGS: Final[Mapping[str, _Wording]] = {
    Code.ENDED_EARLY: _Wording(
        "the load generator stopped before the end of the trial", _READ_LOGS
    ),
    Code.LOAD_FAILED: _Wording("{text}"),
    Code.START_FAILED: _Wording(
        "{name} failed {failed:time} in on_start ({error}), so not every user sent its usual load",
        "Check its path and credentials. Users log in again for each trial, so remove any limit on "
        "logins, or use more accounts. If the failure is expected, accept it with "
        "`catch_response=True`.",
    ),
    Code.NO_SUCCESS: _Wording("no request succeeded", _READ_LOGS),
    Code.REPLICAS_DIFFER: _Wording("the data on a {follower} differs from the {leader}'s"),
    Code.REPLICAS_UNCHECKED: _Wording(
        "the replica check could not be completed",
        "Check that every node is running and reachable.",
    ),
    Code.QUORUM_BYPASSED: _Wording(
        "the {leader} acknowledged {writes:write} without waiting for the write quorum",
        "Raise the replication timeout if it is shorter than the round trip. Otherwise, check that "
        "at least k nodes are connected and keep up.",
    ),
    Code.WRITES_MISSING: _Wording(
        "the {leader} counted only {stored:write}, but clients received {written:acknowledgment}",
        _READ_LOGS,
    ),
    Code.OTHER_WRITER: _Wording(
        "another client also wrote to the cluster (the {leader} counted {stored:write}, but the "
        "load generator sent {sent})",
        "Stop the other client during the run.",
    ),
    Code.MANY_ERRORS: _Wording(
        "{failed} of {completed:request} failed (above {limit:%}, the successful requests "
        "understate the latency)",
    ),
    Code.GENERATOR_CPU: _Wording("the load generator used {share:%} of a core", _MORE_PROCESSES),
    Code.CLIENT_PAUSES: _Wording(
        "the load generator took {pause_ms:ms} between a response and the next request "
        "({share:%} of each client's time)",
        _MORE_PROCESSES,
    ),
    Code.LAG_SHARE: _Wording(
        "lag in the load generator made up at least {share:%} of the measured latency",
        _IDLE_MACHINE,
    ),
    Code.SEND_LAG: _Wording(
        "the load generator sent requests {lag_ms:ms} late at p99 (the limit is {limit_ms:ms})",
        _MORE_PROCESSES,
    ),
    Code.LOOP_LAG: _Wording(
        "the load generator's event loop lagged by {lag_ms:ms} at p99 (the limit is {limit_ms:ms})",
        _IDLE_MACHINE,
    ),
    Code.CONNECTION_LIMIT: _Wording(
        "{queued} of {completed:request} waited in the load generator, which had only "
        "{connections:connection}",
        "Reduce the load.",
    ),
    Code.FEW_USERS: _Wording(
        "{queued} of {due:task} waited in the load generator, which had only {users:user}",
        "Raise --users, or omit it.",
    ),
    Code.SHORT_WARMUP: _Wording(
        "a task pauses for {pause_ms:ms}, so the load was not steady after the warm-up",
        "Raise --warmup.",
    ),
    Code.TASKS_DROPPED: _Wording(
        "the application fell so far behind that {dropped} of {due:task} were dropped", _LOWER_RATE
    ),
    Code.OVERLOAD_ERRORS: _Wording(
        "{failed} of {completed:request} timed out or were turned away", _LOWER_RATE
    ),
    Code.DROPPED: _Wording(
        "too many requests were in flight, so the load generator dropped {dropped} of {offered}",
        _LOWER_RATE,
    ),
    Code.UNFINISHED: _Wording("only {completed} of {offered:request} finished", _LOWER_RATE),
    Code.UNANSWERED: _Wording(
        "{unfinished:request} never finished, so the others understate the latency",
        "Find out why the application does not respond, or lower the load.",
    ),
    Code.BACKLOG: _Wording(
        "the backlog grew by {growth:request} during the trial and ended at {open}", _LOWER_RATE
    ),
    Code.CPU_CONTENTION: _Wording(_CONTENTION, "Reduce the load, use more cores, or try --pin."),
    Code.CPU_THROTTLED: _Wording(
        f"{_CONTENTION} under a CPU limit", "Raise the CPU limit of the container or control group."
    ),
    Code.CPU_STOLEN: _Wording(
        f"{_CONTENTION} that the hypervisor gave to other guests",
        "Use a machine with dedicated cores.",
    ),
    Code.OTHER: _Wording("{text}"),
    Code.UNRECORDED: _Wording("a trial was rejected without a recorded reason"),
    Code.MIXED_OPERATIONS: _Wording("the trials measured different operations"),
    Code.NO_SAMPLES: _Wording("the trials had no {operations}", _LONGER_TRIALS),
    Code.FEW_SAMPLES: _Wording(
        "it requires {needed} {operations}, and the trials had {fewest}",
        _LONGER_TRIALS,
    ),
    Code.FEW_SAMPLES_THEN: _Wording(
        "{statistics} may be slightly too low. The version that measured this run needed fewer "
        "samples: today {statistic} takes {needed} {operations}, and the trials had {fewest}"
    ),
    Code.LAG_IN_STATISTIC: _Wording(
        "lag in the load generator made up {share:%} of it", _IDLE_MACHINE
    ),
    Code.NO_VALUE: _Wording("one trial did not record it"),
    Code.NONE_FINISHED: _Wording("no request finished"),
    Code.CONTENTION_UNKNOWN: _Wording(
        "CPU contention on the nodes was not measured, so it may be part of the latency"
    ),
    Code.KEYS_DIFFER: _Wording("{url} differs from the {leader} in these keys: {keys}"),
    Code.REPLICA_DIFFERS: _Wording("{url} differs from the {leader}: {detail}"),
    Code.REPLICA_BEHIND: _Wording("{url} stayed behind the {leader}: {detail}"),
    Code.REPLICA_UNCHECKED: _Wording("{url} could not be compared with the {leader}: {detail}"),
    Code.NO_MODEL: _Wording("{text}"),
    Code.BUSY_DIFFERENCE: _Wording("the difference reflects a busy machine, not the quorum"),
    Code.LOAD_NOT_DELIVERED: _Wording(
        "the planned load was not delivered", "Use fewer users, or a lower rate."
    ),
    Code.GROWING_BACKLOG: _Wording("a longer run would fall further behind", _LOWER_RATE),
    Code.STALL_LEFT_OUT: _Wording(
        "the latencies leave out requests that a stall held back, which could breach the limit",
        "Find the cause of the stall. To measure its full effect, pass --rate.",
    ),
    Code.NOTHING_LOGGED: _Wording(
        "the {leader} logged no write, so no request waited for k",
        "Check that the workload writes to this cluster.",
    ),
    Code.LEADER_IGNORED: _Wording(
        "the users sent nothing to the {leader}, so k has no effect on them",
        "If the locustfile chooses another host while it runs, remove that. To measure an "
        "application, pass its address with --host, and that of its database with --attach.",
    ),
}
# These replace the code's own remedy if a reason has the value "cause".
_REMEDIES: Final[Mapping[Value | None, str]] = {
    "quit": "The locustfile ended the test, unless Locust was stopped from outside. Remove any "
    "runner.quit() or StopTest from it.",
    "blocking": "The locustfile blocks Locust's event loop, so its users wait for each other. Use "
    "a client library that cooperates with gevent.",
    "idle": "No request started after the warm-up. Increase --duration.",
    "stall": "The trial ended during a stall. Increase --duration, or give pgbench more clients.",
    "clients": "Add --client with a larger number to --pgbench-options.",
    "conflicts": "They were deadlocks or serialization failures. To retry them, add --max-tries 20 "
    "to --pgbench-options.",
}


class Reason(msgspec.Struct, frozen=True):
    """A `Code`, and the values that its wording needs.

    Attributes:
        code: a code from ``orchestration/latency/records/reasons.py``.
        values: the values that its wording needs.
    """

    code: str
    values: Mapping[str, Value] = {}

    def describe(self, engine: str = "") -> str:
        """Return the reason as a clause, in the terms of the engine that a run names."""
        terms = recorded_engine(engine)
        nouns = {"leader": terms.leader_noun, "follower": terms.follower_noun}
        return _ValueFormatter().vformat(_WORDINGS[self.code].clause, (), {**self.values, **nouns})

    @property
    def remedy(self) -> str:
        """A sentence on what the user can do, or ""."""
        return _REMEDIES.get(self.values.get("cause"), _WORDINGS[self.code].remedy)

    @property
    def identity(self) -> tuple[object, ...]:
        """What is equal in reasons that differ only in their numbers."""
        texts = {name: isinstance(value, str) and value for name, value in self.values.items()}
        return self.code, *sorted(texts.items())


def combine(reasons: Sequence[Reason]) -> Reason:
    """Return one reason for several of the same identity, with the range of each number."""
    values = dict(reasons[0].values)
    for name in values:
        if ends := [end for reason in reasons for end in _ends(reason.values[name])]:
            values[name] = min(ends) if min(ends) == max(ends) else (min(ends), max(ends))
    return Reason(reasons[0].code, values)


def merge_reasons[T](reasons: Iterable[tuple[Reason, T]]) -> list[tuple[Reason, list[T]]]:
    """Combine the reasons that differ only in their numbers, and list the subjects of each."""
    groups: dict[tuple[object, ...], list[tuple[Reason, T]]] = {}
    for reason, subject in reasons:
        groups.setdefault(reason.identity, []).append((reason, subject))
    return [
        (combine([reason for reason, _ in group]), [subject for _, subject in group])
        for group in groups.values()
    ]


def _ends(value: Value) -> tuple[float, ...]:
    if isinstance(value, str):
        return ()
    return value if isinstance(value, tuple) else (value,)


class _ValueFormatter(Formatter):
    """Formats numbers and ranges. The format is "%", "ms", a noun to count, or empty."""

    @override
    def format_field(self, value: Value, format_spec: str) -> str:
        if isinstance(value, str):
            return value
        ends = _ends(value)
        if format_spec == "%":
            return _span(f"{end:.0%}" for end in ends)
        if format_spec == "ms":
            return f"{_span(fixed(end, latency_decimals(ends)) for end in ends)} ms"
        number = _span(fixed(end, 0) for end in ends)
        if not format_spec:
            return number
        return f"{number} {format_spec if number == '1' else plural(format_spec)}"


def _span(ends: Iterable[str]) -> str:
    return span(ends)
