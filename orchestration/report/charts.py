"""The style of all charts: sizes, colors, kinds of lines, and the files.

A chart is drawn within `style` on a `new_figure`, and gets its texts from `chart_frame.frame`.

Figures are made and saved without pyplot, which keeps global state. Blue and vermillion come from
Okabe and Ito's palette for color-blind readers; vermillion is darker here, so that it suits text.

matplotlib takes half a second to import, so it is imported only in functions that draw. The first
import must be that of `_import_matplotlib`, which ignores the user's settings.
"""
# ruff: noqa: PLC0415 - see above

import io
import os
import sys
import warnings
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor
from contextlib import chdir, contextmanager, nullcontext
from functools import lru_cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from orchestration.analysis import stats
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.report.markup import printable
from orchestration.system.files import MADE_BY
from orchestration.text import exact

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.typing import RcKeyType

BLUE = "#0072B2"
VERMILLION = "#C25500"
GREEN = "#00785A"
PURPLE = "#8A2496"
INK = "#1A1A1A"
GREY = "#595959"
PALE = "#D9D9D9"
# From k=0 to k=n. Each is darker than the one before, which orders them for any color vision.
QUORUM_COLOURS = ("#3A8226", "#00737D", "#2F55C8", "#8A2496", "#7D0F32", "#33200F")
# With more k than this, labels are smaller and there are no words under the axis.
MANY_KS = 10
POINTS_PER_INCH = 72
# At this width, the labels are legible on a phone, and the caption fits two lines.
WIDTH_INCHES = 7.2
PLOT_INCHES = 4.2
# Only a prediction is dashed. It lies below the measurement, and is wider so that both show.
PREDICTED: dict[str, Any] = {"ls": (0, (1.6, 1.1)), "lw": 5.5, "alpha": 0.25, "zorder": 1.5}
PREDICTED_LABEL = "predicted from the link delays"
INTERVAL_LABEL = "95% confidence interval"
PNG_DOTS_PER_INCH = 160
# In multiples of the font size. A PNG has a box there, and an SVG mostly a square character.
MISSING_GLYPH_WIDTH = 1.2
_VARIABLES = ("MPLBACKEND", "MATPLOTLIBRC")

STYLE: dict[RcKeyType, Any] = {
    "font.family": "sans-serif",
    "font.sans-serif": ["DejaVu Sans", "Verdana", "sans-serif"],
    "font.size": 11,
    # Without hinting, a text is as wide in a PNG as `text_inches` says.
    "text.hinting": "none",
    "axes.titlesize": 11,
    "axes.titlelocation": "left",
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


def new_figure(plot_inches: float = PLOT_INCHES) -> Figure:
    """Return a figure for a plot of this height; call it, and draw on it, within `style`."""
    _import_matplotlib()
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=(WIDTH_INCHES, plot_inches), dpi=PNG_DOTS_PER_INCH)
    FigureCanvasAgg(figure)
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
    """Return the results of `to_png` and `to_svg` by file extension."""
    return {"png": to_png(figure), "svg": to_svg(figure)}


def to_png(figure: Figure) -> bytes:
    with style():
        return _saved(figure, format="png", metadata={"Software": MADE_BY})


def to_svg(figure: Figure) -> bytes:
    """Return the figure as SVG, the same bytes for the same figure.

    The attribute ``data-plot`` is the view box without title, subtitle and caption.
    """
    with style():
        box = _box_between_texts(figure)
        svg = _saved(figure, format="svg", metadata={"Date": None, "Creator": None}).decode()
    # Tick labels are created while the figure is drawn, so `frame` cannot clean them.
    return printable(svg).replace("<svg ", f'<svg data-plot="{box}" ', 1).encode()


def _saved(figure: Figure, **options: Any) -> bytes:
    buffer = io.BytesIO()
    figure.savefig(buffer, **options)
    return buffer.getvalue()


def _box_between_texts(figure: Figure) -> str:
    from matplotlib.backends.backend_agg import FigureCanvasAgg

    # Otherwise a text is measured with the renderer, and at the resolution, of its last file.
    renderer = FigureCanvasAgg(figure).get_renderer()  # type: ignore[no-untyped-call]
    bottom, top = figure.bbox.intervaly
    for text in figure.texts:
        extent = text.get_window_extent(renderer)
        if text.get_gid() in {"title", "subtitle"}:
            top = min(top, extent.y0)
        elif text.get_gid() == "caption":
            bottom = extent.y1
    pixels = (0, figure.bbox.height - top, figure.bbox.width, top - bottom)
    return " ".join(f"{length * POINTS_PER_INCH / figure.dpi:.1f}" for length in pixels)


def text_inches(text: str, size: float, weight: str = "normal") -> float:
    """Return the width of one line. Call it within `style`."""
    return sum(_width_per_point(character, weight) for character in text) * size / POINTS_PER_INCH


@lru_cache(maxsize=1_024)
def _width_per_point(character: str, weight: str) -> float:
    """Return a character's advance. Kerning, which this ignores, only narrows a text."""
    from matplotlib.font_manager import FontProperties, findfont, get_font
    from matplotlib.ft2font import LoadFlags

    font = get_font(findfont(FontProperties(weight=weight)))
    if not font.get_char_index(ord(character)):
        return MISSING_GLYPH_WIDTH
    size = 100
    font.set_size(size, POINTS_PER_INCH)
    glyph = font.load_char(ord(character), LoadFlags.NO_HINTING)
    return glyph.linearHoriAdvance / 65_536 / size  # FreeType counts in 16.16 fixed point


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
