"""The workers that run the load processes of a sweep, on this machine or on others."""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol, Self

import msgspec

from orchestration.config.workers import Address, WorkerOptions
from orchestration.errors import QuorumeterError, UsageError
from orchestration.system import processes
from orchestration.system.machine import versions
from orchestration.system.network import HOST, free_ports
from orchestration.text import count

Start = Callable[[Sequence[str], Mapping[str, str], Path, Sequence[int]], "Locust"]
"""Starts a command with its environment, log file and cores, as `processes.spawn` does."""


POLL_S = 0.25
ANY_HOST = "0.0.0.0"  # noqa: S104 - users may choose it, it is no default
HELLO_TIMEOUT_S = 2.0
# For workers on this machine, which need a second to import the tool if it is idle.
START_TIMEOUT_S = 60.0
# For workers on other machines, which the user has to start.
ARRIVAL_TIMEOUT_S = 600.0
# Locust's workers end when their master does, and are killed soon after if they do not.
END_TIMEOUT_S = 15.0


class MissingWorkersError(QuorumeterError):
    """Not all workers of a sweep have joined."""


class Workers:
    """The Locust workers of a sweep, which stay connected from one trial to the next.

    ``folder`` (for logs), ``environment`` and ``cores`` are those of workers on this machine. All
    workers need the sweep's version of quorumeter.
    """

    def __init__(
        self,
        order: WorkerOptions,
        folder: Path,
        *,
        say: Callable[[str], None],
        environment: Mapping[str, str] | None = None,
        cores: Sequence[int] = (),
        version: str | None = None,
    ) -> None:
        self._count, self._folder, self._say = order.count, folder, say
        self._are_local = order.address is None
        self._address = order.address or Address(HOST, free_ports(1)[0])
        self._locust_port = free_ports(1)[0] if self._are_local else self._address.port + 1
        self._environment = {**os.environ, **(environment or {})}
        self._cores = cores
        self._version = quorumeter_version() if version is None else version
        self._server: socket.socket | None = None
        self._present: list[_Worker] = []
        self._children: list[_Child] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connections, at which remote workers end; end the workers on this machine."""
        if self._server is not None:
            self._server.close()
        for worker in self._present:
            worker.wire.close()
        processes.stop([child.mark for child in self._children])
        for child in self._children:
            child.process.wait()

    @property
    def locust_options(self) -> dict[str, object]:
        """Options of Locust's master."""
        return {
            "expect-workers": self._count,
            "expect-workers-max-wait": round(START_TIMEOUT_S),
            "master-bind-host": self._address.host,
            "master-bind-port": self._locust_port,
        }

    @property
    def pids(self) -> list[int]:
        """Pids of the Locust processes that run on this machine."""
        return [
            worker.pid for worker in self._present if self._are_local and worker.pid is not None
        ]

    def gather(self) -> None:
        """Return once all workers have joined."""
        server = self._listening()
        self._present = [worker for worker in self._present if worker.is_there()]
        missing = self._count - len(self._present)
        if missing and self._are_local:
            for _ in range(missing):
                self._children.append(self._started(server))
        elif missing:
            address = self._address
            if address.host == ANY_HOST:
                address = address._replace(host=socket.gethostname())
            self._say(
                f"Waiting for {missing} of {count(self._count, 'worker')}. Start each with "
                f"`quorumeter worker {address}`."
            )
        deadline_s = time.monotonic() + (START_TIMEOUT_S if self._are_local else ARRIVAL_TIMEOUT_S)
        while len(self._present) < self._count:
            self._admit(server)
            for child in self._children[-missing:]:
                if child.process.poll() is not None:
                    raise MissingWorkersError(
                        "A worker exited before it joined the sweep. Its log ends with:\n"
                        f"{processes.tail(child.log_path)}"
                    )
            if time.monotonic() > deadline_s:
                raise MissingWorkersError(
                    f"Only {len(self._present)} of {count(self._count, 'worker')} joined the sweep "
                    "in time. Start all workers, and check that they can reach this machine."
                )

    def begin(self, scenario: str) -> None:
        """Have all workers join the Locust master that was just started."""
        for worker in self._present:
            worker.begin(Begin(scenario, self._locust_port))

    def why_lost(self) -> str:
        """A sentence on the first worker that was lost in this trial; "" if none was."""
        return next(filter(None, (worker.why_lost() for worker in self._present)), "")

    def end(self) -> None:
        """End the load of all workers, and wait until it has ended."""
        for worker in self._present:
            worker.end()
        deadline_s = time.monotonic() + END_TIMEOUT_S
        for worker in self._present:
            worker.wait(deadline_s)

    def _listening(self) -> socket.socket:
        if self._server is None:
            if not self._are_local:
                _listen(self._address._replace(port=self._locust_port)).close()  # Locust will
            self._server = _listen(self._address)
            self._server.settimeout(POLL_S)
        return self._server

    def _started(self, server: socket.socket) -> "_Child":
        host, port = server.getsockname()
        command = [sys.executable, "-m", "orchestration", "worker", f"{host}:{port}"]
        log_path = self._folder / f"worker{len(self._children)}.log"
        process = processes.spawn(command, self._environment, log_path, self._cores)
        return _Child(process, processes.mark(process.pid), log_path)

    def _admit(self, server: socket.socket) -> None:
        """Accept the next worker, if one connects within `POLL_S`."""
        try:
            wire = Wire(server.accept()[0])
        except TimeoutError:
            return
        try:
            hello = wire.receive(HELLO_TIMEOUT_S)
            if isinstance(hello, Hello) and hello.version == self._version:
                self._present.append(_Worker(wire, hello.name))
                return
            if isinstance(hello, Hello):
                reason = (
                    f"The worker {hello.name} runs quorumeter {hello.version}, but the sweep runs "
                    f"{self._version}. Install the same version on both machines."
                )
                wire.send(Refusal(reason))
                self._say(reason)
        except LostError:
            pass  # it was no worker, or has closed the connection
        wire.close()


