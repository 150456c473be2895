"""The files of a sweep that programs read: its results as JSON and JUnit, and its histograms."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec

from orchestration.analysis.stats import STATISTICS
from orchestration.config.request import usual_settings
from orchestration.config.scenario import WORKLOADS
from orchestration.engines.interface.replica_check import Parity, ReplicaParity, worst_check
from orchestration.errors import UsageError
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import Run
from orchestration.latency.results import blocks, threshold_results, wording
from orchestration.latency.results.blocks import flattened
from orchestration.latency.results.configurations import (
    Configuration,
    measured_ms,
    response_times,
    valid_among,
)
from orchestration.latency.results.hgrm import to_hgrm
from orchestration.latency.results.incidents import failure_in_words
from orchestration.latency.sweep.derived import is_derived
from orchestration.latency.sweep.headline import page_decimals
from orchestration.latency.sweep.outcome import Problem
from orchestration.report.junit import Case, Fault, Suite, render
from orchestration.report.markup import plain
from orchestration.report.parity import describe_problem
from orchestration.runs.folder import to_json
from orchestration.runs.lab_files import CHART_FILE, PERF_SUMMARY_FILE
from orchestration.system.files import MADE_BY
from orchestration.text import count, seconds

if TYPE_CHECKING:
    from orchestration.latency.sweep.results import Summary


def files(run: Run, summary: Summary) -> dict[str, bytes]:
    spectra = {
        f"response_{_file_name(configuration, summary)}.hgrm": to_hgrm(
            response_times(run.rows, configuration)
        )
        for configuration in summary.configurations
        if configuration.is_quotable
    }
    return {
        "summary.json": to_json(summary),
        PERF_SUMMARY_FILE: to_json(perf_summary(run, summary)),
        "junit.xml": render(suite(run, summary)),
        **spectra,
    }


def _file_name(configuration: Configuration, summary: Summary) -> str:
    """Return "k3", or "fsync_k3" if several configurations have this k."""
    same_k = [other for other in summary.configurations if other.k == configuration.k]
    parts = [
        configuration.ack if len({other.ack for other in same_k}) > 1 else "",
        f"{configuration.rate:g}"
        if configuration.rate and len({other.rate for other in same_k}) > 1
        else "",
        f"k{configuration.k}",
    ]
    return "_".join(filter(None, parts))


def perf_summary(run: Run, summary: Summary) -> dict[str, Any]:
    """Return the results in the original workload's format, with further fields."""
    checks: dict[str, list[ReplicaParity]] = {}
    for row in run.rows:
        for replica in row.parity.replicas:
            checks.setdefault(replica.url, []).append(replica)
    return {
        "leader_url": run.manifest.leader_url,
        "results": [_perf_result(run, configuration) for configuration in summary.configurations],
        "workload": run.manifest.settings.workload,
        "status": summary.status,
        "verdict": summary.verdict,
        "skipped_quorums": [*run.manifest.skipped_quorums],
        "parity": [_perf_parity(run, worst_check(of_follower)) for of_follower in checks.values()],
        "plot": CHART_FILE,
        "made_by": MADE_BY,
    }


def _perf_result(run: Run, configuration: Configuration) -> dict[str, Any]:
    figures = measured_ms(configuration)
    if configuration.catch_up_ms:
        figures["catch_up"] = configuration.catch_up_ms
    result: dict[str, Any] = {
        "quorum": configuration.k,
        "avg_latency_ms": configuration.response_ms.mean,
        "status": configuration.status,
        "samples": configuration.headline_ok,
        "measured_ms": {name: figure.value for name, figure in figures.items()},
        "marks": {name: figure.mark for name, figure in figures.items() if figure.mark},
    }
    trial = next(row for row in reversed(run.rows) if configuration.has(row))
    if trial.last_write:
        result["keys_at_last_write"] = _differing_keys(trial.last_write.parity)
        result["keys_after_waiting"] = _differing_keys(trial.parity)
    return result


def _differing_keys(parity: Parity) -> list[dict[str, Any]]:
    return [
        {
            "url": check.url,
            "count": 0 if check.status == "match" else check.differing_keys,
            "keys": [*check.named_keys],
        }
        for check in parity.replicas
    ]


def _perf_parity(run: Run, check: ReplicaParity) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(check)
    if check.status != "match":
        leader_noun = wording.engine_of(run.manifest).leader_noun
        fields["description"] = plain(describe_problem(check, leader_noun))
    return fields


# --------------------------------------------------------------------------------------------------
# A sweep as JUnit test cases.

UNMEASURED: Final = "not measured"
NOT_IN_CLASS_NAMES: Final = {"name", "quorums", "trials", "seed", "thresholds"}
NO_CUSTOM_WORKLOAD: Final = {"workload_file": "", "workload_options": "", "host": ""}


def suite(run: Run, summary: Summary) -> Suite:
    """Return a test case for each configuration and each threshold.

    In a valid sweep, the case of each k passes. Otherwise it is a failure if the replicas differ,
    if its status is ``saturated``, or if too many requests failed. It is an error if its status is
    not ``ok`` for another reason, if a replica could not be checked, or if the sweep has no valid
    result. If no k explains the outcome, that has a case of its own. See also `_unmeasured`.

    The case of a threshold is a failure if it is breached, and an error if it is inconclusive.
    """
    is_attached = wording.is_attached(run.manifest)
    target = {"leader_url": run.manifest.leader_url} if is_attached else {}
    return Suite(
        name=summary.run,
        label=run.manifest.label,
        started_at=run.manifest.started_at or "1970-01-01T00:00:00",
        properties={
            "outcome": summary.conclusion,
            "verdict": summary.verdict,
            "result": summary.result or "none",
            "status": summary.status,
            "seed": str(summary.seed),
            "engine": summary.engine,
            "followers": str(summary.followers),
            "ack": summary.ack,
            "version": str(run.manifest.versions.get("quorumeter", "unknown")),
        },
        cases=[*_cases_of_outcome(run, summary), *_cases_of_thresholds(summary)],
        sentence=summary.sentence,
        settings=flattened(run.manifest) | target,
        usual=_default_settings(run.manifest.scenario) | NO_CUSTOM_WORKLOAD,
    )


