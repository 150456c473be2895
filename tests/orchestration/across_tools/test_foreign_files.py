"""In a folder that the user names, each command replaces its own files, and no others."""

import shutil
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.runs.lab_files import COPIED, copy_to_root
from orchestration.system.files import may_replace
from tests.orchestration.report import simulated

pytestmark = pytest.mark.usefixtures("no_charts")

THEIRS = '{"note": "What we measured with quorumeter"}'


@pytest.fixture
def sweep(tmp_path):
    return simulated.write_run(tmp_path / "reports" / "writes" / "1", simulated.sweep([0, 1], 2))


def files_in(folder):
    return [path for path in folder.rglob("*") if path.is_file()]


@pytest.mark.parametrize("command", ["compare", "advise", "compare-engines"])
def test_report_replaces_only_an_earlier_report(command, sweep, tmp_path, capsys):
    out = tmp_path / "out"
    runs = [str(sweep)] * (2 if command == "compare" else 1)
    arguments = [command, *runs, "--out", str(out)]
    assert run(arguments) == run(arguments) != 64
    written = files_in(out)
    assert written
    for path in written:
        shutil.rmtree(out)
        path.parent.mkdir(parents=True)
        path.write_text(THEIRS)
        capsys.readouterr()
        exit_code = run(arguments)
        assert path.read_bytes() == THEIRS.encode(), path
        assert f"did not create {path}" in capsys.readouterr().err
        if path.name != "index.html":
            assert (exit_code, files_in(out)) == (64, [path])


def test_calibration_is_refused_before_it_measures(tmp_path, monkeypatch, capsys):
    monkeypatch.delattr("orchestration.decide.calibrate.sweep_all")
    (tmp_path / "noise_floor.json").write_text(THEIRS)
    assert run(["calibrate", "--out", str(tmp_path)]) == 64
    assert "did not create" in capsys.readouterr().err


@pytest.mark.parametrize("name", COPIED)
def test_file_that_only_mentions_quorumeter_is_not_replaced_by_a_run(name, sweep, tmp_path):
    root = tmp_path / "reports"
    (sweep / name).write_text("new")
    (root / name).write_text(THEIRS)
    assert copy_to_root(root, sweep)
    assert (root / name).read_text() == THEIRS


@pytest.mark.parametrize("pattern", ["*/compared/*.json", "*/calibrated/noise_floor.json"])
def test_files_of_released_versions_are_ours(pattern):
    paths = (Path(__file__).parents[2] / "compat").glob(pattern)
    assert {may_replace(path) for path in paths} == {True}
