"""A worker: sends a share of the load of `sweep` or `saturate`, perhaps on another machine."""

import os
import platform
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path, PureWindowsPath

import psutil

from orchestration.config.target import PASSWORD_VARIABLE
from orchestration.config.workers import Address
from orchestration.errors import ClusterError, UsageError
from orchestration.json_lines import ChannelError
from orchestration.load.contract import user_folders
from orchestration.load.contract.locustfile import PROGRAM, URL_VARIABLE
from orchestration.system import processes
from orchestration.system.forking import Process
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import print_note
from orchestration.workload.locust import SECRET_VARIABLE, locust_environment, locustfile_path
from orchestration.workload.locust_process import Spawn, describe_exit, locust_spawner
from orchestration.workload.worker_protocol import (
    Began,
    Begin,
    End,
    Ended,
    Hello,
    Message,
    Refusal,
    WorkerChannel,
    digest_of,
    open_channel,
    quorumeter_version,
)

POLL_S = 0.1
CONNECT_TIMEOUT_S = 5.0
RETRY_S = 0.5
# Locust's worker exits soon after its master.
GRACE_S = 5.0


def work(sweep: Address) -> int:
    """Send load for the sweep at an address, until the sweep is over.

    Raises:
        ClusterError: The connection to the sweep was lost during a trial.
        UsageError: The sweep runs a different version.
    """
    with (
        tempfile.TemporaryDirectory(prefix="quorumeter-worker-") as folder,
        SignalGuard(watch_parent=True),
        processes.no_child_left(),
        locust_spawner() as spawn,
        _connect(sweep) as channel,
    ):
        print_note(
            f"Connected to {sweep}. Press Ctrl-C to stop this worker, which "
            "invalidates the running trial."
        )
        worker = _Worker(sweep.host, Path(folder), spawn, channel)
        worker.serve()
    if worker.has_been_used:
        print_note(f"The run at {sweep} has ended.")
    else:  # a spare worker cannot tell a run from another program
        print_note(
            f"{sweep} closed the connection before this worker ran a trial. Either the run did not "
            "need it, or that is not the address in --master-bind."
        )
    return 0


class _Worker:
    """Runs a Locust worker for each trial; Locust's master is on the host of the sweep."""

    def __init__(self, host: str, folder: Path, spawn: Spawn, channel: WorkerChannel) -> None:
        self._host, self._folder, self._spawn, self._channel = host, folder, spawn, channel
        self._log_path = folder / "locust.log"
        self._locust: Process | None = None
        self.has_been_used = False

    def serve(self) -> None:
        """Handle the sweep's messages; return when it disconnects between trials."""
        name = f"{platform.node()} (process {os.getpid()})"
        try:
            self._channel.send(Hello(quorumeter_version(), name))
            while True:
                with suppress(TimeoutError):
                    self._handle(self._channel.receive(POLL_S))
                self._report_exit()
        except ChannelError as error:
            if self._locust is not None:
                raise ClusterError(
                    "The connection to the run was lost during a trial. Restart the worker."
                ) from error
        finally:
            self._stop_locust(0.0)

    def _handle(self, message: Message) -> None:
        if isinstance(message, Refusal):
            raise UsageError(message.reason)
        if isinstance(message, Begin):
            self.has_been_used = True
            self._begin(message)
        elif isinstance(message, End):
            self._stop_locust(GRACE_S)

    def _begin(self, message: Begin) -> None:
        files = zip(message.scenario.split(","), message.digest.split(","), strict=False)
        copies = {name: _own_copy(name, digest) for name, digest in files if digest}
        if not copies:
            program = (sys.executable, "-m", "locust")
            path = locustfile_path(message.scenario)
        elif all(copies.values()):
            program = PROGRAM
            path = Path(",".join(map(str, copies.values())))
        else:
            # The sweep may run on another system, and this class accepts both separators.
            missing = next(PureWindowsPath(name).name for name in copies if not copies[name])
            reason = (
                f"its working directory has no identical copy of {missing}. Start the "
                "worker in a directory that has the locustfile and the files that it needs"
            )
            print_note(f"This worker cannot run the trial: {reason}.")
            self._channel.send(Refusal(reason))
            return
        command = [
            *(*program, "--worker", "--headless", "--only-summary"),
            f"--locustfile={path}",
            f"--master-host={self._host}",
            f"--master-port={message.port}",
            *(("--", *message.arguments) if message.digest else ()),
        ]
        variables = locust_environment(self._folder)
        if not variables.get(SECRET_VARIABLE):
            variables[SECRET_VARIABLE] = variables.get(PASSWORD_VARIABLE, "")
        if message.database_url:
            variables[URL_VARIABLE] = message.database_url
        self._locust = self._spawn(command, variables, self._log_path, ())
        self._channel.send(Began(self._locust.pid))

    def _report_exit(self) -> None:
        """Inform the sweep if Locust has exited."""
        locust = self._locust
        if locust is None or (exit_code := locust.poll()) is None:
            return
        self._locust = None
        if exit_code:
            outcome = describe_exit(locust.pid, exit_code)
            print_note(f"{outcome}. Its log ends with:\n{processes.tail(self._log_path)}")
        self._channel.send(Ended(exit_code))

    def _stop_locust(self, grace_s: float) -> None:
        """Stop Locust if it does not exit by itself within ``grace_s``."""
        if self._locust is None:
            return
        with suppress(subprocess.TimeoutExpired):
            self._locust.wait(grace_s)
            return
        with suppress(psutil.NoSuchProcess):
            processes.stop([processes.mark(self._locust.pid)])
        self._locust.wait()


def _own_copy(name: str, digest: str) -> Path | None:
    """Find the user's locustfile; a worker that the user started looks only below its directory."""
    if user_folders.is_handed_over():
        return Path(name)
    folder = Path.cwd().resolve()
    parts = PureWindowsPath(name).parts
    for first in range(1, len(parts)):
        path = folder.joinpath(*parts[first:]).resolve()
        if path.is_relative_to(folder) and path.is_file() and digest_of(path) == digest:
            return path
    return None


def _connect(sweep: Address) -> WorkerChannel:
    """Connect to the sweep; retry until it listens, even if its host name is still unknown."""
    reasons: set[str] = set()
    while True:
        try:
            return open_channel(socket.create_connection(sweep, CONNECT_TIMEOUT_S))
        except OSError as error:
            if (reason := error.strerror or str(error)) not in reasons:
                print_note(f"Waiting for a run to start at {sweep} ({reason}).")
                reasons.add(reason)
            time.sleep(RETRY_S)