class _Child(NamedTuple):
    process: processes.Child
    mark: processes.ProcessMark
    log_path: Path


class _Worker:
    """The connection to a worker."""

    def __init__(self, wire: "Wire", name: str) -> None:
        self.wire = wire
        self.pid: int | None = None
        self._name = name
        self._is_gone = False
        self._exit_code: int | None = 0

    def begin(self, order: "Begin") -> None:
        self.pid = self._exit_code = None
        self._send(order)

    def end(self) -> None:
        self._send(End())

    def wait(self, deadline_s: float) -> None:
        """Return once the worker's Locust has ended; after the deadline the worker is lost."""
        while not self._is_gone and self._exit_code is None:
            left_s = deadline_s - time.monotonic()
            if left_s > 0:
                self._take(left_s)
            else:
                self._lose()

    def is_there(self) -> bool:
        while not self._is_gone and self._take(0.0):
            pass
        return not self._is_gone

    def why_lost(self) -> str:
        """A sentence if the worker is lost or its Locust has failed, else ""."""
        if not self.is_there():
            return (
                f"Worker {self._name} was lost: its process exited, or its machine is unreachable"
            )
        if self._exit_code:
            return f"Worker {self._name} was lost: {how_ended(self.pid or 0, self._exit_code)}"
        return ""

    def _send(self, message: "Begin | End") -> None:
        try:
            self.wire.send(message)
        except LostError:
            self._lose()

    def _take(self, timeout_s: float) -> bool:
        """Handle the worker's next message; false if none arrives in time."""
        try:
            message = self.wire.receive(timeout_s)
        except LostError:
            self._lose()
            return False
        if isinstance(message, Began):
            self.pid = message.pid
        elif isinstance(message, Ended):
            self._exit_code = message.exit_code
        return message is not None

    def _lose(self) -> None:
        self._is_gone = True
        self.wire.close()


def quorumeter_version() -> str:
    return versions().get("quorumeter", "unknown")


def _listen(address: Address) -> socket.socket:
    try:
        return socket.create_server(address)
    except OSError as error:
        why = os.strerror(error.errno or 0)  # Python's message would repeat the address
        raise UsageError(
            f"Cannot listen for workers at {address} ({why}). Pass --master-bind an address of "
            "this machine. Both its port and the next higher port must be free."
        ) from error


# --------------------------------------------------------------------------------------------------
# The messages between a sweep and its workers, over TCP: one JSON object a line.
#
# Each worker keeps one connection for the whole sweep. So the sweep notices at once if a worker is
# lost, and no worker joins the Locust master of an earlier trial.

# A machine without power or network does not close its connection. After 3 s of silence the system
# sends 5 probes, one a second, and then reports the connection as lost.
_KEEPALIVE = {"TCP_KEEPIDLE": 3, "TCP_KEEPINTVL": 1, "TCP_KEEPCNT": 5}
_CHUNK_BYTES = 4096
# All messages are much shorter: a client that sends a longer one is no worker.
_MOST_BYTES = 16 * _CHUNK_BYTES


class Hello(msgspec.Struct, frozen=True, tag=True):
    """A worker's first message."""

    version: str
    name: str


class Refusal(msgspec.Struct, frozen=True, tag=True):
    """The sweep cannot use the worker."""

    reason: str


class Begin(msgspec.Struct, frozen=True, tag=True):
    """A trial begins: the worker starts Locust, which joins the master at this port."""

    scenario: str
    port: int


