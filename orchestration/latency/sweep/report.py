"""The report of a sweep."""

from collections.abc import Iterator
from copy import replace
from typing import Final

from orchestration.config.scenario import BURN_IN
from orchestration.config.thresholds import parse_thresholds
from orchestration.latency.records.run import Run, read_run
from orchestration.latency.results import threshold_results, wording
from orchestration.latency.results.blocks import acknowledgment, over_time, settings
from orchestration.latency.results.configurations import Configuration, valid_among
from orchestration.latency.results.figure import text_of
from orchestration.latency.results.incidents import why_stopped
from orchestration.latency.results.marks import LEGEND, ORIGINS
from orchestration.latency.sweep import derived, requests, results, stale_keys, tables
from orchestration.latency.sweep.cautions import badge, causes_of_marks, cautions
from orchestration.latency.sweep.charts import draw_quorums, draw_requests, draw_spectrum, range_of
from orchestration.latency.sweep.files import files
from orchestration.latency.sweep.headline import page_decimals
from orchestration.latency.sweep.parity import parity_line, parity_table
from orchestration.latency.sweep.results import Summary, protection_in, summarise
from orchestration.report import sections
from orchestration.report.document import Chart, Document, Judgement, Prose, Result, Terms
from orchestration.report.markup import code, literal
from orchestration.runner.run_types import RunType
from orchestration.text import count, exact, plural, span

# What a threshold limits, by its unit.
MEASURES: Final = {"ms": "Latency", "/s": "Throughput", "%": "Error rate"}


def document(run: Run, summary: Summary) -> Document:
    manifest = run.manifest
    noun = wording.request_noun(run.manifest)
    configurations, main = summary.outcome.sweep.configurations, summary.outcome.sweep.main
    chart = Chart(
        name="quorum_vs_latency",
        shows="Latency at each write quorum",
        draw=lambda: draw_quorums(run, summary),
        is_empty=not configurations,
    )
    table = tables.latency_table(run, configurations)
    totals = stale_keys.counts_table(run, configurations)
    bars = tables.latency_bars(run, configurations)
    blocks = why_stopped(run)
    if protection := protection_in(summary.outcome):
        subject = "the cluster" if wording.hidden_quorum(manifest) else f"k={summary.main_k}"
        heading = f"What {subject} guarantees (this run tested no failures)"
        blocks.append(Prose(heading=heading, paragraphs=protection.paragraphs))
    if manifest.custom and any(
        len(configuration.operations) > 1 for configuration in configurations
    ):
        totals = replace(
            table, heading=f"All {plural(noun)} after the warm-up", caption="", look=""
        )
        table = requests.overview(configurations, main, noun)
        bars = None  # the answer is about single requests, whose shape the mean of all would hide
        if main and any(request.shown_cost_ms for request in main.operations.values()):
            # The headline is about one request, which this chart does not show.
            finding = range_of(run, configurations, "mean")
            blocks.append(replace(chart, draw=lambda: draw_quorums(run, summary, finding)))
            chart = Chart(
                name="added_latency",
                shows=f"Added latency of each {noun}",
                draw=lambda: draw_requests(run, summary, configurations, main),
            )
    judgements = [badge(summary.outcome)]
    if summary.result:
        judgements.insert(
            0,
            Judgement(
                "Thresholds",
                threshold_results.in_words(summary.result),
                sections.TONES[summary.result],
            ),
        )
    return Document(
        name=summary.run,
        judgements=judgements,
        sentence=summary.headline,
        results=list(_results(run, summary, main)),
        chart=chart,
        table=table,
        totals=totals,
        bars=bars,
        check=parity_line(run),
        warnings=cautions(run, summary, configurations),
        next_command=summary.next_command,
        blocks=[
            *blocks,
            parity_table(run),
            requests.percentiles(configurations, main, noun if manifest.custom else "operation"),
            Chart(
                heading="Latency distribution",
                name="percentile_spectrum",
                shows="Latency percentiles at each write quorum",
                draw=lambda: draw_spectrum(run, summary),
                is_empty=not any(configuration.is_quotable for configuration in configurations),
            ),
            over_time(run),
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
            stale_keys.keys_table(run, configurations),
            tables.intervals_table(configurations),
            Prose(
                heading="Marked values",
                paragraphs=[
                    f"{note.cause} {note.remedy}".strip()
                    for note in causes_of_marks(run, configurations, summary)
                ],
            ),
            limits(run),
            acknowledgment(run),
            method(run),
            settings(run),
            tables.diagnostics_table(run, configurations),
            tables.trials_table(run),
        ],
        footnote=derived.footnote(run),
    )


