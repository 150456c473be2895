"""The final check and the removal of the table, on a database in memory."""

import itertools
import json
import shutil
from pathlib import Path

import pytest

from orchestration.engines.base.cleanup import journal
from orchestration.engines.interface.probe import Probe, ProbeError, ServerInfo, Symptom
from orchestration.engines.interface.server import Server
from orchestration.failover.drill import records
from orchestration.failover.drill.live import cleanup
from orchestration.failover.drill.live.writers import Writers
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runs.latest import COPY_MARK
from tests.cluster.drill.in_process import quorumeter  # noqa: F401 - a fixture
from tests.orchestration.failover.drill.scripted import Incident, Simulation, write_run

# ruff: noqa: F811 - pytest passes the imported fixture

URL = "http://127.0.0.1:1"
FOLDER = Path("out/drill/20250601T100200Z")
OLD, NEW = "db1.example:5432", "db2.example:5432"


class Database(Probe):
    """A probe. ``hooks`` has, by the name of an operation, what to call before it."""

    place, by_hand = "the key", "DEL key"
    bytes_per_write, is_created_by_writes = 1, True

    def __init__(self):
        super().__init__(URL, "", "")
        self.rows, self.route = {OLD: set(), NEW: set()}, itertools.repeat(NEW)
        self.calls, self.hooks = [], {}

    def open(self, _url, _secret, table):
        self.table = table
        return self

    def note(self, operation):
        self.calls.append(operation)
        self.hooks.get(operation, lambda: None)()

    def connect(self, *, for_writes):
        assert for_writes
        self.note("connect")
        return Session(self, next(self.route))


class Session:
    def __init__(self, database, server):
        self._note, self.server, self._rows = database.note, server, database.rows[server]

    @property
    def identity(self):
        return Server(name=self.server, node=self.server, incarnation="1")

    def describe(self):
        return ServerInfo("kv", "a store", "k=0")

    def why_unsafe(self, _planned_bytes):
        return ""

    def drill_tables(self):
        return ()

    def create(self):
        self._note("create")

    def write(self, number):
        self._rows.add(number)  # as on a server that applies it, and then waits for a replica
        self._note("write")

    def read(self, first, end):
        self._note("read")
        return self._rows.intersection(range(first, end))

    def drop(self):
        self._note("drop")
        self._rows.clear()

    def close(self):
        pass


def deny():
    raise ProbeError(Symptom.ERROR, "denied", is_definite=True)


@pytest.fixture
def database(monkeypatch, quorumeter):  # noqa: ARG001 - it sets the working directory
    database = Database()
    monkeypatch.setattr(cleanup, "probe_class", lambda _: database.open)
    monkeypatch.setattr(cleanup, "RECHECK_AFTER_S", 0)
    return database


@pytest.fixture
def abandon(database, quorumeter):
    """Leaves an unchecked drill with one failover, which lost nothing, in the journal."""

    def leave(*last_writes, folder=FOLDER, table="quorumeter_drill_1f0c9a7e"):
        simulation = Simulation([Incident()])
        history = [*simulation.history()]
        for key, changes in enumerate(last_writes, len(history) + 1):
            history.append(history[-1] | {"key": key, "value": key} | changes)
        plan = {"engine": "kv", "url": URL, "rate_per_s": simulation.rate, "table": table}
        write_run(folder, history, [], plan)
        database.rows[NEW] |= {write.key for write in simulation.acknowledged}
        database.rows[OLD] |= {write.key for write in simulation.acknowledged if write.node == OLD}
        database.hooks["connect"] = deny
        assert "may have left" in quorumeter("drill", "--resume", folder).err
        database.hooks.clear()
        database.calls.clear()

    return leave


def result_in(folder):
    summary = json.loads((folder / "summary.json").read_bytes())
    return summary["is_verified"], summary["lost"]


def test_table_that_is_gone_is_not_recreated(database, abandon, quorumeter):
    abandon()
    database.rows[NEW].clear()
    database.hooks["write"] = deny
    message = quorumeter("drill", "--resume", FOLDER).err
    assert (database.rows[NEW], result_in(FOLDER)) == (set(), (False, 0))
    assert "is gone" in message
    assert "`DEL key`" in message


