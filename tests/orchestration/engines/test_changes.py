"""A user's cluster ends as it began: other machines, other runs, the owner, and failovers.

`nox -s interruptions` covers the moments at which a run can end.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, closing
from xml.etree import ElementTree as ET

import psycopg
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.engines.base.cleanup import journal, record
from orchestration.engines.base.faults import injection
from orchestration.engines.postgres import pending
from orchestration.engines.postgres.probe import PostgresProbe
from orchestration.errors import CleanupError, ClusterError, InUseError, UsageError
from orchestration.failover.drill.command import new_table_name
from orchestration.runner.clusters import resolve_cluster
from tests.campaigns.interruptions import owner
from tests.campaigns.interruptions.owner import SECRET, snapshot
from tests.campaigns.interruptions.proxy import Proxy
from tests.campaigns.interruptions.subject import OTHER_K, TRIAL
from tests.cluster.nodes import wait_until
from tests.cluster.tool import Tool, rows_of, run_folder, wait_rows
from tests.docs.pages import ROOT
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines import owners

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("no_charts_in_commands")]
on_postgres = pytest.mark.engines("postgres")
NAMES = "synchronous_standby_names"
KILLED = """
import os, sys
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.lifecycle import create_cluster
engine, url, secret, k = sys.argv[1:]
context = ClusterContext(secret=secret, say=lambda text: print(text, flush=True))
cluster = create_cluster(ClusterSpec(engine=engine, location=Attached(url)), context)
cluster.start()
cluster.set_quorum(int(k))
os.kill(os.getpid(), 9)
"""


@pytest.fixture(scope="module", params=["postgres", "mariadb", "kv"])
def running(request, require_server, tmp_path_factory):
    if request.param != "kv":
        require_server(request.param)
    with owner.owned_cluster(request.param, tmp_path_factory.mktemp("owned")) as cluster:
        yield cluster


@pytest.fixture
def theirs(running):
    """Every test must end with the cluster as it began."""
    before = snapshot(running)
    yield running
    assert snapshot(running) == before


@pytest.fixture(autouse=True)
def new_machine(tmp_path_factory, monkeypatch):
    def move():
        monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path_factory.mktemp("state")))

    monkeypatch.setattr(record, "GRACE_S", 0.2)
    move()
    return move


def attach(theirs, url=None, **options):
    return cluster_of(theirs.engine.name, url=url or theirs.leader_url, secret=SECRET, **options)


def started(theirs, url=None, **options):
    cluster = attach(theirs, url, **options)
    cluster.start()
    return cluster


def other_k(theirs):
    return int(OTHER_K[theirs.engine.name])


def kill_at(theirs, k, source=ROOT):
    """Return what the run had printed. It imports Quorumeter from the folder `source`."""
    command = [sys.executable, "-c", KILLED, theirs.engine.name, theirs.leader_url, SECRET, str(k)]
    killed = subprocess.run(command, cwd=source, check=False, stdout=subprocess.PIPE, text=True)
    assert killed.returncode == -signal.SIGKILL
    return killed.stdout


def sql(theirs, statement):
    theirs._forget(theirs.leader_url)
    return theirs._ask(theirs.leader_url, statement)


def sweep(url, out, *options):
    return "sweep", "--attach", url, "--yes", "--trials", "1", *TRIAL, "--out", out, *options


def test_readers_report_a_killed_run_and_another_machine_repairs_it(theirs, new_machine, tmp_path):
    kill_at(theirs, 0)
    changed, url = snapshot(theirs), theirs.leader_url
    drill = owner.plain_url(theirs, for_drill=True), "--duration", "1"  # it is not confirmed
    commands = {("status", "--attach", url): 2, ("drill", *drill): 64}
    if theirs.engine.observer:
        commands[("parity", "--attach", url)] = 2
        commands[("estimate", url, "--duration", "2", "--out", tmp_path)] = 2
    for command, exit_code in commands.items():
        done = Tool(tmp_path).run(*command, **owner.passwords(theirs))
        assert "may still be changed; before the run it had" in done.stderr
        assert done.returncode == exit_code
    assert snapshot(theirs) == changed
    new_machine()
    started(theirs, url.replace("127.0.0.1", "localhost")).stop()


def test_live_run_is_not_repaired_even_after_it_lost_its_connections(
    theirs, new_machine, monkeypatch
):
    monkeypatch.setattr(record, "GRACE_S", 30)
    with closing(Proxy()) as proxy:
        first = started(theirs, proxy.url_for(theirs.leader_url))
        try:
            first.set_quorum(other_k(theirs))
            proxy.reset()
            new_machine()
            with pytest.raises(InUseError, match=f"process {os.getpid()} on"):
                started(theirs)
            first.check_trial()
        finally:
            first.stop()


def test_run_that_wakes_up_leaves_its_successor_alone(theirs, new_machine):
    sleeper = started(theirs)
    sleeper.set_quorum(other_k(theirs))
    sleeper._claim.close()
    new_machine()
    successor = started(theirs)
    successor.set_quorum(other_k(theirs))
    with pytest.raises(ClusterError, match="has taken over"):
        sleeper.set_quorum(1)
    sleeper.stop()
    assert (successor.quorum().k, successor.has_place()) == (other_k(theirs), True)
    successor.stop()


def test_owners_change_stops_the_run_and_is_kept(theirs):
    cluster = started(theirs)
    cluster.set_quorum(1)
    theirs.set_quorum(0)
    for step in (cluster.check_trial, lambda: cluster.set_quorum(1)):
        with pytest.raises(ClusterError, match="changed outside this run"):
            step()
    cluster.stop()
    assert attach(theirs).quorum().k == 0
    theirs.set_quorum(1)


@pytest.mark.engines("postgres", "mariadb")
def test_statement_that_the_network_delays_has_no_effect_after_the_cleanup(theirs):
    delayed = []

    def delay(statement, forward, _close):
        if statement in {("ALTER SYSTEM SET", 1), ("SET GLOBAL rpl", 1)}:
            wait_until(lambda: delayed, "the cleanup", 60)
            delayed.append("sent")
        forward()

    with closing(Proxy()) as proxy:
        proxy.reset(delay)
        cluster = started(theirs, proxy.url_for(owner.plain_url(theirs, for_drill=False)))
        with pytest.raises(ClusterError, match=r"no response|timed out"):
            cluster.set_quorum(0)
        cluster.stop()
        delayed.append("due")
        wait_until(lambda: "sent" in delayed and not proxy._sockets, "its connection's end")


@pytest.mark.parametrize("has_journal", [True, False])
def test_record_of_version_0_6_0_is_honored(theirs, new_machine, tmp_path, has_journal):
    """The archive has that version's `orchestration.engines`, and what it imports."""
    before = snapshot(theirs)
    shutil.unpack_archive(ROOT / "tests/compat/f8e61800/engines.zip", tmp_path)
    kill_at(theirs, other_k(theirs), source=tmp_path)
    assert snapshot(theirs) != before
    if not has_journal:
        new_machine()
    started(theirs).stop()
    assert snapshot(theirs) == before


