"""The lab is easy to find, and has one name in all messages, although run files call it seed."""

import json
import re
import shlex
from pathlib import Path

import pytest

from orchestration.cli.main import run

LAB = "quorumeter sweep --workload lab"


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


@pytest.fixture
def result(capsys):
    def result_of(line):
        return run(shlex.split(line)), *capsys.readouterr()

    return result_of


@pytest.mark.parametrize("choice", ["--workload lab", "--workload LAB", "--scenario mine.toml"])
def test_lab_is_the_workload_that_is_stored_as_seed(choice, result):
    Path("mine.toml").write_text('name = "seed"\n[load]\nworkload = "lab"\n', encoding="utf-8")
    code, out, err = result(f"sweep {choice} --seed 1 --dry-run --json")
    assert (code, out, err) == result("sweep --workload seed --seed 1 --dry-run --json")
    scenario = json.loads(out)["scenario"]
    assert (scenario["name"], scenario["workload"]) == ("seed", "seed")


@pytest.mark.parametrize("arguments", ["", "-h", "--help", "sweep -h", "sweep --help"])
def test_help_points_to_the_lab(arguments, result):
    _, out, _ = result(arguments)
    assert LAB in " ".join(out.split())


def test_example_of_the_short_help_needs_no_file(result):
    (example,) = re.findall(r"^  quorumeter (.*)", result("sweep -h")[1], re.MULTILINE)
    code, _, err = result(f"{example} --dry-run")
    assert (code, err) == (0, "")


@pytest.mark.parametrize(
    "line",
    [
        "sweep --workload seed --dry-run",
        "sweep --workload seed --rate 5",
        "sweep --workload seed --dry-run --read-share 0.1 --read-from followers",
        "sweep --workload seed --dry-run --threshold 'p99 of read < 5ms'",
        "sweep --workload unknown",
        "sweep --scenario unknown.toml",
        "saturate --scenario seed.toml",
    ],
)
def test_messages_call_it_lab(line, result):
    for name in ("unknown", "seed"):
        Path(f"{name}.toml").write_text(f'[load]\nworkload = "{name}"\n', encoding="utf-8")
    _, out, err = result(line)
    assert re.search(r"\blab\b", out + err)
    assert not re.search(r"\bseed\b(?! \d)", out + err)
