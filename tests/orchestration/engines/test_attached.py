"""Existing deployments are used, and then restored to their previous state."""

import itertools
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
import traceback
import uuid
from contextlib import closing, contextmanager, suppress
from urllib.parse import urlsplit

import pytest

from orchestration import shell
from orchestration.cli.main import run
from orchestration.config.cluster import ClusterRequest
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.faults import injection
from orchestration.engines.base.local import LocalCluster
from orchestration.engines.etcd.cluster import OURS, EtcdServers
from orchestration.engines.interface import registry
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import compare_positions
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.mysql.mariadb import number_of
from orchestration.engines.mysql.mysql import count_of
from orchestration.engines.postgres.local import PostgresCluster
from orchestration.engines.postgres.syntax import literal, quorum_of
from orchestration.engines.valkey import VALKEY
from orchestration.engines.valkey.client import ask
from orchestration.errors import ClusterError, RefusedError, UsageError
from orchestration.latency.measuring.benchmark import resolve
from orchestration.load.contract.workload import PREFIX
from orchestration.load.drivers import mariadb
from orchestration.load.drivers.base import Delete, DriverError, Read, Write, client_of
from orchestration.runner.clusters import resolve_cluster
from orchestration.system.network import free_ports
from orchestration.text import plural
from orchestration.workload.replicas import compare_after
from tests.cluster.nodes import wait_until
from tests.cluster.tool import Tool
from tests.orchestration.clusters import cluster_of, described
from tests.orchestration.engines.owners import GUEST, RIGHTS, admit, dismiss, move_in, seen, token
from tests.orchestration.requests import sweep_request

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

SECRET = "their-own-secret"
FOLLOWERS = 2
# Starts to use the deployment, and is killed in the midst of it.
KILLED = """
import os, sys
from tests.orchestration.clusters import cluster_of
engine, url, secret = sys.argv[1:]
cluster = cluster_of(engine, url=url, secret=secret)
cluster.start()
cluster.set_quorum(1)
os.kill(os.getpid(), 9)
"""


@pytest.fixture(autouse=True)
def _own_state(tmp_path, monkeypatch):
    """Notes of what was changed do not go where the user's are."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


@pytest.fixture(
    scope="module",
    params=[
        name
        for name, engine in registry.ENGINES.items()
        if "attached" in engine.places and engine.program.name
    ],
)
def theirs(request, tmp_path_factory, require_server):
    """A deployment of which only URL and password are known. Tests must restore its k."""
    require_server(request.param)
    engine, folder = registry.find(request.param), tmp_path_factory.mktemp(request.param)
    options = {
        "followers": FOLLOWERS,
        "log_dir": folder / "nodes",
        "data_dir": folder / "data",
        "ack": next(iter(engine.acks)),
        "secret": SECRET,
    }
    cluster = cluster_of(engine.name, **options)
    if isinstance(cluster, PostgresCluster):  # with which a reader of rows has something to read
        command = cluster._command
        cluster._command = lambda *of: [*command(*of), "-c", "wal_level=logical"]
    try:
        cluster.start()
        move_in(cluster)
        yield cluster
    finally:
        cluster.stop()


def attached(theirs, url="", **more):
    """The deployment, as `--attach` finds it; its followers are named unless that is changed."""
    assert isinstance(theirs, LocalCluster)
    name = theirs.engine.name
    options = dict(
        url=url or theirs.leader_url,
        secret=SECRET if registry.find(name).has_password else "",
        **{"follower_urls": tuple(theirs.follower_urls), **more},
    )
    cluster = cluster_of(name, **options)
    assert isinstance(cluster, AttachedCluster)
    return cluster


def settings_of(cluster):
    """Return the state that must be the same before and after."""
    return dict(cluster.setting()), cluster.has_place()


SET_QUORUM = """
import os, sys
from tests.orchestration.clusters import cluster_of
cluster = cluster_of(sys.argv[1], url=sys.argv[2], secret=sys.argv[3])
k = int(os.environ["QUORUMETER_K"])
cluster.apply_quorum(("", "ANY 1 (follower1, follower2)")[k] if sys.argv[1] == "postgres" else k)
open(sys.argv[4], "a").write(os.environ["QUORUMETER_K"])
"""


def test_users_command_sets_k_only_where_it_is_a_server_setting(theirs, tmp_path, monkeypatch):
    name, url, calls = theirs.engine.name, theirs.leader_url, tmp_path / "calls"
    if theirs.engine.has_password:
        monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    command = shell.join([sys.executable, "-c", SET_QUORUM, name, url, SECRET, calls])
    request = ClusterRequest(engine=name, attach_url=url, quorum_command=command)
    if name not in {"postgres", "mariadb", "mysql"}:
        with pytest.raises(UsageError, match="--set-quorum"):
            resolve_cluster(request)
        return
    with open_cluster(resolve_cluster(request).spec, ClusterContext(secret=SECRET)) as cluster:
        for k in (1, 0, 0):
            cluster.set_quorum(k)
            assert cluster.revealed().quorum == k
    assert calls.read_text("utf-8") == "01"
    assert theirs.engine.manual.too_few in cluster.warning()
    assert cluster.revealed().quorum == 1
    theirs.set_quorum(1)  # the command has rewritten PostgreSQL's list of names


def test_deployment_is_left_as_it_was_found(theirs):
    """The written data is removed, and k is what the owner had set."""
    cluster = attached(theirs)
    before = settings_of(cluster)
    assert cluster.quorum().followers == FOLLOWERS
    assert cluster.ack() == theirs.spec.ack
    assert (
        f"{plural(theirs.engine.follower_noun).capitalize()} that count toward k: "
        in cluster.warning()
    )
    assert cluster.leader_url in cluster.warning()
    cluster.start()
    try:
        cluster.set_quorum(cluster.quorum().k if cluster.quorum().is_fixed else 1)
        assert [replica.status for replica in cluster.compare().replicas] == ["match"] * FOLLOWERS
    finally:
        cluster.stop()
    assert settings_of(attached(theirs)) == before
    assert not before[1]


def kill(cluster):
    """Have a process use the deployment, and end in the midst of it."""
    command = [cluster.engine.name, cluster.location.url, cluster.secret]
    killed = subprocess.run([sys.executable, "-c", KILLED, *command], check=False)
    assert killed.returncode == -9


def write_key(cluster):
    """Write what a load does, where the place is nothing but keys."""
    if isinstance(cluster, EtcdServers):
        cluster._ask(cluster.leader_url, "/v3/kv/put", {"key": OURS["key"], "value": ""})
    elif not cluster.has_place():
        ask(cluster.leader_url, "SET", PREFIX, "1")


def test_what_a_killed_run_has_left_is_removed_by_the_next(theirs):
    """It had noted all changes before it made them; the owner's data are the same to the byte."""
    cluster = attached(theirs)
    before = seen(theirs)
    kill(cluster)
    write_key(cluster)
    assert seen(theirs) != before
    cluster.start()
    cluster.stop()
    assert seen(theirs) == before


def test_place_that_is_somebodys_is_not_touched(theirs):
    """Only what a run of ours has left is removed; to ask whether all is well changes nothing."""
    cluster = attached(theirs)
    cluster.make_place()
    write_key(cluster)
    if theirs.engine.name in {"mariadb", "mysql", "postgres"}:
        theirs._ask(theirs.leader_url, "INSERT INTO quorumeter.kv VALUES ('theirs', '1')")
    if theirs.engine.name == "mongodb":
        row = {"insert": "kv", "documents": [{"_id": "theirs", "value": "1"}]}
        theirs._ask(theirs.leader_url, row, "quorumeter")
    before = cluster.contents(cluster.leader_url)
    assert before
    try:
        cluster.warning()
        assert cluster.contents(cluster.leader_url) == before
        with pytest.raises(ClusterError, match=r"already contains .* no record of an earlier run"):
            cluster.start()
        cluster.stop()
        assert cluster.contents(cluster.leader_url) == before
    finally:
        cluster.remove_place()


