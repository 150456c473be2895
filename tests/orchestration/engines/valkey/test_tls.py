"""Sweeps of servers that accept only TLS, with a client certificate and a named user."""

import os
import socket
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestration.engines.valkey.client import ask
from orchestration.errors import ClusterError
from orchestration.load.contract.workload import PREFIX
from orchestration.load.drivers.base import Write
from orchestration.load.drivers.valkey import ValkeyProtocol
from orchestration.system.network import HOST, free_ports
from tests.certificates import temporary_certificates
from tests.cluster.nodes import wait_until
from tests.cluster.tool import Tool, rows_of
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.attaching import SHORT

SECRET = "secret-of-the-app"


@pytest.fixture(scope="module")
def servers(require_server, tmp_path_factory):
    program = require_server("redis")
    primary, replica, sentinel = free_ports(3)
    login = f"user default off\nuser app on >{SECRET} ~* &* +@all\nrepl-diskless-sync-delay 0\n"
    settings = {
        primary: login,
        replica: f"{login}masteruser app\nmasterauth {SECRET}\nreplicaof {HOST} {primary}",
        sentinel: f"sentinel monitor shop {HOST} {primary} 9\n"
        "sentinel down-after-milliseconds shop 3600000",
    }
    with temporary_certificates() as files, ExitStack() as stack:
        for port, lines in settings.items():
            path = tmp_path_factory.mktemp("redis") / "server.conf"
            path.write_text(
                f"bind {HOST}\nport 0\ntls-port {port}\ntls-replication yes\ndir {path.parent}\n"
                f"tls-cert-file {files.server.certificate}\ntls-key-file {files.server.key}\n"
                f"tls-ca-cert-file {files.ca}\nlogfile log\n{lines}\n"
            )
            command = [program, path]
            if port == sentinel:
                command.append("--sentinel")
            stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        authority = path.with_name("Mixed-Case.pem")
        authority.write_bytes(files.ca.read_bytes())
        query = (
            f"ssl_ca_certs={authority}&ssl_certfile={files.client.certificate}"
            f"&ssl_keyfile={files.client.key}&replicas=5"
        )
        url = f"rediss://app@{HOST}:{primary}/15?{query}"

        def replicates():
            with suppress(ClusterError):
                return ask(url, "WAIT", "1", "100", secret=SECRET)

        wait_until(replicates, "the replica is connected", 30)
        yield SimpleNamespace(
            primary=url,
            sentinel=f"rediss+sentinel://app@{HOST}:{sentinel}/shop?{query}",
            distrusted=url.replace(str(authority), str(files.other_ca)),
            programs=Path(program).parent,
        )


@pytest.mark.parametrize(
    ("address", "options"),
    [
        ("primary", ("--read-from", "followers")),
        ("sentinel", ("--value-bytes", "100000")),  # several TLS records
    ],
)
def test_sweep_writes_and_reads_over_tls(servers, tmp_path, address, options):
    sweep = Tool(tmp_path).run(
        *("sweep", "--attach", getattr(servers, address), "--yes", "--out", tmp_path / "out"),
        *(*SHORT, "--workload", "ycsb-a", "--record-count", "5", *options),
        QUORUMETER_PASSWORD=SECRET,
    )
    assert (tmp_path / "out").exists(), sweep.stderr
    row = rows_of(tmp_path / "out")[-1]
    assert (row["errors"], row["parity"]["status"]) == ({}, "match")
    assert "read" in row["operations"]
    assert ask(servers.primary, "DBSIZE", secret=SECRET) == 0


def test_certificate_of_another_authority_is_refused(servers):
    with pytest.raises(ClusterError, match="CERTIFICATE_VERIFY_FAILED"):
        cluster_of("redis", url=servers.distrusted, secret=SECRET).check()
    protocol = ValkeyProtocol(servers.distrusted, SECRET)
    connection = protocol.connection()
    with socket.create_connection(protocol.address, timeout=30) as peer:
        peer.sendall(connection.send(Write("key", "value")))
        while not (outcomes := connection.receive(peer.recv(100))):
            peer.sendall(connection.outgoing.read())
    assert [(error.code, error.definite) for error in outcomes] == [("tls_error", True)]


def test_command_for_manual_cleanup_works(servers):
    ask(servers.primary, "SET", f"{PREFIX}left", "over", secret=SECRET)
    command = cluster_of("redis", url=servers.primary, secret=SECRET).by_hand({})
    variables = {"REDISCLI_AUTH": SECRET, "PATH": f"{servers.programs}:{os.environ['PATH']}"}
    subprocess.run(["sh", "-c", command], env=variables, check=True)
    assert ask(servers.primary, "DBSIZE", secret=SECRET) == 0
