"""The report of a search for the highest rate: its page, its chart and ``saturation.json``."""

from __future__ import annotations

from itertools import pairwise
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from orchestration.commands.saturate import results as saturate_results
from orchestration.commands.saturate.results import ANSWERS, QuorumResult, SearchRun, summarise
from orchestration.config.goal import Goal
from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.findings import wording
from orchestration.report import charts as report_charts
from orchestration.report import sections
from orchestration.report.charts import GREY, MANY_KS
from orchestration.report.document import Chart, Column, Document, Prose, Table, Terms, words
from orchestration.report.markup import literal, printable
from orchestration.report.sections import STATUS_TONES
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import to_json
from orchestration.runs.records import UnreadableRunError, read_manifest, read_run
from orchestration.text import ABSENT, count, exact, fixed, latency_decimals, plural

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.saturate.results import SaturationSummary
    from orchestration.config.thresholds import Threshold
    from orchestration.report.document import Block
    from orchestration.runs.records import Run


def document(search: SearchRun, summary: SaturationSummary) -> Document:
    return Document(
        name=summary.run,
        sentence=summary.headline,
        judgements=[sections.measured(summary.verdict, summary.status)],
        missing=summary.missing,
        notes=notes(summary),
        blocks=_blocks(search, summary),
        footnote=saturate_results.footnote(search.run),
    )


def _blocks(search: SearchRun, summary: SaturationSummary) -> Sequence[Block]:
    tried = sum(len(result.points) for result in summary.results)
    return [
        Chart(
            name="throughput_vs_latency",
            shows="Latency against throughput, with one curve per write quorum",
            draw=lambda: draw_rates(search, summary),
            is_supplement=True,
        ),
        Table(
            columns=columns(summary, search.goal.threshold),
            caption=lambda shown: caption(summary, shown),
            look="main",
        ),
        sections.over_time(search.run),
        sections.acknowledgment(search.run),
        method(summary, search.goal.threshold),
        limits(search.run),
        Table(
            heading="All tested rates",
            columns=points(summary),
            folded=f"Show {count(tried, 'rate')}",
        ),
        # The search chooses the rates and the number of trials.
        sections.settings(search.run, rate_per_s=None, trials=None, SLO=summary.objective),
        sections.every_trial(search.run),
    ]


# --------------------------------------------------------------------------------------------------
# The tables of a search for the highest rate.

LATENCY_RANK, FAILED_RATE_RANK = 2, 3


def columns(summary: SaturationSummary, objective: Threshold) -> list[Column]:
    """Return a row per k; latencies are those at the sustained rate."""
    results = summary.results
    causes = [
        saturate_results.why_not_met(point, objective)[0] if point else ABSENT
        for point in (result.next_point for result in results)
    ]
    return [
        Column("k", [str(result.k) for result in results], is_key=True),
        Column(
            "max rate",
            [saturate_results.sustained_in_words(result.found, result.rate) for result in results],
        ),
        *_shares(results),
        Column("SLO met", [saturate_results.votes_in_words(result) for result in results]),
        *(Column(name, _latencies(summary, name), rank=LATENCY_RANK) for name in _metrics(summary)),
        Column(
            "failed rate",
            [saturate_results.rate_in_words(result.next_rate) for result in results],
            rank=FAILED_RATE_RANK,
        ),
        words("limited by", causes),
        Column("trials", [str(result.trials) for result in results], rank=4),
    ]


def caption(summary: SaturationSummary, shown: Sequence[Column]) -> str:
    """Explain the columns; a narrow terminal shows only those up to some rank."""
    of_operation = saturate_results.of_operation(summary.workload, summary.operation)
    objective = saturate_results.objective_of(summary.objective, summary.quantity, of_operation)
    unit = f"{plural(summary.noun)}/s"
    rank = max((column.rank for column in shown), default=0)
    parts = [
        f"The max rate is the highest offered rate, in {unit}, that met {objective}.",
        *["It counts all operations."] * bool(of_operation),
        *[f"It counts the {plural(summary.noun)} of all names."] * (summary.workload == "custom"),
        '"SLO met" counts the confirmation trials at that rate.',
    ]
    if rank >= LATENCY_RANK:
        parts.append(f"Latencies{of_operation} are medians over those trials, in ms.")
    higher = f"at most {exact(100 * summary.precision)}% higher"
    if rank >= FAILED_RATE_RANK:
        parts.append(f'The failed rate is {higher}, and "limited by" shows why it failed.')
    else:
        parts.append(f'"Limited by" shows why the next rate, {higher}, failed.')
    if any(result.found == "at-least" for result in summary.results):
        parts.append("A rate with ≥ is a lower bound, because the store's limit was not reached.")
    if any(ABSENT in column.texts for column in shown):
        parts.append("A dash means that there is no valid value.")
    return " ".join(parts)


