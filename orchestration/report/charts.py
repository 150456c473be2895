"""What all charts share: style, colors, labels that do not overlap, and the files.

Figures are made and saved without pyplot, which keeps global state. Blue and vermillion come from
Okabe and Ito's palette for color-blind readers; vermillion is darker here, so that it suits text.

matplotlib takes half a second to import, so it is imported only in functions that draw. The first
import must be that of `_import_matplotlib`, which ignores the user's settings.
"""
# ruff: noqa: PLC0415 - see above

from __future__ import annotations

import io
import os
import sys
import textwrap
import warnings
from contextlib import chdir, contextmanager, nullcontext
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

import numpy as np

from orchestration.analysis import stats
from orchestration.report.markup import printable
from orchestration.system.files import MADE_BY
from orchestration.text import exact

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from concurrent.futures import Executor

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.transforms import Bbox
    from matplotlib.typing import RcKeyType

    from orchestration.load.contract.histogram import LatencyCounts

BLUE = "#0072B2"
VERMILLION = "#C25500"
GREEN = "#00785A"
PURPLE = "#8A2496"
INK = "#1A1A1A"
GREY = "#595959"
PALE = "#D9D9D9"
# From k=0 to k=n. Each is darker than the one before, which orders them for any color vision.
QUORUM_COLOURS = ("#3A8226", "#00737D", "#2F55C8", "#8A2496", "#7D0F32", "#33200F")
LineEnd: TypeAlias = tuple[float, float, str, str]
"""A line's label: x and y of the line's end in data coordinates, text, colour."""
# With more k than this, labels are smaller and there are no words under the axis.
MANY_KS = 10
TITLE_SIZE = 18
# A title that would have to be smaller to fit one line is wrapped.
LEAST_TITLE_SIZE = 14
SUBTITLE_CHARACTERS = 105
FOOTNOTE_CHARACTERS = 135
# Between the plot and each text around it.
GAP_INCHES = 0.1
POINTS_PER_INCH = 72
SIZE_INCHES = (10.0, 6.6)
# At this size, the labels of a page's main chart are legible on a phone.
MAIN_SIZE_INCHES = (6.4, 4.6)
PNG_DOTS_PER_INCH = 160
_VARIABLES = ("MPLBACKEND", "MATPLOTLIBRC")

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
    module_spec = find_spec("matplotlib")
    defaults = Path(module_spec.origin or "").parent / "mpl-data" if module_spec else Path()
    variables = {name: os.environ.pop(name) for name in _VARIABLES if name in os.environ}
    os.environ["MATPLOTLIBRC"] = str(defaults)
    try:
        # There is no way back to a working folder that is deleted, or closed to this user.
        with chdir(defaults) if os.access("matplotlibrc", os.F_OK) else nullcontext():
            import matplotlib as mpl  # noqa: F401
    finally:
        del os.environ["MATPLOTLIBRC"]
        os.environ.update(variables)


def import_in_background(executor: Executor) -> None:
    """Begin the slow part of matplotlib's import. Shut the executor down before drawing."""
    _import_matplotlib()  # not in the background, because it can change the working directory
    executor.submit(import_module, "matplotlib.figure")


def new_figure(
    title: str, subtitle: str, footnote: str, size_inches: tuple[float, float] = SIZE_INCHES
) -> Figure:
    """Return a figure with its texts above and below; call it, and draw on it, within `style`.

    The title is the finding, the subtitle describes the chart, the footnote has the conditions.
    """
    _import_matplotlib()
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=size_inches)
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


def to_images(figure: Figure) -> dict[str, bytes]:
    """Return the results of `to_png` and `to_svg` by file extension, from one layout."""
    with style():
        plot, image = _arrange(figure)
        return {"png": _png(figure, image), "svg": _svg(figure, plot, image)}


def to_png(figure: Figure) -> bytes:
    with style():
        return _png(figure, _arrange(figure)[1])


def to_svg(figure: Figure) -> bytes:
    """Return the figure as SVG, the same bytes for the same figure.

    The attribute ``data-plot`` is the view box without title, subtitle and footnote.
    """
    with style():
        return _svg(figure, *_arrange(figure))


def _png(figure: Figure, image: Bbox) -> bytes:
    metadata = {"Software": MADE_BY}
    return _saved(figure, format="png", bbox_inches=image, dpi=PNG_DOTS_PER_INCH, metadata=metadata)


def _svg(figure: Figure, plot: Bbox, image: Bbox) -> bytes:
    metadata = {"Date": None, "Creator": None}
    svg = _saved(figure, format="svg", bbox_inches=image, metadata=metadata).decode()
    inches = (plot.x0 - image.x0, image.y1 - plot.y1, plot.width, plot.height)
    box = " ".join(f"{length * POINTS_PER_INCH:.1f}" for length in inches)
    # Tick labels are created while the figure is drawn, so `_arrange` cannot clean them.
    return printable(svg).replace("<svg ", f'<svg data-plot="{box}" ', 1).encode()


def _saved(figure: Figure, **options: Any) -> bytes:
    buffer = io.BytesIO()
    figure.savefig(buffer, **options)
    return buffer.getvalue()


