"""docs/upgrading.md starts with the steps that lead to this version."""

import re

from kv_app import __version__
from tests.docs.pages import ROOT

PAGE = ROOT / "docs" / "upgrading.md"


def test_newest_version_comes_first():
    headings = re.findall(r"^## (.+)", PAGE.read_text("utf-8"), re.MULTILINE)
    versions = [[*map(int, heading.split()[1].split("."))] for heading in headings]
    assert headings[0].endswith(f" to {__version__}")
    assert versions == sorted(versions, reverse=True)
