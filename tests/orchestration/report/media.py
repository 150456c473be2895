"""What each medium shows of a document, as text."""

import io
from copy import replace
from typing import Any

from rich.console import Console

from orchestration.report import media
from orchestration.report.document import Document
from orchestration.report.media import print_document


def printed(document: Document, width: int, **options: Any) -> str:
    """What a terminal of this width shows, on any system; the options are the console's."""
    console = Console(file=io.StringIO(), width=width, legacy_windows=False, **options)
    print_document(console, document)
    text: str = console.file.getvalue()
    return text


def page(document: Document) -> str:
    """The page, with a drawing in the place of each chart."""
    return media.render_html(document, {chart.name: "<svg></svg>" for chart in document.charts})


def text(document: Document) -> str:
    return media.render_markdown(document, has_charts=False)


def assert_fits_screen(document):
    """On a terminal of 80 by 24 characters, the answer leaves ten lines for its table."""
    text = printed(replace(document, table=None), 80)
    assert len(text.strip().splitlines()) <= 14, text
