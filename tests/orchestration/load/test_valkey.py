"""The client of Valkey and Redis: bytes as servers sent them, and real servers if there are any."""

import json
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.load.drivers.base import (
    Committed,
    Delete,
    DriverError,
    Read,
    UnderAcknowledgedError,
    Write,
)
from orchestration.load.drivers.valkey import Command, ValkeyProtocol

PROGRAM = Path(__file__).parent / "programs" / "valkey_program.py"
URL = "valkey://127.0.0.1:7000"
# What ROLE answered on a primary with two replicas, and on one of these.
PRIMARY = (
    b"*3\r\n$6\r\nmaster\r\n:42\r\n*2\r\n"
    b"*3\r\n$9\r\n127.0.0.1\r\n$4\r\n7001\r\n$2\r\n42\r\n"
    b"*3\r\n$3\r\n::1\r\n$4\r\n7002\r\n$2\r\n42\r\n"
)
REPLICA = b"*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:7000\r\n$9\r\nconnected\r\n:42\r\n"


def answering(data, protocol):
    """An `ask` that gets this answer to everything."""

    def ask(operation):
        connection = protocol.connection()
        connection.send(operation)
        (outcome,) = connection.receive(b"+OK\r\n" * len(protocol.opening) + data)
        return outcome

    return ask


def connected(write_quorum=2, token=None):
    protocol = ValkeyProtocol(URL, token)
    protocol.prepare(answering(PRIMARY, protocol), write_quorum)
    return protocol.connection()


def plain(outcome):
    if isinstance(outcome, DriverError):
        return type(outcome), outcome.code, outcome.definite
    return outcome


def test_a_write_and_its_wait_leave_together():
    """One round trip, on one connection, in no transaction."""
    sent = connected().send(Write("k", "väl"))
    wait = b"*3\r\n$4\r\nWAIT\r\n$1\r\n2\r\n$4\r\n5000\r\n"
    assert sent == b"*3\r\n$3\r\nSET\r\n$12\r\nquorumeter/k\r\n$4\r\nv\xc3\xa4l\r\n" + wait
    assert connected().send(Delete("k")) == b"*2\r\n$3\r\nDEL\r\n$12\r\nquorumeter/k\r\n" + wait


# What servers answered, by what had been asked.
ANSWERS: list[tuple[Any, bytes, Any]] = [
    (Write("k", "v"), b"+OK\r\n:2\r\n", Committed(2, None)),
    (Delete("k"), b":0\r\n:2\r\n", Committed(2, None)),
    (
        Write("k", "v"),
        b"+OK\r\n:1\r\n",
        (UnderAcknowledgedError, "under_acknowledged", False),
    ),
    (
        Write("k", "v"),
        b"-READONLY You can't write to this.\r\n-ERR WAIT cannot be used with replicas.\r\n",
        (DriverError, "readonly", True),
    ),
    (
        Write("k", "v"),
        b"+OK\r\n-UNBLOCKED force unblock from blocking operation\r\n",
        (DriverError, "unblocked", False),
    ),
    (Read("k"), b"$4\r\nv\r\nx\r\n", "v\r\nx"),
    (Read("k"), b"$0\r\n\r\n", ""),
    (Read("k"), b"$-1\r\n", None),
    (Read("k"), b"-LOADING server is loading\r\n", (DriverError, "loading", True)),
    (Command(("ROLE",)), b"*2\r\n:7\r\n*-1\r\n", [7, []]),
]


@given(st.lists(st.sampled_from(ANSWERS), min_size=1, max_size=6), st.data())
def test_outcomes_come_in_order_however_bytes_are_split(asked, data):
    """Operations are pipelined; an answer may end anywhere in what is received."""
    connection = connected()
    for operation, _, _ in asked:
        connection.send(operation)
    answer = b"".join(part for _, part, _ in asked)
    cuts = sorted(data.draw(st.sets(st.integers(0, len(answer)), max_size=8)))
    outcomes: list[Any] = []
    for start, end in zip([0, *cuts], [*cuts, len(answer)], strict=True):
        outcomes += connection.receive(answer[start:end])
    assert list(map(plain, outcomes)) == [outcome for _, _, outcome in asked]
    assert connection.is_open


@pytest.mark.parametrize(
    "answer", [b"HTTP/1.1 400\r\n", b"$x\r\n", b"+OK\r\n+OK\r\n", b"+OK\r\n:2\r\n" * 3]
)
def test_an_invalid_reply_makes_all_outcomes_unknown(answer):
    """Neither success nor definite failure, and nothing more is sent there."""
    connection = connected()
    connection.send(Write("a", "1"))
    connection.send(Write("b", "2"))
    unknown = (DriverError, "bad_reply", False)
    assert list(map(plain, connection.receive(answer))) == [unknown, unknown]
    assert not connection.is_open


def test_the_password_comes_first_and_once():
    """Its answer is no operation's outcome."""
    connection = connected(token="secret")
    assert connection.send(Read("a")).startswith(b"*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n")
    assert b"AUTH" not in connection.send(Read("b"))
    assert connection.receive(b"+OK\r\n$1\r\n1\r\n$1\r\n2\r\n") == ["1", "2"]


def test_write_quorum_can_be_set_without_a_request():
    protocol = ValkeyProtocol(URL)
    protocol.set_write_quorum(2)
    assert b"WAIT\r\n$1\r\n2\r\n" in protocol.connection().send(Write("a", "1"))