@pytest.mark.engines("postgres", "mariadb")
def test_journal_of_version_0_5_0_is_honored(theirs):
    cluster = attach(theirs)
    journal.record_settings(cluster.journal_key, cluster.setting())
    cluster.make_place()
    cluster.apply_quorum("" if theirs.engine.name == "postgres" else 0)
    manual = (ROOT / "docs" / "upgrading.md").read_text("utf-8")
    (check,) = re.findall(rf"(?i){theirs.engine.name}\w* \| `(SHOW.*?)`", manual)
    assert {"", "OFF"} & {row[-1] for row in sql(theirs, check)}
    started(theirs).stop()


@pytest.mark.parametrize("name", ["postgres", "mariadb"])
def test_former_primary_is_restored_after_a_failover(name, require_server, tmp_path, new_machine):
    require_server(name)
    with owner.owned_cluster(name, tmp_path) as theirs:
        old, new, third = (node.url for node in theirs.nodes)
        original = attach(theirs).in_force()
        kill_at(theirs, other_k(theirs))
        assert theirs.compare().status == "match"
        wait_until(lambda: "before the run" in attach(theirs, new).leftover().text, "the record")
        if name == "postgres":
            theirs._ask(new, "SELECT pg_promote()")
        else:
            port = re.search(r":(\d+)", new)[1]
            theirs._ask(old, "SET GLOBAL read_only = 1")
            for statement in ("STOP SLAVE", "RESET SLAVE ALL", "SET GLOBAL read_only = 0"):
                theirs._ask(new, statement)
            for statement in (
                "STOP SLAVE",
                f"CHANGE MASTER TO MASTER_PORT = {port}",
                "START SLAVE",
            ):
                theirs._ask(third, statement)
            wait_until(lambda: attach(theirs, new).revealed().followers, "a replica")
        of_new = attach(theirs, new).in_force()
        new_machine()
        with pytest.raises(CleanupError, match=r"the former primary 127\S+ is unreachable or not"):
            started(theirs, new)
        assert "-- Only on the current primary:" in attach(theirs, new).leftover().text
        if name == "mariadb":
            theirs._ask(old, f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}")
            theirs._ask(old, "START SLAVE SQL_THREAD")
            with pytest.raises(CleanupError, match="has become a replica"):
                started(theirs, new, follower_urls=(old,))
            theirs._ask(old, "STOP SLAVE")
        started(theirs, new, follower_urls=(old,)).stop()
        assert attach(theirs, old).in_force() == original
        assert (attach(theirs, new).in_force(), attach(theirs, new).has_place()) == (of_new, False)


