"""Each address form and TLS mode, for the cluster class and the driver, against real servers."""

import json
import re
from contextlib import ExitStack, closing, contextmanager
from functools import cache
from urllib.parse import quote, urlsplit

import pytest

from orchestration.config.target import parse_target
from orchestration.engines.base.cleanup import journal
from orchestration.engines.base.ownership import give
from orchestration.engines.lifecycle import inspect_cluster
from orchestration.errors import ClusterError
from orchestration.load.drivers.base import DriverError, client_of
from orchestration.runner.clusters import password_of
from orchestration.system.network import HOST, free_ports
from tests.certificates import temporary_certificates
from tests.cluster.tool import Tool
from tests.orchestration.clusters import cluster_of, described

SECRET = "their-own-secret"
CIPHER = "SHOW SESSION STATUS LIKE 'Ssl_cipher'"
SESSION = "SELECT @@port, host FROM information_schema.processlist WHERE id = CONNECTION_ID()"


class Servers:
    """A primary with TLS. MariaDB also has a replica, which has no TLS."""

    def __init__(self, engine, folder, certificates):
        self.engine, self.certificates = engine, certificates
        self.cluster = cluster_of(
            engine,
            followers=int(engine == "mariadb"),
            log_dir=folder / "nodes",
            data_dir=folder / "data",
            ack="memory",
            secret=SECRET,
        )
        self._plain_command, self.cluster._command = self.cluster._command, self._command

    def _command(self, index, port):
        if index:
            return self._plain_command(index, port)
        self._install(self.certificates.server.combined.read_bytes())
        files = {"ca": self.certificates.ca, "cert": self._pem, "key": self._pem}
        options = [f"--ssl-{name}={path}" for name, path in files.items()]
        return [*self._plain_command(index, port), *options]

    @property
    def _pem(self):
        return self.cluster.home / "server.pem"

    def _install(self, content):
        self._pem.unlink(missing_ok=True)
        self._pem.write_bytes(content)
        give(self._pem, self.cluster.account)

    @property
    def ports(self):
        return [urlsplit(node.url).port for node in self.cluster.nodes]

    @property
    def socket(self):
        return self.cluster.home / "0" / "mysql.sock"

    def url(self, query="", user="quorumeter", index=0):
        query = query.format_map(vars(self.certificates))
        return f"mysql://{user}@{HOST}:{self.ports[index]}?{query}".rstrip("?")

    def sql(self, statement):
        return self.cluster._ask(self.cluster.leader_url, statement)

    @contextmanager
    def presenting(self, content):
        """With an empty certificate, MySQL stops offering TLS."""
        reload = {"mariadb": "FLUSH SSL", "mysql": "ALTER INSTANCE RELOAD TLS NO ROLLBACK ON ERROR"}
        try:
            self._install(content)
            self.sql(reload[self.engine])
            yield
        finally:
            self._install(self.certificates.server.combined.read_bytes())
            self.sql(reload[self.engine])

    @contextmanager
    def setting(self, name):
        self.sql(f"SET GLOBAL {name} = ON")
        try:
            yield
        finally:
            self.sql(f"SET GLOBAL {name} = OFF")


@pytest.fixture(scope="module")
def start(require_server, tmp_path_factory):
    with ExitStack() as stack:
        certificates = stack.enter_context(temporary_certificates())

        @cache
        def started(engine):
            require_server(engine)
            servers = Servers(engine, tmp_path_factory.mktemp(engine), certificates)
            stack.callback(servers.cluster.stop)
            servers.cluster.start()
            servers.sql("DROP DATABASE quorumeter")
            servers.sql(f"CREATE USER certified IDENTIFIED BY '{SECRET}' REQUIRE X509")
            servers.sql(f"CREATE USER nearby@localhost IDENTIFIED BY '{SECRET}'")
            return servers

        yield started


@pytest.fixture(params=["mariadb", "mysql"])
def servers(start, request):
    return start(request.param)


@pytest.fixture
def mariadb(start):
    return start("mariadb")


@pytest.fixture(autouse=True)
def _password(monkeypatch):
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)


def attach(servers, address):
    spec, _ = described(servers.engine, url=parse_target(address, "--attach"))
    return inspect_cluster(
        *described(servers.engine, url=spec.attached.url, secret=password_of(spec))
    )


