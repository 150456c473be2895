"""The files of a drill. They are read as streams, because a day has millions of writes.

docs/reference/run-files.md explains each field. Times are in ns since ``began_at``.
"""

import os
import threading
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from copy import replace
from datetime import datetime
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.thresholds import COMPARISONS, Threshold
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.probe import TABLE_PREFIX, Replication, Symptom
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Server
from orchestration.errors import UsageError
from orchestration.histories.operation import Operation
from orchestration.input_files import RUN_DOCUMENT, read_json
from orchestration.load.contract import request_log
from orchestration.load.contract.first_failures import BACKGROUND, read_first_failures
from orchestration.runs.folder import DRILL
from orchestration.runs.manifest import RunHeader, read_manifest
from orchestration.runs.record_lines import damaged_line, read_records
from orchestration.runs.truncation import find_truncated, last_record

HISTORY_FILE: Final = "history.jsonl"
# Locust logs at least once per second, and is stopped just before the drill's own writes.
_SILENCE_NS: Final = 5 * 10**9
EVENTS_FILE: Final = "events.jsonl"
APPLICATION_FOLDER: Final = "application"
HISTORY_BYTES_PER_WRITE: Final = 200
NS_PER_S: Final = 10**9
NS_PER_MS: Final = 10**6
# Far more than a drill lasts, because its machine may be suspended. It bounds a report's memory.
MAX_TIME_NS: Final = 100 * 86_400 * NS_PER_S

Ranges = list[tuple[int, int]]
"""Ascending numbers. Each pair has a first number, and the one after the last."""
Expectation = Literal["failover", "no-failover"]
# Guards the events file, to which the writers, the reader and the checks append from their threads.
_EVENTS_LOCK: Final = threading.Lock()


class DrillPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a drill.

    Attributes:
        engine, url, table: the engine, the address, and the table's name.
        rate_per_s, duration_s, timeout_s, settle_s, trigger, times, reader_url, spawn_rate, expect:
            as given by the options.
        workload: the locustfile.
        users: its number of users.
    """

    engine: str
    url: str
    # It goes into statements, also when it comes from a run folder.
    table: Annotated[str, msgspec.Meta(pattern=rf"\A{TABLE_PREFIX}[0-9a-f]{{8}}\Z")]
    rate_per_s: Annotated[float, msgspec.Meta(ge=0.01, le=10**6)]
    duration_s: float
    timeout_s: float
    settle_s: float
    trigger: str = ""
    times: int = 0
    reader_url: str = ""
    requirements: tuple[Threshold, ...] = ()
    workload: CustomWorkload | None = None
    users: int = 0
    spawn_rate: float | None = None
    expect: Expectation | None = None

    def __post_init__(self) -> None:
        if any(requirement.comparison not in COMPARISONS for requirement in self.requirements):
            raise ValueError("a requirement has an unknown comparison")

    @property
    def interval_ns(self) -> int:
        return round(NS_PER_S / self.rate_per_s)

    @property
    def is_about_reads(self) -> bool:
        """Whether the drill has a result even without an outage."""
        return bool(self.reader_url) and not (self.trigger or self.workload or self.expect)


class DrillManifest(RunHeader, kw_only=True):
    """``manifest.json`` of a drill.

    Attributes:
        began_at: when the drill began to write, in local time with its offset from UTC.
        place: the drill's table in the engine's terms.
        durability, client_setting: the settings that decided what its writes waited for at the
            start.
        replication: what those settings meant. It is None or absent if unknown.
        revealed: what the cluster revealed at the start of the drill.
    """

    plan: DrillPlan
    began_at: datetime
    place: str
    engine_version: str
    durability: str
    replication: Replication | None = None
    revealed: Revealed = Revealed()
    client_setting: str = ""
    cleanup_error: str = ""

    @property
    def service(self) -> str:
        """The title of the managed service that runs the cluster, if one was recognized."""
        service = service_named(self.revealed.manager)
        return service.title if service else ""


class Attempt(Operation, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A write in the format of any history.

    Attributes:
        process, key, value: the write's number.
        node: the server that the write was sent to. It is absent if the login failed.
        symptom: how the attempt failed.
        error: the first 200 characters of the message.
        is_fresh: whether a new connection was opened for it, or a pooler sent it to another server
            than the previous write of its connection.
        paused_ns: how long the drill itself did not run since the previous line.
        found: the number of a former primary's write that this server had right afterward;
            otherwise 0.
    """

    key: Annotated[int, msgspec.Meta(ge=0, le=10**8)]
    end_ns: Annotated[int, msgspec.Meta(ge=0, le=MAX_TIME_NS)]
    symptom: Symptom | None = None
    error: str = ""
    is_fresh: bool = False
    paused_ns: Annotated[int, msgspec.Meta(ge=0, le=MAX_TIME_NS)] = 0
    found: int = 0

    @property
    def is_stranded(self) -> bool:
        """Whether it failed because an open connection stayed on a read-only server."""
        return self.symptom is Symptom.READ_ONLY and not self.is_fresh