@pytest.mark.engines("mariadb")
def test_forged_record_runs_nothing(theirs):
    kill_at(theirs, 1)
    forged = {"read_only": "1", "rpl_semi_sync_master_enabled": "1; DROP DATABASE own"}
    text = json.dumps({"run": "forged", "original": forged})
    theirs._ask(theirs.leader_url, "UPDATE quorumeter.run SET record = %s", text)
    assert "SET GLOBAL" not in attach(theirs).leftover().text
    started(theirs).stop()


@pytest.mark.engines("kv")
def test_seed_workload_keeps_its_key_names_unless_they_are_taken(theirs, tmp_path):
    def keys_of_a_sweep(cluster, out):
        before, keys = snapshot(cluster), set()
        options = "--workload", "seed", "--k", "1", "--delay", "100", "--out", tmp_path / out
        with Tool(tmp_path).started(
            "sweep", "--attach", cluster.leader_url, "--yes", *options
        ) as run:
            wait_until(
                lambda: keys.update(cluster.contents(cluster.leader_url)) or run.poll() is not None,
                "the end of the sweep",
                120,
            )
        assert snapshot(cluster) == before
        return keys - before[0].keys() - {"quorumeter-run"}

    assert {key.partition("-")[0] for key in keys_of_a_sweep(theirs, "taken")} == {"quorumeter"}
    with owner.owned_cluster("kv", tmp_path) as empty:
        empty._control.delete_all(empty.leader_url, [*empty.contents(empty.leader_url)])
        assert {key.partition("-")[0] for key in keys_of_a_sweep(empty, "free")} == {"key"}


@on_postgres
def test_run_in_another_database_names_the_record(theirs):
    sql(theirs, "CREATE DATABASE other")
    kill_at(theirs, 0)
    with pytest.raises(ClusterError, match="/postgres, which has its record") as refusal:
        started(theirs, f"{theirs.leader_url.rpartition('/')[0]}/other")
    owner.paste(theirs, owner.steps_after("run there", str(refusal.value)))
    sql(theirs, "DROP DATABASE other WITH (FORCE)")


@on_postgres
@pytest.mark.parametrize("command", ["sweep", "drill"])
def test_printed_statements_work_while_commits_wait_for_frozen_standbys(theirs, command):
    if command == "sweep":
        steps = owner.steps_after("If this run is killed", kill_at(theirs, 2))
        insert = b"INSERT INTO quorumeter.kv VALUES ('a', 'b')"
    else:
        probe = PostgresProbe(theirs.leader_url, SECRET, new_table_name())
        with closing(probe.connect(for_writes=True)) as session:
            session.create()
        steps = [probe.by_hand]
        insert = f"INSERT INTO {probe.table} VALUES (1)".encode()  # noqa: S608 - our own name
    with ExitStack() as stack:
        for node in theirs.nodes[1:]:
            injection.begin("pause", theirs, node)
            stack.callback(injection.end, "pause", theirs, node)
        writer = stack.enter_context(closing(psycopg.connect(theirs.leader_url, password=SECRET)))
        writer.pgconn.send_query(insert)
        waiting = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_until(lambda: sql(theirs, waiting), "a blocked commit")
        owner.paste(theirs, steps)


