"""The texts around a plot, which let a chart be read without its page.

From top to bottom, an image has a title that names what is plotted, the finding, a key, the plot,
and a caption with the conditions. The key lists whatever was drawn with a ``label``, so it explains
exactly what the image shows.
"""
# ruff: noqa: PLC0415 - see report/charts.py

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestration.report.charts import GREY, POINTS_PER_INCH, WIDTH_INCHES, text_inches
from orchestration.report.markup import printable
from orchestration.text import shortened

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.text import Text

TITLE_SIZE: Final = 15
FINDING_SIZE: Final = 11
KEY_SIZE: Final = 10
# The caption has the first of these sizes at which it fits.
CAPTION_SIZES: Final = (9, 8.5, 8)
CAPTION_LINES: Final = 2
MARGIN_INCHES: Final = 0.14
TEXT_INCHES: Final = WIDTH_INCHES - 2 * MARGIN_INCHES
GAP_INCHES: Final = 0.07
LINE_HEIGHT: Final = 1.35
# The width of a symbol in the key, and the space after an entry, in multiples of the font size.
SYMBOL_WIDTH: Final = 2.4
ENTRY_GAP: Final = 1.6
# With this multiple of the texts' height, the plot has two thirds of the image despite the margins.
PLOT_RATIO: Final = 2.4
# A user's name or value can be of any length.
LONGEST_WORD: Final = 40
_NOTE: Final = "note"
# No line breaks between a number and its unit.
_BREAK: Final = re.compile(r" (?!(?:ms|s|\w+/s)\b)")


def explain(axes: Axes, text: str, **line_style: Any) -> None:
    """Add a symbol to the key, for what is drawn in several colors or pieces."""
    axes.plot([], [], label=text, **line_style)


def add_note(axes: Axes, text: str) -> None:
    """Add an entry without a symbol to the key."""
    axes.plot([], [], label=text, gid=_NOTE)


def frame(figure: Figure, *, title: str, finding: str, caption: Sequence[str]) -> None:
    """Enlarge the figure by its texts, and fix the layout. Call it within `charts.style`.

    Args:
        finding: plain text, without the markup of a document.
        caption: at most two lines.
    """
    from matplotlib.layout_engine import ConstrainedLayoutEngine
    from matplotlib.text import Text

    for label in figure.findobj(Text):
        label.set_text(printable(label.get_text()))
    above = _Stack(figure)
    above.add_text("title", [printable(title)], size=TITLE_SIZE, weight="bold")
    above.add_text("subtitle", wrapped(finding, FINDING_SIZE), size=FINDING_SIZE)
    above.add_key(_labelled(figure))
    below = _Stack(figure)
    caption_lines, caption_size = _fitted(caption)
    below.add_text("caption", caption_lines, size=caption_size, color=GREY)

    text_height = above.height + below.height + 2 * MARGIN_INCHES + GAP_INCHES
    plot_height = max(figure.get_figheight(), PLOT_RATIO * text_height)
    height = plot_height + text_height
    figure.set_figheight(height)
    above.place(top=height - MARGIN_INCHES)
    below.place(top=MARGIN_INCHES + below.height - GAP_INCHES)

    bottom = MARGIN_INCHES + below.height + GAP_INCHES
    area = (
        MARGIN_INCHES / WIDTH_INCHES,
        bottom / height,
        TEXT_INCHES / WIDTH_INCHES,
        plot_height / height,
    )
    if figure.axes:
        ConstrainedLayoutEngine(rect=area, w_pad=0.01, h_pad=0.02, hspace=0.04).execute(figure)


def wrapped(text: str, size: float) -> list[str]:
    """Return as few lines as possible, of similar length, so that none has a single word."""
    short = " ".join(shortened(word, LONGEST_WORD) for word in printable(text).split())
    if not short:
        return []
    words = _BREAK.split(short)
    lines = _filled(words, size, TEXT_INCHES)
    width = text_inches(short, size) / len(lines)
    while width < TEXT_INCHES:
        even = _filled(words, size, width)
        if len(even) == len(lines):
            return even
        width += GAP_INCHES
    return lines


