"""The report of a sweep: its page and its other files."""

from __future__ import annotations

from statistics import fmean
from typing import TYPE_CHECKING, Any, Final

import msgspec

from orchestration.commands.sweep import requests, results, tables
from orchestration.commands.sweep.charts import draw_quorums, draw_spectrum
from orchestration.commands.sweep.headline import STATUS_MEANINGS, main_configuration, page_decimals
from orchestration.commands.sweep.results import summarise
from orchestration.config.request import usual_settings
from orchestration.config.scenario import WORKLOADS
from orchestration.errors import UsageError
from orchestration.findings import threshold_results, wording
from orchestration.findings.configurations import PARITIES, response_times
from orchestration.findings.threshold_results import result_line
from orchestration.findings.validity import has_failed
from orchestration.findings.wording import labels
from orchestration.report import sections
from orchestration.report.document import (
    Chart,
    Document,
    Judgement,
    Marked,
    Passage,
    Prose,
    Section,
    Table,
    Terms,
)
from orchestration.report.hgrm import to_hgrm
from orchestration.report.junit import Case, Suite, render
from orchestration.report.markup import literal
from orchestration.report.settings import flattened
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import CHART_FILE, PERF_SUMMARY_FILE, to_json
from orchestration.runs.reasons import Code, Reason
from orchestration.runs.records import read_run
from orchestration.system.files import MADE_BY
from orchestration.text import count, fixed, ms, plural, series
from orchestration.trials.local_target import is_on_this_machine

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from orchestration.commands.sweep.results import Summary
    from orchestration.config.custom_workload import CustomKind, CustomWorkload
    from orchestration.engines.replica_check import ReplicaParity
    from orchestration.findings.configurations import Configuration
    from orchestration.report.document import Block, Words
    from orchestration.report.junit import Fault
    from orchestration.runs.records import Run, TrialRow


QUICK: Final = (
    "With --quick, only k=0 was run. The latency at each other k is the latency of the same writes "
    "plus the time that k followers took to acknowledge them. This method cannot show the highest "
    "throughput at a k, or the behavior while followers are down."
)
DOUBTS: Final[Mapping[str, str]] = {
    "no-wait": "no wait for the quorum",
    "noisy": "too noisy; increase --trials or --duration",
}
GENERATORS: Final[Mapping[CustomKind, str]] = {
    "locust": (
        "Locust ran its users unchanged. Each request counts under the name, and with the "
        "duration, that its client reported to Locust."
    ),
    "key-value": "Its users sent their requests directly to the cluster.",
    "sql": (
        "Its users sent their statements directly to the database. A transaction counts as one "
        "request, which ends when the commit returns."
    ),
    "pgbench": (
        "pgbench generated the load, and the latencies come from its per-transaction log. One "
        "execution of the script counts as one transaction."
    ),
}


def document(run: Run, summary: Summary) -> Document:
    judgements, noun = [_measurement(summary)], wording.request_noun(run.manifest)
    if summary.result is not None:
        text, tone = result_line(summary.thresholds), sections.TONES[summary.result]
        judgements.insert(0, Judgement("Result", text, tone))
    named = requests.with_rare_names_pooled(run, summary.cells) if run.manifest.custom else []
    return Document(
        name=summary.run,
        sentence=f"{summary.headline} {summary.advice}".rstrip(),
        next_command=summary.next_command,
        judgements=judgements,
        warnings=_unknown_contention(run, summary.cells),
        missing=summary.missing,
        notes=[
            *([QUICK] if _is_quick(run) else []),
            *filter(None, [pilot.describe() if (pilot := run.manifest.pilot) else ""]),
            *tables.configuration_notes(run, summary.cells),
            *requests.notes(named, noun),
            *wording.repeat_notes(run),
        ],
        blocks=_blocks(run, summary, named),
        footnote=wording.footnote(run),
    )


def _measurement(summary: Summary) -> Judgement:
    """Return the verdict. It is "valid" only if every configuration has a valid latency."""
    if summary.doubt and summary.verdict == "valid" and summary.status == "complete":
        return Judgement("Measurement", f"inconclusive ({DOUBTS[summary.doubt]})", "doubtful")
    keys = [configuration.key for configuration in summary.cells]
    invalid = [
        configuration.key for configuration in summary.cells if not configuration.is_quotable
    ]
    rejected = [
        f"{series(note.missing)} at {wording.listed([configuration.key], among=keys)}"
        for configuration in summary.cells
        for note in configuration.remarks
        if note.reason.code == Code.LAG_IN_STATISTIC and note.missing
    ]
    if summary.verdict == "valid" and summary.status == "complete" and rejected and not invalid:
        return Judgement("Measurement", f"valid, except for {series(rejected)}", "good")
    has_throughput = any(configuration.throughput for configuration in summary.cells)
    is_all_invalid = len(invalid) == len(keys) and not has_throughput
    if summary.verdict == "violated" or not invalid or is_all_invalid:
        return sections.measured(summary.verdict, summary.status)
    extent = "unknown" if summary.verdict == "unknown" else "partial"
    text = f"{extent}, no valid latency at {wording.listed(invalid, among=keys)}"
    if results.lacks_baseline(summary.cells) and not has_throughput:
        text = f"{extent}, no valid baseline at k={min(key.k for key in keys)}"
    stopped = "" if summary.status == "complete" else f" (run {summary.status})"
    return Judgement("Measurement", f"{text}{stopped}", "doubtful")


