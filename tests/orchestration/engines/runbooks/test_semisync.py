"""The memos for MySQL and MariaDB, pasted into my.cnf and into the servers' own clients."""

import time

import pytest

from orchestration.engines.mysql.mariadb import number_of
from orchestration.engines.mysql.mysql import count_of
from orchestration.errors import ClusterError
from orchestration.system.network import free_ports
from tests.cluster.nodes import wait_until
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.owners import GUEST, RIGHTS, admit
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for
from tests.orchestration.engines.runbooks.stock import HOST, SECRET, blocked

SETTINGS = "SHOW GLOBAL VARIABLES WHERE Variable_name RLIKE 'semi_sync|sync_(binlog|relay_log)$';"


def status(servers, index, memo):
    """What the verification shows: whether commits wait, and for how many replicas they can."""
    (query,) = memo.code("Verify")
    values = {name.rpartition("_")[2]: value for name, value in servers.sql(index, query)}
    return values["status"], int(values["clients"])


def applied(servers, index, script):
    """Runs the step that has a replica apply all that it has received; returns its position."""
    if servers.engine.name == "mysql":
        return count_of(servers.sql(index, script)[-1][0])

    def has_applied_all():
        received = servers._replication(servers.url(index))["Gtid_IO_Pos"]
        return servers.sql(index, script)[-1] == [received] and received

    return number_of(wait_until(has_applied_all, "the replica has applied all"))


@pytest.mark.parametrize(("engine", "followers", "k"), [("mariadb", 2, 1), ("mysql", 3, 2)])
def test_memo_works_from_configuration_to_rollback(start_stock, engine, followers, k):
    servers = start_stock(engine, followers)
    memo = memo_for(engine, followers=followers, k=k)
    replicas = range(1, followers + 1)
    original = servers.sql(0, SETTINGS)
    files = [servers.option_file(index).read_text() for index in range(followers + 1)]
    for_replicas, for_source = memo.code("Change")
    for index in (*replicas, 0):
        servers.option_file(index).write_text(
            files[index] + (for_replicas if index else for_source)
        )
        servers.reboot(index)
    wait_until(lambda: status(servers, 0, memo) == ("ON", followers), "all replicas count", 60)
    # A replica can later follow only a server whose binary log reaches back to its own position.
    servers.write(0, "all up")
    wait_until(lambda: "all up" in servers.contents(servers.url(1)), "the replica has the write")

    servers.crash(1)
    servers.write(0, "one down")
    assert (status(servers, 0, memo)[0], servers.unconfirmed()) == ("ON", 0)
    assert (
        "commits block for 10 s. Then replication becomes asynchronous" in memo.results["New risk"]
    )
    servers.shut_down(2)
    began_s = time.monotonic()
    servers.write(0, "two down")
    assert time.monotonic() - began_s >= 9.9
    assert status(servers, 0, memo)[0] == "OFF"
    servers.boot(2)
    wait_until(lambda: status(servers, 0, memo)[0] == "ON", "commits wait again", 60)

    acknowledged = ["all up", "one down", "two down", *(f"key {number}" for number in range(30))]
    servers.write(0, *acknowledged[3:])
    servers.crash(0)
    servers.boot(1)
    catch_up, promote, repoint, unblock = memo.code("Failover")
    new = max(replicas, key=lambda index: applied(servers, index, catch_up))
    assert new != 1
    servers.sql(new, promote)
    with blocked(servers.write, new, "after the failover"):
        for index in set(replicas) - {new}:
            servers.sql(index, filled_in(repoint, NEW_HOST=HOST, NEW_PORT=servers.port(new)))
    assert status(servers, new, memo) == ("ON", followers - 1)
    assert servers.contents(servers.url(new)).keys() == {*acknowledged, "after the failover"}

    servers.crash(1)
    with blocked(servers.write, new, "too few"):
        servers.sql(new, unblock)

    assert "Remove the lines from `my.cnf` and restart" in memo["Undo"]
    servers.option_file(new).write_text(files[new])
    servers.reboot(new)
    assert servers.sql(new, SETTINGS) == original


def attach(servers, user="quorumeter"):
    url = servers.leader_url.replace("quorumeter@", f"{user}@")
    return cluster_of(servers.engine.name, url=url, secret=SECRET)


@pytest.mark.parametrize(
    ("engine", "option"),
    [("mysql", "binlog_do_db = shop"), ("mariadb", "binlog_ignore_db = quorumeter")],
)
def test_attach_refuses_a_binary_log_filter(start_stock, engine, option):
    """Also for a user who has only the documented rights; on MariaDB these hide the filter."""
    for_replicas, _ = memo_for(engine).code("Change")
    servers = start_stock(engine, followers=1, options=[for_replicas])
    servers.sql(0, "DROP DATABASE quorumeter;")
    admit(servers, RIGHTS[engine], SECRET)
    with servers.option_file(0).open("a") as file:
        file.write(option)
    servers.reboot(0)
    wait_until(lambda: servers._semi_sync()["clients"] == "1", "the replica is back", 60)
    position = servers.position(servers.leader_url)
    for user in ("quorumeter", GUEST):
        deployment = attach(servers, user)
        with pytest.raises(ClusterError, match="binlog-do-db"):
            deployment.start()
        deployment.stop()
    assert (attach(servers).has_place(), servers.position(servers.leader_url)) == (False, position)


def test_attach_refuses_asynchronous_replicas_until_its_remedy_is_applied(start_stock):
    servers = start_stock("mariadb", followers=1)
    with pytest.raises(
        ClusterError, match="set rpl_semi_sync_slave_enabled = 1 on each, and restart"
    ):
        attach(servers).quorum()
    servers.sql(1, "SET GLOBAL rpl_semi_sync_slave_enabled = 1; STOP SLAVE IO_THREAD; START SLAVE;")
    wait_until(lambda: servers._semi_sync()["clients"] == "1", "the replica acknowledges")
    assert attach(servers).quorum() == (0, 1, False)


def test_attach_refuses_galera(start_stock):
    servers = start_stock("mariadb", followers=0)
    library = next(servers.program.parents[1].glob("lib*/**/libgalera_smm.so"), None)
    if library is None:
        pytest.skip("needs Galera")
    options = [
        "wsrep_on = ON",
        f"wsrep_provider = {library}",
        "wsrep_cluster_address = gcomm://",
        f"wsrep_node_address = {HOST}",
        f"wsrep_provider_options = gmcast.listen_addr=tcp://{HOST}:{free_ports(1)[0]}",
        "binlog_format = ROW",
    ]
    with servers.option_file(0).open("a") as file:
        file.write("\n".join(options))
    servers.reboot(0)
    with pytest.raises(ClusterError, match="member of a Galera cluster"):
        attach(servers).quorum()
