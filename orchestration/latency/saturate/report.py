"""The report of a search for the highest rate: its page and ``saturation.json``."""

import math
from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from pathlib import Path

import msgspec

from orchestration.analysis.search import Next, next_step
from orchestration.config.goal import Goal
from orchestration.config.limits import format_quorums
from orchestration.config.thresholds import Threshold
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.errors import ExitCode
from orchestration.input_files import RUN_DOCUMENT, read_json
from orchestration.latency.records.run import Run, UnreadableRunError, read_run
from orchestration.latency.results import blocks, marks, wording
from orchestration.latency.results.blocks import STATUS_TONES
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.results.figure import TOO_LOW, UNRELIABLE, text_of
from orchestration.latency.results.incidents import (
    application_warnings,
    failed_starts,
    incidents,
    uncounted_trial,
    why_stopped,
)
from orchestration.latency.results.outcomes import EXIT_CODES
from orchestration.latency.saturate import results as saturate_results
from orchestration.latency.saturate.chart import draw_rates
from orchestration.latency.saturate.next_command import suggest
from orchestration.latency.saturate.outcome import Status
from orchestration.latency.saturate.results import (
    ANSWERS,
    Point,
    QuorumResult,
    SaturationSummary,
    SearchRun,
    summarise,
)
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Document,
    Judgement,
    Prose,
    Table,
    words,
)
from orchestration.report.markup import literal
from orchestration.runner.run_types import RunType
from orchestration.runs.engines import recorded_engine
from orchestration.runs.folder import to_json, trials_path
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration.manifests import can_replay_search
from orchestration.runs.truncation import find_truncated
from orchestration.text import ABSENT, fixed, latency_decimals

REPLICAS_DIFFER = "The replica check failed: the replicas differed after a trial."
REASONS: Mapping[Status, str] = {
    Status.REPLICAS_DIFFER: "the replicas differ",
    Status.TRUNCATED: "truncated records",
    Status.FOLLOWER_MISSING: "a {follower} was missing",
    Status.NO_RESULT: "no valid result",
    Status.SLO_MISSED: "SLO missed at every rate at k={quorums}",
    Status.REQUESTS_FAILED: "requests failed at k={quorums}",
    Status.NO_WRITES: "no writes on the cluster at k={quorums}",
    Status.NO_RATE: "no confirmed rate at k={quorums}",
    Status.ERROR: "stopped by an error",
    Status.LOWER_BOUND: "lower bound at k={quorums}",
    Status.VALID: "",
}
LIMITS = {
    "machine": "this machine's CPUs were busy",
    "generator": "the load generator fell behind",
}


def document(search: SearchRun, summary: SaturationSummary) -> Document:
    suggestion = suggest(search.run, summary.results)
    return Document(
        name=summary.run,
        sentence=summary.headline,
        judgements=[_badge(summary)],
        chart=Chart(
            name="throughput_vs_latency",
            shows="Latency against the offered rate, with the maximum rate of each k",
            draw=lambda: draw_rates(search, summary),
        ),
        table=_main_table(summary),
        warnings=suggestion.after(
            [
                *uncounted_trial(search.run),
                *map(Caution, wording.server_warnings(search.run)),
                *at_final_rates(search, summary),
                *_warnings(summary),
            ]
        ),
        next_command=suggestion.command,
        blocks=why_stopped(search.run),
        details=[
            _rates_table(search.counted, summary, search.goal.threshold),
            blocks.over_time(search.run),
            _method(search.run),
            blocks.acknowledgment(search.run),
            # The search chooses the rates and the number of trials.
            blocks.settings(search.run, rate_per_s=None, trials=None, SLO=summary.objective),
            blocks.every_trial(search.run),
        ],
        footnote=saturate_results.footnote(search.run),
    )


def _badge(summary: SaturationSummary) -> Judgement:
    return blocks.badge(summary.conclusion, _reason(summary), summary.status)


def _reason(summary: SaturationSummary) -> str:
    status, quorums = summary.outcome
    follower = recorded_engine(summary.engine).follower_noun
    return REASONS[status].format(quorums=format_quorums(quorums), follower=follower)


