"""What the pages of several kinds of runs show: settings, tables, every trial."""

from __future__ import annotations

import json
import math
import shlex
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from orchestration.engines.registry import known
from orchestration.findings import wording
from orchestration.findings.cells import PARITIES
from orchestration.findings.threshold_results import finding
from orchestration.findings.validity import STAMPS, Reason
from orchestration.findings.wording import labels, listed, merge_similar, with_interval
from orchestration.report.document import Column, Curves, Facts, Judgement, Prose, Table, words
from orchestration.spec.thresholds import OPERATIONS
from orchestration.text import ABSENT, decimals_for, fixed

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
    "violated": ("violated, replicas differ", "bad"),
    "unknown": ("unknown, no valid figures", "doubtful"),
}


def measured(verdict: str, status: str, stamps: Sequence[str] = ()) -> Judgement:
    """Return "valid", or for example "valid, but incomplete (interrupted)".

    Objectives do not matter here: a valid measurement can show that an objective was missed.
    """
    text, tone = VERDICTS[verdict]
    if status != "complete":
        text += f"{', but' if verdict == 'valid' else ','} incomplete ({status})"
        tone = "doubtful"
    elif verdict == "valid" and (gaps := sum(stamp != "ok" for stamp in stamps)):
        text, tone = f"valid, but no response times in {gaps} of {len(stamps)} rows", "doubtful"
    return Judgement("Measurement", text, tone)


def acknowledgment(run: Run, *more: str) -> Prose:
    """Return what an acknowledgment guarantees in this run; `more` adds consequences."""
    manifest = run.manifest
    text = (
        f"A write with write quorum k is answered once k of {manifest.followers} followers have "
        "acknowledged it; the leader never counts. An acknowledgment means: "
        f"{wording.ack_meaning(manifest.ack, manifest.engine)}."
    )
    return Prose(
        heading="What an acknowledgment means here",
        paragraphs=[" ".join((text, *more)), *_engine(run)],
    )


def _engine(run: Run) -> list[str]:
    """Return a paragraph on an engine that is not ours: which followers count, and what ran."""
    manifest = run.manifest
    engine = known(manifest.engine)
    if engine is None or engine.is_own:
        return []
    waits_for = engine.who_counts("k", manifest.scenario.get("settings") or ())
    where = f" ({manifest.engine_program})" if manifest.engine_program else ""
    text = (
        f"With k above 0 a write of {engine.name} waits for {waits_for}. What ran: "
        f"{manifest.engine_version or engine.name}{where}. What its makers promise: "
        f"{engine.promise}"
    )
    return [text]


def settings(run: Run) -> Facts:
    manifest = run.manifest
    of_other_engines = {
        "program": manifest.engine_program,
        "version": manifest.engine_version,
        "relay's own time, ms": manifest.relay_ms,
    }
    found = {
        **manifest.scenario,
        "engine": manifest.engine,
        "followers": manifest.followers,
        **{name: value for name, value in of_other_engines.items() if value},
        "leader": manifest.leader_url,
        "seed": manifest.seed,
    }
    return facts(manifest, found)


def facts(manifest: Any, settings: Mapping[str, Any]) -> Facts:
    """Return these settings of a run, with its command, times, versions and machine."""
    found: dict[str, Any] = {
        "command": shlex.join(manifest.command),
        **settings,
        "started": manifest.started_at,
        "finished": manifest.finished_at,
        **{f"version of {name}": text for name, text in manifest.versions.items()},
        "machine": wording.machine_line(manifest.machine) or "unknown",
    }
    texts = {n: one if isinstance(one, str) else json.dumps(one) for n, one in found.items()}
    return Facts(heading="Settings and machine", facts=list(texts.items()))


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
            "send delay p99, ms",
            [fixed(row.send_delay_ms.p99 if row.stamp == "ok" else None, 3) for row in rows],
        ),
        Column("loop lag p99, ms", [fixed(row.generator_lag_ms, 3) for row in rows]),
        Column(
            "generator CPU",
            [ABSENT if (cpu := row.generator_cpu_share) is None else f"{cpu:.0%}" for row in rows],
        ),
        words("stamp", [row.stamp for row in rows]),
        words("reason", [row.reason for row in rows]),
    ]
    return Table(
        heading="Every trial", columns=columns, folded=f"{len(rows)} trials with their audit"
    )


# --------------------------------------------------------------------------------------------------
# The table of a run's cells: their response times, and whether these are valid.