class Check(msgspec.Struct, frozen=True, kw_only=True, tag="check"):
    """A comparison of the table with the history.

    Attributes:
        at_ns: the check covers the writes that had ended by this time.
        server: the server that it read them from.
        lost, committed: the acknowledged writes that are missing, and the writes with an unknown
            outcome that are present. Their numbers are given as pairs of a first number and the one
            after the last.
        is_final: whether this is the final check.
        is_deferred: whether a later command made it, such as ``--resume``, when any server may have
            been the leader.
    """

    at_ns: int
    server: str
    lost: Ranges
    committed: Ranges
    is_final: bool = False
    is_deferred: bool = False


class Round(msgspec.Struct, frozen=True, kw_only=True, tag="round"):
    """One run of the trigger.

    Attributes:
        start_ns, end_ns: when the command started and ended.
        exit_code: None if it had to be stopped.
        output_file: the file with its output.
    """

    number: int
    start_ns: int
    end_ns: int
    exit_code: int | None
    output_file: str


class Reads(msgspec.Struct, kw_only=True, tag="reads"):
    """What the reader saw of some writes.

    Attributes:
        writes, stale, never_visible, on_leader, on_unknown, errors, unanswered: as in the summary's
            ``reader``.
        visible_ms: for each delay, the number of writes that became visible after that long.
    """

    writes: int = 0
    stale: int = 0
    visible_ms: dict[float, int] = {}
    never_visible: int = 0
    on_leader: int = 0
    on_unknown: int = 0
    errors: int = 0
    unanswered: int = 0


class Sighting(msgspec.Struct, frozen=True, tag="sighting"):
    """The first time that a server said this about itself.

    Attributes:
        server: its name in the history, which is the same at each of its addresses.
    """

    at_ns: int
    server: str
    identity: Server


class Suspect(msgspec.Struct, frozen=True, tag="suspect"):
    """A listed host began or ceased to look like a second primary.

    Attributes:
        host: its position in the address, starting at 0.
        server: its entry in the summary's ``suspects``, or empty if it no longer has one.
    """

    host: int
    server: str


class Start(msgspec.Struct, frozen=True, tag="start"):
    """When a server process started.

    Attributes:
        address: the part of the server's name that a restart keeps.
        at_ns: when it started.
    """

    server: str
    address: str
    at_ns: int


class Host(msgspec.Struct, frozen=True, tag="host"):
    """Where a login first reached a server whose name does not say that.

    Attributes:
        address: the server's entry in the summary's ``addresses``.
    """

    server: str
    address: str


class Skip(msgspec.Struct, frozen=True, tag="skip"):
    """A login skipped a host with this symptom, although the address does not ask for that.

    Attributes:
        symptom: one entry of the summary's ``skipped_hosts``.
    """

    symptom: Symptom


class Setting(msgspec.Struct, frozen=True, kw_only=True, tag="setting"):
    """How the leader replicated after an outage.

    Attributes:
        durability, replication, revealed: as in the manifest, but after an outage.
    """

    at_ns: int
    server: str
    durability: str
    replication: Replication | None
    revealed: Revealed


class Prompt(msgspec.Struct, frozen=True, tag="prompt"):
    """The user was asked to cause a fault that need not show as an outage.

    Attributes:
        at_ns: when a drill with ``--expect no-failover`` asked for the fault.
    """

    at_ns: int


Event = Check | Round | Reads | Sighting | Suspect | Start | Host | Skip | Setting | Prompt


