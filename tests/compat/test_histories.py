"""The checkers and file functions that the manual names work as they did in the baseline."""

import copy
import json

import pytest

from orchestration.cli.main import run
from orchestration.histories.files import read_history, write_history
from orchestration.histories.judgment import judge
from orchestration.histories.operation import HistoryError
from orchestration.histories.register import RegisterFindings, check_register
from orchestration.histories.sessions import Endings, check_sessions, find_endings, first_loss
from tests.orchestration.histories.small import did

WRITES = [did("write", 1, 0, 1, key="x"), did("write", 2, 2, 3, key="x")]
STALE_READ = did("read", 1, 4, 5, key="x")
FINAL_READ = did("read", 1, 8, 9, key="x", is_final=True)


@pytest.mark.parametrize("name", ["a.jsonl", "a.jsonl.gz", "a.edn", "a.edn.gz"])
def test_files_are_written_and_read(name, tmp_path):
    history = [*WRITES, STALE_READ, FINAL_READ]
    write_history(path=tmp_path / name, operations=iter(history))
    assert read_history(path=tmp_path / name) == history


def test_unreadable_files_raise_the_same_errors(tmp_path):
    with pytest.raises(FileNotFoundError):
        read_history(tmp_path / "missing.jsonl")
    (tmp_path / "bad.jsonl").write_text('{"process": 1}')
    with pytest.raises(HistoryError, match="line 1"):
        read_history(tmp_path / "bad.jsonl")


def test_losses_are_found():
    history = [*WRITES, FINAL_READ]
    endings = find_endings(operations=history)
    assert endings == Endings(1, [WRITES[1]], 0, 0, 0, None)
    witness = first_loss(operations=history, endings=endings)
    assert witness is not None
    _, operations = witness
    assert operations == [WRITES[1], FINAL_READ]


def test_stale_read_violates_both_models():
    history = [*WRITES, STALE_READ]
    register = check_register(history, steps=100)
    assert (register.verdict, register.violated) == ("violated", ["x"])
    assert register.witness.operations == history
    assert check_sessions(history).verdict == "violated"


def test_findings_count_comparisons_and_steps(tmp_path, capsys):
    history = [did("cas", "a", 0, 1)]
    findings = copy.deepcopy(judge(history, steps=7).findings)
    assert isinstance(findings, RegisterFindings)
    assert (findings.compared, findings.steps) == (1, 7)
    write_history(tmp_path / "a.jsonl", history)
    assert run(["check", str(tmp_path / "a.jsonl"), "--steps", "7", "--json"]) == 0
    reads = json.loads(capsys.readouterr().out)["reads"]
    assert reads == {"reads": 0, "compared": 1, "violated": [], "undecided": [], "steps": 7}
