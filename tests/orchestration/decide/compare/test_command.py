"""``quorumeter compare`` from its command line to its exit code."""

import json
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.decide.compare import command
from orchestration.decide.compare.metrics import FIGURES
from orchestration.decide.compare.noise import NoiseFloor
from orchestration.decide.compare.report import RUN_COLOURS
from orchestration.runs.folder import to_json
from tests.orchestration.report import simulated, simulated_search

pytestmark = pytest.mark.usefixtures("no_charts")


@pytest.fixture
def base(tmp_path):
    """The folder of a run, in a root as a sweep leaves it."""
    return simulated.write_run(tmp_path / "reports" / "writes" / "1", simulated.sweep([1, 3], 5))


@pytest.fixture
def slower(tmp_path):
    """The folder of a run whose delays are longer by two thirds."""
    rows = simulated.sweep([1, 3], 5, delay_ms=(0.0, 166.0), seed=2)
    return simulated.write_run(tmp_path / "reports" / "writes" / "2", rows, run="writes/2")


def store_floor(path, **changes):
    """Writes a noise floor of runs that scatter by 300%, which hides any change."""
    deviation = {3: dict.fromkeys(FIGURES, 3.0)}
    floor = NoiseFloor(
        created_at="2025-06-01T12:00:00.000Z",
        machine=simulated.manifest()["machine"],
        seed=1,
        runs=[f"writes/{number}" for number in range(10)],
        conditions={"trials": 5, "acks": ["memory"], "rate_per_s": 100.0, "workload": "mixed"},
        deviation=deviation,
    )
    content = json.loads(to_json(floor)) | changes
    path.write_text(json.dumps(content), encoding="utf-8")
    return path


def told(capsys):
    """What was printed, without line breaks."""
    return " ".join(capsys.readouterr().out.split())


def test_comparison_is_printed_with_its_sentence(base, slower, capsys):
    """What changed, that the delays differ; without a gate the exit code is 0."""
    assert run(["compare", str(base), str(slower)]) == 0
    text = told(capsys)
    assert "0 to 166 ms" in text
    assert "% higher in NEW" in text


def test_report_stands_for_its_run(base, slower, capsys):
    pages = [folder / "report.html" for folder in (base, slower)]
    for page in pages:
        page.touch()
    assert run(["compare", *map(str, pages)]) == 0
    assert "% higher in NEW" in told(capsys)


@pytest.mark.parametrize("name", ["compare", "report", "advise", "compare-engines"])
def test_file_outside_a_run_is_refused_with_the_remedy(name, tmp_path, capsys):
    page = tmp_path / "report.html"
    page.touch()
    assert run([name, *[str(page)] * (2 if name == "compare" else 1)]) == 64
    assert "Pass the folder of a run" in " ".join(capsys.readouterr().err.split())


def test_json_is_the_comparison_and_nothing_else(base, slower, capsys):
    """Data on stdout can be read by a program."""
    assert run(["compare", str(base), str(slower), "--json"]) == 0
    comparison = json.loads(capsys.readouterr().out)
    assert comparison["schema"] == 2
    assert comparison["cells"][1]["figures"]["p50"]["verdict"] == "slower"


@pytest.mark.parametrize("margin", [[], ["--margin", "0.1%"], ["--margin", "90%"]])
def test_json_claims_no_change_only_within_a_calibrated_margin(base, margin, capsys):
    """A wide interval around zero does not show that nothing changed."""
    assert run(["compare", str(base), str(base), "--json", *margin]) == 0
    cells = json.loads(capsys.readouterr().out)["cells"]
    metrics = [metric for cell in cells for metric in cell["figures"].values()]
    assert {(metric["verdict"], metric["finding"]) for metric in metrics} == {
        ("within noise", "within noise")
    }


@pytest.mark.parametrize("deviation", [0.001, 0.05, 0.3])
@pytest.mark.parametrize("margin", [None, 1, 20, 80])
def test_no_change_in_json_has_its_whole_interval_within_the_margin(
    base, slower, deviation, margin, capsys
):
    store_floor(
        base.parents[1] / "noise_floor.json", deviation={"3": dict.fromkeys(FIGURES, deviation)}
    )
    option = ["--margin", f"{margin}%"] if margin else []
    assert run(["compare", str(base), str(slower), "--json", *option]) == 0
    for cell in json.loads(capsys.readouterr().out)["cells"]:
        for metric in cell["figures"].values():
            widest = max(map(abs, metric["change_percent"]))
            assert metric["verdict"] != "no change" or widest <= (margin or -1)
            assert metric["verdict"] == metric["finding"]


@pytest.mark.usefixtures("no_charts")
def test_labels_of_the_runs_are_shown(base, tmp_path, capsys):
    new = simulated.write_run(tmp_path / "new", simulated.sweep([1, 3], 5), label="*fast* disks")
    assert run(["compare", str(base), str(new), "--out", str(tmp_path / "out")]) == 0
    assert "*fast* disks" in told(capsys)
    assert "*fast* disks" in (tmp_path / "out" / "comparison.html").read_text("utf-8")


