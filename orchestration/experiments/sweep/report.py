"""The report of a sweep: its page, its charts and its other files."""

from __future__ import annotations

import textwrap
from statistics import fmean
from typing import TYPE_CHECKING, Any, Final

import msgspec
import numpy as np

from orchestration.analysis.links import leaders_zone, nearest_first
from orchestration.analysis.wait import standard_errors, tail_of
from orchestration.engines.registry import KV, known
from orchestration.errors import UsageError
from orchestration.experiments.kind import Kind
from orchestration.experiments.sweep import results
from orchestration.experiments.sweep.results import main_cell, summarise
from orchestration.findings import threshold_results, wording
from orchestration.findings.cells import PARITIES, response_times
from orchestration.findings.threshold_results import result_line
from orchestration.findings.validity import has_failed, model_of
from orchestration.findings.wording import labels
from orchestration.report import charts as report_charts
from orchestration.report import sections
from orchestration.report.charts import BLUE, GREY, INK, MANY_KS, PALE, VERMILLION
from orchestration.report.document import Chart, Document, Judgement, Marked, Prose, Table, Terms
from orchestration.report.hgrm import to_hgrm
from orchestration.report.junit import Case, Suite, render
from orchestration.runs.folder import CHART_FILE, PERF_SUMMARY_FILE, to_json
from orchestration.runs.records import read_run
from orchestration.spec.request import usual_settings
from orchestration.spec.scenario import WORKLOADS
from orchestration.spec.thresholds import OPERATIONS
from orchestration.system.files import MADE_BY
from orchestration.text import decimals_for, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.analysis.links import Link
    from orchestration.engines.cluster import ReplicaParity
    from orchestration.experiments.sweep.results import Summary
    from orchestration.findings.cells import Cell
    from orchestration.report.charts import LineEnd
    from orchestration.report.document import Block, Words
    from orchestration.report.junit import Fault
    from orchestration.runs.records import Run, TrialRow


QUICK: Final = (
    "The values of k were not run one by one: each figure is the response time of the same writes "
    "at k=0, plus the wait for k followers, which the leader timed. This cannot show the highest "
    "rate at a k, or what stops when followers are down."
)


def document(run: Run, summary: Summary) -> Document:
    stamps = [cell.stamp for cell in summary.cells]
    judgements = [sections.measured(summary.verdict, summary.status, stamps)]
    if summary.result is not None:
        text, tone = result_line(summary.thresholds), sections.TONES[summary.result]
        judgements.insert(0, Judgement("Result", text, tone))
    return Document(
        name=summary.run,
        sentence=summary.sentence.removesuffix(f" {summary.next_command}"),
        next_command=summary.next_command,
        judgements=judgements,
        missing=summary.missing,
        notes=[
            *([QUICK] if _is_quick(run) else []),
            *sections.cell_notes(summary.cells),
            *wording.measured_again(run),
        ],
        blocks=_blocks(run, summary),
        footnote=wording.footnote(run),
    )


def _is_quick(run: Run) -> bool:
    return bool(run.manifest.scenario.get("is_quick"))


def _blocks(run: Run, summary: Summary) -> Sequence[Block]:
    cells = summary.cells
    return [
        Table(columns=sections.threshold_columns(summary.thresholds), look="words", leads=True),
        Chart(
            name="quorum_vs_latency",
            shows="Response time against the write quorum, measured and theory",
            draw=lambda: draw_quorums(run, summary),
            is_empty=not cells,
        ),
        Table(
            columns=sections.cell_columns(cells),
            caption=lambda shown: sections.cell_caption(cells, shown),
            look="main",
        ),
        Table(
            heading="What each k costs",
            columns=sections.effect_columns(cells),
            caption=lambda _: sections.EFFECT_CAPTION,
            is_detail=True,
        ),
        Table(
            heading="The other operations",
            columns=sections.operation_columns(cells),
            caption=lambda _: sections.OPERATION_CAPTION,
            brief="response times in ms",
        ),
        Chart(
            heading="The whole distribution",
            name="percentile_spectrum",
            shows="Percentile spectrum of the response time for each write quorum",
            draw=lambda: draw_spectrum(run, summary),
            caption=(
                "A mean hides the slowest requests. ",
                "Each curve ends where fewer than ten writes lie beyond it. ",
                "The same numbers are in the files ",
                Marked("response_k*.hgrm", "code"),
                ".",
            ),
            is_empty=not cells,
        ),
        sections.over_time(run),
        sections.acknowledgment(
            run,
            "So an acknowledged write is on the leader and on k followers. This also decides which "
            "losses of nodes a write survives, and how many followers may be down before writes "
            "stop; this run tested neither.",
        ),
        method(run, cells),
        limits(run),
        sections.settings(run),
        sections.every_trial(run),
    ]


