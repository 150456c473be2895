"""Values as horizontal bars of characters, for a console."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from rich.console import Console
from rich.text import Text

# In characters. Shorter bars show no shape, and longer ones are far from their labels.
LEAST_ROOM: Final = 20
MOST_ROOM: Final = 56
# The spaces before the label, after it, and after the bar.
_GAPS: Final = 4


class Bar(NamedTuple):
    """A value between its label and its text.

    Attributes:
        is_certain: False for a value that is marked or was not measured. Its bar is drawn with a
            lighter character, because color alone would be lost in a log.
    """

    label: str
    value: float
    text: str
    is_certain: bool


class Bars(NamedTuple):
    heading: str
    bars: Sequence[Bar]


def room_for(console: Console, bars: Sequence[Bar]) -> int:
    """Return the length of the longest bar, or 0 if the console is too narrow for bars."""
    labels = max(len(bar.label) for bar in bars)
    texts = max(len(bar.text) for bar in bars)
    # A full line would make some consoles add an empty one.
    room = console.width - 1 - labels - texts - _GAPS
    return min(room, MOST_ROOM) if room >= LEAST_ROOM else 0


def bar_lines(console: Console, bars: Sequence[Bar]) -> list[Text]:
    """Return a line for each bar. All start at zero, and have the same scale."""
    is_ascii = console.options.ascii_only or console.legacy_windows
    solid, light = ("#", ".") if is_ascii else ("█", "░")
    largest = max(bar.value for bar in bars)
    scale = room_for(console, bars) / largest if largest else 0.0
    label_width = max(len(bar.label) for bar in bars)
    lines = []
    for bar in bars:
        line = Text(" ")
        line.append(bar.label.ljust(label_width), "bold")
        line.append("  ")
        if length := round(scale * bar.value):
            character, style = (solid, "cyan") if bar.is_certain else (light, "yellow")
            line.append(character * length, style)
            line.append(" ")
        line.append(bar.text)
        lines.append(line)
    return lines