@on_postgres
def test_k_0_and_the_current_k_need_no_change_and_no_privilege(theirs, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", "-c work_mem=7MB")
    owners.admit(theirs, ["CREATE ON DATABASE postgres", "pg_monitor"], SECRET)
    loaded_at = sql(theirs, "SELECT pg_conf_load_time()")
    for url in (theirs.leader_url, theirs.leader_url.replace("quorumeter@", "guest@")):
        cluster = started(theirs, url, follows_load_url=True, planned_quorums=(0, 1))
        for k in (0, 1, 0):
            cluster.set_quorum(k)
            query = "SELECT current_setting('synchronous_commit'), current_setting('work_mem')"
            with psycopg.connect(cluster.load_url, password=SECRET) as session:
                level, work_mem = session.execute(query).fetchone()
            assert (level == "local", work_mem, cluster.quorum().k) == (k == 0, "7MB", k)
        cluster.stop()
    assert cluster.only_quorums() == (0, 1)
    assert sql(theirs, "SELECT pg_conf_load_time()") == loaded_at
    owners.dismiss(theirs, SECRET)
    monkeypatch.delenv("PGOPTIONS")


@on_postgres
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("work_mem", "77MB"),
        ("effective_cache_size", "1001kB"),
        ("lock_timeout", "1.5min"),
        ("log_file_mode", "0640"),
        ("random_page_cost", "1.23456789"),
        ("enable_sort", "No"),
        ("constraint_exclusion", "true"),
        ("log_statement", "DDL"),
        ("log_line_prefix", "%m "),
        ("wal_compression", "on"),
        ("log_directory", "./other//log"),
        ("DateStyle", "iso, european"),
        ("DateStyle", "SQL, US"),
        ("DateStyle", "german"),
        ("default_text_search_config", "french"),
    ],
)
def test_edit_is_pending_until_the_reload(theirs, name, value):
    ask = attach(theirs)._ask_leader
    for change in (f"SET {name} = '{value}'", f"RESET {name}"):
        sql(theirs, f"ALTER SYSTEM {change}")
        assert pending.pending_edits(ask) == [name]
        sql(theirs, "SELECT pg_reload_conf()")
        wait_until(lambda: not pending.pending_edits(ask), "the reload")


@on_postgres
def test_role_that_cannot_see_pending_edits_reloads_nothing_until_it_has_the_grants(
    theirs, monkeypatch
):
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    rights = [right for right in owners.RIGHTS["postgres"] if "file" not in right]
    owners.admit(theirs, rights, SECRET)
    url = theirs.leader_url.replace("quorumeter@", "guest@")
    sql(theirs, "ALTER SYSTEM SET work_mem = '77MB'")
    request = ClusterRequest(attach_url=url, quorums="2")
    with pytest.raises(UsageError, match="cannot check for pending edits") as refusal:
        resolve_cluster(request)
    cluster = started(theirs, url)
    with pytest.raises(UsageError, match="k cannot be changed"):
        cluster.set_quorum(2)
    cluster.stop()
    assert sql(theirs, "SHOW work_mem") != [("77MB",)]
    sql(theirs, re.search("`(GRANT .*?)`", str(refusal.value))[1])
    with pytest.raises(ClusterError, match="an edit of work_mem awaits a reload"):
        started(theirs, url, planned_quorums=(2,))
    sql(theirs, "ALTER SYSTEM RESET work_mem")
    owners.dismiss(theirs, SECRET)


@on_postgres
def test_cleanup_reloads_nothing_if_it_cannot_see_pending_edits(theirs):
    owners.admit(theirs, owners.RIGHTS["postgres"], SECRET)
    url = theirs.leader_url.replace("quorumeter@", "guest@")
    cluster = started(theirs, url)
    cluster.set_quorum(2)
    sql(theirs, "REVOKE SELECT ON pg_file_settings FROM guest")
    sql(theirs, "ALTER SYSTEM SET work_mem = '77MB'")
    with pytest.raises(CleanupError, match="cannot check for pending edits") as failure:
        cluster.stop()
    assert sql(theirs, "SHOW work_mem") != [("77MB",)]
    sql(theirs, "ALTER SYSTEM RESET work_mem")
    sql(theirs, re.search("`(GRANT .*?)`", str(failure.value))[1])
    started(theirs, url).stop()
    owners.dismiss(theirs, SECRET)


