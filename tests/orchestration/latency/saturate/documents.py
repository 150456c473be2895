"""Builds and checks the report of a search."""

import re
from pathlib import Path

from orchestration.latency.saturate import report as saturate_report
from orchestration.latency.saturate.report import RUN_TYPE as SATURATE
from tests.orchestration.report import media
from tests.orchestration.report.media import assert_fits_screen

EXAMPLE = Path(__file__).parents[4] / "reports" / "example"


def assert_short(document):
    assert_fits_screen(document)
    hidden = r"<(style|script|table|details)\b.*?</\1>|<.*?>"
    assert len(re.sub(hidden, " ", media.page(document), flags=re.DOTALL).split()) <= 350


def document_of(folder):
    search = saturate_report.read(folder)
    return saturate_report.document(search, SATURATE.summarise(search))
