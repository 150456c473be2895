"""``quorumeter calibrate`` without its sweeps: what it plans, stores and prints."""

import json
import math
from typing import Any

import pytest

from orchestration.analysis.stats import STATISTICS
from orchestration.cli.main import run
from orchestration.config.scenario import Scenario
from orchestration.decide import calibrate
from orchestration.decide.compare.noise import read_noise_floor
from orchestration.latency.measuring.benchmark import Benchmark, resolve
from orchestration.latency.sweep import command
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runs.folder import RunFolder
from orchestration.system.interrupt import Interrupted
from orchestration.system.machine import machine
from tests.orchestration.report import simulated

SHORT = ["--runs", "3", "--trials", "2", "--k", "0,1", "--duration", "1", "--seed", "7"]


class Sweeps:
    """Stands in for the sweeps: each leaves a simulated run, the second one twice as slow.

    Attributes:
        scenarios: what was asked for.
        statuses: how each sweep ends; the last one repeats.
        changes: what replaces fields of all rows.
        codes: the exit codes of sweeps that are completed; the last one repeats.
        bad_k: a k that is generator-bound in each sweep, if any.
    """

    def __init__(self):
        self.scenarios: list[Scenario] = []
        self.statuses = ["complete"]
        self.changes: dict[str, Any] = {}
        self.codes = [0]
        self.bad_k: int | None = None

    def start(self, request, *, fresh_seed):
        """Names the folder of a run."""
        scenario = resolve(request, fresh_seed=fresh_seed)
        assert request.out is not None
        folder = request.out / "writes" / str(len(self.scenarios))
        return Benchmark(request, scenario, ActiveRun(RunFolder(folder, request.out), {}))

    def run_benchmark(self, job, schedule, guard, output):
        """Writes a run as a sweep does, whose report is not to be printed."""
        del schedule, guard
        assert not output.prints_report
        scenario, folder = job.scenario, job.run.folder.path
        index = len(self.scenarios)
        self.scenarios.append(scenario)
        status = self.statuses[min(index, len(self.statuses) - 1)]
        if status == "between":
            raise Interrupted(2)
        rows = simulated.sweep(scenario.quorums, scenario.trials, writes=1_000, **self.changes)
        late = {"stamp": "generator-bound", "reason": "late"}
        rows = [row | (late if row["k"] == self.bad_k else {}) for row in rows]
        if index == 1:
            rows = [simulated.scaled(row, 2) for row in rows]
        name, settings = f"writes/{index}", scenario.as_dict()
        simulated.write_run(folder, rows, run=name, status=status, scenario=settings)
        code = self.codes[min(index, len(self.codes) - 1)]
        return code if status == "complete" else 130


@pytest.fixture
def sweeps(monkeypatch):
    """The sweeps that the command believes to run."""
    stand_in = Sweeps()
    monkeypatch.setattr(command, "start", stand_in.start)
    monkeypatch.setattr(command, "run_benchmark", stand_in.run_benchmark)
    return stand_in


def test_floor_is_how_much_the_runs_scatter(sweeps, tmp_path, capsys):
    """One of three runs is twice as slow: that is kept, with where, when and how."""
    assert run(["calibrate", *SHORT, "--out", str(tmp_path)]) == 0
    floor = read_noise_floor(tmp_path / "noise_floor.json")
    assert floor.deviation.keys() == {0, 1}
    scatter = math.log(2) / math.sqrt(3)
    for deviation in floor.deviation.values():
        assert deviation.pop("achieved_rate") == pytest.approx(0)
        assert deviation == dict.fromkeys(STATISTICS, pytest.approx(scatter, rel=0.01))
    assert floor.runs == ["writes/0", "writes/1", "writes/2"]
    assert (floor.seed, floor.machine) == (7, machine())
    assert floor.conditions["duration_s"] == sweeps.scenarios[0].duration_s == 1.0
    captured = capsys.readouterr()
    assert "99,900.0%" in captured.out
    assert len(captured.out.split()) <= 80
    assert captured.err.startswith("Measuring the noise floor in 3 sweeps will take about ")
    assert "Sweep 3 of 3" in captured.err


def test_runs_differ_in_their_seeds_and_in_nothing_else(sweeps, tmp_path):
    """Two runs that someone compares have seeds of their own; the same --seed repeats them."""
    for _ in range(2):
        assert run(["calibrate", *SHORT, "--quiet", "--out", str(tmp_path)]) == 0
    seeds = [scenario.seed for scenario in sweeps.scenarios]
    assert len(set(seeds[:3])) == 3
    assert seeds[:3] == seeds[3:]
    settings = [{**scenario.as_dict(), "seed": 0} for scenario in sweeps.scenarios]
    assert all(each == settings[0] for each in settings)


