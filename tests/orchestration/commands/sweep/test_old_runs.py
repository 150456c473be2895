"""A run that an older version measured can be reported, compared and resumed.

``runs/before`` has it as it was left, with ``cells.jsonl`` and the settings' old names.
"""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.config.scenario import BURN_IN
from orchestration.engines.protocol import Cluster
from orchestration.engines.replica_check import Parity
from orchestration.engines.status import ClusterInfo, Quorum
from orchestration.runner import benchmark
from orchestration.runs.records import read_run
from orchestration.system.machine import machine, versions
from tests.orchestration.commands.sweep.test_sweep import good_result
from tests.orchestration.report import simulated
from tests.orchestration.stand_ins import group_of

pytestmark = pytest.mark.usefixtures("no_charts")

BEFORE = Path(__file__).parents[2] / "runs" / "before"


@pytest.fixture
def before(tmp_path):
    """A copy of the run, in a root as a sweep leaves it."""
    return Path(shutil.copytree(BEFORE, tmp_path / "reports" / "writes" / "before"))


class Standing(Cluster):
    """The cluster of a scenario, whose followers are always what their leader is."""

    leader_url = "http://leader"

    def __init__(self, scenario):
        self._delay_ms = scenario.cluster.delay_ms
        self._followers = scenario.cluster.followers

    @property
    def follower_urls(self):
        return {f"http://follower{number}": "" for number in range(self._followers)}

    def start(self):
        """Nothing is to be done."""

    stop = check = start

    def set_quorum(self, k):
        """Any will do."""

    def quorum(self):
        return Quorum(0, self._followers)

    def info(self):
        return ClusterInfo("memory", self._delay_ms)

    def contents(self, url):  # noqa: ARG002 - nobody asks
        return {}

    def compare(self, say=None):  # noqa: ARG002 - nobody is waited for
        return Parity.of(())


def measure_nothing(monkeypatch):
    """Have each trial succeed at once; returns a list that gets the block and k of each."""
    measured: list[tuple[int, int]] = []

    def runner(*_, **__):
        def measure(trial, *_):
            if trial.attempt != BURN_IN:
                measured.append((trial.block, trial.k))
            return good_result()

        return measure

    def clusters(job, *_):
        return group_of({spec: Standing(job.scenario) for spec in job.scenario.clusters()})

    monkeypatch.setattr(benchmark, "make_runner", runner)
    monkeypatch.setattr(benchmark, "make_clusters", clusters)
    return measured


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
    lines = (before / "cells.jsonl").read_text().splitlines(keepends=True)
    (before / "cells.jsonl").write_text("".join(lines[:-1]))
    manifest = json.loads((before / "manifest.json").read_text())
    manifest |= {"machine": machine(), "versions": versions(), "status": "interrupted"}
    (before / "manifest.json").write_text(json.dumps(manifest))
    measure_nothing(monkeypatch)
    assert run(["sweep", "--resume", str(before)]) == 0
    assert re.match(r"Measuring 1 trial will take about \d\d s\.\n", capsys.readouterr().err)


def test_old_run_is_finished_in_its_own_file(before, monkeypatch, capsys):
    """Only what is missing is measured, and all of it can be read together."""
    rows_kept = 27
    lines = (before / "cells.jsonl").read_text().splitlines(keepends=True)[:rows_kept]
    (before / "cells.jsonl").write_text("".join(lines))
    manifest = json.loads((before / "manifest.json").read_text())
    manifest |= {"machine": machine(), "versions": versions(), "status": "interrupted"}
    (before / "manifest.json").write_text(json.dumps(manifest))
    missing = measure_nothing(monkeypatch)
    assert run(["sweep", "--resume", str(before), "--quiet"]) == 0, capsys.readouterr().err
    rows = read_run(before).rows
    assert len(missing) == 3
    assert [(row.block, row.k) for row in rows[rows_kept:]] == missing
    assert len({(row.block, row.k) for row in rows}) == len(rows) == 30
    assert (before / "cells.jsonl").read_text().startswith("".join(lines))
    assert not (before / "trials.jsonl").exists()
    assert json.loads((before / "manifest.json").read_text())["schema"] == 2
