"""A worker: sends a share of the load of a sweep, which may run on another machine."""

from __future__ import annotations

import os
import platform
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import psutil

from orchestration.errors import ClusterError, UsageError
from orchestration.system import processes
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import print_note
from orchestration.trials.locust import locust_environment, locustfile_path
from orchestration.trials.workers import (
    Began,
    Begin,
    End,
    Ended,
    Hello,
    LostError,
    Refusal,
    Wire,
    forking,
    how_ended,
    quorumeter_version,
)

if TYPE_CHECKING:
    from orchestration.config.workers import Address
    from orchestration.trials.workers import Locust, Start

POLL_S = 0.1
CONNECT_TIMEOUT_S = 5.0
RETRY_S = 0.5
# Locust's worker ends soon after its master.
GRACE_S = 5.0


def work(sweep: Address) -> int:
    """Send load for the sweep at an address, until the sweep is over.

    Raises:
        ClusterError: The connection to the sweep was lost during a trial.
        UsageError: The sweep has another version.
    """
    with (
        tempfile.TemporaryDirectory(prefix="quorumeter-worker-") as folder,
        SignalGuard(watch_parent=True),
        processes.no_child_left(),
        forking(Path(folder)) as start,
        closing(_connected(sweep)) as wire,
    ):
        print_note(
            f"Connected to the sweep at {sweep}. Press Ctrl-C to stop this worker, which "
            "invalidates the running trial."
        )
        _Worker(sweep.host, Path(folder), start, wire).serve()
    print_note(f"The sweep at {sweep} has ended.")
    return 0


class _Worker:
    """Runs a Locust worker for each trial; Locust's master is on the host of the sweep."""

    def __init__(self, host: str, folder: Path, start: Start, wire: Wire) -> None:
        self._host, self._folder, self._start, self._wire = host, folder, start, wire
        self._locust: Locust | None = None

    def serve(self) -> None:
        """Carry out the sweep's orders; return when it closes the connection between two trials."""
        name = f"{platform.node()} (process {os.getpid()})"
        try:
            self._wire.send(Hello(quorumeter_version(), name))
            while True:
                message = self._wire.receive(POLL_S)
                if isinstance(message, Refusal):
                    raise UsageError(message.reason)
                if isinstance(message, Begin):
                    self._begin(message)
                elif isinstance(message, End):
                    self._end(GRACE_S)
                self._report_end()
        except LostError as error:
            if self._locust is not None:
                raise ClusterError(
                    "The connection to the sweep was lost during a trial. Restart the worker."
                ) from error
        finally:
            self._end(0.0)

    def _begin(self, order: Begin) -> None:
        command = [
            *(sys.executable, "-m", "locust", "--worker", "--headless", "--only-summary"),
            f"--locustfile={locustfile_path(order.scenario)}",
            f"--master-host={self._host}",
            f"--master-port={order.port}",
        ]
        self._locust = self._start(command, locust_environment(self._folder), self._log_path, ())
        self._wire.send(Began(self._locust.pid))

    def _report_end(self) -> None:
        """Inform the sweep if Locust has ended."""
        locust = self._locust
        if locust is None or (exit_code := locust.poll()) is None:
            return
        self._locust = None
        if exit_code:
            ended = how_ended(locust.pid, exit_code)
            print_note(f"{ended}. Its log ends with:\n{processes.tail(self._log_path)}")
        self._wire.send(Ended(exit_code))

    def _end(self, grace_s: float) -> None:
        """Stop Locust if it does not end by itself within ``grace_s``."""
        if self._locust is None:
            return
        with suppress(subprocess.TimeoutExpired):
            self._locust.wait(grace_s)
            return
        with suppress(psutil.NoSuchProcess):
            processes.stop([processes.mark(self._locust.pid)])
        self._locust.wait()

    @property
    def _log_path(self) -> Path:
        return self._folder / "locust.log"


def _connected(sweep: Address) -> Wire:
    """Connect to the sweep; retry until it listens, even if its host name is still unknown."""
    reasons: set[str] = set()
    while True:
        try:
            return Wire(socket.create_connection(sweep, CONNECT_TIMEOUT_S))
        except OSError as error:
            if (why := error.strerror or str(error)) not in reasons:
                print_note(f"Waiting for a sweep to start at {sweep} ({why}).")
                reasons.add(why)
            time.sleep(RETRY_S)