@pytest.mark.parametrize(
    ("swapped", "gate", "code"), [(False, [], 0), (False, ["-"], 99), (True, ["-"], 0)]
)
def test_gate_fails_for_what_got_worse_and_not_for_what_got_better(
    base, slower, *, swapped, gate, code
):
    """99 with --fail-on-regression, if anything is slower or a rate lower."""
    runs = [str(slower), str(base)] if swapped else [str(base), str(slower)]
    assert run(["compare", *runs, *["--fail-on-regression" for _ in gate]]) == code


def test_gate_does_not_pass_on_what_it_cannot_see(base, tmp_path):
    """A store that is slow enough to saturate has no valid latencies to compare."""
    rows = simulated.sweep([1, 3], 5, stamp="saturated", reason="dropped")
    new = simulated.write_run(tmp_path / "reports" / "writes" / "2", rows)
    assert run(["compare", str(base), str(new), "--fail-on-regression"]) == 2
    assert run(["compare", str(base), str(new)]) == 0


@pytest.mark.parametrize(
    "rows",
    [
        [],
        simulated.sweep([1, 3], 5, stamp="saturated", reason="dropped"),
        simulated.sweep([1], 5, stamp="invalid") + simulated.sweep([3], 5),
        simulated.sweep([1, 3], 5, writes=0, response_ms={}, achieved_rate=None),
    ],
    ids=["no rows", "saturated", "one cell invalid", "nothing recorded"],
)
def test_gate_does_not_pass_without_a_base_to_hold_against(base, tmp_path, rows):
    """Where BASE has no results, the outcome is unknown: exit code 2."""
    blank = simulated.write_run(tmp_path / "reports" / "writes" / "0", rows)
    assert run(["compare", str(blank), str(base), "--fail-on-regression"]) == 2
    assert run(["compare", str(blank), str(base)]) == 0


def test_gate_passes_on_what_is_unclear(tmp_path, capsys):
    """More than noise, but less than a restart may change: the gate lets that pass."""
    folders = [
        simulated.write_run(tmp_path / str(rate), simulated.sweep([1], 2, achieved_rate=rate))
        for rate in (100.0, 95.0)
    ]
    assert run(["compare", *map(str, folders), "--fail-on-regression", "--json"]) == 0
    (cell,) = json.loads(capsys.readouterr().out)["cells"]
    assert cell["figures"]["achieved_rate"]["verdict"] == "unclear"


def test_change_within_the_margin_passes_a_gate(base, slower, tmp_path):
    """Two thirds slower is no change to somebody who says that 90% do not matter."""
    calm = store_floor(tmp_path / "calm.json", deviation={"3": dict.fromkeys(FIGURES, 0.001)})
    gate = ["compare", str(base), str(slower), "--fail-on-regression", "--noise", str(calm)]
    assert run(gate) == 99
    assert run([*gate, "--margin", "50%"]) == 99
    assert run([*gate, "--margin", "90%"]) == run([*gate, "--margin", "90"]) == 0


@pytest.mark.parametrize("margin", ["300%", "0", "x", "-5%"])
def test_margin_that_is_no_percentage_is_refused(base, margin, capsys):
    """64, with the option's name and what it takes."""
    assert run(["compare", str(base), str(base), "--margin", margin]) == 64
    assert "--margin" in capsys.readouterr().err


def test_out_receives_the_files(base, slower, tmp_path, capsys):
    """The page, the chart twice, and the numbers are written; stderr says where."""
    out = tmp_path / "new" / "folder"
    assert run(["compare", str(base), str(slower), "--out", str(out)]) == 0
    names = sorted(path.name for path in out.iterdir())
    assert names == [
        *(f"comparison.{kind}" for kind in ("html", "json", "md", "png", "svg")),
        *("percentile_spectra.png", "percentile_spectra.svg"),
    ]
    assert str(out / "comparison.html") in capsys.readouterr().err


def test_the_curve_of_a_slower_new_run_is_the_higher_one(base, slower, tmp_path, monkeypatch):
    pages = []
    monkeypatch.setattr(command, "write_comparison", lambda page, *_: pages.append(page))
    assert run(["compare", str(base), str(slower), "--out", str(tmp_path / "out")]) == 0
    (chart,) = (chart for chart in pages[0].charts if chart.name == "percentile_spectra")
    highest_ms = {line.get_color(): max(line.get_ydata()) for line in chart.draw().axes[0].lines}
    assert highest_ms[RUN_COLOURS["NEW"]] > 1.3 * highest_ms[RUN_COLOURS["BASE"]]


@pytest.mark.parametrize("missing", [0, 1])
def test_folder_that_is_no_run_is_a_usage_error(base, tmp_path, missing, capsys):
    """64, with what a run's folder looks like."""
    runs = [str(base), str(base)]
    runs[missing] = str(tmp_path)
    assert run(["compare", *runs]) == 64
    assert "manifest.json" in capsys.readouterr().err


