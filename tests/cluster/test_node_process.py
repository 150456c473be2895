"""A node as a process: its start, its refusals, its end."""

import contextlib
import json
import socket
import subprocess
import sys

import httpx
import psutil
import pytest

from orchestration.system.network import free_ports
from tests.cluster.nodes import clean_environment, wait_until
from tests.cluster.tool import ROOT


def run_node(**variables):
    """Runs a node that is expected to refuse to start."""
    return subprocess.run(
        [sys.executable, "-m", "kv_app"],
        env=clean_environment(**variables),
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=120,  # with PYTHONOPTIMIZE, it first compiles every module that it imports
        check=False,
    )


def test_bad_setting_ends_the_node_with_a_sentence():
    """A node that cannot use a setting names it, and exits with 64 before it listens."""
    done = run_node(MAX_DELAY_MS="soon")
    assert done.returncode == 64
    assert done.stderr.startswith("kv_app: ")
    assert "MAX_DELAY_MS" in done.stderr
    assert len(done.stderr.splitlines()) == 1


@pytest.mark.parametrize("optimize", ["0", "2"])
def test_taken_port_ends_the_node_with_a_sentence(optimize):
    """A port that somebody has is one sentence, not a traceback; also without docstrings."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        done = run_node(PORT=port, PYTHONOPTIMIZE=optimize)
    assert done.returncode != 0
    assert port in done.stderr
    assert "PORT" in done.stderr
    # The tool matches the name of the errno.
    assert f"Cannot listen on http://127.0.0.1:{port}: Address already in use" in done.stderr
    assert "EADDRINUSE)" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("host", ["192.0.2.1", "::1%nowhere"])
def test_host_that_is_not_this_machines_is_named(host):
    """Another port would not help."""
    done = run_node(HOST=host, ADVERTISE_URL="http://127.0.0.1:8000", CLUSTER_TOKEN="t")
    assert done.returncode == 64
    assert done.stderr.startswith("kv_app: Cannot listen on http://")
    assert host in done.stderr
    assert done.stderr.endswith(". Choose another HOST.\n")


def test_sigterm_refuses_the_writes_that_come_after_it(make_cluster):
    """A write whose body arrives during shutdown is not attempted, and its client is notified."""
    cluster = make_cluster(1, 1)
    cluster.wait_connected()
    address = ("127.0.0.1", int(cluster.leader.environment["PORT"]))
    with socket.create_connection(address, timeout=5) as late:
        late.sendall(b"PUT /kv/late HTTP/1.1\r\nHost: localhost\r\nContent-Length: 13\r\n\r\n")
        cluster.get("late")  # both were read when this is answered
        psutil.Process(cluster.leader.pid).terminate()
        wait_until(lambda: not is_listening(address), "the leader takes no connections any more")
        late.sendall(b'{"value":"x"}')
        answer = b"".join(iter(lambda: late.recv(4096), b""))
    cluster.leader.reap()
    assert answer.startswith(b"HTTP/1.1 503 ")
    assert b'"reason":"draining"' in answer
    assert cluster.get("late", cluster.followers[0]).status_code == 404


def ask(node, method, path, body=""):
    """Sends a request on a connection of its own."""
    connection = socket.create_connection(("127.0.0.1", int(node.environment["PORT"])), timeout=10)
    head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    connection.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
    return connection


def error_on(connection):
    """Returns the status and the error of the last answer on a connection."""
    with connection:
        answer = b"".join(iter(lambda: connection.recv(4096), b""))
    head, body = answer.split(b"\r\n\r\n", 1)
    assert b"application/json" in head, answer
    return int(head.split()[1]), json.loads(body)["error"]


def stop_in_peace(node):
    """Stop a node with SIGTERM; it must exit before the timeout that guards against bugs."""
    assert node.stop() in {0, -15}
    log = node.log.read_text("utf-8")
    assert "Traceback" not in log
    assert "Exception in ASGI application" not in log


def test_sigterm_answers_all_other_calls_that_wait_in_the_one_shape(make_cluster):
    """Reads are refused and changes unknown, whatever they wait for; nothing is called a bug."""
    cluster = make_cluster(2, 1, REQUEST_TIMEOUT="30", HEARTBEAT_TIMEOUT_S="30")
    cluster.wait_connected()
    leader = cluster.leader
    with cluster.followers[0].paused(), cluster.followers[1].paused():
        read = ask(leader, "GET", "/kv/a?consistency=linearizable")
        digests = ask(leader, "GET", "/admin/digests")
        raising = ask(leader, "POST", "/admin/quorum", '{"write_quorum": 2}')
        wait_until(lambda: cluster.links()["last_seq"] == 1, "the raise is in the log")
        lowering = ask(leader, "POST", "/admin/quorum", '{"write_quorum": 0}')
        wait_until(lambda: cluster.links()["last_seq"] == 2, "the lowering is in the log")
        stop_in_peace(leader)
        status, error = error_on(read)
        assert (status, error["code"], error["definite"]) == (409, "not_confirmed", True)
        for change, seq in ((raising, 1), (lowering, 2)):
            status, error = error_on(change)
            assert (status, error["code"], error["seq"]) == (504, "outcome_unknown", seq)
            assert "stopped" in error["message"]
        status, error = error_on(digests)
        assert (status, error["code"], error["reason"]) == (503, "not_attempted", "draining")


def test_sigterm_leaves_the_outcome_of_a_promotion_under_way_unknown(make_cluster):
    """Others have promised themselves to its epoch; who asked for it is told to look."""
    cluster = make_cluster(2, 2)
    cluster.wait_connected()
    new, other = cluster.followers

    def has_promised():
        return epoch_of(cluster, other) == 2

    with cluster.leader.paused():  # the new one waits for it, for a while
        promotion = ask(new, "POST", "/admin/promote", "{}")
        wait_until(has_promised, "the other follower has promised itself to the next epoch")
        stop_in_peace(new)
        status, error = error_on(promotion)
    assert (status, error["code"], error["definite"]) == (504, "outcome_unknown", False)
    assert "shut down during" in error["message"]


def epoch_of(cluster, node):
    """Return the epoch that a node leads or has promised."""
    return int(cluster.client.get(f"{node.url}/admin/status").json()["epoch"])


def is_listening(address):
    """Whether the port accepts connections."""
    with contextlib.suppress(OSError), socket.create_connection(address, timeout=1):
        return True
    return False


def test_uvicorn_serves_the_application_by_name():
    """`uvicorn kv_app.main:app` is the other way to start a node, a follower too."""
    ports = free_ports(2)
    leader, follower = (f"http://127.0.0.1:{port}" for port in ports)
    settings: tuple[dict[str, str], ...] = (
        {"FOLLOWER_URLS": follower, "WRITE_QUORUM": "1"},
        {"ROLE": "follower", "NODE_ID": "by-name"},
    )
    with contextlib.ExitStack() as nodes, httpx.Client(trust_env=False) as client:
        for port, variables in zip(ports, settings, strict=True):
            process = subprocess.Popen(
                [sys.executable, "-m", "uvicorn", "kv_app.main:app", "--port", str(port)],
                env=clean_environment(**variables),
                cwd=ROOT,
                stderr=subprocess.DEVNULL,
            )
            nodes.enter_context(process)
            nodes.callback(process.terminate)

        def is_ready():
            with contextlib.suppress(httpx.HTTPError):
                return client.get(f"{leader}/ready").is_success
            return False

        wait_until(is_ready, "the leader's follower counts", 60)  # both have yet to start
        assert client.get(f"{follower}/health").json()["node_id"] == "by-name"
        for number in range(20):
            answer = client.put(f"{leader}/kv/x", json={"value": str(number)})
            assert answer.json()["follower_acks"] == 1
            assert answer.headers["keep-alive"] == "timeout=95"
        assert client.get(f"{follower}/kv/x").json()["value"] == "19"