class DrillRun(msgspec.Struct, frozen=True):
    folder: Path
    manifest: DrillManifest
    truncated: list[str] = []

    def attempts(self) -> Iterator[Attempt]:
        """Yield the writes in the order in which they ended."""
        path, previous_ns = self.folder / HISTORY_FILE, 0
        for line_number, attempt in enumerate(read_records(path, Attempt), 1):
            if attempt.end_ns < previous_ns:
                raise damaged_line(path, line_number, "it ends before the previous line")
            previous_ns = attempt.end_ns
            yield attempt

    @property
    def requests_path(self) -> Path:
        return self.folder / APPLICATION_FOLDER / request_log.FILE_NAME

    def requests(self) -> Iterator[request_log.Line]:
        """Yield the log of the application's requests, in the order of time."""
        return read_records(self.requests_path, request_log.Line)

    def background_exceptions(self) -> list[str]:
        """Return a sentence on each exception that ended a greenlet or a thread of the load."""
        failures = read_first_failures(self.folder / APPLICATION_FOLDER)
        return [f"{failure.sentence}." for failure in failures if failure.name == BACKGROUND]

    def events[Record](self, event_type: type[Record]) -> Iterator[Record]:
        events = read_records(self.folder / EVENTS_FILE, Event)
        return (event for event in events if isinstance(event, event_type))

    def trigger_ns(self) -> int | None:
        """Return from when the user's first fault may have taken effect, if that is known."""
        starts_ns = [round_.start_ns for round_ in self.events(Round)]
        return min([*starts_ns, *(prompt.at_ns for prompt in self.events(Prompt))], default=None)

    def lacking_records(self, *, is_checked: bool = False) -> Iterator[str]:
        """Yield the files that end before the final check, which is at the end of the drill.

        Args:
            is_checked: whether that check is known to have been made.
        """
        final_ns = max((check.at_ns for check in self.events(Check) if check.is_final), default=0)
        if not final_ns and (is_checked or _was_checked(self.folder)):
            yield EVENTS_FILE
        if _end_ns(self.folder / HISTORY_FILE) < final_ns:
            yield HISTORY_FILE
        if self.requests_path.exists() and _end_ns(self.requests_path) < final_ns - _SILENCE_NS:
            yield self.requests_path.relative_to(self.folder).as_posix()

    def add(self, event: Event) -> None:
        """Append an event, in place of the truncated line that a killed drill may have left."""
        with _EVENTS_LOCK, (self.folder / EVENTS_FILE).open("a+b") as file:
            file.seek(max(file.seek(0, os.SEEK_END) - 1, 0))
            if file.read(1) not in {b"", b"\n"}:
                file.seek(0)
                file.truncate(sum(len(line) for line in file if line.endswith(b"\n")))
            file.write(msgspec.json.encode(event) + b"\n")


def _end_ns(path: Path) -> int:
    match last_record(path):
        case {"end_ns": int(end_ns)}:
            return end_ns
        case _:
            return 0


def _was_checked(folder: Path) -> bool:
    """Whether an earlier report shows that the events had a final check. A drill can lack one."""
    try:
        summary = read_json(folder / "summary.json", RUN_DOCUMENT, dict)
    except OSError, ValueError:
        return False
    return bool(summary.get("is_verified")) or EVENTS_FILE in summary.get("truncated", ())


def read(folder: Path) -> DrillRun:
    try:
        values = read_manifest(folder)
        if values.get("kind") == DRILL:
            run = DrillRun(folder, msgspec.convert(values, DrillManifest))
            return replace(run, truncated=find_truncated(folder, values, run.lacking_records))
        problem = "it is another kind of run"
    except (OSError, ValueError, UsageError, msgspec.MsgspecError) as error:
        problem = str(error).rstrip(".")
    raise UsageError(
        f"{folder} cannot be read as a drill ({problem}). To list your runs, use `quorumeter runs`."
    )


def rounded_s(duration_ns: float) -> float:
    return round(duration_ns / NS_PER_S, 3)


def extend(ranges: Ranges, numbers: Iterable[int]) -> None:
    """Append ascending numbers that are larger than all in the ranges."""
    for number in numbers:
        first = ranges.pop()[0] if ranges and ranges[-1][1] == number else number
        ranges.append((first, number + 1))


def contains(ranges: Ranges, number: int) -> bool:
    index = bisect_right(ranges, number, key=itemgetter(0))
    return index > 0 and number < ranges[index - 1][1]


def difference(ranges: Ranges, others: Ranges) -> Iterator[tuple[int, int]]:
    """Yield the ranges of the numbers that are not in ``others``."""
    for first, end in ranges:
        index = bisect_right(others, first, key=itemgetter(1))
        number = first
        while number < end and index < len(others):
            other_first, other_end = others[index]
            if number < other_first:
                yield number, min(end, other_first)
            number = other_end
            index += 1
        if number < end:
            yield number, end


def size(ranges: Ranges) -> int:
    return sum(end - first for first, end in ranges)
