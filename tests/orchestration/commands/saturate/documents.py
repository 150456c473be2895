"""Builds and checks the report of a search."""

import re
from dataclasses import replace
from pathlib import Path

from orchestration.commands.saturate import report as saturate_report
from orchestration.commands.saturate.report import RUN_TYPE as SATURATE
from tests.orchestration.report import media
from tests.orchestration.report.media import printed

EXAMPLE = Path(__file__).parents[4] / "reports" / "example"


def assert_short(document):
    """Check the words outside tables and folds, with the line that names the report."""
    assert len(printed(replace(document, table=None), 80).split()) + 2 <= 80
    hidden = r"<(style|script|table|details)\b.*?</\1>|<.*?>"
    assert len(re.sub(hidden, " ", media.page(document), flags=re.DOTALL).split()) <= 350


def document_of(folder):
    search = saturate_report.read(folder)
    return saturate_report.document(search, SATURATE.summarise(search))
