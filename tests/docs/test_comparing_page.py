"""The documented verdicts of a comparison are those of the code."""

from typing import get_args

from orchestration.analysis import changes
from orchestration.decide.compare import results as compare_results
from orchestration.decide.compare.report import UNCONFIRMED
from orchestration.errors import ExitCode
from tests.docs.pages import ROOT, fields_below, table_after

PAGE = ROOT / "docs" / "guides" / "comparing.md"
RUN_FILES = ROOT / "docs" / "reference" / "run-files.md"
HEADING = "Change of a metric"


def test_verdicts_are_all_explained():
    """Each word that a table may hold stands in the page's table."""
    verdicts = fields_below(PAGE, "Verdicts")
    assert sorted(verdicts) == sorted([*get_args(compare_results.ChangeVerdict), UNCONFIRMED])


def test_floor_sources_and_exit_codes_are_those_of_the_code():
    """What a script reads."""
    rows = {row[0].strip("`"): row[-1] for row in table_after(RUN_FILES, HEADING)}
    assert all(f"`{source}`" in rows["floor_source"] for source in get_args(changes.FloorSource))
    codes = {int(row[0]) for row in table_after(PAGE, "In CI")}
    assert codes == {ExitCode.OK, ExitCode.UNKNOWN, ExitCode.USAGE, ExitCode.BREACHED}