# --------------------------------------------------------------------------------------------------
# How the figures of a sweep were measured, and what they do not show.


def method(run: Run, cells: Sequence[Cell]) -> Terms:
    has_theory = any(cell.theory_ms.mean is not None for cell in cells)
    terms: dict[str, Words] = {
        "Response time, the headline": (
            "From the moment at which a write was due in the schedule to its answer. So a "
            "stall of the store counts in full, also for writes that were sent late because of it."
        ),
        "Service time and send delay": (
            (
                "The service time is from sending a write to its answer. The send delay is how "
                "late the load generator sent the write. Both are in "
            ),
            Marked("summary.json", "code"),
            ".",
        ),
        "Uncorrected": (
            "About what clients that wait for each answer would have measured: requests that "
            "were due while all clients waited are left out. If this is far below the response "
            "time, such clients miss delays that your users notice. They would miss even more "
            "than this shows, since they would also send fewer requests."
        ),
        **_closed_loop(run.rows),
        "Cores": wording.cores(run.manifest),
        "Trials and intervals": (
            f"{QUICK if _is_quick(run) else 'Every k was run once per block, in shuffled order.'} "
            "A figure is the mean of its values in all trials. Its 95% interval is over trials, "
            "never over requests, which depend on one another. One trial alone has no interval."
        ),
        **({"Theory": _theory(run.rows[0].delay_model)} if has_theory else {}),
        "Stamps": _stamps(),
        "Parity": _comparison(run),
    }
    return Terms(heading="How it was measured", terms=terms)


def _comparison(run: Run) -> str:
    """Return how the replicas were compared with the leader."""
    manifest = run.manifest
    if run.rows and not any(row.parity.replicas for row in run.rows):
        return "No replica was compared with the leader."
    if not wording.is_attached(manifest) or known(manifest.engine) is KV:
        return "After each trial all replicas were compared with the leader, key by key."
    if manifest.attach.get("reached_urls"):
        return "After each trial the named replicas were compared with the leader, key by key."
    return (
        "After each trial the replicas were checked to have reached the leader's log position. To "
        "compare their contents, name them with --follower."
    )


def _closed_loop(rows: Sequence[TrialRow]) -> dict[str, Words]:
    """Explain Little's law if the clients waited for their answers."""
    if not rows or rows[0].users is None:
        return {}
    pauses = [row.pause_ms for row in rows if row.pause_ms is not None]
    pause = f" (here {ms(fmean(pauses))} on average)" if pauses else ""
    return {
        "Closed loop": (
            "Each client sent its next request as soon as the last one was answered. So clients / "
            "rate = mean response time + the time that the load generator takes between two "
            f"requests{pause}: that is Little's law. On a busy machine the mean only shows the "
            "throughput, not what k costs. To see what k costs, use an open loop (--rate) at a "
            "rate that leaves cores idle."
        )
    }