def points(summary: SaturationSummary) -> list[Column]:
    """Return a row for each rate that was tried."""
    tried = [(result.k, point) for result in summary.results for point in result.points]
    decimals = _decimals(summary)
    return [
        Column("k", [str(k) for k, _ in tried]),
        Column("offered/s", [saturate_results.rate_in_words(point.rate) for _, point in tried]),
        Column("achieved/s", [fixed(point.achieved_rate, 1) for _, point in tried]),
        *(
            Column(
                f"{name} (ms)", [fixed(getattr(p.response_ms, name), decimals) for _, p in tried]
            )
            for name in _metrics(summary)
        ),
        Column("store CPU per request (µs)", [fixed(point.store_cpu_us, 0) for _, point in tried]),
        Column(
            "CPU utilization",
            [ABSENT if point.busy is None else f"{point.busy:.0%}" for _, point in tried],
        ),
        words("result", [ANSWERS.get(point.answer or "", "undecided") for _, point in tried]),
        Column("trials", [str(point.trials) for _, point in tried]),
        words("status", [p.stamp for _, p in tried], tones=STATUS_TONES),
        words("reason", [point.reason for _, point in tried]),
    ]


def notes(summary: SaturationSummary) -> list[str]:
    return [
        f"There is no result for k={result.k}, because {literal(result.reason)}."
        for result in summary.results
        if result.reason
    ]


def _shares(results: Sequence[QuorumResult]) -> list[Column]:
    texts = [saturate_results.share_in_words(result) for result in results]
    return [Column(f"relative to k={results[0].k}", texts, rank=1)] if len(results) > 1 else []


def _metrics(summary: SaturationSummary) -> list[str]:
    return list(dict.fromkeys(("p50", summary.quantity)))


def _decimals(summary: SaturationSummary) -> int:
    """Return the decimals of all latencies on the page."""
    points = (result.point for result in summary.results if result.point)
    return latency_decimals(point.response_ms.p50 for point in points)


def _latencies(summary: SaturationSummary, name: str) -> list[str]:
    return [
        fixed(getattr(result.point.response_ms, name), _decimals(summary))
        if result.point and result.found in {"sustained", "at-least"}
        else ABSENT
        for result in summary.results
    ]


# --------------------------------------------------------------------------------------------------
# Throughput against latency, all k on one chart: a store sustains what lies left of the bend.

# The markers for the highest rate that met the SLO.
MARKERS = {"sustained": "D", "at-least": ">"}
ROOM = 1.35


class Spot(NamedTuple):
    achieved_per_s: float
    latency_ms: float
    is_quotable: bool


def draw_rates(search: SearchRun, summary: SaturationSummary) -> Figure:
    run = search.counted
    with report_charts.style():
        figure = report_charts.new_figure(
            saturate_results.title(summary),
            _subtitle(summary),
            saturate_results.footnote(search.run),
        )
        tried = [result for result in summary.results if _spots(run, result, summary.quantity)]
        if not tried:
            figure.text(0.5, 0.5, "No trial recorded a latency.", ha="center", color=GREY)
            return figure
        axes = figure.add_axes((0.1, 0.235, 0.7, 0.605))
        for result in tried:
            _draw_result(axes, run, summary, result)
        _set_axes(axes, summary.noun)
        _draw_objective(axes, summary)
        _list_results(axes, summary, tried)
    return figure


def _subtitle(summary: SaturationSummary) -> str:
    kinds = {result.found for result in summary.results}
    has_invalid_points = any(
        getattr(point.response_ms, summary.quantity) is None
        for result in summary.results
        for point in result.points
    )
    lines = f"Thick lines show {summary.quantity} latency, and thin lines show p50."
    sentences = [
        "Lines show p50 latency." if summary.quantity == "p50" else lines,
        *["A diamond marks the highest rate that met the SLO."] * ("sustained" in kinds),
        *["A triangle marks a lower bound on the highest rate."] * ("at-least" in kinds),
        *["Hollow points are not valid."] * has_invalid_points,
    ]
    return " ".join(sentences)