def test_other_commands_leave_the_table_of_a_moved_folder(database, abandon, quorumeter):
    abandon()
    moved = FOLDER.rename("moved")
    assert "drill --resume FOLDER" in quorumeter("down").err
    assert database.calls == ["connect", "read"]
    quorumeter("drill", "--resume", moved)
    assert (result_in(moved), database.rows[NEW]) == ((True, 0), set())


def test_reminder_of_a_deleted_folder_ends_once_the_table_is_gone(database, abandon, quorumeter):
    abandon()
    shutil.rmtree("out")
    database.rows[NEW].clear()
    quorumeter("down")
    assert not [*journal.abandoned_tables()]
    assert "write" not in database.calls


def test_unrelated_commands_try_once_and_say_so_first(database, abandon, quorumeter, capsys):
    abandon()
    said = []
    database.hooks = {"connect": lambda: said.append(capsys.readouterr().err), "write": deny}
    assert "Cannot finish" in quorumeter("down").err
    assert f"Connecting to {URL}" in said[0]
    database.hooks.clear()
    database.calls.clear()
    assert "drill --resume" in quorumeter("down").err
    assert not database.calls
    assert "Made the final check" in quorumeter("drill", URL).err


@pytest.mark.parametrize("name", [FOLDER, "out/latest"], ids=["another drill", "no drill"])
def test_resume_mentions_other_unfinished_drills(name, abandon, quorumeter):
    abandon()
    abandon(folder=Path("out/drill/killed"), table="quorumeter_drill_00000000")
    message = quorumeter("drill", "--resume", name).err
    assert f"--resume {Path('out/drill/killed').resolve()}" in message.replace("'", "")
    assert journal.recorded_table("quorumeter_drill_00000000")


def test_resuming_a_copy_checks_its_original(abandon, quorumeter):
    abandon()
    latest = shutil.copytree(FOLDER, Path("out/latest"))
    (latest / COPY_MARK).touch()
    quorumeter("drill", "--resume", latest)
    assert result_in(FOLDER) == result_in(latest) == (True, 0)


@pytest.mark.parametrize(
    ("server", "is_created_by_writes", "is_committed", "is_said"),
    [
        (NEW, True, False, True),
        (OLD, True, False, False),
        (NEW, False, False, False),
        (NEW, True, True, False),
    ],
)
def test_write_that_can_recreate_the_table_is_mentioned(
    server, is_created_by_writes, is_committed, is_said, database, abandon, quorumeter
):
    abandon({"outcome": "unknown", "symptom": "timed_out", "node": server, "key": 5_000})
    database.is_created_by_writes = is_created_by_writes
    database.rows[NEW] |= {5_000} if is_committed else set()
    message = quorumeter("drill", "--resume", FOLDER).err
    assert ("may yet recreate the key" in message, "`DEL key`" in message) == (is_said, is_said)


def test_no_table_is_created_that_cannot_be_dropped(database, quorumeter):
    database.hooks["drop"] = deny
    result = quorumeter("drill", URL, "--yes", "--duration", "1")
    assert (result.code, "privileges" in result.err, "create" in database.calls) == (2, True, False)
    assert not [*journal.abandoned_tables()]


def test_final_check_repeats_a_login_that_timed_out(database, quorumeter, monkeypatch):
    def time_out_once():
        database.hooks.clear()
        raise ProbeError(Symptom.TIMED_OUT, "connection timeout expired", is_definite=True)

    def stop_and_delay_a_login(writers, stop=Writers.stop):
        stop(writers)
        database.hooks["connect"] = time_out_once

    monkeypatch.setattr(Writers, "stop", stop_and_delay_a_login)
    quorumeter("drill", URL, "--yes", "--duration", "1", "--out", "out")
    assert not database.hooks
    assert result_in(Path("out/latest")) == (True, 0)
    assert not [*journal.abandoned_tables()]