def driver_for(cluster):
    return client_of(cluster.engine.driver)(cluster.leader_url, cluster.secret)


def ask_both(servers, address, query):
    """Return the row that a query yields in the control session and in a session of the driver."""
    with attach(servers, address) as cluster:
        (of_control,) = cluster._ask(cluster.leader_url, query)
        with closing(driver_for(cluster)._connect()) as connection, connection.cursor() as cursor:
            cursor.execute(query)
            return of_control, cursor.fetchone()


def is_encrypted(servers, address):
    (answer,) = {bool(cipher) for _, cipher in ask_both(servers, address, CIPHER)}
    return answer


def assert_refused(servers, address, remedy):
    with attach(servers, address) as cluster:
        with pytest.raises(ClusterError, match=remedy):
            cluster.check()
        with pytest.raises(DriverError) as refusal:
            driver_for(cluster).prepare(None)
    assert re.search(remedy, refusal.value.detail)


# --- TLS ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", True),
        ("ssl-mode=DISABLED", False),
        ("ssl-mode=PREFERRED", True),
        ("ssl-mode=REQUIRED", True),
        ("ssl-mode=VERIFY_CA&ssl-ca={ca}", True),
        ("ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}", True),
    ],
)
def test_mode_decides_whether_sessions_are_encrypted(servers, query, expected):
    assert is_encrypted(servers, servers.url(query)) == expected


@pytest.mark.parametrize("mode", ["VERIFY_CA", "VERIFY_IDENTITY"])
def test_certificate_of_another_authority_is_refused(servers, mode):
    url = servers.url(f"ssl-mode={mode}&ssl-ca={{other_ca}}")
    assert_refused(servers, url, r"not signed by an authority in .*other-ca\.pem.*Set ssl-ca")


def test_wrong_host_name_is_refused_until_the_remedy_is_applied(servers):
    with servers.presenting(servers.certificates.wrong_name.combined.read_bytes()):
        url = servers.url("ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}")
        assert_refused(servers, url, f"not valid for {HOST}.*ssl-mode=VERIFY_CA")
        assert is_encrypted(servers, url.replace("VERIFY_IDENTITY", "VERIFY_CA"))


def test_without_an_authority_the_system_store_decides(servers, monkeypatch):
    url = servers.url("ssl-mode=VERIFY_IDENTITY")
    assert_refused(servers, url, "the system's certificate store")
    monkeypatch.setenv("SSL_CERT_FILE", str(servers.certificates.ca))
    assert is_encrypted(servers, url)


def test_server_that_requires_tls_is_explained(servers):
    with servers.setting("require_secure_transport"):
        assert_refused(
            servers, servers.url("ssl-mode=DISABLED"), "requires TLS.*add ssl-mode=VERIFY_IDENTITY"
        )
        assert is_encrypted(servers, servers.url())


def test_only_preferred_falls_back_on_a_server_without_tls(servers):
    replica = len(servers.ports) - 1
    with ExitStack() as stack:
        if not replica:
            stack.enter_context(servers.presenting(b""))
        assert not is_encrypted(servers, servers.url("ssl-mode=PREFERRED", index=replica))
        for mode in ("REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY"):
            url = servers.url(f"ssl-mode={mode}&ssl-ca={{ca}}", index=replica)
            assert_refused(servers, url, f"does not offer TLS, which ssl-mode={mode} requires")


def test_client_certificate_is_presented(servers):
    url = servers.url("ssl-ca={ca}", "certified")
    assert_refused(servers, url, "add ssl-cert=FILE and ssl-key=FILE")
    client = servers.certificates.client
    assert is_encrypted(servers, f"{url}&ssl-cert={client.certificate}&ssl-key={client.key}")
    with temporary_certificates() as foreign:
        assert_refused(servers, f"{url}&ssl-cert={foreign.client.combined}", "server trusts the")


