"""However a drill ends, its table is checked and removed, or the user is told how to do that."""

import json
import os
import shlex
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from orchestration.engines.base.cleanup import journal
from orchestration.engines.lifecycle import open_cluster
from tests.cluster.drill.drills import running_drill, wait_for
from tests.cluster.drill.in_process import latest_summary, quorumeter  # noqa: F401 - a fixture
from tests.cluster.nodes import build_cluster
from tests.orchestration.clusters import described

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

# ruff: noqa: F811 - pytest passes the imported fixture

SECRET = "hush-4711-hush"
BRIEFLY = ("--duration", "1", "--out", "out")


@pytest.fixture(scope="module")
def shared_store(xprocess):
    # The leader must keep waiting for a paused follower, however long a drill takes to start.
    cluster = build_cluster(xprocess, 1, 1, REQUEST_TIMEOUT="60", HEARTBEAT_TIMEOUT_S="60")
    try:
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def store(shared_store, quorumeter):  # noqa: ARG001 - it sets the state folder
    """A cluster in which the test must leave no key, and no file in the state folder."""
    shared_store.wait_ready()
    before = keys_in(shared_store)
    yield shared_store
    assert keys_in(shared_store) == before
    assert not [*Path("state").glob("drill-*")]


@pytest.fixture
def start_drill(tmp_path, quorumeter):  # noqa: ARG001 - it clears the password variables
    with ExitStack() as stack:

        def start(*arguments, **keywords):
            drill = stack.enter_context(running_drill(tmp_path, *arguments, **keywords))
            drill.wait_for_writes(5)
            return drill

        yield start


@pytest.fixture
def killed_drill(start_drill):
    def start_and_kill(*arguments, **keywords):
        drill = start_drill(*arguments, **keywords)
        drill.process.kill()
        drill.wait()
        return drill

    return start_and_kill


def keys_in(cluster):
    return {*cluster.client.get(f"{cluster.leader.url}/dump").json()}


def command_advised_in(output):
    return shlex.split(output.partition("run `quorumeter ")[2].partition("`")[0])


def delete_a_write(cluster, drill):
    key = f"{drill.table}:{drill.acknowledged()[0]['key']}"
    cluster.client.delete(f"{cluster.leader.url}/kv/{key}").raise_for_status()


def test_nothing_is_written_without_confirmation(store, quorumeter, monkeypatch):
    refused = quorumeter("drill", store.leader.url, *BRIEFLY)
    assert (refused.code, "Pass --yes" in refused.err) == (64, True)
    assert "This drill creates the key range quorumeter_drill_" in refused.err
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "n")
    declined = quorumeter("drill", store.leader.url, *BRIEFLY)
    assert (declined.code, "Nothing was changed" in declined.err) == (64, True)
    assert not Path("out").exists()


def test_drill_without_an_outage_is_inconclusive_and_other_commands_know_it(store, quorumeter):
    options = ("--yes", "--quiet", "--json", "--label", "calm", "--require", "downtime<5m")
    result = quorumeter("drill", store.leader.url, *BRIEFLY, *options)
    summary, folder = json.loads(result.out), Path("out/latest").resolve()
    assert (summary["is_verified"], summary["lost"]) == (True, 0)
    assert result.code == (0 if summary["outages"] else 2)  # a busy machine can cause one
    assert "Connected to" not in result.err
    (listed,) = json.loads(quorumeter("runs", "--out", "out", "--json").out)["runs"]
    assert (listed["kind"], listed["label"]) == ("drill", "calm")
    assert quorumeter("report", folder, "--json")[:2] == result[:2]
    assert quorumeter("drill", "--resume", folder, "--json")[:2] == result[:2]
    assert "writes alone cannot be checked" in quorumeter("check", folder / "history.jsonl").err
    assert quorumeter("advise", folder).code == 2
    for command in (["sweep", "--resume"], ["chaos", "--resume"]):
        refused = quorumeter(*command, folder)
        assert (refused.code, "drill" in refused.err.replace(str(folder), "")) == (64, True), (
            refused
        )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--trigger", "echo no way; exit 3"], "exited with code 3."),
        (["--trigger", "echo no way; sleep 600", "--duration", "2"], "reached --duration (2 s)"),
        (["--trigger", "echo no way", "--timeout", "1"], "and ends with:\n  no way"),
    ],
)
def test_useless_trigger_ends_the_drill_cleanly(options, message, store, quorumeter):
    result = quorumeter(
        "drill", store.leader.url, *options, "--times", "500", "--yes", "--out", "out"
    )
    summary = latest_summary()
    assert (result.code, summary["status"], summary["is_verified"]) == (2, "failed", True)
    assert message in result.err or summary["outages"], result.err  # as on a busy machine