def as_guest(theirs):
    """The deployment, as a user finds it who has few rights."""
    engine, url = theirs.engine, urlsplit(theirs.leader_url)
    secret, user = SECRET, f"{GUEST}@"
    if engine.name == "etcd":
        secret, user = token(theirs, GUEST, SECRET), ""
    at = url._replace(netloc=f"{user}{url.hostname}:{url.port}").geturl()
    return cluster_of(engine.name, url=at, secret=secret)


def use_as_guest(theirs, rights, further=""):
    """Act like a sweep as a user with these privileges, and return the quorum that it finds."""
    admit(theirs, rights, SECRET)
    try:
        if further:
            theirs._ask(theirs.leader_url, further)
        cluster = as_guest(theirs)
        quorum = cluster.quorum()
        assert cluster.warning()
        try:
            cluster.start()
            cluster.set_quorum(quorum.k)
        finally:
            cluster.stop()
        return quorum
    finally:
        dismiss(theirs, SECRET)


def test_without_a_right_nothing_of_the_owners_changes(theirs):
    """The deployment is measured as it is, or refused; with all rights of the list it works."""
    before, rights = seen(theirs), RIGHTS[theirs.engine.name]
    usual = attached(theirs).quorum()
    assert use_as_guest(theirs, rights) == usual
    assert seen(theirs) == before
    for missing, is_measured in rights.items():
        if is_measured:
            quorum = use_as_guest(theirs, rights.keys() - {missing})
            assert quorum == usual._replace(is_fixed=True), missing
        else:
            with pytest.raises(ClusterError) as refused:
                use_as_guest(theirs, rights.keys() - {missing})
            for advice in re.findall("GRANT .* TO (?:guest|`guest`@`%`)", str(refused.value)):
                assert use_as_guest(theirs, rights.keys() - {missing}, advice) == usual
        assert seen(theirs) == before, missing


def test_a_follower_is_refused_before_anything_is_written(theirs):
    """A write to a writable follower would break its replication permanently."""

    def is_idle():
        leader, followers = theirs.positions()
        return {standby.position for standby in followers} == {leader}

    if theirs.engine.name in {"mariadb", "mysql"}:
        wait_until(is_idle, "they have what earlier tests wrote")
    before, positions = seen(theirs), theirs.positions()
    for url in theirs.follower_urls:
        with pytest.raises(ClusterError, match=r"Use the URL of (its|the) (primary|source|leader)"):
            attached(theirs, url).start()
    assert seen(theirs) == before
    if theirs.engine.name in {"mariadb", "mysql"}:  # other engines resume writes on their own
        assert theirs.positions() == positions


@pytest.mark.engines("valkey", "redis", "etcd")  # other engines do not report how much they hold
def test_load_that_does_not_fit_is_refused(theirs):
    """Else it would cost the owner's keys, or all writes of the cluster."""
    if theirs.engine.name != "etcd":
        ask(theirs.leader_url, "CONFIG", "SET", "maxmemory", "1gb")
    with pytest.raises(ClusterError, match="Reduce the load"):
        attached(theirs, planned_bytes=2**32).warning()


@pytest.mark.engines("postgres")  # MariaDB commits alone after a while, clients of others say k
def test_frozen_followers_do_not_hold_up_the_beginning_and_the_end(theirs):
    """Our own statements wait for no quorum, though the owner's commits do."""
    followers = [node for node in theirs.nodes if node.url != theirs.leader_url]
    before = seen(theirs)
    try:
        for node in followers:
            injection.begin("pause", theirs, node)
        cluster, began_s = attached(theirs), time.monotonic()
        cluster.start()
        cluster.stop()
        assert time.monotonic() - began_s < 20
    finally:
        for node in followers:
            injection.end("pause", theirs, node)
    assert seen(theirs) == before


@pytest.mark.engines("postgres")
@pytest.mark.parametrize("program", ["pg_receivewal", "pg_recvlogical"])
def test_readers_of_the_log_are_no_standbys(theirs, tmp_path, program):
    """They may acknowledge minutes later, and the owner's commits would wait for that."""
    url = urlsplit(theirs.leader_url)
    tmp_path.chmod(0o777)
    slot = "SELECT pg_create_physical_replication_slot('reader')"
    options = ["--directory", tmp_path]
    if program == "pg_recvlogical":
        slot = "SELECT pg_create_logical_replication_slot('reader', 'test_decoding')"
        options = ["--dbname=template1", "--start", "--file=/dev/null"]
    elsewhere = url._replace(path="/template1").geturl()
    theirs._ask(elsewhere, slot)
    theirs._forget(elsewhere)
    login = [f"--host={url.hostname}", f"--port={url.port}", f"--username={url.username}"]
    command = [theirs._program(program), *login, "--slot=reader", "--no-password", *options]
    with subprocess.Popen(command, env=os.environ | {"PGPASSWORD": SECRET}) as reader:
        try:
            query = "SELECT count(*) FROM pg_stat_replication"
            wait_until(lambda: theirs._ask(theirs.leader_url, query)[0][0] > FOLLOWERS, "reads")
            cluster = attached(theirs, follower_urls=())
            cluster.start()
            try:
                assert cluster.quorum().followers == FOLLOWERS
                cluster.set_quorum(FOLLOWERS)
                theirs._ask(theirs.leader_url, "INSERT INTO own VALUES (10)")
                assert len(cluster.compare().replicas) == FOLLOWERS
            finally:
                cluster.stop()
        finally:
            reader.kill()
    query = "SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'reader'"
    wait_until(lambda: theirs._ask(theirs.leader_url, query) == [(None,)], "the slot is free")
    theirs._ask(theirs.leader_url, "SELECT pg_drop_replication_slot('reader')")


@pytest.mark.engines("postgres")
def test_owners_change_after_a_kill_stays(theirs):
    """The journal entry is older than the owner's change."""
    before, cluster = seen(theirs), attached(theirs)
    kill(cluster)
    theirs._set("SET synchronous_standby_names = 'FIRST 1 (follower2)'")
    cluster.start()
    cluster.stop()
    (standby_names,) = theirs._ask(theirs.leader_url, "SHOW synchronous_standby_names")[0]
    assert standby_names == "FIRST 1 (follower2)"
    theirs.set_quorum(1)
    assert seen(theirs) == before


@pytest.mark.engines("postgres")
def test_change_that_was_written_but_not_loaded_is_undone(theirs, monkeypatch):
    """Otherwise the owner's next reload would turn synchronous replication off."""
    in_files = "SELECT setting FROM pg_file_settings WHERE name = 'synchronous_standby_names'"
    before, cluster = theirs._ask(theirs.leader_url, in_files), attached(theirs)
    ask_server = cluster._ask

    def fail_to_reload(url, query, *values):
        if query == "SELECT pg_reload_conf()":
            raise ClusterError("connection lost")
        return ask_server(url, query, *values)

    cluster.start()
    try:
        with monkeypatch.context() as patch:
            patch.setattr(cluster, "_ask", fail_to_reload)
            with pytest.raises(ClusterError, match="connection lost"):
                cluster.set_quorum(0)
        assert theirs._ask(theirs.leader_url, in_files) != before
    finally:
        cluster.stop()
    assert theirs._ask(theirs.leader_url, in_files) == before


@pytest.mark.engines("postgres")
def test_standby_that_has_only_received_a_write_is_behind(theirs, monkeypatch):
    monkeypatch.setattr("orchestration.engines.base.attached.SETTLE_TIMEOUT_S", 0.0)
    cluster, late = attached(theirs, follower_urls=()), theirs.nodes[1]
    cluster.start()
    try:
        theirs._ask(late.url, "SELECT pg_wal_replay_pause()")
        # Both standbys flush this commit before it returns.
        cluster.set_quorum(FOLLOWERS)
        theirs._ask(theirs.leader_url, "INSERT INTO quorumeter.kv VALUES ('key', 'value')")
        states = {replica.url: replica.state for replica in cluster.compare().replicas}
        assert states[late.node_id] == "behind"
    finally:
        theirs._ask(late.url, "SELECT pg_wal_replay_resume()")
        cluster.stop()
    wait_until(lambda: len(attached(theirs).counted()) == FOLLOWERS, "it has caught up")