def _unknown_contention(run: Run, configurations: Sequence[Configuration]) -> list[str]:
    """Warn if an existing cluster may have competed with the load generator without notice."""
    is_local = wording.is_attached(run.manifest) and is_on_this_machine(run.manifest.leader_url)
    codes = {note.reason.code for configuration in configurations for note in configuration.remarks}
    if not is_local or Code.CONTENTION_UNKNOWN not in codes:
        return []
    followers = plural(wording.engine_of(run.manifest).follower_noun)
    warning = (
        "Warning: the cluster's address is on this machine, but the CPU contention of some nodes "
        "is unknown. If they competed with the load generator for CPU time, the latencies are too "
        "high. Run quorumeter on another machine. Alternatively, on Linux, run it as the servers' "
        f"user, connect to a port without a proxy, and name the {followers} with --follower."
    )
    return [warning]


def _is_quick(run: Run) -> bool:
    return bool(run.manifest.scenario.get("is_quick"))


def _blocks(run: Run, summary: Summary, named: Sequence[Configuration]) -> Sequence[Block]:
    configurations = summary.cells
    is_custom = run.manifest.custom is not None
    by_request = _request_tables(run, named) if is_custom else []
    guarantees = Section(
        heading=f"What k={summary.main_k} guarantees (this run tested no failures)",
        passages=[Passage(text) for text in summary.guarantees],
        is_on_console=True,
    )
    return [
        Table(columns=sections.threshold_columns(summary.thresholds), look="words", leads=True),
        Chart(
            name="quorum_vs_latency",
            shows=f"Measured {'and predicted ' * (not is_custom)}latency at each write quorum",
            draw=lambda: draw_quorums(run, summary),
            is_empty=not configurations,
        ),
        tables.latency_table(run, configurations),
        *by_request[:2],
        *([guarantees] if summary.guarantees else []),
        tables.added_latency_table(configurations),
        *(by_request[2:] or [tables.operations_table(configurations)]),
        Chart(
            heading="Latency distribution",
            name="percentile_spectrum",
            shows="Latency percentiles at each write quorum",
            draw=lambda: draw_spectrum(run, summary),
            caption=(
                "Each curve ends at the last percentile that has ten slower requests above it. ",
                "The same data is in the files ",
                Marked("response_k*.hgrm", "code"),
                ".",
            ),
            is_empty=not configurations,
        ),
        sections.over_time(run),
        sections.acknowledgment(run),
        method(run, configurations),
        limits(run),
        sections.settings(run),
        tables.diagnostics_table(run, configurations),
        sections.every_trial(run),
    ]


def _request_tables(run: Run, configurations: Sequence[Configuration]) -> list[Table]:
    chosen, noun = (
        main_configuration(configurations, run.manifest),
        wording.request_noun(run.manifest),
    )
    main = None if isinstance(chosen, int) else chosen
    makers = (requests.overview, requests.failures, requests.percentiles)
    return [make_table(configurations, main, noun) for make_table in makers]


# --------------------------------------------------------------------------------------------------
# How a sweep was measured, and what it does not show.


def method(run: Run, configurations: Sequence[Configuration]) -> Terms:
    has_model = any(configuration.theory_ms.mean is not None for configuration in configurations)
    order = "Each block ran one trial at every k, in random order."
    timing: dict[str, Words] = {
        "Latency": (
            "Latency is the time from a request's scheduled start to its response. A stall of the "
            "cluster therefore counts in full, even for requests that it caused to be sent late."
        ),
        "Service time and send delay": (
            (
                "The service time runs from sending a request to its response. The send delay is "
                "how late the load generator sent the request. Both are in "
            ),
            Marked("summary.json", "code"),
            ".",
        ),
        "Uncorrected latency": (
            "This estimates what clients would measure if each waited for a response before it "
            "sent its next request. It omits the requests that were due while all clients were "
            "waiting. If it is far below the latency, a benchmark with such clients misses delays "
            "that users notice (coordinated omission). Real clients of that kind would miss even "
            "more, because they would also send fewer requests."
        ),
        **_closed_loop(run.rows),
    }
    if custom := run.manifest.custom:
        if any(row.users for row in run.rows):
            timing = _custom_closed_loop(custom, wording.request_noun(run.manifest))
        workload = f"The workload is {literal(wording.workload(run.manifest))}."
        timing = {"Workload": f"{workload} {GENERATORS[custom.kind]}", **timing}
    terms: dict[str, Words] = {
        **timing,
        "Trials and intervals": (
            f"{QUICK if _is_quick(run) else order} Each result is the mean of its values in all "
            "trials. The 95% confidence interval is computed over trials, because the requests of "
            "one trial are not independent. A single trial has no interval."
        ),
        **({"Predicted latency": _prediction(run.rows[0].delay_model)} if has_model else {}),
        "Status": _statuses(),
        "Replica check": _replica_check(run),
    }
    return Terms(heading="Method", terms=terms)