@on_postgres
@pytest.mark.parametrize(("name", "value"), [("work_mem", "77MB"), (NAMES, "follower2")])
def test_edit_during_a_run_is_neither_activated_nor_erased(theirs, name, value):
    cluster = started(theirs)
    cluster.set_quorum(2)
    sql(theirs, f"ALTER SYSTEM SET {name} = '{value}'")
    with pytest.raises(CleanupError, match=f"would also activate an edit of {name}") as failure:
        cluster.stop()
    assert sql(theirs, f"SHOW {name}") != [(value,)]
    owner.paste(theirs, owner.steps_after("manually, run", str(failure.value)))
    wait_until(lambda: sql(theirs, f"SHOW {name}") == [(value,)], "the owner's value")
    started(theirs).stop()
    assert sql(theirs, f"SHOW {name}") == [(value,)]
    sql(theirs, f"ALTER SYSTEM RESET {name}")
    theirs.set_quorum(1)


@on_postgres
def test_failed_cleanup_is_the_headline_and_the_exit_code(theirs, tmp_path):
    def close_at_the_drop(statement, forward, close):
        (close if statement[0] == "DROP TABLE IF" else forward)()

    with closing(Proxy()) as proxy:
        proxy.reset(close_at_the_drop)
        command = sweep(proxy.url_for(theirs.leader_url), tmp_path / "out", "--k", "1")
        done = Tool(tmp_path).run(*command, QUORUMETER_PASSWORD=SECRET)
    owner.paste(theirs, owner.steps_after("manually, run", done.stderr))
    assert done.returncode == 2
    assert done.stdout.lstrip().startswith("The cleanup failed")
    folder = run_folder(tmp_path / "out")
    assert "# The cleanup failed" in (folder / "report.md").read_text("utf-8")
    assert "DROP TABLE" in json.loads((folder / "summary.json").read_bytes())["cleanup_error"]
    suites = ET.parse(folder / "junit.xml").getroot()  # noqa: S314 - our own file
    assert "DROP TABLE" in suites.find(".//testcase[@name='restores the cluster']/failure").text
    assert suites.get("failures") == str(len(suites.findall(".//failure")))


@on_postgres
def test_table_that_a_drill_leaves_is_its_headline_until_it_is_removed(theirs, tmp_path):
    def close_at_the_last_drop(statement, forward, close):
        (close if statement[0] == "DROP TABLE IF" and statement[1] > 1 else forward)()

    tool, out = Tool(tmp_path), tmp_path / "out"
    with closing(Proxy()) as proxy:
        proxy.reset(close_at_the_last_drop)
        url = proxy.url_for(theirs.leader_url)
        options = ("--yes", "--duration=1", "--expect=no-failover", "--out", out, "--json")
        done = tool.run("drill", url, *options, QUORUMETER_PASSWORD=SECRET)
        report = run_folder(out) / "report.md"
        assert "# The cleanup failed" in report.read_text("utf-8")
        assert (done.returncode, "cleanup_error" in json.loads(done.stdout)) == (2, True)
        proxy.reset()
        done = tool.run("drill", "--resume", run_folder(out), QUORUMETER_PASSWORD=SECRET)
    assert done.returncode == 0, done.stderr
    assert "cleanup failed" not in report.read_text("utf-8")


@on_postgres
def test_sweep_without_follower_urls_can_be_resumed(theirs, tmp_path):
    tool, out = Tool(tmp_path), tmp_path / "out"
    command = tool.command(*sweep(theirs.leader_url, out, "--k", "0,1", "--duration", "2"))
    with subprocess.Popen(command, env=tool.environment | owner.passwords(theirs)) as run:
        wait_rows(out, 1)
        run.terminate()
    resume = "sweep", "--resume", run_folder(out)
    assert "Pass --yes" in tool.run(*resume, QUORUMETER_PASSWORD=SECRET).stderr
    done = tool.run(*resume, "--yes", QUORUMETER_PASSWORD=SECRET)
    assert sorted(row["k"] for row in rows_of(out)) == [0, 1], done.stderr


@on_postgres
@pytest.mark.parametrize("command", ["status", "parity"])
def test_blocked_commits_are_a_problem(theirs, tmp_path, command):
    theirs.apply_quorum("ANY 1 (absent)")
    done = Tool(tmp_path).run(command, "--attach", theirs.leader_url, QUORUMETER_PASSWORD=SECRET)
    theirs.set_quorum(1)
    assert done.returncode == 2
    assert "has k=1, but 0 standbys that can acknowledge" in done.stderr


