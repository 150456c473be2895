"""Places labels within a chart, so that they cover neither each other nor the data."""
# ruff: noqa: PLC0415 - see report/charts.py

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from orchestration.report.charts import GREY, POINTS_PER_INCH, text_inches

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.lines import Line2D
    from matplotlib.transforms import Bbox

VALUE_SIZE: Final = 11
# The sides of a point for its value, best first: a direction, and a distance in points.
SIDES: Final = (((0, 1), 7), ((-1, 1), 4.5), ((1, -1), 4.5), ((0, -1), 7))


class Label(NamedTuple):
    """A text that belongs to a point in data coordinates."""

    x: float
    y: float
    text: str
    colour: str
    weight: str = "normal"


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


def label_line_ends(axes: Axes, ends: Sequence[Label], *, size: float = VALUE_SIZE) -> None:
    """Write labels right of the axes at the height of their lines' ends, kept apart.

    Call it before `chart_frame.frame`, which makes room for them.

    Args:
        axes: with final limits: later changes would move the lines away from their labels.
        ends: one for each line.
    """
    to_axes = axes.transData + axes.transAxes.inverted()
    heights = [float(to_axes.transform((end.x, end.y))[1]) for end in ends]
    height_points = axes.get_window_extent().height / axes.figure.dpi * POINTS_PER_INCH
    gap = size * 1.35 / height_points
    for end, height in zip(ends, spread(heights, gap, gap / 2, 1 - gap / 2), strict=True):
        axes.annotate(
            end.text,
            xy=(end.x, end.y),
            xytext=(1.02, height),
            textcoords="axes fraction",
            color=end.colour,
            size=size,
            weight=end.weight,
            va="center",
            annotation_clip=False,
            arrowprops={
                "arrowstyle": "-",
                # Gray and dotted, so that it is not taken for data.
                "color": GREY,
                "ls": ":",
                "lw": 0.7,
                "shrinkB": 8,
                "relpos": (0, 0.5),
            },
        )


def label_points(axes: Axes, labels: Sequence[Label]) -> None:
    """Write each label beside its point, or all in a row along the top if one has no room.

    Where that row is too crowded, it omits labels. Call this after `chart_frame.frame`, which
    decides the size of the axes.
    """
    boxes = _beside_points(axes, labels) or _along_top(axes, labels)
    for label, box in boxes.items():
        _write(axes, label, box)


def _beside_points(axes: Axes, labels: Sequence[Label]) -> dict[Label, Bbox]:
    markers = _marker_boxes(axes)
    lines = [
        line.get_transform().transform_path(line.get_path())
        for line in _drawn_lines(axes)
        if line.get_linestyle() != "None"
    ]
    placed: dict[Label, Bbox] = {}

    def is_clear(box: Bbox) -> bool:
        is_inside = all(axes.bbox.contains(*corner) for corner in box.corners())
        is_crossed = any(line.intersects_bbox(box, filled=False) for line in lines)
        return is_inside and not is_crossed and not box.count_overlaps([*markers, *placed.values()])

    def count_clear(side: tuple[tuple[int, int], float]) -> int:
        return sum(is_clear(_box(axes, label, *side)) for label in labels)

    sides = sorted(SIDES, key=count_clear, reverse=True)
    for label in labels:
        clear = [box for side in sides if is_clear(box := _box(axes, label, *side))]
        if not clear:
            return {}
        placed[label] = clear[0]
    return placed


def _along_top(axes: Axes, labels: Sequence[Label]) -> dict[Label, Bbox]:
    placed: dict[Label, Bbox] = {}
    for label in labels:
        centred = _box(axes, label, (0, 0), 0)
        box = centred.translated(0, axes.bbox.y1 - centred.y1)
        if not box.count_overlaps([*placed.values()]):
            placed[label] = box
    return placed


def _drawn_lines(axes: Axes) -> list[Line2D]:
    """Omit the lines without a position, which exist only for the key."""
    return [line for line in axes.lines if np.isfinite(np.asarray(line.get_xydata())).any()]


def _pixels(axes: Axes, points: float) -> float:
    return points * axes.figure.dpi / POINTS_PER_INCH


def _marker_boxes(axes: Axes) -> list[Bbox]:
    from matplotlib.transforms import Bbox

    boxes = []
    for line in _drawn_lines(axes):
        if line.get_marker() in {"None", ""}:
            continue
        half = _pixels(axes, line.get_markersize() / 2)
        radius = (half, 1) if line.get_marker() == "_" else (half, half)
        centres = line.get_transform().transform(line.get_xydata())
        boxes += [Bbox([centre - radius, centre + radius]) for centre in centres]
    return boxes


def _box(axes: Axes, label: Label, direction: tuple[int, int], distance: float) -> Bbox:
    """Return the room that a label takes at one of the `SIDES`, in pixels."""
    from matplotlib.transforms import Bbox

    width = _pixels(axes, text_inches(label.text, VALUE_SIZE, label.weight) * POINTS_PER_INCH + 3)
    height = _pixels(axes, VALUE_SIZE)
    x, y = axes.transData.transform((label.x, label.y))
    x += direction[0] * (_pixels(axes, distance) + width / 2)
    y += direction[1] * (_pixels(axes, distance) + height / 2)
    return Bbox.from_bounds(x - width / 2, y - height / 2, width, height)


def _write(axes: Axes, label: Label, box: Bbox) -> None:
    x, y = axes.transAxes.inverted().transform(box.get_points().mean(axis=0))
    axes.text(
        x,
        y,
        label.text,
        transform=axes.transAxes,
        ha="center",
        va="center_baseline",
        color=label.colour,
        size=VALUE_SIZE,
        weight=label.weight,
        zorder=5,
    )
