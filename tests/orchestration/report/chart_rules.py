"""The rules that let a chart be read without its page, checked on what a figure really draws."""

import re
from itertools import combinations
from unittest.mock import patch

from matplotlib.colors import same_color
from matplotlib.patches import Rectangle
from matplotlib.path import Path
from matplotlib.text import Text
from matplotlib.transforms import Affine2D, Bbox

from orchestration.report import charts

# GitHub shows a README at this width.
README_PIXELS = 830
LEAST_FONT_PIXELS = 12
LEAST_PLOT_SHARE = 2 / 3
MARKS = {"*": r"\d\*", "^": r"\d\^", "?": r"\d(/s)?\?", "~": r"~\+?\d", "≥": "≥"}


def faults_of(figure):
    """Return a sentence for each rule that the chart breaks."""
    with charts.style():
        texts = _drawn_texts(figure)
        return [
            *_faults_of_frame(figure),
            *_faults_of_texts(figure, texts),
            *_unexplained(figure, texts),
            *_faults_of_axes(figure),
        ]


def text_named(figure, name):
    return "".join(text.get_text() for text in figure.texts if text.get_gid() == name)


def key_of(figure):
    """Return the entries with a symbol, and then the notes."""
    entries = [text.get_text() for legend in figure.legends for text in legend.get_texts()]
    return entries + [text.get_text() for text in figure.texts if not text.get_gid()]


def _drawn_texts(figure):
    """A figure also has texts that it does not draw, such as ticks beyond an axis."""
    drawn = []
    draw = Text.draw

    def record(text, renderer):
        if text.get_visible() and text.get_text().strip():
            drawn.append(text)
        draw(text, renderer)

    with patch.object(Text, "draw", record):
        figure.draw_without_rendering()
    return list(dict.fromkeys(drawn))


def _outline(text):
    """Return the rectangle of a text without its arrow, slanted with it, less its white edge."""
    angle = text.get_rotation()
    if angle % 90 == 0:
        box = Text.get_window_extent(text).padded(-1)
        return Path(box.corners()[[0, 1, 3, 2, 0]], closed=True)
    text.set_rotation(0)
    box = Text.get_window_extent(text).padded(-1)
    text.set_rotation(angle)
    anchor = text.get_transform().transform(text.get_unitless_position())
    level = Path(box.corners()[[0, 1, 3, 2, 0]], closed=True)
    return level.transformed(Affine2D().rotate_deg_around(*anchor, angle))


def _faults_of_frame(figure):
    title = text_named(figure, "title")
    if not title or "\n" in title:
        yield "the title is not one line"
    if not text_named(figure, "subtitle"):
        yield "there is no finding"
    if len(text_named(figure, "caption").splitlines()) not in {1, 2}:
        yield "the caption does not have one or two lines"
    plot = Bbox.union([axes.get_tightbbox() for axes in figure.axes])
    share = plot.width * plot.height / (figure.bbox.width * figure.bbox.height)
    if share < LEAST_PLOT_SHARE:
        yield f"the plot has {share:.0%} of the image"


def _faults_of_texts(figure, texts):
    outlines = {text: _outline(text) for text in texts}
    pixels_per_point = README_PIXELS / figure.get_figwidth() / 72
    for text, outline in outlines.items():
        if not all(figure.bbox.contains(*corner) for corner in outline.vertices[:4]):
            yield f"{text.get_text()!r} is cut off"
        if text.get_fontsize() * pixels_per_point < LEAST_FONT_PIXELS:
            yield f"{text.get_text()!r} is too small"
    for first, second in combinations(texts, 2):
        if outlines[first].intersects_path(outlines[second]):
            yield f"{first.get_text()!r} overlaps {second.get_text()!r}"
    for text in figure.texts:
        for line in text.get_text().splitlines():
            if " " not in line:
                yield f"{line!r} is alone on a line"


def _unexplained(figure, texts):
    key = " ".join(key_of(figure))
    written = " ".join(text.get_text() for text in texts)
    for mark, pattern in MARKS.items():
        if re.search(pattern, written) and f"{mark}:" not in key:
            yield f"{mark} is not explained"
    lines = [line for axes in figure.axes for line in axes.lines if len(line.get_xdata())]
    points = [line for line in lines if line.get_marker() not in {"None", "x"}]
    bars = [bar for axes in figure.axes for bar in axes.patches if isinstance(bar, Rectangle)]
    insides = [point.get_mfc() for point in points]
    insides += [bar.get_facecolor() if bar.get_fill() else "white" for bar in bars]
    if any(same_color(inside, "white") for inside in insides) and "hollow" not in key:
        yield "a hollow shape is not explained"
    if any(line.get_marker() in {"_", "|"} for line in lines) and "interval" not in key:
        yield "an error bar is not explained"
    if any(line.get_linestyle() == "--" for line in lines) and "predicted" not in key:
        yield "a dashed line is not a prediction"


def _faults_of_axes(figure):
    for axes in figure.axes:
        in_data = [line for line in axes.lines if line.get_transform() is axes.transData]
        for line in in_data:
            points = axes.transData.transform(line.get_xydata())
            is_inside = all(axes.bbox.padded(1).contains(*point) for point in points)
            if not (line.get_clip_on() or is_inside):
                yield "a point lies outside its axes"
        is_latency = "latency" in axes.get_ylabel().lower()
        if is_latency and axes.get_yscale() == "linear" and axes.get_ylim()[0] != 0:
            yield "a linear latency axis does not start at zero"
        if is_latency and axes.get_yscale() == "log" and "log scale" not in axes.get_ylabel():
            yield "a logarithmic axis does not say so"