def _filled(words: Sequence[str], size: float, width_inches: float) -> list[str]:
    lines = [words[0]]
    for word in words[1:]:
        longer = f"{lines[-1]} {word}"
        if text_inches(longer, size) <= width_inches:
            lines[-1] = longer
        else:
            lines.append(word)
    return lines


def _fitted(caption: Sequence[str]) -> tuple[list[str], float]:
    """Return the lines of a caption and their size. The page has whatever is cut off."""
    given = [line for text in caption for line in wrapped(text, CAPTION_SIZES[0])]
    if len(given) <= CAPTION_LINES:
        return given, CAPTION_SIZES[0]
    for size in CAPTION_SIZES:
        lines = wrapped(" ".join(caption), size)
        if len(lines) <= CAPTION_LINES:
            return lines, size
    words = " ".join(caption).split()
    while len(lines) > CAPTION_LINES:
        words.pop()
        lines = wrapped(f"{' '.join(words)}\N{HORIZONTAL ELLIPSIS}", size)
    return lines, size


def _labelled(figure: Figure) -> dict[str, Artist]:
    """Return the first artist with each label; the notes come last."""
    entries: dict[str, Artist] = {}
    for axes in figure.axes:
        for artist, label in zip(*axes.get_legend_handles_labels(), strict=True):
            entries.setdefault(label, artist)
    return dict(sorted(entries.items(), key=lambda entry: _is_note(entry[1])))


def _is_note(artist: Artist) -> bool:
    from matplotlib.lines import Line2D

    return isinstance(artist, Line2D) and artist.get_gid() == _NOTE


class _Stack:
    """Texts below each other, whose place is known only when the image's height is.

    All lengths are in inches. They follow from the font alone, so all systems agree on them.
    """

    def __init__(self, figure: Figure) -> None:
        self._figure = figure
        # Each with its distance from the left margin, and that of its middle from the top.
        self._texts: list[tuple[Text, float, float]] = []
        self._symbols: list[tuple[Artist, str, float, float]] = []
        self.height = 0.0

    def add_text(self, name: str, lines: Sequence[str], *, size: float, **style: Any) -> None:
        if not lines:
            return
        height = len(lines) * _line_inches(size)
        text = self._figure.text(0, 0, "\n".join(lines), size=size, gid=name, **style)
        self._texts.append((text, 0.0, self.height + height / 2))
        self.height += height + GAP_INCHES

    def add_key(self, entries: dict[str, Artist]) -> None:
        """Fill rows with the entries. Only a note can be longer than a row."""
        em_inches = KEY_SIZE / POINTS_PER_INCH
        left = TEXT_INCHES
        for label, artist in entries.items():
            for line in wrapped(label, KEY_SIZE):
                width = text_inches(line, KEY_SIZE)
                if not _is_note(artist):
                    width += SYMBOL_WIDTH * em_inches
                if left + width > TEXT_INCHES:
                    left = 0.0
                    self.height += _line_inches(KEY_SIZE) + GAP_INCHES / 2
                middle = self.height - _line_inches(KEY_SIZE) / 2
                if _is_note(artist):
                    note = self._figure.text(0, 0, line, size=KEY_SIZE, color=GREY)
                    self._texts.append((note, left, middle))
                else:
                    self._symbols.append((artist, line, left, middle))
                left += width + ENTRY_GAP * em_inches
        self.height += GAP_INCHES

    def place(self, top: float) -> None:
        def position(left: float, middle: float) -> tuple[float, float]:
            x = (MARGIN_INCHES + left) / WIDTH_INCHES
            return x, (top - middle) / self._figure.get_figheight()

        for text, left, middle in self._texts:
            text.set(position=position(left, middle), va="center", in_layout=False)
        for artist, label, left, middle in self._symbols:
            legend = self._figure.legend(
                [artist],
                [label],
                loc="center left",
                bbox_to_anchor=position(left, middle),
                fontsize=KEY_SIZE,
                labelcolor=GREY,
                frameon=False,
                borderpad=0,
                borderaxespad=0,
                handlelength=SYMBOL_WIDTH - 0.5,
                handletextpad=0.5,
            )
            legend.set_in_layout(False)


def _line_inches(size: float) -> float:
    return LINE_HEIGHT * size / POINTS_PER_INCH
