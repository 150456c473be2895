"""Drills and their probe on a real MongoDB replica set."""

import ctypes
import json
import re
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from types import SimpleNamespace
from urllib.parse import urlsplit

import psutil
import pytest

from orchestration.config.target import parse_probe_address
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.identity import Relation, identify
from orchestration.engines.interface.probe import (
    CONNECT_TIMEOUT_S,
    ProbeError,
    Symptom,
    probe_class,
)
from orchestration.engines.interface.registry import find
from orchestration.engines.mongodb.probe import MongoSession
from orchestration.failover.drill.command import new_table_name
from orchestration.system.network import HOST, free_ports
from tests.certificates import temporary_certificates
from tests.cluster.drill import advice
from tests.cluster.drill.drills import running_drill, wait_for
from tests.cluster.drill.proxies import HAPROXY, running_haproxy
from tests.orchestration.clusters import cluster_of, described
from tests.orchestration.engines.mongodb.members import ReplicaSet

bson, pymongo = pytest.importorskip("bson"), pytest.importorskip("pymongo")
dns_name, dns_resolver = pytest.importorskip("dns.name"), pytest.importorskip("dns.resolver")

SECRET = "secret-of-the-drill"
PASSWORD = {"QUORUMETER_PASSWORD": SECRET}
# A member that waits this long has outlasted every timeout of a login or a close.
BLOCK_MS = 20_000


class Members(ReplicaSet):
    """Members with fail points."""

    def spawn(self, command, url, index=None):
        if index is None:
            super().spawn([*command, "--setParameter=enableTestCommands=1"], url)
        else:  # the command of a restart already has all options
            super(ReplicaSet, self).spawn(command, url, index)

    @property
    def hosts(self):
        return [f"{HOST}:{urlsplit(node.url).port}" for node in self.nodes]

    def address(self, options="", hosts=None, user="app"):
        return f"mongodb://{user}@{hosts or ','.join(self.hosts)}/shop?{options}"

    def run(self, command, database="shop"):
        return self._ask(self.leader_url, command, database)

    def add_user(self, name, roles=()):
        everywhere = {"writeConcern": {"w": len(self.nodes)}}
        self.run({"createUser": name, "pwd": SECRET, "roles": [*roles], **everywhere})

    def collections(self):
        """The UUID of each collection in the database shop, by name."""
        listed = self.run({"listCollections": 1})["cursor"]["firstBatch"]
        return {entry["name"]: entry["info"]["uuid"].as_uuid() for entry in listed}

    def set_election_timeout(self, timeout_ms):
        config = self.run({"replSetGetConfig": 1}, "admin")["config"]
        config["version"] += 1
        config["settings"] |= {"electionTimeoutMillis": timeout_ms, "heartbeatIntervalMillis": 200}
        self.run({"replSetReconfig": config}, "admin")

    @contextmanager
    def failing(self, fail_point, urls, **data):
        for url in urls:
            self._ask(url, {"configureFailPoint": fail_point, "mode": "alwaysOn", "data": data})
        try:
            yield
        finally:
            for url in urls:
                self._ask(url, {"configureFailPoint": fail_point, "mode": "off"})

    def not_replicating(self):
        return self.failing("stopReplProducer", [*self.follower_urls])

    @contextmanager
    def failing_command(self, name, **data):
        """Affects only clients with appName=victim."""
        data |= {"failCommands": [name], "appName": "victim"}
        with self.failing("failCommand", [self.leader_url], **data):
            yield
            # A fail point cannot be turned off while it blocks an operation.
            for operation in self.run({"currentOp": 1, "appName": "victim"}, "admin")["inprog"]:
                self.run({"killOp": 1, "op": operation["opid"]}, "admin")

    @contextmanager
    def without_primary(self):
        """Afterward, another member is the primary."""
        secondaries = [*self.follower_urls]
        for url in secondaries:
            self._ask(url, {"replSetFreeze": 600})
        self.run({"replSetStepDown": 600, "force": True, "secondaryCatchUpPeriodSecs": 0}, "admin")
        try:
            yield
        finally:
            for node in self.nodes:
                self._ask(node.url, {"replSetFreeze": 0})
            self.switch_over()


