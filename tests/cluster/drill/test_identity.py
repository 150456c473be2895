"""Whether a drill tells real servers apart, wherever it reaches them."""

from contextlib import ExitStack

import pytest

from orchestration.system.network import HOST
from tests.cluster.drill import pairs
from tests.cluster.drill.drills import running_drill
from tests.cluster.drill.stock_postgres import Forwarder, running_chain
from tests.orchestration.engines.runbooks.stock import SECRET

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def chain(require_server, tmp_path):
    require_server("postgres")
    with running_chain(tmp_path) as servers:
        yield servers


def wait_for_outage(drill, fault):
    """Causes a fault, and waits until the drill has reported that writes resumed."""
    drill.wait_for_writes()
    earlier = drill.output.count("Writes resumed")
    fault()
    drill.wait_for_output("Writes resumed", earlier + 1)


@pytest.mark.parametrize("engine", pairs.PAIRS)
def test_restart_failover_second_address_and_second_primary_are_told_apart(
    engine, request, require_server, tmp_path, stack
):
    if engine != "kv":
        require_server(engine)
    pair = pairs.PAIRS[engine](engine, request, tmp_path, stack)
    front = Forwarder(pair.ports[0])
    stack.callback(front.cut)

    def drill_with(name, *options):
        variables = {"QUORUMETER_PASSWORD": pair.secret}
        return running_drill(tmp_path / name, pair.url(front.port), *options, variables=variables)

    def relations(drill):
        """A busy machine can add a stall."""
        all_ = [outage["relation"] for outage in drill.summary["outages"]]
        return [relation for relation in all_ if relation != "same_process"]

    def restart():
        pair.crash(0)
        drill.wait_for_output("Writes are failing")
        pair.boot(0)

    def fail_over():
        pair.crash(0)
        pair.promote(1)
        front.target = pair.ports[1]

    reader = ("--reader", pair.second_address(), "--require", "stale<=100%")
    with drill_with("one", *reader, "--expect", "failover") as drill:
        wait_for_outage(drill, restart)
        assert drill.finish() == 2
    assert relations(drill) == ["restarted"]
    assert drill.summary["doubts"] == ["the primary did not change despite --expect failover"]
    assert drill.summary["reader"]["on_leader"]
    assert drill.summary["result"] == "unknown"

    with drill_with("two", "--expect", "failover") as drill:
        wait_for_outage(drill, fail_over)
        drill.finish()
    assert (relations(drill), drill.summary["doubts"]) == (["other_node"], [])
    assert "Split brain" not in drill.output

    pair.revive_as_leader()
    with drill_with("both") as drill:
        drill.wait_for_writes()
        front.target = pair.ports[0]
        drill.wait_for_output("Split brain")
        assert drill.finish() == 1
    assert relations(drill) == ["other_node"]


def test_addresses_of_one_server_are_no_failover_and_its_restart_on_a_service_is_unknown(
    request, require_server, tmp_path, stack
):
    require_server("postgres")
    pair = pairs.Postgres("postgres", request, tmp_path, stack)
    servers = pair.servers
    servers.query(0, "CREATE ROLE rds_superuser")
    url = f"{pair.second_address()},{HOST}&load_balance_hosts=random"
    with servers.drill(url, "--expect", "failover", "--require", "lost=0 and rto<5m") as drill:
        drill.wait_for_writes(100)
        assert len({write["node"] for write in drill.acknowledged()}) == 1
        wait_for_outage(drill, lambda: servers.reboot(0))
        assert drill.finish() == 2
    summary = drill.summary
    assert (summary["failovers"], summary["result"]) == (0, "passed")
    assert summary["doubts"] == ["it is unknown whether the primary changed, which --expect asks"]
    assert "Amazon RDS" in summary["sentence"]
    assert "without a failover" not in drill.output


def test_standby_that_refused_logins_is_seen_to_become_a_second_primary(chain):
    chain.query(1, "ALTER SYSTEM SET hot_standby = off")
    chain.shut_down(1)
    chain.spawn(chain._commands[1], chain.url(1), 1, PGPASSWORD=SECRET)
    with chain.drill(chain.multi_host_address, "--expect", "no-failover") as drill:
        drill.wait_for_writes()
        chain.run(chain._program("pg_ctl"), "promote", "-D", chain.home / "1")
        drill.wait_for_output("Split brain")
        assert drill.finish() != 0


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_writable_replica_is_unknown_once_it_stops_following(
    engine, request, require_server, tmp_path, stack
):
    require_server(engine)
    pair = pairs.Mysql(engine, request, tmp_path, stack)
    pair.servers.sql(1, "SET GLOBAL read_only = OFF")
    url = pair.url(f"{pair.ports[0]},{HOST}:{pair.ports[1]}")
    options = ("--expect", "no-failover", "--reader", pair.url(pair.ports[1]))
    variables = {"QUORUMETER_PASSWORD": SECRET}

    def suspects():
        return [event for event in drill.lines("events.jsonl") if event["type"] == "suspect"]

    with running_drill(tmp_path / "drill", url, *options, variables=variables) as drill:
        drill.wait_for_writes(250)
        assert not suspects()
        pair.promote(1)
        drill.wait_until(suspects, "a suspect")
        assert drill.finish() == 2
    assert drill.summary["doubts"] == ["it is unknown whether a listed host is a second primary"]
    assert len({write["node"] for write in drill.acknowledged()}) == 1
    assert drill.summary["reader"]["on_leader"] == drill.summary["reader"]["on_unknown"] == 0
