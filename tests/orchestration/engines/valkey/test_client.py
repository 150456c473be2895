"""The control client's errors, against a server that sends fixed replies."""

import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import redis

from orchestration.engines.valkey import client
from orchestration.errors import ClusterError, RefusedError

SECRET = "hunter2"


def failure_with(reply, secret="", scheme="redis"):
    """Return the error of a PING, and all that the server received. None is no reply."""

    def serve():
        connection, _ = listener.accept()
        with connection:
            received = connection.recv(1_000)
            if reply is not None:
                connection.sendall(reply)
                connection.shutdown(socket.SHUT_WR)
            with suppress(ConnectionError):
                received += connection.recv(1_000)
        return received

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(30)
        served = pool.submit(serve)
        with pytest.raises(ClusterError) as failure:
            client.ask(f"{scheme}://127.0.0.1:{listener.getsockname()[1]}", "PING", secret=secret)
        received = served.result()
        listener.setblocking(False)  # noqa: FBT003 - a positional-only parameter
        with pytest.raises(BlockingIOError):  # a retry would have connected again
            listener.accept()
    return failure.value, received


@pytest.mark.parametrize(
    ("reply", "error_class", "text"),
    [
        (b"-NOAUTH Authentication required.\r\n", RefusedError, "set QUORUMETER_PASSWORD"),
        (b"-LOADING the dataset\r\n", RefusedError, ": LOADING the dataset"),
        (b"-ERR max number of clients reached\r\n", RefusedError, ": ERR max number of clients"),
        (b"-MISCONF disk full\r\n", RefusedError, ": MISCONF disk full"),
        (b"HTTP/1.1 400 Bad Request\r\n", RefusedError, "not that of a Valkey or Redis server"),
        (b"", ClusterError, "The connection to"),
    ],
)
def test_error_reply_is_a_refusal_and_nothing_is_retried(reply, error_class, text):
    error, received = failure_with(reply)
    assert (type(error), received) == (error_class, b"*1\r\n$4\r\nPING\r\n")
    assert text in str(error)


def test_silent_server_times_out(monkeypatch):
    monkeypatch.setattr(client, "ANSWER_TIMEOUT_S", 0.2)
    error, _ = failure_with(None)
    assert type(error) is ClusterError
    assert "Timeout" in str(error)


def test_password_that_the_server_quotes_is_not_shown():
    reply = f"-ERR unknown command 'AUTH', with args beginning with: '{SECRET}' \r\n"
    error, _ = failure_with(reply.encode(), SECRET)
    assert "unknown command 'AUTH'" in str(error)
    assert SECRET not in str(error)
    assert error.__cause__ is None


@pytest.mark.parametrize("is_renamed", [False, True])
def test_login_is_never_sent_without_the_tls_that_was_asked_for(is_renamed, monkeypatch):
    """If redis-py renames a private method, it no longer calls our version of it."""
    if is_renamed:
        for value in vars(client).values():
            if isinstance(value, type) and issubclass(value, redis.Connection):
                for name in [name for name in vars(value) if re.match(r"_(?!_|abc)", name)]:
                    monkeypatch.delattr(value, name)
    _, received = failure_with(b"", SECRET, scheme="rediss")
    assert received.startswith(b"\x16\x03")  # a TLS handshake
    assert SECRET.encode() not in received
