"""The documented fields and verdicts of a comparison are those of the code."""

from typing import get_args

import msgspec
import pytest

from orchestration.analysis import changes
from orchestration.commands.compare import results as compare_results
from orchestration.commands.compare.drills import DrillComparison
from orchestration.commands.compare.noise import (
    NoiseFloor,
)
from orchestration.errors import ExitCode
from tests.docs.pages import ROOT, fields_below, table_after

PAGE = ROOT / "docs" / "guides" / "comparing.md"
RUN_FILES = ROOT / "docs" / "reference" / "run-files.md"
HEADING = "Files of compare and calibrate"


@pytest.mark.parametrize(
    ("group", "structure", "written_too"),
    [
        ("comparison.json", compare_results.Comparison, set()),
        ("cells[]", compare_results.ConfigurationComparison, set()),
        ("figures", compare_results.MetricChange, {"finding"}),
        ("Two drills", DrillComparison, set()),
        ("noise_floor.json", NoiseFloor, {"percent"}),
    ],
)
def test_fields_are_those_of_the_files(group, structure, written_too):
    """Each is explained, and no other. A bold row explains a field that has fields of its own."""
    groups = fields_below(RUN_FILES, HEADING)
    wanted = {field.encode_name for field in msgspec.structs.fields(structure)} | written_too
    assert set(groups[group]) <= wanted
    assert wanted <= {*groups[group], *(name.removesuffix("[]") for name in groups)}


def test_verdicts_are_all_explained():
    """Each word that a table may hold stands in the page's table."""
    (verdicts,) = fields_below(PAGE, "Verdicts").values()
    assert sorted(verdicts) == sorted(get_args(compare_results.ChangeVerdict))


def test_floor_sources_and_exit_codes_are_those_of_the_code():
    """What a script reads."""
    rows = {row[0].strip("`"): row[1] for row in table_after(RUN_FILES, HEADING)}
    assert all(f"`{source}`" in rows["floor_source"] for source in get_args(changes.FloorSource))
    codes = {int(row[0]) for row in table_after(PAGE, "In CI")}
    assert codes == {ExitCode.OK, ExitCode.UNKNOWN, ExitCode.USAGE, ExitCode.BREACHED}