def test_path_that_is_a_file_is_a_usage_error(base, capsys):
    """64 and a sentence where a file of the run is named instead of its folder."""
    assert run(["compare", str(base), str(base / "trials.jsonl")]) == 64
    assert "trials.jsonl" in capsys.readouterr().err


def test_saturation_run_is_refused(base, tmp_path, capsys):
    """Its trials ran at the rates that it searched, so the exit code is 64 on either side."""
    search_goal = simulated_search.goal()
    searched = simulated_search.write_run(tmp_path / "search", search_goal, [])
    for runs in ((base, searched), (searched, base)):
        assert run(["compare", *map(str, runs)]) == 64
        assert f"{searched} is a run of quorumeter saturate" in capsys.readouterr().err


def test_calibration_in_the_root_is_found_and_named(base, slower, capsys):
    """It leaves the change unconfirmed. Settings that differ from the runs' are reported."""
    path = store_floor(base.parents[1] / "noise_floor.json")
    assert run(["compare", str(base), str(slower), "--fail-on-regression", "--json"]) == 2
    note, _ = json.loads(capsys.readouterr().out)["notes"]
    assert all(part in note for part in (str(path), "10 runs", "2025-06-01", "workload: mixed"))


@pytest.mark.parametrize("place", ["main", "branch", "reports"])
def test_calibration_is_found_beside_either_run_and_lets_a_margin_show_no_change(place, capsys):
    folders = [
        str(simulated.write_run(Path(root, "writes/1"), simulated.sweep([3], 5, seed=seed)))
        for seed, root in enumerate(["main", "branch"], 1)
    ]
    Path(place).mkdir(exist_ok=True)
    store_floor(Path(place, "noise_floor.json"), deviation={"3": dict.fromkeys(FIGURES, 0.001)})
    assert run(["compare", *folders, "--margin", "30%", "--fail-on-regression"]) == 0
    assert told(capsys).startswith("Nothing changed by more than 30%.")


@pytest.mark.parametrize(("engine", "ack"), [("postgres", "fsync"), ("valkey", "memory")])
@pytest.mark.parametrize("has_floor", [False, True])
def test_calibration_is_neither_advised_nor_used_for_a_database(engine, ack, has_floor, capsys):
    folders = [
        str(simulated.write_run(Path(name), simulated.sweep([3], 5), engine=engine, ack=ack))
        for name in ("reports/writes/1", "reports/writes/2")
    ]
    if has_floor:
        store_floor(Path("reports/noise_floor.json"))
    assert run(["compare", *folders, "--margin", "30%", "--json"]) == 0
    notes = " ".join(json.loads(capsys.readouterr().out)["notes"])
    assert "only the built-in store in memory can be calibrated" in notes
    assert "quorumeter calibrate" not in notes
    assert "noise_floor.json" not in notes


def test_calibration_that_is_named_wins_over_the_one_in_the_root(base, slower, tmp_path):
    """--noise says which."""
    store_floor(base.parents[1] / "noise_floor.json")
    calm = store_floor(tmp_path / "calm.json", deviation={"3": {"mean": 0.0001}})
    gate = ["compare", str(base), str(slower), "--fail-on-regression"]
    assert run(gate) == 2
    assert run([*gate, "--noise", str(calm)]) == 99


def test_calibration_of_another_machine_is_left_out_or_refused(base, slower, capsys):
    """One that lies there is no floor here, with a note; one that was named is an error.

    It is enough that one of the two runs is not its machine's.
    """
    moved = json.loads((slower / "manifest.json").read_bytes())
    moved["machine"]["cores"] = 64
    (slower / "manifest.json").write_text(json.dumps(moved))
    path = store_floor(base.parents[1] / "noise_floor.json")
    gate = ["compare", str(base), str(slower), "--fail-on-regression"]
    assert run(gate) == 99
    assert "it was not measured on the machine of both runs" in told(capsys)
    assert run([*gate, "--noise", str(path)]) == 64
    assert "quorumeter calibrate" in capsys.readouterr().err


@pytest.mark.parametrize(
    "changes", [{"schema": [3]}, {"runs": []}, {"runs": ["writes/1"]}], ids=str
)
def test_calibration_with_impossible_fields_is_refused(base, slower, tmp_path, capsys, changes):
    path = store_floor(tmp_path / "floor.json", **changes)
    assert run(["compare", str(base), str(slower), "--noise", str(path)]) == 64
    assert "is not a noise floor file" in capsys.readouterr().err


def test_damaged_calibration_is_left_out_or_refused(base, slower, capsys):
    """The comparison continues without it; one that was named is an error."""
    path = base.parents[1] / "noise_floor.json"
    path.write_text("{")
    assert run(["compare", str(base), str(slower)]) == 0
    assert "is not a noise floor file" in told(capsys)
    assert run(["compare", str(base), str(slower), "--noise", str(path)]) == 64
    assert "Run quorumeter calibrate again" in capsys.readouterr().err
