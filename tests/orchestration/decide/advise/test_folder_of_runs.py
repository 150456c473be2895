"""`advise` accepts the folder that other commands received as --out."""

import json
from pathlib import Path

import pytest

from orchestration.cli.main import run

pytestmark = pytest.mark.usefixtures("no_charts")


@pytest.mark.parametrize("out", [None, "elsewhere"])
def test_latest_runs_of_the_folder_are_used(reports, capsys, out):
    def advice(*arguments):
        assert run(["advise", "--json", *arguments]) == 0
        return json.loads(capsys.readouterr().out)

    reports.sweep()
    reports.sweep()
    from_folder = advice(str(reports.root), *(["--out", out] if out else []))
    assert Path(out or reports.root, "advice", "summary.md").is_file()
    assert not Path("reports").exists()
    assert from_folder == advice("--out", str(reports.root))