def _theory(delay_model: str) -> Words:
    residual = (
        "The residual is the measured mean minus theory: the system's own cost. If that were "
        "zero, chance would leave the residuals of all k within their grey bands in 95% of sweeps."
    )
    if delay_model == "fifo":
        return (
            "On a fifo link an entry waits for its own delay and for all entries before it, so it "
            "takes longer if writes are denser. The theory is the mean time until k of n such "
            f"links have delivered the entry. {residual}"
        )
    return (
        "With n independent delays, uniform from a to b, the k-th acknowledgment takes ",
        Marked("a + (b − a) k / (n + 1)", "formula"),  # noqa: RUF001 - a formula's minus
        f" on average. {residual}",
    )


def _stamps() -> Words:
    words: list[str | Marked] = ["A trial is ", Marked("ok", "i")]
    for stamp, meaning in results.BUSY.items():
        words += [", ", Marked(stamp, "i"), f" ({meaning})"]
    last = ". If a trial is not ok, its k has no valid response time."
    return (*words, ", or ", Marked("invalid", "i"), last)


def limits(run: Run) -> Prose:
    text = (
        f"{wording.network(run)} {wording.cores(run.manifest)} No node was stopped during this run."
    )
    return Prose(heading="What this does not measure", paragraphs=[text])


# --------------------------------------------------------------------------------------------------
# The other files of a sweep: figures for programs, latency histograms, and results for CI.


def files(run: Run, summary: Summary) -> dict[str, bytes]:
    spectra = {
        f"response_{_file_name(cell, summary)}.hgrm": to_hgrm(response_times(run.rows, cell))
        for cell in summary.cells
        if cell.is_quotable
    }
    return {
        "summary.json": to_json(summary),
        PERF_SUMMARY_FILE: to_json(perf_summary(run, summary)),
        "junit.xml": render(suite(run, summary)),
        **spectra,
    }


def _file_name(cell: Cell, summary: Summary) -> str:
    """Return "k3", or "fsync_k3" if several cells have this k."""
    same_k = [other for other in summary.cells if other.k == cell.k]
    parts = [
        cell.ack if len({other.ack for other in same_k}) > 1 else "",
        f"{cell.rate:g}" if cell.rate and len({other.rate for other in same_k}) > 1 else "",
        f"k{cell.k}",
    ]
    return "_".join(filter(None, parts))


def perf_summary(run: Run, summary: Summary) -> dict[str, Any]:
    """Return the figures in the original workload's format; a mean that is not valid is null."""
    worst: dict[str, ReplicaParity] = {}  # by URL, over all trials
    for replica in (replica for row in run.rows for replica in row.parity.replicas):
        known = worst.get(replica.url, replica)
        worst[replica.url] = max(known, replica, key=lambda each: PARITIES.index(each.status))
    return {
        "leader_url": run.manifest.leader_url,
        "results": [
            {"quorum": cell.k, "avg_latency_ms": cell.response_ms.mean} for cell in summary.cells
        ],
        "parity": [msgspec.to_builtins(replica) for replica in worst.values()],
        "plot": CHART_FILE,
        "made_by": MADE_BY,
    }


# --------------------------------------------------------------------------------------------------
# A sweep as JUnit test cases.

UNMEASURED: Final = "not measured"
NOT_IN_CLASS_NAMES: Final = {"name", "quorums", "trials", "seed", "thresholds"}


def suite(run: Run, summary: Summary) -> Suite:
    """Return a test case for each cell and each threshold."""
    is_attached = wording.is_attached(run.manifest)
    target = {"leader_url": run.manifest.leader_url} if is_attached else {}
    return Suite(
        name=summary.run,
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
        settings=run.manifest.scenario | target,
        usual=_usual(run.manifest.scenario),
    )


def _usual(settings: Mapping[str, Any]) -> dict[str, Any]:
    name = settings.get("name")
    try:
        usual = usual_settings(*(settings.get(one) for one in ("workload", "engine", "place")))
    except UsageError:  # this version does not know the engine
        return {}
    workload = name if name in WORKLOADS else WORKLOADS[0]
    usual |= {"engine": "local", "workload": workload, "leader_url": ""}
    return {one: usual[one] for one in usual.keys() - NOT_IN_CLASS_NAMES}