RESPONSE = ("mean", "p50", "p95", "p99")
# On a narrow terminal the mean keeps its interval longest.
SPARES_INTERVAL_AT = {"p95": 1, "p99": 1, "p50": 2, "mean": 3}
STAMP_TONES: Mapping[str, Tone] = {stamp: "good" if stamp == "ok" else "bad" for stamp in STAMPS}
PARITY_TONES: Mapping[str, Tone] = {
    parity: "good" if parity == "match" else "bad" for parity in PARITIES
}


def cell_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return the columns of a table with a row for each cell; response times are in ms."""
    uncorrected = _three_digits([cell.uncorrected_ms.p99 for cell in cells])
    has_uncorrected = any(text != ABSENT for text in uncorrected)  # the first version had none
    return [
        *_if_different("ack", [cell.ack for cell in cells]),
        *_if_different("offered/s", [f"{cell.rate or 0:,g}" for cell in cells]),
        Column("k", [str(cell.k) for cell in cells], is_key=True),
        # Beside k, which every width shows: the stamp decides whether the row is valid.
        words(
            "stamp",
            [cell.stamp for cell in cells],
            plain=all(cell.stamp == "ok" and cell.is_quotable for cell in cells),
            tones=STAMP_TONES,
        ),
        *(_response(cells, name) for name in RESPONSE),
        *([Column("p99 uncorrected", uncorrected, rank=4)] if has_uncorrected else []),
        Column("theory", _three_digits([cell.theory_ms.mean for cell in cells]), rank=1),
        Column("residual", _residuals(cells), rank=1),
        Column("rate/s", [fixed(cell.achieved_rate, 1) for cell in cells], rank=2),
        Column("samples", [f"{cell.headline_ok:,}" for cell in cells], rank=3),
        words(
            "parity",
            [cell.parity for cell in cells],
            plain=all(cell.parity == "match" for cell in cells),
            tones=PARITY_TONES,
        ),
        words(
            "errors",
            [errors(cell) for cell in cells],
            rank=4,
            plain=not any(cell.errors or cell.dropped for cell in cells),
        ),
    ]


def _if_different(heading: str, texts: list[str]) -> list[Column]:
    """Return the column of a setting, or none if all cells have the same value."""
    return [Column(heading, texts, is_number=heading != "ack")] if len(set(texts)) > 1 else []


def errors(cell: Cell) -> str:
    """Return "5 dropped, 2 outcome_unknown", or 0."""
    dropped = {"dropped": cell.dropped} if cell.dropped else {}
    return counted(cell.errors | dropped)


def counted(errors: Mapping[str, int]) -> str:
    return ", ".join(f"{number:,} {code}" for code, number in sorted(errors.items())) or "0"


def _response(cells: Sequence[Cell], name: str) -> Column:
    found = [cell.response_ms.estimate(name) for cell in cells]
    decimals = decimals_for(cell.response_ms.mean for cell in cells)
    return Column(
        name,
        [with_interval(each, decimals) for each in found],
        rank=0 if name in {"mean", "p50", "p99"} else 1,
        short=[fixed(each.value if each else None, decimals) for each in found],
        spares_at=SPARES_INTERVAL_AT[name],
    )


def _three_digits(values: Sequence[float | None]) -> list[str]:
    decimals = decimals_for(values)
    return [fixed(value, decimals) for value in values]


def _residuals(cells: Sequence[Cell]) -> list[str]:
    values = [cell.residual_ms.mean for cell in cells]
    decimals = max(1, decimals_for(values) - 1)
    return [fixed(value, decimals, sign=True) for value in values]


def cell_caption(cells: Sequence[Cell], shown: Sequence[Column]) -> str:
    """Return what these columns mean, and the values of columns that were left out."""
    operations = " and ".join(dict.fromkeys(OPERATIONS[cell.operation].many for cell in cells))
    what = f"Response time of {operations} in ms, from the intended start: means over trials"
    has_intervals = any("±" in text for column in shown for text in column.texts)
    parts = [f"{what}, ± half the 95% interval." if has_intervals else f"{what}."]
    if any(" to " in text for column in shown for text in column.texts if column.is_number):
        parts.append("In brackets: an interval that would reach below 0.")
    if any(column.heading == "theory" for column in shown):
        parts.append("Theory: the mean that link delays alone give; residual: what the store adds.")
    if any(column.heading == "p99 uncorrected" for column in shown):
        parts.append("Uncorrected: about what clients that wait for answers would have measured.")
    if all(cell.stamp == "ok" for cell in cells):
        parts.append("All cells ok.")
    parities = {cell.parity for cell in cells}
    if parities == {"none"}:
        parts.append("No replica was compared: there was none, or none was named (--follower).")
    elif parities <= {"match", "none"}:  # a cluster of one member has none
        parts.append("All replicas matched after every trial.")
    if not any(cell.errors or cell.dropped for cell in cells):
        parts.append("No errors.")
    if any(not cell.is_quotable for cell in cells):
        parts.append(f"{ABSENT}: no valid response time.")
    return " ".join(parts)


BASE_IS_SMALL = "the differences from it are still valid: its error is at most a fifth of each."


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
# The table of what each k costs, in paired differences.

EFFECT_CAPTION = (
    "Response time in ms minus that of the other cell, trial by trial within a block: means over "
    "blocks with their 95% intervals. All k are compared with the same trials, so chance in those "
    "trials is in each difference. One of 20 such intervals is expected to miss the true value."
)


def effect_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return the columns of a table with a row for each comparison of two cells."""
    named = list(zip(labels([cell.key for cell in cells]), cells, strict=True))
    rows: list[tuple[str, str, Difference]] = []
    for label, cell in named:
        if cell.cost_ms:
            rows.append((label, f"k={cell.cost_ms.against}", cell.cost_ms))
        if cell.disk_cost_ms:
            rows.append((label, "memory", cell.disk_cost_ms))
    if not rows:
        return []
    decimals = decimals_for(difference.mean for _, _, difference in rows)
    return [
        words("cell", [label for label, _, _ in rows]),
        words("over", [against for _, against, _ in rows]),
        *(
            Column(name, [_with_ends(each.estimate(name), decimals) for _, _, each in rows])
            for name in RESPONSE
        ),
        Column("blocks", [str(difference.blocks) for _, _, difference in rows]),
    ]