def _spots(run: Run, result: QuorumResult, name: str) -> list[Spot]:
    spots = []
    for point in result.points:
        rows = [row for row in run.rows if (row.k, row.rate) == (result.k, point.rate)]
        latencies_ms = [getattr(row.response_ms, name) for row in rows]
        recorded_ms = [latency_ms for latency_ms in latencies_ms if latency_ms]
        if recorded_ms and point.achieved_rate:
            is_quotable = getattr(point.response_ms, name) is not None
            spots.append(Spot(point.achieved_rate, median(recorded_ms), is_quotable))
    return spots


def _draw_result(axes: Axes, run: Run, summary: SaturationSummary, result: QuorumResult) -> None:
    """Draw the curves of one k, and mark its highest rate."""
    colour = report_charts.quorum_colour(result.k, summary.followers)
    if summary.quantity != "p50":
        _draw_curve(axes, _spots(run, result, "p50"), colour, is_thin=True)
    spots = _spots(run, result, summary.quantity)
    _draw_curve(axes, spots, colour, is_thin=False)
    if result.found in MARKERS and result.point:
        place = [s for s in spots if s.achieved_per_s == result.point.achieved_rate]
        for spot in place:
            axes.plot(
                *spot[:2],
                MARKERS[result.found],
                ms=12,
                mec=report_charts.INK if spot.is_quotable else colour,
                mew=1.4 if spot.is_quotable else 2.0,
                mfc=colour if spot.is_quotable else "white",
                zorder=6,
            )


def _draw_curve(axes: Axes, spots: Sequence[Spot], colour: str, *, is_thin: bool) -> None:
    """Draw a solid line between valid points, and a dotted one to others."""
    for start, end in pairwise(spots):
        is_solid = start.is_quotable and end.is_quotable
        axes.plot(
            [start.achieved_per_s, end.achieved_per_s],
            [start.latency_ms, end.latency_ms],
            lw=1.0 if is_thin or not is_solid else 2.2,
            ls="-" if is_solid else ":",
            color=colour,
        )
    for spot in spots:
        axes.plot(
            *spot[:2],
            "o",
            ms=3.5 if is_thin else 6,
            mec=colour,
            mfc=colour if spot.is_quotable else "white",
            zorder=4,
        )


def _set_axes(axes: Axes, noun: str) -> None:
    from matplotlib.ticker import LogLocator, NullLocator  # noqa: PLC0415 - see report/charts.py

    axes.set_xlabel(f"throughput ({plural(noun)}/s)")
    axes.set_ylabel("latency (ms)")
    axes.yaxis.set_label_coords(-0.09, 0.5)
    for axis, set_scale in ((axes.xaxis, axes.set_xscale), (axes.yaxis, axes.set_yscale)):
        set_scale("log")
        axis.set_major_locator(LogLocator(10, subs=(1.0, 2.0, 5.0)))
        axis.set_minor_locator(NullLocator())
        axis.set_major_formatter(lambda value, _: exact(value))


def _list_results(axes: Axes, summary: SaturationSummary, results: Sequence[QuorumResult]) -> None:
    """Add a legend with each k's marker. Lines from labels to markers would look like data."""
    from matplotlib.lines import Line2D  # noqa: PLC0415 - see report/charts.py

    handles = [
        Line2D(
            [],
            [],
            color=report_charts.quorum_colour(result.k, summary.followers),
            marker=MARKERS.get(result.found, ""),
            label=f"k={result.k}: {saturate_results.sustained_in_words(result.found, result.rate)}",
        )
        for result in results
    ]
    axes.legend(
        handles=handles,
        title=f"max {plural(summary.noun)}/s",
        loc="upper left",
        bbox_to_anchor=(1.01, 1),
        alignment="left",
        frameon=False,
        labelcolor="linecolor",
        fontsize=12 if len(results) <= MANY_KS else 8,
        markerscale=1.3 if len(results) <= MANY_KS else 0.8,
    )


def _draw_objective(axes: Axes, summary: SaturationSummary) -> None:
    low, high = axes.get_ylim()
    axes.set_ylim(min(low, summary.limit_ms / ROOM), max(high, summary.limit_ms * ROOM))
    axes.axhline(summary.limit_ms, color=GREY, lw=1.4, ls=(0, (6, 3)), zorder=1)
    axes.annotate(
        f"SLO: {printable(sections.shortened(summary.objective, 60))}",
        (0.01, summary.limit_ms),
        xycoords=("axes fraction", "data"),
        xytext=(0, 5),
        textcoords="offset points",
        color=GREY,
        size=12,
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 1, "alpha": 0.8},
        zorder=5,
    )


