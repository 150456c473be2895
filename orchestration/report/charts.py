"""What all charts share: style, colours, labels that do not overlap, and the files.

Figures are made and saved without pyplot, which keeps global state. Colours are those of Okabe
and Ito, which colour-blind readers can distinguish; vermillion is darker here, for text.

matplotlib takes half a second to import, so only functions that draw do so. Before any of them,
`new_figure` or `style` has to import it: these leave out the user's settings.
"""
# ruff: noqa: PLC0415 - see above

from __future__ import annotations

import io
import os
import sys
import textwrap
import warnings
from contextlib import chdir, contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

import numpy as np

from orchestration.analysis import stats
from orchestration.system.files import MADE_BY

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from hdrh.histogram import HdrHistogram
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.typing import RcKeyType

BLUE = "#0072B2"
VERMILLION = "#C25500"
INK = "#1A1A1A"
GREY = "#595959"
PALE = "#D9D9D9"
LineEnd: TypeAlias = tuple[float, float, str, str]
"""A line's label: x and y of the line's end in data coordinates, text, colour."""
# With more k than this, labels are smaller and there are no words under the axis.
MANY_KS = 10
TITLE_SIZE = 18
# A longer title takes two lines.
LEAST_TITLE_SIZE = 11.5
FOOTNOTE_CHARACTERS = 125
SIZE_INCHES = (10.0, 6.6)
PNG_DOTS_PER_INCH = 160

STYLE: dict[RcKeyType, Any] = {
    "font.family": "sans-serif",
    "font.sans-serif": ["DejaVu Sans", "Verdana", "sans-serif"],
    "font.size": 12,
    "text.color": INK,
    "axes.edgecolor": GREY,
    "axes.labelcolor": INK,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.grid": True,
    "axes.grid.axis": "y",
    "axes.axisbelow": True,
    "grid.color": "#EBEBEB",
    "xtick.color": GREY,
    "ytick.color": GREY,
    "xtick.labelcolor": INK,
    "ytick.labelcolor": INK,
    "figure.facecolor": "white",
    # Dollars in names of runs and machines must not begin a formula.
    "text.parse_math": False,
    # Text stays text: it can be searched, selected and read aloud.
    "svg.fonttype": "none",
    "svg.hashsalt": "quorumeter",
}


def _import_matplotlib() -> None:
    """Import matplotlib without the user's settings, which may be wrong.

    A notebook's shell sets MPLBACKEND to a backend that may be missing here, and matplotlib reads
    a matplotlibrc in the working folder.
    """
    if "matplotlib" in sys.modules:
        return
    backend = os.environ.pop("MPLBACKEND", None)
    found = find_spec("matplotlib")
    try:
        with chdir(Path(found.origin or "").parent / "mpl-data" if found else Path()):
            import matplotlib as mpl  # noqa: F401
    finally:
        if backend is not None:
            os.environ["MPLBACKEND"] = backend


def new_figure(title: str, subtitle: str, footnote: str) -> Figure:
    """Return a figure with its texts above and below; call it, and draw on it, within `style`.

    The title is the finding, the subtitle describes the chart, the footnote has the conditions.
    """
    _import_matplotlib()
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=SIZE_INCHES)
    FigureCanvasAgg(figure)
    _set_heading(figure, title, subtitle, footnote)
    return figure


@contextmanager
def style() -> Iterator[None]:
    """Draw and save figures in our style within this context."""
    _import_matplotlib()
    import matplotlib as mpl

    with mpl.rc_context(), warnings.catch_warnings():
        # The fonts here may lack characters of a user's text; an SVG uses its reader's fonts.
        warnings.filterwarnings("ignore", "Glyph .* missing")
        mpl.rcdefaults()
        mpl.rcParams.update(STYLE)
        yield


def to_png(figure: Figure) -> bytes:
    return _saved(figure, format="png", dpi=PNG_DOTS_PER_INCH, metadata={"Software": MADE_BY})


def to_svg(figure: Figure) -> bytes:
    """Return the figure as SVG, the same bytes for the same figure."""
    return _saved(figure, format="svg", metadata={"Date": None, "Creator": None})


def _saved(figure: Figure, **options: Any) -> bytes:
    buffer = io.BytesIO()
    with style():
        figure.savefig(buffer, **options)
    return buffer.getvalue()


def _set_heading(figure: Figure, title: str, subtitle: str, footnote: str) -> None:
    heading = figure.text(0.02, 0.975, title, size=TITLE_SIZE, weight="bold", va="top")
    width = heading.get_window_extent().width / figure.bbox.width
    size = TITLE_SIZE * min(1.0, 0.96 / width)
    if size < LEAST_TITLE_SIZE:
        characters = int(len(title) * size / LEAST_TITLE_SIZE)
        lines = textwrap.wrap(
            title, characters, max_lines=2, placeholder=" \N{HORIZONTAL ELLIPSIS}"
        )
        heading.set_text("\n".join(lines))
        heading.set_linespacing(1.05)
    heading.set_fontsize(max(size, LEAST_TITLE_SIZE))
    figure.text(0.02, 0.912, subtitle, size=12, color=GREY, va="top")
    lines = [textwrap.fill(line, FOOTNOTE_CHARACTERS) for line in footnote.splitlines()]
    figure.text(0.02, 0.018, "\n".join(lines), size=9, color=GREY, va="bottom", linespacing=1.4)


