"""Whether runs can be joined: compares their conditions, and names the field that differs.

A difference between two runs of the memo has these results, here and in ``selection.py``:

- The number of followers: the run is skipped, or refused if the user has named it. However, a drill
  of the same existing cluster is used.
- The acknowledgment level: two named chaos runs are refused. Other runs are not used, and the
  output says so. An unknown level differs from no other.
- Link delays, zones, the delay model or a value of ``--set``: the runs are combined with a warning,
  but chaos runs do not add up.
- The machine, or the keys and values of a built-in workload: a sweep and a search are combined with
  a warning.
"""

from collections.abc import Callable, Collection, Sequence
from copy import replace
from typing import NamedTuple, cast

from orchestration.decide.advise.sources.stored import Chaos
from orchestration.decide.conditions import Difference, RunConditions, names_in, of_sweep
from orchestration.decide.estimate.report import EstimateRun
from orchestration.engines.base.faults.injection import SILENT_FOLLOWER
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.spec import Ack, ClusterSpec
from orchestration.errors import UsageError
from orchestration.failover.chaos.results import ChaosRun, ChaosSummary, summarise
from orchestration.latency.records.run import Run
from orchestration.latency.results.wording import workload
from orchestration.report.markup import literal
from orchestration.text import series

# If two runs differ in one of these, the same k means something else in each.
MUST_MATCH = ("--followers", "--ack")
# A local cluster can stand in for an existing one, and the built-in workloads write alike. The
# machine's ID is enough to tell machines apart.
_ALWAYS_FREE = (names_in("deployment", "timing", "machine") - {"machine_id"}) | {
    "workload",
    "operation",
    "read_share",
    "read_from",
}
# The conditions that may differ between the runs of one engine. A search varies the load.
FREE = _ALWAYS_FREE | names_in("load")
USUAL_RULES = {"quorum", OWN_RULE}


class RunClusters(NamedTuple):
    """The name of a run, and its largest cluster at each acknowledgment level, memory first.

    Attributes:
        conditions: what else is known about the run.
    """

    name: str
    specs: tuple[ClusterSpec, ...]
    conditions: RunConditions = RunConditions()
    is_chaos: bool = False

    @property
    def engine(self) -> str:
        return self.specs[0].engine


class Mismatch(NamedTuple):
    """A difference between a run and the run that it is to be joined with."""

    run: RunClusters
    reference: RunClusters
    difference: Difference

    def describe(self, quoted: Callable[[str], str] = str) -> str:
        """Return a clause with the field, both values and both runs."""
        field = self.difference.label
        if self.difference.values is None:
            return (
                f"{quoted(self.run.name)} and {quoted(self.reference.name)} differ in the {field}"
            )
        ours, theirs = self.difference.values
        return (
            f"the {field} is {quoted(ours)} in {quoted(self.run.name)}, but {quoted(theirs)} in "
            f"{quoted(self.reference.name)}"
        )

    @property
    def remedy(self) -> str:
        same = self.difference.option or self.difference.label
        return f"Repeat one of them with the same {same}."


def clusters_of_benchmark(run: Run) -> RunClusters:
    """Return the clusters of a sweep or a search; for an existing one, what was observed."""
    spec = max(run.manifest.observed_clusters, key=lambda cluster: cluster.followers)
    # An existing cluster can report a level that no option selects, such as "mixed".
    specs = (replace(spec, ack=cast("Ack", ack)) for ack in acks_of(run))
    return RunClusters(run.manifest.run, tuple(specs), of_sweep(run))


def clusters_of_cost(run: Run | EstimateRun) -> RunClusters:
    if isinstance(run, EstimateRun):
        return RunClusters(run.run, (replace(run.clusters[0], ack=cast("Ack", run.estimate.ack)),))
    return clusters_of_benchmark(run)


def clusters_of_chaos(summary: ChaosSummary) -> RunClusters:
    return RunClusters(summary.run, (summary.cluster,), is_chaos=True)


def acks_of(run: Run) -> list[str]:
    """Return the acknowledgment levels that a run measured, memory first."""
    acks = {row.ack or run.manifest.ack for row in run.rows} or {run.manifest.ack}
    return sorted(acks, key=lambda ack: (ack != "memory", ack))


def mismatches(
    run: RunClusters, reference: RunClusters, free: Collection[str] = FREE
) -> list[Mismatch]:
    """Compare two runs on their clusters that are most alike, if a run has several."""
    pairs = (
        run.conditions.with_cluster(ours).differences(
            reference.conditions.with_cluster(theirs), free
        )
        for theirs in reference.specs
        for ours in run.specs
    )
    return [Mismatch(run, reference, difference) for difference in min(pairs, key=len)]


def has_same_cluster(run: RunClusters, reference: RunClusters) -> bool:
    differing = {mismatch.difference.name for mismatch in mismatches(run, reference)}
    return not differing & names_in("cluster")


def are_equal(first: ChaosSummary, second: ChaosSummary) -> bool:
    """Whether chaos runs add up. Their types of fault may differ, because none are pooled."""
    return (
        has_same_cluster(clusters_of_chaos(first), clusters_of_chaos(second))
        and bool(first.cluster.attached) == bool(second.cluster.attached)
        and unusual_options(first) == unusual_options(second)
    )


def add_up(newest_first: Sequence[Chaos], k: int) -> ChaosSummary:
    """Return the result at one k, as if the newest run had had the faults of all."""
    newest = newest_first[0]
    summary = newest.summary
    if len(newest_first) > 1:
        rounds = [round_ for run in newest_first for round_ in run.records.rounds]
        parts = [part for run in newest_first for part in run.records.parts]
        summary = summarise(ChaosRun(manifest=newest.records.manifest, rounds=rounds, parts=parts))
    return replace(summary, outcomes=[outcome for outcome in summary.outcomes if outcome.k == k])


def why_other_workload(search: Run, sweep: Run) -> str:
    """Return a clause if a search says nothing about the user's workload in a sweep, or else ""."""
    if not search.manifest.custom and not sweep.manifest.custom:
        return ""
    labels = [
        difference.label
        for difference in of_sweep(search).differences(of_sweep(sweep), FREE)
        if difference.name in names_in("workload")
    ]
    if not labels:
        return ""
    name, other = workload(search.manifest), workload(sweep.manifest)
    if name == other:
        return f"it differs from {sweep.manifest.run} in the {series(labels)}"
    return f"it measured {name}, but {sweep.manifest.run} measured {other}"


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
    # A chaos run has only a cluster, so the rest is compared with the first run that has more.
    fuller = next((run for run in runs if run.conditions != RunConditions()), reference)
    for run in others:
        found = mismatches(run, reference)
        if first.is_chaos:
            found += mismatches(run, fuller, FREE | names_in("cluster"))
        for mismatch in found:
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
