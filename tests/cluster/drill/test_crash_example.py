"""docs/examples/crash.sh, with stand-ins for SSH, sudo and systemd."""

import os
import signal
import subprocess
from contextlib import contextmanager, suppress

import pytest

from orchestration import shell
from orchestration.engines import faults
from tests.cluster.drill.drills import running_drill, wait_for
from tests.cluster.drill.patroni import running_patroni
from tests.cluster.drill.proxies import HAPROXY, PGBOUNCER
from tests.cluster.tool import ROOT

SCRIPT = ROOT / "docs/examples/crash.sh"
KILL, STOP, START = "kill --signal=KILL patroni", "stop patroni", "start patroni"
STAND_INS = {
    # As on another host, the command is outside the caller's process tree and group. All members
    # have one address, so `sh -a` exports the name of the member to systemctl.
    "ssh": """
        shift $(($# - 2))
        [ "$1" = 127.0.0.1 ] || exit 255
        exit "$(setsid --fork sh -c 'sh -ac "$0" >&2; echo $?' "$2")"
    """,
    "sudo": 'shift; exec "$@"',
    # The test owns the members' processes, so it does the work, and then removes the request.
    "systemctl": """
        echo "$member $*" >"$0.new" && mv "$0.new" "$0.request"
        timeout 90 sh -c 'while [ -e "$0" ]; do sleep 0.05; done' "$0.request"
    """,
}


class Hosts:
    """Carries out the script's calls of systemctl, and records them as (member, arguments)."""

    def __init__(self, folder, variables, carry_out):
        self._folder, self._carry_out, self.calls = folder, carry_out, []
        self.variables = {**os.environ, **variables}
        self.variables["PATH"] = f"{folder}{os.pathsep}{self.variables['PATH']}"
        for name, body in STAND_INS.items():
            self.install(name, body)

    def install(self, name, body):
        (self._folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (self._folder / name).chmod(0o755)

    @property
    def actions(self):
        return [action for _, action in self.calls]

    def serve_until(self, condition, what):
        def holds():
            self._serve()
            return condition()

        wait_for(holds, what, 300)

    def _serve(self):
        request = self._folder / "systemctl.request"
        if not request.exists():
            return
        member, action = request.read_text().strip().split(" ", 1)
        self._carry_out(member, action)
        self.calls.append((member, action))
        request.unlink()

    @contextmanager
    def running_script(self, *arguments):
        with subprocess.Popen(
            [SCRIPT, *arguments],
            env=self.variables,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as script:
            try:
                yield script
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(script.pid, signal.SIGKILL)

    def error_of_script(self, *arguments):
        with self.running_script(*arguments) as script:
            self.serve_until(lambda: script.poll() is not None, "the end of the script")
            assert script.returncode == 1
            return script.stderr.read()


def test_two_crashes_of_patroni_and_an_interrupted_third(require_server, require_program, tmp_path):
    require_server("patroni")
    for names in (HAPROXY, PGBOUNCER, ["setsid"]):
        require_program(*names)
    with running_patroni(tmp_path, k=1) as patroni:
        cluster = patroni.cluster

        def carry_out(member, action):
            index = cluster.index_of(member)
            if action == KILL:
                faults.begin("crash", cluster, cluster.nodes[index])
            elif action == START:
                cluster._children[index].wait()
                cluster.rejoin(index)

        hosts = Hosts(tmp_path, patroni.variables, carry_out)
        options = (patroni.hosts_url, "--trigger", shell.quote(SCRIPT), "--times", 2, "--settle", 3)
        options += ("--expect", "failover")
        with running_drill(tmp_path / "drill", *options, variables=hosts.variables) as drill:
            hosts.serve_until(lambda: drill.process.poll() is not None, "the end of the drill")
            assert (drill.wait(), drill.summary["failovers"], drill.summary["lost"]) == (0, 2, 0)
        assert hosts.actions == [KILL, STOP, START] * 2
        assert patroni.sql("SELECT state FROM pg_stat_replication") == [("streaming",)] * 2

        hosts.calls.clear()
        with running_drill(tmp_path / "interrupted", *options, variables=hosts.variables) as drill:
            hosts.serve_until(lambda: STOP in hosts.actions, "the crash")
            drill.interrupt()
            hosts.serve_until(lambda: START in hosts.actions, "the restart")
            drill.wait_until((drill.folder / "trigger-1.log").exists, "the trigger's end")
            rounds = [event for event in drill.lines("events.jsonl") if event["type"] == "round"]
            assert [event.get("exit_code") for event in rounds] == [None]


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
