"""Which latencies a sweep compares, and whether their difference is the cost of k. Pure."""

from collections.abc import Sequence
from copy import replace
from statistics import fmean

from orchestration.analysis.guarantees import majority_quorum
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import WRITE, Manifest, Run, TrialRow
from orchestration.latency.results.configurations import (
    Configuration,
    Operation,
    configurations_of,
    latency_effect,
)
from orchestration.latency.results.figure import UNRELIABLE
from orchestration.latency.results.ranking import slowest_request


def same_except_k(
    configurations: Sequence[Configuration], about: Configuration
) -> list[Configuration]:
    """Return the configurations that differ from this one only in k, with the smallest k first."""
    return [
        configuration
        for configuration in configurations
        if configuration.key.at(about.k) == about.key
    ]


def main_configuration(
    configurations: Sequence[Configuration], manifest: Manifest
) -> Configuration | None:
    """Return the configuration that the headline is about, or None if that was not measured.

    This is k = ceil(n/2), which puts a write on a majority of the n + 1 nodes, or else the largest
    k; with fsync, if that was measured. Its results may be invalid: a headline about another k
    would answer another question.
    """
    planned = [] if manifest.status == "complete" else manifest.settings.quorums
    ks = {*planned, *(configuration.k for configuration in configurations)}
    if not configurations:
        return None
    majority = majority_quorum(manifest.followers)
    k = majority if majority in ks else max(ks)
    # Configurations are sorted, with fsync last.
    return next(
        (
            configuration
            for configuration in configurations
            if (configuration.k, configuration.ack) == (k, configurations[-1].ack)
        ),
        None,
    )


def leading_statistic(result: Configuration | Operation) -> str:
    """Return the mean, unless only the median shows what k costs, as after a single pause."""
    is_mean_inconclusive = latency_effect(result, "mean") in {"noisy", "untested"}
    return "p50" if is_mean_inconclusive and latency_effect(result, "p50") == "higher" else "mean"


def main_request(configuration: Configuration) -> str:
    """Return the request that this k slows most, or "" unless there are several to compare."""
    return slowest_request([], configuration) if len(configuration.operations) > 1 else ""


def shows_cost(result: Configuration | Operation) -> bool:
    """Whether the added latency is valid, or is an increase in spite of its mark."""
    added = result.added_ms.get(leading_statistic(result))
    return added is not None and added.is_conclusive


def reported_configurations(run: Run) -> list[Configuration]:
    """Return the configurations as the sweep's own report has them, for other commands."""
    return as_reported(run, configurations_of(run.rows, run.manifest.ack))


def as_reported(run: Run, measured: Sequence[Configuration]) -> list[Configuration]:
    """Return the configurations, with every cost marked if the machine has hidden it."""
    main = main_configuration(measured, run.manifest)
    if main and is_cost_hidden(run.rows, measured, main):
        return [*map(_without_costs, measured)]
    return [*measured]


def _without_costs(configuration: Configuration) -> Configuration:
    busy = [Reason(Code.BUSY_DIFFERENCE)]
    added = {
        statistic: replace(figure, within=None)
        if figure.mark
        else replace(figure, ci95=None, mark=UNRELIABLE, reasons=busy)
        for statistic, figure in configuration.added_ms.items()
    }
    return replace(
        configuration,
        cost_ms=None,
        disk_cost_ms=None,
        added_ms=added,
        disk_added_ms={},
        shown_cost_ms=added.get("mean"),
    )


# --------------------------------------------------------------------------------------------------
# Whether the machine hides the latency that a quorum adds.
#
# A write takes the wait for its quorum plus the machine's overhead. While cores are idle, the
# overhead is about the same at every k, so two values of k differ by the wait for the quorum. But
# clients that send back to back keep the machine busy. Then their number and the throughput decide
# how long a write takes (Little's law), and two values of k differ in how busy the machine was.


def is_cost_hidden(
    rows: Sequence[TrialRow], configurations: Sequence[Configuration], about: Configuration
) -> bool:
    compared = same_except_k(configurations, about)
    links_ms, overhead_ms = _link_delay_and_overhead_ms(rows, compared)
    # The machine made the difference if clients that send back to back waited for each other, or if
    # the larger k was faster: waiting for more followers cannot speed up a write.
    is_due_to_machine = (about.users or 0) > 1 or latency_effect(about, "mean") == "lower"
    return len(compared) > 1 and overhead_ms > links_ms and is_due_to_machine


def _link_delay_and_overhead_ms(
    rows: Sequence[TrialRow], configurations: Sequence[Configuration]
) -> tuple[float, float]:
    """Return the largest added latency that the links can cause, and the smallest overhead.

    Both are in ms, and 0 if nothing can be compared. Trials with invalid latencies count, too: they
    show that the machine was too busy.
    """
    lows, highs, overheads_ms = [], [], []
    for configuration in configurations:
        trials = [row for row in rows if configuration.has(row)]
        if (expected := _expected_ms(configuration, trials[0])) is None:
            continue
        lows.append(expected[0])
        highs.append(expected[1])
        means_ms = [mean for row in trials if (mean := row.response_ms.mean) is not None]
        if configuration.status != "invalid" and means_ms:
            overheads_ms.append(fmean(means_ms) - expected[1])
    return (max(highs) - min(lows), min(overheads_ms)) if overheads_ms else (0.0, 0.0)


def _expected_ms(configuration: Configuration, row: TrialRow) -> tuple[float, float] | None:
    """Return bounds of the mean wait for a quorum; None if unknown.

    Both are the predicted mean if there is one, else the shortest and the longest link delay.
    """
    if (mean := configuration.theory_ms.mean) is not None:
        return mean, mean
    if row.operation != WRITE or row.delay_ms is None:
        return None
    return row.delay_ms if configuration.k else (0.0, 0.0)
