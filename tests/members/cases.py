"""Real members that are not ordinary followers, for an owner's cluster with two followers."""

import os
import socket
from contextlib import contextmanager
from typing import NamedTuple
from urllib.parse import urlsplit

from orchestration.analysis.links import same_links
from orchestration.engines.etcd.cluster import options_of
from orchestration.engines.kv.client import by_url
from orchestration.engines.valkey.client import ask
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from tests.campaigns.interruptions import owner

TIMEOUT_S = 40
HOUR_S = 3_600
THIRD = 3  # the index of a further server


class Member(NamedTuple):
    """What the commands must make of a member.

    Attributes:
        able: how many followers can acknowledge a write.
        uncounted: how many other replicas are connected, which `parity` checks too.
        missed: its name, if the leader knows that it should follow; else empty.
        followers: the n of the cluster, if that includes members that cannot acknowledge.
        refusal: the reason why commands must not write to the cluster, if there is one.
        stays: whether the cluster keeps it, so that the next case needs a new cluster.
    """

    able: int
    uncounted: int = 0
    missed: str = ""
    followers: int = 0
    refusal: str = ""
    stays: bool = False


def until(condition):
    wait_until(condition, "the leader does not show the member as expected", TIMEOUT_S)


@contextmanager
def running(cluster, *command, account=None):
    """Runs a program for the duration of the block."""
    environment = os.environ | owner.passwords(cluster)
    log, folder = cluster.log_of("member"), cluster.home if account else None
    child = processes.spawn([*map(str, command)], environment, log, account=account, folder=folder)
    family = processes.mark(child.pid)
    try:
        yield
        assert child.poll() is None, processes.tail(log)
    finally:
        if process := processes.find_own(family):
            for each in processes.family(process):
                each.kill()
        child.wait()


@contextmanager
def unused_address():
    """An address at which no other program can begin to listen."""
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield f"{HOST}:{reserved.getsockname()[1]}"


def kill_follower(cluster):
    node = [node for node in cluster.nodes if node.url != cluster.leader_url][-1]
    for process in processes.family(processes.find_own(node.process)):
        process.kill()
    cluster._children[cluster.index_of(node.node_id)].wait()
    return node


# --- PostgreSQL -----------------------------------------------------------------------------------


def _senders(cluster):
    rows = cluster._ask(cluster.leader_url, "SELECT application_name FROM pg_stat_replication")
    return [name for (name,) in rows]


@contextmanager
def _receiving_wal(cluster, folder, program, *options, connections, refusal=""):
    folder.mkdir()
    with running(
        cluster, cluster._program(program), "-D", folder, "-d", cluster.leader_url, *options
    ):
        until(lambda: _senders(cluster).count(program) == connections)
        yield Member(able=2, refusal=refusal)
    until(lambda: program not in _senders(cluster))


def pg_receivewal(cluster, folder):
    return _receiving_wal(cluster, folder, "pg_receivewal", "--synchronous", connections=1)


def throttled_base_backup(cluster, folder):
    options = ("--max-rate=32k", "--checkpoint=fast", "--no-sync")
    return _receiving_wal(
        cluster, folder, "pg_basebackup", *options, connections=2, refusal="a backup is running"
    )


@contextmanager
def killed_standby(cluster, _folder):
    # As `advise` recommends, so that one value suits every server.
    cluster.apply_quorum('ANY 1 ("leader", "follower1", "follower2")')
    name = kill_follower(cluster).node_id
    until(lambda: name not in _senders(cluster))
    yield Member(able=1, missed=name, stays=True)


# --- MySQL and MariaDB ----------------------------------------------------------------------------


def _await_dumps(cluster, number):
    """The source notices a closed connection only when it has something to send."""

    def has_number():
        cluster._ask(cluster.leader_url, "DROP TABLE IF EXISTS own.missing")
        query = "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"
        return len(cluster._ask(cluster.leader_url, query)) == number

    until(has_number)