@on_postgres
@pytest.mark.parametrize("command", ["status", "parity"])
def test_listed_standby_that_is_down_is_a_problem_unless_it_is_the_primary(
    theirs, tmp_path, command
):
    def inspect():
        arguments = command, "--attach", theirs.leader_url
        return Tool(tmp_path).run(*arguments, QUORUMETER_PASSWORD=SECRET)

    theirs.apply_quorum("ANY 1 (follower1, follower2, db3)")
    try:
        done = inspect()
        assert (done.returncode, "db3" in done.stderr) == (2, True)
        theirs._set("SET primary_conninfo = 'application_name=db3'")
        wait_until(lambda: inspect().returncode == 0, "the primary has reloaded")
    finally:
        theirs._set("RESET primary_conninfo")
        theirs.set_quorum(1)


@pytest.mark.engines("mariadb")
def test_parity_that_compares_no_replica_is_inconclusive(theirs, tmp_path):
    done = Tool(tmp_path).run("parity", "--attach", theirs.leader_url, QUORUMETER_PASSWORD=SECRET)
    assert done.returncode == 2
    assert "follower1 and follower2 could not be compared" in done.stderr


@pytest.mark.engines("postgres", "mariadb")
def test_k_of_a_killed_run_is_reported_although_its_record_was_dropped(theirs):
    kill_at(theirs, 0)
    attach(theirs).remove_place()
    assert "record is gone" in attach(theirs).leftover().text
    with pytest.raises(ClusterError, match="record is gone") as refusal:
        started(theirs)
    owner.paste(theirs, owner.steps_after("original, run", str(refusal.value)))
    wait_until(lambda: attach(theirs).leftover() is None, "the reload")


@on_postgres
def test_confirmation_after_a_kill_starts_from_the_owners_value(theirs):
    kill_at(theirs, 2)
    warning = attach(theirs, follows_load_url=True, planned_quorums=(0, 2)).warning()
    assert f"restores {NAMES} = 'ANY 1" in warning
    started(theirs).stop()


@on_postgres
def test_sessions_that_do_not_even_flush_stay_so(theirs):
    url = f"{theirs.leader_url}?options=-c%20synchronous_commit%3Doff"
    cluster = started(theirs, url, follows_load_url=True)
    cluster.set_quorum(0)
    cluster.stop()
    assert cluster.load_url == url


@pytest.mark.engines("postgres", "kv")
def test_suggested_repair_keeps_what_the_owner_has_set_since(theirs):
    kill_at(theirs, 2)
    theirs.set_quorum(0)
    owner.paste(theirs, owner.steps_after("manually, run", attach(theirs).leftover().text))
    assert (attach(theirs).quorum().k, attach(theirs).leftover()) == (0, None)
    theirs.set_quorum(1)


@on_postgres
def test_copy_that_is_made_during_a_run_is_named(theirs):
    told = []
    cluster = started(theirs, say=told.append)
    cluster.set_quorum(2)
    copy = {"replication": "true", "application_name": "third", "password": SECRET}
    with closing(psycopg.connect(theirs.leader_url, **copy)):
        cluster.stop()
    assert "New since the run began: third." in told[-1]
    wait_until(lambda: len(attach(theirs).receivers()) == 2, "its end")


@on_postgres
def test_named_standby_with_a_value_of_a_run_is_reported(theirs):
    url = theirs.nodes[1].url
    cluster = attach(theirs, follower_urls=(url,))
    for value, is_reported in (("ANY 2 (a, quorumeter)", True), ("", False)):
        theirs._ask(url, f"ALTER SYSTEM SET {NAMES} = '{value}'")
        theirs._ask(url, "SELECT pg_reload_conf()")
        wait_until(lambda wanted=is_reported: bool(cluster.leftover()) == wanted, "the report")


@pytest.mark.parametrize("is_named", [True, False])
def test_standby_that_was_promoted_beside_the_primary_is_reported(
    is_named, require_server, tmp_path
):
    require_server("postgres")
    with owner.owned_cluster("postgres", tmp_path) as theirs:
        url, standby, said = theirs.leader_url, next(iter(theirs.follower_urls)), []
        if is_named:
            url = url.replace("/postgres", f",{standby.partition('@')[2]}")
        cluster = started(theirs, url, say=said.append)
        wait_until(lambda: theirs.has_table(standby), "the standby's copy")
        theirs._ask(standby, "SELECT pg_promote()")
        wait_until(lambda: cluster.quorum().followers == 1, "the end of its replication")
        if is_named:
            with pytest.raises(CleanupError, match="was promoted during the run"):
                cluster.stop()
        else:
            cluster.stop()
            assert "If it has been promoted, it may keep the schema" in said[-1]
