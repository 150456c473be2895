"""Decides which results of two drills differ; pure.

A result is worse or better only if the difference is large, and was seen in so many outages that
chance is unlikely to explain it. If two setups are equal, every order of their outages is equally
likely. So the chance that NEW has all the longest outages is 1/2 with one outage each, 1/6 with
two, and 1/20 with three.

A difference is *large* in three cases:

- Every outage of one drill exceeds every outage of the other by more than the `Margin`.
- A count, such as the lost writes, is above zero in only one drill.
- Only NEW did not recover from an outage, which already exceeds every outage of BASE by more than
  the margin.

It *repeats* if so many outages of one drill exceed all those of the other that two equal setups
with independent outages would do so with a probability of at most `MAX_CHANCE`. With three
outages per drill, all three must show it.

The application's metrics are its longest downtime, and its mean number of failed requests per
outage. If its downtime is a range whose ends give different verdicts, the verdict is ``unclear``.
A comparison also does not pass if that range `Metric.may_be_longer` in NEW.
"""

import math
from collections.abc import Sequence
from copy import replace
from itertools import groupby, pairwise, product
from typing import Final, Literal, NamedTuple

import msgspec

from orchestration.analysis.intervals import Interval
from orchestration.errors import ExitCode
from orchestration.failover.drill.application_sentences import NOTICEABLE_S
from orchestration.failover.drill.summary import ApplicationResult, DrillSummary

Verdict = Literal["worse", "better", "unclear", "similar", "unknown"]

MAX_CHANCE: Final = 0.05
# The fewest outages per drill with which two drills of equal length reach `MAX_CHANCE`.
ENOUGH_OUTAGES: Final = 3
# Each drill measures downtime to about 0.1 s.
RESOLUTION_S: Final = 0.2


class Span(msgspec.Struct, frozen=True):
    """The values of one metric in a drill.

    Attributes:
        least, most: the smallest and the largest value in the drill's outages.
        interval: where the true largest value lies: the two ends of an application's downtime if
            they are over 1 s apart, or None.
    """

    least: float
    most: float
    is_lower_bound: bool = False
    interval: Interval | None = None

    @property
    def extremes(self) -> list[Span]:
        """What a close measurement could have shown, at best and at worst."""
        return [Span(end, end) for end in self.interval] if self.interval else [self]


class Sample(NamedTuple):
    """One result of one drill.

    Attributes:
        by_outage: one value per outage, which shows whether a difference repeats.
        is_failure: writes were lost, or the database or the application did not recover.
    """

    span: Span
    by_outage: Sequence[float]
    is_failure: bool = False


class Metric(msgspec.Struct, frozen=True):
    """One metric in two drills.

    Attributes:
        observed: the verdict without regard to the ``interval`` or the number of outages.
        is_new_failure: whether only NEW lost writes or did not recover.
    """

    base: Span | None
    new: Span | None
    verdict: Verdict
    observed: Verdict
    is_new_failure: bool = False

    @property
    def exit_code(self) -> ExitCode:
        """A result that looks worse never passes, and a failure need not repeat to count."""
        if self.verdict == "worse" or (self.observed == "worse" and self.is_new_failure):
            return ExitCode.BREACHED
        if self.observed in {"worse", "unknown"}:
            return ExitCode.UNKNOWN
        return ExitCode.OK

    def may_be_longer(self, margin_percent: float) -> bool:
        """Whether NEW has a range of downtimes that ends well above the most that BASE can have."""
        if not (self.base and self.new and self.new.interval):
            return False
        margin = Margin(margin_percent, RESOLUTION_S)
        return self.new.interval.most > margin.above(self.base.extremes[-1].most)


class Margin(NamedTuple):
    percent: float
    resolution: float

    def above(self, value: float) -> float:
        """The largest value that does not count as greater than this one."""
        return value * (1 + self.percent / 100) + self.resolution


def compare_metrics(
    base: DrillSummary, new: DrillSummary, margin_percent: float
) -> dict[str, Metric]:
    base_samples, new_samples = _samples(base), _samples(new)
    metrics = {}
    for name in base_samples | new_samples:
        margin = Margin(margin_percent, RESOLUTION_S if name.endswith("_s") else 0)
        metrics[name] = judge(base_samples.get(name), new_samples.get(name), margin)
    return metrics