class Began(msgspec.Struct, frozen=True, tag=True):
    """The worker has started Locust."""

    pid: int


class End(msgspec.Struct, frozen=True, tag=True):
    """The trial is over: the worker ends Locust if it still runs."""


class Ended(msgspec.Struct, frozen=True, tag=True):
    exit_code: int


Message = Hello | Refusal | Begin | Began | End | Ended


class LostError(Exception):
    """The connection is closed, or the other end has sent an invalid message."""


class Wire:
    """One end of a connection between a sweep and a worker."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._received = b""
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)

    def send(self, message: Message) -> None:
        """Raises LostError if the message cannot arrive."""
        try:
            self._socket.sendall(msgspec.json.encode(message) + b"\n")
        except OSError as error:
            raise LostError(str(error)) from error

    def receive(self, timeout_s: float) -> Message | None:
        """The next message, or None after the timeout; raises LostError if none can arrive."""
        deadline_s = time.monotonic() + timeout_s
        while b"\n" not in self._received:
            left_s = max(deadline_s - time.monotonic(), 0.0)
            if not select.select([self._socket], [], [], left_s)[0]:
                return None
            self._receive_more()
        line, _, self._received = self._received.partition(b"\n")
        try:
            message: Message = msgspec.json.decode(line, type=Message)
        except msgspec.MsgspecError as error:
            raise LostError(str(error)) from error
        return message

    def close(self) -> None:
        self._socket.close()

    def _receive_more(self) -> None:
        try:
            data = self._socket.recv(_CHUNK_BYTES)
        except OSError as error:
            raise LostError(str(error)) from error
        self._received += data
        if not data or len(self._received) > _MOST_BYTES:
            raise LostError("the connection was closed")


# --------------------------------------------------------------------------------------------------
# Starts Locust by forking the template, a process that has imported it already. Otherwise each
# trial would begin with more than a second of imports.

LOG_NAME = "locust_template.log"


class Locust(Protocol):
    """A running Locust process, as `subprocess.Popen` and `_Forked` are."""

    pid: int

    @property
    def returncode(self) -> int | None: ...

    def poll(self) -> int | None: ...

    def wait(self, timeout: float | None = None) -> int: ...

    def terminate(self) -> None: ...


@contextmanager
def forking(folder: Path) -> Iterator[Start]:
    """Yield a function that starts Locust by forking a template; on Windows `processes.spawn`."""
    if os.name == "nt":
        yield processes.spawn
        return
    template: processes.Child | None = None

    def start(
        command: Sequence[str], variables: Mapping[str, str], log_path: Path, cores: Sequence[int]
    ) -> Locust:
        nonlocal template
        if template is None or template.poll() is not None:
            program = [sys.executable, "-m", "orchestration.load.template"]
            template = processes.spawn(program, variables, folder / LOG_NAME, cores, has_pipes=True)
        # If the template has failed, Locust is started without it, and its log says what is wrong.
        with suppress(OSError, ValueError):
            return _Forked(template, command, variables, log_path)
        return processes.spawn(command, variables, log_path, cores)

    try:
        yield start
    finally:
        if template is not None:
            with template:  # closes its pipes, and waits
                template.terminate()


def how_ended(pid: int, exit_code: int) -> str:
    """A clause about Locust's end; an exit code of -9 stands for signal 9."""
    if exit_code >= 0:
        return f"Locust exited with code {exit_code}"
    with suppress(ValueError):
        killed = f"Locust (process {pid}) was killed by {signal.Signals(-exit_code).name}"
        is_kill = -exit_code == getattr(signal, "SIGKILL", None)
        return f"{killed} (possibly out of memory)" if is_kill else killed
    return f"Locust (process {pid}) was killed by signal {-exit_code}"


class _Forked:
    """A Locust process that is a child of the template, not of this process."""

    def __init__(
        self,
        template: processes.Child,
        command: Sequence[str],
        variables: Mapping[str, str],
        log_path: Path,
    ) -> None:
        if template.stdin is None or template.stdout is None:
            raise ValueError("the template was started without pipes")
        self._answers = template.stdout
        order = {
            # Without "python -m locust", which the template stands for.
            "arguments": command[command.index("locust") + 1 :],
            "environment": variables,
            "log_path": str(log_path.resolve()),
        }
        template.stdin.write(json.dumps(order).encode() + b"\n")
        self.pid = int(self._answers.readline())
        self.returncode: int | None = None

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0.0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None and self._answers.closed:
            self.returncode = -signal.SIGTERM  # Locust was ended with the template
        if self.returncode is None:
            if not select.select([self._answers], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("locust", timeout or 0.0)
            # No answer means that the template has ended, and Locust with it.
            self.returncode = int(self._answers.readline() or -signal.SIGTERM)
        return self.returncode

    def terminate(self) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGTERM)
