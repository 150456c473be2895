"""docs/upgrading.md begins with the version that this is."""

from kv_app import __version__
from tests.docs.pages import ROOT, table_after

PAGE = ROOT / "docs" / "upgrading.md"


def test_newest_release_is_this_version():
    page = PAGE.read_text(encoding="utf-8")
    assert page.startswith(f"# Upgrading to {__version__}\n")
    assert table_after(PAGE, "Versions")[0][0] == __version__