@pytest.mark.parametrize("password", ["pässword£", "密码"])
@pytest.mark.parametrize("query", ["", "ssl-mode=DISABLED"])
def test_password_is_sent_as_utf8(servers, monkeypatch, password, query):
    servers.sql("DROP USER IF EXISTS accented")
    servers.sql(f"CREATE USER accented IDENTIFIED BY '{password}'")
    monkeypatch.setenv("QUORUMETER_PASSWORD", password)
    assert ask_both(servers, servers.url(query, "accented"), "SELECT 1") == ((1,), (1,))


def test_password_that_was_set_in_latin1_is_accepted_once_it_is_set_again(mariadb, monkeypatch):
    (digest,), _ = ask_both(mariadb, mariadb.url(""), "SELECT PASSWORD(_latin1 x'70e4')")
    mariadb.sql(f"CREATE OR REPLACE USER legacy IDENTIFIED BY PASSWORD '{digest}'")
    monkeypatch.setenv("QUORUMETER_PASSWORD", "pä")
    assert_refused(mariadb, mariadb.url("", "legacy"), "Access denied")
    mariadb.sql("ALTER USER legacy IDENTIFIED BY 'pä'")
    assert ask_both(mariadb, mariadb.url("", "legacy"), "SELECT 1") == ((1,), (1,))


def test_driver_reaches_replicas_with_the_tls_of_the_primary(mariadb):
    query = "ssl-mode=VERIFY_CA&ssl-ca={ca}"
    driver = client_of("mariadb")(mariadb.url(query), SECRET)
    assert driver.followers() == [mariadb.url(query, index=1)]


# --- addresses ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        ("mariadb://quorumeter@{primary}/shop", True),
        ("mysql+pymysql://quorumeter@{primary}/shop?charset=utf8mb4&ssl_ca={ca}", True),
        ("mariadb+mariadbconnector://quorumeter@{primary}/shop", True),
        ("jdbc:mysql://{primary}/shop?user=quorumeter&useSSL=false", False),
        ("jdbc:mysql://{primary}/shop?user=quorumeter&sslMode=REQUIRED", True),
        ("jdbc:mariadb://{primary}/?sslMode=verify-full&serverSslCert={ca}", True),
        ("jdbc:mysql://{down},{replica},{primary}/shop?user=quorumeter", True),
        ("jdbc:mariadb:replication://{replica},{primary}/shop?useSsl=false", False),
    ],
)
def test_address_leads_both_connections_to_the_primary(mariadb, form, expected):
    names, ports = ("primary", "replica", "down"), [*mariadb.ports, *free_ports(1)]
    hosts = {name: f"{HOST}:{port}" for name, port in zip(names, ports, strict=True)}
    address = form.format(ca=mariadb.certificates.ca, **hosts)
    assert ask_both(mariadb, address, "SELECT @@port") == ((ports[0],), (ports[0],))
    assert is_encrypted(mariadb, address) == expected


def test_list_without_a_primary_says_what_each_server_is(mariadb):
    hosts = ",".join(f"{HOST}:{port}" for port in (*mariadb.ports, *free_ports(1)))
    with (
        mariadb.setting("read_only"),
        attach(mariadb, f"jdbc:mysql://{hosts}") as cluster,
        pytest.raises(ClusterError, match=r"None of .* is read-only.* is a replica.* failed"),
    ):
        cluster.check()


def test_list_with_two_primaries_is_refused(mariadb, start):
    hosts = f"{HOST}:{mariadb.ports[0]},{HOST}:{start('mysql').ports[0]}"
    with (
        attach(start("mysql"), f"jdbc:mysql://{hosts}") as cluster,
        pytest.raises(ClusterError, match="Several of the listed servers accept writes"),
    ):
        cluster.check()


@pytest.mark.parametrize(
    "form",
    [
        "mysql://nearby@localhost?socket={path}",
        "mysql://nearby@{encoded}",
        "mysql+pymysql://nearby@/shop?unix_socket={path}",
        "jdbc:mariadb://localhost/shop?user=nearby&localSocket={path}",
        "mysql://",
    ],
)
def test_unix_socket(mariadb, option_file, form):
    if form == "mysql://":
        option_file.write_text(f"[client]\nuser=nearby\nsocket={mariadb.socket}")
    address = form.format(path=mariadb.socket, encoded=quote(str(mariadb.socket), safe=""))
    # A TCP session would have a port after its host.
    assert set(ask_both(mariadb, address, SESSION)) == {(mariadb.ports[0], "localhost")}