def _results(run: Run, summary: Summary, main: Configuration | None) -> Iterator[Result]:
    for name, other in main.operations.items() if main and not run.manifest.custom else ():
        mean = text_of(
            other.shown_ms.get("mean"), requests.decimals_of(summary.configurations, name)
        )
        yield Result(f"Mean {name.replace('_', '-')} latency", f"{mean} ms at k={summary.main_k}")
    if main and (disk := valid_among(main.disk_added_ms).get("mean")):
        added = disk.text(page_decimals(summary.configurations), sign=True, margin=True)
        yield Result(f"Added by {main.ack}", f"{added} ms at k={main.k}")
    if main and main.catch_up_ms:
        time_ms = main.catch_up_ms.text(page_decimals(summary.configurations))
        meaning = "from acknowledgment until all followers have a write"
        yield Result("Catch-up", f"{time_ms} ms at k={main.k}, {meaning}")
    yield from _measured_time(run, summary)
    for outcome in summary.thresholds:
        word = (
            "FAILED" if outcome.status == "breached" else threshold_results.in_words(outcome.status)
        )
        value = threshold_results.finding(outcome)
        verdict = f"{word}: {literal(outcome.text)}"
        name = MEASURES[outcome.unit]
        (threshold,) = parse_thresholds([outcome.text], "A threshold of the run")
        # The headline is then about one of several requests.
        if run.manifest.custom and main and len(main.operations) > 1 and not threshold.request:
            name += f" of all {plural(wording.request_noun(run.manifest))}"
        yield Result(name, literal(value), verdict, sections.TONES[outcome.status])


def _measured_time(run: Run, summary: Summary) -> Iterator[Result]:
    times_s = sorted(configuration.measured_s for configuration in summary.configurations)
    if times_s and times_s[0]:
        measured = span(exact(round(time_s, 1)) for time_s in (times_s[0], times_s[-1]))
        where = "at k=0" if run.manifest.settings.is_quick else "at each k"
        if wording.hidden_quorum(run.manifest):
            where = "in total"
        yield Result("Duration", f"{measured} s of measured load {where}")


OPEN_LOOP: Final = (
    "It runs from a request's scheduled start to its response, so a stall counts in full. The "
    "uncorrected latency is what clients would measure if each waited for its last response."
)
SCHEDULED_TASKS: Final = (
    "The locustfile's {users} users took tasks from a schedule. A task's first request is timed "
    "from when the task was due, so a stall counts in full. Locust's own reports omit that wait."
)
CLOSED_LOOP: Final = (
    "Each client waited for a response before its next request. A higher k therefore lowers the "
    "rate, and high percentiles understate stalls (coordinated omission)."
)


def method(run: Run) -> Terms:
    order = "Each block ran one trial at every k, in random order."
    if run.manifest.settings.is_quick:
        order = ORIGINS["derived"]
    terms = {
        "Latency": CLOSED_LOOP if any(row.users for row in run.rows) else OPEN_LOOP,
        "Trials": f"{order} Each statistic is that of all requests at a k. Its interval follows "
        "from how much the trials differ, and a difference compares the trials of a block. No "
        "interval covers a stall that is too rare for this run to meet.",
        "Headline": "It is about the k that puts each write on a majority, or else the largest k.",
        "Tables": LEGEND,
    }
    if run.manifest.settings.workload == "seed":
        terms["Headline"] = (
            "It compares the smallest and the largest k, if both have a clear result. Other "
            "statements are about the k that puts each write on a majority, or else the largest k."
        )
    if users := sorted(row.tasks.users for row in run.rows if row.tasks):
        terms["Latency"] = SCHEDULED_TASKS.format(users=span(map(exact, (users[0], users[-1]))))
    if any(row.catch_up_ms is not None for row in run.rows):
        terms["Catch-up time"] = (
            "This is the mean time from a write's acknowledgment until the last follower has "
            "acknowledged it too. Until then, a read from a follower can return the old value."
        )
    if not run.manifest.custom:
        terms["Predicted latency"] = (
            "This is the wait for the k-th acknowledgment if only the links take time. The "
            "overhead is the rest of the measured mean."
        )
    return Terms(heading="Method", terms=terms)


def limits(run: Run) -> Prose:
    manifest = run.manifest
    paragraphs = [
        literal(wording.what_was_measured(run, derived.quick_load(run))),
        f"{wording.network(run)} {wording.cores(manifest)}",
        manifest.pilot.describe() if manifest.pilot else "",
    ]
    if repeats := sum(row.attempt != BURN_IN for row in run.set_aside):
        paragraphs.append(
            f"The run discarded {count(repeats, 'trial')}; `set_aside.jsonl` has the reasons."
        )
    if manifest.custom and manifest.custom.kind == "locust":
        paragraphs.append("Latencies include your application, whose CPU contention is unknown.")
    return Prose(heading="Conditions and limitations", paragraphs=[*filter(None, paragraphs)])


RUN_TYPE = RunType(
    read=read_run,
    summarise=summarise,
    document=document,
    files=files,
    truncated=lambda run: run.truncated,
    has_results=lambda run: bool(run.rows),
    # An earlier report may have written one for a k whose results are no longer valid.
    may_be_stale="response_*.hgrm",
    conclude=results.conclude,
    to_finish="To measure the remaining trials, run:\n  quorumeter sweep --resume {folder}",
)
