"""The files of a drill on a simulated database that follows a script, and the truth about it."""

import itertools
import json
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from orchestration.cli.drill_options import _parse_requirements
from orchestration.failover.drill import records
from orchestration.load.contract.request_log import Response

S = 10**9
LATENCY_NS = 2_000_000
PROBE_NS = S // 10
TIMEOUT_NS = 3 * S
SUSPENDED = "unobserved"
ERRORS = {
    "refused": "connection refused",
    "timed_out": "no response within 3 s",
    "read_only": "cannot execute INSERT in a read-only transaction",
    "error": "too many connections",
}


@dataclass(frozen=True)
class Incident:
    """What happens to the database, and the steady time after it.

    Attributes:
        phases: what clients see, and for how many seconds. With SUSPENDED the drill does not run.
        successor: "new", "same", "previous", or "none" if the database stays down.
        lost_s: the writes of this much time before the incident are lost.
        delayed_s: as many are missing at the next check, and present afterward.
        split_brain_s: how long the old server keeps acknowledging on open connections.
        late_s: when, after the recovery, the old server acknowledges the writes in flight.
    """

    phases: tuple[tuple[str, float], ...] = (("refused", 2.0),)
    successor: str = "new"
    lost_s: float = 0.0
    delayed_s: float = 0.0
    split_brain_s: float = 0.0
    late_s: float = 0.0
    steady_s: float = 3.0
    is_checked: bool = True


@dataclass
class Truth:
    incident: Incident
    start_ns: int
    old_server: str
    new_server: str = ""
    lost: list[Write] = field(default_factory=list)
    unknown: int = 0
    committed: int = 0


class Write(NamedTuple):
    end_ns: int
    key: int
    start_ns: int
    outcome: str
    node: str | None
    is_fresh: bool
    symptom: str | None


def ns(seconds):
    return round(seconds * S)


def ranges(numbers):
    runs = itertools.groupby(enumerate(sorted(numbers)), lambda pair: pair[1] - pair[0])
    return [(pairs[0][1], pairs[-1][1] + 1) for pairs in (list(run) for _, run in runs)]