@contextmanager
def mysqlbinlog(cluster, _folder):
    program = {"mysql": "mysqlbinlog", "mariadb": "mariadb-binlog"}[cluster.engine.name]
    first_log = cluster._ask(cluster.leader_url, "SHOW BINARY LOGS")[0][0]
    client = cluster._client(program, cluster.leader_url)
    # By default it would have the ID of the source, or none.
    server_id = {"mysql": "--connection-server-id", "mariadb": "--stop-never-slave-server-id"}
    options = ("--read-from-remote-server", "--stop-never", f"{server_id[cluster.engine.name]}=99")
    with running(cluster, *client, *options, first_log):
        _await_dumps(cluster, 3)
        yield Member(able=2)
    _await_dumps(cluster, 2)


@contextmanager
def replica_that_only_receives(cluster, _folder):
    """It is not semi-synchronous yet. Otherwise it would acknowledge commits, and count."""
    (port,), leader = free_ports(1), urlsplit(cluster.leader_url)
    url = f"mysql://{leader.username}@{HOST}:{port}"
    cluster._copy_empty(THIRD)
    with running(cluster, *cluster._command(THIRD, port), account=cluster.account):
        until(lambda: cluster._ask(url, "SELECT 1"))
        ((switch, _),) = cluster._ask(
            url, "SHOW VARIABLES WHERE Variable_name RLIKE 'semi_sync_(slave|replica)_enabled'"
        )
        cluster._ask(url, f"SET GLOBAL {switch} = 0")
        cluster._ask(url, cluster.change, HOST, leader.port, leader.username, cluster.secret)
        cluster._ask(url, f"START {cluster.replica} IO_THREAD")
        _await_dumps(cluster, 3)
        yield Member(able=2, uncounted=1)
    _await_dumps(cluster, 2)


@contextmanager
def killed_semi_sync_replica(cluster, _folder):
    kill_follower(cluster)
    _await_dumps(cluster, 1)
    yield Member(able=1, stays=True)


# --- Valkey and Redis -----------------------------------------------------------------------------


def _await_replicas(cluster, *states):
    def listed():
        info = cluster._info(cluster.leader_url)
        lines = [info[f"slave{index}"] for index in range(int(info["connected_slaves"]))]
        return sorted(line.partition("state=")[2].partition(",")[0] for line in lines)

    until(lambda: listed() == sorted(states))


@contextmanager
def sync_client(cluster, _folder):
    with socket.create_connection((HOST, urlsplit(cluster.leader_url).port)) as connection:
        connection.sendall(b"SYNC\r\n")
        _await_replicas(cluster, "online", "online", "online")
        yield Member(able=2)
    _await_replicas(cluster, "online", "online")


@contextmanager
def replica_before_its_first_sync(cluster, folder):
    (port,), leader_port = free_ports(1), urlsplit(cluster.leader_url).port
    ask(cluster.leader_url, "CONFIG", "SET", "repl-diskless-sync-delay", str(HOUR_S))
    folder.mkdir()  # in the folder of the others, it would load their data
    options = ("--dir", folder, "--replicaof", HOST, leader_port)
    with running(cluster, *cluster._command(THIRD, port), *options):
        _await_replicas(cluster, "online", "online", "wait_bgsave")
        yield Member(able=2, missed=f"{HOST}:{port}")
    _await_replicas(cluster, "online", "online")


@contextmanager
def killed_replica(cluster, _folder):
    kill_follower(cluster)
    _await_replicas(cluster, "online")
    yield Member(able=1, stays=True)


# --- MongoDB --------------------------------------------------------------------------------------


def _await_state(cluster, host, state):
    def states():
        members = cluster._status(cluster.leader_url)["members"]
        return {member["name"]: member["stateStr"] for member in members}

    until(lambda: states().get(host) == state)


@contextmanager
def _in_replica_set(cluster, **member):
    def reconfigure(*added):
        config = cluster._ask(cluster.leader_url, {"replSetGetConfig": 1})["config"]
        members = [*config["members"][:THIRD], *added]
        config |= {"members": members, "version": config["version"] + 1}
        return cluster._ask(cluster.leader_url, {"replSetReconfig": config})

    until(lambda: reconfigure({"_id": THIRD, **member}))
    yield
    until(reconfigure)


