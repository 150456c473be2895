"""docs/upgrading.md begins with the version that this is."""

import re

from kv_app import __version__
from tests.docs.pages import ROOT


def test_newest_release_is_this_version():
    page = (ROOT / "docs" / "upgrading.md").read_text(encoding="utf-8")
    assert re.findall(r"^## (\d\S+)", page, re.MULTILINE)[0] == __version__
