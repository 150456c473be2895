"""How addresses and option files are understood. Nothing here connects to a server."""

import getpass
from pathlib import Path

import pytest

from orchestration.config.target import engines_of, parse_target
from orchestration.engines.mysql.address import resolve
from orchestration.errors import UsageError
from orchestration.load.connections.mysql.url import Server, TlsMode, server_of
from orchestration.load.drivers.base import client_of
from orchestration.runner.clusters import password_of
from tests.orchestration.clusters import cluster_of, described

URL = "mysql://app@127.0.0.1:3307"
MARKER = "hunter2"


def server(address):
    (only,) = resolve(parse_target(address, "--attach")).servers
    return only


@pytest.mark.parametrize(
    ("address", "engines"),
    [
        ("mysql+pymysql://db1", ["mariadb", "mysql"]),
        ("jdbc:mysql:replication://db1,db2/shop", ["mariadb", "mysql"]),
        ("mariadb+mariadbconnector://db1", ["mariadb"]),
        ("jdbc:mariadb:sequential://db1,db2", ["mariadb"]),
    ],
)
def test_prefix_selects_the_engines(address, engines):
    assert [engine.name for engine in engines_of(parse_target(address, "--attach"))] == engines


@pytest.mark.parametrize(
    ("address", "mode"),
    [
        ("mysql://db1", "PREFERRED"),
        ("mysql://db1?ssl-mode=disabled", "DISABLED"),
        ("mysql://db1?ssl-ca=ca.pem", "VERIFY_CA"),
        ("mysql://db1?ssl-cert=me.pem", "REQUIRED"),
        ("mysql://db1?ssl-mode=REQUIRED&ssl-ca=ca.pem", "REQUIRED"),
        ("mysql://db1?ssl-mode=REQUIRED&ssl-mode=DISABLED", "REQUIRED"),
        ("mysql://db1?ssl-mode=PREFERRED&requireSSL=true", "REQUIRED"),
        ("mysql://db1?ssl-verify-server-cert", "VERIFY_IDENTITY"),
        ("mysql+pymysql://db1", "PREFERRED"),
        ("mysql+pymysql://db1?ssl_disabled=true", "DISABLED"),
        ("mysql+pymysql://db1?ssl_ca=ca.pem", "VERIFY_IDENTITY"),
        ("mysql+pymysql://db1?ssl_ca=ca.pem&ssl_check_hostname=false", "VERIFY_CA"),
        ("mysql+mysqldb://db1?ssl_mode=VERIFY_IDENTITY", "VERIFY_IDENTITY"),
        ("jdbc:mysql://db1/shop?serverTimezone=UTC", "PREFERRED"),
        ("jdbc:mysql://db1?useSSL=false&allowPublicKeyRetrieval=true", "DISABLED"),
        ("jdbc:mysql://db1?useSSL=true", "REQUIRED"),
        ("jdbc:mysql://db1?useSSL=false&sslMode=VERIFY_IDENTITY", "VERIFY_IDENTITY"),
        ("jdbc:mariadb://db1?useSsl=true", "VERIFY_IDENTITY"),
        ("jdbc:mariadb://db1?sslMode=trust", "REQUIRED"),
        ("jdbc:mariadb://db1?sslMode=verify-ca&serverSslCert=ca.pem", "VERIFY_CA"),
    ],
)
def test_mode_is_at_least_what_the_url_means_to_its_own_client(address, mode):
    assert server(address).mode.name == mode
    assert server_of(server(address).url) == server(address)


@pytest.mark.parametrize(
    ("lines", "query", "mode"),
    [
        ("ssl-mode=VERIFY_IDENTITY", "", "VERIFY_IDENTITY"),
        ("ssl-mode=VERIFY_IDENTITY", "ssl-ca=ca.pem", "VERIFY_IDENTITY"),
        ("ssl-mode=VERIFY_IDENTITY", "useSSL=true", "VERIFY_IDENTITY"),
        ("ssl-mode=VERIFY_IDENTITY", "ssl-mode=DISABLED", "DISABLED"),
        ("ssl-mode=VERIFY_IDENTITY", "read_default_file=", "PREFERRED"),
        ("ssl-mode=DISABLED", "ssl-ca=ca.pem", "VERIFY_CA"),
        ("loose_ssl_mode = required", "", "REQUIRED"),
        ("ssl\nssl-ca=ca.pem", "", "VERIFY_CA"),
        ("skip-ssl\nssl-ca=ca.pem\nssl-crl=revoked.pem", "", "DISABLED"),
    ],
)
def test_only_an_explicit_mode_weakens_that_of_the_option_file(option_file, lines, query, mode):
    option_file.write_text(f"[client]\n{lines}")
    assert server(f"{URL}?{query}").mode.name == mode