def test_two_drills_at_once_end_separately_by_signals(store, start_drill, quorumeter, tmp_path):
    with running_drill(tmp_path / "other", store.leader.url, "--trigger", "sleep 600") as other:
        drill = start_drill(store.leader.url)
        assert "drill" not in quorumeter("down").err
        busy = quorumeter("drill", "--resume", drill.folder)
        assert (busy.code, "still running" in busy.err) == (2, True)
        children = other.wait_until(psutil.Process(other.process.pid).children, "the trigger")
        other.interrupt()
        wait_for(lambda: not any(other.table in key for key in keys_in(store)), "the removal")
        drill.process.terminate()
        assert (other.wait(), drill.wait() in {0, 2}) == (130, True)
    assert not any(child.is_running() for child in children)
    for ended, status in ((other, "interrupted"), (drill, "complete")):
        assert [ended.summary[name] for name in ("status", "is_verified", "lost")] == [
            status,
            True,
            0,
        ]


def test_ctrl_c_during_the_creation_leaves_nothing(store, tmp_path):
    last_seq = store.links()["last_seq"]
    with ExitStack() as stack:
        with store.followers[0].paused():
            drill = stack.enter_context(running_drill(tmp_path, store.leader.url))
            drill.wait_until(lambda: store.links()["last_seq"] > last_seq, "the first write")
            drill.interrupt()
        assert drill.wait() == 130
    assert not drill.out.exists()


def test_each_ctrl_c_skips_a_step_and_resume_makes_up_for_it(store, start_drill, quorumeter):
    drill = start_drill(store.leader.url)
    with store.leader.paused():
        for step in ("Writes are failing", "to stop waiting", "Checking for lost writes"):
            drill.wait_for_output(step)
            drill.interrupt()
        assert drill.wait() == 2
    assert not drill.summary["is_verified"]
    wait_for(lambda: store.client.delete(f"{store.leader.url}/kv/none").is_success, "recovery")
    delete_a_write(store, drill)
    resumed = quorumeter(*command_advised_in(drill.output))
    assert (resumed.code, drill.summary["is_verified"], drill.summary["lost"]) == (1, True, 1)
    for text in (resumed.out, resumed.err, (drill.folder / "report.md").read_text()):
        assert "--resume" not in text


def test_database_that_is_down_at_the_end_is_checked_later(make_cluster, quorumeter, tmp_path):
    cluster = make_cluster(0, 0, DATA_DIR=str(tmp_path / "data"))
    cluster.wait_ready()
    options = ("--trigger", f"kill -9 {cluster.leader.pid}", "--timeout", "1", "--settle", "1")
    result = quorumeter("drill", cluster.leader.url, *options, "--yes", "--out", "out")
    assert (result.code, latest_summary()["is_verified"]) == (2, False)
    for failed in (result, quorumeter("drill", "--resume", "out/latest"), quorumeter("down")):
        assert "may have left the key range" in failed.err
        assert "Connection refused" in failed.err
    cluster.leader.reap()
    cluster.start("leader")
    cluster.wait_ready()
    assert "Made the final check" in quorumeter("drill", "--resume", "out/latest").err
    assert (latest_summary()["is_verified"], latest_summary()["lost"]) == (True, 0)
    assert not keys_in(cluster)


def test_only_one_of_two_later_commands_finishes_a_killed_drill(store, killed_drill):
    drill = killed_drill(store.leader.url)
    delete_a_write(store, drill)
    with ThreadPoolExecutor() as pool:
        results = [*pool.map(drill.run_later, ["down", "down"])]
    assert [result.returncode for result in results] == [0, 0]
    assert "".join(result.stderr for result in results).count("Made the final check") == 1
    assert [
        event["is_final"] for event in drill.lines("events.jsonl") if event["type"] == "check"
    ] == [True]
    assert (drill.summary["status"], drill.summary["lost"]) == ("interrupted", 1)
    assert drill.folder.name in (drill.out / "index.html").read_text()


def test_folder_that_is_moved_during_the_drill_can_be_resumed(store, start_drill, quorumeter):
    drill = start_drill(store.leader.url)
    drill.folder.rename("moved")
    assert (drill.finish(), "deleted or moved" in drill.output) == (74, True)
    assert not [*drill.out.glob("drill/*")]
    summary = json.loads(quorumeter("drill", "--resume", "moved", "--json").out)
    assert (summary["is_verified"], summary["lost"], summary["acknowledged"] > 0) == (True, 0, True)
    assert not Path("../index.html").exists()


