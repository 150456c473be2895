"""Address forms, TLS modes and reads from standbys, against real servers."""

import html
import json
import re
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import quote, urlsplit

import psycopg
import pytest

from orchestration.cli import main
from orchestration.config.target import parse_probe_address, parse_target
from orchestration.engines.base.ownership import give
from orchestration.engines.interface.probe import ProbeError, Symptom
from orchestration.engines.lifecycle import inspect_cluster, open_cluster
from orchestration.engines.postgres import POSTGRES
from orchestration.engines.postgres.local import PARAMETERS, PostgresCluster
from orchestration.engines.postgres.probe import PostgresProbe
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.drivers.base import DriverError, Read, Write, client_of
from orchestration.load.drivers.libpq import MAX_PREPARED, Statements
from tests.certificates import WRONG_NAME, temporary_certificates
from tests.cluster.tool import ROOT, Tool, run_folder
from tests.orchestration.clusters import described

SECRET = "hush-4711-hush"
LOGIN = "user=quorumeter dbname=postgres"
KILLED_RUN = """
import os, sys
from tests.orchestration.clusters import cluster_of
cluster = cluster_of("postgres", url=sys.argv[1])
cluster.start()
cluster.set_quorum(2)
os.kill(os.getpid(), 9)
"""


class ServersWithTls(PostgresCluster):
    """Servers that also accept TLS and Unix sockets, and log every statement."""

    def _command(self, index, port):
        key = Path(shutil.copy(self.certificates.server.key, self.home / f"{index}.key"))
        key.chmod(0o600)
        give(key, self.account)
        options = {
            "ssl": "on",
            "ssl_cert_file": self.certificates.server.certificate,
            "ssl_key_file": key,
            "unix_socket_directories": self.sockets,
            "log_statement": "all",
        }
        return [*super()._command(index, port), *(f"--{n}={value}" for n, value in options.items())]


def local_cluster(folder, followers):
    folders = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    return described("postgres", followers=followers, ack="memory", secret=SECRET, **folders)


@pytest.fixture(scope="module")
def servers(tmp_path_factory, require_server):
    require_server("postgres")
    cluster = ServersWithTls(POSTGRES, *local_cluster(tmp_path_factory.mktemp("tls"), 2))
    with temporary_certificates() as certificates, tempfile.TemporaryDirectory() as sockets:
        Path(sockets).chmod(0o777)
        cluster.certificates, cluster.sockets = certificates, sockets
        try:
            cluster.start()
            cluster._ask(cluster.leader_url, "DROP SCHEMA quorumeter CASCADE")
            yield cluster
        finally:
            cluster.stop()


@pytest.fixture(scope="module")
def words(servers):
    """The values of the placeholders in this file's addresses. Nothing listens at `down`."""
    primary, standby1, standby2 = (urlsplit(node.url).port for node in servers.nodes)
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        ports = [unused.getsockname()[1], standby1, primary, standby2]
        yield {
            **dict(zip(("down", "standby1", "primary", "standby2"), ports, strict=True)),
            "ports": ",".join(map(str, ports)),
            "hosts": ",".join(["127.0.0.1"] * len(ports)),
            "all": ",".join(f"127.0.0.1:{port}" for port in ports),
            "reversed": ",".join(f"127.0.0.1:{port}" for port in reversed(ports)),
            "sockets": servers.sockets,
            "encoded_sockets": quote(servers.sockets, safe=""),
            "ca": servers.certificates.ca,
            "other_ca": servers.certificates.other_ca,
        }


def existing(address, secret=SECRET, followers=()):
    follower_urls = tuple(parse_target(follower, "--follower") for follower in followers)
    url = parse_target(address, "--attach")
    return described("postgres", url=url, secret=secret, follower_urls=follower_urls)


@contextmanager
def driver_of(url, secret=SECRET):
    with closing(client_of("postgres")(url, secret or None)) as driver:
        yield driver


def drill_session(address, secret=SECRET):
    probe = PostgresProbe(parse_probe_address(address, "URL"), secret, "unused")
    return closing(probe.connect(for_writes=True))