def _cases(run: Run, summary: Summary) -> Iterator[Case]:
    names = labels([cell.key for cell in summary.cells])
    for name, cell in zip(names, summary.cells, strict=True):
        rows = [row for row in run.rows if cell.has(row)]
        duration_s = sum(row.measured_s or 0.0 for row in rows)
        yield Case("cells", name, duration_s, *_fault(cell, rows), _figures(cell))
    yield from _unmeasured(run, summary)
    for outcome in summary.thresholds:
        fault: Fault | None = None
        if outcome.status != "passed":
            fault = "failure" if outcome.status == "breached" else "error"
        texts = threshold_results.finding(outcome), threshold_results.details(outcome)
        yield Case("thresholds", outcome.text, 0.0, fault, outcome.status, *texts)


def _fault(cell: Cell, rows: Sequence[TrialRow]) -> tuple[Fault | None, str, str]:
    """Return what is wrong with a cell: a failure of the store, or an error of the measurement."""
    if cell.parity == "mismatch":
        return "failure", "parity", "replicas differ from the leader"
    if cell.stamp != "ok":
        failed = any(row.stamp == "invalid" and has_failed(row) for row in rows)
        is_store = cell.stamp == "saturated" or failed
        return "failure" if is_store else "error", cell.stamp, cell.reason
    if cell.parity == "error":
        return "error", "parity", "not all replicas could be compared"
    return None, "", ""


def _figures(cell: Cell) -> str:
    rates = [
        f"{name} {rate:,.1f}/s"
        for name, rate in (("offered", cell.offered_rate), ("achieved", cell.achieved_rate))
        if rate is not None
    ]
    latencies = [
        f"{name} {ms(value)}"
        for name in sections.RESPONSE
        if (value := getattr(cell.response_ms, name)) is not None
    ]
    counted = f"{cell.trials} trials, {cell.headline_ok:,} samples, errors: {sections.errors(cell)}"
    return "\n".join(
        [counted, ", ".join([*rates, *latencies]), f"parity: {cell.parity}", *cell.notes]
    )


def _unmeasured(run: Run, summary: Summary) -> Iterator[Case]:
    """Yield a case for each planned k without a trial: skipped if the run was stopped, or an error.

    A run without any cell has one case that says so.
    """

    def name(k: int, ack: str) -> str:
        return f"k={k}, {ack}" if len(acks) > 1 else f"k={k}"

    scenario = run.manifest.scenario
    acks = scenario.get("acks") or []
    planned = [name(k, ack) for ack in acks or [""] for k in scenario.get("quorums") or []]
    measured = {name(cell.k, cell.ack) for cell in summary.cells}
    stopped = summary.status == "interrupted"
    fault: Fault = "skipped" if stopped else "error"
    why = f"the run {'was stopped' if stopped else 'failed'} before its first trial"
    for missing in planned:
        if missing not in measured:
            yield Case("cells", missing, 0.0, fault, UNMEASURED, why)
    if not planned and not measured:
        yield Case("cells", "any", 0.0, "error", UNMEASURED, summary.sentence)


# --------------------------------------------------------------------------------------------------
# The main chart: response time against the write quorum, with theory and residual.

SERIES = (("mean", BLUE, "o"), ("p99", VERMILLION, "s"))
# The share of sweeps in which chance alone leaves the residuals of all k within their grey bands.
BANDS_HOLD = 0.95
# The axis is logarithmic if the largest value is more than this many times the largest mean.
LOG_RATIO = 20.0


