"""Advice on runs that are in memory, as if the user had named their folders."""

from copy import replace
from pathlib import Path

from orchestration.decide.advise import results
from orchestration.decide.advise.choice.decision import decide
from orchestration.decide.advise.sources.selection import select
from orchestration.decide.advise.sources.stored import (
    Chaos,
    Drill,
    Origin,
    PlannedFaults,
    StoredRun,
    origin_of,
)
from orchestration.decide.advise.wording.headline import headline
from orchestration.engines.interface.revealed import Revealed
from orchestration.failover.chaos.results import ChaosRun, ChaosSummary, summarise
from orchestration.failover.rehearsal.summary import RehearsalSummary
from orchestration.latency.saturate.results import SearchRun


def as_stored(run):
    """A chaos run that is given as its summary has no records, so it adds up with no other."""
    if isinstance(run, ChaosRun):
        run = Chaos(run, summarise(run))
    elif isinstance(run, ChaosSummary):
        run = Chaos(None, run)
    fields = _fields_of(run)
    return StoredRun(path=Path(fields["origin"].run), read=lambda: run, **fields)


def _fields_of(run):
    if isinstance(run, Chaos):
        spec = run.summary.cluster
        url = spec.attached.url if spec.attached else ""
        origin = Origin(run.summary.run, spec.engine, url, [Revealed()])
        return {"kind": "chaos", "origin": origin, "spec": spec}
    if isinstance(run, RehearsalSummary):
        faults = frozenset(result.fault for result in run.faults)
        return {
            "kind": "rehearsal",
            "origin": Origin(run.run, run.engine, "", [Revealed()]),
            "workload": replace(run.workload, app=run.app),
            "planned": PlannedFaults(run.k, run.fault_s, faults),
        }
    fields = {"origin": origin_of(run)}
    if isinstance(run, Drill):
        return fields | {"kind": "drill", "followers": run.manifest.revealed.followers}
    if isinstance(run, SearchRun):
        return fields | {"kind": "saturate"}
    return fields | {
        "kind": "sweep",
        "status": run.manifest.status,
        "followers": run.manifest.cluster.followers,
        "workload": run.manifest.custom,
    }


def subject_of(newest_first, *, is_named=False, limits=()):
    return select([*map(as_stored, newest_first)], is_named=is_named, limits=limits).subject


def advise(sweeps, chaos_runs, conditions, searches=(), folders=(), *, drills=()):
    runs = [*sweeps, *chaos_runs, *searches, *drills]
    return results.advise(subject_of(reversed(runs), is_named=True), conditions, dict(folders))


def headline_of(advice):
    return headline(advice, decide(advice))
