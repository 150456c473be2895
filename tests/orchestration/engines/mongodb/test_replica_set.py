"""Attaching to a real replica set by each form of address, and with each TLS mode."""

import json
import socket
from contextlib import closing, contextmanager
from types import SimpleNamespace
from urllib.parse import urlsplit

import dns.name
import dns.resolver
import pytest

from orchestration.config.target import parse_target
from orchestration.engines.interface.registry import find
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.drivers.base import Committed, DriverError, Read, Write, client_of
from orchestration.system.network import HOST, free_ports
from tests.certificates import CLIENT_NAME, WRONG_NAME, temporary_certificates
from tests.cluster.tool import Tool, run_folder
from tests.orchestration.clusters import cluster_of, described
from tests.orchestration.engines.attaching import attach_and_be_killed, sweep
from tests.orchestration.engines.mongodb.members import ReplicaSet
from tests.orchestration.engines.runbooks.clients import mongosh

SECRET = "secret-of-the-replica-set"
# The target of an SRV record must be in the domain of its name. With this name, the target can be
# 127.0.0.1, for which the members' certificate is valid.
SRV_NAME = "cluster.0.0.1"
# A connection that cannot succeed is tried again until this timeout.
IMPATIENT = "serverSelectionTimeoutMS=1500"


@pytest.fixture(autouse=True)
def _own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


@pytest.fixture(scope="module", autouse=True)
def _stub_resolver():
    """Only `WRONG_NAME` resolves, to this machine. It outlasts the threads of a closed client."""
    getaddrinfo = socket.getaddrinfo

    def get_address(host, *arguments, **options):
        assert host in {HOST, WRONG_NAME}
        return getaddrinfo(HOST, *arguments, **options)

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(socket, "getaddrinfo", get_address)
        yield


@pytest.fixture(autouse=True)
def records(monkeypatch):
    """The SRV and TXT records of the stub resolver, by name and type."""
    records = {}

    def resolve(name, record_type, **_options):
        if (name, record_type) not in records:
            raise dns.resolver.NXDOMAIN
        return records[name, record_type]

    monkeypatch.setattr(dns.resolver, "resolve", resolve)
    return records


@pytest.fixture
def srv_address(members, records):
    """Its SRV record has only the secondary. The user does not exist in the database shop."""
    port = int(members.secondary.rpartition(":")[2])
    records[f"_mongodb._tcp.{SRV_NAME}", "SRV"] = [
        SimpleNamespace(target=dns.name.from_text(HOST), port=port)
    ]
    records[SRV_NAME, "TXT"] = [
        SimpleNamespace(strings=[b"replicaSet=quorumeter&authSource=admin"])
    ]
    return f"mongodb+srv://quorumeter@{SRV_NAME}/shop"


@pytest.fixture(scope="module")
def certificates():
    with temporary_certificates() as certificates:
        yield certificates


@pytest.fixture(scope="module")
def members(require_server, certificates, tmp_path_factory):
    require_server("mongodb")
    folder = tmp_path_factory.mktemp("mongodb")
    members = ReplicaSet(
        find("mongodb"),
        *described(
            "mongodb",
            followers=1,
            ack="memory",
            secret=SECRET,
            log_dir=folder / "nodes",
            data_dir=folder / "data",
        ),
    )
    members.certificates = certificates
    try:
        members.start()
        members._ask(members.leader_url, {"drop": "kv"}, "quorumeter")
        yield members
    finally:
        members.stop()


@pytest.fixture
def fill(members, certificates):
    """Fills the placeholders of an address."""
    (closed_port,) = free_ports(1)
    return lambda address: address.format(
        primary=members.primary,
        secondary=members.secondary,
        alias=members.primary.replace(HOST, WRONG_NAME),
        down=f"{HOST}:{closed_port}",
        ca=certificates.ca,
        other_ca=certificates.other_ca,
        client=certificates.client.combined,
    )


@contextmanager
def attached(address, secret=SECRET, **options):
    cluster = cluster_of("mongodb", url=parse_target(address, "--attach"), secret=secret, **options)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


def assert_load_reaches(cluster):
    with closing(client_of("mongodb")(cluster.leader_url, cluster.secret)) as driver:
        driver.prepare(1)
        assert driver.ask(Write("key", "value")) == Committed(None, None)
        assert driver.ask(Read("key")) == "value"
    assert cluster.contents(cluster.leader_url) == {"key": "value"}