def quorum_colour(k: int, followers: int) -> str:
    """Return the colour of a k: viridis without its pale end, ordered for any colour vision."""
    import matplotlib as mpl
    from matplotlib.colors import to_hex

    return to_hex(mpl.colormaps["viridis"](0.78 * (1 - k / max(1, followers))))


def readable(colour: str) -> str:
    """Return the colour, darkened if text on white needs that for a contrast of 4.5 (WCAG)."""
    from matplotlib.colors import to_hex, to_rgb

    gamma, luminance = 2.2, 0.175
    light = sum(
        weight * part**gamma
        for weight, part in zip((0.2126, 0.7152, 0.0722), to_rgb(colour), strict=True)
    )
    share = min(1.0, luminance / light) ** (1 / gamma)
    red, green, blue = (share * part for part in to_rgb(colour))
    return to_hex((red, green, blue))


def faded(colour: str, share: float) -> str:
    """Mix a colour with white; a transparent one would show the lines below it."""
    from matplotlib.colors import to_hex, to_rgb

    red, green, blue = (part + (1 - part) * share for part in to_rgb(colour))
    return to_hex((red, green, blue))


def spread(positions: Sequence[float], gap: float, low: float, high: float) -> list[float]:
    """Return positions near the given ones, in their order, at least `gap` apart if they fit."""
    count = len(positions)
    if count > 1:
        gap = min(gap, (high - low) / (count - 1))
    order = sorted(range(count), key=lambda index: positions[index])
    placed = [0.0] * count
    floor = low
    for index in order:
        floor = placed[index] = max(positions[index], floor)
        floor += gap
    ceiling = high
    for index in reversed(order):
        ceiling = placed[index] = min(placed[index], ceiling)
        ceiling -= gap
    return placed


def label_line_ends(
    axes: Axes, ends: Sequence[LineEnd], *, size: float, linestyle: str = "-"
) -> None:
    """Write labels right of the axes at the height of their lines' ends, kept apart.

    Args:
        axes: with final limits: later changes would move the lines away from their labels.
        ends: one for each line.
        linestyle: of the connector between a line and its label.
    """
    to_axes = axes.transData + axes.transAxes.inverted()
    heights = [float(to_axes.transform((x, y))[1]) for x, y, _, _ in ends]
    height_points = axes.get_window_extent().height / axes.figure.dpi * 72
    gap = size * 1.3 / height_points
    for (x, y, text, colour), height in zip(ends, spread(heights, gap, 0.0, 1.0), strict=True):
        axes.annotate(
            text,
            xy=(x, y),
            xytext=(1.03, height),
            textcoords="axes fraction",
            color=readable(colour),
            size=size,
            va="center",
            annotation_clip=False,
            arrowprops={
                "arrowstyle": "-",
                "color": colour,
                "lw": 0.7,
                "alpha": 0.6,
                "ls": linestyle,
            },
        )


def mark_missing(axes: Axes, x: float, text: str, *, size: float) -> None:
    """Write vertically why there is no value at x."""
    axes.annotate(
        text,
        (x, 0.08),
        xycoords=("data", "axes fraction"),
        rotation=90,
        ha="center",
        va="bottom",
        size=size,
        color=GREY,
        style="italic",
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 1},
    )


# --------------------------------------------------------------------------------------------------
# The percentile spectrum: a whole distribution as a curve.

# A curve ends where fewer samples than this lie beyond it, since single requests would decide the
# rest. So p99.9 needs 10,000 samples.
SAMPLES_BEYOND = 10
TICK_PERCENTS = (0, 50, 75, 90, 95, 99, 99.5, 99.9, 99.99, 99.999)


def curve_of(histogram: HdrHistogram) -> tuple[np.ndarray, np.ndarray]:
    """Return shares of all writes, and the latencies in ms that these do not exceed."""
    lowest, width, counts = stats.filled_buckets(histogram)
    below = np.cumsum(counts)
    total = below[-1] if len(below) else 0
    kept = below <= total - SAMPLES_BEYOND
    latency_ms = (lowest + width - 1) / stats.NS_PER_MS
    return below[kept] / max(total, 1), latency_ms[kept]


def set_percent_axis(axes: Axes, furthest: float, ticks: Sequence[float] = TICK_PERCENTS) -> None:
    """Space percentiles by the number of nines, as HdrHistogram's plots do."""
    from matplotlib.ticker import FixedLocator, NullLocator

    axes.set_xscale("log")
    shown = [percent for percent in ticks if percent / 100 <= furthest]
    axes.xaxis.set_major_locator(FixedLocator([100 / (100 - percent) for percent in shown]))
    axes.xaxis.set_major_formatter(lambda x, _: f"{100 - 100 / x:.6g}")
    axes.xaxis.set_minor_locator(NullLocator())
    axes.yaxis.set_major_formatter(lambda value, _: f"{value:,g}")
