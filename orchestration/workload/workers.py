"""The workers that run the load processes of a sweep, on this machine or on others."""

import os
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Self

from orchestration.config.workers import Address, WorkerOptions
from orchestration.errors import QuorumeterError, UsageError
from orchestration.json_lines import ChannelError
from orchestration.load.contract import user_folders
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from orchestration.text import count
from orchestration.workload.locust_process import describe_exit
from orchestration.workload.worker_protocol import (
    Began,
    Begin,
    End,
    Ended,
    Hello,
    Refusal,
    WorkerChannel,
    digest_of,
    open_channel,
    quorumeter_version,
)

POLL_S = 0.25
ANY_HOST = "0.0.0.0"  # noqa: S104 - users may choose it, it is no default
HELLO_TIMEOUT_S = 2.0
# For workers on this machine, which need a second to import the tool on an idle machine.
START_TIMEOUT_S = 60.0
# For workers on other machines, which the user has to start.
ARRIVAL_TIMEOUT_S = 600.0
# Locust's workers exit with their master, and are killed soon after if they do not.
END_TIMEOUT_S = 15.0


class Workers:
    """The Locust workers of a sweep, which stay connected from one trial to the next.

    ``folder`` (for logs), ``environment`` and ``cores`` are those of workers on this machine. All
    workers need the sweep's version of quorumeter.
    """

    def __init__(
        self,
        options: WorkerOptions,
        folder: Path,
        *,
        say: Callable[[str], None],
        environment: Mapping[str, str] | None = None,
        cores: Sequence[int] = (),
        version: str | None = None,
    ) -> None:
        self._count, self._folder, self._say = options.count, folder, say
        self._are_local = options.address is None
        self._address = options.address or Address(HOST, free_ports(1)[0])
        self._locust_port = free_ports(1)[0] if self._are_local else self._address.port + 1
        self._environment = {**user_folders.as_variables(), **(environment or {})}
        self._cores = cores
        self._version = quorumeter_version() if version is None else version
        self._server: socket.socket | None = None
        self._joined: list[_Worker] = []
        self._children: list[_Child] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connections, which makes remote workers exit, and stop local workers."""
        if self._server is not None:
            self._server.close()
        for worker in self._joined:
            worker.channel.close()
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
        return [worker.pid for worker in self._joined if self._are_local and worker.pid is not None]

    def gather(self) -> None:
        """Return once all workers have joined."""
        server = self._server_socket()
        self._joined = [worker for worker in self._joined if worker.is_connected()]
        missing = self._count - len(self._joined)
        if missing and self._are_local:
            for _ in range(missing):
                self._children.append(self._start_local_worker(server))
        elif missing:
            address = self._address
            if address.host == ANY_HOST:
                address = address._replace(host=socket.gethostname())
            self._say(
                f"Waiting for {missing} of {count(self._count, 'worker')}. Start each with "
                f"`quorumeter worker {address}`."
            )
        deadline_s = time.monotonic() + (START_TIMEOUT_S if self._are_local else ARRIVAL_TIMEOUT_S)
        while len(self._joined) < self._count:
            self._admit(server)
            for child in self._children[-missing:]:
                if child.process.poll() is not None:
                    raise QuorumeterError(
                        "A worker exited before it joined the run. Its log ends with:\n"
                        f"{processes.tail(child.log_path)}"
                    )
            if time.monotonic() > deadline_s:
                raise QuorumeterError(
                    f"Only {len(self._joined)} of {count(self._count, 'worker')} joined the run "
                    "in time. Start all workers, and check that they can reach this machine."
                )

    def begin(
        self, scenario: str | Sequence[Path], arguments: Sequence[str] = (), database_url: str = ""
    ) -> None:
        """Have all workers join the Locust master that was just started.

        Args:
            scenario: the name of a built-in locustfile, or the paths of the user's own.
            arguments: the user's options for Locust.
            database_url: as in `Begin`.
        """
        digest = "" if isinstance(scenario, str) else ",".join(map(digest_of, scenario))
        names = scenario if isinstance(scenario, str) else ",".join(map(str, scenario))
        for worker in self._joined:
            worker.begin(Begin(names, self._locust_port, digest, tuple(arguments), database_url))

    def loss_reason(self) -> str:
        """A sentence about the first worker that was lost in this trial; "" if none was."""
        return next(filter(None, (worker.loss_reason() for worker in self._joined)), "")

    def refusal(self) -> str:
        """A sentence about the first worker that cannot run this trial; "" if all can."""
        return next(filter(None, (worker.refusal() for worker in self._joined)), "")

    def end(self) -> None:
        """Stop the load of all workers, and wait until their Locust processes have exited."""
        for worker in self._joined:
            worker.send(End())
        deadline_s = time.monotonic() + END_TIMEOUT_S
        for worker in self._joined:
            worker.wait(deadline_s)

    def _server_socket(self) -> socket.socket:
        if self._server is None:
            if not self._are_local:
                # Report a busy port now, not when Locust needs it.
                _listen(self._address._replace(port=self._locust_port)).close()
            self._server = _listen(self._address)
            self._server.settimeout(POLL_S)
        return self._server

    def _start_local_worker(self, server: socket.socket) -> _Child:
        host, port = server.getsockname()
        command = [sys.executable, "-m", "orchestration", "worker", f"{host}:{port}"]
        log_path = self._folder / f"worker{len(self._children)}.log"
        # Only now, because a local cluster hides the variables of the user's own servers.
        environment = os.environ | self._environment
        process = processes.spawn(command, environment, log_path, self._cores)
        return _Child(process, processes.mark(process.pid), log_path)

    def _admit(self, server: socket.socket) -> None:
        """Accept the next worker, if one connects within `POLL_S`."""
        try:
            channel = open_channel(server.accept()[0])
        except TimeoutError:
            return
        try:
            hello = channel.receive(HELLO_TIMEOUT_S)
            if isinstance(hello, Hello) and hello.version == self._version:
                self._joined.append(_Worker(channel, hello.name))
                return
            if isinstance(hello, Hello):
                reason = (
                    f"The worker {hello.name} runs quorumeter {hello.version}, but the controller "
                    f"runs {self._version}. Install the same version on both machines."
                )
                channel.send(Refusal(reason))
                self._say(reason)
        except ChannelError, TimeoutError:
            pass  # the peer is not a worker, or has disconnected
        channel.close()


class _Child(NamedTuple):
    process: processes.Child
    mark: processes.ProcessMark
    log_path: Path


class _Worker:
    """The connection to a worker."""

    def __init__(self, channel: WorkerChannel, name: str) -> None:
        self.channel = channel
        self.pid: int | None = None
        self._name = name
        self._is_lost = False
        self._exit_code: int | None = 0
        self._refusal = ""

    def begin(self, message: Begin) -> None:
        self.pid = self._exit_code = None
        self._refusal = ""
        self.send(message)

    def wait(self, deadline_s: float) -> None:
        """Return once the worker's Locust has exited; after the deadline the worker is lost."""
        while not self._is_lost and self._exit_code is None:
            remaining_s = deadline_s - time.monotonic()
            if remaining_s > 0:
                self._receive(remaining_s)
            else:
                self._disconnect()

    def is_connected(self) -> bool:
        while not self._is_lost and self._receive(0.0):
            pass
        return not self._is_lost

    def loss_reason(self) -> str:
        """A sentence if the worker is lost or its Locust has failed, else ""."""
        if not self.is_connected():
            return (
                f"Worker {self._name} was lost: its process exited, or its machine is unreachable"
            )
        if self._exit_code:
            return f"Worker {self._name} was lost: {describe_exit(self.pid or 0, self._exit_code)}"
        return ""

    def refusal(self) -> str:
        return self._refusal and f"Worker {self._name} cannot run the trial: {self._refusal}"

    def send(self, message: Begin | End) -> None:
        try:
            self.channel.send(message)
        except ChannelError:
            self._disconnect()

    def _receive(self, timeout_s: float) -> bool:
        """Handle the worker's next message; false if none arrives in time."""
        try:
            message = self.channel.receive(timeout_s)
        except TimeoutError:
            return False
        except ChannelError:
            self._disconnect()
            return False
        if isinstance(message, Began):
            self.pid = message.pid
        elif isinstance(message, Ended):
            self._exit_code = message.exit_code
        elif isinstance(message, Refusal):
            self._exit_code, self._refusal = 0, message.reason
        return True

    def _disconnect(self) -> None:
        self._is_lost = True
        self.channel.close()


def _listen(address: Address) -> socket.socket:
    try:
        return socket.create_server(address)
    except OSError as error:
        reason = os.strerror(error.errno or 0)  # Python's message would repeat the address
        raise UsageError(
            f"Cannot listen for workers at {address} ({reason}). Pass --master-bind an address of "
            "this machine. Both its port and the next higher port must be free."
        ) from error