def _replica_check(run: Run) -> str:
    """Return how the followers were compared with the leader."""
    manifest, engine = run.manifest, wording.engine_of(run.manifest)
    leader, follower = engine.leader_noun, engine.follower_noun
    if run.rows and not any(row.parity.replicas for row in run.rows):
        return f"No {follower} was compared with the {leader}."
    if manifest.custom and manifest.custom.kind != "key-value":
        return (
            f"After each trial, the run checked that every {follower} had reached the {leader}'s "
            "log position. The data was not compared, because it is the workload's own."
        )
    if not wording.is_attached(manifest) or engine.discovers_followers:
        return f"After each trial, every {follower} was compared with the {leader}, key by key."
    if manifest.attach.get("reached_urls"):
        return (
            f"After each trial, every {follower} named with --follower was compared with the "
            f"{leader}, key by key."
        )
    return (
        f"After each trial, the run checked that every {follower} had reached the {leader}'s log "
        f"position. To compare their data as well, name the {plural(follower)} with --follower."
    )


def _closed_loop(rows: Sequence[TrialRow]) -> dict[str, Words]:
    """Explain Little's law if the clients waited for their responses."""
    if not rows or rows[0].users is None:
        return {}
    pauses = [row.pause_ms for row in rows if row.pause_ms is not None]
    pause = f" ({ms(fmean(pauses))} on average in this run)" if pauses else ""
    return {
        "Closed loop": (
            "Each client sent its next request as soon as it had received a response. By Little's "
            "law, the number of clients divided by the throughput then equals the mean latency "
            f"plus the load generator's pause between two requests{pause}. On a busy machine, the "
            "mean therefore reflects the throughput and not the latency that k adds. To measure "
            "that latency, use an open loop (--rate) at a rate that leaves cores idle."
        )
    }


def _custom_closed_loop(custom: CustomWorkload, noun: str) -> dict[str, Words]:
    pause = ", and then for its wait time," if custom.kind == "locust" else ""
    client = "user" if custom.kind == "locust" else "client"
    return {
        "Latency": f"Latency is the time from the start of a {noun} to its response.",
        "Closed loop": (
            f"Each {client} waited for a response{pause} before it began its next {noun}. A higher "
            "k therefore lowers the request rate, so the values of k are compared with the same "
            f"number of {plural(client)}, not at the same rate. A stall delays only one {noun} per "
            f"{client}, so the high percentiles are lower than independent arrivals would see "
            "(coordinated omission)."
        ),
        "Throughput": (
            f"Throughput counts the successful {plural(noun)} of all names. Its change is computed "
            "from the trials of the same blocks. It is also reported if the nodes had to wait for "
            "a CPU, and then depends on this machine's cores."
        ),
    }


def _prediction(delay_model: str) -> Words:
    overhead = (
        "The overhead is the measured mean minus the prediction. Without any overhead, sampling "
        "noise would keep the points of every k within their gray bands in 95% of sweeps."
    )
    intro = "The prediction is the time until the k-th acknowledgment if only the links take time."
    if delay_model == "fifo":
        return (
            f"{intro} On a FIFO link, a write also waits for all earlier writes, so it takes "
            f"longer at a higher rate. {overhead}"
        )
    return (
        f"{intro} For n independent delays that are uniform from a to b, its mean is ",
        Marked("a + (b − a) k / (n + 1)", "formula"),  # noqa: RUF001 - a formula's minus
        f". {overhead}",
    )


def _statuses() -> Words:
    words: list[str | Marked] = ["The status of a valid trial is ", Marked("ok", "i"), "."]
    others = {**STATUS_MEANINGS, "invalid": "requests or checks failed"}
    for status, meaning in others.items():
        words += [" It is ", Marked(status, "i"), f" if {meaning}."]
    return (*words, " If any trial of a k is not ok, no latency is reported for that k.")


def limits(run: Run) -> Prose:
    text = (
        f"{wording.network(run)} {wording.cores(run.manifest)} No node was stopped during this "
        "run. Use `quorumeter chaos` to measure data loss and write downtime during failovers."
    )
    paragraphs = [text]
    if (custom := run.manifest.custom) and custom.kind == "locust":
        paragraphs.append(
            "The latencies include the time in your application, whose CPU contention was not "
            "measured. Quorumeter does not verify that the application uses this cluster. If k "
            "adds nothing to any request, check that first."
        )
    return Prose(heading="Limitations", paragraphs=paragraphs)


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
    names = labels([configuration.key for configuration in summary.cells])
    for name, configuration in zip(names, summary.cells, strict=True):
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
        for name in sections.RESPONSE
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

    scenario = run.manifest.scenario
    acks = scenario.get("acks") or []
    planned = [name(k, ack) for ack in acks or [""] for k in scenario.get("quorums") or []]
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
