"""Starts, finds and stops processes."""

import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Annotated

import msgspec
import psutil

from orchestration.load.contract.passwords import mask_secrets
from orchestration.system.polling import poll

# The time between the request to exit and the kill; short, so that six nodes stop within 2 s.
GRACE_S = 1.2
KILL_TIMEOUT_S = 5.0
FREEZE_TIMEOUT_S = 1.0
# A frozen process, or one that has exited and that its frozen parent cannot reap.
INACTIVE = frozenset({psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE})
POLL_S = 0.01
TAIL_LINES = 15
# Only this part of a log is read for its last lines.
TAIL_BYTES = 64 * 1024
# Field 22 of /proc/PID/stat, counted from the one after the command's name (proc_pid_stat(5)).
_START_TICKS_FIELD = 19

Child = subprocess.Popen[bytes]


@dataclass(frozen=True, slots=True)
class ProcessMark:
    """Identifies a process even after its pid was reused.

    Attributes:
        started: its start time on a clock that cannot be set: ticks since boot on Linux, elsewhere
            the kernel's milliseconds since 1970.
    """

    pid: Annotated[int, msgspec.Meta(ge=1)]
    started: int


@dataclass(frozen=True, slots=True)
class Place:
    """The scope in which a pid is unique.

    Attributes:
        host: name of the machine or container.
        boot: identifies this boot of the machine; empty if unknown.
        pids: identifies the pid namespace; empty if unknown.
    """

    host: str
    boot: str
    pids: str


def spawn(
    command: Sequence[str],
    environment: Mapping[str, str],
    log_path: Path,
    cores: Sequence[int] = (),
    *,
    outlives: bool = False,
    has_pipes: bool = False,
    account: tuple[int, int] | None = None,
    inherited: Sequence[int] = (),
    folder: Path | None = None,
) -> Child:
    """Start ``command`` in a session of its own; all its output goes to ``log_path``.

    Its working directory is the log's folder: in the user's own, Python could import the user's
    modules, and Locust read the user's settings.

    Args:
        command: the program and its arguments.
        environment: all its variables.
        log_path: is appended to.
        cores: the cores that it and its children may use; empty is all.
        outlives: whether it keeps running if this process is killed. Otherwise, where supported,
            it is terminated when this process or the thread that started it exits.
        has_pipes: whether stdin and stdout are unbuffered pipes to this process, so that only
            stderr goes to the log.
        account: user and group to run as, if this process is root; None is this process's own.
        inherited: descriptors that it inherits under the same numbers.
        folder: another working directory.
    """
    program, variables = _bypass_venv_launcher(command, environment)
    with log_path.open("ab") as log:
        child = subprocess.Popen(  # noqa: S603 - the project's own command, no shell
            [*(() if outlives else _parent_death_prefix()), *program],
            env=variables,
            cwd=folder or log_path.parent,
            stdin=subprocess.PIPE if has_pipes else subprocess.DEVNULL,
            stdout=subprocess.PIPE if has_pipes else log,
            stderr=log,
            bufsize=0,
            start_new_session=sys.platform != "win32",
            creationflags=_creation_flags(outlives=outlives),
            user=account[0] if account else None,
            group=account[1] if account else None,
            extra_groups=[] if account else None,
            pass_fds=inherited,
        )
    if cores:
        with suppress(psutil.NoSuchProcess):
            psutil.Process(child.pid).cpu_affinity(list(cores))
    return child


def _bypass_venv_launcher(
    command: Sequence[str], environment: Mapping[str, str]
) -> tuple[Sequence[str], dict[str, str]]:
    """On Windows, replace a virtual environment's python.exe by the real one.

    The launcher would start the real one as a child, whose pid we would not know.
    """
    if sys.platform == "win32":
        real: str = sys._base_executable  # noqa: SLF001 - as multiprocessing does
        if command[0] == sys.executable != real:
            return [real, *command[1:]], {**environment, "__PYVENV_LAUNCHER__": sys.executable}
    return command, dict(environment)


def _creation_flags(*, outlives: bool) -> int:
    """On Windows, shield a child from Ctrl-C and, if it outlives us, from our console closing."""
    if sys.platform == "win32":
        no_console = subprocess.CREATE_NO_WINDOW if outlives else 0
        return subprocess.CREATE_NEW_PROCESS_GROUP | no_console
    return 0


@cache
def _parent_death_prefix() -> tuple[str, ...]:
    """A command prefix that terminates the process when its parent exits or is killed.

    Empty if setpriv is missing, or lacks the option, as in Busybox.
    """
    program = shutil.which("setpriv") if sys.platform == "linux" else None
    if program is None:
        return ()
    command = (program, "--pdeathsig", "TERM")
    probe = subprocess.run([*command, program, "--version"], check=False, capture_output=True)  # noqa: S603 - as above
    return () if probe.returncode else command


def mark(pid: int) -> ProcessMark:
    """The mark of a process that was just started."""
    return ProcessMark(pid=pid, started=_start_time(pid))


def here() -> Place:
    boot = pids = ""
    if sys.platform == "linux":
        with suppress(OSError):
            boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        with suppress(OSError):
            pids = str(Path("/proc/self/ns/pid").readlink())
    return Place(host=platform.node(), boot=boot, pids=pids)


def find(identity: ProcessMark) -> psutil.Process | None:
    """The process with this mark; None if it is not running here."""
    try:
        process = psutil.Process(identity.pid)
        is_same = _start_time(identity.pid) == identity.started
    except psutil.NoSuchProcess:
        return None
    return process if is_same and _is_alive(process) else None


