"""Reads the runs that advice can use, and says on which cluster each was made.

A `StoredRun` has what a manifest says, which suffices to choose among runs. The results are read
only on request, so that old runs cost little time.
"""

from collections.abc import Callable, Mapping, Sequence
from copy import replace
from dataclasses import dataclass
from functools import cache, partial
from itertools import dropwhile
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from orchestration import shell
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.rehearsal import Fault
from orchestration.decide.estimate.report import EstimateRun
from orchestration.decide.estimate.report import read as read_estimate
from orchestration.engines.interface.identity import Identity, identify
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.errors import UsageError
from orchestration.failover.chaos import results as chaos_results
from orchestration.failover.chaos.results import ChaosRun, ChaosSummary
from orchestration.failover.drill import records as drill_records
from orchestration.failover.drill import results as drill_results
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.analysis.doubts import (
    APPLICATION_DOUBTS,
    describe_doubt,
    find_doubts,
)
from orchestration.failover.drill.records import DrillManifest, DrillRun, Setting
from orchestration.failover.drill.summary import DrillSummary, OutageResult
from orchestration.failover.rehearsal import results as rehearsal_results
from orchestration.failover.rehearsal.records import RehearsalManifest
from orchestration.failover.rehearsal.summary import RehearsalSummary
from orchestration.latency.records.run import Manifest, Run, read_run
from orchestration.latency.saturate.report import read as read_search
from orchestration.latency.saturate.results import SearchRun
from orchestration.runs import folder
from orchestration.runs.engines import recorded_engine
from orchestration.runs.manifest import read_manifest
from orchestration.runs.truncation import TruncatedRunError
from orchestration.system import silence
from orchestration.text import series


class Drill(NamedTuple):
    manifest: DrillManifest
    summary: DrillSummary
    later_readings: Sequence[Revealed] = ()

    @property
    def outages(self) -> list[OutageResult]:
        """Its outages, each with the k that it counts for.

        A server that stops waiting after a stall does so because of its setting, such as MySQL's
        timeout. So only a new server can lower the k that counts.
        """
        outages = self.summary.outages[:1]
        for outage in self.summary.outages[1:]:
            previous = outages[-1]
            if not previous.new_server and previous.k is not None and outage.k is not None:
                outages.append(replace(outage, k=max(outage.k, previous.k)))
            else:
                outages.append(outage)
        return outages

    def lost_after_leaving(self, k: int | None) -> int:
        """Return how many writes were lost after a failover had ended this k for a lower one."""
        later = dropwhile(lambda outage: outage.k != k, self.outages)
        return sum(
            outage.lost or 0 for outage in later if outage.k is not None and outage.k < (k or 0)
        )

    @property
    def doubts(self) -> list[str]:
        """Why its results on the database are incomplete."""
        return [
            describe_doubt(doubt, self.summary)
            for doubt in find_doubts(self.summary, self.manifest.plan)
            if doubt not in APPLICATION_DOUBTS
        ]


class Chaos(NamedTuple):
    records: ChaosRun
    summary: ChaosSummary


CostRun = Run | EstimateRun
AnyRun = CostRun | Drill | Chaos | SearchRun | RehearsalSummary


class Origin(NamedTuple):
    """The cluster on which a run was made; ``url`` is empty if Quorumeter started it.

    Attributes:
        readings: what it revealed at the start of the run, and after each outage.
    """

    run: str
    engine: str
    url: str
    readings: Sequence[Revealed]

    @property
    def identity(self) -> Identity:
        first, *later = self.readings
        return identify(recorded_engine(self.engine), self.url, first, later)

    @property
    def hides_k(self) -> bool:
        """Whether it did so at the start of the run."""
        return recorded_engine(self.engine).hidden_quorum(self.readings[0]) is not None

    @property
    def timestamp(self) -> str:
        return self.run.rpartition("/")[2]


def hidden_quorum(history: Sequence[Origin]) -> HiddenQuorum | None:
    """Return None unless a cluster hid its k, and no other reading showed its replication."""
    newest = None
    for origin in sorted(history, key=lambda origin: origin.timestamp):
        for reading in origin.readings:
            hidden = recorded_engine(origin.engine).hidden_quorum(reading)
            if hidden is None and (reading.quorum is not None or reading.followers):
                return None
            newest = hidden or newest
    return newest