def _arrange(figure: Figure) -> tuple[Bbox, Bbox]:
    """Move the title, the subtitle and the footnote outward until nothing overlaps.

    Returns:
        The extent of the plot and that of the whole image, in inches.
    """
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.text import Text
    from matplotlib.transforms import Bbox

    for label in figure.findobj(Text):
        label.set_text(printable(label.get_text()))
    # Otherwise a text is measured with the renderer, and at the resolution, of its last file.
    renderer = FigureCanvasAgg(figure).get_renderer()  # type: ignore[no-untyped-call]
    to_inches = figure.dpi_scale_trans.inverted()
    around = {text.get_gid(): text for text in figure.texts if text.get_gid() in _TEXT_SIDES}
    parts = [part for part in figure.get_children()[1:] if part not in around.values()]
    extents = [extent for part in parts if (extent := part.get_tightbbox(renderer)) is not None]
    if not extents:
        return figure.bbox_inches, figure.bbox_inches
    plot = Bbox.union(extents).transformed(to_inches).padded(GAP_INCHES)
    used = plot
    for name, is_above in _TEXT_SIDES.items():
        if (text := around.get(name)) is None or not text.get_text():
            continue
        extent = text.get_window_extent(renderer).transformed(to_inches)
        shift = max(0.0, used.y1 - extent.y0) if is_above else min(0.0, used.y0 - extent.y1)
        text.set_y(text.get_position()[1] + shift / figure.get_figheight())
        used = Bbox.union([used, extent.translated(0, shift).padded(GAP_INCHES)])
    # A page scales the plot to its own width, which would blow up a narrow one.
    left = min(plot.x0, GAP_INCHES)
    right = max(plot.x1, figure.get_figwidth() - GAP_INCHES)
    return Bbox([[left, plot.y0], [right, plot.y1]]), Bbox.union([used, figure.bbox_inches])


# Whether each text is above the plot, from the inside out.
_TEXT_SIDES = {"subtitle": True, "title": True, "footnote": False}


def _set_heading(figure: Figure, title: str, subtitle: str, footnote: str) -> None:
    heading = figure.text(
        0.02, 0.975, printable(title), size=TITLE_SIZE, weight="bold", va="top", gid="title"
    )
    width = heading.get_window_extent().width / figure.bbox.width
    size = TITLE_SIZE * 0.96 / max(width, 0.96)
    if size < LEAST_TITLE_SIZE:
        heading.set_text(_wrapped(title, int(0.95 * len(title) * size / LEAST_TITLE_SIZE)))
    heading.set_fontsize(max(size, LEAST_TITLE_SIZE))
    scale = figure.get_figwidth() / SIZE_INCHES[0]
    subtitle = _wrapped(subtitle, int(scale * SUBTITLE_CHARACTERS))
    figure.text(0.02, 0.912, subtitle, size=12, color=GREY, va="top", gid="subtitle")
    # No page shows this text, so a long URL can be split instead of widening the image.
    footnote = _wrapped(footnote, int(scale * FOOTNOTE_CHARACTERS), splits_words=True)
    figure.text(
        0.02, 0.018, footnote, size=9, color=GREY, va="bottom", linespacing=1.4, gid="footnote"
    )


def _wrapped(text: str, characters: int, *, splits_words: bool = False) -> str:
    """By default, break lines only at spaces, so that a page can join them again."""
    return "\n".join(
        textwrap.fill(
            line, max(characters, 1), break_long_words=splits_words, break_on_hyphens=False
        )
        for line in printable(text).splitlines()
    )


def quorum_colour(k: int, followers: int) -> str:
    """Return the color of a k in all charts of a page. It is dark enough for text."""
    channels = np.array([list(bytes.fromhex(colour[1:])) for colour in QUORUM_COLOURS]).T
    shares = np.linspace(0, 1, len(QUORUM_COLOURS))
    mixed = (round(np.interp(k / max(1, followers), shares, channel)) for channel in channels)
    return f"#{bytes(mixed).hex()}"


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


def label_line_ends(axes: Axes, ends: Sequence[LineEnd], *, size: float) -> None:
    """Write labels right of the axes at the height of their lines' ends, kept apart.

    Args:
        axes: with final limits: later changes would move the lines away from their labels.
        ends: one for each line.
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
            color=colour,
            size=size,
            va="center",
            annotation_clip=False,
            arrowprops={"arrowstyle": "-", "color": colour, "lw": 0.7, "alpha": 0.6},
        )


# --------------------------------------------------------------------------------------------------
# The percentile spectrum: a whole distribution as a curve.

# A curve ends where fewer samples than this lie beyond it, since single requests would decide the
# rest. So p99.9 needs 10,000 samples.
SAMPLES_BEYOND = 10
TICK_PERCENTS = (0, 50, 75, 90, 95, 99, 99.5, 99.9, 99.99, 99.999)


def curve_of(histogram: LatencyCounts) -> tuple[np.ndarray, np.ndarray]:
    """Return cumulative fractions of all writes, and the latency in ms at each."""
    lowest, width, counts = stats.filled_buckets(histogram)
    below = np.cumsum(counts)
    total = below[-1] if len(below) else 0
    is_drawn = below <= total - SAMPLES_BEYOND
    latency_ms = (lowest + width - 1) / stats.NS_PER_MS
    return below[is_drawn] / max(total, 1), latency_ms[is_drawn]


def set_percent_axis(axes: Axes, furthest: float, ticks: Sequence[float]) -> None:
    """Space percentiles by the number of nines, as HdrHistogram's plots do."""
    from matplotlib.ticker import FixedLocator, NullLocator

    axes.set(xscale="log", xlim=(1, 1 / (1 - furthest)))
    shown = [percent for percent in ticks if percent / 100 <= furthest]
    axes.xaxis.set_major_locator(FixedLocator([100 / (100 - percent) for percent in shown]))
    axes.xaxis.set_major_formatter(lambda x, _: f"{100 - 100 / x:.6g}")
    axes.xaxis.set_minor_locator(NullLocator())
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))