@pytest.mark.parametrize(
    "address",
    [
        "{primary},{secondary}",
        "{secondary},{primary}/?replicaSet=quorumeter;journal=true",
        "{down},{secondary}/admin?replicaSet=quorumeter",
        "{secondary}/?replicaSet=quorumeter",
        "{secondary}/?directConnection=false",
        "{primary}/?directConnection=false",
    ],
)
def test_primary_is_found(members, fill, address):
    with attached(fill(f"mongodb://quorumeter@{address}")) as cluster:
        assert urlsplit(cluster.leader_url).netloc == f"quorumeter@{members.primary}"
        assert f"{members.primary} is the current primary of" in cluster.warning()
        assert cluster.ack() == ("fsync" if "journal" in address else "memory")
        assert_load_reaches(cluster)
    assert not members.has_collection()


def test_primary_keeps_the_name_under_which_it_was_given(fill):
    """Behind a tunnel, its own name does not work."""
    address = fill("mongodb://quorumeter@{alias}/?replicaSet=quorumeter")
    with attached(address) as cluster:
        assert cluster.leader_url == address


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("{secondary}/?", "is a secondary.* replicaSet=quorumeter"),
        ("{secondary}/?replicaSet=quorumeter&directConnection=true&", "is a secondary"),
        ("{down},{down}/?", "Cannot find the primary .* is unreachable .*Connection refused"),
        ("{primary},{secondary}/?replicaSet=other&", "none of its hosts is a member"),
        ("{primary},{secondary}/?tlsCAFile={other_ca}&", "CERTIFICATE_VERIFY_FAILED"),
    ],
)
def test_failure_has_its_reason(fill, address, reason):
    with (
        pytest.raises(ClusterError, match=reason),
        attached(fill(f"mongodb://quorumeter@{address}{IMPATIENT}")),
    ):
        pass


def test_wrong_password_is_a_refusal(fill):
    address = fill("mongodb://quorumeter@{secondary},{primary}")
    with pytest.raises(RefusedError, match="Authentication failed"), attached(address, "wrong"):
        pass


def test_srv_name_implies_tls_and_adds_its_txt_record(members, fill, records, srv_address):
    options = fill("tlsCAFile={ca}")
    with attached(f"{srv_address}?{options}") as cluster:
        assert cluster.leader_url == (
            f"mongodb://quorumeter@{members.primary}/shop?{options}"
            "&replicaSet=quorumeter&authSource=admin&tls=true"
        )
        records.clear()  # neither the load generator nor the cleanup depends on them
        assert_load_reaches(cluster)
    assert not members.has_collection()


def test_srv_name_verifies_the_certificate_by_default(srv_address):
    address = f"{srv_address}?{IMPATIENT}"
    with pytest.raises(ClusterError, match="CERTIFICATE_VERIFY_FAILED"), attached(address):
        pass


def test_srv_name_without_a_record_is_reported():
    with (
        pytest.raises(ClusterError, match="does not exist"),
        attached(f"mongodb+srv://quorumeter@{SRV_NAME}"),
    ):
        pass


@pytest.mark.parametrize(
    "address",
    [
        "{primary}/?tls=true&tlsCAFile={ca}",
        "{alias}/?tls=true&tlsCAFile={ca}&tlsAllowInvalidHostnames=true",
        "{alias}/?tls=true&tlsCAFile={other_ca}&tlsInsecure=true",
        "{secondary},{primary}/?tls=true&tlsInsecure=true",
    ],
)
def test_tls_connection_is_accepted(fill, address):
    with attached(fill(f"mongodb://quorumeter@{address}")) as cluster:
        assert "tls=true" in cluster.leader_url
        assert_load_reaches(cluster)


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("{primary}/?tls=true&tlsCAFile={other_ca}", "CERTIFICATE_VERIFY_FAILED"),
        ("{alias}/?tls=true&tlsCAFile={ca}", "Hostname mismatch"),
    ],
    ids=["wrong CA", "wrong host name"],
)
def test_wrong_certificate_is_refused(fill, address, reason):
    url = fill(f"mongodb://quorumeter@{address}&{IMPATIENT}")
    with pytest.raises(ClusterError, match=f"{reason}.* pass the CA"), attached(url):
        pass
    with closing(client_of("mongodb")(url, SECRET)) as driver:
        with pytest.raises(DriverError) as failure:
            driver.prepare(1)
        assert reason in failure.value.detail


def test_client_certificate_takes_the_place_of_a_password(members, fill):
    roles = [{"role": "root", "db": "admin"}]
    user = {"createUser": f"CN={CLIENT_NAME}", "roles": roles}
    members._ask(members.leader_url, user, "$external")
    address = fill(
        f"mongodb://CN%3D{CLIENT_NAME}@"
        "{secondary},{primary}/?authMechanism=MONGODB-X509&tlsCAFile={ca}&tlsCertificateKeyFile={client}"
    )
    with attached(address, secret="") as cluster:
        assert_load_reaches(cluster)