def origin_of(run: CostRun | Drill | SearchRun) -> Origin:
    if isinstance(run, Drill):
        return _origin_of_drill(run.manifest, run.later_readings)
    if isinstance(run, SearchRun):
        return origin_of(run.run)
    manifest = run if isinstance(run, EstimateRun) else run.manifest
    return _origin(manifest.run, manifest.clusters[0], manifest.revealed)


def _origin_of_drill(manifest: DrillManifest, later_readings: Sequence[Revealed]) -> Origin:
    first = replace(manifest.revealed, quorum=protection.initial_quorum(manifest))
    return Origin(manifest.run, manifest.plan.engine, manifest.plan.url, [first, *later_readings])


def _origin(run: str, spec: ClusterSpec, revealed: Revealed) -> Origin:
    return Origin(run, spec.engine, spec.attached.url if spec.attached else "", [revealed])


def truncated_files(run: AnyRun) -> list[str]:
    if isinstance(run, EstimateRun):  # its manifest is its only record
        return []
    if isinstance(run, Drill | Chaos):
        return run.summary.truncated or []
    if isinstance(run, SearchRun):
        return run.run.truncated
    return run.truncated or []


class PlannedFaults(NamedTuple):
    """What a rehearsal set out to test.

    Attributes:
        unsupported: the faults that its system, or this one, cannot inject.
    """

    k: int
    fault_s: float
    faults: frozenset[Fault]
    unsupported: frozenset[Fault] = frozenset()


@dataclass(frozen=True, eq=False, kw_only=True)
class StoredRun:
    """A run whose results have not been read yet.

    Attributes:
        read: returns the results, or raises `UsageError`.
        followers: None if a drill did not see them.
        spec: None except for a chaos run.
        workload: None for a built-in workload.
        scenario: for a sweep, the `scenario_key` of its ``--scenario``.
        has_swept_quorum: whether it is a sweep or a search with a k above 0.
        planned: None except for a rehearsal.
    """

    path: Path
    kind: str
    origin: Origin
    read: Callable[[], AnyRun]
    status: str = "complete"
    followers: int | None = None
    spec: ClusterSpec | None = None
    workload: CustomWorkload | None = None
    scenario: str = ""
    has_swept_quorum: bool = False
    planned: PlannedFaults | None = None


def scenario_key(argument: str) -> str:
    """The file's name still matches after the runs have been copied to another checkout."""
    return Path(argument.replace("\\", "/")).name.removesuffix(".toml")


def read_drill(path: Path) -> Drill:
    drill = drill_records.read(path)
    return Drill(drill.manifest, drill_results.summarise(drill), _later_readings(drill))


def _later_readings(drill: DrillRun) -> list[Revealed]:
    return [setting.revealed for setting in drill.events(Setting)]


def _read_chaos(path: Path) -> Chaos:
    records = chaos_results.read(path)
    # Only a run's own charts need these, and they are most of its memory.
    records.parts = [replace(part, timeline={}, response_ms={}) for part in records.parts]
    return Chaos(records, chaos_results.summarise(records))


_MANIFESTS: Final = "*/*/manifest.json"
_READERS: Final[Mapping[str, Callable[[Path], AnyRun]]] = {
    folder.SWEEP: read_run,
    folder.ESTIMATE: read_estimate,
    folder.DRILL: read_drill,
    folder.CHAOS: _read_chaos,
    folder.SATURATE: read_search,
    folder.REHEARSAL: rehearsal_results.read,
}


def _open(path: Path, kind: str) -> StoredRun:
    """Raises `UsageError` if the manifest cannot be read."""
    read = cache(partial(_READERS[kind], path))
    try:
        fields = _FIELDS[kind](path, read_manifest(path))
    except (OSError, LookupError, ValueError, msgspec.MsgspecError) as problem:
        read()  # its error says more
        raise UsageError(f"{path / 'manifest.json'} is damaged: {problem}") from problem
    return StoredRun(path=path, kind=kind, read=read, **fields)


