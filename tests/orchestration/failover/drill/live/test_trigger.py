"""The trigger is a real process, whose output is kept and whose children do not outlive a stop."""

import os
import signal
import sys
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from orchestration import shell
from orchestration.errors import QuorumeterError
from orchestration.failover.drill.live import trigger
from orchestration.system import user_command
from orchestration.system.interrupt import Interrupted, SignalGuard
from tests.cluster.drill.drills import wait_for

on_posix = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no signals")

SECRET = "hush4711"
# It waits for the child, because on Windows a launcher that is killed early leaves a suspended one.
SLEEPER = """
source = "import time; print(flush=True); time.sleep(600)"
child = subprocess.Popen([sys.executable, "-c", source], stdout=subprocess.PIPE)
child.stdout.readline()
"""
# One child has left the process group, and the other is an orphan that ignores SIGTERM.
FAMILY = (
    f"{shell.quote(sys.executable)} -c 'import os, time; os.setsid(); "
    "print(os.getpid(), flush=True); time.sleep(600)' >> pids & "
    "(trap '' TERM; sleep 600 & echo $! >> pids); wait"
)


@pytest.fixture
def drill(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    rounds = []

    def run(
        command, wait=lambda condition, _: wait_for(condition, "the trigger"), held=nullcontext
    ):
        manifest = SimpleNamespace(plan=SimpleNamespace(engine="kv", trigger=command, timeout_s=5))
        stored = SimpleNamespace(folder=tmp_path, manifest=manifest, add=rounds.append)
        trigger.run_trigger(stored, 2, SECRET, time.monotonic_ns, wait, held)

    return SimpleNamespace(run=run, rounds=rounds, log=tmp_path / "trigger-2.log")


def python(source):
    """Return a command for any shell."""
    Path("script.py").write_text(f"import os, subprocess, sys\n{source}", encoding="utf-8")
    return shell.join([sys.executable, "script.py"])


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_output_is_kept_without_the_password(drill, monkeypatch):
    monkeypatch.setenv("CLUSTER_TOKEN", "another")
    source = f"""
print("round", os.environ["QUORUMETER_ROUND"], flush=True)
print("{SECRET}", os.environ["CLUSTER_TOKEN"], file=sys.stderr, flush=True)
os.write(1, sys.stdin.buffer.read() + bytes([255]))
"""
    drill.run(python(source))
    assert drill.log.read_bytes().splitlines() == [b"round 2", b"*** ***", b"\xff"]
    assert [(done.exit_code, done.output_file) for done in drill.rounds] == [(0, drill.log.name)]


def test_password_variables_of_all_engines_are_masked(drill, monkeypatch):
    names = ["QUORUMETER_PASSWORD", "QUORUMETER_SENTINEL_PASSWORD"]
    names += ["PGPASSWORD", "MYSQL_PWD", "REDISCLI_AUTH"]
    for name in names:
        monkeypatch.setenv(name, f"{SECRET}-é-{name}")  # each contains another password
    echo = " ".join(["echo", *(f"%{name}%" if os.name == "nt" else f"${name}" for name in names)])
    drill.run(f"{echo} && " + python(f"print(*map(os.getenv, {names}))"))
    assert drill.log.read_bytes().split() == [b"***"] * 2 * len(names)


def test_password_at_the_cut_is_not_kept_in_part(drill, monkeypatch):
    monkeypatch.setattr(user_command, "KEPT_BYTES", 20)
    drill.run(python(f"print(end='{SECRET}abcdefghijklmnop')"))
    assert drill.log.read_text("utf-8") == "efghijklmnop"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (
            "print(*range(10), sep='\\n'); exit(3)",
            r"exited with code 3\. .*2\.log, and ends with:\n  5\n.*\n  9$",
        ),
        pytest.param(
            "os.killpg(0, 9)",
            r"was killed by a signal\. The trigger printed nothing\.$",
            marks=on_posix,
        ),
        ("while True: print(end='y' * 1000)", r"printed more than 1 MB\. .*:\n  y{1000}$"),
    ],
)
def test_failure_is_explained_with_the_last_lines(source, message, drill, monkeypatch):
    monkeypatch.setattr(trigger, "MAX_OUTPUT_BYTES", 10**6)
    with pytest.raises(QuorumeterError, match=f"(?s)^In round 2, the trigger .*{message}"):
        drill.run(python(source))
    assert drill.log.stat().st_size <= user_command.KEPT_BYTES


def test_missing_program_is_named(drill):
    with pytest.raises(QuorumeterError, match=r"(?s)exited with code \d+\. .*no-such-program"):
        drill.run("no-such-program-here")


@pytest.mark.parametrize("ending", [QuorumeterError, Interrupted])
def test_timeout_or_ctrl_c_stops_all_descendants(ending, drill, tmp_path):
    pids = tmp_path / "pids"
    pids.touch()
    on_windows = f"{SLEEPER}os.write(1, b'%d\\n%d\\n' % (os.getpid(), child.pid))"
    family = python(f"{on_windows}; child.wait()") + " >> pids" if os.name == "nt" else FAMILY

    def wait(*_):
        wait_for(lambda: pids.read_text("utf-8").count("\n") == 2, "both children")
        if ending is Interrupted:
            raise Interrupted(signal.SIGINT)
        return False

    with pytest.raises(ending, match=r"SIGINT|ran longer than --timeout \(5 s\)"):
        drill.run(family, wait)
    wait_for(
        lambda: not any(is_running(int(pid)) for pid in pids.read_text("utf-8").split()),
        "their end",
    )
    assert drill.rounds[0].exit_code is None


def test_server_that_the_trigger_starts_keeps_running(drill):
    drill.run(python(f"{SLEEPER}print(child.pid)"))
    pid = int(drill.log.read_text("utf-8"))
    assert is_running(pid)
    psutil.Process(pid).kill()


@on_posix
def test_stop_while_the_trigger_starts_does_not_leave_it_running(drill, monkeypatch):
    children, start = [], user_command.start

    def start_and_interrupt(*arguments):
        children.append(start(*arguments))
        signal.raise_signal(signal.SIGTERM)
        return children[0]

    monkeypatch.setattr(user_command, "start", start_and_interrupt)
    with SignalGuard() as guard, pytest.raises(Interrupted):
        drill.run("sleep 20", held=guard.held)
    assert children[0].poll() is not None