@pytest.mark.parametrize(
    "options",
    [
        "w=0&retryWrites=true&readPreference=secondary&readPreferenceTags=dc:a",
        "w=twoZones&timeoutMS=20000&wtimeoutMS=9000&uuidRepresentation=standard",
    ],
)
def test_load_keeps_its_own_w_and_takes_the_pool_of_the_address(members, fill, options):
    address = fill(
        "mongodb://quorumeter@{secondary},{primary}/?minPoolSize=2&socketTimeoutMS=7000&"
    )
    with attached(address + options) as cluster:
        assert_load_reaches(cluster)
        assert "w = k + 1" in cluster.warning()
        with closing(client_of("mongodb")(cluster.leader_url, SECRET)) as driver:
            driver.prepare(1)
            pool = driver._client.options.pool_options
            assert (pool.min_pool_size, pool.socket_timeout) == (2, 7)
            assert driver._keys.write_concern.document["w"] == 2
            assert not driver._client.options.retry_writes
    assert not members.has_collection()


def test_sweep_by_seed_list(members, fill, tmp_path):
    options = fill("replicaSet=quorumeter&tlsCAFile={ca}")
    address = fill("mongodb://quorumeter@{down},{secondary}/?") + options
    output, manifest, report = sweep(address, tmp_path, QUORUMETER_PASSWORD=SECRET)
    assert f"{members.primary} is the current primary" in output
    assert manifest["leader_url"] == f"mongodb://quorumeter@{members.primary}/?{options}"
    assert members.primary in report
    assert not members.has_collection()


def test_collection_of_a_killed_run_is_dropped_although_the_primary_changes(members, fill):
    attach_and_be_killed("mongodb", fill("mongodb://quorumeter@{primary},{secondary}"), SECRET)
    members.switch_over()
    notes = []
    with attached(fill("mongodb://quorumeter@{primary},{secondary}"), say=notes.append) as cluster:
        assert "did not finish its cleanup" in notes[0]
        assert members.primary in cluster.leader_url
        assert_load_reaches(cluster)
        members.switch_over()
    assert not members.has_collection()


@pytest.mark.parametrize("w", ["1", "majority"])
def test_ack_majority_compares_w_1_with_majority_whatever_the_url_has(fill, w):
    with attached(fill("mongodb://quorumeter@{primary}/?w=") + w, ack="majority") as cluster:
        assert (cluster.only_quorums(), cluster.info().ack) == ((0, 1), "majority")
        for k, sent in ((1, "majority"), (0, 1)):
            cluster.set_quorum(k)
            with closing(client_of("mongodb")(cluster.leader_url, SECRET)) as driver:
                driver.prepare(k)
                assert driver._keys.write_concern.document["w"] == sent


def test_one_statement_grants_all_missing_roles(members, fill):
    members._ask(members.leader_url, {"createUser": "app", "pwd": SECRET, "roles": []}, "shop")
    address = fill("mongodb://app@{primary}/shop")
    with pytest.raises(RefusedError, match="clusterMonitor") as refusal, attached(address):
        pass
    with members._client(members.leader_url) as administrator:
        mongosh(administrator, str(refusal.value).partition("mongosh:\n  ")[2])
    with attached(address) as cluster:
        assert_load_reaches(cluster)
        assert cluster.client_waits()


LOCUSTFILE = """
import os
from pathlib import Path
from locust import User, constant, task
import pymongo

class Shop(User):
    wait_time = constant(0.05)

    def on_start(self):
        k = Path(__file__).with_name("calls").read_text("utf-8").split()[-1]
        client = pymongo.MongoClient(os.environ["SHOP_URL"], w=1 if k == "0" else "majority")
        self.orders = client.shop.orders

    @task
    def order(self):
        with self.environment.events.request.measure("insert", "order"):
            self.orders.insert_one({})
"""


def test_sweep_reconfigures_an_application_and_restores_it(members, fill, tmp_path):
    (tmp_path / "shop.py").write_text(LOCUSTFILE)
    done = Tool(tmp_path).run(
        *("sweep", "--attach", fill("mongodb://quorumeter@{primary}/?w=majority"), "--yes"),
        *("-f", tmp_path / "shop.py", "--set-quorum", f"echo $QUORUMETER_K >> {tmp_path}/calls"),
        *("--users", "1", "--trials", "1", "--duration", "2", "--warmup", "0"),
        *("--out", tmp_path / "out"),
        QUORUMETER_PASSWORD=SECRET,
        SHOP_URL=f"mongodb://quorumeter:{SECRET}@{members.primary}/?directConnection=true",
    )
    assert "(k=1, w=majority)" in " ".join(done.stdout.split()), done.stderr
    summary = json.loads((run_folder(tmp_path / "out") / "summary.json").read_text("utf-8"))
    assert [(cell["k"], cell["ack"]) for cell in summary["cells"]] == [
        (0, "majority"),
        (1, "majority"),
    ]
    assert (tmp_path / "calls").read_text("utf-8").split()[-2:] == ["0", "1"]