def _fields_of_benchmark(_: Path, values: Mapping[str, Any]) -> dict[str, Any]:
    manifest = msgspec.convert(values, Manifest)
    return {
        "origin": _origin(manifest.run, manifest.clusters[0], manifest.revealed),
        "status": manifest.status,
        "followers": manifest.cluster.followers,
        "workload": manifest.custom,
        "scenario": scenario_key(shell.value_of(manifest.command, "--scenario")),
        "has_swept_quorum": any(manifest.settings.quorums),
    }


def _fields_of_estimate(_: Path, values: Mapping[str, Any]) -> dict[str, Any]:
    estimate = msgspec.convert(values, EstimateRun)
    return {"origin": origin_of(estimate), "followers": estimate.clusters[0].followers}


def _fields_of_drill(path: Path, values: Mapping[str, Any]) -> dict[str, Any]:
    manifest = msgspec.convert(values, DrillManifest)
    return {
        "origin": _origin_of_drill(manifest, _later_readings(DrillRun(path, manifest))),
        "followers": manifest.revealed.followers,
    }


def _fields_of_chaos(_: Path, values: Mapping[str, Any]) -> dict[str, Any]:
    spec = msgspec.convert(values["clusters"], list[ClusterSpec])[0]
    return {"origin": _origin(msgspec.convert(values["run"], str), spec, Revealed()), "spec": spec}


def _fields_of_rehearsal(_: Path, values: Mapping[str, Any]) -> dict[str, Any]:
    manifest = msgspec.convert(values, RehearsalManifest)
    plan = manifest.plan
    unsupported = frozenset(manifest.unsupported)
    faults = frozenset(plan.faults) - unsupported
    if not silence.is_supported():
        unsupported |= {"dead-host"}
    return {
        "origin": _origin(manifest.run, manifest.clusters[0], Revealed()),
        "workload": replace(plan.workload, app=plan.app),
        "planned": PlannedFaults(plan.k, plan.fault_s, faults, unsupported),
    }


_FIELDS: Final[Mapping[str, Callable[[Path, Mapping[str, Any]], dict[str, Any]]]] = {
    folder.SWEEP: _fields_of_benchmark,
    folder.ESTIMATE: _fields_of_estimate,
    folder.DRILL: _fields_of_drill,
    folder.CHAOS: _fields_of_chaos,
    folder.SATURATE: _fields_of_benchmark,
    folder.REHEARSAL: _fields_of_rehearsal,
}


def open_named(paths: Sequence[Path]) -> list[StoredRun]:
    """Return these runs, newest first, or raise `UsageError` if one of them is damaged."""
    runs = []
    for path in dict.fromkeys(path.resolve() for path in reversed(paths)):
        kind = folder.run_type_name(path)
        if kind not in _READERS:
            raise UsageError(f"{path} is a {kind} run. Pass only runs of {series(_READERS)}.")
        run = _open(path, kind)
        if truncated := truncated_files(run.read()):
            raise TruncatedRunError(path, truncated)
        runs.append(run)
    return sorted(runs, key=lambda run: run.origin.timestamp, reverse=True)


def holds_runs(path: Path) -> bool:
    """Whether this is a folder that a command received as --out, rather than one run."""
    return not (path / "manifest.json").exists() and any(path.glob(_MANIFESTS))


def open_all(root: Path) -> tuple[list[StoredRun], dict[Path, UsageError]]:
    """Return the runs below a root, newest first, and those whose manifests cannot be read."""
    manifests = sorted(root.glob(_MANIFESTS), key=lambda path: path.parent.name)
    # A folder beside a manifest is part of the shipped example, which was measured elsewhere.
    paths = [
        path.parent for path in reversed(manifests) if not (path.parents[1] / path.name).exists()
    ]
    runs, unreadable = [], {}
    for path in paths:
        kind = folder.run_type_name(path)
        try:
            if kind in _READERS:
                runs.append(_open(path, kind))
        except UsageError as problem:
            unreadable[path] = problem
    return runs, unreadable