def test_next_drill_leaves_the_table_of_a_moved_folder(store, killed_drill, quorumeter):
    killed_drill(store.leader.url).folder.rename("moved")
    assert "--resume FOLDER" in quorumeter("drill", store.leader.url).err
    assert json.loads(quorumeter("drill", "--resume", "moved", "--json").out)["is_verified"]


def test_table_that_someone_removed_is_no_data_loss(store, killed_drill, quorumeter):
    drill = killed_drill(store.leader.url)
    operations = [{"op": "delete", "key": key} for key in keys_in(store)]
    store.client.post(f"{store.leader.url}/kv", json={"operations": operations}).raise_for_status()
    result = quorumeter("drill", "--resume", drill.folder)
    assert (result.code, "cannot be checked" in result.err, drill.summary["lost"]) == (2, True, 0)


def test_table_is_removed_if_the_run_folder_cannot_be_made(store, quorumeter):
    Path("file").touch()
    result = quorumeter("drill", store.leader.url, "--yes", "--out", "file/out")
    assert (result.code, "Not a directory" in result.err) == (74, True)


@pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")
def test_history_that_cannot_grow_ends_the_drill(store, start_drill, quorumeter):
    drill = start_drill(store.leader.url, "--rate", "200")
    limit = (drill.folder / "history.jsonl").stat().st_size + 10_000
    psutil.Process(drill.process.pid).rlimit(psutil.RLIMIT_FSIZE, (limit, limit))
    assert drill.wait() == 74
    assert f"cannot write to {drill.folder}: File too large" in drill.output
    assert quorumeter(*command_advised_in(drill.output)).code == 2
    assert (drill.summary["is_verified"], drill.summary["lost"]) == (True, 0)


@pytest.fixture(scope="module")
def postgres(tmp_path_factory, require_server):
    require_server("postgres")
    folder = tmp_path_factory.mktemp("postgres")
    folders = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    with open_cluster(*described("postgres", followers=0, secret=SECRET, **folders)) as cluster:
        cluster.sql = lambda statement: cluster._ask(cluster.leader_url, statement)
        cluster.tables = lambda: cluster.sql("SELECT FROM pg_tables WHERE tablename ~ '_drill_'")
        yield cluster


def test_user_who_may_not_create_the_table_leaves_nothing(postgres, quorumeter, monkeypatch):
    postgres.sql(f"CREATE USER guest PASSWORD '{SECRET}'")
    postgres.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC")
    monkeypatch.setenv("PGPASSWORD", SECRET)
    url = f"postgresql://guest@{postgres.leader_url.partition('@')[2]}"
    result = quorumeter("drill", url, "--yes", *BRIEFLY)
    assert (result.code, "cannot create tables" in result.err) == (2, True), result.err
    assert not [*Path().glob("out"), *Path("state").glob("drill-*")]


def test_password_variable_goes_only_to_a_named_database(
    postgres, killed_drill, quorumeter, monkeypatch
):
    drill = killed_drill(postgres.leader_url, variables={"QUORUMETER_PASSWORD": SECRET})
    assert "drill --resume" in quorumeter("down").err
    # It is the right password, so the table shows whether it was sent.
    monkeypatch.setenv("PGPASSWORD", SECRET)
    entry = journal.table_path(drill.table)
    entry.write_text(json.dumps(json.loads(entry.read_text()) | {"password_source": ""}))
    assert "drill --resume" in quorumeter("down").err
    assert postgres.tables()
    assert "Made the final check" in quorumeter("drill", postgres.leader_url).err
    assert not postgres.tables()


def test_password_file_is_read_only_for_the_command_that_names_it(
    postgres, killed_drill, quorumeter, tmp_path
):
    file = tmp_path / "password"
    file.touch(mode=0o600)
    file.write_text(SECRET)
    drill = killed_drill(postgres.leader_url, "--password-file", file.name)
    entry = journal.table_path(drill.table).read_text()
    assert str(file) not in entry
    reminder = quorumeter("down").err
    assert ("--password-file" in reminder, len(postgres.tables())) == (True, 1)

    reading, writing = os.pipe()
    os.write(writing, SECRET.encode())
    os.close(writing)
    piped = quorumeter("drill", postgres.leader_url, "--password-file", f"/dev/fd/{reading}")
    os.close(reading)
    assert (piped.code, "Pass --yes" in piped.err) == (64, True), piped.err  # it has logged in

    resumed = quorumeter(*command_advised_in(reminder), "--password-file", file)
    assert "Made the final check" in resumed.err
    assert not postgres.tables()
    stored = [path.read_text(errors="replace") for path in drill.folder.iterdir()]
    assert SECRET not in "".join([entry, drill.output, *stored])
