"""docs/examples/crash.sh, with stand-ins for SSH, sudo and systemd."""

import os
import signal

import pytest

from tests.cluster.drill.hosts import KILL, START, STOP, Hosts


def listing(last_state):
    """A patronictl for a cluster in which db1 remains the leader."""
    return (
        r"printf '%s\t%s\t%s\t%s\n' Member Host Role State db1 127.0.0.1 Leader running "
        f"db2 127.0.0.1 Replica streaming db3 127.0.0.1 Replica {last_state}"
    )


@pytest.fixture
def hosts(require_program, tmp_path):
    """Hosts without servers, on which no failover happens."""
    require_program("setsid")
    hosts = Hosts(tmp_path, {}, lambda *_: None)
    hosts.install("patronictl", listing("streaming"))
    return hosts


def test_member_is_restarted_if_no_other_takes_over(hosts):
    assert "No other member became the leader" in hosts.error_of_script("1")
    assert hosts.calls == [("db1", KILL), ("db1", STOP), ("db1", START)]


@pytest.mark.parametrize("name", ["SIGTERM", "SIGKILL"])
def test_member_is_restarted_if_the_script_is_killed(hosts, name):
    with hosts.running_script("1000") as script:
        hosts.serve_until(lambda: STOP in hosts.actions, "the crash")
        os.killpg(script.pid, getattr(signal, name))
        hosts.serve_until(lambda: START in hosts.actions, "the restart")


@pytest.mark.parametrize(
    ("program", "body", "message", "actions"),
    [
        ("patronictl", "exit 1", "PATRONICTL_CONFIG_FILE", []),
        ("patronictl", "exit 0", "Nothing was crashed", []),
        ("patronictl", listing("stopped"), "Nothing was crashed", []),
        ("ssh", "exit 255", "running on 127.0.0.1", []),
        ("sudo", 'shift; [ "$2" != stop ] && "$@"', "running on 127.0.0.1", [KILL, START]),
    ],
    ids=["no-list", "empty-list", "standby-down", "no-login", "half-a-crash"],
)
def test_failure_leaves_no_member_down(hosts, program, body, message, actions):
    hosts.install(program, body)
    assert message in hosts.error_of_script("1000")
    assert hosts.actions == actions