@pytest.mark.engines("postgres")
@pytest.mark.parametrize("is_local", [True, False])
def test_standby_is_not_behind_by_an_incomplete_record(theirs, is_local):
    """Until the next commit, the primary sends only the full pages of its log."""
    cluster = theirs if is_local else attached(theirs, follower_urls=())
    cross_page = """
    SELECT pg_logical_emit_message(false, 'test', repeat('x', 8192))
    WHERE pg_current_wal_insert_lsn() = pg_current_wal_flush_lsn()
    """
    replayed = "SELECT (pg_last_wal_replay_lsn() - '0/0')::bigint"

    def is_current_within_record():
        theirs._ask(theirs.leader_url, cross_page)
        leader, followers = cluster.positions()
        is_within_record = theirs._ask(theirs.nodes[1].url, replayed)[0][0] < leader
        return is_within_record and [position for _, position in followers] == [leader] * FOLLOWERS

    try:
        wait_until(is_current_within_record, "the standbys count as current", 60)
        assert compare_positions(cluster).status == "match"
    finally:
        if not is_local:
            cluster.stop()


@pytest.mark.engines("mariadb", "mysql")
def test_existing_replica_whose_applier_has_stopped_is_no_match(theirs):
    """The primary is idle, so the replica lacks nothing yet."""
    cluster, url = attached(theirs), theirs.nodes[1].url
    cluster.start()
    try:
        assert cluster.compare().status == "match"
        theirs._ask(url, "STOP REPLICA SQL_THREAD")
        assert [replica.state for replica in cluster.compare().replicas] == ["behind", "match"]
    finally:
        theirs._ask(url, "START REPLICA")
        cluster.stop()


@pytest.mark.engines("postgres")
def test_replica_that_lags_is_not_a_mismatch(theirs, monkeypatch):
    """It will catch up."""
    monkeypatch.setattr("orchestration.engines.interface.replica_check.SETTLE_TIMEOUT_S", 0.1)
    cluster = attached(theirs)
    cluster.start()
    late = next(iter(cluster.follower_urls))
    try:
        assert cluster.compare().status == "match"
        theirs._ask(late, "SELECT pg_wal_replay_pause()")
        theirs._ask(theirs.leader_url, "INSERT INTO quorumeter.kv VALUES ('key', 'value')")
        assert sorted(replica.status for replica in cluster.compare().replicas) == [
            "error",
            "match",
        ]
    finally:
        theirs._ask(late, "SELECT pg_wal_replay_resume()")
        cluster.stop()


@pytest.mark.engines("postgres")
def test_commits_that_wait_for_nobody_are_k_0(theirs):
    """This holds regardless of the server's setting."""
    theirs._ask(theirs.leader_url, "ALTER ROLE quorumeter SET synchronous_commit = local")
    try:
        cluster = attached(theirs)
        assert cluster.quorum() == (0, FOLLOWERS, True)
        assert "synchronous_commit is off or local" in cluster.warning()
    finally:
        theirs._ask(theirs.leader_url, "ALTER ROLE quorumeter RESET synchronous_commit")


@pytest.mark.parametrize(("domain", "number"), [(0, 42), (1, 7), (2, 0)])
def test_transactions_are_counted_in_the_domain_that_is_written_to(domain, number):
    """Other engines resume writes on their own."""
    assert number_of("0-1-42,1-1-7", domain) == number


@pytest.mark.parametrize(
    ("gtids", "count"),
    [("", 0), ("3e11-47:5", 1), ("3e11-47:1-4:7,\n24da-16:1-2", 7), ("3e11-47:1-2:tag_1:1-3", 5)],
)
def test_transactions_of_all_sources_are_counted(gtids, count):
    assert count_of(gtids) == count


@pytest.mark.engines("mariadb", "mysql")
def test_url_of_mysql_is_the_engine_that_answers(theirs, monkeypatch):
    """With as many k as it has."""
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    scenario = resolve(sweep_request(attach_url=theirs.leader_url), fresh_seed=1)
    largest = {"mariadb": 1, "mysql": FOLLOWERS}[theirs.engine.name]
    assert (scenario.cluster.engine, scenario.quorums[-1]) == (theirs.engine.name, largest)


@pytest.mark.engines("mysql")
def test_count_and_switch_are_both_restored(theirs):
    before, cluster = seen(theirs), attached(theirs)
    assert "replica_count = '1' and rpl_semi_sync_source_enabled = '1'" in cluster.warning()
    cluster.start()
    try:
        for k in (2, 0):
            cluster.set_quorum(k)
            assert cluster.quorum().k == k
    finally:
        cluster.stop()
    assert seen(theirs) == before


@pytest.mark.engines("mongodb")
def test_majority_in_the_url_is_one_k(theirs):
    cluster = attached(theirs, theirs.leader_url.replace("journal=false", "w=majority"))
    assert (cluster.ack(), cluster.quorum()) == ("majority", (1, FOLLOWERS, True))


@pytest.mark.engines("mongodb")
def test_positions_have_the_unit_that_is_shown(theirs):
    assert attached(theirs).positions().leader == pytest.approx(time.time() * 1_000, rel=0.01)
    assert theirs.engine.lag_unit == "millisecond"


@pytest.mark.engines("mariadb")
def test_replica_that_does_not_acknowledge_is_not_a_follower(theirs):
    """A reporting replica, for example; it is not waited for at the start or at the end."""
    before, url = seen(theirs), next(iter(theirs.follower_urls))

    def acknowledge(is_on):
        for statement in (
            "STOP SLAVE",
            f"SET GLOBAL rpl_semi_sync_slave_enabled = {is_on}",
            "START SLAVE",
        ):
            theirs._ask(url, statement)
        expected = FOLLOWERS - 1 + is_on
        wait_until(lambda: attached(theirs).quorum().followers == expected, "it is noticed", 20)

    acknowledge(0)
    try:
        cluster = attached(theirs)
        cluster.start()
        cluster.set_quorum(1)
        cluster.stop()
    finally:
        acknowledge(1)
    assert seen(theirs) == before


@pytest.mark.engines("etcd")
def test_member_that_has_not_started_has_no_position(theirs, monkeypatch):
    cluster = attached(theirs)
    joining = {"ID": "1", "peerURLs": ["http://127.0.0.1:9"]}  # as after `etcdctl member add`
    members = [*cluster._members(), joining]
    monkeypatch.setattr(cluster, "_members", lambda: members)
    assert tuple(cluster.positions().followers[-1])[:2] == ("http://127.0.0.1:9", None)


@pytest.mark.engines("etcd")
def test_members_are_reached_at_the_urls_of_follower(theirs, monkeypatch):
    """As through a tunnel. A member that is not named keeps the URL that it advertises."""
    named, unnamed = theirs.follower_urls
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nowhere = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert attached(theirs, follower_urls=(nowhere,)).compare().status == "error"
        cluster = attached(theirs, follower_urls=(named,))
        members = [
            member | {"clientURLs": [nowhere]} if named in member["clientURLs"] else member
            for member in cluster._members()
        ]
        monkeypatch.setattr(cluster, "_members", lambda: members)
        statuses = {replica.url: replica.status for replica in cluster.compare().replicas}
        assert statuses == {named: "match", unnamed: "match"}
        assert None not in [follower.position for follower in cluster.positions().followers]


@pytest.mark.engines("etcd")
@pytest.mark.parametrize("secret", [f"{SECRET} ", f"{SECRET}\r", f"{SECRET}é"])
def test_token_that_is_no_header_value_is_not_printed(theirs, secret):
    with pytest.raises(ClusterError, match="not an etcd token") as refused:
        cluster_of("etcd", url=theirs.leader_url, secret=secret).quorum()
    assert SECRET not in "".join(traceback.format_exception(refused.value))