def _default_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    if settings.get("custom"):
        return {}  # a user's file has no usual settings
    name = settings.get("name")
    try:
        usual = usual_settings(*(settings.get(key) for key in ("workload", "engine", "place")))
    except UsageError:  # this version does not know the engine
        return {}
    workload = name if name in WORKLOADS else WORKLOADS[0]
    usual |= {"engine": "local", "workload": workload, "leader_url": ""}
    return {key: usual[key] for key in usual.keys() - NOT_IN_CLASS_NAMES}


def _cases_of_outcome(run: Run, summary: Summary) -> list[Case]:
    cases = [*_cases_of_quorums(run, summary)]
    if summary.conclusion != "valid" and not any(case.fault for case in cases):
        cases.append(Case("cells", "outcome", 0.0, "error", summary.conclusion, summary.headline))
    return cases


def _cases_of_quorums(run: Run, summary: Summary) -> Iterator[Case]:
    for name, configuration in wording.labeled(summary.configurations):
        rows = [row for row in run.rows if configuration.has(row)]
        duration_s = sum(row.measured_s or 0.0 for row in rows)
        yield Case(
            "cells",
            name,
            duration_s,
            *_as_fault(summary.outcome.problem_at(configuration), configuration, rows[0].engine),
            _describe_results(run, configuration, page_decimals(summary.configurations)),
        )
    yield from _unmeasured(run, summary)
    if any(row.parity.status == "mismatch" for row in run.set_aside):
        reason = Reason(Code.REPLICAS_DIFFER).describe(summary.engine)
        yield Case("cells", "discarded trials", 0.0, "failure", "parity", reason)


def _cases_of_thresholds(summary: Summary) -> Iterator[Case]:
    for outcome in summary.thresholds:
        fault: Fault | None = None
        if outcome.status != "passed":
            fault = "failure" if outcome.status == "breached" else "error"
        texts = threshold_results.finding(outcome), threshold_results.details(outcome)
        yield Case("thresholds", outcome.text, 0.0, fault, outcome.status, *texts)


def _as_fault(
    problem: Problem | None, configuration: Configuration, engine: str
) -> tuple[Fault | None, str, str]:
    """Return a failure of the store or a measurement error, with its type and its message."""
    match problem:
        case Problem.REPLICAS_DIFFER:
            return "failure", "parity", Reason(Code.REPLICAS_DIFFER).describe(engine)
        case Problem.STORE_FAILED:
            return "failure", configuration.status, configuration.reason
        case Problem.REQUESTS_FAILED:
            return "failure", "errors", plain(failure_in_words(configuration, "request"))
        case Problem.TRIAL_DISTORTED:
            return "error", configuration.status, configuration.reason
        case Problem.REPLICAS_UNCHECKED:
            return "error", "parity", Reason(Code.REPLICAS_UNCHECKED).describe(engine)
        case Problem.NO_RESULT:
            return "error", "unknown", "the mean latency is not valid"
        case None:
            return None, "", ""


def _describe_results(run: Run, configuration: Configuration, decimals: int) -> str:
    rates = [
        f"{name} {rate:,.1f}/s"
        for name, rate in (
            ("offered", configuration.offered_rate),
            ("achieved", configuration.achieved_rate),
        )
        if rate is not None
    ]
    latencies = [
        f"{name} {figure.text(decimals)} ms"
        for name, figure in valid_among(configuration.shown_ms).items()
        if name in STATISTICS
    ]
    counts = f"{count(configuration.trials, 'trial')}, {count(configuration.headline_ok, 'sample')}"
    if is_derived(run, configuration.k):
        counts = f"derived from k=0: {counts}"
    return "\n".join(
        [
            f"{counts}, errors: {blocks.errors(configuration)}",
            ", ".join([*rates, *latencies]),
            f"replica check: {configuration.parity}",
            *(f"stalled for {seconds(stall_ms / 1_000)}" for stall_ms in configuration.stalls_ms),
            *configuration.notes,
        ]
    )


def _unmeasured(run: Run, summary: Summary) -> Iterator[Case]:
    """Yield a case for each planned k without a trial: skipped if the run was stopped, or an error.

    A run without any configuration has one case that says so.
    """
    acks, quorums = run.manifest.settings.acks, run.manifest.settings.quorums

    def name(k: int, ack: str) -> str:
        return f"k={k}, {ack}" if len(acks) > 1 else f"k={k}"

    planned = [name(k, ack) for ack in acks or [""] for k in quorums]
    measured = {
        name(configuration.k, configuration.ack) for configuration in summary.configurations
    }
    stopped = summary.status == "interrupted"
    fault: Fault = "skipped" if stopped else "error"
    why = f"the run {'was stopped' if stopped else 'failed'} before this configuration was measured"
    if summary.status == "complete" and run.manifest.skipped_quorums:
        why = wording.why_skipped(run.manifest)
    for missing in planned:
        if missing not in measured:
            yield Case("cells", missing, 0.0, fault, UNMEASURED, why)
    if not planned and not measured:
        yield Case("cells", "any", 0.0, "error", UNMEASURED, summary.sentence)
