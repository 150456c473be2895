"""Imports modules once, then forks a process for each request. `forking` is its client.

Usage: ``python -P fork_server.py FD MODULE...``, where FD is a Unix socket.

For each process, the client sends one byte with two descriptors: the log, and a socket for this
process alone. On that socket it sends a `Request`, and receives the pid and later the exit code
(-9 for signal 9). A monitor process between the server and the new process sends both replies.

This file runs as a script and does not import the ``orchestration`` package. A node therefore
contains none of the tool, and PYTHONPATH may select another version of the project.
"""

import atexit
import ctypes
import gc
import importlib.util
import os
import posix  # gevent replaces fork, waitpid and close in `os`, but not here
import runpy
import signal
import sys
from importlib import import_module
from pathlib import Path
from socket import recv_fds, socket
from typing import Any

import msgspec

# See prctl(2).
PR_SET_PDEATHSIG = 1
PR_SET_NAME = 15


class Request(msgspec.Struct, frozen=True):
    """Run ``python -m MODULE ARGUMENTS``. Text is sent as bytes, because it may not be UTF-8."""

    module: str
    arguments: list[bytes]
    environment: list[tuple[bytes, bytes]]
    folder: bytes
    cores: list[int]
    name: str
    skips_last_collection: bool = False


def serve(control: socket, preload: list[str]) -> Request | None:
    """Return a request in each forked process, and None in the server once its client is gone."""
    json_lines = _load_json_lines()
    # Garbage collection slows imports down, and later would copy the pages that processes share.
    gc.disable()
    for module in preload:
        import_module(module)
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the monitors
    with control:
        while descriptors := recv_fds(control, 1, 2)[1]:
            control.sendall(b"\n")
            if _fork() == 0:
                break
            for descriptor in descriptors:
                posix.close(descriptor)
        else:
            return None
    log, connection = descriptors
    with json_lines.Channel.over_socket(socket(fileno=connection), Request) as channel:
        try:
            request: Request = channel.receive()
            _prepare(request, log)
            if pid := _fork():
                channel.send(pid)
                channel.send(os.waitstatus_to_exitcode(posix.waitpid(pid, 0)[1]))
                os._exit(0)
        except json_lines.ChannelError:
            os._exit(1)
    return request


def run(request: Request) -> None:
    os.setsid()
    _prctl(PR_SET_NAME, request.name.encode())
    if gevent := sys.modules.get("gevent"):
        gevent.reinit()  # the event loop must not share kernel state with the server's
    gc.enable()
    if request.skips_last_collection:
        atexit.register(gc.freeze)
    sys.argv[1:] = map(os.fsdecode, request.arguments)
    runpy.run_module(request.module, run_name="__main__", alter_sys=True)


def _load_json_lines() -> Any:
    path = Path(__file__).parents[1] / "json_lines.py"
    spec: Any = importlib.util.spec_from_file_location("json_lines", path)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _prepare(request: Request, log: int) -> None:
    """Set up what the new process inherits from its monitor."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for stream in (1, 2):
        os.dup2(log, stream)
    posix.close(log)
    os.chdir(request.folder)
    os.environb.clear()
    os.environb.update(request.environment)
    if request.cores:
        os.sched_setaffinity(0, request.cores)


def _fork() -> int:
    """Fork a process that, on Linux, is terminated when this one exits or is killed."""
    parent = os.getpid()
    pid = posix.fork()
    if pid == 0:
        _prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # it exited before the call above
            os._exit(1)
    return pid


def _prctl(option: int, value: int | bytes) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, value)


if __name__ == "__main__" and (forked := serve(socket(fileno=int(sys.argv[1])), sys.argv[2:])):
    run(forked)
