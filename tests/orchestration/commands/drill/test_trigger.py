"""The trigger is a real process, whose output is kept and whose children do not outlive a stop."""

import signal
import sys
import time
from types import SimpleNamespace

import psutil
import pytest

from orchestration.commands.drill import trigger
from orchestration.errors import QuorumeterError
from orchestration.system import user_command
from orchestration.system.interrupt import Interrupted
from tests.cluster.drill.drills import wait_for

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="the commands are those of sh")

SECRET = "hush4711"
# One child has left the process group, and the other is an orphan that ignores SIGTERM.
FAMILY = (
    f"'{sys.executable}' -c 'import os, time; os.setsid(); print(os.getpid(), flush=True); "
    "time.sleep(600)' >> pids & (trap '' TERM; sleep 600 & echo $! >> pids); wait"
)


@pytest.fixture
def drill(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    rounds = []

    def run(command, wait=lambda condition, _: wait_for(condition, "the trigger")):
        manifest = SimpleNamespace(plan=SimpleNamespace(engine="kv", trigger=command, timeout_s=5))
        stored = SimpleNamespace(folder=tmp_path, manifest=manifest, add=rounds.append)
        trigger.run_trigger(stored, 2, SECRET, time.monotonic_ns, wait)

    return SimpleNamespace(run=run, rounds=rounds, log=tmp_path / "trigger-2.log")


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_output_is_kept_without_the_password(drill, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOKEN", "another")
    drill.run(
        f"echo round $QUORUMETER_ROUND; echo {SECRET} $CLUSTER_TOKEN >&2; cat; printf '\\377'"
    )
    assert drill.log.read_bytes() == b"round 2\n*** ***\n\xff"
    assert [(done.exit_code, done.output_file) for done in drill.rounds] == [(0, drill.log.name)]


def test_password_variables_of_all_engines_are_masked(drill, monkeypatch):
    names = ["QUORUMETER_PASSWORD", "QUORUMETER_SENTINEL_PASSWORD"]
    names += ["PGPASSWORD", "MYSQL_PWD", "REDISCLI_AUTH"]
    for name in names:
        monkeypatch.setenv(name, f"{SECRET}-é-{name}")  # each contains another password
    drill.run(" ".join(["echo", *(f"${name}" for name in names)]))
    assert drill.log.read_text().split() == ["***"] * len(names)


def test_password_at_the_cut_is_not_kept_in_part(drill, monkeypatch):
    monkeypatch.setattr(user_command, "KEPT_BYTES", 20)
    drill.run(f"printf {SECRET}abcdefghijklmnop")
    assert drill.log.read_text() == "efghijklmnop"


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("seq 9; exit 3", r"exited with code 3\. .*2\.log, and ends with:\n  5\n.*\n  9$"),
        ("no-such-program-here", r"exited with code 127\. .*not found$"),
        ("kill -9 $$", r"was killed by a signal\. The trigger printed nothing\.$"),
        ("yes | tr -d '\\n'", r"printed more than 1 MB\. .*:\n  y{1000}$"),
    ],
)
def test_failure_is_explained_with_the_last_lines(command, message, drill, monkeypatch):
    monkeypatch.setattr(trigger, "MAX_OUTPUT_BYTES", 10**6)
    with pytest.raises(QuorumeterError, match=f"(?s)^In round 2, the trigger .*{message}"):
        drill.run(command)
    assert drill.log.stat().st_size <= user_command.KEPT_BYTES


@pytest.mark.parametrize("ending", [QuorumeterError, Interrupted])
def test_timeout_or_ctrl_c_stops_all_descendants(ending, drill, tmp_path):
    pids = tmp_path / "pids"
    pids.touch()

    def wait(*_):
        wait_for(lambda: pids.read_text().count("\n") == 2, "both children")
        if ending is Interrupted:
            raise Interrupted(signal.SIGINT)
        return False

    with pytest.raises(ending, match=r"SIGINT|ran longer than --timeout \(5 s\)"):
        drill.run(FAMILY, wait)
    wait_for(lambda: not any(is_running(int(pid)) for pid in pids.read_text().split()), "their end")
    assert drill.rounds[0].exit_code is None


def test_server_that_the_trigger_starts_keeps_running(drill):
    drill.run("sleep 600 & echo $!")
    pid = int(drill.log.read_text())
    assert is_running(pid)
    psutil.Process(pid).kill()
