"""Starts Python programs quickly, by forking a `fork_server` that has already imported them."""

import os
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, Protocol, Self

from orchestration.json_lines import Channel, ChannelError
from orchestration.system import processes

SERVER_SCRIPT: Final = Path(__file__).with_name("fork_server.py")


class Process(Protocol):
    """The part of `subprocess.Popen` that a forked process also has."""

    pid: int

    @property
    def returncode(self) -> int | None: ...

    def poll(self) -> int | None: ...

    def wait(self, timeout: float | None = None) -> int: ...

    def terminate(self) -> None: ...


class ForkServer:
    """A replacement for `processes.spawn` that pays for a program's imports only once.

    The server starts on first use, and again if it has exited. Like any child, it is terminated
    when the thread that started it ends. It is also stopped when this object is discarded, or
    Python exits. On Linux, its processes are terminated with it.

    Args:
        preload: the modules that the server imports, in this order.
        environment: the server's variables; by default, those of the first process.
        closing: the programs that close all their files themselves. They skip the last garbage
            collection, which in a forked process first copies most of the server's memory.
    """

    def __init__(
        self,
        preload: Sequence[str],
        environment: Mapping[str, str] | None = None,
        *,
        closing: Sequence[str] = (),
    ) -> None:
        self._closing = closing
        self._preload, self._environment = preload, environment
        self._running: tuple[processes.Child, socket.socket] | None = None
        self._stop: Callable[[], object] = lambda: None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self, environment: Mapping[str, str]) -> None:
        """Begin the imports now, in the background. The first `spawn` shows any failure."""
        if sys.platform != "win32":
            with suppress(OSError):
                self._control_socket(environment, Path(os.devnull))

    def spawn(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        log_path: Path,
        cores: Sequence[int] = (),
        *,
        name: str = "",
    ) -> Process:
        """Start a command of the form ``python -m MODULE ARGUMENTS``.

        On Windows, or if the server fails, the command starts as an ordinary process, so that its
        own log and exit code show any error.

        Args:
            name: what ps and top show for a forked process on Linux; by default, the module.
        """
        if sys.platform != "win32":
            module, *arguments = command[command.index("-m") + 1 :]
            request = {
                "module": module,
                "arguments": [os.fsencode(argument) for argument in arguments],
                "environment": [[*map(os.fsencode, pair)] for pair in environment.items()],
                "folder": os.fsencode(log_path.parent.resolve()),
                "cores": list(cores),
                "name": name or module,
                "skips_last_collection": module in self._closing,
            }
            with suppress(OSError, ChannelError):
                return _fork(self._control_socket(environment, log_path), request, log_path)
        return processes.spawn(command, environment, log_path, cores)

    def stop(self) -> None:
        self._running = None
        self._stop()

    def _control_socket(self, environment: Mapping[str, str], log_path: Path) -> socket.socket:
        if self._running is None or self._running[0].poll() is not None:
            self.stop()
            control, server_end = socket.socketpair()
            with server_end, ExitStack() as on_error:
                on_error.enter_context(control)
                descriptor = server_end.fileno()
                server = processes.spawn(
                    [sys.executable, "-P", str(SERVER_SCRIPT), str(descriptor), *self._preload],
                    environment if self._environment is None else self._environment,
                    log_path,
                    inherited=[descriptor],
                )
                self._running = server, control
                self._stop = weakref.finalize(self, _stop_server, server, control)
                on_error.pop_all()
        return self._running[1]


def _stop_server(server: processes.Child, control: socket.socket) -> None:
    control.close()
    server.terminate()
    server.wait()


def _fork(control: socket.socket, request: Mapping[str, object], log_path: Path) -> Process:
    connection, monitor_end = socket.socketpair()
    channel: Channel[int] = Channel.over_socket(connection, int)
    with monitor_end, log_path.open("ab") as log:
        socket.send_fds(control, [b"\n"], [log.fileno(), monitor_end.fileno()])
        # Wait for the receipt, because macOS may discard a descriptor that is closed in transit.
        control.recv(1)
    channel.send(request)
    return _ForkedProcess(channel)


class _ForkedProcess:
    """A descendant of the server. It is not our child, so its exit code arrives as a message."""

    def __init__(self, channel: Channel[int]) -> None:
        self._channel = channel
        self.pid = channel.receive()
        self.returncode: int | None = None

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0.0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            try:
                self.returncode = self._channel.receive(timeout)
            except TimeoutError:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0.0) from None
            except ChannelError:
                self.returncode = -signal.SIGTERM  # it was terminated with the server
            self._channel.close()
        return self.returncode

    def terminate(self) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGTERM)
