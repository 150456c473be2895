"""The blocks that several kinds of reports share: status, latency tables, every trial."""

from __future__ import annotations

import math
import shlex
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from orchestration.engines.registry import KV, known
from orchestration.findings import wording
from orchestration.findings.cells import PARITIES
from orchestration.findings.threshold_results import finding
from orchestration.findings.validity import STAMPS, Reason
from orchestration.findings.wording import labels, listed, merge_similar, with_interval
from orchestration.report.charts import quorum_colour
from orchestration.report.document import Column, Curves, Facts, Judgement, Prose, Table, words
from orchestration.report.markup import code, literal
from orchestration.report.settings import describe
from orchestration.spec.thresholds import OPERATIONS
from orchestration.text import ABSENT, count, exact, fixed, latency_decimals, series

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.stats import Estimate
    from orchestration.findings.cells import Cell, Difference
    from orchestration.findings.threshold_results import ThresholdResult
    from orchestration.report.document import Point, Tone
    from orchestration.runs.records import CellKey, Run, TrialSecond


# --------------------------------------------------------------------------------------------------
# Blocks that the reports of all kinds of runs share: verdict, acknowledgments, settings, trials.

VERDICTS: Mapping[str, tuple[str, Tone]] = {
    "valid": ("valid", "good"),
    "violated": ("violated (the replicas differ)", "bad"),
    "unknown": ("unknown (no valid results)", "doubtful"),
}


def measured(verdict: str, status: str, stamps: Sequence[str] = ()) -> Judgement:
    """Return "valid", or for example "valid, but incomplete (interrupted)".

    Thresholds do not matter here: a valid measurement can show that a threshold was breached.
    """
    text, tone = VERDICTS[verdict]
    if status != "complete":
        text += f"{', but' if verdict == 'valid' else ','} incomplete ({status})"
        tone = "doubtful"
    elif verdict == "valid" and (gaps := sum(stamp != "ok" for stamp in stamps)):
        total = count(len(stamps), "configuration")
        text, tone = f"partly valid (no valid latency for {gaps} of {total})", "doubtful"
    return Judgement("Measurement", text, tone)


def acknowledgment(run: Run, *more: str) -> Prose:
    """Return what an acknowledgment guarantees in this run; `more` adds consequences."""
    manifest = run.manifest
    engine = known(manifest.engine) or KV
    text = (
        f"With write quorum k, a write succeeds once k of "
        f"{count(manifest.followers, engine.follower_noun)} have acknowledged it. The "
        f"{engine.leader_noun} does not count toward k. Meaning of an acknowledgment in this run: "
        f"{wording.ack_meaning(manifest.ack, manifest.engine)}."
    )
    return Prose(
        heading="What an acknowledgment means",
        paragraphs=[" ".join((text, *more)), *_engine(run)],
    )


def _engine(run: Run) -> list[str]:
    """Return a paragraph on a real database: which followers count, and which version ran."""
    manifest = run.manifest
    engine = known(manifest.engine)
    if engine is None or engine.is_own:
        return []
    waits_for = engine.who_counts("k", manifest.scenario.get("settings") or ())
    program = f" ({code(manifest.engine_program)})" if manifest.engine_program else ""
    text = (
        f"With k above 0, a write on {engine.name} waits for {waits_for}. This run used "
        f"{literal(manifest.engine_version or engine.name)}{program}. Documented guarantee: "
        f"{engine.promise}"
    )
    return [text]


def settings(run: Run) -> Facts:
    manifest = run.manifest
    values = {
        "engine": manifest.engine,
        "engine_version": manifest.engine_version,
        "engine_program": manifest.engine_program,
        **{name: value for name, value in manifest.scenario.items() if name != "engine"},
        "followers": manifest.followers,
        "relay_ms": manifest.relay_ms and round(manifest.relay_ms, 2),
        "leader_url": manifest.leader_url if wording.is_attached(manifest) else "",
        "seed": manifest.seed,
    }
    if not any(name.startswith("read") for row in run.rows for name in row.operations):
        values |= {"read_share": None, "read_from": None}
    return facts(manifest, values)


def facts(manifest: Any, settings: Mapping[str, Any]) -> Facts:
    """Return these settings of a run, with its command, times, versions and machine."""
    versions = ", ".join(f"{name} {version}" for name, version in manifest.versions.items())
    values = {
        "command": shlex.join(manifest.command),
        **settings,
        "started_at": manifest.started_at,
        "finished_at": manifest.finished_at,
        "machine": wording.machine_line(manifest.machine) or "unknown",
        "versions": versions,
    }
    return Facts(heading="Settings and machine", facts=describe(values))


