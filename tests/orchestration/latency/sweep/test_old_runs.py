"""A run that an older version measured can be reported, compared and resumed.

``runs/before`` has it as it was left, with ``cells.jsonl`` and the settings' old names.
"""

import json
import re
import shutil
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.latency.records.run import read_run
from orchestration.system.machine import machine, versions
from tests.orchestration.latency.sweep.unmeasured import measure_nothing
from tests.orchestration.report import simulated

pytestmark = pytest.mark.usefixtures("no_charts")

BEFORE = Path(__file__).parents[2] / "runs" / "before"


@pytest.fixture
def before(tmp_path):
    """A copy of the run, in a root as a sweep leaves it."""
    return Path(shutil.copytree(BEFORE, tmp_path / "reports" / "writes" / "before"))


def test_old_run_is_reported(before, capsys):
    """The report has all results under their current names, and does not mention the run's age."""
    assert run(["report", str(before), "--json"]) == 0
    output = capsys.readouterr()
    summary = json.loads(output.out)
    assert (summary["verdict"], summary["status"], summary["trials_done"]) == (
        *("valid", "complete"),
        30,
    )
    assert [cell["headline_ok"] for cell in summary["cells"]] == [2000] * 6
    assert summary["cells"][3]["cost_ms"]["against"] == 0
    assert not output.err
    assert (before / "cells.jsonl").read_bytes() == (BEFORE / "cells.jsonl").read_bytes()
    assert not (before / "trials.jsonl").exists()


def test_old_run_is_compared(before, tmp_path, capsys):
    """With itself, where nothing differs, and with a run of today."""
    assert run(["compare", str(before), str(before), "--json"]) == 0
    comparison = json.loads(capsys.readouterr().out)
    assert (comparison["differences"], len(comparison["cells"])) == ([], 6)
    today = simulated.write_run(tmp_path / "reports" / "writes" / "2", simulated.sweep([0, 3], 5))
    assert run(["compare", str(before), str(today), "--json"]) == 0
    output = capsys.readouterr()
    comparison = json.loads(output.out)
    assert [cell["k"] for cell in comparison["cells"]] == [0, 3]
    assert comparison["cells"][1]["figures"]["p50"]["base"]
    assert not output.err


def test_resuming_it_says_how_long_the_missing_trials_will_take(before, monkeypatch, capsys):
    lines = (before / "cells.jsonl").read_text("utf-8").splitlines(keepends=True)
    (before / "cells.jsonl").write_text("".join(lines[:-1]))
    manifest = json.loads((before / "manifest.json").read_text("utf-8"))
    manifest |= {"machine": machine(), "versions": versions(), "status": "interrupted"}
    (before / "manifest.json").write_text(json.dumps(manifest))
    measure_nothing(monkeypatch)
    assert run(["sweep", "--resume", str(before)]) == 0
    assert re.match(r"Measuring 1 trial will take about \d\d s\.\n", capsys.readouterr().err)


def test_old_run_is_finished_in_its_own_file(before, monkeypatch, capsys):
    """Only what is missing is measured, and all of it can be read together."""
    rows_kept = 27
    lines = (before / "cells.jsonl").read_text("utf-8").splitlines(keepends=True)[:rows_kept]
    (before / "cells.jsonl").write_text("".join(lines))
    manifest = json.loads((before / "manifest.json").read_text("utf-8"))
    manifest |= {"machine": machine(), "versions": versions(), "status": "interrupted"}
    (before / "manifest.json").write_text(json.dumps(manifest))
    missing = measure_nothing(monkeypatch)
    assert run(["sweep", "--resume", str(before), "--quiet"]) == 0, capsys.readouterr().err
    rows = read_run(before).rows
    assert len(missing) == 3
    assert [(row.block, row.k) for row in rows[rows_kept:]] == missing
    assert len({(row.block, row.k) for row in rows}) == len(rows) == 30
    assert (before / "cells.jsonl").read_text("utf-8").startswith("".join(lines))
    assert not (before / "trials.jsonl").exists()
    assert json.loads((before / "manifest.json").read_text("utf-8"))["schema"] == 2