def at_final_rates(search: SearchRun, summary: SaturationSummary) -> Iterator[Caution]:
    """Yield what went wrong up to the sustained rates. At higher ones, that is expected."""
    for result in summary.results:
        if breach := saturate_results.describe_breach(result, summary):
            rate = saturate_results.rate_in_words(result.rate)
            is_hidden = isinstance(summary.hidden, HiddenQuorum)
            subject = "The cluster" if is_hidden else f"k={result.k}"
            cause = f"{subject} passed most trials at {rate}/s, but {breach}."
            yield Caution(cause, "Plan with a lower rate.", UNRELIABLE)
    yield from failed_starts(search.run)
    yield from application_warnings(search.run)
    highest = {result.k: result.rate or 0.0 for result in summary.results}
    rows = [row for row in search.run.rows if (row.rate or 0.0) <= highest.get(row.k, 0.0)]
    yield from incidents(search.run, configurations_of(rows, search.run.manifest.ack))


def _warnings(summary: SaturationSummary) -> Iterator[Caution]:
    if summary.verdict == "violated":
        yield Caution(REPLICAS_DIFFER)
    results = summary.results
    if summary.missing:
        yield Caution(" ".join([summary.missing, *_rates_so_far(results)]))
    else:
        for reason in dict.fromkeys(result.reason for result in results if result.reason):
            quorums = format_quorums(result.k for result in results if result.reason == reason)
            yield Caution(f"The search at k={quorums} is inconclusive, because {literal(reason)}.")
    for result in results:
        if result.found == "at-least" and not result.limited_by:
            limit = saturate_results.describe_search_limit(result)
            yield Caution(f"k={result.k}: the rate is a lower bound, because {limit}.")
    # These come last, because their remedy follows them.
    for limit, cause in LIMITS.items():
        if ks := format_quorums(result.k for result in results if result.limited_by == limit):
            yield Caution(f"k={ks}: the rate is a lower bound, because {cause}.", mark=TOO_LOW)
    if any(result.share is not None and result.share_is is None for result in results):
        yield Caution("The ratio of two lower bounds is unreliable.", mark=UNRELIABLE)


def _rates_so_far(results: Sequence[QuorumResult]) -> Iterator[str]:
    for result in results:
        met = [
            point.rate
            for point in result.points
            if point.answer == "met" and point.rate < (result.next_rate or math.inf)
        ]
        if met and result.found == "unknown":
            rate = saturate_results.rate_in_words(max(met))
            yield f"So far, k={result.k} met the SLO at {rate}/s, without confirmation."


def _method(run: Run) -> Prose:
    paragraphs = [
        (
            "The rate rises until it misses the SLO twice, and a binary search finds the limit. A "
            "rate also misses it if over 1% of the requests fail, any are dropped, or too few "
            "complete."
        ),
        (
            "The result must meet the SLO in most confirmation trials. Its latency is that of all "
            "their requests, counted from when each was due. Another run may miss the SLO at that "
            "rate."
        ),
        "Trials are too short to reveal compactions, leaks or a slowly growing backlog.",
        f"{wording.cores(run.manifest)} {wording.network(run)}",
    ]
    return Prose(heading="Method", paragraphs=paragraphs)


# --------------------------------------------------------------------------------------------------
# The tables of a search for the highest rate.


def _latency_column(run: Run, points: Sequence[tuple[int, Point]], name: str) -> Column:
    latencies = [saturate_results.latency_at(run, k, point, name) for k, point in points]
    decimals = latency_decimals(latency.value for latency in latencies if latency)
    return Column(f"{name} (ms)", [text_of(latency, decimals) for latency in latencies])


def _main_table(summary: SaturationSummary) -> Table:
    results, base = summary.results, summary.results[0]
    rates = []
    for result in results:
        rate = saturate_results.sustained_in_words(result.found, result.rate)
        if result.breach or result.limited_by:
            rate += UNRELIABLE if result.breach else TOO_LOW
        rates.append(rate)
    shares = [saturate_results.share_in_words(result, base) for result in results]
    failed = [saturate_results.rate_in_words(result.next_rate) for result in results]
    is_hidden = isinstance(summary.hidden, HiddenQuorum)
    columns = [
        Column("k", ["unknown" if is_hidden else str(each.k) for each in results], is_key=True),
        Column(f"max {summary.rate_unit}", rates),
    ]
    if summary.counts_tasks:
        points = [None if result.found == "unknown" else result.point for result in results]
        achieved = [point.achieved_rate if point else None for point in points]
        columns.append(
            Column("requests/s", [*map(saturate_results.rate_in_words, achieved)], rank=1)
        )
    if len(results) > 1:
        columns.append(Column(f"vs k={base.k}", shares))
    columns += [
        Column("trials passed", [*map(saturate_results.votes_in_words, results)], rank=2),
        Column("next rate tried", failed, rank=3),
    ]
    return Table(columns=columns, look="main")