@pytest.fixture(scope="module")
def members(require_server, tmp_path_factory):
    require_server("mongodb")
    folder = tmp_path_factory.mktemp("mongodb")
    places = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    spec, context = described("mongodb", followers=2, ack="memory", secret=SECRET, **places)
    members = Members(find("mongodb"), spec, context)
    with temporary_certificates() as members.certificates:
        try:
            members.start()
            members.add_user("app")
            user, role, database = re.fullmatch(
                r'db\.grantRolesToUser\("(\w+)", \[\{role: "(\w+)", db: "(\w+)"\}\]\)',
                advice.MONGODB_PRIVILEGES,
            ).groups()
            roles = [{"role": role, "db": database}]
            members.run({"grantRolesToUser": user, "roles": roles, "writeConcern": {"w": 3}})
            yield members
        finally:
            members.stop()


def probe_at(address, secret=SECRET):
    url = parse_probe_address(address, "URL")
    return probe_class(find("mongodb"))(url, secret, new_table_name())


def session_at(address, *, for_writes=True):
    return closing(probe_at(address).connect(for_writes=for_writes))


def error_of(operation, *arguments, **options):
    with pytest.raises(ProbeError) as failure:
        operation(*arguments, **options)
    assert SECRET not in str(failure.value)
    return failure.value


def login_error(address, secret=SECRET):
    error = error_of(probe_at(address, secret).connect, for_writes=True)
    assert error.is_definite
    return error


def test_privileges_on_the_collection_alone_are_enough(members):
    probe = probe_at(members.address(user="narrow"))
    resource = {"db": "shop", "collection": probe.table}
    privileges = [{"resource": resource, "actions": ["find", "insert", "update", "dropCollection"]}]
    members.run({"createRole": "narrow", "privileges": privileges, "roles": []})
    members.add_user("narrow", ["narrow"])
    with closing(probe.connect(for_writes=True)) as session:
        assert session.describe().version.startswith("MongoDB ")
        session.create()
        assert probe.table in members.collections()
        for number in (0, 0, *range(5, 200)):
            session.write(number)
        session.create()
        assert session.read(0, 199) == {0, *range(5, 199)}
        assert session.identity.name == members.primary
        session.drop()
        session.drop()
    assert probe.table not in members.collections()
    with session_at(members.address(user="narrow")) as session:
        error = error_of(session.write, 1)
    assert (error.symptom, error.is_definite) == (Symptom.ERROR, True)
    assert "not authorized" in str(error)
    assert "Authentication failed" in str(login_error(members.address(), "wrong"))


@pytest.mark.parametrize(
    ("user", "options", "durability", "mode"),
    [
        (
            "app",
            "w=2&journal=true&wtimeoutMS=900",
            "w=2, journal=true, wtimeoutMS=900",
            "synchronous",
        ),
        ("app", "w=majority", "w=majority", "synchronous"),
        ("app", "w=0", "w=1 in place of w=0, which acknowledges nothing", "asynchronous"),
        ("app", "appName=a", "with the server's default w, which this user cannot read", None),
        ("quorumeter", "authSource=admin", "w=majority by the server's default", "synchronous"),
    ],
)
def test_description_has_the_write_concern_in_force(members, user, options, durability, mode):
    with session_at(members.address(f"{options}&retryWrites=false", user=user)) as session:
        assert session.describe().durability == f"write concern {durability}"
        assert session.describe().replication == mode
        revealed = session.describe().revealed
        assert revealed.quorum == {"synchronous": 1, "asynchronous": 0, None: None}[mode]
        assert bool(revealed.cluster_id) == (user != "app")
        assert ("clusterMonitor" in session.describe().caveat) == (mode is None)
        wait_for(lambda: session.describe().revealed.followers == 2, "both secondaries")


def test_any_user_recognizes_the_replica_set_on_any_member(members):
    def identity(host):
        address = members.address(hosts=host)
        with session_at(address, for_writes=False) as session:
            return identify(find("mongodb"), address, session.describe().revealed)

    wait_for(
        lambda: identity(members.primary).relation_to(identity(members.secondary)) is Relation.SAME,
        "the secondary to have the signing key",
    )


