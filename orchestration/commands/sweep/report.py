"""The report of a sweep: its page and its other files."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import msgspec

from orchestration.analysis.stats import STATISTICS
from orchestration.commands.sweep import requests, results, tables
from orchestration.commands.sweep.cautions import QUICK, cautions, status
from orchestration.commands.sweep.charts import draw_quorums, draw_requests, draw_spectrum
from orchestration.commands.sweep.headline import main_configuration, page_decimals
from orchestration.commands.sweep.results import summarise
from orchestration.config.request import usual_settings
from orchestration.config.scenario import BURN_IN, WORKLOADS
from orchestration.errors import UsageError
from orchestration.findings import threshold_results, wording
from orchestration.findings.configurations import PARITIES, response_times
from orchestration.findings.validity import has_failed
from orchestration.report import sections
from orchestration.report.document import (
    Chart,
    Document,
    Judgement,
    Prose,
    Result,
    Terms,
)
from orchestration.report.hgrm import to_hgrm
from orchestration.report.junit import Case, Suite, render
from orchestration.report.marks import LEGEND, marked
from orchestration.report.markup import code, literal
from orchestration.report.settings import flattened
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import CHART_FILE, PERF_SUMMARY_FILE, to_json
from orchestration.runs.reasons import Code, Reason
from orchestration.runs.records import read_run
from orchestration.system.files import MADE_BY
from orchestration.text import count, fixed, plural

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from orchestration.commands.sweep.results import Summary
    from orchestration.engines.replica_check import ReplicaParity
    from orchestration.findings.configurations import Configuration
    from orchestration.report.document import Block
    from orchestration.report.junit import Fault
    from orchestration.runs.records import Run, TrialRow


# What a threshold limits, by its unit.
MEASURES: Final = {"ms": "Latency", "/s": "Throughput", "%": "Error rate"}


def document(run: Run, summary: Summary) -> Document:
    manifest, noun = run.manifest, wording.request_noun(run.manifest)
    cells = (
        requests.with_rare_names_pooled(run, summary.cells) if manifest.custom else summary.cells
    )
    main = main_configuration(cells, manifest)
    chart = Chart(
        name="quorum_vs_latency",
        shows="Latency at each write quorum",
        draw=lambda: draw_quorums(run, summary),
        is_empty=not cells,
    )
    table = tables.latency_table(run, cells)
    blocks: list[Block] = []
    if summary.guarantees:
        heading = f"What k={summary.main_k} guarantees (this run tested no failures)"
        blocks.append(Prose(heading=heading, paragraphs=summary.guarantees[:2]))
    if manifest.custom and any(len(cell.operations) > 1 for cell in cells):
        blocks.append(replace(table, heading=f"All {plural(noun)} together", caption="", look=""))
        table = requests.overview(cells, main, noun)
        if main and any(request.shown_cost_ms for request in main.operations.values()):
            blocks.append(chart)
            chart = Chart(
                name="added_latency",
                shows=f"Added latency of each {noun}",
                draw=lambda: draw_requests(run, summary, cells, main),
            )
    judgements = [status(summary)]
    if summary.result:
        judgements.insert(
            0, Judgement("Thresholds", summary.result, sections.TONES[summary.result])
        )
    return Document(
        name=summary.run,
        judgements=judgements,
        sentence=summary.headline,
        results=list(_results(run, summary, main)),
        chart=chart,
        table=table,
        warnings=cautions(run, summary, cells),
        next_command=summary.next_command,
        blocks=[
            *blocks,
            requests.percentiles(cells, main, noun if manifest.custom else "operation"),
            Chart(
                heading="Latency distribution",
                name="percentile_spectrum",
                shows="Latency percentiles at each write quorum",
                draw=lambda: draw_spectrum(run, summary),
                is_empty=not any(cell.is_quotable for cell in cells),
            ),
            sections.over_time(run),
        ],
        details=[
            Prose(
                heading="Thresholds at each k",
                paragraphs=[
                    f"{code(outcome.text)}, {literal(line)}"
                    for outcome in summary.thresholds
                    for line in threshold_results.details(outcome).splitlines()
                ],
            ),
            tables.intervals_table(cells),
            limits(run),
            sections.acknowledgment(run),
            method(run),
            sections.settings(run),
            tables.diagnostics_table(run, cells),
            sections.every_trial(run),
        ],
        footnote=wording.footnote(run),
    )


def _results(run: Run, summary: Summary, main: Configuration | None) -> Iterator[Result]:
    for name, other in main.operations.items() if main and not run.manifest.custom else ():
        mean = marked(other.shown_ms.get("mean"), requests.decimals_of(summary.cells, name))
        yield Result(f"Mean {name.replace('_', '-')} latency", f"{mean} ms at k={summary.main_k}")
    if main and main.disk_cost_ms and (disk := main.disk_cost_ms.estimate("mean")):
        added = wording.with_interval(disk, page_decimals(summary.cells), sign=True)
        yield Result(f"Added by {main.ack}", f"{added} ms at k={main.k}")
    for outcome in summary.thresholds:
        word = "FAILED" if outcome.status == "breached" else outcome.status
        value, verdict = threshold_results.finding(outcome), f"{word}: {literal(outcome.text)}"
        yield Result(
            MEASURES[outcome.unit], literal(value), verdict, sections.TONES[outcome.status]
        )


# --------------------------------------------------------------------------------------------------
# How a sweep was measured, and what it does not show.

OPEN_LOOP: Final = (
    "It runs from a request's scheduled start to its response, so a stall counts in full. The "
    "uncorrected latency is what clients would measure if each waited for its last response."
)
CLOSED_LOOP: Final = (
    "Each client waited for a response before its next request. A higher k therefore lowers the "
    "rate, and high percentiles understate stalls (coordinated omission)."
)


def method(run: Run) -> Terms:
    order = "Each block ran one trial at every k, in random order."
    terms = {
        "Latency": CLOSED_LOOP if any(row.users for row in run.rows) else OPEN_LOOP,
        "Trials": f"{QUICK if run.manifest.settings.is_quick else order} Results and their "
        "intervals are computed over trials, and differences within blocks.",
        "Headline": "It is about the k that puts each write on a majority, or else the largest k.",
        "Tables": f"{LEGEND} A marked difference can err in either direction.",
        "Replica check": _replica_check(run),
    }
    if not run.manifest.custom:
        terms["Predicted latency"] = (
            "This is the wait for the k-th acknowledgment if only the links take time. The "
            "overhead is the rest of the measured mean."
        )
    return Terms(heading="Method", terms=terms)


def _replica_check(run: Run) -> str:
    manifest, engine = run.manifest, wording.engine_of(run.manifest)
    if not any(row.parity.replicas for row in run.rows):
        return "None was run."
    is_reached = (
        not wording.is_attached(manifest)
        or engine.discovers_followers
        or manifest.attach.get("reached_urls")
    )
    has_keys = is_reached and (not manifest.custom or manifest.custom.kind == "key-value")
    how = "key by key" if has_keys else "by log position only"
    return (
        f"After each trial, the known replicas were compared with the {engine.leader_noun} {how}."
    )


def limits(run: Run) -> Prose:
    manifest = run.manifest
    paragraphs = [
        literal(wording.footnote(run).partition("\n")[0]),
        f"{wording.network(run)} {wording.cores(manifest)}",
        manifest.pilot.describe() if manifest.pilot else "",
    ]
    if repeats := sum(row.attempt != BURN_IN for row in run.set_aside):
        paragraphs.append(
            f"The run repeated {count(repeats, 'distorted trial')}; see `set_aside.jsonl`."
        )
    if manifest.custom and manifest.custom.kind == "locust":
        paragraphs.append("Latencies include your application, whose CPU contention is unknown.")
    return Prose(heading="Conditions and limitations", paragraphs=[*filter(None, paragraphs)])


# --------------------------------------------------------------------------------------------------
# The other files of a sweep: results for programs, latency histograms, and results for CI.


def files(run: Run, summary: Summary) -> dict[str, bytes]:
    spectra = {
        f"response_{_file_name(configuration, summary)}.hgrm": to_hgrm(
            response_times(run.rows, configuration)
        )
        for configuration in summary.cells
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
    same_k = [other for other in summary.cells if other.k == configuration.k]
    parts = [
        configuration.ack if len({other.ack for other in same_k}) > 1 else "",
        f"{configuration.rate:g}"
        if configuration.rate and len({other.rate for other in same_k}) > 1
        else "",
        f"k{configuration.k}",
    ]
    return "_".join(filter(None, parts))


def perf_summary(run: Run, summary: Summary) -> dict[str, Any]:
    """Return the results in the original workload's format; a mean that is not valid is null."""
    worst: dict[str, ReplicaParity] = {}  # by URL, over all trials
    for replica in (replica for row in run.rows for replica in row.parity.replicas):
        previous = worst.get(replica.url, replica)
        worst[replica.url] = max(previous, replica, key=lambda check: PARITIES.index(check.status))
    return {
        "leader_url": run.manifest.leader_url,
        "results": [
            {"quorum": configuration.k, "avg_latency_ms": configuration.response_ms.mean}
            for configuration in summary.cells
        ],
        "parity": [msgspec.to_builtins(replica) for replica in worst.values()],
        "plot": CHART_FILE,
        "made_by": MADE_BY,
    }