@pytest.mark.engines("postgres")
def test_database_without_an_encoding_can_be_used(theirs):
    """initdb chooses SQL_ASCII under the locale C."""
    theirs._ask(theirs.leader_url, "CREATE DATABASE raw TEMPLATE template0 ENCODING 'SQL_ASCII'")
    cluster = attached(theirs, theirs.leader_url.replace("/postgres", "/raw"), follower_urls=())
    try:
        assert cluster.leftover() is None
        cluster.start()
        cluster.set_quorum(FOLLOWERS)
    finally:
        cluster.stop()
        theirs._ask(theirs.leader_url, "DROP DATABASE raw WITH (FORCE)")


@pytest.mark.engines("postgres")
def test_status_requires_no_right_to_write(theirs):
    admit(theirs, ["pg_monitor"], SECRET)
    cluster = as_guest(theirs)
    try:
        assert cluster.status().leader_url
    finally:
        cluster.stop()
        dismiss(theirs, SECRET)


@pytest.mark.engines("mariadb", "mysql")
def test_administrators_load_is_rejected_once_the_server_is_read_only(theirs):
    def sql(statement):
        return theirs._ask(theirs.leader_url, statement)

    def events_logged_by(action):
        file, position, *_ = theirs._show(url, "BINARY LOG STATUS", "MASTER STATUS").values()
        action()
        return [event[2] for event in sql(f"SHOW BINLOG EVENTS IN '{file}' FROM {position}")]

    url, cluster = theirs.leader_url, attached(theirs)
    driver = mariadb.MariadbDriver(url, SECRET)
    try:
        cluster.start()
        plain = events_logged_by(lambda: sql(mariadb.UPSERT % ("'a'", "'1'")))
        assert events_logged_by(lambda: driver.ask(Write("b", "100%"))) == plain
        driver.ask(Delete("a"))
        sql("SET GLOBAL read_only = ON")
        for operation in (Write("b", "2"), Write("c", "3"), Delete("b")):
            with pytest.raises(DriverError) as failure:
                driver.ask(operation)
            assert (failure.value.code, failure.value.definite) == ("mysql_1290", True)
        assert driver.ask(Read("b")) == "100%"
        assert theirs.contents(url) == {"b": "100%"}
        assert "read-only" not in " ".join(cluster.caveats())
    finally:
        driver.close()
        sql("SET GLOBAL read_only = OFF")
        cluster.stop()


@pytest.mark.engines("mariadb")
def test_only_an_administrators_load_on_an_existing_cluster_pays_for_that_check(theirs):
    def is_checked(url):
        with closing(mariadb.MariadbDriver(url, SECRET)) as driver:
            before = theirs._status("Com_compound_sql")
            driver.ask(Write("a", "1"))
            return theirs._status("Com_compound_sql") != before

    url, cluster = theirs.leader_url, attached(theirs)
    admit(theirs, RIGHTS["mariadb"], SECRET)
    try:
        cluster.start()
        assert is_checked(url)
        assert not is_checked(url.replace("quorumeter@", f"{GUEST}@"))
        cluster.stop()
        theirs.is_ready()  # creates the table of a local cluster
        assert not is_checked(url)
    finally:
        theirs._ask(url, "DROP DATABASE IF EXISTS quorumeter")
        dismiss(theirs, SECRET)


@pytest.mark.engines("mysql")
def test_administrator_is_warned_if_the_log_has_statements(theirs):
    theirs._ask(theirs.leader_url, "SET GLOBAL binlog_format = STATEMENT")
    cluster = attached(theirs)
    try:
        assert "can write to a read-only server" in cluster.warning()
    finally:
        cluster.stop()
        theirs._ask(theirs.leader_url, "SET GLOBAL binlog_format = ROW")


@pytest.mark.engines("mariadb", "mysql")
def test_status_reports_a_fallback_to_asynchronous_replication(theirs, monkeypatch, capsys):
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    status = ["status", "--attach", theirs.leader_url]

    def sql(statement):
        return theirs._ask(theirs.leader_url, statement)

    ((name, timeout_ms),) = sql(
        "SHOW GLOBAL VARIABLES WHERE Variable_name RLIKE 'semi_sync_(master|source)_timeout'"
    )
    replicas = theirs.nodes[1:]
    theirs.set_quorum(1)
    try:
        assert run(status) == 0
        sql(f"SET GLOBAL {name} = 1")
        for replica in replicas:
            injection.begin("pause", theirs, replica)
        wait_until(
            lambda: sql("DROP DATABASE IF EXISTS none") or theirs._semi_sync()["status"] == "OFF",
            "a commit has timed out",
        )
        assert run(status) == 2
        assert "replication is asynchronous" in capsys.readouterr().err
        # Whether the counters blame the timeout depends on this machine's speed.
        evidence = "The timeout is too short."
        monkeypatch.setattr(
            "orchestration.engines.mysql.attached.short_timeout", lambda _: evidence
        )
        assert run(status) == 2
        problem = capsys.readouterr().err
        assert "replication is asynchronous" in problem
        assert f"{evidence} Raise the timeout" in problem
    finally:
        for replica in replicas:
            injection.end("pause", theirs, replica)
        sql(f"SET GLOBAL {name} = {timeout_ms}")
        theirs.set_quorum(0)
    assert run(status) == 0
    theirs.set_quorum(1)


@pytest.mark.engines("valkey")
def test_flush_is_claimed_only_if_the_replicas_make_it_too(theirs, monkeypatch):
    assert attached(theirs, f"{theirs.leader_url}?wait=aof").ack() == "waitaof"
    named, unnamed = attached(theirs), attached(theirs, follower_urls=())
    monkeypatch.setattr(type(named), "_syncs_each_write", lambda self, url: url == self.leader_url)
    assert (named.ack(), unnamed.ack()) == ("memory", "unknown")


@pytest.mark.engines("valkey")
def test_flush_is_unknown_if_the_server_hides_its_settings(theirs, monkeypatch):
    cluster = attached(theirs)
    monkeypatch.setattr(cluster, "_ask", lambda *words: [] if "CONFIG" in words else ask(*words))
    assert cluster.ack() == "unknown"


@pytest.mark.engines("valkey")
def test_primary_does_not_vouch_for_the_flush_of_a_replica(theirs, monkeypatch):
    cluster = attached(theirs, follower_urls=(theirs.leader_url, next(iter(theirs.follower_urls))))
    monkeypatch.setattr(cluster, "_syncs_each_write", lambda _url: True)
    assert cluster.ack() == "unknown"


@pytest.mark.engines("etcd")
@pytest.mark.parametrize("secret", ["", SECRET])
def test_missing_token_error_says_where_to_get_one(theirs, secret):
    admit(theirs, RIGHTS["etcd"], SECRET)
    options = {"url": theirs.leader_url, "secret": secret}
    try:
        with pytest.raises(ClusterError, match="/v3/auth/authenticate"):
            cluster_of("etcd", **options).start()
    finally:
        dismiss(theirs, SECRET)


def test_etcd_without_its_gateway_gets_a_hint_how_to_open_it(tmp_path, require_server):
    """As one is that was started from a config file."""
    url, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    config = {
        "data-dir": str(tmp_path / "data"),
        "listen-client-urls": url,
        "advertise-client-urls": url,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}",
    }
    (tmp_path / "etcd.yml").write_text(json.dumps(config))
    command = [require_server("etcd"), "--config-file", tmp_path / "etcd.yml"]
    cluster = cluster_of("etcd", url=url)

    def is_told():
        with pytest.raises(ClusterError) as refused:
            cluster.quorum()
        return "enable-grpc-gateway: true" in str(refused.value)

    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            wait_until(is_told, "the message says what to set", 20)
        finally:
            server.kill()


