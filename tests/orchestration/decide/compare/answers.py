"""Checks the first screen of a comparison."""

import re

from tests.orchestration.report.media import assert_fits_screen
from tests.orchestration.report.media import page as page_of


def assert_short(report):
    assert_fits_screen(report)
    hidden = r"(?s)<(head|script|table|details)\b.*?</\1>|<[^>]*>"
    assert len(re.sub(hidden, " ", page_of(report)).split()) <= 350