def test_confirmation_says_how_the_address_was_understood(mariadb, option_file):
    def warning(address):
        with attach(mariadb, address) as cluster:
            return cluster.warning()

    assert "Connections are not encrypted" in warning(mariadb.url("ssl-mode=DISABLED"))
    assert "option file" not in warning(mariadb.url())
    option_file.write_text("[client]\nssl-mode=PREFERRED")
    text = warning("jdbc:mysql://" + ",".join(f"{HOST}:{port}" for port in mariadb.ports[::-1]))
    assert f"sends load to {mariadb.url()}. " in text
    assert "is the primary among the 2 listed" in text
    assert f"The option file {option_file} was read" in text
    assert "use TLS, and do not verify" in text


@pytest.mark.parametrize(
    ("prefix", "mode", "recorded"),
    [("", "REQUIRED", ""), ("jdbc:", "DISABLED", ""), ("jdbc:", "PREFERRED", "ssl-mode=PREFERRED")],
)
def test_journal_entry_of_a_released_version_is_found(mariadb, option_file, prefix, mode, recorded):
    """Released versions read no option file, or had another default mode."""
    option_file.write_text(f"[client]\nssl-mode={mode}\n")
    journal.record_settings(mariadb.url(recorded), {"rpl_semi_sync_master_enabled": "the owner's"})
    with attach(mariadb, prefix + mariadb.url()) as cluster:
        assert cluster.leader_url != mariadb.url(recorded)
        assert "the owner's" in cluster.warning()


def test_option_file_does_not_affect_a_local_cluster(mariadb, option_file):
    option_file.write_text(
        f"[client]\nuser=nobody\npassword=wrong\nhost={HOST}\nport={free_ports(1)[0]}\n"
        f"ssl-mode=VERIFY_CA\nssl-ca={mariadb.certificates.other_ca}"
    )
    mariadb.cluster._forget(mariadb.cluster.leader_url)
    mariadb.cluster._connectors.clear()
    assert mariadb.sql("SELECT @@port") == [(mariadb.ports[0],)]
    driver_for(mariadb.cluster)._connect().close()


def test_existing_mysql_counts_transactions(start):
    mysql = start("mysql")
    with attach(mysql, mysql.url()) as cluster:
        before = cluster.positions().leader
        for statement in ("CREATE DATABASE counted", "FLUSH BINARY LOGS", "DROP DATABASE counted"):
            mysql.sql(statement)
        assert (cluster.positions().leader - before, cluster.engine.lag_unit) == (2, "transaction")


def test_sweep_over_verified_tls_with_everything_in_the_option_file(mariadb, option_file, tmp_path):
    """The account cannot log in without TLS and a certificate, so all its sessions had both."""
    certificates, out = mariadb.certificates, tmp_path / "out"
    mariadb.sql("GRANT ALL ON *.* TO certified")
    option_file.write_text(
        f"[client]\nuser=certified\npassword={SECRET}\nhost={HOST}\nport={mariadb.ports[0]}\n"
        f"ssl-mode=VERIFY_IDENTITY\nssl-ca={certificates.ca}\n"
        f"ssl-cert={certificates.client.certificate}\nssl-key={certificates.client.key}"
    )
    inserts = mariadb.cluster.written()
    done = Tool(tmp_path).run(
        *("sweep", "--attach", "mysql://", "--yes", "--out", out, "--k", "1", "--trials", "1"),
        *("--rate", "20", "--duration", "1", "--warmup", "0.2"),
        *("--follower", mariadb.url("ssl-mode=DISABLED", index=1)),
        HOME=str(tmp_path),
        QUORUMETER_PASSWORD="",
    )
    output = " ".join((done.stdout + done.stderr).split())
    assert done.returncode in {0, 2}, output  # 2 on a busy machine
    assert "verify the server's certificate and host name" in output
    (cell,) = json.loads((out / "latest" / "summary.json").read_text("utf-8"))["cells"]
    assert cell["parity"] == "match"
    assert mariadb.cluster.written() > inserts
    assert SECRET not in output
    files = [path for path in out.rglob("*") if path.is_file()]
    assert not [path for path in files if SECRET.encode() in path.read_bytes()]
