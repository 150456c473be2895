"""The default suite refuses to listen on the network. These tests never try to, even unguarded."""

import os
import socket
import subprocess
import sys

import pytest

from tests.startup import loopback_only

REFUSAL = "The default suite must not listen on"
EVERYWHERE = "0.0.0.0"  # noqa: S104 - not bound
# These announce a bind without making it.
PYTHON = "import sys; sys.audit('socket.bind', None, ({host!r}, 0))"
ZEROMQ = (
    "import zmq; zmq.Socket.bind = lambda *_: None; import zmq.green; "
    "zmq.green.Socket.bind(None, 'tcp://{host}:5557')"
)


@pytest.mark.parametrize(
    ("program", "host", "is_refused"),
    [
        (PYTHON, EVERYWHERE, True),
        (PYTHON, "", True),
        (PYTHON, "::", True),
        (PYTHON, "192.0.2.1", True),
        (PYTHON, "127.0.0.1", False),
        (PYTHON, "::1", False),
        (PYTHON, "localhost", False),
        (ZEROMQ, "*", True),
        (ZEROMQ, "127.0.0.1", False),
    ],
)
def test_child_process_may_listen_only_on_loopback(program, host, is_refused):
    process = subprocess.run(
        [sys.executable, "-c", program.format(host=host)],
        env=os.environ | {loopback_only.VARIABLE: "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == int(is_refused), process.stderr
    assert (REFUSAL in process.stderr) == is_refused


def test_default_suite_checks_each_real_listener(pytestconfig, monkeypatch):
    checked = []
    monkeypatch.setattr(loopback_only, "check", checked.append)
    socket.create_server(("127.0.0.1", 0)).close()
    is_guarded = "default" in pytestconfig.getoption("suite")
    assert ("127.0.0.1" in checked) == is_guarded
    assert (loopback_only.VARIABLE in os.environ) == is_guarded