def server_of(pid_file: Path | None) -> psutil.Process | None:
    """The server that has written its pid into this file in its working directory, if it runs."""
    with suppress(OSError, ValueError, psutil.Error):
        if pid_file is not None:
            process = psutil.Process(int(pid_file.read_bytes().partition(b"\n")[0]))
            # The file outlives a crash, and another process may have that pid now.
            return process if pid_file.parent.samefile(process.cwd()) else None
    return None


def family(process: psutil.Process, pid_file: Path | None = None) -> list[psutil.Process]:
    """A process and its descendants, plus those of a `server_of` that has detached from it."""
    members = [process, *process.children(recursive=True)]
    if (server := server_of(pid_file)) is not None:
        with suppress(psutil.NoSuchProcess):
            members += [member for member in family(server) if member not in members]
    return members


def is_another(identity: ProcessMark) -> bool:
    """Whether the process with this mark runs, and is not this one."""
    try:
        return find(identity) is not None and identity.pid != os.getpid()
    except psutil.AccessDenied:
        return True


def has_variable(process: psutil.Process, name: str, value: str) -> bool:
    """Whether a process was started with this environment variable."""
    try:
        actual: object = process.environ().get(name)
    except psutil.NoSuchProcess:
        return False
    return actual == value


def stop(
    marks: Sequence[ProcessMark],
    ask: Callable[[psutil.Process], None] = lambda process: process.terminate(),
) -> tuple[ProcessMark, ...]:
    """Ask the processes with these marks to exit, then kill them; return any survivors.

    ``ask`` sends the request to one process.
    """
    running = {
        identity: process for identity in marks if (process := find_own(identity)) is not None
    }
    for process in running.values():
        with suppress(psutil.Error):
            ask(process)
    remaining = _wait(list(running.values()), GRACE_S)
    for process in remaining:
        with suppress(psutil.Error):
            process.kill()
    survivors = _wait(remaining, KILL_TIMEOUT_S)
    return tuple(identity for identity, process in running.items() if process in survivors)


def wait_for_exit(marks: Sequence[ProcessMark]) -> None:
    """Wait until these processes have exited, but no longer than for killed ones."""
    running = [process for identity in marks if (process := find_own(identity)) is not None]
    _wait(running, KILL_TIMEOUT_S)


def freeze(processes: Sequence[psutil.Process]) -> None:
    """Freeze processes, and wait until they have stopped: on a busy machine that takes a while."""
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.suspend()
            poll(partial(_is_inactive, process), FREEZE_TIMEOUT_S, pause_s=0.001)


def kill(processes: Sequence[psutil.Process]) -> None:
    """Kill a process and its children, and wait until the first has exited.

    If that is a descendant of this process, also wait until it is reaped. Any other may be a child
    of init, which in a container can take seconds for that, or never do it.
    """
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    for first in processes[:1]:
        if first in psutil.Process().children(recursive=True):
            psutil.wait_procs([first], KILL_TIMEOUT_S)
        else:
            poll(partial(_has_exited, first), KILL_TIMEOUT_S, POLL_S)


def _start_time(pid: int) -> int:
    if sys.platform != "linux":
        return round(1_000 * psutil.Process(pid).create_time())
    # psutil computes it from the clock, which may be set at any time.
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except PermissionError:
        raise psutil.AccessDenied(pid) from None
    except OSError:
        raise psutil.NoSuchProcess(pid) from None
    # The command's name, in parentheses, may itself contain parentheses and spaces.
    return int(stat.rpartition(b")")[2].split()[_START_TICKS_FIELD])


def find_own(identity: ProcessMark) -> psutil.Process | None:
    """Like `find`, for a process that this user started: denied access means a reused pid."""
    try:
        return find(identity)
    except psutil.AccessDenied:
        return None


def is_active(identity: ProcessMark | None) -> bool:
    """Whether a process that this user started is running, and is not frozen."""
    with suppress(psutil.NoSuchProcess):
        process = find_own(identity) if identity else None
        return process is not None and process.status() not in INACTIVE
    return False


@contextmanager
def no_child_left() -> Iterator[None]:
    """Stop every process that was started in the block and is still running at its end.

    A stop signal may arrive between a process's start and the recording of its pid.
    """
    before = set(descendants())
    try:
        yield
    finally:
        stop([child for child in descendants() if child not in before])


def descendants() -> list[ProcessMark]:
    return marks_of(psutil.Process().children(recursive=True))


def marks_of(processes: Sequence[psutil.Process]) -> list[ProcessMark]:
    """The marks of those of these processes that still exist."""
    marks: list[ProcessMark] = []
    for process in processes:
        with suppress(psutil.Error):
            if process.is_running():  # also false if another process has its pid now
                marks.append(mark(process.pid))
    return marks


def tail(log_path: Path, start: int = 0) -> str:
    """The last lines of a log, none of them before the byte ``start``."""
    try:
        with log_path.open("rb") as log:
            size = log.seek(0, os.SEEK_END)
            log.seek(max(start, size - TAIL_BYTES))
            lines = log.read().decode(errors="replace").splitlines()
    except OSError:
        lines = []
    return mask_secrets("\n".join(lines[-TAIL_LINES:])) or "(no output)"


def _wait(processes: Sequence[psutil.Process], timeout_s: float) -> list[psutil.Process]:
    poll(lambda: not any(map(_is_alive, processes)), timeout_s, POLL_S)
    return [process for process in processes if _is_alive(process)]


def _is_inactive(process: psutil.Process) -> bool:
    return process.status() in INACTIVE


def _has_exited(process: psutil.Process) -> bool:
    # On Linux it is a zombie once its main thread has exited, but the others keep its files open.
    try:
        return not process.is_running() or (not _is_alive(process) and process.num_threads() <= 1)
    except psutil.NoSuchProcess:
        return True


def _is_alive(process: psutil.Process) -> bool:
    # A process that has exited stays a zombie until its parent reaps it.
    try:
        return bool(process.is_running()) and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