@pytest.mark.parametrize(("followers", "quorums"), [(None, (0, 3)), (4, (0, 2)), (0, (0,))])
def test_without_k_none_and_a_majority_are_calibrated(sweeps, tmp_path, followers, quorums):
    """Of 5 followers 0 and 3; without followers there is only 0."""
    options = [] if followers is None else ["--followers", str(followers)]
    assert run(["calibrate", *options, "--runs", "2", "--out", str(tmp_path), "--quiet"]) == 0
    assert sweeps.scenarios[0].quorums == quorums


@pytest.mark.parametrize("ending", ["interrupted", "between"])
def test_stopped_calibration_keeps_what_it_has(sweeps, tmp_path, ending):
    """The third sweep is stopped, or comes never: two runs make a floor, the code is Ctrl-C's."""
    sweeps.statuses = ["complete", "complete", ending]
    assert run(["calibrate", *SHORT, "--out", str(tmp_path)]) == 130
    assert read_noise_floor(tmp_path / "noise_floor.json").runs == ["writes/0", "writes/1"]


def test_calibration_stopped_too_early_leaves_no_floor(sweeps, tmp_path, capsys):
    """One run says nothing; an earlier floor stays as it was."""
    sweeps.statuses = ["complete", "interrupted"]
    assert run(["calibrate", *SHORT, "--out", str(tmp_path)]) == 130
    assert not (tmp_path / "noise_floor.json").exists()
    assert "No noise floor" in capsys.readouterr().err


def test_runs_that_may_not_be_quoted_leave_no_floor(sweeps, tmp_path):
    """What is generator-bound is not the noise of the store: 2, as for any unknown."""
    sweeps.changes = {"stamp": "generator-bound", "reason": "late"}
    assert run(["calibrate", *SHORT, "--out", str(tmp_path)]) == 2
    assert not (tmp_path / "noise_floor.json").exists()


@pytest.mark.parametrize(
    ("codes", "expected"), [([0, 1, 0], 1), ([2, 1, 2], 1), ([0, 2, 0], 2), ([0, 0, 0], 0)]
)
def test_worst_code_of_the_sweeps_is_returned(sweeps, tmp_path, codes, expected):
    """A violation in one of three completed sweeps is not passed over; the floor is kept."""
    sweeps.codes = codes
    assert run(["calibrate", *SHORT, "--quiet", "--out", str(tmp_path)]) == expected
    assert (tmp_path / "noise_floor.json").exists()


def test_k_without_a_floor_is_left_out_with_the_reason(sweeps, tmp_path, capsys):
    """The file has only what was measured; a warning says which k is missing and why."""
    sweeps.bad_k = 1
    assert run(["calibrate", *SHORT, "--quiet", "--out", str(tmp_path)]) == 0
    assert read_noise_floor(tmp_path / "noise_floor.json").deviation.keys() == {0}
    printed = capsys.readouterr().out
    assert "k=1" in printed
    assert "generator-bound" in printed
    assert "k=0" not in printed


def test_json_is_the_noise_floor(sweeps, tmp_path, capsys):
    """On stdout stands what the file holds."""
    assert run(["calibrate", *SHORT, "--json", "--quiet", "--out", str(tmp_path)]) == 0
    assert sweeps.scenarios
    printed = capsys.readouterr().out
    assert json.loads(printed) == json.loads((tmp_path / "noise_floor.json").read_bytes())


def test_dry_run_prints_the_plan_and_starts_nothing(sweeps, capsys):
    """How many runs of what, and for how long."""
    assert run(["calibrate", *SHORT, "--dry-run"]) == 0
    out = " ".join(capsys.readouterr().out.split())
    assert "one sweep 3 times, with seed 7." in out
    assert "260 requests/s with 5 followers. It measures k=0-1 in 2 trials of 1 s" in out
    assert "will take about " in out
    assert not sweeps.scenarios


@pytest.mark.parametrize("arguments", [["--runs", "1"], ["--k", "9"], ["--rate", "0"]])
def test_bad_option_is_refused(arguments, capsys):
    """Exit code 64, and the sentence names the option."""
    assert run(["calibrate", "--dry-run", *arguments]) == 64
    assert arguments[0] in capsys.readouterr().err


def test_default_calibration_takes_a_few_minutes(sweeps, capsys):
    """A command that takes an hour would never be run."""
    assert run(["calibrate", "--dry-run"]) == 0
    words = capsys.readouterr().out.split()
    assert 2 < float(words[words.index("about") + 1]) <= 12
    assert words[words.index("about") + 2] == "min."
    assert calibrate.DEFAULT_RUNS == 10
    assert not sweeps.scenarios
