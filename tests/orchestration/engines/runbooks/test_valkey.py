"""The memos for Valkey and Redis, sent to the servers command by command."""

import re
from contextlib import ExitStack
from copy import replace
from functools import partial

import pytest
import redis

from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import Policy, decisive_settings, runbook_of
from orchestration.engines.valkey import VALKEY
from orchestration.engines.valkey import client as valkey
from orchestration.system.polling import wait_until
from tests.cluster.drill.stock_valkey import Servers
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.runbooks.clients import (
    acknowledgments,
    configure_redis,
    send_redis,
    verify_redis,
)
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for
from tests.orchestration.engines.runbooks.stock import HOST


def send(servers, index, script):
    return valkey.ask_all(servers.url(index), [line.split() for line in script.splitlines()])[-1]


def field(info, name):
    return info.decode().partition(f"{name}:")[2].split()[0]


def existing(*readings, **changes):
    policy = {"engine": VALKEY, "k": 1, "followers": 1, "ack": "memory", "is_existing": True}
    return runbook_of(Policy(readings=readings, **policy | changes))


def pastes_of(steps):
    return [(step.text, step.code) for step in steps]


def configure(steps, *ports):
    """Skips the steps for the application."""
    for step in steps:
        if step.code.startswith("CONFIG"):
            for port in ports:
                configure_redis((step.text, step.code), port)


@pytest.fixture
def plain(require_server, tmp_path):
    with ExitStack() as stack:
        yield Servers(require_server, tmp_path, stack)


@pytest.mark.parametrize(
    ("engine", "ack"), [("valkey", "memory"), ("valkey", "waitaof"), ("redis", "fsync")]
)
def test_memo_works_from_configuration_to_rollback(start_stock, engine, ack):
    servers = start_stock(engine)
    memo = memo_for(engine, ack=ack)
    *configuration, (_, wait) = memo.pastes("Change")
    original = send(servers, 0, "CONFIG GET append*")

    def write(index, key):
        """Returns how many replicas acknowledged the write."""
        reply = send(servers, index, f"SET {key} x\n{wait}")
        return reply[1] if ack == "waitaof" else reply

    def online(index):
        return send(servers, index, "INFO replication").count(b"state=online")

    for index in range(3):
        for paste in configuration:
            configure_redis(paste, servers.port(index))
        servers.reboot(index)
    wait_until(lambda: online(0) == 2, "the replicas are not back")

    def verify(script):
        return verify_redis(
            memo.pastes("Verify"), servers.port(0), lambda: send(servers, 0, script)
        )

    _, emergency = memo.code("If writes block")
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
    assert "at a cost that was not measured" in caution
    wait = runbook.configuration[-1]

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
    configure(runbook.configuration, servers.port(0), servers.port(1))
    assert copies_after_restart("protected") == [b"x", b"x"]

    after = cluster_of("valkey", url=servers.url(0)).revealed()
    drilled = existing(before, replace(after, quorum=1), tested=decisive_settings(VALKEY, after))
    assert drilled.settings == {"appendonly": "yes", "appendfsync": "always"}
    assert [step.code for step in drilled.configuration] == [
        step.code for step in runbook.configuration
    ]
    assert drilled.rollback == runbook.rollback
    (caution,) = drilled.cautions
    assert "The measured cost does not include `appendonly yes`" in caution
    assert not existing(before, after).cautions  # the sweep was repeated
    assert not any(step.code for step in existing(after).rollback)
    configure(drilled.rollback, servers.port(0))
    assert sorted(send(servers, 0, "CONFIG GET append*")) == sorted(original)


@pytest.mark.parametrize("engine", ["valkey", "redis"])
def test_crash_after_change_loses_nothing_although_a_snapshot_was_running(plain, engine):
    server = plain.start(engine=engine)
    runbook = existing(Revealed(settings={"appendonly": "no"}))
    send_redis(server.port, "\n".join(f"SET key{number} x" for number in range(100)))
    slow_snapshot = "CONFIG SET rdb-key-save-delay 20000\nBGSAVE\nCONFIG SET rdb-key-save-delay 0"
    send_redis(server.port, slow_snapshot)
    configure(runbook.configuration, server.port)
    server.crash()
    server.boot()
    wait_until(lambda: server.info()["loading"] == "0", "the server is still loading")
    assert (server.info()["aof_enabled"], server.ask("DBSIZE")) == ("1", 100)