def draw_quorums(run: Run, summary: Summary) -> Figure:
    with report_charts.style():
        figure = report_charts.new_figure(
            summary.title, _subtitle(summary.cells), wording.footnote(run)
        )
        if not summary.cells:
            figure.text(0.5, 0.5, summary.missing or "No trials.", ha="center", color=GREY)
            return figure
        panels = _panels(summary.cells)
        place = {"left": 0.1, "right": 0.86, "top": 0.83 if len(panels) == 1 else 0.8}
        place |= {"bottom": 0.27, "hspace": 0.2, "wspace": 0.12}
        grid = figure.subplots(
            *(2, len(panels)),
            sharex="col",
            sharey="row",
            squeeze=False,
            height_ratios=(3.2, 1),
            gridspec_kw=place,
        )
        for index, (title, cells) in enumerate(panels):
            main, below = grid[:, index]
            main.set_title(title, size=12, loc="left", pad=14)
            _set_ks(below, summary, run.rows[0].links, is_narrow=len(panels) > 1)
            _shade_zone(main, run.rows[0].links)
            _draw_column(main, below, cells, run.rows, scale=summary.cells, panels=len(panels))
            for axes in (main, below) if index else ():
                axes.set_ylabel("")
                axes.tick_params(left=False, labelleft=False)
                axes.spines["left"].set_visible(False)
            if index == len(panels) - 1:
                _label_column(main, below, cells)
    return figure


def _panels(cells: Sequence[Cell]) -> list[tuple[str, list[Cell]]]:
    """Return the cells of each ack (memory, fsync), with a title if there are several."""
    found: dict[str, list[Cell]] = {}
    for cell in cells:
        found.setdefault(cell.ack, []).append(cell)
    titles = {"memory": "acknowledged from memory", "fsync": "acknowledged from disk (fsync)"}
    return [(titles.get(ack, ack) if len(found) > 1 else "", group) for ack, group in found.items()]


def _draw_column(
    main: Axes,
    below: Axes,
    cells: Sequence[Cell],
    rows: Sequence[TrialRow],
    *,
    scale: Sequence[Cell],
    panels: int,
) -> None:
    """Draw the cells of one ack; `scale` has the cells of all panels, which share their y-axes."""
    _set_scale(main, [cell for cell in scale if cell.is_quotable])
    _draw_response(main, cells, rows)
    bands = sum(1 for cell in scale if cell.theory_mean_error_ms)
    errors = standard_errors(tail_of(max(1, bands), BANDS_HOLD))
    _draw_residual(below, cells, rows, errors=errors)
    main.set_ylabel("response time, ms")
    below.set_ylabel("residual, ms")
    for axes in (main, below):
        # The unit is a panel's width: two panels are half as wide as one.
        axes.yaxis.set_label_coords(-0.085 * panels, 0.5)
    main.tick_params(bottom=False, labelbottom=False)
    main.spines["bottom"].set_visible(False)


def _label_column(main: Axes, below: Axes, cells: Sequence[Cell]) -> None:
    ends = []
    for name, colour, _ in SERIES:
        shown = [value for cell in cells if (value := getattr(cell.response_ms, name)) is not None]
        if shown:
            ends.append((main.get_xlim()[1], shown[-1], name, colour))
    report_charts.label_line_ends(main, ends, size=13)
    if any(cell.residual_ms.mean is not None for cell in cells):
        below.text(
            1.03,
            0.5,
            "mean minus\ntheory: what\nnodes take.\nGrey bars:\nby chance",
            transform=below.transAxes,
            size=10,
            color=GREY,
            va="center",
        )


def _subtitle(cells: Sequence[Cell]) -> str:
    what = OPERATIONS[cells[0].operation].many if cells else "writes"
    parts = [f"Response time of {what} against k. Dots: trials."]
    if any(cell.response_ms.ci95.get("mean") for cell in cells):
        parts.append("Bars: 95% over trials.")
    if any(cell.theory_ms.max for cell in cells):
        parts.append("Dashed: theory.")
    return " ".join(parts)


def _draw_response(axes: Axes, cells: Sequence[Cell], rows: Sequence[TrialRow]) -> None:
    valid = [cell for cell in cells if cell.is_quotable]
    for name, colour, marker in SERIES:
        shown = [cell for cell in valid if getattr(cell.response_ms, name) is not None]
        if not shown:
            continue
        _draw_theory(axes, cells, name, colour)
        _draw_measured(axes, shown, name, colour, marker)
        _draw_trials(axes, shown, rows, name, colour)
    for cell in cells:
        if not cell.is_quotable:
            stamp = "" if cell.stamp == "ok" else f"{cell.stamp}:\n"
            report_charts.mark_missing(axes, cell.k, f"{stamp}no valid response time", size=11)


