"""Checks the first screen of a comparison."""

import re
from dataclasses import replace

from tests.orchestration.report.media import page as page_of
from tests.orchestration.report.media import printed


def assert_short(report):
    assert len(printed(replace(report, table=None), 80).split()) <= 80
    hidden = r"(?s)<(head|script|table|details)\b.*?</\1>|<[^>]*>"
    assert len(re.sub(hidden, " ", page_of(report)).split()) <= 350