@contextmanager
def hidden_member_without_vote(cluster, folder):
    (port,) = free_ports(1)
    folder.mkdir()
    own = {"--dbpath": folder, "--port": port}
    shared = [word for word in cluster._commands[0] if str(word).partition("=")[0] not in own]
    host = f"{HOST}:{port}"
    with (
        running(cluster, *shared, *(f"{name}={value}" for name, value in own.items())),
        _in_replica_set(cluster, host=host, hidden=True, votes=0, priority=0),
    ):
        _await_state(cluster, host, "SECONDARY")
        yield Member(able=2, uncounted=1)


@contextmanager
def unstarted_secondary(cluster, _folder):
    with unused_address() as host, _in_replica_set(cluster, host=host):
        yield Member(able=2, missed=host)


@contextmanager
def killed_secondary(cluster, _folder):
    host = f"{HOST}:{urlsplit(kill_follower(cluster).url).port}"
    _await_state(cluster, host, "(not reachable/healthy)")
    yield Member(able=1, missed=host, stays=True)


# --- etcd -----------------------------------------------------------------------------------------


@contextmanager
def _in_etcd_cluster(cluster, peer_url, **member):
    """Yields the peer URLs of the other members, by name."""

    def members():
        return cluster._ask(cluster.leader_url, "/v3/cluster/member/list", {})["members"]

    def change(action, document):
        # etcd refuses this until its members have been connected for some seconds.
        until(lambda: cluster._ask(cluster.leader_url, f"/v3/cluster/member/{action}", document))

    peers = {each["name"]: each["peerURLs"][0] for each in members()}
    change("add", {"peerURLs": [peer_url], **member})
    yield peers
    change("remove", next({"ID": m["ID"]} for m in members() if m["peerURLs"] == [peer_url]))


@contextmanager
def learner(cluster, folder):
    port, peer_port = free_ports(2)
    peer_url = f"http://{HOST}:{peer_port}"
    with _in_etcd_cluster(cluster, peer_url, isLearner=True) as peers:
        options = options_of(folder, port, peer_port, peers | {folder.name: peer_url})
        with running(cluster, cluster.program, *options, "--initial-cluster-state=existing"):
            until(lambda: cluster._status(f"http://{HOST}:{port}")["isLearner"])
            yield Member(able=2)


@contextmanager
def unstarted_member(cluster, _folder):
    """It raises the majority as soon as it is added."""
    with unused_address() as address, _in_etcd_cluster(cluster, f"http://{address}"):
        yield Member(able=2, missed=address, followers=3)


@contextmanager
def killed_member(cluster, _folder):
    """Also for the built-in store: the members are configured, so n stays the same."""
    yield Member(able=1, missed=kill_follower(cluster).node_id, followers=2, stays=True)


# --- the built-in store ---------------------------------------------------------------------------


@contextmanager
def follower_that_catches_up(cluster, _folder):
    """It restarts without data, and its link delays the last entry for an hour."""
    control, node = cluster._control, kill_follower(cluster)

    def await_link(**wanted):
        def holds():
            links = control.positions(cluster.leader_url).links
            link = next(link for link in links if link.url == node.url)
            return wanted.items() <= {name: getattr(link, name) for name in wanted}.items()

        until(holds)

    await_link(is_connected=False)
    slow = by_url([node.url], same_links(1, (1_000.0 * HOUR_S,) * 2))
    control.set_delays(cluster.leader_url, (0, 0), slow)
    late = {"op": "put", "key": "late", "value": "the owner's"}  # only new entries are delayed
    control._call("POST", cluster.leader_url, "/kv", json={"operations": [late]})
    control.set_delays(cluster.leader_url, (0, 0), {})  # the entry keeps its delay
    cluster.restart(node.node_id)
    await_link(is_connected=True, is_learner=True)
    yield Member(able=1, missed=node.node_id, followers=2, stays=True)
