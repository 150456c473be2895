"""Runs ``quorumeter compare-engines``: sweeps engines one by one, and compares the runs.

What a k costs is its paired difference to the smallest k of the same engine. Between engines only
response times can be compared, and these include the client library: one that needs 0.3 ms of
processor time a request adds that to each. docs/reports.md explains each field of ``engines.json``.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import chain, pairwise
from typing import TYPE_CHECKING

import msgspec

from orchestration.analysis.links import same_links
from orchestration.engines.registry import ENGINES, find, known
from orchestration.engines.servers.programs import availability
from orchestration.errors import ExitCode, UsageError
from orchestration.experiments.session import OutputOptions, print_plan, report_page, resolve, worst
from orchestration.experiments.sweep.command import sweep_all
from orchestration.findings import wording
from orchestration.findings.cells import Cell, cells_of
from orchestration.findings.threshold_results import foreseen
from orchestration.findings.wording import ack_meaning, load, merge_similar, with_interval
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, INK, PALE
from orchestration.report.document import Chart, Column, Document, Table, Terms, words
from orchestration.runs.records import read_run
from orchestration.spec.limits import format_duration
from orchestration.spec.scenario import expected_duration_s
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import tell
from orchestration.text import ABSENT, decimals_for, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.runs.records import Run
    from orchestration.spec.request import SweepRequest


FOLDER = "engines"
DEFAULT_FOLLOWERS = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class EnginesOrder:
    """Which engines to sweep, and how.

    If ``engines`` is None, these are all that can start here. Options that an engine does not have
    are left out for it.
    """

    request: SweepRequest
    engines: tuple[str, ...] | None
    seed: int
    out: Path

    def sweeps(self) -> dict[str, SweepRequest]:
        """The sweep of each engine; refuses named engines that cannot start here."""
        found = {}
        for name in ENGINES if self.engines is None else self.engines:
            engine = find(name)
            why = availability(engine).why_not
            if why and self.engines is not None:
                raise UsageError(f"{name} cannot start here. {why}")
            if not why:
                found[engine.name] = self.sweep_of(engine.name)
        return found

    def sweep_of(self, name: str) -> SweepRequest:
        """The sweep adapted to the engine: by sizes if k cannot be chosen."""
        engine, request = find(name), self.request
        followers = DEFAULT_FOLLOWERS if request.followers is None else request.followers
        request = replace(
            request,
            engine=engine.name,
            out=self.out / FOLDER,
            seed=self.seed,
            followers=followers,
        )
        if engine.axis == "size":
            largest = min(followers + 1, engine.largest_size or followers + 1)
            sizes = ",".join(str(size) for size in range(1, largest + 1, 2))
            request = replace(request, followers=None, quorums=None, sizes=sizes)
        elif request.quorums is None:
            request = replace(request, quorums=f"0-{engine.quorums(followers)[-1]}")
        # A link for each follower does not fit clusters of several sizes.
        if engine.delay_ms is None or (engine.axis == "size" and len(request.links or ()) > 1):
            return replace(request, links=None, delay_model=None)
        return replace(request, links=request.links or same_links(1, (0.0, 0.0)))


def dry_run(order: EnginesOrder, *, is_json: bool) -> int:
    """Print what would be swept and for how long; start nothing."""
    sweeps = order.sweeps().items()
    scenarios = {name: resolve(request, fresh_seed=0) for name, request in sweeps}
    for sentence in dict.fromkeys(chain(*map(foreseen, scenarios.values()))):
        tell(sentence)
    times_s = {name: expected_duration_s(scenario) for name, scenario in scenarios.items()}
    total_s = sum(times_s.values())
    found = {
        "engines": {name: round(time_s, 1) for name, time_s in times_s.items()},
        "seed": order.seed,
        "expected_duration_s": round(total_s, 1),
    }
    each = ", ".join(f"{name} {time_s:.0f} s" for name, time_s in times_s.items())
    return print_plan(found, f"{each}; about {format_duration(total_s)} in all", is_json=is_json)


def run(order: EnginesOrder, *, is_quiet: bool, is_json: bool) -> int:
    """Sweep the engines, then compare the results, also after a stop."""
    sweeps = order.sweeps()
    lines = [f"{name}, engine {at} of {len(sweeps)}" for at, name in enumerate(sweeps, 1)]
    requests = dict(zip(lines, sweeps.values(), strict=True))
    with SignalGuard(watch_parent=True) as guard:
        folders, code = sweep_all(requests, guard, ends_at=("interrupted",), is_quiet=is_quiet)
        with guard.held():
            return worst([code, compare(folders, order.out, is_quiet=is_quiet, is_json=is_json)])


def compare(folders: Sequence[Path], out: Path, *, is_quiet: bool, is_json: bool) -> int:
    runs = [run for folder in folders if (run := read_run(folder)).rows]
    if not runs:
        tell("There is nothing to compare: no run has a trial.")
        return ExitCode.UNKNOWN
    comparison = compare_engines(runs)
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    page = document(comparison, _footnote(runs))
    report_page(out / FOLDER, "engines.json", comparison, page, output)
    return ExitCode.OK


def _footnote(runs: Sequence[Run]) -> str:
    """The conditions of the first run; the others differ in their engine."""
    first = runs[0]
    load = f"{wording.load(first.rows[0])}, {wording.trials(first.rows)}"
    delays = wording.delays(first.rows[0])
    machine = wording.machine_line(first.manifest.machine)
    return f"{delays[0].upper()}{delays[1:]}. {load}.\n{machine}"


# --------------------------------------------------------------------------------------------------
# Runs of several engines compared, in figures.

US_PER_MS = 1_000.0
SCHEMA = 1


class Measured(msgspec.Struct, frozen=True, kw_only=True):
    """One k of one engine."""

    engine: str
    version: str
    followers: int
    meaning: str
    waits_for: str
    cell: Cell
    client_ms: float | None


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """Two neighbours among the engines sorted by median response time."""

    quicker: str
    slower: str
    is_resolved: bool


class EngineComparison(msgspec.Struct, frozen=True, kw_only=True):
    """All engines; written as ``engines.json``."""

    schema: int = SCHEMA
    runs: list[str]
    loads: list[str]
    measured: list[Measured]
    orders: dict[int, list[Step]]
    promises: dict[str, str]


def compare_engines(runs: Sequence[Run]) -> EngineComparison:
    measured: list[Measured] = []
    for run in runs:
        taken = {one.engine for one in measured}
        measured += [_named_apart(one, taken) for one in _measured(run)]
    ks = sorted({one.cell.k for one in measured})
    engines = {run.manifest.engine: known(run.manifest.engine) for run in runs}
    return EngineComparison(
        runs=[run.manifest.run for run in runs],
        loads=list(dict.fromkeys(load(run.rows[0]) for run in runs if run.rows)),
        measured=measured,
        orders={k: _order([one for one in measured if one.cell.k == k]) for k in ks},
        promises={name: one.promise for name, one in engines.items() if one and one.promise},
    )


def _named_apart(one: Measured, taken: Collection[str]) -> Measured:
    """Number the engine if an earlier run has its name: "valkey (2)"."""
    names = [one.engine, *(f"{one.engine} ({number})" for number in range(2, len(taken) + 3))]
    return msgspec.structs.replace(one, engine=next(name for name in names if name not in taken))


def _measured(run: Run) -> list[Measured]:
    manifest = run.manifest
    engine = known(manifest.engine)
    cells = cells_of(run.rows, manifest.ack)
    has_several = len({cell.ack for cell in cells}) > 1
    name = engine.name if engine else manifest.engine  # "local" is our own store
    found = []
    for cell in cells:
        rows = [row for row in run.rows if cell.has(row)]
        times = [row.machine.generator_cpu_us for row in rows]
        known_times = [time for time in times if time is not None]
        found.append(
            Measured(
                engine=f"{name}, {cell.ack}" if has_several else name,
                version=manifest.engine_version or str(manifest.versions.get("quorumeter", "")),
                followers=rows[0].followers,
                meaning=ack_meaning(cell.ack, manifest.engine),
                waits_for=engine.who_counts(cell.k, rows[0].engine_settings)
                if engine
                else "not known",
                cell=cell,
                client_ms=sum(known_times) / len(known_times) / US_PER_MS if known_times else None,
            )
        )
    return found


def _order(measured: Sequence[Measured]) -> list[Step]:
    shown = [one for one in measured if one.cell.response_ms.p50 is not None]
    shown.sort(key=lambda one: one.cell.response_ms.p50 or 0.0)
    return [
        Step(quicker=one.engine, slower=other.engine, is_resolved=is_resolved(one, other))
        for one, other in pairwise(shown)
    ]


def is_resolved(quicker: Measured, slower: Measured) -> bool:
    """Whether one engine's p50 is known to be lower than another's.

    Their intervals must lie apart by more than the difference between their clients.
    """
    below = quicker.cell.response_ms.ci95.get("p50")
    above = slower.cell.response_ms.ci95.get("p50")
    if not below or not above or quicker.client_ms is None or slower.client_ms is None:
        return False
    return above[0] - below[1] > abs(slower.client_ms - quicker.client_ms)


# --------------------------------------------------------------------------------------------------
# A comparison of engines in sentences.

NOT_RESOLVED = "\N{ALMOST EQUAL TO}"


def sentence(comparison: EngineComparison) -> str:
    first_steps: dict[str, Measured] = {}  # by engine, from its smallest k to the next
    for one in comparison.measured:
        if one.cell.cost_ms is not None:
            first_steps.setdefault(one.engine, one)
    known, unknown = [], []
    for engine, one in first_steps.items():
        cost = one.cell.cost_ms.estimate("p50") if one.cell.cost_ms else None
        if cost and cost.interval and not cost.interval[0] <= 0.0 <= cost.interval[1]:
            known.append((cost.value, engine))
        else:
            unknown.append(engine)
    if not known:
        return "What a write quorum costs is not resolved on any of these engines."
    prices = ", ".join(f"{engine} {ms(price, sign=True)}" for price, engine in sorted(known))
    one_step = all(
        (one.cell.k, one.cell.cost_ms and one.cell.cost_ms.against) == (1, 0)
        for one in first_steps.values()
    )
    what = "Waiting for one follower" if one_step else "The first step in k"
    rest = f"; not resolved for {' and '.join(unknown)}" if unknown else ""
    return f"{what} adds to the median response time: {prices}{rest}."


def order_in_words(steps: Sequence[Step], measured: Sequence[Measured]) -> str:
    """Return engines from the quickest on: "valkey 0.4 < kv 0.9 ≈ postgres 1.1"."""
    p50s = {one.engine: one.cell.response_ms.p50 for one in measured}

    texts = {name: f"{name} {ms(value)}" for name, value in p50s.items() if value is not None}
    if not steps:
        return ", ".join(texts.values())
    parts = [texts[steps[0].quicker]]
    for step in steps:
        parts += ["<" if step.is_resolved else NOT_RESOLVED, texts[step.slower]]
    return " ".join(parts)


# --------------------------------------------------------------------------------------------------
# The page of a comparison of engines.

CHART = "engines"
CAPTION = (
    "Response times in ms with their 95% intervals over trials. The price is the paired difference "
    "to the engine's smallest k. The client's part is the processor time that the load generator "
    "took for a request; it is in every response time, and differs between engines."
)
ORDER_CAPTION = (
    f"Sorted by median, the quickest first. {NOT_RESOLVED}: the difference may be due to chance or "
    "to the engines' clients."
)


def document(comparison: EngineComparison, footnote: str = "") -> Document:
    measured = comparison.measured
    return Document(
        name="engines",
        sentence=sentence(comparison),
        warnings=[
            f"Runs of different loads cannot be compared: {'; '.join(loads)}."
            for loads in [comparison.loads]
            if len(loads) > 1
        ],
        blocks=[
            Chart(
                name=CHART,
                shows="Median response time against the write quorum, a panel for each engine",
                brief="what each k costs on each engine",
                draw=lambda: draw_engines(comparison, footnote),
                is_empty=not measured,
            ),
            Table(
                columns=_columns(comparison),
                caption=lambda _: CAPTION,
                look="main",
                is_grouped=True,
            ),
            Table(
                heading="Which engine answers sooner",
                columns=_orders(comparison),
                caption=lambda _: ORDER_CAPTION,
            ),
            Table(
                heading="What an acknowledgment means",
                columns=_meanings(comparison),
                look="words",
            ),
            Table(
                heading="Why figures are missing",
                columns=_missing(measured),
                look="words",
            ),
            Terms(heading="What the makers promise", terms=comparison.promises),
        ],
        footnote=footnote,
    )


def _missing(measured: Sequence[Measured]) -> list[Column]:
    """Return each reason for missing figures once, with its cells."""
    notes = [(note, one) for one in measured for note in one.cell.notes]
    rows = []
    for note, affected in merge_similar(notes).items():
        by_engine: dict[str, list[str]] = {}
        for one in affected:
            by_engine.setdefault(one.engine, []).append(str(one.cell.k))
        cells = "; ".join(f"{name} k={', '.join(ks)}" for name, ks in by_engine.items())
        rows.append((cells, note))
    return [
        words("of", [cells for cells, _ in rows]),
        words("why", [why for _, why in rows]),
    ]


def _columns(comparison: EngineComparison) -> list[Column]:
    measured = comparison.measured
    decimals = max(2, decimals_for(one.cell.response_ms.p50 for one in measured))
    cells = [one.cell for one in measured]
    costs = [cell.cost_ms.estimate("p50") if cell.cost_ms else None for cell in cells]
    return [
        words("engine", [one.engine for one in measured], is_key=True),
        Column("k", [f"{one.cell.k} of {one.followers}" for one in measured]),
        Column("price at p50", [with_interval(cost, decimals, sign=True) for cost in costs]),
        Column(
            "p50", [with_interval(cell.response_ms.estimate("p50"), decimals) for cell in cells]
        ),
        Column(
            "p99", [with_interval(cell.response_ms.estimate("p99"), decimals) for cell in cells]
        ),
        Column(
            "client's part",
            [ABSENT if one.client_ms is None else fixed(one.client_ms, 2) for one in measured],
            rank=1,
        ),
        words("stamp", [cell.stamp for cell in cells], rank=2),
    ]


def _orders(comparison: EngineComparison) -> list[Column]:
    orders = {k: steps for k, steps in comparison.orders.items() if steps}
    return [
        Column("k", [str(k) for k in orders]),
        words(
            "engines, by median response time",
            [
                order_in_words(steps, [one for one in comparison.measured if one.cell.k == k])
                for k, steps in orders.items()
            ],
        ),
    ]


def _meanings(comparison: EngineComparison) -> list[Column]:
    found = {one.engine: one for one in comparison.measured}  # the largest k of each
    return [
        words("engine", [*found]),
        words("version", [one.version for one in found.values()]),
        words("an acknowledgment says", [one.meaning for one in found.values()]),
        words("a write waits for", [one.waits_for for one in found.values()]),
    ]


# --------------------------------------------------------------------------------------------------
# Small multiples: the median response time against k, a panel for each engine, on one scale.

PANELS_IN_ROW = 4
BAR_WIDTH = 0.62


def draw_engines(comparison: EngineComparison, footnote: str) -> Figure:
    with report_charts.style():
        figure = report_charts.new_figure(
            "What each write quorum costs, by engine",
            "Median response time against k. Blue: what it adds to the smallest k. Lines: 95%.",
            "\n".join([sentence(comparison), footnote]),
        )
        groups: dict[str, list[Measured]] = {}
        for one in comparison.measured:
            groups.setdefault(one.engine, []).append(one)
        in_row = min(PANELS_IN_ROW, len(groups))
        rows = -(-len(groups) // in_row)
        grid = figure.add_gridspec(
            rows, in_row, left=0.07, right=0.98, top=0.81, bottom=0.2, hspace=0.5, wspace=0.12
        )
        ks = sorted({one.cell.k for one in comparison.measured})
        tops = [one.cell.response_ms.p50 or 0.0 for one in comparison.measured]
        for index, (name, measured) in enumerate(groups.items()):
            axes = figure.add_subplot(grid[index // in_row, index % in_row])
            axes.set_title(name, size=12, loc="left")
            axes.set_ylim(0, 1.2 * max(tops, default=1.0) or 1.0)
            _draw_panel(axes, measured, ks)
            if index % in_row:
                axes.tick_params(left=False, labelleft=False)
                axes.spines["left"].set_visible(False)
            else:
                axes.set_ylabel("ms")
    return figure


def _draw_panel(axes: Axes, measured: Sequence[Measured], ks: Sequence[int]) -> None:
    base = measured[0].cell.response_ms.p50
    for cell in (one.cell for one in measured):
        value = cell.response_ms.p50
        if value is None:
            # There is only room for the reason in the table.
            report_charts.mark_missing(axes, cell.k, "not reported", size=9)
            continue
        least = value if base is None else min(value, base)
        axes.bar([cell.k], [least], BAR_WIDTH, color=PALE)
        axes.bar([cell.k], [value - least], BAR_WIDTH, bottom=[least], color=BLUE)
        interval = cell.response_ms.ci95.get("p50")
        if interval:
            axes.plot([cell.k] * 2, interval, color=INK, lw=1.5, solid_capstyle="butt")
        top = interval[1] if interval and interval[1] < axes.get_ylim()[1] else value
        axes.annotate(
            fixed(value, decimals_for([value])),
            (cell.k, top),
            xytext=(0, 3),
            textcoords="offset points",
            ha="center",
            size=9,
            # Hides lines behind the number.
            bbox={"facecolor": "white", "edgecolor": "none", "pad": 0.8, "alpha": 0.85},
        )
    axes.set_xlim(ks[0] - 0.6, ks[-1] + 0.6)
    axes.set_xticks(ks, [f"k={k}" for k in ks], size=10)