def every_trial(run: Run) -> Table:
    rows = run.rows
    columns = [
        Column("block", [str(row.block) for row in rows]),
        Column("ack", [row.ack or run.manifest.ack for row in rows]),
        Column("k", [str(row.k) for row in rows]),
        Column("offered/s", [fixed(row.offered_rate, 1) for row in rows]),
        Column("achieved/s", [fixed(row.achieved_rate, 1) for row in rows]),
        Column("dropped", [f"{row.dropped:,}" for row in rows]),
        Column(
            "p99 send delay (ms)",
            [fixed(row.send_delay_ms.p99 if row.stamp == "ok" else None, 2) for row in rows],
        ),
        Column("p99 scheduling lag (ms)", [fixed(row.generator_lag_ms, 2) for row in rows]),
        Column(
            "load generator CPU",
            [ABSENT if (cpu := row.generator_cpu_share) is None else f"{cpu:.0%}" for row in rows],
        ),
        words("status", [row.stamp for row in rows]),
        words("reason", [row.reason for row in rows]),
    ]
    return Table(heading="All trials", columns=columns, folded=f"Show {count(len(rows), 'trial')}")


# --------------------------------------------------------------------------------------------------
# The main table: the latency of each configuration, and what is wrong with it.

RESPONSE = ("mean", "p50", "p95", "p99")
# On a narrow terminal the mean keeps its interval longest.
SPARES_INTERVAL_AT = {"p95": 1, "p99": 1, "p50": 2, "mean": 3}
STAMP_TONES: Mapping[str, Tone] = {stamp: "good" if stamp == "ok" else "bad" for stamp in STAMPS}
PARITY_TONES: Mapping[str, Tone] = {
    parity: "good" if parity == "match" else "bad" for parity in PARITIES
}


PREDICTED = "predicted mean"