@pytest.mark.parametrize(
    ("failure", "symptom"),
    [
        ({"closeConnection": True}, Symptom.REFUSED),
        ({"errorCode": 6, "errorLabels": ["RetryableWriteError"]}, Symptom.ERROR),
    ],
)
def test_write_is_not_retried_although_the_url_asks_for_that(members, failure, symptom):
    with session_at(members.address("retryWrites=true&appName=victim")) as session:
        assert "retryWrites is turned off" in session.describe().durability
        data = {"failCommands": ["update"], "appName": "victim", **failure}
        once = {"configureFailPoint": "failCommand", "mode": {"times": 1}, "data": data}
        members.run(once, "admin")
        error = error_of(session.write, 1)
    assert (error.symptom, error.is_definite) == (symptom, False)


def test_write_concern_error_is_an_unknown_outcome_and_a_check_reads_the_primary(members):
    options = "w=2&wtimeoutMS=100&readPreference=secondary&readConcernLevel=majority"
    with session_at(members.address(options)) as session:
        with members.not_replicating():
            error = error_of(session.write, 1)
            assert session.read(0, 2) == {1}
        with suppress(ProbeError):  # its wait for a secondary is as short
            session.drop()
    assert (error.symptom, error.is_definite) == (Symptom.TIMED_OUT, False)


def test_write_that_waited_for_secondaries_during_a_step_down_is_an_unknown_outcome(members):
    failure = {"code": 10_107, "errmsg": "not primary"}
    with (
        session_at(members.address("appName=victim")) as session,
        members.failing_command("update", writeConcernError=failure),
    ):
        error = error_of(session.write, 1)
    assert (error.symptom, error.is_definite) == (Symptom.READ_ONLY, False)


@pytest.mark.parametrize("w", ["7", "noSuchTag"])
def test_impossible_write_concern_leaves_no_collection(members, w):
    before = members.collections()
    with session_at(members.address(f"w={w}")) as session:
        assert error_of(session.create).is_definite
    assert members.collections() == before


def test_sweep_ignores_the_collection_in_its_database(members):
    address = f"mongodb://quorumeter@{members.primary}"
    with session_at(address) as session:
        members.run({"drop": "kv"}, "quorumeter")
        session.create()
        assert not cluster_of("mongodb", url=address, secret=SECRET).has_place()
        session.drop()
        members.run({"create": "kv"}, "quorumeter")
    assert cluster_of("mongodb", url=address, secret=SECRET).has_place()


def test_srv_name_implies_tls_and_its_certificate_is_verified(members, monkeypatch):
    # The target of an SRV record must be in the domain of its name.
    name, port = "cluster.0.0.1", int(members.secondary.rpartition(":")[2])
    records = {
        "SRV": [SimpleNamespace(target=dns_name.from_text(HOST), port=port)],
        "TXT": [SimpleNamespace(strings=[b"replicaSet=quorumeter"])],
    }
    monkeypatch.setattr(dns_resolver, "resolve", lambda _name, kind, **_: records[kind])
    address = f"mongodb+srv://app@{name}/shop"
    with session_at(f"{address}?tlsCAFile={members.certificates.ca}") as session:
        assert session.identity.name == members.primary
    error = login_error(address)
    assert error.symptom is Symptom.ERROR
    assert re.search("CERTIFICATE_VERIFY_FAILED.* pass the CA", str(error))


def test_neither_authentication_nor_close_waits_for_a_member_that_hangs(members):
    address, block = members.address("appName=victim"), {"blockConnection": True}
    with ThreadPoolExecutor(1) as pool:
        session = probe_at(address).connect(for_writes=True)
        with members.failing_command("endSessions", blockTimeMS=BLOCK_MS, **block):
            pool.submit(session.close).result(BLOCK_MS / 2_000)
    with members.failing_command("saslContinue", blockTimeMS=BLOCK_MS, **block):
        assert login_error(address).symptom is Symptom.TIMED_OUT


