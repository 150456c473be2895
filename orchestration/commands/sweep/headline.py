"""The headline of a sweep: how much latency one write quorum adds, and why it is that one."""

from __future__ import annotations

import math
from statistics import fmean
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestration.commands.sweep.requests import most_affected
from orchestration.findings import wording
from orchestration.findings.configurations import latency_effect, throughput_change
from orchestration.findings.notes import why_missing
from orchestration.runs.records import WRITE
from orchestration.text import count, fixed, latency_decimals, ms

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.stats import Effect, Estimate
    from orchestration.findings.configurations import Configuration
    from orchestration.runs.records import Manifest, Run, TrialRow, TrialStatus

STATUS_MEANINGS: Final[Mapping[TrialStatus, str]] = {
    "saturated": "the cluster could not keep up with the request rate",
    "machine-bound": "the nodes had to wait for a CPU",
    "generator-bound": "the load generator fell behind its schedule",
}


class Headline(NamedTuple):
    """The result of a sweep.

    Attributes:
        title: the result without a final period, for a chart.
        text: the result and its explanation, in sentences.
        about: the configuration whose guarantees a report states.
        was_busy: whether the same sweep on idle cores would show more.
        has_no_costs: whether the machine, not the quorum, caused the differences between the ks.
    """

    title: str
    text: str
    about: Configuration | None = None
    was_busy: bool = False
    has_no_costs: bool = False


def page_decimals(configurations: Sequence[Configuration]) -> int:
    """Return the decimals of all latencies in a report."""
    return latency_decimals(configuration.response_ms.mean for configuration in configurations)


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
) -> Configuration | int | None:
    """Return the configuration that the headline is about, or its k if that was not measured.

    This is k = ceil(n/2), which puts a write on a majority of the n + 1 nodes, or else the largest
    k; with fsync, if that was measured. Its results may be invalid: a headline about another k
    would answer another question.
    """
    planned = [] if manifest.status == "complete" else manifest.scenario.get("quorums") or []
    ks = {*planned, *(configuration.k for configuration in configurations)}
    if not configurations:
        return None
    k = _majority(manifest) if _majority(manifest) in ks else max(ks)
    # Configurations are sorted, with fsync last.
    return next(
        (
            configuration
            for configuration in configurations
            if (configuration.k, configuration.ack) == (k, configurations[-1].ack)
        ),
        k,
    )


def _majority(manifest: Manifest) -> int:
    return (manifest.followers + 1) // 2


def headline(run: Run, configurations: Sequence[Configuration]) -> Headline:
    """Return how much latency the main k adds to that of the smallest k."""
    configuration = main_configuration(configurations, run.manifest)
    if configuration is None:
        return Headline("No trial finished", "No trial finished, so the run has no results.")
    if isinstance(configuration, int):
        title = f"The run ended before k={configuration} was measured"
        remedy = "Pass the run's folder to `quorumeter sweep --resume` to measure the rest."
        return Headline(title, f"{title}. {remedy}")
    result = _hidden_cost(run.rows, configurations, configuration) or _measured_cost(
        run.manifest, configurations, configuration
    )
    result = _with_throughput(result, run, configurations, configuration)
    is_custom = run.manifest.custom is not None
    sentences = [
        result.text,
        most_affected(configuration, wording.request_noun(run.manifest)) if is_custom else "",
        _why_this_k(run, configurations, configuration),
        _hint_at_delays(run, configurations),
    ]
    return result._replace(text=" ".join(filter(None, sentences)), about=configuration)


def _with_throughput(
    latency: Headline, run: Run, configurations: Sequence[Configuration], about: Configuration
) -> Headline:
    """Add how the throughput of a closed loop changed, which is valid even on a busy machine."""
    baseline = same_except_k(configurations, about)[0]
    change = throughput_change(
        [row for row in run.rows if about.has(row)], [row for row in run.rows if baseline.has(row)]
    )
    is_custom = run.manifest.custom is not None
    if change is None or not (is_custom or change.is_significant):
        return latency
    title, text = wording.throughput_effect(about.k, change, wording.request_noun(run.manifest))
    # Users with a long wait time hardly slow down, so their latency is the main result.
    has_cost = about.cost_ms is not None and about.cost_ms.mean is not None
    if is_custom and (change.is_significant or change.ci95 is None or not has_cost):
        return latency._replace(title=title, text=f"{text} {latency.text}")
    return latency._replace(text=f"{latency.text} {text}")


def why_not(configuration: Configuration) -> str:
    """Return in a short clause why a configuration has no valid mean latency."""
    return STATUS_MEANINGS.get(configuration.stamp) or why_missing(configuration.remarks, "mean")


def _measured_cost(
    manifest: Manifest, configurations: Sequence[Configuration], configuration: Configuration
) -> Headline:
    if not configuration.is_quotable:
        title = f"k={configuration.k} has no valid latency"
        return Headline(
            title, f"{title}, because {why_not(configuration)}.", was_busy=_was_busy(configuration)
        )
    decimals, baseline = (
        page_decimals(configurations),
        same_except_k(configurations, configuration)[0],
    )
    noun = wording.request_noun(manifest) if manifest.custom else configuration.operation
    metric = f"mean {noun.replace('_', '-')} latency"
    was_busy = False
    if configuration.cost_ms and (cost := configuration.cost_ms.estimate("mean")):
        title, interval = _effect(
            f"k={configuration.k}",
            cost,
            latency_effect(configuration, "mean"),
            metric,
            f"k={configuration.cost_ms.against}",
            decimals,
        )
        sentences = [f"{title} ({interval})."]
    else:
        title = (
            f"The {metric} at k={configuration.k} is "
            f"{fixed(configuration.response_ms.mean, decimals)} ms"
        )
        sentences = [f"{title}."]
        if not baseline.is_quotable:
            was_busy = _was_busy(baseline)
            sentences.append(
                f"How much k={configuration.k} adds is unknown. The baseline k={baseline.k} has "
                f"no valid latency, because {why_not(baseline)}."
            )
    if disk := configuration.disk_cost_ms and configuration.disk_cost_ms.estimate("mean"):
        subject = f"--ack {configuration.ack}"
        kind = latency_effect(configuration, "mean", configuration.disk_cost_ms)
        effect, interval = _effect(subject, disk, kind, metric, "--ack memory", decimals)
        sentences.append(f"At k={configuration.k}, {effect[0].lower()}{effect[1:]} ({interval}).")
    return Headline(title, " ".join(sentences), was_busy=was_busy)