@pytest.mark.engines("etcd")
def test_member_that_another_one_answers_for_is_not_compared(theirs, monkeypatch):
    """As where all advertise the address of a load balancer."""
    cluster = attached(theirs, follower_urls=())
    assert cluster.compare().status == "match"
    members = [member | {"clientURLs": [theirs.leader_url]} for member in cluster._members()]
    monkeypatch.setattr(cluster, "_members", lambda: members)
    assert [replica.status for replica in cluster.compare().replicas] == ["error"] * FOLLOWERS


def test_compared_with_no_replica_is_not_a_match(theirs):
    """MariaDB and MySQL do not report their replicas' positions."""
    status = attached(theirs, follower_urls=()).compare().status
    assert status == ("none" if theirs.engine.name in {"mariadb", "mysql"} else "match")


@pytest.mark.engines("postgres", "mariadb", "mongodb", "valkey", "etcd")
def test_leader_is_not_compared_with_itself(theirs):
    """A list of all nodes stays valid after a failover, so --follower may name the leader."""
    alias = theirs.leader_url.replace("127.0.0.1:", "127.0.0.1:0")

    def compared(*urls):
        cluster = attached(theirs, follower_urls=urls)
        cluster.start()
        try:
            return cluster.compare()
        finally:
            cluster.stop()

    for url in (theirs.leader_url, alias):
        assert len(compared(url).replicas) == (0 if theirs.engine.name == "mariadb" else FOLLOWERS)
    assert len(compared(alias, *theirs.follower_urls).replicas) == FOLLOWERS


@pytest.mark.engines("postgres", "mariadb", "mongodb", "valkey")
def test_follower_with_two_addresses_counts_once(theirs):
    url = next(iter(theirs.follower_urls))
    cluster = attached(theirs, follower_urls=(url, url.replace("127.0.0.1", "localhost")))
    cluster.start()
    try:
        assert [replica.status for replica in cluster.compare().replicas] == ["match"]
    finally:
        cluster.stop()


@pytest.mark.engines("postgres")
def test_standbys_are_compared_although_transactions_default_to_serializable(theirs, monkeypatch):
    cluster = attached(theirs)
    monkeypatch.setenv("PGOPTIONS", "-c default_transaction_isolation=serializable")
    cluster.start()
    try:
        assert cluster.compare().status == "match"
    finally:
        cluster.stop()


@pytest.mark.engines("postgres")
def test_fixed_k_is_never_taken_for_a_lower_one(theirs, monkeypatch):
    one, both = attached(theirs, replica_names=("follower1",)), attached(theirs)
    changer = attached(theirs)
    changer.start()
    try:
        changer.set_quorum(2)
        one.examine()
        monkeypatch.setattr(type(one), "why_fixed", lambda _: "Patroni manages it")
        both.examine()
        with pytest.raises(ClusterError, match=r"k=2.*--replica"):
            one.examine()
    finally:
        monkeypatch.setattr(type(one), "why_fixed", lambda _: "")
        changer.stop()


@pytest.mark.engines("postgres")
def test_primary_is_not_listed_as_a_standby_to_read_from(theirs):
    assert not attached(theirs, follower_urls=(theirs.leader_url,)).follower_urls


@pytest.mark.engines("postgres")
def test_standby_that_is_catching_up_cannot_acknowledge(theirs):
    """This one reports a position, and then reads none of the WAL that it lacks."""
    url, cluster = theirs.leader_url, attached(theirs, follower_urls=())
    ((start, position),) = theirs._ask(
        url, "SELECT lsn::text, (lsn - '0/0')::bigint FROM pg_current_wal_lsn() AS lsn"
    )
    options = {"password": SECRET, "replication": "true", "application_name": "late"}
    states = "SELECT state, sync_state FROM pg_stat_replication WHERE application_name = 'late'"
    with closing(pytest.importorskip("psycopg").connect(url, **options)) as late:
        late.pgconn.exec_(b"CREATE_REPLICATION_SLOT late TEMPORARY PHYSICAL RESERVE_WAL")
        theirs._ask(url, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 40000000))")
        late.pgconn.exec_(f"START_REPLICATION SLOT late {start}".encode())
        try:
            theirs.apply_quorum("ANY 1 (follower1, late)")
            late.pgconn.put_copy_data(b"r" + position.to_bytes(8) * 3 + bytes(9))
            late.pgconn.flush()
            wait_until(lambda: theirs._ask(url, states) == [("catchup", "potential")], "it counts")
            state = cluster.replication()
        finally:
            cluster.stop()
            theirs.set_quorum(1)
    wait_until(lambda: not theirs._ask(url, states), "it has disconnected")
    assert state.quorum_setting.names == ("follower1",)
    assert "If one more synchronous standby fails" in state.describe()[-1]


def test_leader_that_is_down_is_an_error_of_the_comparison(theirs, monkeypatch):
    """The trial before it is still written down."""
    cluster = attached(theirs, follower_urls=())

    def gone():
        raise ClusterError("it does not answer")

    monkeypatch.setattr(cluster, "positions", gone)
    comparison = cluster.compare()
    assert comparison.status == "error"
    assert "it does not answer" in comparison.replicas[0].detail


# --- what else uses the server --------------------------------------------------------------------


@pytest.mark.engines("postgres")
@pytest.mark.parametrize(
    ("create", "drop"),
    [
        ("CREATE PUBLICATION everything FOR ALL TABLES", "DROP PUBLICATION everything"),
        (
            "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')",
            "SELECT pg_drop_replication_slot('cdc')",
        ),
    ],
    ids=["publication", "slot"],
)
def test_logical_replication_of_all_tables_is_refused_and_the_remedy_works(theirs, create, drop):
    theirs._ask(theirs.leader_url, create)
    try:
        with pytest.raises(ClusterError, match="Use another database") as refused:
            attached(theirs).start()
        assert not attached(theirs).has_place()
        theirs._ask(theirs.leader_url, re.search(r"CREATE DATABASE \w+", str(refused.value))[0])
        url = urlsplit(theirs.leader_url)._replace(path="/quorumeter").geturl()
        elsewhere = attached(theirs, url, follower_urls=())
        elsewhere.start()
        elsewhere.stop()
    finally:
        theirs._ask(theirs.leader_url, drop)
        theirs._ask(theirs.leader_url, "DROP DATABASE IF EXISTS quorumeter WITH (FORCE)")


@contextmanager
def dumping(theirs):
    """A pg_dump that holds its locks until the block reads its output."""
    big = "CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 1000)"
    theirs._ask(theirs.leader_url, big)
    command = [theirs._program("pg_dump"), theirs.leader_url]
    with subprocess.Popen(command, env={"PGPASSWORD": SECRET}, stdout=subprocess.PIPE) as dump:
        try:
            dump.stdout.read(100_000)
            yield
        finally:
            dump.stdout.read()
    theirs._ask(theirs.leader_url, "DROP TABLE big")
    assert dump.returncode == 0


@pytest.mark.engines("postgres")
def test_running_backup_is_refused_and_one_that_starts_later_is_left_alone(theirs):
    before, cluster = seen(theirs), attached(theirs)
    with dumping(theirs), pytest.raises(ClusterError, match="a backup is running"):
        cluster.start()
    cluster.start()
    cluster.set_quorum(2)
    with dumping(theirs), pytest.raises(ClusterError, match="still in use by pg_dump"):
        cluster.stop()
    assert attached(theirs).quorum().k == 1
    later = attached(theirs)
    later.start()
    later.stop()
    assert seen(theirs) == before


@pytest.mark.engines("mariadb", "mysql")
def test_backup_lock_fails_the_start_and_nothing_is_created_afterwards(theirs):
    before, cluster = seen(theirs), attached(theirs)
    theirs._ask(theirs.leader_url, "FLUSH TABLES WITH READ LOCK")
    try:
        with pytest.raises(ClusterError, match="Lock wait timeout"):
            cluster.start()
    finally:
        theirs._ask(theirs.leader_url, "UNLOCK TABLES")
        cluster.stop()
    assert seen(theirs) == before


