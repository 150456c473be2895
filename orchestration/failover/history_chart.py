"""Draws operations of a history as bars, with a line for each process."""

import math
from collections.abc import Sequence
from itertools import product
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from orchestration.analysis.stats import NS_PER_MS
from orchestration.histories.operation import Operation, Outcome, did, printable, shown
from orchestration.report import charts
from orchestration.report.chart_frame import add_note, explain, frame
from orchestration.report.charts import BLUE, GREY, INK, PALE, VERMILLION
from orchestration.report.names import short_names
from orchestration.text import decimals_apart, fixed

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.transforms import Bbox

MOST_TICKS = 6
LINE_INCHES = 0.3
SWATCH: dict[str, Any] = {"marker": "s", "ms": 9, "ls": ""}
# A bar's share of its line's height; the rest has room for a label.
BAR = 0.42
# With fewer lines than this, bars are thinner.
MANY_LINES = 8
FADED = {"witness": 0.0, "key": 0.6, "other": 0.8}
LONGEST_NAME = 10
LONGEST_WORD = 30
# Offsets of a label from its bar in points: above, below, and beyond another label there.
PLACES = (1, -1, 13, -13)
OPEN = {Outcome.UNKNOWN, Outcome.UNDER_ACKNOWLEDGED}


class Span(NamedTuple):
    """A shaded period, such as a fault."""

    name: str
    start_ns: int
    end_ns: int


def draw(
    operations: Sequence[Operation],
    witness: Sequence[Operation],
    sentence: str,
    caption: Sequence[str] = (),
    spans: Sequence[Span] = (),
) -> Figure:
    """Return the chart.

    Args:
        operations: ordered by start, few enough for one chart.
        witness: the operations that contradict each other, if any.
    """
    lines = len({operation.process for operation in operations})
    with charts.style():
        figure = charts.new_figure(max(charts.PLOT_INCHES, LINE_INCHES * lines))
        axes = figure.subplots()
        picture = _Picture(axes, operations, witness)
        picture.draw(spans)
        _explain_bars(axes, operations, witness)
        finding = _cut_words(printable(sentence))
        frame(figure, title="Client operations in order of time", finding=finding, caption=caption)
        picture.write_labels(spans)
    return figure


def _explain_bars(
    axes: Axes, operations: Sequence[Operation], witness: Sequence[Operation]
) -> None:
    """Explain the kinds of bars that the chart has."""
    keys = {operation.key for operation in witness or operations}
    of_keys = [operation for operation in operations if operation.key in keys]
    outcomes = {operation.outcome for operation in operations}
    if any(operation.is_write for operation in of_keys):
        explain(axes, "write", color=VERMILLION, **SWATCH)
    if not all(operation.is_write for operation in of_keys):
        explain(axes, "read", color=BLUE, **SWATCH)
    if len(of_keys) < len(operations):
        explain(axes, "other keys", color=charts.faded(GREY, FADED["other"]), **SWATCH)
    if Outcome.FAILED in outcomes:
        explain(axes, "hollow: failed", color=GREY, mfc="white", **SWATCH)
    if outcomes & OPEN:
        explain(axes, "outcome unknown", color=GREY, ls=":", lw=2)
    drawn = len({*witness} & {*operations})
    if 0 < drawn < len(operations):
        part = f" (last {drawn} of {len(witness):,})" if drawn < len(witness) else ""
        add_note(axes, f"dark: the violation{part}")


def has_missing_glyphs(figure: Figure) -> bool:
    """Whether a PNG would show some characters as boxes. An SVG uses its reader's fonts."""
    from matplotlib.font_manager import findfont, get_font  # noqa: PLC0415 - slow to import
    from matplotlib.text import Text  # noqa: PLC0415 - as above

    characters = {char for text in figure.findobj(Text) for char in text.get_text()} - {"\n"}
    with charts.style():
        font = get_font(findfont(Text().get_fontproperties()))
    return not all(font.get_char_index(ord(char)) for char in characters)


def _cut(text: str, longest: int) -> str:
    """Shorten a text in the middle: both ends may distinguish it."""
    half = (longest - 1) // 2
    return text if len(text) <= longest else f"{text[:half]}\N{HORIZONTAL ELLIPSIS}{text[-half:]}"


def _cut_words(text: str) -> str:
    return " ".join(_cut(word, LONGEST_WORD) for word in text.split(" "))


