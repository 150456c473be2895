"""The memos for Valkey and Redis, sent to the servers command by command."""

from functools import partial

import pytest
import redis

from orchestration.engines.interface.polling import wait_until
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.engines.valkey import VALKEY
from orchestration.engines.valkey import client as valkey
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.runbooks.clients import acknowledgments, verify_redis
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for
from tests.orchestration.engines.runbooks.stock import HOST


def send(servers, index, script):
    return valkey.ask_all(servers.url(index), [line.split() for line in script.splitlines()])[-1]


def field(info, name):
    return info.decode().partition(f"{name}:")[2].split()[0]


def has_saved(servers, index):
    return servers._info(servers.url(index))["aof_rewrite_in_progress"] == "0"


def existing(*readings):
    cluster = {"engine": VALKEY, "followers": 1, "is_existing": True}
    return runbook_of(Policy(k=1, ack="memory", readings=readings, **cluster))


@pytest.mark.parametrize(
    ("engine", "ack"), [("valkey", "memory"), ("valkey", "waitaof"), ("redis", "fsync")]
)
def test_memo_works_from_configuration_to_rollback(start_stock, engine, ack):
    servers = start_stock(engine)
    memo = memo_for(engine, ack=ack)
    *configuration, wait = memo.code("Change")
    original = send(servers, 0, "CONFIG GET append*")

    def write(index, key):
        """Returns how many replicas acknowledged the write."""
        reply = send(servers, index, f"SET {key} x\n{wait}")
        return reply[1] if ack == "waitaof" else reply

    def online(index):
        return send(servers, index, "INFO replication").count(b"state=online")

    for index in range(3):
        for script in configuration:
            send(servers, index, script)
        wait_until(partial(has_saved, servers, index), "the append-only file is not written")
        servers.reboot(index)
    wait_until(lambda: online(0) == 2, "the replicas are not back")

    def verify(script):
        return verify_redis(
            memo.pastes("Verify"), servers.port(0), lambda: send(servers, 0, script)
        )

    (emergency,) = memo.code("If writes block")
    wait_until(lambda: verify(f"SET orders x\n{wait}"), "Verify fails")
    assert not verify("SET orders x")
    assert not verify(f"SET orders x\n{emergency}")
    assert not verify(f"MULTI\nSET orders x\n{wait}\nEXEC")

    servers.crash(1)
    wait_until(lambda: write(0, "one-down") == 1, "no replica acknowledges")
    servers.crash(2)
    with redis.Redis(HOST, servers.port(0)) as on_defaults:
        assert acknowledgments(on_defaults, f"INCR two-down\n{wait}") == 0
    assert send(servers, 0, "GET two-down") == b"1"
    timeout_s = 3 if ack == "waitaof" else 1
    assert f"times out after {timeout_s} s and reports too few" in memo.results["New risk"]
    assert f"socket timeout must exceed these {timeout_s}000 ms" in memo["Change"]
    servers.boot(2)
    wait_until(lambda: write(0, "acknowledged") == 1, "no replica acknowledges")

    servers.crash(0)
    servers.boot(1)
    compare, promote, repoint = memo.code("Failover")
    new = max(
        (1, 2), key=lambda at: int(field(send(servers, at, compare), "slave_read_repl_offset"))
    )
    send(servers, new, promote)
    send(servers, 3 - new, filled_in(repoint, NEW_HOST=HOST, NEW_PORT=servers.port(new)))
    wait_until(lambda: write(new, "later") == 1, "no replica acknowledges")
    assert servers.contents(servers.url(new)).keys() >= {"one-down", "acknowledged", "later"}

    for script in memo.code("Undo"):
        send(servers, new, script)
    servers.reboot(new)
    assert sorted(send(servers, new, "CONFIG GET append*")) == sorted(original)


def test_restart_of_the_primary_loses_writes_until_the_memos_remedy_is_applied(start_stock):
    servers = start_stock("valkey", followers=1)
    original = send(servers, 0, "CONFIG GET append*")
    before = cluster_of("valkey", url=servers.url(0)).revealed()
    runbook = existing(before)
    (caution,) = runbook.cautions
    assert "has no append-only file" in caution
    remedy, wait = runbook.configuration
    assert "the measured cost does not include" in remedy.text

    def copies_after_restart(key):
        write = f"SET {key} x\n{wait.code}"
        wait_until(lambda: send(servers, 0, write) == 1, "the replica does not acknowledge")
        servers.crash(0)
        servers.boot(0)
        send(servers, 0, "CONFIG SET repl-diskless-sync-delay 0")  # which only saves 5 s
        send(servers, 0, f"SET restarted {key}")
        wait_until(lambda: send(servers, 1, "GET restarted") == key.encode(), "it does not follow")
        return [send(servers, index, f"GET {key}") for index in (0, 1)]

    assert copies_after_restart("unprotected") == [None, None]
    for index in (0, 1):
        send(servers, index, remedy.code)
        wait_until(partial(has_saved, servers, index), "the append-only file is not written")
    assert copies_after_restart("protected") == [b"x", b"x"]

    after = cluster_of("valkey", url=servers.url(0)).revealed()
    later = existing(before, after)
    assert (later.cautions, later.configuration) == ((), (wait,))
    assert later.rollback == runbook.rollback
    assert not any(step.code for step in existing(after).rollback)
    send(servers, 0, later.rollback[-1].code)
    assert sorted(send(servers, 0, "CONFIG GET append*")) == sorted(original)


@pytest.mark.parametrize("ack", ["memory", "fsync"])
def test_local_run_without_an_append_only_file_gets_the_warning(ack):
    memo = memo_for("valkey", ack=ack)
    assert ("has no append-only file" in memo.answer) is (ack == "memory")
    assert "CONFIG SET appendonly yes" in memo["Change"]
    assert "CONFIG SET appendonly no" in memo["Undo"]


def test_run_that_did_not_record_the_append_only_file_gets_only_the_condition():
    runbook = existing(Revealed(followers=1))
    assert not runbook.cautions
    assert "CONFIG" not in repr(runbook)
    assert "must not restart automatically" in " ".join(runbook.conditions)


def test_failover_includes_a_replica_that_was_left_out():
    memo = memo_for("valkey", followers=1, ack="memory", left_out=["10.0.0.3:6379"])
    assert "A write may be only there" in memo.answer
    assert "excluded `10.0.0.3:6379`, but any replica can acknowledge" in memo["Data loss (RPO)"]
    assert "Both replicas must be reachable" in memo["Failover"]