def test_table_that_remains_after_a_failed_start_is_remembered(database, quorumeter):
    database.hooks["create"] = lambda: database.hooks.update(write=deny, drop=deny)
    result = quorumeter("drill", URL, "--yes")
    assert (result.code, "`DEL key`" in result.err) == (2, True)
    database.hooks.clear()
    quorumeter("down")
    assert not database.rows[NEW]


def test_final_check_avoids_a_replaced_leader(database, abandon, quorumeter, monkeypatch):
    monkeypatch.setattr(cleanup, "SEARCH_LIMIT_S", 60)
    abandon()
    database.route = itertools.cycle([OLD, OLD, OLD, NEW])
    quorumeter("drill", "--resume", FOLDER)
    assert (result_in(FOLDER), database.rows[NEW]) == ((True, 0), set())


def test_only_a_later_command_checks_a_replaced_leader(database, abandon, quorumeter, monkeypatch):
    monkeypatch.setattr(cleanup, "SEARCH_LIMIT_S", 0.1)
    abandon()
    database.route = itertools.repeat(OLD)
    with pytest.raises(ProbeError, match="has been replaced"):
        cleanup.finish(database, records.read(FOLDER))
    result = quorumeter("drill", "--resume", FOLDER)
    assert (result.code, f"on another server ({OLD})" in result.err) == (1, True)
    assert result_in(FOLDER)[0]


@pytest.mark.parametrize(("late", "lost"), [(5, 0), (5, 2), (0, 2)])
def test_writes_that_are_still_being_applied_are_not_lost(
    late, lost, database, abandon, quorumeter
):
    abandon()
    log = sorted(database.rows[NEW])[: late + lost]
    database.rows[NEW] -= {*log}
    applied = iter(log[:late])
    database.hooks["read"] = lambda: database.rows[NEW].update(itertools.islice(applied, 1))
    quorumeter("drill", "--resume", FOLDER)
    assert result_in(FOLDER) == (True, lost)


def test_table_that_keeps_changing_is_left_for_later(database, abandon, quorumeter):
    abandon()
    log = sorted(database.rows[NEW])
    database.rows[NEW].clear()
    database.hooks["read"] = lambda: database.rows[NEW].add(log.pop())
    result = quorumeter("drill", "--resume", FOLDER)
    assert (result.code, "still changing" in result.err) == (2, True)
    assert "drop" not in database.calls


def test_no_connection_waits_while_the_history_is_read(database, abandon, monkeypatch):
    abandon()
    attempts = records.DrillRun.attempts

    def noted_attempts(run):
        yield from attempts(run)
        database.note("history")

    monkeypatch.setattr(records.DrillRun, "attempts", noted_attempts)
    cleanup.finish(database, records.read(FOLDER))
    assert database.calls[:2] == ["history", "connect"]


def test_error_of_a_server_does_not_show_the_password(database, abandon, quorumeter):
    abandon()
    database.secret, database.hooks["connect"] = "denied", deny
    for arguments in ([URL], ["--resume", FOLDER]):
        message = quorumeter("drill", *arguments).err
        assert ("***" in message, "denied" in message) == (True, False)


@pytest.mark.parametrize("ending", [{"cleanup_error": "It remains."}, {"status": "running"}])
def test_checked_table_is_removed_without_the_journal(ending, database, abandon, quorumeter):
    abandon()
    database.hooks["drop"] = deny
    quorumeter("drill", "--resume", FOLDER)
    database.hooks.clear()
    ActiveRun.load(FOLDER).record(**ending)
    journal.forget_table(database.table)
    quorumeter("drill", "--resume", FOLDER)
    assert not database.rows[NEW]
    assert "cleanup_error" not in json.loads((FOLDER / "summary.json").read_bytes())


def test_tokens_in_the_files_of_a_killed_drill_are_masked(abandon, quorumeter):
    abandon()
    ActiveRun.load(FOLDER).record(status="running")
    statistics = FOLDER / records.APPLICATION_FOLDER / "locust_stats.csv"
    statistics.parent.mkdir()
    statistics.write_bytes(b"GET,/a?token=hunter2")
    quorumeter("drill", "--resume", FOLDER)
    assert statistics.read_bytes() == b"GET,/a?token=***"