@contextmanager
def standby_setting(theirs, index, name, value):
    url = theirs.nodes[index].url
    ((old,),) = theirs._ask(url, f"SHOW {name}")
    try:
        theirs._ask(url, f"ALTER SYSTEM SET {name} = {literal(value.replace('{}', old, 1))}")
        theirs._ask(url, "SELECT pg_reload_conf()")
        yield
    finally:
        theirs._ask(url, f"ALTER SYSTEM SET {name} = '{old}'")
        theirs._ask(url, "SELECT pg_reload_conf()")


@pytest.mark.engines("postgres")
@pytest.mark.parametrize(
    ("name", "manager"),
    [("pgautofailover_standby_2", "pg_auto_failover"), ("stolon_5a1b", "stolon")],
)
def test_k_stays_if_another_program_manages_it(theirs, name, manager):
    with standby_setting(theirs, 2, "primary_conninfo", f"{{}} application_name={name}"):
        wait_until(lambda: name in attached(theirs).counted(), "the standby has its new name")
        assert "stays at k=1 because" in attached(theirs).warning()
        assert attached(theirs).revealed().manager == manager
    wait_until(lambda: attached(theirs).counted() == ["follower1", "follower2"], "it is back")


# --- names and refusals ---------------------------------------------------------------------------


@contextmanager
def standby_named(theirs, name):
    escaped = name.replace("\\", "\\\\").replace("'", "\\'")
    with standby_setting(theirs, 2, "primary_conninfo", f"{{}} application_name='{escaped}'"):
        expected = sorted([name, "follower1"])
        wait_until(lambda: sorted(attached(theirs).counted()) == expected, "it has its new name")
        yield
    wait_until(lambda: attached(theirs).counted() == ["follower1", "follower2"], "it is back")


@pytest.mark.engines("postgres")
@pytest.mark.parametrize(
    "name",
    [
        *('db"2', "db-2", "db2.example", "quorumeter_replica1", "o'clock", "a,b", "x) (y"),
        *("ANY", "2", "back\\slash\\", "100%s {k}", '""', " padded ", "'; SELECT 1; --", "n" * 63),
    ],
)
def test_standby_name_stays_text(theirs, name):
    """Also where the owner's setting has it, and backslashes in literals are escapes."""
    owners = f'FIRST 1 ("{name.replace(chr(34), 2 * chr(34))}", follower1)'
    url = f"{theirs.leader_url}?options=-c%20standard_conforming_strings%3Doff"
    try:
        with standby_named(theirs, name):
            theirs.apply_quorum(owners)
            before, cluster = seen(theirs), attached(theirs, url)
            try:
                cluster.start()
                cluster.set_quorum(2)
                states = {receiver.name: receiver.sync_state for receiver in cluster.receivers()}
                assert states == {name: "quorum", "follower1": "quorum"}
            finally:
                cluster.stop()
            assert seen(theirs) == before
    finally:
        theirs.set_quorum(1)


@pytest.mark.engines("postgres")
@pytest.mark.parametrize(
    ("name", "chosen"), [("FOLLOWER1", "follower1"), ("*", "*"), ("quorumeter", "follower1")]
)
def test_k_stays_if_the_setting_would_match_an_excluded_standby(theirs, name, chosen):
    with standby_named(theirs, name):
        cluster = attached(theirs, follower_urls=(), replica_names=(chosen,))
        assert cluster.quorum().is_fixed
        assert f"named {name.lower()}" in cluster.warning()


@pytest.mark.engines("postgres", "mariadb", "mysql")
def test_suggested_grant_quotes_the_user(theirs):
    is_postgres = theirs.engine.name == "postgres"
    user = '"App-1"' if is_postgres else "`App-1`@`127.0.0.1`"
    password = "PASSWORD" if is_postgres else "IDENTIFIED BY"
    cluster = attached(theirs, theirs.leader_url.replace("quorumeter@", "App-1@"), follower_urls=())
    theirs._ask(theirs.leader_url, f"CREATE USER {user} {password} '{SECRET}'")
    try:
        check = cluster.quorum if is_postgres else cluster.examine
        with pytest.raises(ClusterError, match="GRANT") as refused:
            check()
        grant = re.search(r"(?m)GRANT .*(?=[.;]$)", str(refused.value))[0]
        theirs._ask(theirs.leader_url, grant)
        assert grant.endswith(f" TO {user}")
    finally:
        cluster.stop()
        theirs._ask(theirs.leader_url, f"DROP USER {user}")


@pytest.mark.engines("postgres", "mariadb", "mysql", "mongodb")
@pytest.mark.parametrize("secret", ["wrong", ""])
def test_rejected_login_is_not_reported_as_unreachable(theirs, secret, monkeypatch):
    monkeypatch.delenv("PGPASSWORD", raising=False)
    engine = theirs.engine
    options = {"url": theirs.leader_url, "secret": secret}
    with pytest.raises(ClusterError) as error:
        cluster_of(engine.name, **options).check()
    assert "The connection to" not in str(error.value)
    if secret:
        assert isinstance(error.value, RefusedError)
        driver = client_of(engine.client or engine.name)(theirs.leader_url, secret)
        with closing(driver), pytest.raises(DriverError) as failure:
            driver.prepare(1)
        assert failure.value.code in {"refused", "mongodb_18"}


# --- which replicas count -------------------------------------------------------------------------


@pytest.fixture
def assert_behind(monkeypatch, capsys):
    """Check that `status` and `parity` both name a replica as behind."""
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    monkeypatch.setattr("orchestration.engines.base.administration.LAG_LIMIT_S", 0.5)
    monkeypatch.setattr("orchestration.engines.base.attached.SETTLE_TIMEOUT_S", 0.5)

    def check(address, name):
        for command, words in (("status", "is behind"), ("parity", "stayed behind")):
            capsys.readouterr()
            assert run([command, "--attach", address]) == 2
            problems = " ".join(capsys.readouterr().err.split())
            assert name in problems
            assert words in problems

    return check


@pytest.mark.engines("mariadb", "mysql")
def test_no_replica_is_left_out_of_status_and_parity(theirs, assert_behind, capsys):
    primary, healthy, delayed = (node.url for node in theirs.nodes)
    healthy_host, delayed_host = (url.rpartition("@")[2] for url in (healthy, delayed))
    option = "MASTER_DELAY" if theirs.engine.name == "mariadb" else "SOURCE_DELAY"

    def set_delay(delay_s):
        theirs._ask(delayed, f"STOP {theirs.replica}")
        theirs._ask(delayed, f"CHANGE {change} TO {option} = {delay_s}")
        theirs._ask(delayed, f"START {theirs.replica}")
        wait_until(lambda: attached(theirs).quorum().followers == FOLLOWERS, "it has reconnected")

    change = "MASTER" if theirs.engine.name == "mariadb" else "REPLICATION SOURCE"
    set_delay(3600)
    try:
        theirs._ask(primary, "DROP DATABASE IF EXISTS none")
        assert_behind(f"{primary},{healthy_host},{delayed_host}", delayed_host)
        assert run(["parity", "--attach", f"{primary},{healthy_host}"]) == 2
        assert "follower2 could not be compared" in " ".join(capsys.readouterr().err.split())
        assert run(["status", "--attach", f"{primary},{healthy_host}"]) == 0
        assert "follower2 was not checked" in " ".join("".join(capsys.readouterr()).split())
    finally:
        set_delay(0)
    everyone = ["parity", "--attach", f"{primary},{healthy_host},{delayed_host}"]
    wait_until(lambda: run(everyone) == 0, "it has caught up")


