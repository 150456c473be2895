"""docs/upgrading.md lists the version that this is."""

from kv_app import __version__
from tests.docs.pages import ROOT, table_after

PAGE = ROOT / "docs" / "upgrading.md"


def test_newest_release_is_this_version():
    assert table_after(PAGE, "Versions")[0][0] == __version__