def cell_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return a row for each configuration. Diagnostic columns appear only for problems."""
    decimals = _decimals(cells)
    status = words("status", [cell.stamp for cell in cells], tones=STAMP_TONES)
    prediction = [
        Column(PREDICTED, [fixed(cell.theory_ms.mean, decimals) for cell in cells], rank=2),
        Column(
            "overhead",
            [fixed(cell.residual_ms.mean, decimals, sign=True) for cell in cells],
            rank=2,
        ),
    ]
    replica_check = words("replica check", [cell.parity for cell in cells], tones=PARITY_TONES)
    return [
        *_key_columns(cells),
        *[status] * any(cell.stamp != "ok" for cell in cells),
        *(_response(cells, name) for name in RESPONSE),
        *prediction * any(cell.theory_ms.mean is not None for cell in cells),
        *[replica_check] * any(cell.parity not in {"match", "none"} for cell in cells),
        *[words("errors", [errors(cell) for cell in cells], rank=1)] * _has_errors(cells),
    ]


def diagnostics(cells: Sequence[Cell]) -> Table:
    """Return a folded table of the load that each configuration received."""
    decimals = _decimals(cells)
    columns = [
        *_key_columns(cells),
        Column("achieved/s", [fixed(cell.achieved_rate, 1) for cell in cells]),
        Column("samples", [f"{cell.headline_ok:,}" for cell in cells]),
        Column("uncorrected p99 (ms)", [fixed(c.uncorrected_ms.p99, decimals) for c in cells]),
    ]
    caption = (
        "The uncorrected p99 estimates what clients would measure if each waited for a response "
        "before it sent its next request (coordinated omission). It omits the requests that such "
        "clients would not have sent. A dash means that too few requests remain, or that the "
        "trials are not valid."
    )
    return Table(
        heading="Load and samples",
        columns=columns,
        caption=lambda _: caption,
        folded=f"Show {count(len(cells), 'configuration')}",
    )


def _key_columns(cells: Sequence[Cell]) -> list[Column]:
    return [
        *_if_different(words("ack", [cell.ack for cell in cells])),
        *_if_different(Column("offered/s", [exact(cell.rate or 0) for cell in cells])),
        Column("k", [str(cell.k) for cell in cells], is_key=True),
    ]


def _decimals(cells: Sequence[Cell]) -> int:
    """Return the decimals of all latencies on a page."""
    return latency_decimals(cell.response_ms.mean for cell in cells)


def _has_errors(cells: Sequence[Cell]) -> bool:
    return any(cell.errors or cell.dropped for cell in cells)


def _if_different(setting: Column) -> list[Column]:
    """Return the column of a setting, unless all rows have the same value."""
    return [setting] if len(set(setting.texts)) > 1 else []


def errors(cell: Cell) -> str:
    """Return "5 dropped, 2 outcome_unknown", or 0."""
    dropped = {"dropped": cell.dropped} if cell.dropped else {}
    return counted(cell.errors | dropped)


def counted(errors: Mapping[str, int]) -> str:
    return (
        ", ".join(f"{number:,} {literal(name)}" for name, number in sorted(errors.items())) or "0"
    )


def _response(cells: Sequence[Cell], name: str) -> Column:
    estimates = [cell.response_ms.estimate(name) for cell in cells]
    decimals = _decimals(cells)
    return Column(
        name,
        [with_interval(estimate, decimals) for estimate in estimates],
        rank=0 if name in {"mean", "p50", "p99"} else 1,
        short=[fixed(estimate.value if estimate else None, decimals) for estimate in estimates],
        spares_at=SPARES_INTERVAL_AT[name],
    )


def cell_caption(cells: Sequence[Cell], shown: Sequence[Column]) -> str:
    """Explain the columns that are shown, and report the checks that have no column."""
    operations = series(dict.fromkeys(OPERATIONS[cell.operation].many for cell in cells))
    estimates = [cell.response_ms.estimate(name) for cell in cells for name in RESPONSE]
    parts = [f"Latency of {operations} in ms, averaged over trials."]
    # A narrow terminal replaces a column by its short form, which has no interval.
    if any(column.short not in (None, column.texts) for column in shown):
        parts.append("The value after ± is the margin of the 95% confidence interval.")
        if any(
            estimate and estimate.interval and not estimate.interval[0] for estimate in estimates
        ):
            parts.append("An interval that is cut off at 0 is shown in parentheses.")
    if any(column.heading is PREDICTED for column in shown):
        parts.append(
            "The predicted mean follows from the link delays alone. Overhead is the measured mean "
            "minus that prediction."
        )
    if None in estimates:
        parts.append("A dash means that there is no valid value.")
    replica_checks = {cell.parity for cell in cells}
    if replica_checks == {"none"}:
        parts.append(
            "No replica check was run, because the cluster has no replicas or none was named with "
            "`--follower`."
        )
    elif replica_checks <= {"match", "none"}:  # a cluster of one member has none
        parts.append("All replicas matched after every trial.")
    if not _has_errors(cells):
        parts.append("No request failed.")
    return " ".join(parts)


BASE_IS_SMALL = (
    "The added latencies relative to this baseline are still valid, because its error is at most "
    "one fifth of each."
)


def cell_notes(cells: Sequence[Cell]) -> list[str]:
    """Return each note once with its k: "k=1, 2: no p99, …"."""
    notes = [(note, cell.key) for cell in cells for note in cell.notes]
    figures = merge_similar((note, key) for note, key in notes if isinstance(note, Reason))
    # Other notes name keys and addresses: their numbers must not be merged into a range.
    rest: dict[str, list[CellKey]] = {}
    for note, key in notes:
        if not isinstance(note, Reason):
            rest.setdefault(note, []).append(key)
    keys = [cell.key for cell in cells]
    bases = {replace(cell.key, k=cell.cost_ms.against) for cell in cells if cell.cost_ms}
    if untimed := bases - {cell.key for cell in cells if cell.is_quotable}:
        rest[BASE_IS_SMALL] = [*untimed]
    return [f"{listed(named, among=keys)}: {note}" for note, named in (figures | rest).items()]


# --------------------------------------------------------------------------------------------------
# The table of the latency that each k adds, from paired differences.

EFFECT_CAPTION = (
    "Added latency in ms, with its 95% confidence interval in parentheses. Each trial is compared "
    "with the baseline trial of the same block, and the differences are averaged. All values of k "
    "share the same baseline trials, so noise in those trials affects every row. About one in 20 "
    "such intervals does not contain the true value."
)


def effect_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return the columns of a table with a row for each comparison of two configurations."""
    named = list(zip(labels([cell.key for cell in cells]), cells, strict=True))
    rows: list[tuple[str, str, Difference]] = []
    for label, cell in named:
        if cell.cost_ms:
            rows.append((label, f"k={cell.cost_ms.against}", cell.cost_ms))
        if cell.disk_cost_ms:
            rows.append((label, "memory", cell.disk_cost_ms))
    if not rows:
        return []
    decimals = _decimals(cells)
    return [
        words("configuration", [label for label, _, _ in rows]),
        words("baseline", [against for _, against, _ in rows]),
        *(
            Column(name, [_with_ends(each.estimate(name), decimals) for _, _, each in rows])
            for name in RESPONSE
        ),
        Column("blocks", [str(difference.blocks) for _, _, difference in rows]),
    ]