def _with_ends(found: Estimate | None, decimals: int) -> str:
    """Return "+4.1 [3.9, 4.4]", or "+4.1" for a single trial."""
    if found is None:
        return ABSENT
    value = fixed(found.value, decimals, sign=True)
    if found.interval is None:
        return value
    low, high = (fixed(end, decimals) for end in found.interval)
    return f"{value} [{low}, {high}]"


# --------------------------------------------------------------------------------------------------
# The table of the operations beside the headline.

OPERATION_CAPTION = (
    "Response times in ms, from the intended start: means over trials, ± half the 95% interval."
)


def operation_columns(cells: Sequence[Cell]) -> list[Column]:
    """Return the columns of a table with a row for each operation of each cell."""
    named = zip(labels([cell.key for cell in cells]), cells, strict=True)
    rows = [
        (label, name, operation)
        for label, cell in named
        for name, operation in cell.operations.items()
    ]
    if not rows:
        return []
    latencies = [operation.response_ms for _, _, operation in rows]
    decimals = decimals_for(latency.mean for latency in latencies)
    return [
        words("cell", [label for label, _, _ in rows]),
        words("operation", [name.replace("_", "-") for _, name, _ in rows]),
        *(
            Column(figure, [with_interval(each.estimate(figure), decimals) for each in latencies])
            for figure in ("mean", "p50", "p99")
        ),
        Column("ok", [f"{operation.ok:,}" for _, _, operation in rows]),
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
    has_acks = len({second.ack for second in run.timeline}) > 1
    for second in sorted(run.timeline, key=lambda second: (second.ack, second.k)):
        name = f"k={second.k}, {second.ack}" if has_acks else f"k={second.k}"
        trials.setdefault(name, {}).setdefault(second.trial, []).append(second)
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
        heading="Second by second",
        caption="The response time in each second, from `timeline.csv`: a stall is a peak here. "
        "The trials of a k follow each other, also those that are not valid. Shaded: warm-up.",
        views={
            percentile: {name: line(of_k, percentile) for name, of_k in trials.items()}
            for percentile in PERCENTILES
        },
        x_label="seconds",
        shades=[(start, start + warmup_s) for start in starts],
    )


def _thinned(points: Sequence[Point]) -> list[Point]:
    """Keep the worst of neighbouring points: a gap, else the highest."""
    step = math.ceil(len(points) / MOST_POINTS)
    return [
        max(points[first : first + step], key=lambda one: math.inf if one[1] is None else one[1])
        for first in range(0, len(points), step)
    ]
