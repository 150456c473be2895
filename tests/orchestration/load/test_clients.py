"""The clients of chaos runs record a valid history against a real node."""

import json
import subprocess
import sys
import time
from typing import Any

import msgspec
import pytest

from orchestration.histories.files import read_history
from orchestration.histories.judgment import judge
from orchestration.load.contract.clients import MODULE, ONCE, ClientsPlan

NOBODY = "http://127.0.0.1:9"


class Clients:
    def __init__(self, history):
        plan = ClientsPlan(
            engine="kv",
            write_quorum=None,
            group="a",
            clients=4,
            rate_per_s=400.0,
            keys=3,
            seed=1,
            is_linearizable=True,
            is_idempotent=True,
            history=str(history),
            tag="clients-",  # other tests load the same leader
        )
        command = [sys.executable, "-m", MODULE, msgspec.json.encode(plan).decode()]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def request(self, *words):
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(json.dumps([7, *words]) + "\n")
        self.process.stdin.flush()
        number, answer = json.loads(self.process.stdout.readline())
        assert number == 7
        return answer


@pytest.fixture
def clients(tmp_path):
    """Four clients without a node yet."""
    group = Clients(tmp_path / "history.jsonl")
    with group.process:
        try:
            yield group
        finally:
            group.process.kill()


def test_what_clients_do_is_a_valid_history(clients, leader_url, tmp_path):
    """At their rate; half of the writes go to keys of their own, which are read again."""
    assert clients.request("check")["read"] == 0  # without a node, clients wait
    clients.request("move", leader_url, "leader")
    began_s = time.monotonic()
    checks: list[dict[str, Any]] = []
    while sum(check["read"] for check in checks) < 60:
        checks.append(clients.request("check"))
    took_s = time.monotonic() - began_s
    checks.append(clients.request("end"))
    assert clients.process.wait(timeout=10) == 0
    assert all(check["lost"] == [] and check["unsure"] == 0 for check in checks)

    history = read_history(tmp_path / "history.jsonl")
    judgment = judge(history)
    assert judgment.verdict == "valid", judgment.reason
    once = [
        operation
        for operation in history
        if operation.is_write and operation.is_ok and str(operation.key).startswith(ONCE)
    ]
    assert (
        len({operation.key for operation in once})
        == len(once)
        == sum(check["read"] for check in checks)
    )
    others = [operation for operation in history if not str(operation.key).startswith(ONCE)]
    assert len({operation.key for operation in others}) == 3
    assert len(once) + len(others) <= 400 * (took_s + 1)
    assert {operation.node for operation in history} == {"leader"}


def test_clients_report_the_next_acknowledgment_immediately(clients, leader_url, tmp_path):
    """This lets a fault be injected right after an acknowledgment."""
    assert clients.request("await", 0.1) is None  # without a node, no write is acknowledged
    clients.request("move", leader_url, "leader")
    began_ns = time.perf_counter_ns()
    told_ns = [clients.request("await", 60) for _ in range(3)]
    ended_ns = time.perf_counter_ns()
    clients.request("end")
    assert [began_ns, *told_ns, ended_ns] == sorted([began_ns, *told_ns, ended_ns])
    acknowledged = {
        operation.end_ns
        for operation in read_history(tmp_path / "history.jsonl")
        if operation.is_write and operation.is_ok
    }
    assert set(told_ns) <= acknowledged


def test_clients_continue_after_a_failover(clients, leader_url, tmp_path):
    """Refused writes are recorded as failed; a check waits for a reachable node."""
    clients.request("move", NOBODY, "nobody")
    clients.request("move", leader_url, "leader")
    read = 0
    while read < 5:
        read += clients.request("check")["read"]
    clients.request("end")
    # The node may hold what another test has written: here only the clients count.
    history = read_history(tmp_path / "history.jsonl")
    assert sum(operation.is_ok and operation.is_write for operation in history) >= read


def test_clients_exit_with_their_parent(clients):
    """Otherwise they would run for ever."""
    assert clients.process.stdin is not None
    clients.process.stdin.close()
    assert clients.process.wait(timeout=60) == 1