@pytest.mark.engines("postgres")
def test_delayed_standby_never_becomes_synchronous_unless_it_is_named(theirs, assert_behind):
    before = seen(theirs)
    with standby_setting(theirs, 2, "recovery_min_apply_delay", "1h"):
        on_idle_server = attached(theirs, follower_urls=())
        with pytest.raises(ClusterError, match="follower2 did not apply a commit"):
            on_idle_server.start()
        on_idle_server.stop()

        cluster = attached(theirs, follower_urls=())
        assert (
            "count toward k: follower1. follower2 is excluded because it applies"
            in cluster.warning()
        )
        # Two pages or less can be a record that the primary has not finished sending.
        theirs._ask(
            theirs.leader_url, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))"
        )
        assert_behind(theirs.leader_url, "follower2")
        for names, chosen in ((("follower1",), cluster), (("follower1", "follower2"), None)):
            chosen = chosen or attached(theirs, follower_urls=(), replica_names=names)  # noqa: PLW2901
            chosen.start()
            try:
                chosen.set_quorum(len(names))
                query = (
                    "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'quorum'"
                )
                assert {name for (name,) in theirs._ask(theirs.leader_url, query)} == {*names}
                assert (chosen.info().follower_names, chosen.compare().status) == (names, "match")
                parity = compare_after(None, chosen, theirs.engine, is_shared=True)
                assert (len(parity.replicas), parity.connected) == (len(names), FOLLOWERS)
                with pytest.raises(ClusterError, match="writes would block"):
                    chosen.set_quorum(len(names) + 1)
            finally:
                chosen.stop()
    wait_until(lambda: len(attached(theirs).counted()) == FOLLOWERS, "it has caught up")
    assert seen(theirs) == before


def test_unknown_replica_is_refused(theirs):
    with pytest.raises(UsageError, match="--replica"):
        attached(theirs, replica_names=("db-9",)).warning()


@pytest.mark.engines("mongodb")
def test_delayed_member_is_left_out_only_of_a_run(theirs, assert_behind):
    def reconfigure(**member):
        config = theirs._ask(theirs.leader_url, {"replSetGetConfig": 1})["config"]
        config["members"][-1] |= member
        config["version"] += 1
        theirs._ask(theirs.leader_url, {"replSetReconfig": config})

    def misses_a_write():
        theirs._ask(theirs.leader_url, {"appendOplogNote": 1, "data": {}})
        leader, followers = theirs.positions()
        return leader - followers[-1].position > 3_000  # more than a heartbeat's interval

    reconfigure(priority=0, hidden=True, secondaryDelaySecs=3600)
    cluster = attached(theirs, follower_urls=())
    try:
        assert "is excluded because it is delayed by 3600 s" in cluster.warning()
        cluster.start()
        assert (cluster.quorum().followers, cluster.compare().status) == (1, "match")
        cluster.stop()
        wait_until(misses_a_write, "the delay is in force")
        assert_behind(theirs.leader_url, theirs._hosts[-1])
    finally:
        cluster.stop()
        reconfigure(priority=1, hidden=False, secondaryDelaySecs=0)
    wait_until(
        lambda: attached(theirs, follower_urls=()).compare().status == "match", "it catches up", 60
    )


def show_members(cluster, monkeypatch, *, down=0, **config):
    """Have the primary report secondaries as down, or with another configuration."""
    ask_server = cluster._ask
    own = ask_server(cluster.leader_url, {"hello": 1})["me"]

    def ask_changed(url, command, *database):
        reply = ask_server(url, command, *database)
        if "replSetGetConfig" in command:
            for member in reply["config"]["members"]:
                member.update({} if member["host"] == own else config)
        if "replSetGetStatus" in command:
            for member in [member for member in reply["members"] if member["name"] != own][:down]:
                member.update(state=8, stateStr="(not reachable/healthy)")
        return reply

    monkeypatch.setattr(cluster, "_ask", ask_changed)


@pytest.mark.engines("mongodb")
def test_majority_in_the_url_is_never_taken_for_a_lower_k(theirs, monkeypatch):
    cluster = attached(theirs, theirs.leader_url.replace("journal=false", "w=majority"))
    show_members(cluster, monkeypatch, priority=0)
    assert cluster.quorum() == (1, FOLLOWERS, True)
    show_members(cluster, monkeypatch, down=FOLLOWERS)
    with pytest.raises(ClusterError, match="w=majority waits for 1 secondary"):
        cluster.quorum()


@pytest.mark.engines("mongodb")
def test_member_that_is_down_is_reported_but_does_not_fail_a_run(theirs, monkeypatch):
    cluster = attached(theirs, follower_urls=())
    show_members(cluster, monkeypatch, down=1)
    assert sorted(node.state for node in cluster.status().nodes) == ["unreachable", "up", "up"]
    cluster.start()
    try:
        assert len(cluster.positions().followers) == cluster.quorum().followers == 1
    finally:
        cluster.stop()


@pytest.mark.engines("valkey", "redis")
def test_replica_that_is_never_promoted_is_left_out(theirs):
    url = next(iter(theirs.follower_urls))
    ask(url, "CONFIG", "SET", "replica-priority", "0")
    try:
        assert "is excluded because its replica-priority is 0" in attached(theirs).warning()
        assert attached(theirs).quorum().followers == 1
        assert len(attached(theirs).info().left_out_names) == 1
    finally:
        ask(url, "CONFIG", "SET", "replica-priority", "100")


@pytest.mark.engines("valkey")
def test_replica_that_announces_its_host_name_can_be_left_out(theirs, monkeypatch):
    cluster = attached(theirs, follower_urls=("valkey://localhost:6380",))
    listed = "ip=LocalHost,port=6380,state=online"
    info = {"slave_priority": "0", "connected_slaves": "1", "slave0": listed}
    monkeypatch.setattr(cluster, "_info", lambda _url: info)
    assert cluster.counted() == []


@pytest.mark.engines("valkey")
def test_excluded_replica_does_not_vouch_for_the_flush_of_another(theirs, monkeypatch):
    url = next(iter(theirs.follower_urls))
    cluster = attached(theirs, follower_urls=(url,))
    monkeypatch.setattr(cluster, "_syncs_each_write", lambda _url: True)
    ask(url, "CONFIG", "SET", "replica-priority", "0")
    try:
        assert cluster.ack() == "unknown"
    finally:
        ask(url, "CONFIG", "SET", "replica-priority", "100")


# --- other topologies, and other logins -----------------------------------------------------------


def test_sentinel_is_named_as_such(require_server, tmp_path):
    (port,) = free_ports(1)
    (tmp_path / "sentinel.conf").write_text(f"bind 127.0.0.1\nport {port}\n")
    command = [require_server("valkey"), tmp_path / "sentinel.conf", "--sentinel"]
    options = {"url": f"valkey://127.0.0.1:{port}"}

    def is_told():
        with pytest.raises(ClusterError) as refused:
            cluster_of("valkey", **options).quorum()
        return "is a Sentinel. Use the URL of the primary" in str(refused.value)

    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(is_told, "the message names the Sentinel")
        finally:
            server.kill()


@pytest.mark.engines("mysql")
def test_group_replication_is_refused(theirs):
    url = theirs.leader_url
    theirs._ask(url, "INSTALL PLUGIN group_replication SONAME 'group_replication.so'")
    try:
        theirs._ask(url, "SET GLOBAL group_replication_group_name = %s", str(uuid.uuid4()))
        with pytest.raises(ClusterError, match="Group Replication manages its replication"):
            attached(theirs).quorum()
    finally:
        theirs._ask(url, "UNINSTALL PLUGIN group_replication")


@pytest.mark.engines("mariadb")
def test_former_replica_is_a_primary_until_it_replicates_again(theirs):
    url = theirs.leader_url
    theirs._ask(url, f"CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT={free_ports(1)[0]}")
    try:
        assert attached(theirs).quorum().followers == FOLLOWERS
        driver = client_of("mariadb")(url, SECRET)
        with closing(driver._connect()) as connection:
            assert not driver._is_replica(connection)
            theirs._ask(url, "START SLAVE")
            assert driver._is_replica(connection)
        with pytest.raises(ClusterError, match="Circular replication cannot be measured"):
            attached(theirs).quorum()
    finally:
        theirs._ask(url, "STOP SLAVE")
        theirs._ask(url, "RESET SLAVE ALL")


