"""The checkers and file functions that 7f12491 documented import and work as they did there."""

import copy
import json

import pytest

from orchestration.cli.main import run
from orchestration.histories.formats.files import read_history, write_history
from orchestration.histories.judgment import judge
from orchestration.histories.losses import Endings, find_endings, first_loss
from orchestration.histories.operation import HistoryError
from orchestration.histories.register import RegisterFindings, check_register
from orchestration.histories.sessions import check_sessions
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


def test_register_findings_unpack_into_five_values():
    findings = check_register([*WRITES, STALE_READ], steps=100)
    verdict, reads, violated, undecided, witness = findings
    assert (verdict, reads, violated, undecided) == ("violated", 1, ["x"], [])
    assert witness is not None
    assert witness.operations == [*WRITES, STALE_READ]
    assert findings[-1] is findings[4] is witness
    assert findings == RegisterFindings(verdict, reads, violated, undecided, witness)


def test_session_findings_unpack_into_seven_values():
    *counts, witness = check_sessions([*WRITES, STALE_READ])
    assert counts == ["violated", 1, 1, 1, 0, 0]
    assert witness is not None


def test_fields_that_af77791e_added_are_still_there(tmp_path, capsys):
    history = [did("cas", "a", 0, 1)]
    findings = copy.deepcopy(judge(history, steps=7).findings)
    assert isinstance(findings, RegisterFindings)
    assert (findings.compared, findings.steps) == (1, 7)
    write_history(tmp_path / "a.jsonl", history)
    assert run(["check", str(tmp_path / "a.jsonl"), "--steps", "7", "--json"]) == 0
    reads = json.loads(capsys.readouterr().out)["reads"]
    assert reads == {"reads": 0, "compared": 1, "violated": [], "undecided": [], "steps": 7}
