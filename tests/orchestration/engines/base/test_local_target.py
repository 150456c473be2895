"""The servers of an existing cluster are watched if they run on this machine."""

import subprocess
import sys
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from orchestration.engines.base.local_target import is_on_this_machine, server_pids
from orchestration.engines.kv import KV
from orchestration.engines.postgres import POSTGRES
from orchestration.latency.trials.machine import MachineWatch

SERVER = """
import socket, sys
server = socket.create_server(("127.0.0.1", 0))
print(server.getsockname()[1], flush=True)
sys.stdin.read()
"""
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports waits for a core")


@contextmanager
def listening(name):
    """Yield the URL and pid of a server that has this name in its command line."""
    command = [sys.executable, "-c", SERVER, name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        yield f"http://127.0.0.1:{int(server.stdout.readline())}", server.pid


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("http://127.0.0.1:8000", True),
        ("http://LOCALHOST.:8000", True),
        ("http://[::1]:8000", True),
        ("valkey://127.8.9.1", True),
        ("postgresql://app@%2Frun%2Fpostgresql/shop", True),
        ("postgresql:///shop?host=/run/postgresql", True),
        ("postgresql:///shop?host=localhost", True),
        ("postgresql:///shop", True),
        ("postgresql://app@[::1]:5432,[::1]:5433/shop", True),
        ("postgresql://app@127.0.0.1:5432,db.example:5432/shop", False),
        ("postgresql://db.example/shop?hostaddr=127.0.0.1", True),
        ("postgresql:///shop?host=db.example", False),
        ("postgresql://localhost@db.example/shop", False),
        ("http://localhost.example:8000", False),
        ("http://[broken", False),
        ("", False),
    ],
)
def test_a_local_address_is_recognized_without_a_lookup(url, expected):
    assert is_on_this_machine(url) is expected


@on_linux
def test_only_the_engines_own_server_counts():
    """A proxy in front of the server would be idle however busy the server is."""
    with listening("kv_app") as (node, pid), listening("a-proxy") as (proxy, _):
        assert server_pids([node, proxy], KV) == {node: pid}
        assert server_pids([node, proxy], POSTGRES) == {}


@on_linux
@pytest.mark.parametrize(("name", "watched"), [("kv_app", 2), ("a-proxy", 0)])
def test_followers_are_watched_only_if_all_are_found(name, watched):
    with (
        listening("kv_app") as (leader, _),
        listening("kv_app") as (a, _),
        listening(name) as (b, _),
    ):
        cluster = SimpleNamespace(leader_url=leader, follower_urls={"a": a, "b": b})
        watch = MachineWatch.of_attached(cluster, KV)
    assert (len(watch._leader), len(watch._followers)) == (1, watched)