def judge(base: Sample | None, new: Sample | None, margin: Margin) -> Metric:
    if base is None or new is None:
        return Metric(base.span if base else None, new.span if new else None, "unknown", "unknown")
    is_new_failure = new.is_failure and not base.is_failure
    verdict = observed = _observe(base.span, new.span, margin)
    # The outages from which NEW recovered do not excuse the one from which it did not.
    worst = replace(new.span, least=new.span.most)
    if is_new_failure and _observe(base.span, worst, margin) == "worse":
        verdict = observed = "worse"
    if observed in {"worse", "better"}:
        higher, lower = (new, base) if observed == "worse" else (base, new)
        if _chance(higher.by_outage, lower.by_outage, margin) > MAX_CHANCE:
            verdict = "unclear"
    possible = {_observe(*pair, margin) for pair in product(base.span.extremes, new.span.extremes)}
    if observed != "unknown" and possible != {observed}:
        verdict = "unclear"
    return Metric(base.span, new.span, verdict, observed, is_new_failure)


def _observe(base: Span, new: Span, margin: Margin) -> Verdict:
    def exceeds(value: float, other: Span) -> bool:
        return not other.is_lower_bound and value > margin.above(other.most)

    def is_worse(span: Span, other: Span) -> bool:
        # A setup that can lose writes does not lose some in every outage.
        return exceeds(span.least if other.most else span.most, other)

    if is_worse(new, base):
        return "worse"
    if is_worse(base, new):
        return "better"
    if base.is_lower_bound or new.is_lower_bound:
        return "unknown"
    return "unclear" if exceeds(new.most, base) or exceeds(base.most, new) else "similar"


def _chance(higher: Sequence[float], lower: Sequence[float], margin: Margin) -> float:
    """The probability that, with equal setups, so many outages exceed all of the other drill's."""
    limit = margin.above(max(lower))
    exceeding = sum(value > limit for value in higher)
    return math.comb(len(higher), exceeding) / math.comb(len(higher) + len(lower), exceeding)


def _samples(summary: DrillSummary) -> dict[str, Sample | None]:
    outages = summary.outages
    samples: dict[str, Sample | None] = {"lost": None, "downtime_s": None}
    losses = [summary.lost] if summary.unattributed else [outage.lost or 0 for outage in outages]
    if losses:
        span = Span(min(losses), max(losses), is_lower_bound=not summary.is_verified)
        samples["lost"] = Sample(span, losses, is_failure=summary.lost > 0)
    if outages:
        downtimes_s = [outage.downtime_s for outage in outages]
        is_down = not all(outage.is_over for outage in outages)
        span = Span(min(downtimes_s), max(downtimes_s), is_lower_bound=is_down)
        samples["downtime_s"] = Sample(span, downtimes_s, is_failure=is_down)
        if summary.application:
            samples |= _application_samples(summary, summary.application)
    return samples


def _application_samples(summary: DrillSummary, app: ApplicationResult) -> dict[str, Sample]:
    """The application's results cover the whole drill, so its timeline supplies the outages."""
    step_s = summary.timeline.step_s
    starts = [int(outage.start_s / step_s) for outage in summary.outages]
    errors, troubles_s = [], []
    for start, end in pairwise([*starts, len(app.failed)]):
        failed = app.failed[start:end]
        errors.append(sum(failed))
        troubles_s.append(step_s * _longest_trouble(app.succeeded[start:end], failed))
    least_s, most_s = app.downtime_at_least_s, app.downtime_at_most_s
    if most_s is None:
        downtime = Span(least_s, least_s, is_lower_bound=True)
    elif most_s - least_s > NOTICEABLE_S:
        downtime = Span(app.downtime_s, app.downtime_s, interval=Interval(least_s, most_s))
    else:
        downtime = Span(app.downtime_s, app.downtime_s)
    mean_errors = math.ceil(app.errors / len(summary.outages))
    error_span = Span(mean_errors, mean_errors, downtime.is_lower_bound)
    return {
        "app_downtime_s": Sample(downtime, troubles_s, app.is_broken),
        "app_errors": Sample(error_span, errors, app.is_broken),
    }


def _longest_trouble(succeeded: Sequence[int], failed: Sequence[int]) -> int:
    """The most consecutive steps in which a request failed or none succeeded."""
    troubled = [bad > 0 or good == 0 for good, bad in zip(succeeded, failed, strict=True)]
    return max((sum(steps) for _, steps in groupby(troubled)), default=0)
