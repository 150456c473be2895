"""A drill passes no requirement that a plain PostgreSQL client with the same URL would miss."""

import signal
import sys

import psutil
import pytest

from orchestration.engines.interface.probe import CONNECT_TIMEOUT_S
from orchestration.failover.drill.analysis.outages import MERGE_NS
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.history import attempts, wait_for_writes_on
from tests.cluster.drill.stock_postgres import running_chain

pytestmark = [
    pytest.mark.skipif(sys.platform == "win32", reason="sends signals to servers"),
    pytest.mark.usefixtures("no_charts_in_commands"),
]

GENEROUS = ("--require", "rto<5m")


@pytest.fixture
def servers(require_server, tmp_path):
    require_server("postgres")
    with running_chain(tmp_path) as chain:
        chain.make_synchronous()
        yield chain


def delays(drill):
    return {delay["cause"]: delay["is_over"] for delay in drill.summary["delays"]}


def have_logins_recovered(drill):
    """Whether the last failed login is so old that the drill takes these failures to be over."""
    history = drill.lines("history.jsonl")
    failed_ns = max(attempt["start_ns"] for attempt in history if attempt.get("node") is None)
    return history[-1]["end_ns"] - failed_ns > MERGE_NS + CONNECT_TIMEOUT_S * 1e9


def switch_over(servers, drill):
    servers.wait_for_replication(drill)
    servers.configure(0, "default_transaction_read_only", "on")
    drill.wait_for_output("Writes are failing: read-only")
    servers.promote_standby(1)
    wait_for_writes_on(drill, servers.port(1), 60)


@pytest.mark.parametrize(("is_closed", "exit_code"), [(False, 2), (True, 0)])
def test_connections_fail_on_a_read_only_primary_until_it_closes_them(
    servers, is_closed, exit_code
):
    with servers.drill(servers.address, *GENEROUS) as drill:
        switch_over(servers, drill)
        if is_closed:
            servers.crash(0)
            drill.wait_for_writes(60)
        assert (drill.finish(), delays(drill)) == (exit_code, {"open_connections": is_closed})


def test_connections_stay_on_an_old_primary_that_came_back_as_a_standby(servers):
    with servers.drill(servers.address, *GENEROUS) as drill:
        servers.wait_for_replication(drill)
        servers.crash(0)
        servers.boot(0, as_standby=True)
        drill.wait_until(lambda: attempts(drill, "read_only"), "a rejected write")
        servers.promote_standby(1)
        wait_for_writes_on(drill, servers.port(1), 60)
        assert (drill.finish(), delays(drill)) == (2, {"open_connections": False})


@pytest.mark.parametrize(
    ("wanted", "exit_code", "skipped"), [("read-write", 0, []), ("any", 2, ["read_only"])]
)
def test_only_the_url_lets_a_client_skip_a_read_only_host(servers, wanted, exit_code, skipped):
    with servers.drill(
        servers.multi_host_address.replace("read-write", wanted), *GENEROUS
    ) as drill:
        switch_over(servers, drill)
        servers.crash(0)
        drill.wait_for_writes(60)
        assert (drill.finish(), drill.summary["skipped_hosts"]) == (exit_code, skipped)


def test_login_waits_for_a_silent_host_as_long_as_the_url_says(servers):
    url = f"{servers.multi_host_address}&connect_timeout=5"
    with servers.drill(url, "--require", "downtime<4.5s") as drill:
        servers.wait_for_replication(drill)
        servers.freeze(0)
        servers.promote_standby(1)
        wait_for_writes_on(drill, servers.port(1))
        servers.crash(0)
        drill.finish()
        assert drill.summary["requirements"][0]["value"] > 4_500
        assert (drill.summary["result"] != "passed", drill.summary["skipped_hosts"]) == (True, [])


def test_smart_shutdown_counts_against_the_limit_and_a_restart_is_no_failover(servers):
    with servers.drill(servers.url(0), *GENEROUS) as drill:
        drill.wait_for_writes()
        psutil.Process(servers.nodes[0].process.pid).send_signal(signal.SIGTERM)

        def refused_s():
            starts_ns = [login["start_ns"] for login in attempts(drill, "refused")] or [0]
            return (max(starts_ns) - min(starts_ns)) / 1e9

        wait_for(lambda: refused_s() > 3, "refused logins")
        servers.crash(0)
        servers.boot(0)
        drill.wait_for_writes(60)
        drill.wait_until(lambda: have_logins_recovered(drill), "logins have recovered")
        assert (drill.finish(), delays(drill)) == (0, {"logins": True})
        (requirement,) = drill.summary["requirements"]
        assert requirement["at_most"] > max(3_000, requirement["value"])
        assert drill.summary["failovers"] == 0


def test_resume_accepts_another_address_only_of_the_same_database(servers):
    with servers.drill(servers.url(0)) as drill:
        servers.wait_for_replication(drill)
        drill.process.kill()
        servers.crash(0)
        servers.promote_standby(1)
        for wrong in (servers.url(1).replace("/postgres", "/template1"), "redis://127.0.0.1:1"):
            assert drill.run_later("drill", wrong, "--resume", drill.folder).returncode == 64
        (entry,) = drill.out.parent.glob("state/**/drill-*.json")
        assert servers.url(0) in entry.read_text()
        drill.run_later("drill", servers.url(1), "--resume", drill.folder)
        assert (drill.summary["is_verified"], drill.summary["lost"]) == (True, 0)
        assert not servers.has(1, drill.table)