def _set_scale(axes: Axes, valid: Sequence[Cell]) -> None:
    """Choose limits that leave room for labels, and a log axis where p99 dwarfs every mean."""
    from matplotlib.ticker import FixedLocator, MaxNLocator  # noqa: PLC0415 - see report/charts.py

    means = [cell.response_ms.mean for cell in valid if cell.response_ms.mean]
    tops = [
        high
        for cell in valid
        for name, _, _ in SERIES
        for high in (getattr(cell.response_ms, name), *(cell.response_ms.ci95.get(name) or ()))
        if high
    ]
    top = max(tops, default=1.0)
    if means and top > LOG_RATIO * max(means):
        axes.set_yscale("log")
        axes.set_ylim(min(means) / 3, top * 2)
    else:
        # The strip below zero is for labels of values near zero.
        axes.set_ylim(-0.1 * top, 1.12 * top)
        axes.axhline(0, color=GREY, lw=0.8)
        ticks = MaxNLocator(6, steps=[1, 2, 2.5, 5, 10]).tick_values(0, top)
        axes.yaxis.set_major_locator(FixedLocator([one for one in ticks if 0 <= one <= 1.1 * top]))
    axes.yaxis.set_major_formatter(lambda value, _: f"{value:,g}")


def _draw_theory(axes: Axes, cells: Sequence[Cell], name: str, colour: str) -> None:
    points = [(cell.k, getattr(cell.theory_ms, name)) for cell in cells]
    known = [(k, value) for k, value in points if value is not None]
    if any(value for _, value in known):
        # A line through one point would not show.
        marker = "_" if len(known) == 1 else ""
        ks, values = zip(*known, strict=True)
        style = (0, (4, 3))
        axes.plot(ks, values, marker=marker, ls=style, lw=1.6, ms=24, color=colour, alpha=0.65)


def _draw_measured(axes: Axes, cells: Sequence[Cell], name: str, colour: str, marker: str) -> None:
    values = [getattr(cell.response_ms, name) for cell in cells]
    is_above, lowest = name == "p99", axes.get_ylim()[0]
    for cell, value in zip(cells, values, strict=True):
        interval = cell.response_ms.ci95.get(name)
        low, high = interval or (value, value)
        if interval:
            axes.plot([cell.k] * 2, interval, color=colour, lw=2, solid_capstyle="butt")
        axes.annotate(
            fixed(value, decimals_for([value])),
            (cell.k, high if is_above else low if low > lowest else value),
            xytext=(0, 8 if is_above else -8),
            textcoords="offset points",
            ha="center",
            va="bottom" if is_above else "top",
            color=colour,
            size=11 if len(cells) <= MANY_KS else 8,
            weight="bold" if name == "mean" else "normal",
            # Hides lines behind the number.
            bbox={"facecolor": "white", "edgecolor": "none", "pad": 0.8, "alpha": 0.85},
            zorder=3.5,
        )
    ks = [cell.k for cell in cells]
    axes.plot(ks, values, marker, ms=7, color=colour, mec="white", mew=1, zorder=4)


def _draw_trials(
    axes: Axes, cells: Sequence[Cell], rows: Sequence[TrialRow], name: str, colour: str
) -> None:
    """Draw each trial's value as a small dot right of its k, in the order of the blocks."""
    for cell in cells:
        values = [getattr(row.response_ms, name) for row in rows if cell.has(row)]
        offset = [0.1 + 0.16 * index / max(1, len(values) - 1) for index in range(len(values))]
        axes.plot(
            [cell.k + shift for shift in offset], values, ".", ms=5, color=colour, alpha=0.55, mew=0
        )