@pytest.mark.parametrize(
    ("owner", "step"),
    [
        (pymongo.MongoClient, "__init__"),
        (pymongo.topology_description.TopologyDescription, "has_readable_server"),
    ],
    ids=["creation", "discovery"],
)
def test_stall_of_the_drill_during_a_login_is_no_timeout(members, monkeypatch, owner, step):
    """On a busy machine, one garbage collection can stop all threads for that long."""
    original = getattr(owner, step)

    def stalling(*arguments, **options):
        monkeypatch.setattr(owner, step, original)
        ctypes.PyDLL(None).sleep(CONNECT_TIMEOUT_S + 1)  # it keeps the interpreter's lock
        return original(*arguments, **options)

    address = members.address()
    monkeypatch.setattr(owner, step, stalling)
    with session_at(address) as session:
        assert getattr(owner, step) is original
        assert session.identity.name == members.primary


def test_search_for_a_member_counts_toward_the_timeout_of_a_login(members, monkeypatch):
    address, timeouts_s, timeout = members.address(), [], pymongo.timeout
    search = MongoSession._wait_for_member
    monkeypatch.setattr(MongoSession, "_wait_for_member", lambda session: search(session) + 1)
    monkeypatch.setattr(pymongo, "timeout", lambda s: timeouts_s.append(s) or timeout(None))
    with session_at(address):
        assert 0 < timeouts_s[0] <= CONNECT_TIMEOUT_S - 1


def test_write_that_the_client_abandons_on_a_frozen_primary_has_timed_out(members):
    tls = f"tls=true&tlsCAFile={members.certificates.ca}"
    member = psutil.Process(members._children[members.hosts.index(members.primary)].pid)
    with session_at(members.address(f"heartbeatFrequencyMS=500&{tls}")) as session:
        member.suspend()
        try:
            error = error_of(session.write, 1)
        finally:
            member.resume()
    wait_for(members.is_whole, "the replica set to recover")
    assert (error.symptom, error.is_definite) == (Symptom.TIMED_OUT, False)


def test_secondaries_are_read_only_and_a_load_balancer_does_not_hide_the_new_primary(
    members, require_program
):
    require_program(*HAPROXY)
    (closed_port,) = free_ports(1)
    ports = {host: int(host.rpartition(":")[2]) for host in members.hosts}
    error = login_error(members.address(hosts=members.secondary))
    assert error.symptom is Symptom.READ_ONLY
    assert "pass the URL parameter replicaSet=quorumeter" in str(error)
    with running_haproxy([*ports.values()]) as proxy:
        proxy.switch_to(ports[old_primary := members.primary])
        # With this option, the client replaces its connection before each write.
        balanced = members.address("maxIdleTimeMS=1", hosts=f"{HOST}:{proxy.port}")
        with session_at(balanced) as reconnecting, session_at(members.address()) as pooled:
            assert "only the URL's host is used" in reconnecting.describe().durability
            assert reconnecting.identity.name == old_primary
            with members.without_primary():
                error = error_of(pooled.write, 1)
                assert (error.symptom, error.is_definite) == (Symptom.READ_ONLY, True)
                assert login_error(members.address()).symptom is Symptom.READ_ONLY
                one_down = members.address(hosts=f"{HOST}:{closed_port},{old_primary}")
                assert login_error(one_down).symptom is Symptom.REFUSED
            proxy.switch_to(ports[members.primary], closes_connections=False)
            reconnecting.write(1)
            assert reconnecting.identity.name == members.primary != old_primary
            reconnecting.drop()


def test_reader_follows_its_read_preference(members, tmp_path):
    reader = members.address("readPreference=secondary")
    arguments = (members.address("w=1"), "--reader", reader)
    with running_drill(tmp_path, *arguments, variables=PASSWORD) as drill:
        drill.wait_for_writes(50)
        with members.not_replicating():
            drill.wait_for_writes(50)
        assert drill.finish() == 0
    reads = drill.summary["reader"]
    assert reads["stale"] > 0
    assert reads["on_leader"] == 0
    assert reads["never_visible"] < reads["writes"]
    assert drill.table not in members.collections()