def assert_all_reach_the_primary(servers, address, secret=SECRET):
    """Return whether the control connection, the load driver and a drill use TLS."""
    with (
        open_cluster(*existing(address, secret)) as cluster,
        drill_session(address, secret) as session,
    ):
        assert f":{urlsplit(servers.leader_url).port} started" in session.identity.name
        url = cluster.leader_url
        assert f":{urlsplit(servers.leader_url).port}" in url
        assert "," not in url
        assert SECRET not in url + cluster.location.url
        assert f"sends load to {url}." in cluster.warning()
        with driver_of(url, secret) as driver:
            driver.ask(Write("key", address))
            assert servers.contents(servers.leader_url) == {"key": address}
            (connection,) = driver._open
            clients = (cluster._connections[url], connection.client, session._client)
            return [client.pgconn.ssl_in_use for client in clients]


def write_private(path, text):
    path.write_text(text)
    path.chmod(0o600)


def service(words):
    lines = "[shop] host={hosts} port={ports} target_session_attrs=read-write".format(**words)
    return "\n".join([*lines.split(), *LOGIN.split(), f"password={SECRET}", ""])


# --- forms ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "address",
    [
        "postgresql://quorumeter@{all}/postgres",
        "postgres://quorumeter@{reversed}/postgres?target_session_attrs=prefer-standby",
        "postgresql://quorumeter@{hosts}/postgres?port={ports}&load_balance_hosts=random",
        "host={hosts} port={ports} " + LOGIN,
        "host={sockets} port={primary} " + LOGIN,
        "host={sockets},127.0.0.1 port={primary} " + LOGIN,
        "postgresql://quorumeter@{encoded_sockets}:{primary}/postgres",
        "postgresql+psycopg2://quorumeter@127.0.0.1:{primary}/postgres",
        "postgresql+asyncpg://quorumeter@/postgres?host=127.0.0.1:{down}&host=127.0.0.1:{primary}",
        "jdbc:postgresql://{all}/postgres?user=quorumeter&targetServerType=primary&loginTimeout=9",
    ],
)
def test_form_reaches_the_primary(servers, words, address):
    assert_all_reach_the_primary(servers, address.format(**words))


@pytest.mark.parametrize(
    ("address", "file", "variables"),
    [
        ("service=shop", ".pg_service.conf", {}),
        ("postgresql://?service=shop", "services", {"PGSERVICEFILE": "services"}),
        ("postgresql://", ".pg_service.conf", {"PGSERVICE": "shop"}),
    ],
)
def test_service_supplies_hosts_and_password(servers, words, monkeypatch, address, file, variables):
    Path(file).write_text(service(words))
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert_all_reach_the_primary(servers, address, secret="")


def test_variables_and_pgpass_supply_everything(servers, words, home, monkeypatch):
    variables = {"HOST": "{hosts}", "PORT": "{ports}", "USER": "quorumeter", "DATABASE": "postgres"}
    for name, value in variables.items():
        monkeypatch.setenv(f"PG{name}", value.format(**words))
    write_private(home / ".pgpass", f"127.0.0.1:*:postgres:quorumeter:{SECRET}\n")
    assert_all_reach_the_primary(servers, "postgresql://", secret="")


def test_driver_alone_finds_the_primary(words):
    """As when a user starts Locust with --host."""
    address = "host={hosts} port={ports} ".format(**words) + LOGIN
    with driver_of(address) as driver, closing(driver._connect().client) as client:
        assert client.info.port == words["primary"]


def test_driver_tells_a_failed_statement_from_a_lost_session(servers):
    with open_cluster(*existing(servers.leader_url)), driver_of(servers.leader_url) as driver:
        driver.ask(Write("key", "value"))
        (connection,) = driver._open
        with pytest.raises(DriverError) as too_long:
            driver.ask(Write(secrets.token_hex(10_000), "value"))
        assert (too_long.value.code, too_long.value.definite) == ("54000", True)
        assert driver._open == {connection}
        pid = connection.client.info.backend_pid
        servers._ask(servers.leader_url, f"SELECT pg_terminate_backend({pid}, 10000)")
        with pytest.raises(DriverError) as lost:
            driver.ask(Write("key", "lost"))
        assert (lost.value.code, lost.value.definite) == ("57p01", False)
        assert driver.ask(Read("key")) == "value"


def test_statements_survive_errors_and_prepare_a_limited_number(servers):
    with psycopg.connect(servers.leader_url, password=SECRET, autocommit=True) as client:
        statements = Statements(client)
        for _ in range(2):
            with pytest.raises(psycopg.errors.UndefinedTable):
                statements.execute(b"SELECT * FROM missing")
        for number in range(MAX_PREPARED + 2):
            result = statements.execute(b"SELECT $1 + %d" % number, [1])
            assert statements.rows(result) == [(number + 1,)]
        prepared = statements.execute(b"SELECT count(*) FROM pg_prepared_statements")
        assert statements.rows(prepared) == [(MAX_PREPARED,)]
        with pytest.raises(psycopg.NotSupportedError, match="COPY"):
            statements.execute(b"COPY (SELECT 1) TO STDOUT")