@pytest.mark.parametrize("may_read_settings", [True, False])
def test_emergency_step_releases_a_primary_that_demands_replicas(plain, may_read_settings):
    user = "user app on >secret ~* +@all" + ("" if may_read_settings else " -config")
    primary, replica = plain.pair("min-replicas-to-write 1", "min-replicas-max-lag 5", user)
    url = f"valkey://app@{primary.address}"
    swept = cluster_of("valkey", url=url, secret="secret").revealed()
    drilled = plain.session(url, "secret").describe().revealed
    assert decisive_settings(VALKEY, swept) == decisive_settings(VALKEY, drilled)
    runbook = existing(swept)
    assert ("min-replicas-to-write" in runbook.settings) is may_read_settings
    assert "refuses every write with `NOREPLICAS`" in runbook.too_few
    assert "every write fails with `NOREPLICAS`" in runbook.after_failover

    def is_refused():
        try:
            send_redis(primary.port, "SET orders x")
        except redis.ResponseError as error:
            return "NOREPLICAS" in str(error)
        return False

    replica.crash()
    wait_until(is_refused, "the primary accepts writes")
    configure(runbook.emergency, primary.port)
    assert not is_refused()
    if not may_read_settings:
        assert runbook.emergency[0].code.startswith("CONFIG GET min-replicas-to-write")
        return
    send_redis(primary.port, re.search("run `(.+?)`", runbook.emergency[0].text)[1])
    assert is_refused()
    for behavior, refuses in ((runbook.choice.proceed, False), (runbook.choice.block, True)):
        configure(behavior.steps, primary.port)
        assert is_refused() is refuses

    unprotected = existing(swept, blocks=False)
    assert "succeeds unprotected" in unprotected.too_few
    assert "continue unprotected" in unprotected.after_failover
    assert "accept the write" in unprotected.configuration[-1].text
    configure(unprotected.configuration, primary.port)
    assert not is_refused()
    configure(unprotected.rollback, primary.port)
    assert is_refused()


def test_change_and_verify_have_the_drilled_values_and_undo_the_first(plain):
    staging, production = plain.pair(), plain.pair()
    first = plain.session(staging[0].url).describe().revealed
    drilled_values = "min-replicas-to-write 1 min-replicas-max-lag 3 appendonly yes"
    staging[0].ask(f"CONFIG SET {drilled_values}")
    drilled = plain.session(staging[0].url).describe().revealed
    staging[0].ask("CONFIG SET min-replicas-max-lag 7")
    later = plain.session(staging[0].url).describe().revealed
    runbook = existing(first, drilled, later, tested=decisive_settings(VALKEY, drilled))
    assert runbook.settings == {
        "appendonly": "yes",
        "appendfsync": "everysec",
        "min-replicas-to-write": "1",
        "min-replicas-max-lag": "3",
    }
    primary, replica = ports = [server.port for server in production]

    def verify():
        write = partial(send_redis, primary, "SET orders x\nWAIT 1 1000")
        return verify_redis(pastes_of(runbook.verification), primary, write, [replica])

    assert not verify()
    configure(runbook.configuration, primary)
    assert not verify()
    configure(runbook.configuration, replica)
    wait_until(verify, "Verify fails")
    configure(runbook.rollback, *ports)
    assert plain.session(production[0].url).describe().revealed.settings == first.settings


@pytest.mark.parametrize(
    ("k", "demanded", "lag", "risk", "after_failover"),
    [
        (1, 0, 10, "^If no replica .* times out .* so writes fail", "^Writes wait for 1 of 1"),
        (1, 1, 0, "^If no replica .* times out .* so writes fail", "^Writes wait for 1 of 1"),
        (1, 1, 10, "^If no replica .* `NOREPLICAS`.* up to 10 s", "until enough .* reconnected"),
        (1, 2, 10, "^If fewer than 2 .* `NOREPLICAS`", "fails with `NOREPLICAS` until the failed"),
        (2, 1, 10, "^If fewer than 2 .* times out.* If no .* `NOREPLICAS`", "`WAIT 2` times out"),
    ],
)
def test_risk_follows_the_stricter_of_the_two_waits(k, demanded, lag, risk, after_failover):
    settings = {"min-replicas-to-write": str(demanded), "min-replicas-max-lag": str(lag)}
    runbook = existing(Revealed(settings=settings), k=k, followers=2)
    assert re.search(risk, runbook.too_few)
    assert re.search(after_failover, runbook.after_failover)


def test_drill_without_an_append_only_file_counts_but_change_still_adds_the_file():
    reading = Revealed(settings={"appendonly": "no", "min-replicas-to-write": "0"})
    runbook = existing(reading, tested=decisive_settings(VALKEY, reading))
    assert runbook.settings == {}
    assert "CONFIG SET appendonly yes" in runbook.configuration[0].code
    assert [step.code for step in runbook.emergency] == ["WAIT 0 1000"]


@pytest.mark.parametrize("ack", ["memory", "fsync"])
def test_local_run_without_an_append_only_file_gets_the_warning(ack):
    memo = memo_for("valkey", ack=ack)
    assert ("has no append-only file" in memo.answer) is (ack == "memory")
    assert "CONFIG SET appendonly yes" in memo["Change"]
    assert "CONFIG SET appendonly no" in memo["Undo"]


def test_run_that_did_not_record_the_append_only_file_gets_only_the_condition():
    runbook = existing(Revealed(followers=1))
    assert not runbook.cautions
    assert "appendonly" not in repr(runbook.configuration)
    assert "If writes fail with `NOREPLICAS`" in runbook.emergency[0].text
    assert "must not restart automatically" in " ".join(runbook.conditions)


def test_failover_includes_a_replica_that_was_left_out():
    memo = memo_for("valkey", followers=1, ack="memory", left_out=["10.0.0.3:6379"])
    assert "A write may be only there" in memo.answer
    assert "excluded `10.0.0.3:6379`, but any replica can acknowledge" in memo["Data loss (RPO)"]
    assert "Both replicas must be reachable" in memo["Failover"]