class Simulation:
    def __init__(self, incidents, *, rate=20, warmup_s=3.0, name="db{}.example:5432".format):
        self.rate, self.interval_ns = rate, S // rate
        self.writes, self.truths, self.check_times, self.pauses = [], [], [], []
        # For each write that is ever missing, from when until when.
        self.missing, self.committed = {}, set()
        self._names = map(name, itertools.count(1))
        self.now_ns, self.server, self._previous = 0, next(self._names), None
        self._write_steadily(self.server, 0, ns(warmup_s))
        self.now_ns = ns(warmup_s)
        for incident in incidents:
            self._play(incident)
        self._hold_back_during_pauses()

    @property
    def acknowledged(self):
        return [write for write in self.writes if write.outcome == "ok"]

    def _add(self, start_ns, outcome, node, *, is_fresh=False, symptom=None, end_ns=None):
        end_ns = end_ns or start_ns + LATENCY_NS
        write = Write(end_ns, len(self.writes) + 1, start_ns, outcome, node, is_fresh, symptom)
        self.writes.append(write)
        return write

    def _write_steadily(self, server, start_ns, end_ns, *, step_ns=0, is_fresh=False):
        times = range(start_ns, end_ns, step_ns or self.interval_ns)
        return [self._add(at_ns, "ok", server, is_fresh=is_fresh) for at_ns in times]

    def _play(self, incident):
        start_ns, old = self.now_ns, self.server
        self.truths.append(truth := Truth(incident, start_ns, old))
        present = [
            write
            for write in self.acknowledged
            if self.missing.get(write.key, (0, 0))[1] <= start_ns
        ]
        truth.lost += [
            write for write in present if write.start_ns >= start_ns - ns(incident.lost_s)
        ]
        self._fail(incident, truth)
        if incident.successor != "none":
            self._recover(incident, truth)
        for write in present:
            if write.start_ns >= start_ns - ns(incident.delayed_s):
                self.missing[write.key] = start_ns, self.now_ns - 1
        for write in truth.lost:
            self.missing[write.key] = start_ns, float("inf")

    def _fail(self, incident, truth):
        in_flight = [self.now_ns, self.now_ns + 1] if incident.phases else []
        for symptom, length_s in incident.phases:
            start_ns, self.now_ns = self.now_ns, self.now_ns + ns(length_s)
            if symptom == SUSPENDED:
                self.pauses.append((start_ns, self.now_ns))
                continue
            for at_ns in range(start_ns + 2, self.now_ns, PROBE_NS):
                end_ns = at_ns + TIMEOUT_NS if symptom == "timed_out" else None
                end_ns = end_ns and min(end_ns, self.now_ns + ns(incident.steady_s / 2))
                self._add(at_ns, "failed", None, is_fresh=True, symptom=symptom, end_ns=end_ns)
        for at_ns, is_first in zip(in_flight, (True, False), strict=False):
            symptom = incident.phases[0][0]
            if incident.late_s:
                end_ns = self.now_ns + ns(incident.late_s)
                late = self._add(at_ns, "ok", self.server, is_fresh=is_first, end_ns=end_ns)
                truth.lost.append(late)
            elif symptom != SUSPENDED:
                write = self._add(at_ns, "unknown", self.server, symptom=symptom)
                self.committed |= {write.key} if is_first else set()
                truth.unknown, truth.committed = truth.unknown + 1, truth.committed + is_first

    def _recover(self, incident, truth):
        old, recovered_ns = self.server, self.now_ns
        if incident.successor != "same":
            is_back = incident.successor == "previous"
            self.server, self._previous = self._previous if is_back else next(self._names), old
            truth.new_server = self.server
        settled_ns = recovered_ns + ns(incident.split_brain_s)
        self.now_ns = settled_ns + ns(incident.steady_s)
        truth.lost += self._write_steadily(old, recovered_ns + S // 100, settled_ns)
        # Connections to a former server join the pool only once it has proved to be the leader.
        pooled_ns = (
            settled_ns + 3 * S // 2 if incident.successor == "previous" else recovered_ns + 1
        )
        pooled_ns = min(pooled_ns, self.now_ns)
        self._write_steadily(self.server, recovered_ns, pooled_ns, step_ns=PROBE_NS, is_fresh=True)
        self._write_steadily(self.server, pooled_ns, self.now_ns)
        if incident.is_checked:
            self.check_times.append(self.now_ns - ns(incident.steady_s / 3))

    def _hold_back_during_pauses(self):
        for start_ns, end_ns in self.pauses:
            self.writes = [
                write._replace(end_ns=end_ns) if start_ns < write.end_ns < end_ns else write
                for write in self.writes
            ]
        self.writes.sort()

    def history(self):
        pauses = self.pauses[:]
        for write in self.writes:
            line = {"process": write.key, "kind": "write", "value": write.key, **write._asdict()}
            line["error"] = ERRORS.get(write.symptom, "")
            while pauses and pauses[0][1] <= write.end_ns:
                start_ns, end_ns = pauses.pop(0)
                line["paused_ns"] = line.get("paused_ns", 0) + end_ns - start_ns
            yield line

    def check(self, at_ns, *, is_final=False):
        ended = [write for write in self.writes if write.end_ns <= at_ns]
        spells = {
            write.key: self.missing[write.key] for write in ended if write.key in self.missing
        }
        return {
            "type": "check",
            "at_ns": ended[-1].end_ns,
            "server": "",
            "lost": ranges(key for key, (first, end) in spells.items() if first <= at_ns < end),
            "committed": ranges(write.key for write in ended if write.key in self.committed),
            "is_final": is_final,
        }

    def save(self, folder, *, is_final=True, reads=None, trigger="", require="", **manifest):
        events = [self.check(at_ns) for at_ns in self.check_times]
        events += [self.check(float("1e18"), is_final=True)] if is_final else []
        events += [{"type": "reads", **reads}] if reads is not None else []
        for number, truth in enumerate(self.truths if trigger else (), 1):
            times = {"start_ns": truth.start_ns - S // 4, "end_ns": truth.start_ns + S}
            output = {"exit_code": 0, "output_file": f"trigger-{number}.log"}
            events.append({"type": "round", "number": number, **times, **output})
        plan = {
            "rate_per_s": self.rate,
            "trigger": trigger,
            "times": len(self.truths) if trigger else 0,
            "reader_url": "" if reads is None else "postgresql://app@replica.example/shop",
        }
        return write_run(folder, self.history(), events, plan, require, **manifest)


def add_application(run, down_s, step_s=0.1):
    """Log a request of each name at each step. It fails between the two times of its name."""
    end_ns = max(attempt.end_ns for attempt in run.attempts())
    lines = []
    for at_ns in range(ns(step_s), end_ns, ns(step_s)):
        for name, (from_s, until_s) in down_s.items():
            error = "http_500" if ns(from_s) <= at_ns < ns(until_s) else ""
            lines.append(Response(name, at_ns - S // 100, at_ns, error))
    run.requests_path.parent.mkdir()
    run.requests_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    return run


def write_run(folder, history, events, plan, require="", **changes):
    requirements = _parse_requirements(require, "--require") if require else ()
    names = ("quantity", "comparison", "limit", "text")
    manifest = {
        "kind": "drill",
        "run": "drill/20250601T100200Z",
        "command": ["quorumeter", "drill", "postgresql://app@db.example/shop"],
        "versions": {"quorumeter": "0.3.0"},
        "started_at": "2025-06-01T10:02:00Z",
        "began_at": "2025-06-01T10:02:00Z",
        "status": "complete",
        "place": "the table quorumeter_drill_1f0c9a7e",
        "engine_version": "PostgreSQL 17.2",
        "durability": "synchronous_commit = on",
        "plan": {
            "engine": "postgres",
            "url": "postgresql://app@db.example/shop",
            "table": "quorumeter_drill_1f0c9a7e",
            "duration_s": 86_400,
            "timeout_s": 300,
            "settle_s": 10,
            "requirements": [
                {name: getattr(test, name) for name in names} for test in requirements
            ],
        }
        | plan,
    }
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "manifest.json").write_text(json.dumps(manifest | changes), encoding="utf-8")
    for name, lines in ((records.HISTORY_FILE, history), (records.EVENTS_FILE, events)):
        with (folder / name).open("w", encoding="utf-8", newline="\n") as file:
            file.writelines(f"{json.dumps(line)}\n" for line in lines)
    return records.read(folder)