def test_follower_address_means_all_its_hosts_but_the_primary(servers, words, home):
    ports = "{standby1},{primary},{standby2}".format(**words)
    three = words | {"ports": ports, "hosts": "127.0.0.1,127.0.0.1,127.0.0.1"}
    (home / ".pg_service.conf").write_text(service(three))
    with open_cluster(*existing("service=shop", "", ["service=shop"])) as cluster:
        expected = [urlsplit(url).port for url in servers.follower_urls]
        assert [urlsplit(url).port for url in cluster.follower_urls] == expected
        assert [replica.status for replica in cluster.compare().replicas] == ["match", "match"]
        with driver_of(cluster.leader_url, "") as driver:
            standby_urls = driver.followers()
        assert [urlsplit(url).port for url in standby_urls] == expected
        with driver_of(standby_urls[0], "") as driver:
            assert driver.ask(Read("key")) is None


def test_without_a_primary_each_host_is_explained(words):
    address = "host=127.0.0.1,127.0.0.1 port={down},{standby1} ".format(**words) + LOGIN
    with inspect_cluster(*existing(address)) as cluster, pytest.raises(ClusterError) as error:
        cluster.quorum()
    _, down, standby = str(error.value).splitlines()
    assert f":{words['down']}/postgres failed" in down
    assert standby.endswith(f":{words['standby1']}/postgres is a standby.")


def test_wrong_password_is_a_refusal_and_is_not_repeated(words):
    address = "host=127.0.0.1,127.0.0.1 port={standby1},{primary} ".format(**words) + LOGIN
    with (
        inspect_cluster(*existing(address, "mistyped")) as cluster,
        pytest.raises(RefusedError, match="password authentication failed") as error,
    ):
        cluster.quorum()
    assert "mistyped" not in str(error.value)


def test_two_primaries_are_refused(words, tmp_path):
    with open_cluster(*local_cluster(tmp_path, 0)) as other:
        ports = f"{words['primary']},{urlsplit(other.leader_url).port}"
        with (
            inspect_cluster(*existing(f"host=127.0.0.1,127.0.0.1 port={ports} {LOGIN}")) as cluster,
            pytest.raises(ClusterError, match="more than one primary"),
        ):
            cluster.quorum()


@pytest.mark.parametrize("is_released", [False, True])
def test_killed_run_is_cleaned_up(servers, words, monkeypatch, is_released):
    """Whatever the order of the hosts; a released version recorded the address as it was typed."""
    first, script = "postgresql://quorumeter@{all}/postgres".format(**words), KILLED_RUN
    second = "postgresql://quorumeter@{reversed}/postgres".format(**words)
    if is_released:
        first = second = f"{first}?target_session_attrs=primary"
        script = script.replace(
            "cluster.start()", "cluster.leader_url = sys.argv[1]; cluster.start()"
        )
    monkeypatch.setenv("PGPASSWORD", SECRET)
    assert (
        subprocess.run([sys.executable, "-c", script, first], cwd=ROOT, check=False).returncode
        == -9
    )
    with open_cluster(*existing(second)) as cluster:
        assert cluster.quorum().k == 0
    assert not servers.has_table(servers.leader_url)


# --- TLS ------------------------------------------------------------------------------------------

# With hostaddr, libpq only compares the name with the certificate, and does not look it up.
MISNAMED = f"host={WRONG_NAME} hostaddr=127.0.0.1 port={{primary}} {LOGIN}"
NAMED = f"host=127.0.0.1 port={{primary}} {LOGIN}"
JDBC = "jdbc:postgresql://127.0.0.1:{primary}/postgres?user=quorumeter&ssl=true"