def test_election_loses_nothing_with_a_majority_and_what_was_rolled_back_with_w_1(
    members, tmp_path
):
    old_primary, index = members.primary, members.hosts.index(members.primary)
    tls = f"tls=true&tlsCAFile={members.certificates.ca}"
    seed_list = members.address(f"w=majority&retryWrites=true&{tls}")
    # Its only seed is killed. With the journal, lost writes survive until the rollback.
    one_seed = members.address("replicaSet=quorumeter&w=1&journal=true", hosts=old_primary)
    start = partial(running_drill, variables=PASSWORD)
    with start(tmp_path / "safe", seed_list) as safe, start(tmp_path / "risky", one_seed) as risky:
        risky.wait_for_writes()
        safe.wait_for_writes()
        uuid = members.collections()[risky.table]
        members.set_election_timeout(1_500)
        with members.not_replicating():
            risky.wait_for_writes()
            injection.begin("crash", members, members.nodes[index])
        members.promote("own")
        members.set_election_timeout(10_000)
        members._children[index].wait()
        members.restart(members.name_of(index))
        for drill in (safe, risky):
            drill.wait_until(
                lambda drill=drill: drill.acknowledged()[-1]["node"] == members.primary,
                "a write on the new primary",
            )
        on_old = {write["key"] for write in risky.acknowledged() if write["node"] == old_primary}
        lost = on_old - set(members.run({"distinct": risky.table, "key": "_id"})["values"])
        for drill in (safe, risky):
            drill.interrupt()
        assert (safe.wait(), risky.wait()) == (0, 1)
    wait_for(members.is_whole, "the old primary to roll back")
    files = (members.home / members.name_of(index) / "rollback" / str(uuid)).glob("*.bson")
    rolled_back = {row["_id"] for file in files for row in bson.decode_all(file.read_bytes())}
    assert risky.summary["lost"] == len(lost)
    # The last writes before a crash can be discarded at startup, without a rollback file.
    assert set() < rolled_back & on_old <= lost
    assert safe.summary["lost"] == 0
    for drill in (safe, risky):
        (failover,) = (outage for outage in drill.summary["outages"] if outage["new_server"])
        assert (failover["old_server"], failover["new_server"]) == (old_primary, members.primary)
        assert failover["seconds_by_symptom"]["refused"] > 0
        assert drill.table not in members.collections()
        assert SECRET not in drill.output + json.dumps(drill.summary)


def test_standalone_server_is_refused(require_server, tmp_path):
    (port,) = free_ports(1)
    options = [f"--bind_ip={HOST}", f"--port={port}", f"--dbpath={tmp_path}", "--nounixsocket"]
    command = [require_server("mongodb"), *options]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            address = f"mongodb://{HOST}:{port}"
            wait_for(lambda: login_error(address).symptom is Symptom.ERROR, "the server to start")
            assert "not in a replica set" in str(login_error(address))
        finally:
            server.kill()


def test_overlapping_attempts_have_bounded_threads_and_sockets_and_leave_none():
    attempts, hosts, process = 30, 3, psutil.Process()
    with socket.create_server((HOST, 0), backlog=attempts) as silent:
        ports = [silent.getsockname()[1], *free_ports(hosts - 1)]
        address = f"mongodb://{','.join(f'{HOST}:{port}' for port in ports)}"
        before = set(threading.enumerate())

        def new_threads():
            return len(set(threading.enumerate()) - before)

        def sockets():
            return sum(bool(s.raddr) and s.raddr.port in ports for s in process.net_connections())

        with ThreadPoolExecutor(attempts) as pool:
            errors = [pool.submit(login_error, address) for _ in range(attempts)]
            time.sleep(CONNECT_TIMEOUT_S / 2)
            assert new_threads() <= attempts * (hosts + 2)
            assert sockets() <= attempts * hosts
        assert {error.result().symptom for error in errors} == {Symptom.TIMED_OUT}
        wait_for(lambda: not new_threads() and not sockets(), "all threads and sockets to end")


@pytest.mark.parametrize(
    "greeting",
    [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", bytes(64)],
    ids=["nothing", "HTTP", "zeros"],
)
def test_server_of_another_kind_causes_an_ordinary_error(greeting):
    with socket.create_server((HOST, 0)) as server, ThreadPoolExecutor(1) as pool:
        error = pool.submit(login_error, f"mongodb://{HOST}:{server.getsockname()[1]}")
        with server.accept()[0] as connection:
            connection.recv(4_096)
            connection.sendall(greeting)
        assert error.result().symptom is (Symptom.ERROR if greeting else Symptom.REFUSED)
