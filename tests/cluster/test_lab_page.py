"""The commands of docs/lab.md, as a student types them."""

import json
import shlex

import pytest

from tests.cluster.tool import Tool
from tests.docs.pages import ROOT, code_after, fields_below

PAGE = ROOT / "docs" / "lab.md"


@pytest.fixture
def tool(tmp_path):
    yield (tool := Tool(tmp_path))
    tool.run("down")
    tool.assert_nothing_left()


def run_all(tool, commands):
    lines = commands.splitlines()
    return [tool.run(*shlex.split(line)[2:], folder=tool.home) for line in lines]


def test_the_lab_writes_the_files_that_the_page_names(tool):
    (done,) = run_all(tool, code_after(PAGE, "Run"))
    assert done.returncode == 0, done.stderr
    assert all((tool.home / name).is_file() for name in fields_below(PAGE, "Run"))
    summary = json.loads((tool.home / "reports" / "latest" / "summary.json").read_text("utf-8"))
    assert [cell["k"] for cell in summary["cells"]] == [1, 2, 3, 4, 5]
    assert "all 5 followers caught up and matched the leader" in done.stdout


def test_a_partitioned_follower_makes_the_lab_skip_the_last_k(tool):
    first, _, rest = code_after(PAGE, "What if a follower cannot catch up?").partition("\n")
    # Any free port will do, and shorter delays save half a minute.
    (up,) = run_all(tool, first.replace("--port 8100", "--json").replace("0:1000", "0:100"))
    leader_url = json.loads(up.stdout)["leader_url"]
    isolate, sweep, down = run_all(tool, rest.replace("http://127.0.0.1:8100", leader_url))
    assert [done.returncode for done in (up, isolate, sweep, down)] == [0, 0, 2, 0]
    assert "skipped k=5" in " ".join(sweep.stdout.split())
