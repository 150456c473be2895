"""The files of a drill. They are read as streams, because a day has millions of writes.

docs/reference/run-files.md explains each field. Times are in ns since ``began_at``.
"""

import os
import threading
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from datetime import datetime
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Final, Literal, TypeVar

import msgspec

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.requirements import Requirement
from orchestration.config.thresholds import COMPARISONS
from orchestration.engines.interface.probe import TABLE_PREFIX, Replication, Symptom
from orchestration.engines.interface.revealed import Revealed
from orchestration.errors import UsageError
from orchestration.histories.operation import Operation
from orchestration.load.contract import request_log
from orchestration.runs.folder import DRILL
from orchestration.runs.record_lines import damaged_line, read_records
from orchestration.runs.records import RunHeader, read_manifest

HISTORY_FILE: Final = "history.jsonl"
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
Record = TypeVar("Record")
# Guards the events file, to which the writers, the reader and the checks append from their threads.
_EVENTS_LOCK: Final = threading.Lock()


class DrillPlan(msgspec.Struct, frozen=True, kw_only=True):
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
    requirements: tuple[Requirement, ...] = ()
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
    plan: DrillPlan
    began_at: datetime
    place: str
    engine_version: str
    durability: str
    replication: Replication | None = None
    revealed: Revealed = Revealed()
    client_setting: str | None = None


class Attempt(Operation, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A write in the format of any history. Its key and its value are its number.

    Attributes:
        is_fresh: whether it had a new connection, or a pooler sent it to another server.
        paused_ns: how long the drill itself did not run since the previous line.
    """

    key: Annotated[int, msgspec.Meta(ge=0, le=10**8)]
    end_ns: Annotated[int, msgspec.Meta(ge=0, le=MAX_TIME_NS)]
    symptom: Symptom | None = None
    error: str = ""
    is_fresh: bool = False
    paused_ns: Annotated[int, msgspec.Meta(ge=0, le=MAX_TIME_NS)] = 0

    @property
    def is_stranded(self) -> bool:
        """Whether it failed because an open connection stayed on a read-only server."""
        return self.symptom is Symptom.READ_ONLY and not self.is_fresh


class Check(msgspec.Struct, frozen=True, kw_only=True, tag="check"):
    """A comparison of the table with all writes that had ended by ``at_ns``.

    Attributes:
        lost: the acknowledged writes that are missing.
        committed: the writes with an unknown outcome that are present.
        is_deferred: whether a later command made it, when any server may have been the leader.
    """

    at_ns: int
    server: str
    lost: Ranges
    committed: Ranges
    is_final: bool = False
    is_deferred: bool = False


class Round(msgspec.Struct, frozen=True, kw_only=True, tag="round"):
    """One run of the trigger. ``exit_code`` is None if it had to be stopped."""

    number: int
    start_ns: int
    end_ns: int
    exit_code: int | None
    output_file: str


class Reads(msgspec.Struct, kw_only=True, tag="reads"):
    """What the reader saw of some writes.

    Attributes:
        visible_ms: by delay, how many writes became visible after that long.
        never_visible: how many had not become visible when the reader stopped waiting.
        on_leader: how many were read from the server that had acknowledged them.
    """

    writes: int = 0
    stale: int = 0
    visible_ms: dict[float, int] = {}
    never_visible: int = 0
    on_leader: int = 0
    errors: int = 0


class Start(msgspec.Struct, frozen=True, tag="start"):
    """When a server process started. ``address`` is the part of its name that a restart keeps."""

    server: str
    address: str
    at_ns: int


class Skip(msgspec.Struct, frozen=True, tag="skip"):
    """A login skipped a host with this symptom, although the address does not ask for that."""

    symptom: Symptom


class Setting(msgspec.Struct, frozen=True, kw_only=True, tag="setting"):
    """How the leader replicated after an outage. The manifest has the same for the start."""

    at_ns: int
    server: str
    durability: str
    replication: Replication | None
    revealed: Revealed


class Prompt(msgspec.Struct, frozen=True, tag="prompt"):
    """The user was asked to cause a fault that need not show as an outage."""

    at_ns: int


Event = Check | Round | Reads | Start | Skip | Setting | Prompt


class DrillRun(msgspec.Struct, frozen=True):
    folder: Path
    manifest: DrillManifest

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

    def events(self, event_type: type[Record]) -> Iterator[Record]:
        events = read_records(self.folder / EVENTS_FILE, Event)
        return (event for event in events if isinstance(event, event_type))

    def trigger_ns(self) -> int | None:
        """Return from when the user's first fault may have taken effect, if that is known."""
        starts_ns = [round_.start_ns for round_ in self.events(Round)]
        return min([*starts_ns, *(prompt.at_ns for prompt in self.events(Prompt))], default=None)

    def add(self, event: Event) -> None:
        """Append an event, in place of the truncated line that a killed drill may have left."""
        with _EVENTS_LOCK, (self.folder / EVENTS_FILE).open("a+b") as file:
            file.seek(max(file.seek(0, os.SEEK_END) - 1, 0))
            if file.read(1) not in {b"", b"\n"}:
                file.seek(0)
                file.truncate(sum(len(line) for line in file if line.endswith(b"\n")))
            file.write(msgspec.json.encode(event) + b"\n")


def read(folder: Path) -> DrillRun:
    try:
        values = read_manifest(folder)
        if values.get("kind") == DRILL:
            return DrillRun(folder, msgspec.convert(values, DrillManifest))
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
