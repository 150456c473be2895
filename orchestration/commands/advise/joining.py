"""Whether runs can be joined: compares their clusters, and names the field that differs."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple, cast

from orchestration.commands.estimate.report import EstimateRun
from orchestration.engines.base.faults import SILENT_FOLLOWER
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.errors import UsageError
from orchestration.findings.wording import workload
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.config.custom_workload import CustomWorkload
    from orchestration.engines.interface.spec import Ack, ClusterSpec, Difference
    from orchestration.runs.records import Run

# If two runs differ in one of these, the same k means something else in each.
MUST_MATCH = ("--followers", "--ack")
USUAL_RULES = {"quorum", OWN_RULE}


class RunClusters(NamedTuple):
    """The name of a run, and its largest cluster at each acknowledgment level, memory first."""

    name: str
    specs: tuple[ClusterSpec, ...]
    is_chaos: bool = False

    @property
    def engine(self) -> str:
        return self.specs[0].engine


class Mismatch(NamedTuple):
    """A difference between the cluster of a run and that of the run it is to be joined with."""

    run: RunClusters
    reference: RunClusters
    difference: Difference

    def describe(self, quoted: Callable[[str], str] = str) -> str:
        """Return a clause with the field, both values and both runs."""
        field, _, ours, theirs = self.difference
        return (
            f"the {field} is {quoted(ours)} in {quoted(self.run.name)}, but {quoted(theirs)} in "
            f"{quoted(self.reference.name)}"
        )

    @property
    def remedy(self) -> str:
        return f"Repeat one of them with the same {self.difference.option}."


def clusters_of_benchmark(run: Run) -> RunClusters:
    """Return the clusters of a sweep or a search; for an existing one, what was observed."""
    spec = max(run.manifest.observed_clusters, key=lambda cluster: cluster.followers)
    # An existing cluster can report a level that no option selects, such as "mixed".
    specs = (replace(spec, ack=cast("Ack", ack)) for ack in acks_of(run))
    return RunClusters(run.manifest.run, tuple(map(_with_default_settings, specs)))


def clusters_of_cost(run: Run | EstimateRun) -> RunClusters:
    if isinstance(run, EstimateRun):
        return RunClusters(run.run, (replace(run.clusters[0], ack=cast("Ack", run.estimate.ack)),))
    return clusters_of_benchmark(run)


def clusters_of_chaos(summary: ChaosSummary) -> RunClusters:
    return RunClusters(summary.run, (_with_default_settings(summary.cluster),), is_chaos=True)


def acks_of(run: Run) -> list[str]:
    """Return the acknowledgment levels that a run measured, memory first."""
    acks = {row.ack or run.manifest.ack for row in run.rows} or {run.manifest.ack}
    return sorted(acks, key=lambda ack: (ack != "memory", ack))


def workload_difference(run: Run, reference: Run) -> str:
    """Return a clause if the costs of two runs are those of different workloads; otherwise "".

    The built-in workloads count as one, because their writes are the same.
    """
    ours, theirs = run.manifest.custom, reference.manifest.custom
    if _identity(ours) == _identity(theirs):
        return ""
    name, other = workload(run.manifest), workload(reference.manifest)
    if name == other:
        return (
            f"it measured another version of {name} than {reference.manifest.run}, or other options"
        )
    return f"it measured {name}, but {reference.manifest.run} measured {other}"


def _identity(custom: CustomWorkload | None) -> tuple[object, ...]:
    if custom is None:
        return ()
    return (
        custom.kind,
        custom.digest or custom.path,
        custom.host,
        custom.init_digest,
        custom.arguments,
        custom.mix,
    )


def _with_default_settings(spec: ClusterSpec) -> ClusterSpec:
    if spec.attached:
        return spec  # its own configuration decides
    settings = recorded_engine(spec.engine).settings
    defaults = {name: next(iter(values)) for name, values in settings.items()}
    return replace(spec, settings={**defaults, **spec.settings})


def mismatches(run: RunClusters, reference: RunClusters) -> list[Mismatch]:
    """Compare the clusters of two runs that are most alike, if a run has several."""
    pairs = (ours.differences(theirs) for theirs in reference.specs for ours in run.specs)
    return [Mismatch(run, reference, difference) for difference in min(pairs, key=len)]


def join(runs: Sequence[RunClusters]) -> tuple[ClusterSpec, list[str]]:
    """Compare each run of one engine with the first chaos run, or else with the first run.

    A sweep or search with another acknowledgment level is ignored, with a warning.

    Returns:
        The cluster that the advice refers to, and a warning for each difference.

    Raises:
        UsageError: The runs differ in followers, or chaos runs in their level.
    """
    first, *others = sorted(runs, key=lambda run: not run.is_chaos)
    reference = first._replace(specs=first.specs[:1])
    warnings = []
    for run in others:
        for mismatch in mismatches(run, reference):
            if mismatch.difference.option not in MUST_MATCH:
                warnings.append(f"{run.engine}: {mismatch.describe(literal)}. {mismatch.remedy}")
            elif mismatch.difference.option == "--ack" and not run.is_chaos:
                warnings.append(
                    f"{run.engine}: {literal(run.name)} is ignored, because "
                    f"{mismatch.describe(literal)}. {mismatch.remedy}"
                )
                break
            else:
                raise UsageError(
                    f"The runs of {run.engine} cannot be combined: {mismatch.describe()}. "
                    f"{mismatch.remedy}"
                )
    return reference.specs[0], warnings


def unusual_options(run: ChaosSummary) -> str:
    """Return the options that make a run lose more writes than usual, such as ``--after-ack``.

    Zone failures are not unusual: a user who names zones wants them considered.
    """
    options = []
    if run.is_aimed:
        options.append("--after-ack")
    if run.follower_failures:
        options.append("--follower-failures")
    if run.rule not in USUAL_RULES:
        options.append(f"--rule {run.rule}")
    if {fault for outcome in run.outcomes for fault in outcome.outages} == {SILENT_FOLLOWER}:
        options.append(f"--faults {SILENT_FOLLOWER}")
    return " ".join(options)