def _draw_residual(
    axes: Axes, cells: Sequence[Cell], rows: Sequence[TrialRow], *, errors: float
) -> None:
    """Draw measured minus theoretical mean, over a band from -errors to +errors standard errors."""
    from matplotlib.ticker import MaxNLocator  # noqa: PLC0415 - see report/charts.py

    shown = [(cell, mean) for cell in cells if (mean := cell.residual_ms.mean) is not None]
    digits = max(1, decimals_for(mean for _, mean in shown) - 1)
    for cell, mean in shown:
        half = errors * (cell.theory_mean_error_ms or 0.0)
        axes.fill_between([cell.k - 0.3, cell.k + 0.3], -half, half, color=PALE, lw=0)
        axes.plot([cell.k], [mean], "o", ms=6, color=BLUE, zorder=4)
        interval = cell.residual_ms.ci95.get("mean")
        if interval:
            axes.plot([cell.k] * 2, interval, color=BLUE, lw=2, solid_capstyle="butt")
        axes.annotate(
            fixed(mean, digits, sign=True),
            (cell.k, 1.0),
            xycoords=("data", "axes fraction"),
            ha="center",
            va="center",
            size=11 if len(cells) <= MANY_KS else 7,
            color=BLUE,
        )
    axes.margins(y=0.25)
    axes.yaxis.set_major_locator(MaxNLocator(3))
    if shown:
        axes.axhline(0, color=GREY, lw=0.8)
        return
    axes.set_yticks([])
    why = [wait for row in rows if isinstance(wait := model_of(row), str)]
    axes.text(
        0.5,
        0.5,
        textwrap.fill(why[0] if why else "No residual: no k has a valid response time.", 70),
        transform=axes.transAxes,
        ha="center",
        va="center",
        color=GREY,
        size=11,
    )