@pytest.mark.parametrize(
    ("address", "is_encrypted"),
    [
        (NAMED + " sslmode=disable", False),
        (MISNAMED + " sslmode=require", True),
        (MISNAMED + " sslmode=verify-ca sslrootcert={ca}", True),
        (NAMED + " sslmode=verify-full sslrootcert={ca}", True),
        ("postgresql://quorumeter@{all}/postgres?sslmode=verify-full&sslrootcert={ca}", True),
        (JDBC + "&sslrootcert={ca}", True),
    ],
)
def test_tls_mode_is_honored(servers, words, address, is_encrypted):
    assert assert_all_reach_the_primary(servers, address.format(**words)) == [is_encrypted] * 3


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        (NAMED + " sslmode=verify-ca sslrootcert={other_ca}", "certificate verify failed"),
        (NAMED + " sslmode=verify-full sslrootcert={other_ca}", "certificate verify failed"),
        (MISNAMED + " sslmode=verify-full sslrootcert={ca}", "does not match host name"),
        (
            "postgresql://quorumeter@{all}/postgres?sslmode=verify-full&sslrootcert={other_ca}",
            "certificate verify failed",
        ),
        (JDBC, "root certificate file .* does not exist"),
    ],
)
def test_wrong_certificate_is_refused(words, address, reason):
    spec, context = existing(address.format(**words))
    with inspect_cluster(spec, context) as cluster, pytest.raises(ClusterError, match=reason):
        cluster.quorum()
    with driver_of(spec.location.url) as driver, pytest.raises(DriverError) as failure:
        driver.prepare(None)
    assert re.search(reason, failure.value.detail)
    with pytest.raises(ProbeError, match=rf":{words['primary']}: [^;]*{reason}") as rejection:
        drill_session(address.format(**words))
    assert rejection.value.symptom is Symptom.ERROR


# --- whole sweeps ---------------------------------------------------------------------------------

READS = ("--workload", "mixed", "--read-from", "followers", "--k", "1", "--trials", "1")
SHORT = ("--rate", "60", "--duration", "1s", "--warmup", "0s")


def run_sweep(home, *options, **variables):
    """Run the command in the user's home, with no password in its environment."""
    tool = Tool(home)
    finished = subprocess.run(
        tool.command("sweep", *READS, *SHORT, "--out", "out", *options),
        env=tool.environment | {"HOME": str(home), "PYTHONPATH": str(ROOT), **variables},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    output = " ".join((finished.stdout + finished.stderr).split())
    assert finished.returncode in {0, 2}, output
    return output, run_folder(home / "out")


def reads_served(servers):
    logs = (servers.log_of(node.node_id).read_text("utf-8") for node in servers.nodes)
    return [log.count("SELECT value FROM quorumeter.kv WHERE") for log in logs]


def test_sweep_by_a_list_of_hosts_writes_to_the_primary_and_reads_from_standbys(
    servers, words, home
):
    """The workers need a file from the user's home, and one from the working directory."""
    write_private(home / ".pgpass", f"*:*:*:*:{SECRET}\n")
    shutil.copy(words["ca"], "ca.pem")
    login = "/postgres?sslmode=verify-full&sslrootcert=ca.pem"
    address = f"postgresql://quorumeter@{words['all']}{login}"
    standbys = address.replace(f"127.0.0.1:{words['down']},", "")
    before = reads_served(servers)

    output, folder = run_sweep(
        home, "--attach", address, "--follower", standbys, "--workers", "1", "--yes"
    )

    primary = f"postgresql://quorumeter@127.0.0.1:{words['primary']}{login}"
    assert f"sends load to {primary}." in output
    assert json.loads((folder / "manifest.json").read_text("utf-8"))["leader_url"] == primary
    assert f"<td>{html.escape(primary)}</td>" in (folder / "report.html").read_text("utf-8")
    has_served = [now > then for now, then in zip(reads_served(servers), before, strict=True)]
    assert has_served == [False, True, True]
    (row,) = map(json.loads, (folder / "trials.jsonl").read_text("utf-8").splitlines()[-1:])
    assert row["parity"]["status"] == "match"
    assert SECRET not in output
    files = [path for path in folder.rglob("*") if path.is_file()]
    assert not [path for path in files if SECRET.encode() in path.read_bytes()]


@pytest.mark.parametrize("engine", ["postgres", "patroni"])
def test_local_sweep_reads_from_the_standby(engine, home, require_server, monkeypatch):
    require_server(engine)
    monkeypatch.setitem(PARAMETERS, "log_statement", "all")
    options = ("--engine", engine, "--followers", "1", "--out", str(home / "out"))
    assert main.run(["sweep", *READS, *SHORT, *options]) in {0, 2}
    folder = run_folder(home / "out")
    logs = {path.stem: path.read_text("utf-8") for path in folder.rglob("nodes/**/*.log")}
    readers = {name for name, log in logs.items() if "SELECT value FROM quorumeter.kv WHERE" in log}
    writers = {name for name, log in logs.items() if "INSERT INTO quorumeter.kv" in log}
    assert len(readers) == len(writers) == 1
    assert readers != writers