@pytest.mark.engines("mariadb")
def test_stopped_channel_does_not_hide_one_that_replicates(theirs):
    url = theirs.leader_url
    for name, port in zip("ab", free_ports(2), strict=True):
        theirs._ask(url, f"CHANGE MASTER '{name}' TO MASTER_HOST='127.0.0.1', MASTER_PORT={port}")
    try:
        theirs._ask(url, "START SLAVE 'b'")
        with pytest.raises(ClusterError, match="also replicates from"):
            attached(theirs).quorum()
    finally:
        for statement in ("STOP SLAVE 'b'", "RESET SLAVE 'a' ALL", "RESET SLAVE 'b' ALL"):
            theirs._ask(url, statement)


@pytest.mark.engines("mariadb", "mysql")
def test_read_only_primary_is_refused_although_the_user_could_write(theirs):
    theirs._ask(theirs.leader_url, "SET GLOBAL read_only = ON")
    try:
        with pytest.raises(ClusterError, match="is read-only"):
            attached(theirs).examine()
    finally:
        theirs._ask(theirs.leader_url, "SET GLOBAL read_only = OFF")


@pytest.mark.engines("valkey", "redis")
def test_waitaof_that_the_server_rejects_is_refused(theirs):
    with pytest.raises(RefusedError, match="WAITAOF failed"):
        attached(theirs, f"{theirs.leader_url}?wait=aof").examine()


@pytest.mark.engines("mariadb", "mysql")
def test_fsync_is_reported_only_if_every_replica_is_known_to_sync(theirs):
    def set_everywhere(urls, **values):
        for url, (name, value) in itertools.product(urls, values.items()):
            theirs._ask(url, f"SET GLOBAL {name} = {value}")

    set_everywhere([theirs.leader_url], sync_binlog=1, innodb_flush_log_at_trx_commit=1)
    try:
        assert attached(theirs).ack() == "memory"
        set_everywhere(theirs.follower_urls, sync_relay_log=1)
        assert attached(theirs).ack() == "fsync"
        assert attached(theirs, follower_urls=()).ack() == "memory"
        # Like an asynchronous replica, the primary acknowledges nothing.
        set_everywhere([theirs.leader_url], sync_relay_log=1)
        others = (theirs.leader_url, next(iter(theirs.follower_urls)))
        assert attached(theirs, follower_urls=others).ack() == "memory"
        twice = (others[1], others[1].replace("127.0.0.1", "localhost"))
        assert attached(theirs, follower_urls=twice).ack() == "memory"
    finally:
        set_everywhere([theirs.leader_url], sync_binlog=0, innodb_flush_log_at_trx_commit=2)
        set_everywhere([theirs.leader_url, *theirs.follower_urls], sync_relay_log=0)


@pytest.mark.engines("mariadb")
def test_user_name_is_percent_decoded(theirs):
    theirs._ask(theirs.leader_url, f"CREATE USER 'app@shop' IDENTIFIED BY '{SECRET}'")
    url = theirs.leader_url.replace("quorumeter@", "app%40shop@")
    try:
        attached(theirs, url).check()
        client_of("mariadb")(url, SECRET)._connect().close()
    finally:
        theirs._ask(theirs.leader_url, "DROP USER 'app@shop'")


# --- whole sweeps ---------------------------------------------------------------------------------

SHORT = ("--k", "1", "--trials", "1", "--rate", "20", "--duration", "1", "--warmup", "0.2")
LONG = ("--k", "1", "--trials", "1", "--rate", "20", "--duration", "60")


@contextmanager
def sweeping(theirs, tool, *options):
    """A sweep of the deployment, as a process that has written something."""
    command = tool.command(
        "sweep",
        *("--engine", theirs.engine.name, "--attach", theirs.leader_url, "--yes"),
        *(f"--follower={url}" for url in theirs.follower_urls),
        *("--out", tool.home / "out", *options),
    )
    with subprocess.Popen(
        command,
        env=tool.environment
        | {"QUORUMETER_PASSWORD": SECRET if theirs.engine.has_password else ""},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def has_written(theirs):
    """Whether any of our data remains, apart from an empty container."""
    with suppress(ClusterError):
        cluster = attached(theirs)
        return bool(cluster.contents(cluster.leader_url))
    return False


@pytest.mark.engines("postgres")
def test_killed_sweep_and_the_next_leave_all_that_is_the_owners(theirs, tmp_path):
    """Data to the byte, and each setting from the file where it was."""
    before, tool = seen(theirs), Tool(tmp_path)
    with sweeping(theirs, tool, *LONG) as killed:
        wait_until(lambda: has_written(theirs), "it writes", 30)
        os.killpg(killed.pid, signal.SIGKILL)
    assert seen(theirs) != before
    with sweeping(theirs, tool, *SHORT) as process:
        told, _ = process.communicate(timeout=60)
    assert "did not finish its cleanup. Removed the " in told
    assert process.returncode in {0, 2}, told
    summary = json.loads((tmp_path / "out" / "latest" / "summary.json").read_text("utf-8"))
    assert [cell["parity"] for cell in summary["cells"]] == ["match"]
    manifest = json.loads((tmp_path / "out" / "latest" / "manifest.json").read_text("utf-8"))
    assert manifest["follower_names"] == ["follower1", "follower2"]
    assert seen(theirs) == before


@pytest.mark.engines("postgres", "redis")  # rows, and keys
def test_interrupted_sweep_leaves_all_that_is_the_owners(theirs, tmp_path):
    """Within ten seconds."""
    before = seen(theirs)
    with sweeping(theirs, Tool(tmp_path), *LONG) as process:
        wait_until(lambda: has_written(theirs), "it writes", 30)
        os.kill(process.pid, signal.SIGINT)
        told, _ = process.communicate(timeout=10)
    assert process.returncode == 130, told
    assert seen(theirs) == before


@pytest.mark.engines("postgres")
def test_interrupted_sweep_of_a_frozen_server_ends_and_the_next_cleans_up(
    theirs, tmp_path, monkeypatch
):
    """Changes that cannot be undone are recorded and reported."""
    before, leader = seen(theirs), theirs.nodes[0]
    with sweeping(theirs, Tool(tmp_path), *LONG) as process:
        wait_until(lambda: has_written(theirs), "it writes", 30)
        try:
            injection.begin("pause", theirs, leader)
            os.kill(process.pid, signal.SIGINT)
            told, _ = process.communicate(timeout=60)
        finally:
            injection.end("pause", theirs, leader)
    assert process.returncode == 130, told
    assert "To clean up manually, run:" in told
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    cluster = attached(theirs)
    cluster.start()
    cluster.stop()
    assert seen(theirs) == before


class BusyServers(AttachedCluster):
    """A deployment whose own clients never stop writing: its leader is always further."""

    place = "a place"
    has_place = make_place = remove_place = ack = lambda _: ""
    check = contents = lambda *_: {}
    last, lag = 0, 5

    def quorum(self):
        return Quorum(0, 1)

    def positions(self):
        self.last += 10
        return Positions(self.last, (FollowerPosition("one", self.last - self.lag),))


def test_followers_of_a_busy_deployment_need_what_was_there_before(monkeypatch):
    """Else no trial on one would ever be valid; who falls behind is named all the same."""
    monkeypatch.setattr("orchestration.engines.base.attached.SETTLE_TIMEOUT_S", 0.1)
    cluster = BusyServers(VALKEY, *described("valkey", url="valkey://theirs"))
    assert cluster.compare().status == "match"
    cluster.lag = 10**6
    assert cluster.compare().status == "error"


@pytest.mark.parametrize(
    ("setting", "k"),
    [
        ("", 0),
        ("ANY 2 (a, b, c)", 2),
        ("FIRST 1 (a)", 1),
        ("3 (a, b, c)", 3),
        ("a, b", 1),
        ("*", 1),
    ],
)
def test_quorum_is_read_from_every_form_of_the_setting(setting, k):
    """As PostgreSQL's documentation has them."""
    assert quorum_of(setting) == k