# --------------------------------------------------------------------------------------------------
# How the highest rates were measured, and what they do not show.


def method(summary: SaturationSummary, objective: Threshold) -> Terms:
    operation = (summary.operation or "write").replace("_", "-")
    if summary.workload == "custom":
        operation = summary.noun + " of that name" * bool(objective.request)
    terms = {
        "SLO": (
            f"The SLO is {literal(summary.objective)}. It applies to the latency of each "
            f"{operation}, from "
            "the time at which the request was scheduled until its response arrived. A rate also "
            "misses the SLO if more than 1% of the requests fail, if requests are dropped, or if "
            "too few requests complete."
        ),
        "Search": (
            "The values of k are searched one at a time, in random order. The rate increases "
            "until a trial misses the SLO. A binary search then narrows the gap between the "
            "highest rate that met the SLO and the lowest rate that missed it, until they differ "
            f"by at most {exact(100 * summary.precision)}%. The higher rate must miss the SLO in "
            "two trials for the same reason."
        ),
        "Confirmation": (
            "The resulting rate must meet the SLO in a majority of several further trials. The "
            "trial that found the rate does not count, because it may have been lucky. The "
            "confirmation trials run in blocks with one trial per k, so a slowdown of the machine "
            "affects all values of k alike. If most of them miss the SLO, the search continues at "
            "lower rates."
        ),
        "Latency at the max rate": (
            "The reported latencies are medians over the confirmation trials. They are slightly "
            "optimistic, because only a rate that passed those trials is reported. Another run may "
            "miss the SLO at the same rate."
        ),
        "CPU contention": (
            "The store and the load generator may share the cores of one machine. A missed SLO is "
            "attributed to the store only if the scheduling lag of the load generator is a small "
            "part of the latency."
        ),
        "Limit of the load generator": (
            "A trial in which the load generator fell behind its schedule says nothing about the "
            "store. If such a trial ended the search, the result is a lower bound."
        ),
    }
    return Terms(heading="How it was measured", terms=terms)


def limits(run: Run) -> Prose:
    text = (
        "Trials are too short to reveal compactions, memory leaks or full disks. If a backlog "
        "grows by only a few requests per second, a trial may end before it misses the SLO. The "
        f"result also depends on the hardware. {wording.cores(run.manifest)} "
        f"{wording.network(run)}"
    )
    return Prose(heading="What this does not measure", paragraphs=[text])


# --------------------------------------------------------------------------------------------------
# The files of a search for the highest rate.


def read(run_dir: Path) -> SearchRun:
    run = read_run(run_dir)
    try:
        stored_goal = read_manifest(run_dir).get("saturation")
        goal = None if stored_goal is None else msgspec.convert(stored_goal, Goal)
    except msgspec.MsgspecError as error:
        raise UnreadableRunError(f"{run_dir / 'manifest.json'} is damaged: {error}") from error
    if goal is None:
        raise UnreadableRunError(
            f"{run_dir} is not a run of quorumeter saturate, because its manifest has no SLO"
        )
    return SearchRun(run, goal, _stored(run_dir, run) if run.manifest.schema == 1 else {})


def _stored(run_dir: Path, run: Run) -> dict[int, QuorumResult]:
    """Return `SearchRun.stored`."""
    try:
        content = msgspec.json.decode((run_dir / "saturation.json").read_bytes(), type=dict)
        results = msgspec.convert(content["results"], list[QuorumResult])
    except (OSError, LookupError, msgspec.MsgspecError):
        return {}  # then results are computed from the trials

    def completed(result: QuorumResult) -> QuorumResult:
        above = result.next_point
        why = saturate_results.ended_by(above, run.manifest) if above else ""
        return msgspec.structs.replace(result, ended_by=why)

    return {result.k: completed(result) for result in results if result.found != "unknown"}


def files(_: SearchRun, summary: SaturationSummary) -> dict[str, bytes]:
    return {"saturation.json": to_json(summary)}


# --------------------------------------------------------------------------------------------------
# A search for the highest rate as a kind of run.


def conclude(summary: SaturationSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "violated":
        return ExitCode.VIOLATED, "The replica check failed: the replicas differed after a trial."
    return OF_VERDICT[summary.verdict], summary.headline if summary.verdict == "unknown" else ""


RUN_TYPE = RunType(
    read=read,
    summarise=summarise,
    document=document,
    files=files,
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
