"""A known defect of the server is named by every report that shows the cost of k."""

import pytest

from orchestration.cli.main import run
from tests.orchestration.report import simulated, simulated_search

pytestmark = pytest.mark.usefixtures("no_charts")

CAUSE = "TCP_NODELAY"


@pytest.mark.parametrize(
    ("engine", "version", "quorums", "is_affected"),
    [
        ("valkey", "valkey 9.1.0", [0, 1], True),
        ("redis", "valkey 9.0.3", [0, 1], True),
        ("valkey", "valkey 9.1.0", [0], False),
        ("redis", "redis 9.1.0", [0, 1], False),
    ],
)
def test_reports_on_a_sweep(engine, version, quorums, is_affected, tmp_path, capsys):
    sweep = tmp_path / "writes" / "1"
    simulated.write_run(sweep, simulated.sweep(quorums, 2), engine=engine, engine_version=version)
    out = f"--out={tmp_path}"
    for command, folder in (
        (["report"], sweep),
        (["advise", out], tmp_path / "advice"),
        (["compare-engines", out], tmp_path / "engines"),
    ):
        run([*command, str(sweep)])
        assert (CAUSE in capsys.readouterr().out) == is_affected, command
        assert (CAUSE in (folder / "summary.md").read_text("utf-8")) == is_affected, command


def test_report_on_a_search(tmp_path, capsys):
    stores = {3: simulated_search.queue(1_000)}
    simulated_search.summary_of(tmp_path, stores, engine="valkey", engine_version="valkey 9.1.0")
    run(["report", str(tmp_path)])
    assert CAUSE in capsys.readouterr().out