def _with_ends(found: Estimate | None, decimals: int) -> str:
    """Return "+4.1 (3.9 to 4.4)", or "+4.1" for a single trial."""
    if found is None:
        return ABSENT
    value = fixed(found.value, decimals, sign=True)
    if found.interval is None:
        return value
    low, high = (fixed(end, decimals) for end in found.interval)
    return f"{value} ({low} to {high})"


# --------------------------------------------------------------------------------------------------
# The table of the operations beside the headline.

OPERATION_CAPTION = (
    "Latency in ms, averaged over trials. The value after ± is the margin of the 95% confidence "
    "interval."
)


def operation_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return the columns of a table with a row for each operation of each configuration."""
    named = zip(labels([cell.key for cell in cells]), cells, strict=True)
    rows = [
        (label, name, operation)
        for label, cell in named
        for name, operation in cell.operations.items()
    ]
    if not rows:
        return []
    latencies = [operation.response_ms for _, _, operation in rows]
    decimals = latency_decimals(latency.mean for latency in latencies)
    return [
        words("configuration", [label for label, _, _ in rows]),
        words("operation", [name.replace("_", "-") for _, name, _ in rows]),
        *(
            Column(figure, [with_interval(each.estimate(figure), decimals) for each in latencies])
            for figure in ("mean", "p50", "p99")
        ),
        Column("succeeded", [f"{operation.ok:,}" for _, _, operation in rows]),
        words("errors", [counted(operation.errors) for _, _, operation in rows]),
    ]


# --------------------------------------------------------------------------------------------------
# The table of a run's thresholds.

TONES: Mapping[str, Tone] = {
    "passed": "good",
    "breached": "bad",
    "failed": "bad",
    "unclear": "doubtful",
    "unknown": "doubtful",
}


def threshold_columns(outcomes: Sequence[ThresholdResult]) -> list[Column]:
    return [
        words("threshold", [outcome.text for outcome in outcomes]),
        words("status", [outcome.status for outcome in outcomes], tones=TONES),
        words("measured", [finding(outcome) for outcome in outcomes]),
    ]


# --------------------------------------------------------------------------------------------------
# Response times second by second.

PERCENTILES = ("p50", "p95", "p99")
# Of one line, so that the page of a run of hours stays small.
MOST_POINTS = 600


def over_time(run: Run) -> Curves:
    """Return a line for each k: its trials one after the other, with a gap between them."""
    trials: dict[str, dict[str, list[TrialSecond]]] = {}
    acks = sorted({second.ack for second in run.timeline}, reverse=True)  # memory before fsync
    colours, dashed = {}, set()
    for second in sorted(run.timeline, key=lambda second: (second.ack, second.k)):
        name = f"k={second.k}, {second.ack}" if len(acks) > 1 else f"k={second.k}"
        trials.setdefault(name, {}).setdefault(second.trial, []).append(second)
        colours[name] = quorum_colour(second.k, run.manifest.followers)
        if second.ack in acks[1:]:
            dashed.add(name)
    # All trials get the same room, so that those of one block lie over each other.
    room_s = math.ceil(max((second.t_s for second in run.timeline), default=0))
    warmup_s = max((row.warmup_s for row in run.rows), default=0)

    def line(of_k: Mapping[str, Sequence[TrialSecond]], percentile: str) -> list[Point]:
        points: list[Point] = []
        for index, seconds in enumerate(of_k.values()):
            points.append((index * room_s, None))
            # The last row has only the requests that were open at the end: the slow ones.
            for second in seconds[:-1] or seconds:
                found = getattr(second, f"response_{percentile}_ms")
                is_known = second.ok and not math.isnan(found)
                points.append((round(index * room_s + second.t_s, 1), found if is_known else None))
        return _thinned(points)

    starts = [index * room_s for index in range(max(map(len, trials.values()), default=0))]
    return Curves(
        heading="Latency over time",
        caption="Each point is one second of `timeline.csv`, so a stall appears as a peak. The "
        "trials of each k are drawn one after another, including those that are not valid. Shaded "
        "areas are warm-up periods.",
        views={
            percentile: {name: line(of_k, percentile) for name, of_k in trials.items()}
            for percentile in PERCENTILES
        },
        x_label="seconds",
        shades=[(start, start + warmup_s) for start in starts],
        colours=colours,
        dashed=sorted(dashed),
    )


def _thinned(points: Sequence[Point]) -> list[Point]:
    """Keep the worst of neighboring points: a gap if there is one, otherwise the highest."""
    step = math.ceil(len(points) / MOST_POINTS)
    return [
        max(
            points[first : first + step],
            key=lambda point: math.inf if point[1] is None else point[1],
        )
        for first in range(0, len(points), step)
    ]
