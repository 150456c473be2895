"""What sweeps, estimates and drills have shown about a user's existing cluster; pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from orchestration import shell
from orchestration.commands.drill import protection, sentences, verdict
from orchestration.commands.drill.summary import APPLICATION_DOUBTS, ApplicationResult
from orchestration.commands.estimate.report import EstimateRun
from orchestration.config.options import workload_options
from orchestration.report.markup import literal
from orchestration.text import count, series

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from orchestration.commands.drill.records import DrillManifest
    from orchestration.commands.drill.summary import DrillSummary
    from orchestration.engines.revealed import Revealed
    from orchestration.runs.records import Run

ANY_DRILL = 'quorumeter drill "$STAGING_URL"'
_SCHEME_AND_USER = re.compile(r"^[^/]*//(?:[^/?]*@)?")


class Origin(NamedTuple):
    """The cluster on which a run was made; ``url`` is empty if Quorumeter started it."""

    run: str
    engine: str
    url: str
    revealed: Revealed

    def difference(self, other: Origin) -> str:
        """Return a clause unless both are the same existing cluster, or both are local."""
        ids = self.revealed.cluster_id, other.revealed.cluster_id
        if all(ids):
            return f"it ran on another cluster than {other.run}" * (ids[0] != ids[1])
        # Runs often log in as different users.
        is_same = _SCHEME_AND_USER.sub("", self.url) == _SCHEME_AND_USER.sub("", other.url)
        return "" if is_same else f"it used another address than {other.run}"


def origin_of(run: Run | EstimateRun) -> Origin:
    manifest = run if isinstance(run, EstimateRun) else run.manifest
    spec = manifest.clusters[0]
    url = spec.attached.url if spec.attached else ""
    return Origin(manifest.run, spec.engine, url, manifest.revealed)


class Drill(NamedTuple):
    manifest: DrillManifest
    summary: DrillSummary

    @property
    def origin(self) -> Origin:
        manifest = self.manifest
        return Origin(manifest.run, manifest.plan.engine, manifest.plan.url, manifest.revealed)


class DrillOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one drill. With ``doubts`` it can count against a k, but never for one."""

    run: str
    k: int | None
    failovers: int
    losing_failovers: int
    lost: int
    downtimes_s: list[float]
    downtime_at_most_s: float | None
    application: ApplicationResult | None
    doubts: list[str]

    @property
    def longest_downtime_s(self) -> float:
        """That of the database or of the application."""
        return max([*self.downtimes_s, self.application.downtime_s if self.application else 0.0])

    @property
    def is_recovered(self) -> bool:
        return not self.application or self.application.is_recovered


class Estimated(msgspec.Struct, frozen=True):
    """How long commits would wait at one k, according to ``quorumeter estimate``."""

    ack: str
    wait_ms: dict[str, float | None]
    hangs: bool = False


class ExistingCluster(msgspec.Struct, frozen=True, kw_only=True):
    """The user's cluster.

    Attributes:
        is_by_priority: whether the sweep waited for particular followers, not for the fastest.
        drills: all of its drills, including those with an unknown k.
    """

    manager: str
    is_by_priority: bool
    drills: list[DrillOutcome]
    drill_command: str


def existing_cluster(cost: Run | EstimateRun, drills: Sequence[Drill]) -> ExistingCluster:
    origin = origin_of(cost)
    origins = [*(drill.origin for drill in drills), origin]
    rows, custom = (
        ([], None) if isinstance(cost, EstimateRun) else (cost.rows, cost.manifest.custom)
    )
    command = ["quorumeter", "drill", origins[0].url]
    if custom and custom.kind == "locust" and custom.host:
        command += shell.to_words(workload_options(custom) | {"--init": None})
    return ExistingCluster(
        manager=(origin if origin.url else origins[0]).revealed.manager,
        is_by_priority=any(
            row.quorum_setting and row.quorum_setting.is_by_priority for row in rows
        ),
        drills=[*map(_outcome, drills)],
        # An estimate's address is typically that of production, with a role that cannot write.
        drill_command=shell.join(command) if drills or rows else ANY_DRILL,
    )


def _outcome(drill: Drill) -> DrillOutcome:
    manifest, summary = drill
    outages = summary.outages
    if summary.expect == "no-failover":
        outages = [outage for outage in outages if outage.new_server]
    return DrillOutcome(
        run=summary.run,
        k=protection.initial_quorum(manifest),
        failovers=summary.failovers,
        losing_failovers=summary.losing_failovers,
        lost=summary.lost,
        downtimes_s=[outage.downtime_s for outage in outages],
        downtime_at_most_s=verdict.downtime_at_most_s(summary),
        application=summary.application,
        doubts=[doubt for doubt in summary.doubts if doubt not in APPLICATION_DOUBTS],
    )


def drill_warnings(cost: Origin, drills: Sequence[Drill]) -> Iterator[str]:
    """Yield what the four lines of the memo would otherwise hide."""
    if drills and not cost.url:
        yield "The cost was measured on a local cluster, not on that of the drills."
    for drill in drills:
        outcome, name = _outcome(drill), literal(drill.summary.run)
        if difference := drill.origin.difference(cost if cost.url else drills[0].origin):
            yield f"{name} may not apply: {literal(difference)}."
        if outcome.lost and outcome.k != 0:
            k = "an unknown k" if outcome.k is None else f"k={outcome.k}"
            yield f"{name} lost {count(outcome.lost, 'acknowledged write')} at {k}."
        if outcome.doubts:
            yield f"{name} is inconclusive, because {literal(series(outcome.doubts))}."
        yield from (f"{name}: {warning.cause}" for warning in sentences.warnings(drill.summary))


def conclusive(drills: Sequence[DrillOutcome]) -> list[DrillOutcome]:
    return [drill for drill in drills if not drill.doubts]


def loss_evidence(drills: Sequence[DrillOutcome]) -> list[DrillOutcome]:
    """Return the drills that lost writes, and the conclusive ones in which a failover lost none."""
    return [drill for drill in drills if drill.lost or (drill.failovers and not drill.doubts)]


def lost_writes(drills: Sequence[DrillOutcome]) -> int:
    return sum(drill.lost for drill in drills)