def test_synced_files_are_waited_for_where_the_url_says_so():
    """The answer is whether the primary's is synced, and how many replicas' are: both count."""
    protocol = ValkeyProtocol(f"{URL}/15?wait=aof")
    protocol.prepare(answering(PRIMARY, protocol), 2)
    connection = protocol.connection()
    sent = connection.send(Write("a", "1"))
    assert sent.startswith(b"*2\r\n$6\r\nSELECT\r\n$2\r\n15\r\n")
    assert sent.endswith(b"*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n2\r\n$4\r\n5000\r\n")
    connection.send(Write("a", "2"))
    outcomes = connection.receive(b"+OK\r\n+OK\r\n*2\r\n:1\r\n:2\r\n+OK\r\n*2\r\n:0\r\n:3\r\n")
    assert outcomes[0] == Committed(2, None)
    assert isinstance(outcomes[1], UnderAcknowledgedError)


def test_the_target_must_be_a_primary_with_enough_replicas():
    """The message says what is wrong; None leaves the write quorum unchanged."""
    protocol = ValkeyProtocol(URL)
    with pytest.raises(ValueError, match=r"is a replica\. Pass the URL of the primary"):
        protocol.prepare(answering(REPLICA, protocol), 1)
    with pytest.raises(ValueError, match=r"quorum 3 exceeds the number of replicas .*\(2\)"):
        protocol.prepare(answering(PRIMARY, protocol), 3)
    protocol.prepare(answering(PRIMARY, protocol), 1)
    protocol.prepare(answering(PRIMARY, protocol), None)
    assert protocol.write_quorum == 1


def test_reader_of_the_replication_stream_does_not_count_toward_k():
    protocol = ValkeyProtocol(URL)
    role = PRIMARY.replace(b"$4\r\n7002", b"$1\r\n0")
    with pytest.raises(ValueError, match=r"quorum 2 exceeds the number of replicas .*\(1\)"):
        protocol.prepare(answering(role, protocol), 2)


def test_database_that_does_not_exist_is_refused_before_anything_is_written():
    """Else all would go to database 0, which may be another application's."""
    protocol = ValkeyProtocol(f"{URL}/99")
    with pytest.raises(DriverError) as refused:
        protocol.prepare(raising(answering(b"-ERR DB index is out of range\r\n", protocol)), 0)
    assert "out of range" in refused.value.detail


def test_database_may_be_a_parameter_as_in_redis_py():
    sent = ValkeyProtocol(f"{URL}?db=3").connection().send(Write("a", "1"))
    assert sent.startswith(b"*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n")


def raising(ask):
    """An `ask` that raises the errors that it gets, as that of a client does."""

    def carried_out(operation):
        outcome = ask(operation)
        if isinstance(outcome, DriverError):
            raise outcome
        return outcome

    return carried_out


def test_reader_of_the_replication_stream_is_no_replica():
    assert ValkeyProtocol(URL).followers(lambda _: [b"master", 9, [[b"::1", b"0", b"9"]]]) == []


def test_replicas_are_listed_as_valid_target_urls():
    """Each by a URL that is a target itself."""
    protocol = ValkeyProtocol(URL)
    followers = protocol.followers(answering(PRIMARY, protocol))
    assert followers == ["valkey://127.0.0.1:7001", "valkey://[::1]:7002"]
    assert [ValkeyProtocol(url).address for url in followers] == [
        ("127.0.0.1", 7001),
        ("::1", 7002),
    ]


@pytest.mark.parametrize("target", ["http://127.0.0.1:1", "valkey://", "redis://:secret@host"])
def test_a_target_is_an_address_without_a_password(target):
    """A password in it would end up in command lines and files; the message has none."""
    with pytest.raises(ValueError, match="form valkey://host:6379") as caught:
        ValkeyProtocol(target)
    assert "secret" not in str(caught.value)


def test_linearizable_reads_are_rejected():
    """The engine does not support them, and the client fails before sending anything."""
    with pytest.raises(DriverError, match="not_linearizable") as caught:
        connected().send(Read("k", linearizable=True))
    assert caught.value.definite


@contextmanager
def server(program, folder, *options):
    """A server on a free port, for as long as the block lasts."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = str(probe.getsockname()[1])
    command = [program, "--port", port, "--bind", "127.0.0.1", "--save", "", *options]
    with (folder / f"{port}.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, stdout=log)
    try:
        deadline_s = time.monotonic() + 20
        while True:
            try:
                socket.create_connection(("127.0.0.1", int(port))).close()
                break
            except ConnectionRefusedError:
                assert time.monotonic() < deadline_s
                time.sleep(0.02)
        yield port, process
    finally:
        process.kill()
        process.wait()


def test_the_client_works_with_real_servers(tmp_path, require_server):
    """Writes with one replica, reads from it, and a write once it is gone."""
    program = require_server("valkey")
    with ExitStack() as stack:
        port, _ = stack.enter_context(server(program, tmp_path, "--repl-diskless-sync-delay", "0"))
        _, replica = stack.enter_context(
            server(program, tmp_path, "--replicaof", "127.0.0.1", port)
        )
        done = subprocess.run(
            [sys.executable, str(PROGRAM), port, str(replica.pid)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "write": [1, None],
        "read": "väl",
        "read_of_the_replica": "väl",
        "delete": [1, None],
        "read_of_nothing": None,
        "batch": "2",
        "replica_is_refused": True,
        "write_without_a_replica": [
            "under_acknowledged",
            False,
            "0 of 1 acknowledgments arrived before the timeout",
        ],
    }