class _Picture:
    """Draws the bars. All starts and ends are one step apart, regardless of the elapsed time."""

    def __init__(
        self, axes: Axes, operations: Sequence[Operation], witness: Sequence[Operation]
    ) -> None:
        self._axes = axes
        self._operations = operations
        self._witness = set(witness)
        self._keys = {operation.key for operation in witness or operations}
        ends = (operation.end_ns for operation in operations if operation.end_ns is not None)
        times_ns = [*(operation.start_ns for operation in operations), *ends]
        # From the first event, because a float cannot tell apart the nanoseconds since 1970.
        self._origin_ns = min(times_ns)
        self._events_ns = np.unique([float(time_ns - self._origin_ns) for time_ns in times_ns])
        self._right = float(len(self._events_ns))
        processes = dict.fromkeys(operation.process for operation in operations)
        self._lines = {process: number for number, process in enumerate(processes)}
        self._height = BAR * min(1.0, len(self._lines) / MANY_LINES)
        # The labels so far, in pixels.
        self._taken: list[Bbox] = []

    def draw(self, spans: Sequence[Span]) -> None:
        axes = self._axes
        last = len(self._lines) - 1
        axes.set_xlim(-0.5, self._right)
        axes.set_ylim(last + 0.6, -0.8)
        short = short_names(map(str, self._lines), LONGEST_NAME)
        names = [short[str(process)] for process in self._lines]
        axes.set_yticks(range(last + 1), names, size=9)
        axes.annotate(
            "Process",
            (0, 1),
            (-5, 0),
            xycoords="axes fraction",
            textcoords="offset points",
            size=9,
            color=GREY,
            ha="right",
        )
        axes.tick_params(axis="y", length=0)
        ticks = np.unique(np.linspace(0, self._right - 1, MOST_TICKS).astype(int))
        times_ms = (self._events_ns[ticks] / NS_PER_MS).tolist()
        decimals = decimals_apart(times_ms, least=1)
        axes.set_xticks(ticks, [fixed(time_ms, decimals) for time_ms in times_ms], size=10)
        axes.set_xlabel("Time in ms (not to scale: starts and ends are evenly spaced)")
        for span in spans:
            self._shade(span)
        for operation in self._operations:
            self._draw_bar(operation)

    def write_labels(self, spans: Sequence[Span]) -> None:
        """Call this when the axes have their final size."""
        for span in spans:
            self._name(span)
        # Contradicting operations get their labels first, while there is room.
        for operation in sorted(
            self._operations, key=lambda operation: operation not in self._witness
        ):
            self._label(operation)

    def _step(self, moment_ns: int) -> float:
        elapsed_ns = float(moment_ns - self._origin_ns)
        return float(np.interp(elapsed_ns, self._events_ns, range(len(self._events_ns))))

    def _shade(self, span: Span) -> None:
        left, right = self._step(span.start_ns), self._step(span.end_ns)
        if left < right:
            self._axes.axvspan(left, right, color=PALE, alpha=0.4, lw=0, label="during a fault")

    def _name(self, span: Span) -> None:
        left = self._step(span.start_ns)
        if left >= self._step(span.end_ns):
            return
        # Above the plot, which leaves the room over the first bar to that bar's label.
        name = self._axes.annotate(
            f" {span.name}",
            (left, 1),
            (0, 1),
            xycoords=("data", "axes fraction"),
            textcoords="offset points",
            size=9,
            color=GREY,
            va="bottom",
        )
        if not self._take(name.get_window_extent()):
            name.remove()

    def _take(self, box: Bbox) -> bool:
        """Reserve the room for a label if it is free, and return whether it was."""
        is_inside = self._axes.bbox.x0 <= box.x0 + 1 and box.x1 <= self._axes.figure.bbox.x1
        if not is_inside or box.count_overlaps(self._taken):
            return False
        self._taken.append(box)
        return True

    def _draw_bar(self, operation: Operation) -> None:
        if operation.key in self._keys:
            emphasis = "key"
            base_colour = VERMILLION if operation.is_write else BLUE
        else:
            emphasis = "other"
            base_colour = GREY
        if operation in self._witness:
            emphasis = "witness"
        colour = charts.faded(base_colour, FADED[emphasis])
        line = self._lines[operation.process]
        left = self._step(operation.start_ns)
        right = (
            self._right
            if operation.end_ns is None
            else max(self._step(operation.end_ns), left + 0.3)
        )
        face = "white" if operation.outcome is Outcome.FAILED else colour
        self._axes.barh(
            line, right - left, self._height, left, color=face, edgecolor=colour, lw=1, zorder=2
        )
        if operation.outcome in OPEN:
            self._axes.plot([right, self._right], [line, line], color=colour, ls=":", lw=2)

    def _label(self, operation: Operation) -> None:
        """Write the operation beside its bar, or only its value if there is no room."""
        if operation in self._witness:
            self._write(
                operation, [did(operation), shown(operation.value)], PLACES, size=10, colour=INK
            )
        elif operation.key in self._keys:
            self._write(operation, [shown(operation.value)], PLACES[:2], size=8, colour=GREY)

    def _write(
        self,
        operation: Operation,
        texts: Sequence[str],
        places: Sequence[int],
        *,
        size: float,
        colour: str,
    ) -> None:
        line = self._lines[operation.process]
        x = self._step(operation.start_ns)
        for text, points, side in product(texts, places, ("left", "right")):
            label = self._axes.annotate(
                _cut_words(text),
                (x, line - math.copysign(self._height / 2, points)),
                (0, points),
                textcoords="offset points",
                size=size,
                color=colour,
                ha=side,
                va="bottom" if points > 0 else "top",
                zorder=3,
            )
            if self._take(label.get_window_extent()):
                return
            label.remove()
