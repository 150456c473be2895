"""No part of a Jepsen event that could change the verdict is dropped silently."""

import pytest

from orchestration.histories.files import read
from orchestration.histories.operation import HistoryError


def history_of(folder, invocation, completion, process="0"):
    path = folder / "history.edn"
    path.write_text(
        f"{{:process {process} :type :invoke {invocation}}}\n"
        f"{{:process {process} :type :ok {completion}}}\n"
    )
    return read(path)


def test_completion_alone_can_mark_a_final_read(tmp_path):
    history = history_of(tmp_path, ":f :read :value nil", ":f :read :value 1 :final? true")
    assert history.operations[0].is_final


def test_completion_of_another_operation_is_refused(tmp_path):
    with pytest.raises(HistoryError, match="invokes :write, but completes :read"):
        history_of(tmp_path, ":f :write :value 1", ":f :read :value 7")


@pytest.mark.parametrize(("process", "name", "notes"), [(":a", "read", 1), (":nemesis", "kill", 0)])
def test_skipped_client_gets_a_note(tmp_path, process, name, notes):
    event = f":f :{name} :value nil"
    assert len(history_of(tmp_path, event, event, process).notes) == notes