@pytest.mark.parametrize(
    ("address", "remedy"),
    [
        (f"mysql://db1?ssl-mode={MARKER}", "must be one of DISABLED, PREFERRED"),
        (f"mysql://db1?useSSL={MARKER}", "useSSL must be true or false"),
        ("mysql://db1?ssl-ca=", "ssl-ca has no value"),
        ("mysql://db1?ssl-mode=VERIFY_CA", "Add ssl-ca=FILE"),
        ("mysql://db1?ssl-key=me.key", "Add ssl-cert=FILE"),
        ("mysql://db1?tls=true", "tls is not supported. Configure TLS with ssl-mode"),
        ("jdbc:mysql://db1?trustCertificateKeyStoreUrl=file:a.jks", "with PEM files"),
        ("mysql://db1?autoReconnect=true", "autoReconnect is not supported"),
        ("mysql://db1?charset=latin1", "only as charset=utf8mb4"),
        ("mysql://db1?socket=/run/a.sock", "both a socket and a remote host"),
        (f"mysql://db1:{MARKER}", "invalid host or port"),
        ("jdbc:mysql://db1,,db2", "invalid host or port"),
        ("jdbc:mysql://address=(host=db1)(port=3306)", "HOST or HOST:PORT"),
        (f"jdbc:mysql://db1?user=app&password={MARKER}", "QUORUMETER_PASSWORD"),
        ("mysql://", r"Cannot read the option file .*\.my\.cnf"),
    ],
)
def test_bad_address_is_refused_with_a_remedy_and_not_repeated(address, remedy):
    with pytest.raises(UsageError, match=remedy) as refusal:
        server(address)
    assert "db1" not in str(refusal.value)
    assert MARKER not in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        (f"password={MARKER}", "must consist of groups"),
        (f"[client]\n={MARKER}", "must consist of groups"),
        (f"[client]\nport={MARKER}", "port must be a number"),
        (f"[client]\nssl-mode={MARKER}", r"\.my\.cnf, ssl-mode must be one of"),
        ("[client]\nssl-ca=ca.pem\nssl-crl=revoked.pem", "sets ssl-crl"),
    ],
)
def test_bad_option_file_is_refused_and_not_quoted(option_file, text, remedy):
    option_file.write_text(text)
    with pytest.raises(UsageError, match=remedy) as refusal:
        server(URL)
    assert MARKER not in str(refusal.value)


def test_option_file_is_read_as_the_mysql_client_reads_it(option_file):
    option_file.write_text(
        "!includedir /nowhere\n[mysqld]\nport = 1\n[client]\nuser = old\n  user = app  # comment\n"
        "password = 'a #b=c'\n[client]\nhost = db1\nport=3307\nsocket=/run/a.sock\n"
        "ssl_ca = ~/ca.pem\ndefault-character-set = latin1\n"
    )
    ca = str(option_file.with_name("ca.pem"))
    assert server("mysql://") == Server(
        user="app", host="db1", port=3307, mode=TlsMode.VERIFY_CA, ca=ca
    )
    assert resolve("mysql://").password == "a #b=c"
    assert "a #b=c" not in repr(resolve("mysql://"))


def test_host_in_the_url_takes_neither_port_nor_socket_from_the_option_file(option_file):
    option_file.write_text("[client]\nport=3307\nsocket=/run/a.sock")
    assert server("mysql://app@localhost") == Server(user="app", port=3306, mode=TlsMode.PREFERRED)
    socket = str(Path("/run/a.sock").absolute())
    assert server("mysql://") == Server(user=getpass.getuser(), socket=socket)


