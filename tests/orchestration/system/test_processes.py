"""Processes are identified and stopped reliably."""

import os
import subprocess
import sys
import time
from copy import replace

import psutil
import pytest

from orchestration.system import processes
from orchestration.system.polling import wait_until

has_sigterm = pytest.mark.skipif(
    sys.platform == "win32", reason="there a process is killed, and not asked to end"
)
SLEEP = [sys.executable, "-c", "print('here', flush=True); import time; time.sleep(60)"]


def test_stopping_a_process_is_idempotent(tmp_path):
    """Stopping leaves nothing that runs, and stopping again is no error."""
    child = processes.spawn(SLEEP, os.environ, tmp_path / "log")
    mark = processes.mark(child.pid)
    assert processes.find(mark) is not None
    assert processes.stop([mark]) == ()
    assert processes.find(mark) is None
    assert processes.stop([mark]) == ()
    child.wait()


@pytest.mark.skipif(sys.platform != "linux", reason="examines a zombie")
def test_kill_does_not_wait_for_another_parent_to_reap_the_process(monkeypatch):
    """A background node is a child of init, which in a container may reap it late or never."""
    monkeypatch.setattr(processes, "KILL_TIMEOUT_S", 30)
    # The outer shell exits, and `sleep` replaces the inner one and never reaps its child.
    script = "sh -c 'sleep 100 >&- & echo $$ $!; exec sleep 100 >&-' &"
    pids = subprocess.check_output(["sh", "-c", script]).split()
    parent, orphan = (psutil.Process(int(pid)) for pid in pids)
    try:
        wait_until(lambda: parent.name() == "sleep", "the shell is still running")
        start_s = time.monotonic()
        processes.kill([orphan])
        assert time.monotonic() - start_s < processes.KILL_TIMEOUT_S
        assert orphan.status() == psutil.STATUS_ZOMBIE
    finally:
        parent.kill()


@has_sigterm
def test_kill_reaps_a_child(tmp_path):
    """PostgreSQL does not start while the pid in its lock file exists."""
    with processes.spawn(SLEEP, os.environ, tmp_path / "log") as child:
        processes.kill([psutil.Process(child.pid)])
        assert not psutil.pid_exists(child.pid)


def test_the_pid_is_that_of_the_program_itself(tmp_path):
    """A virtual environment on Windows has a launcher, whose CPU time is meaningless."""
    tell = "import os, sys; print(os.getpid(), sys.executable)"
    child = processes.spawn([sys.executable, "-Xutf8", "-c", tell], os.environ, tmp_path / "log")
    assert child.wait(timeout=60) == 0
    assert (tmp_path / "log").read_text("utf-8").split(maxsplit=1) == [
        str(child.pid),
        f"{sys.executable}\n",
    ]


def test_a_process_with_a_reused_pid_is_left_alone():
    """A pid that was given to another process since is not ours."""
    own = processes.mark(os.getpid())
    assert processes.find(own) is not None
    assert processes.find(replace(own, started=own.started - 1)) is None
    assert processes.stop([replace(own, started=own.started - 1)]) == ()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere the kernel notes the time once")
def test_a_pid_file_names_only_a_server_that_works_in_its_folder(tmp_path):
    """After a crash another process may have that pid."""
    child = processes.spawn(SLEEP, os.environ, tmp_path / "log")
    try:
        for text, expected_pid in (
            (f"{child.pid}\nmore", child.pid),
            (str(os.getpid()), None),
            ("", None),
        ):
            (tmp_path / "pid").write_text(text)
            assert getattr(processes.server_of(tmp_path / "pid"), "pid", None) == expected_pid
    finally:
        child.kill()
        child.wait()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere the kernel notes the time once")
def test_a_process_is_known_after_the_clock_was_set(tmp_path, monkeypatch):
    """Psutil derives creation times from the clock; a clock step must not orphan a process."""
    child = processes.spawn(SLEEP, os.environ, tmp_path / "log")
    mark = processes.mark(child.pid)
    boot_s = psutil.boot_time()
    monkeypatch.setattr(psutil._pslinux, "boot_time", lambda: boot_s + 2)
    assert processes.find(mark) is not None
    assert processes.stop([mark]) == ()
    assert child.wait(timeout=5) is not None