def _answer(point: Point, objective: Threshold) -> str:
    text = ANSWERS.get(point.answer or "", "undecided")
    return (
        f"{text} only in most trials" if point.answer == "met" and point.breach(objective) else text
    )


def _rates_table(run: Run, summary: SaturationSummary, objective: Threshold) -> Table:
    tried = [(result.k, point) for result in summary.results for point in result.points]
    columns = [
        Column("k", [str(k) for k, _ in tried]),
        Column(
            "tasks/s" if summary.counts_tasks else "offered/s",
            [saturate_results.rate_in_words(point.rate) for _, point in tried],
        ),
        Column(
            "requests/s" if summary.counts_tasks else "achieved/s",
            [fixed(point.achieved_rate, 1) for _, point in tried],
        ),
        *(_latency_column(run, tried, name) for name in dict.fromkeys(("p50", summary.quantity))),
        Column("store CPU per request (µs)", [fixed(point.store_cpu_us, 0) for _, point in tried]),
        Column(
            "CPU utilization",
            [ABSENT if point.busy is None else f"{point.busy:.0%}" for _, point in tried],
        ),
        words("result", [_answer(point, objective) for _, point in tried]),
        Column("trials", [str(point.trials) for _, point in tried]),
        words("status", [point.status for _, point in tried], tones=STATUS_TONES),
        words("reason", [point.reason for _, point in tried]),
    ]
    caption = " ".join(
        f"A latency with {mark} is {text}." for mark, text in marks.DIRECTIONS.items()
    )
    return Table(heading="All tested rates", columns=columns, caption=caption)


# --------------------------------------------------------------------------------------------------
# The files of a search for the highest rate.


def read(run_dir: Path) -> SearchRun:
    run = read_run(run_dir)
    try:
        manifest = read_manifest(run_dir)
        goal = msgspec.convert(manifest.get("saturation"), Goal)
    except msgspec.MsgspecError as error:
        raise UnreadableRunError(
            f"{run_dir / 'manifest.json'} is damaged, or has no SLO of quorumeter saturate: {error}"
        ) from error
    search = SearchRun(run, goal, {} if can_replay_search(manifest) else _stored(run_dir, run))
    lacking = find_truncated(run_dir, manifest, lambda: _lacking_records(search, run_dir))
    return search._replace(run=replace(run, truncated=sorted({*run.truncated, *lacking})))


def _lacking_records(search: SearchRun, run_dir: Path) -> Iterator[str]:
    """A complete run has finished the search of each k that it did not skip."""
    for trace in search.traces:
        if stored := search.stored.get(trace.k):
            is_lacking = len(trace.rows) < sum(point.trials for point in stored.points)
        else:
            is_lacking = isinstance(next_step(search.goal.search, trace.attempts), Next)
        if is_lacking and trace.k not in search.run.manifest.skipped_quorums:
            yield trials_path(run_dir).name


def _stored(run_dir: Path, run: Run) -> dict[int, QuorumResult]:
    """Return `SearchRun.stored`."""
    try:
        content = read_json(run_dir / "saturation.json", RUN_DOCUMENT, dict)
        results = msgspec.convert(content["results"], list[QuorumResult])
    except OSError, LookupError, msgspec.MsgspecError:
        return {}  # then results are computed from the trials

    def completed(result: QuorumResult) -> QuorumResult:
        above = result.next_point
        why = saturate_results.ended_by(above, run.manifest) if above else ""
        return replace(result, ended_by=why)

    return {result.k: completed(result) for result in results if result.found != "unknown"}


def files(_: SearchRun, summary: SaturationSummary) -> dict[str, bytes]:
    return {"saturation.json": to_json(summary)}


def conclude(summary: SaturationSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "violated":
        return ExitCode.VIOLATED, REPLICAS_DIFFER
    return EXIT_CODES[summary.conclusion], "" if summary.conclusion == "valid" else summary.headline


RUN_TYPE = RunType(
    read=read,
    summarise=summarise,
    document=document,
    files=files,
    truncated=lambda search: search.run.truncated,
    has_results=lambda search: bool(search.run.rows),
    conclude=conclude,
    to_finish="A search cannot be resumed. To repeat it, run the command again with --seed {seed}.",
    why_incomparable=(
        "a run of quorumeter saturate, which cannot be compared because it chooses its own rates. "
        "Pass two runs of quorumeter sweep"
    ),
    why_unresumable=(
        "a run of quorumeter saturate, which cannot be resumed. To repeat it, run quorumeter "
        "saturate again with the same --seed"
    ),
)