def test_option_file_has_the_last_say_on_the_password_and_only_for_its_user(
    option_file, monkeypatch
):
    def password(url):
        return password_of(described("mysql", url=url)[0])

    option_file.write_text("[client]\nuser=app\npassword=from-file")
    assert (password(URL), password("mysql://other@127.0.0.1")) == ("from-file", "")
    for variable in ("MYSQL_PWD", "QUORUMETER_PASSWORD"):
        monkeypatch.setenv(variable, f"from-{variable}")
        assert password(URL) == f"from-{variable}"


@pytest.mark.parametrize(
    "url", ["mariadb://app@db1", "mysql://app%40shop@[::1]:3307/shop?ssl-mode=disabled"]
)
def test_complete_url_is_reported_as_it_was_given(url):
    assert cluster_of("mariadb", url=parse_target(url, "--attach")).leader_url == url


def test_replicas_inherit_the_user_and_tls_of_the_primary():
    replicas = ("mysql://db2", "mysql://other@db3?ssl-mode=DISABLED")
    cluster = cluster_of("mysql", url=f"{URL}?ssl-mode=VERIFY_IDENTITY", follower_urls=replicas)
    inherited = "mysql://app@db2:3306?ssl-mode=VERIFY_IDENTITY"
    assert [*cluster.follower_urls] == [inherited, replicas[1]]
    with pytest.raises(UsageError, match="--follower must name one server"):
        _ = cluster_of("mysql", url=URL, follower_urls=("jdbc:mysql://db2,db3",)).follower_urls


@pytest.mark.parametrize(
    ("query", "remedy"),
    [
        ("ssl-ca={folder}/none.pem", "does not exist"),
        ("ssl-ca={folder}/text.pem", "Set ssl-ca to a certificate in PEM format"),
        ("ssl-cert={folder}/text.pem", "its unencrypted key in PEM format"),
    ],
)
def test_unusable_certificate_is_refused_before_connecting(tmp_path, query, remedy):
    (tmp_path / "text.pem").write_text("not a certificate")
    url = f"{URL}?{query.format(folder=tmp_path)}"
    with pytest.raises(UsageError, match=remedy):
        cluster_of("mysql", url=url)._connector(url)
    with pytest.raises(ValueError, match=remedy):
        client_of("mariadb")(url)


@pytest.mark.parametrize("url", [f"{URL}?tls=true", "jdbc:mysql://db1,db2", "mysql://"])
def test_driver_refuses_what_it_would_not_honor(url):
    with pytest.raises(ValueError, match=r"not supported|must name one server"):
        client_of("mariadb")(url)


def test_unsupported_tls_option_of_the_file_does_not_matter_unless_tls_is_asked_for(option_file):
    option_file.write_text("[client]\ntls-version=TLSv1.3")
    assert server("mysql://db1").mode == TlsMode.PREFERRED
    assert server("mysql://db1?ssl-mode=PREFERRED").mode == TlsMode.PREFERRED
    with pytest.raises(UsageError, match="sets tls-version"):
        server("mysql://db1?ssl-mode=REQUIRED")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_password_files_can_come_from_powershell(option_file, tmp_path, encoding):
    spec, _ = described("mysql", url="mysql://db1")
    option_file.write_bytes("[client]\r\npassword=sécret\r\n".encode(encoding))
    (path := tmp_path / "password").touch(mode=0o600)
    path.write_bytes("sécret\r\n".encode(encoding))
    assert password_of(spec) == password_of(spec, path) == "sécret"


def test_password_in_another_encoding_is_refused_instead_of_altered(option_file, tmp_path):
    spec, _ = described("mysql", url="mysql://db1")
    (path := tmp_path / "password").touch(mode=0o600)
    path.write_bytes("sécret".encode("cp1252"))
    with pytest.raises(UsageError, match="Save it as UTF-8"):
        password_of(spec, path)
    option_file.write_bytes("[client]\npassword=sécret\n".encode("cp1252"))
    with pytest.raises(UsageError, match="Save it as UTF-8") as refusal:
        password_of(spec)
    assert "cret" not in str(refusal.value)


def test_servers_at_two_sockets_are_two_clusters():
    engine = engines_of("mysql://app@localhost")[0]
    first, again, other = (
        engine.cluster_address(f"mysql://app@localhost?{query}")
        for query in ("socket=/run/a", "unix_socket=%2Frun%2Fa", "socket=/run/b")
    )
    assert first == again != other