def test_a_process_that_cannot_be_stopped_is_reported(tmp_path, monkeypatch):
    """Another user's process is left running, and is reported without a traceback."""
    child = processes.spawn(SLEEP, os.environ, tmp_path / "log")
    mark = processes.mark(child.pid)

    def refuse(self):
        raise psutil.AccessDenied(self.pid)

    monkeypatch.setattr(processes, "GRACE_S", 0.0)
    monkeypatch.setattr(processes, "KILL_TIMEOUT_S", 0.0)
    monkeypatch.setattr(psutil.Process, "terminate", refuse)
    monkeypatch.setattr(psutil.Process, "kill", refuse)
    assert processes.stop([mark]) == (mark,)
    monkeypatch.undo()
    assert processes.stop([mark]) == ()
    child.wait()


@pytest.mark.parametrize("outlives", [False, True])
def test_a_process_exits_when_its_parent_is_killed(tmp_path, require_program, *, outlives):
    """A killed tool cannot clean up. Only a background cluster may keep running."""
    require_program("setpriv")
    program = (
        "import os, sys, time; from pathlib import Path\n"
        "from orchestration.system import processes\n"
        f"child = processes.spawn({SLEEP!r}, os.environ, Path({str(tmp_path / 'log')!r}), "
        f"outlives={outlives})\n"
        "mark = processes.mark(child.pid); print(mark.pid, mark.started, flush=True)\n"
        "time.sleep(60)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        pid, started = map(int, parent.stdout.readline().split())
        while not (tmp_path / "log").read_text("utf-8"):
            time.sleep(0.01)  # it runs by then
        parent.kill()
    mark = processes.ProcessMark(pid, started)
    deadline_s = time.monotonic() + (0.3 if outlives else 10)
    while processes.find(mark) is not None and time.monotonic() < deadline_s:
        time.sleep(0.01)
    assert (processes.find(mark) is not None) is outlives
    assert processes.stop([mark]) == ()


def test_a_process_does_not_import_from_the_users_folder(tmp_path, monkeypatch):
    """A user's json.py must not take the place of the module that the process wants."""
    mine, ours = tmp_path / "mine", tmp_path / "ours"
    mine.mkdir()
    ours.mkdir()
    (mine / "json.py").write_text("print('mine')\n")
    monkeypatch.chdir(mine)
    child = processes.spawn(
        [sys.executable, "-c", "import json; print(json.__name__)"], os.environ, ours / "log"
    )
    assert child.wait(timeout=10) == 0
    assert (ours / "log").read_text("utf-8") == "json\n"


def test_children_of_a_block_do_not_survive_it(tmp_path):
    """Also when an exception ends the block."""
    started: list[processes.Child] = []

    def start_and_fail():
        with processes.no_child_left():
            started.append(processes.spawn(SLEEP, os.environ, tmp_path / "log"))
            raise KeyError("anything")

    with pytest.raises(KeyError):
        start_and_fail()
    [child] = started
    assert child.wait(timeout=5) is not None


def test_the_tail_of_a_log_is_its_last_lines(tmp_path):
    """Long logs are cut, empty and missing ones say so."""
    log = tmp_path / "log"
    log.write_text("\n".join(str(i) for i in range(100)), newline="\n")
    assert processes.tail(log).splitlines() == [str(i) for i in range(85, 100)]
    assert processes.tail(log, len("0\n" * 10 + "10\n" * 88)).splitlines() == ["98", "99"]
    assert processes.tail(tmp_path / "none") == "(no output)"


def test_a_log_of_one_long_line_is_read_from_its_end(tmp_path):
    """A log may be larger than memory: only its last part is looked at."""
    log = tmp_path / "log"
    log.write_text("x" * 200_000 + "end")
    assert processes.tail(log) == "x" * (64 * 1024 - 3) + "end"


def test_all_that_a_process_prints_is_added_to_its_log(tmp_path):
    """Output of the previous start is preserved, and nothing waits for a terminal."""
    log = tmp_path / "log"
    log.write_text("before\n")
    program = "import sys; print('out', flush=True); print(repr(sys.stdin.read()), file=sys.stderr)"
    child = processes.spawn([sys.executable, "-c", program], os.environ, log)
    assert child.wait(timeout=10) == 0
    assert log.read_text("utf-8") == "before\nout\n''\n"


@pytest.mark.skipif(sys.platform == "win32", reason="sessions are POSIX")
def test_a_process_has_a_session_of_its_own(tmp_path):
    """A terminal's Ctrl-C goes to the tool, which then stops its processes cleanly."""
    child = processes.spawn(SLEEP, os.environ, tmp_path / "log")
    try:
        assert os.getsid(child.pid) == child.pid
    finally:
        assert processes.stop([processes.mark(child.pid)]) == ()
        child.wait()


@pytest.mark.skipif(sys.platform != "linux", reason="cores are told to Linux only")
def test_a_process_runs_on_its_assigned_cores(tmp_path):
    """Cores that are kept for the nodes are not shared with the load generator."""
    own = sorted(os.sched_getaffinity(0))
    for cores, expected in (((), own), ((own[-1],), [own[-1]])):
        child = processes.spawn(SLEEP, os.environ, tmp_path / "log", cores)
        try:
            assert sorted(os.sched_getaffinity(child.pid)) == expected
        finally:
            assert processes.stop([processes.mark(child.pid)]) == ()
            child.wait()


def test_a_process_is_known_by_a_variable_of_its_own(tmp_path):
    """One that was started with another value is somebody else's."""
    child = processes.spawn(SLEEP, {**os.environ, "NONCE": "a"}, tmp_path / "log")
    mark = processes.mark(child.pid)
    process = processes.find(mark)
    assert process is not None
    while not (tmp_path / "log").read_text("utf-8"):
        time.sleep(0.01)  # it runs by then
    assert processes.has_variable(process, "NONCE", "a")
    assert not processes.has_variable(process, "NONCE", "b")
    assert not processes.has_variable(process, "OTHER", "a")
    assert processes.stop([mark]) == ()
    child.wait()
    assert not processes.has_variable(process, "NONCE", "a")


@has_sigterm
def test_a_process_that_ignores_the_stop_request_is_killed(tmp_path):
    """It gets a second to exit cleanly, and no more."""
    stubborn = (
        "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); "
        "print('here', flush=True); time.sleep(60)"
    )
    child = processes.spawn([sys.executable, "-c", stubborn], os.environ, tmp_path / "log")
    while not (tmp_path / "log").read_text("utf-8"):
        time.sleep(0.01)
    start_s = time.monotonic()
    assert processes.stop([processes.mark(child.pid)]) == ()
    assert 1 <= time.monotonic() - start_s < 5
    assert child.wait() == -9


@has_sigterm
def test_a_process_can_exit_gracefully(tmp_path, monkeypatch):
    """A node closes its files, Locust writes its results."""
    monkeypatch.setattr(processes, "GRACE_S", 60)  # on a busy machine, exiting can take seconds
    # A Python handler would miss a signal that arrives just before a sleep begins.
    polite = (
        "import signal, sys; signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]); "
        "print('here', flush=True); signal.sigwait([signal.SIGTERM]); sys.exit(7)"
    )
    child = processes.spawn([sys.executable, "-c", polite], os.environ, tmp_path / "log")
    while not (tmp_path / "log").read_text("utf-8"):
        time.sleep(0.01)
    assert processes.stop([processes.mark(child.pid)]) == ()
    assert child.wait() == 7


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
def test_place_identifies_the_host_boot_and_pid_namespace():
    """A pid of another container or another boot is no process of ours."""
    place = processes.here()
    assert all((place.host, place.boot, place.pids))
    assert place == processes.here()
