"""Draws marked figures, and explains their marks in a chart's key."""

import re
from collections.abc import Sequence
from math import nan
from typing import TYPE_CHECKING, Any, Final

from orchestration.latency.results.figure import NOT_MEASURED, TOO_HIGH, TOO_LOW, UNRELIABLE, Figure
from orchestration.report.chart_frame import add_note, explain
from orchestration.report.charts import GREY, INTERVAL_LABEL

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MEANINGS: Final = {
    TOO_HIGH: "upper bound (the machine was busy)",
    TOO_LOW: "lower bound",
    UNRELIABLE: "unreliable",
}
# A difference of two upper bounds can err in either direction.
MEANINGS_OF_DIFFERENCES: Final = MEANINGS | {TOO_HIGH: "distorted by a busy machine"}
HOLLOW: Final[dict[str, Any]] = {"ls": "", "color": GREY, "mfc": "white", "mew": 1.5}


def point_style(shown: Figure, colour: str) -> dict[str, Any]:
    """Return matplotlib's options for a point, which is hollow if its value is marked."""
    return {"color": colour, "mfc": "white" if shown.mark else colour, "mew": 1.5, "zorder": 4}


def explain_error_bars(axes: Axes) -> None:
    axes.errorbar(nan, nan, 1, fmt="none", color=GREY, lw=1, capsize=4, label=INTERVAL_LABEL)


def explain_marks(
    axes: Axes, drawn: Sequence[Figure], finding: str, *, are_differences: bool = False
) -> None:
    """Explain the marks of the drawn figures, and of the numbers in the chart's finding.

    Latencies are drawn as points, and their differences as bars.
    """
    meanings = MEANINGS_OF_DIFFERENCES if are_differences else MEANINGS
    marker = "s" if are_differences else "o"
    for mark, meaning in meanings.items():
        if any(shown.mark == mark for shown in drawn):
            explain(axes, f"hollow or {mark}: {meaning}", marker=marker, **HOLLOW)
        elif re.search(rf"\d{re.escape(mark)}", finding):
            add_note(axes, f"{mark}: {meaning}")
    origins = {shown.origin for shown in drawn}
    if "estimated" in origins:
        add_note(axes, f"{NOT_MEASURED}: estimated from live traffic")
    if "derived" in origins or (not drawn and re.search(rf"{NOT_MEASURED}\d", finding)):
        add_note(axes, f"{NOT_MEASURED}: derived from the trial at k=0")