# --------------------------------------------------------------------------------------------------
# A sweep as JUnit test cases.

UNMEASURED: Final = "not measured"
NOT_IN_CLASS_NAMES: Final = {"name", "quorums", "trials", "seed", "thresholds"}
NO_CUSTOM_WORKLOAD: Final = {"workload_file": "", "workload_options": "", "host": ""}


def suite(run: Run, summary: Summary) -> Suite:
    """Return a test case for each configuration and each threshold."""
    is_attached = wording.is_attached(run.manifest)
    target = {"leader_url": run.manifest.leader_url} if is_attached else {}
    return Suite(
        name=summary.run,
        label=run.manifest.label,
        started_at=run.manifest.started_at or "1970-01-01T00:00:00",
        properties={
            "verdict": summary.verdict,
            "result": summary.result or "none",
            "status": summary.status,
            "seed": str(summary.seed),
            "engine": summary.engine,
            "followers": str(summary.followers),
            "ack": summary.ack,
            "version": str(run.manifest.versions.get("quorumeter", "unknown")),
        },
        cases=list(_cases(run, summary)),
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


def _cases(run: Run, summary: Summary) -> Iterator[Case]:
    for name, configuration in wording.labeled(summary.cells):
        rows = [row for row in run.rows if configuration.has(row)]
        duration_s = sum(row.measured_s or 0.0 for row in rows)
        yield Case(
            "cells",
            name,
            duration_s,
            *_fault(configuration, rows),
            _describe_results(configuration, page_decimals(summary.cells)),
        )
    yield from _unmeasured(run, summary)
    for outcome in summary.thresholds:
        fault: Fault | None = None
        if outcome.status != "passed":
            fault = "failure" if outcome.status == "breached" else "error"
        texts = threshold_results.finding(outcome), threshold_results.details(outcome)
        yield Case("thresholds", outcome.text, 0.0, fault, outcome.status, *texts)


def _fault(configuration: Configuration, rows: Sequence[TrialRow]) -> tuple[Fault | None, str, str]:
    """Return a configuration's problem: a failure of the store, or a measurement error."""
    if configuration.parity == "mismatch":
        return "failure", "parity", Reason(Code.REPLICAS_DIFFER).describe(rows[0].engine)
    if configuration.stamp != "ok":
        failed = any(row.stamp == "invalid" and has_failed(row) for row in rows)
        is_store = configuration.stamp == "saturated" or failed
        return "failure" if is_store else "error", configuration.stamp, configuration.reason
    if configuration.parity == "error":
        return "error", "parity", Reason(Code.REPLICAS_UNCHECKED).describe(rows[0].engine)
    return None, "", ""


def _describe_results(configuration: Configuration, decimals: int) -> str:
    rates = [
        f"{name} {rate:,.1f}/s"
        for name, rate in (
            ("offered", configuration.offered_rate),
            ("achieved", configuration.achieved_rate),
        )
        if rate is not None
    ]
    latencies = [
        f"{name} {fixed(value, decimals)} ms"
        for name in STATISTICS
        if (value := getattr(configuration.response_ms, name)) is not None
    ]
    counts = f"{count(configuration.trials, 'trial')}, {count(configuration.headline_ok, 'sample')}"
    return "\n".join(
        [
            f"{counts}, errors: {sections.errors(configuration)}",
            ", ".join([*rates, *latencies]),
            f"replica check: {configuration.parity}",
            *configuration.notes,
        ]
    )


def _unmeasured(run: Run, summary: Summary) -> Iterator[Case]:
    """Yield a case for each planned k without a trial: skipped if the run was stopped, or an error.

    A run without any configuration has one case that says so.
    """

    def name(k: int, ack: str) -> str:
        return f"k={k}, {ack}" if len(acks) > 1 else f"k={k}"

    acks, quorums = run.manifest.settings.acks, run.manifest.settings.quorums
    planned = [name(k, ack) for ack in acks or [""] for k in quorums]
    measured = {name(configuration.k, configuration.ack) for configuration in summary.cells}
    stopped = summary.status == "interrupted"
    fault: Fault = "skipped" if stopped else "error"
    why = f"the run {'was stopped' if stopped else 'failed'} before this configuration was measured"
    for missing in planned:
        if missing not in measured:
            yield Case("cells", missing, 0.0, fault, UNMEASURED, why)
    if not planned and not measured:
        yield Case("cells", "any", 0.0, "error", UNMEASURED, summary.sentence)


# --------------------------------------------------------------------------------------------------
# A sweep as a kind of run.

RUN_TYPE = RunType(
    read=read_run,
    summarise=summarise,
    document=document,
    files=files,
    # An earlier report may have written one for a k whose results are no longer valid.
    may_be_stale="response_*.hgrm",
    conclude=results.conclude,
    to_finish="To measure the remaining trials, run:\n  quorumeter sweep --resume {folder}",
)