def _set_ks(axes: Axes, summary: Summary, links: Sequence[Link], *, is_narrow: bool) -> None:
    """Name each k; if the followers have zones, by that of the k-th nearest."""
    ks = sorted({cell.k for cell in summary.cells})
    names = {(summary.followers + 1) // 2: "majority", summary.followers: "all"}
    zone, neighbours = leaders_zone(links)
    order = "" if is_narrow or not zone else ", the nearest first"
    if zone:
        near = nearest_first(links)
        names = {k: f"zone {links[index].zone}" for k, index in enumerate(near, 1)}
        names |= {k: f"{names[k]}, the leader's" for k in names if near[k - 1] in neighbours}
    names[0] = "asynchronous"
    axes.set_xticks(ks, [f"{k}\n{names.get(k, '')}" if len(ks) <= MANY_KS else f"{k}" for k in ks])
    waited = "" if is_narrow else ": acknowledgments waited for"
    axes.set_xlabel(f"write quorum k{waited}, of {summary.followers} followers{order}")
    room = max(0.0, (3 - len(ks)) / 2)
    axes.set_xlim(ks[0] - 0.5 - room, ks[-1] + 0.4 + room)


def _shade_zone(axes: Axes, links: Sequence[Link]) -> None:
    """Mark each k at which all that have a write may be lost with the leader's zone."""
    zone, neighbours = leaders_zone(links)
    first, last = axes.get_xlim()
    end = len(neighbours) + 0.5
    if not neighbours or len(neighbours) == len(links) or not first < end < last:
        return
    axes.axvspan(first, end, color=VERMILLION, alpha=0.1, lw=0, zorder=0)
    for at, align, text in (
        (end - 0.03, "right", f"writes can be lost with zone {zone} "),
        (end + 0.03, "left", f" writes survive the loss of zone {zone}"),
    ):
        axes.text(
            *(at, 1.02, text),
            transform=axes.get_xaxis_transform(),
            ha=align,
            size=11,
            color=INK,
        )


# --------------------------------------------------------------------------------------------------
# The percentile spectrum: the whole distribution of the response time, a curve per k.

THEORY_POINTS = 200


def draw_spectrum(run: Run, summary: Summary) -> Figure:
    cells = [cell for cell in summary.cells if cell.is_quotable]
    with report_charts.style():
        figure = report_charts.new_figure(
            _title(run, summary), _spectrum_subtitle(cells), wording.footnote(run)
        )
        groups = _panels(cells) or [("", [])]
        place = {"left": 0.1, "right": 0.895, "top": 0.84 if len(groups) == 1 else 0.81}
        place |= {"bottom": 0.235, "wspace": 0.16}
        grid = figure.subplots(1, len(groups), sharey=True, squeeze=False, gridspec_kw=place)
        drawn: list[tuple[Axes, list[LineEnd]]] = []
        for axes, (title, group) in zip(grid[0], groups, strict=True):
            axes.set_title(title, size=12, loc="left")
            drawn.append((axes, _draw_curves(axes, group, run.rows)))
            axes.label_outer()
        for axes, ends in drawn:
            if ends:
                axes.set_ylim(0, 1.05 * max(y for _, others in drawn for _, y, _, _ in others))
        for axes, ends in drawn:
            report_charts.label_line_ends(
                axes, ends, size=12 if len(ends) <= report_charts.MANY_KS else 9
            )
    return figure


def _spectrum_subtitle(cells: Sequence[Cell]) -> str:
    many = OPERATIONS[cells[0].operation].many if cells else "writes"
    what = f"Percentiles of the response time of {many}, all trials together."
    has_theory = any(cell.theory_ms.max for cell in cells)
    return f"{what} Dashed: theory." if has_theory else what


def _title(run: Run, summary: Summary) -> str:
    cell = main_cell(summary.cells, run.manifest)
    if (
        cell is None
        or isinstance(cell, int)
        or cell.response_ms.p50 is None
        or cell.response_ms.p95 is None
    ):
        return "How response times spread"
    half, most = ms(cell.response_ms.p50), ms(cell.response_ms.p95)
    return f"k={cell.k} answers half of all requests within {half}, 95% within {most}"


def _draw_curves(axes: Axes, cells: Sequence[Cell], rows: Sequence[TrialRow]) -> list[LineEnd]:
    curves = [(cell, *report_charts.curve_of(response_times(rows, cell))) for cell in cells]
    curves = [curve for curve in curves if len(curve[1])]
    axes.set_ylabel("response time, ms")
    axes.set_xlabel("percentile")
    if not curves:
        axes.set_axis_off()
        axes.text(
            0.5,
            0.5,
            f"No curve: a k needs more than {report_charts.SAMPLES_BEYOND} samples for one.",
            transform=axes.transAxes,
            ha="center",
            color=report_charts.GREY,
        )
        return []
    furthest = max(share[-1] for _, share, _ in curves)
    axes.set_xlim(1, 1 / (1 - furthest))
    report_charts.set_percent_axis(axes, furthest)
    ends = []
    for cell, share, latency in curves:
        colour = report_charts.quorum_colour(cell.k, rows[0].followers)
        axes.plot(1 / (1 - share), latency, lw=2.2, color=colour)
        _draw_spectrum_theory(axes, cell, rows, share[-1], colour)
        ends.append((1 / (1 - share[-1]), latency[-1], f"k={cell.k}", colour))
    return ends


def _draw_spectrum_theory(
    axes: Axes, cell: Cell, rows: Sequence[TrialRow], furthest: float, colour: str
) -> None:
    row = next(row for row in rows if cell.has(row))
    wait = model_of(row)
    if isinstance(wait, str) or not wait.max_ms:
        return
    beyond = np.geomspace(1, 1 - furthest, THEORY_POINTS)
    latency = wait.percentiles_ms([100 * (1 - share) for share in beyond])
    axes.plot(1 / beyond, latency, ls=(0, (4, 3)), lw=1.3, color=colour, alpha=0.8)


# --------------------------------------------------------------------------------------------------
# A sweep as a kind of run.

KIND = Kind(
    read=read_run,
    summarise=summarise,
    document=document,
    files=files,
    # An earlier report may have written one for a k whose figures are no longer valid.
    may_be_stale="response_*.hgrm",
    conclude=results.conclude,
    to_finish="To measure the rest: quorumeter sweep --resume {folder}.",
)