def _was_busy(configuration: Configuration) -> bool:
    """Whether idle cores would have given the missing results."""
    return configuration.stamp != "invalid" and configuration.headline_ok > 0


def _effect(
    subject: str, cost: Estimate, kind: Effect, metric: str, base: str, decimals: int
) -> tuple[str, str]:
    """Return a difference in latency as a sentence without its period, and its uncertainty."""
    if not round(cost.value, decimals):
        decimals = max(decimals, latency_decimals(cost.interval or [cost.value]))
    size = f"{fixed(abs(cost.value), decimals)} ms"
    if cost.interval is None:
        direction = "higher" if cost.value >= 0 else "lower"
        effect = f"{subject} had a {size} {direction} {metric} than {base}"
        return effect, "one trial, so there is no confidence interval"
    low, high = cost.interval
    if kind == "higher":
        effect = f"{subject} adds {size} to {metric} compared with {base}"
    elif kind == "lower":
        effect, low, high = f"{subject} has a {size} lower {metric} than {base}", -high, -low
    else:
        effect = f"{wording.no_difference(kind, subject, metric)} compared with {base}"
    ends = (fixed(end, decimals, sign=low <= 0) for end in (low, high))
    return effect, f"95% CI: {' to '.join(ends)} ms"


def _why_this_k(
    run: Run, configurations: Sequence[Configuration], configuration: Configuration
) -> str:
    manifest = run.manifest
    if len({other.k for other in configurations}) == 1:
        return "No other write quorum was measured for comparison."
    intro = f"This summary uses k={configuration.k} because it is the"
    if wording.engine_of(manifest).axis == "size":
        return (
            f"{intro} majority quorum of the largest cluster ({2 * configuration.k + 1} members)."
        )
    if configuration.k != _majority(manifest):
        return f"{intro} largest write quorum that was measured."
    nodes = count(manifest.followers + 1, "node")
    return (
        f"{intro} smallest write quorum that puts each write on a majority of the {nodes}. For a "
        "recommendation, use `quorumeter advise`."
    )


def _hint_at_delays(run: Run, configurations: Sequence[Configuration]) -> str:
    has_delays = any(row.delay_ms is None or row.delay_ms[1] for row in run.rows)
    if (
        has_delays
        or wording.is_attached(run.manifest)
        or not any(configuration.k for configuration in configurations)
    ):
        return ""
    return "The links had no delay. Pass your round-trip times with --delay to include a network."


# --------------------------------------------------------------------------------------------------
# Whether the machine hides the latency that a quorum adds.
#
# A write takes the wait for its quorum plus the machine's overhead. While cores are idle, the
# overhead is about the same at every k, so two values of k differ by the wait for the quorum. But
# clients that send back to back keep the machine busy. Then their number and the throughput decide
# how long a write takes (Little's law), and two values of k differ in how busy the machine was.


def _hidden_cost(
    rows: Sequence[TrialRow], configurations: Sequence[Configuration], about: Configuration
) -> Headline | None:
    """Return the headline if the machine hides the latency that this configuration's k adds."""
    compared = same_except_k(configurations, about)
    if len(compared) == 1:
        return None
    title = f"This run cannot show how much latency k={about.k} adds"
    has_waited = "machine-bound" in {compared[0].stamp, about.stamp}
    links_ms, overhead_ms = _link_delay_and_overhead_ms(rows, compared)
    cost = about.cost_ms.estimate("mean") if about.cost_ms else None
    # The cost from a single trial has no interval, and is reported without one.
    low, high = (cost and cost.interval) or (math.inf, math.inf)
    # The machine made the difference if clients that send back to back waited for each other, or if
    # the larger k was faster: waiting for more followers cannot speed up a write.
    is_due_to_machine = (about.users or 0) > 1 or high < 0
    # Without link delays, no difference is predicted that could be hidden.
    is_unclear = low <= 0 < links_ms
    cause = ""
    if has_waited:
        cause = f", because {STATUS_MEANINGS['machine-bound']}"
    elif about.users:
        cause = f", because {count(about.users, 'client')} kept the machine busy"
    if overhead_ms <= links_ms or not (has_waited or is_due_to_machine or is_unclear):
        is_unknown = has_waited and cost is None
        return Headline(title, f"{title}{cause}.", was_busy=True) if is_unknown else None
    overhead = f"The overhead was at least {ms(overhead_ms)} per write"
    if links_ms:
        bound = (
            "at most"
            if any(configuration.theory_ms.mean is None for configuration in compared)
            else "only"
        )
        overhead += (
            f", while link delays add {bound} {ms(links_ms)} from k={compared[0].k} to "
            f"k={compared[-1].k}"
        )
    text = f"{title}{cause}. {overhead}."
    return Headline(title, text, was_busy=True, has_no_costs=is_due_to_machine)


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
        if configuration.stamp != "invalid" and means_ms:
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
