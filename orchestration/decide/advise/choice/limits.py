"""The figures that a sweep has for each requirement, and the limits that runs breached; pure."""

from collections.abc import Iterator
from copy import replace
from typing import NamedTuple, override

from orchestration.config.limits import format_quorums
from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.observations.cost import result_of
from orchestration.decide.advise.observations.load import latency_at
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import Conditions, Tested
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.sentences import measured_value
from orchestration.latency.records.run import Run
from orchestration.latency.results.configurations import Configuration
from orchestration.latency.results.threshold_results import evaluate, finding
from orchestration.latency.saturate.results import SearchRun, summarise
from orchestration.report.markup import code, literal


def tested_figures(
    conditions: Conditions,
    sweep: Run,
    configuration: Configuration,
    slowest_request: str,
    search: SearchRun | None,
) -> Iterator[Tested]:
    """``search`` is None unless the user's rate is above that of the sweep."""
    for requirement in dict.fromkeys(conditions.requirements):
        is_as_swept = requirement.text in conditions.of_scenario
        for threshold in _thresholds_for(requirement, "" if is_as_swept else slowest_request):
            result = evaluate(threshold, [configuration], sweep.rows)
            figure = result.checks[0].figure if result.checks else None
            measured = result_of(configuration, threshold.subject)
            if threshold.is_response_time and measured and measured.is_handful:
                figure = None
            loaded = None
            if search and conditions.writes_per_s and threshold.is_response_time:
                loaded = latency_at(
                    conditions.writes_per_s,
                    search,
                    configuration.k,
                    threshold.subject,
                    threshold.quantity,
                )
            yield Tested(requirement.text, threshold.subject, figure, loaded, result.reason)


def _thresholds_for(requirement: Threshold, slowest_request: str) -> Iterator[Threshold]:
    """Reads dilute the latency of all requests, so the one that slows most must comply too."""
    if requirement.is_response_time and slowest_request and not requirement.subject:
        yield replace(requirement, operation=slowest_request)
    if requirement.is_of_trials:
        yield requirement


class Breach(NamedTuple):
    """A limit that was given to a run, the k at which it was not met, and the figures."""

    run: str
    text: str
    quorums: set[int | None]
    finding: str

    @override
    def __str__(self) -> str:
        return f"{literal(self.run)} did not meet {code(self.text)}: {literal(self.finding)}."


def breaches(subject: Subject) -> Iterator[Breach]:
    """Those of rehearsals count as failures, and are in ``rehearsals.py``."""
    if outcome := subject.outcome:
        for result in outcome.sweep.thresholds:
            if quorums := [check.k for check in result.checks if check.status == "breached"]:
                name = outcome.sweep.run.manifest.run
                yield Breach(name, result.text, {*quorums}, finding(result))
    if search := subject.search:
        results = summarise(search).results
        if quorums := [each.k for each in results if each.found == "none" or each.breach]:
            where = f"it was missed at the final rate of k={format_quorums(quorums)}"
            yield Breach(search.run.manifest.run, search.goal.objective, {*quorums}, where)
    for drill in subject.drills:
        drilled = {protection.initial_quorum(drill.manifest), *(each.k for each in drill.outages)}
        for test in drill.summary.requirements:
            if test.result == "breached":
                value = measured_value(test, drill.summary)
                yield Breach(drill.summary.run, test.text, drilled, f"the result was {value}")
