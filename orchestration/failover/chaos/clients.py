"""Starts and controls a process of clients that record their operations during faults."""

import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from orchestration.engines.interface.status import Node
from orchestration.errors import ClusterError
from orchestration.json_lines import Channel, ChannelClosedError, InvalidMessageError
from orchestration.load.contract.clients import MAX_REPLY_BYTES, MODULE, ClientsPlan, LossCheck
from orchestration.system import processes
from orchestration.workload.locust import SECRET_VARIABLE

# A reply takes milliseconds, but may have to wait for a leader.
REPLY_TIMEOUT_S = 60.0


class Clients:
    """A group of clients; they send nothing before the first `move`."""

    def __init__(self, plan: ClientsPlan, log_path: Path, secret: str) -> None:
        environment = os.environ | ({SECRET_VARIABLE: secret} if secret else {})
        command = [sys.executable, "-m", MODULE, msgspec.json.encode(plan).decode()]
        self.history = Path(plan.history)
        self._log_path = log_path
        self._request_id = 0
        self._abort_error: ClusterError | None = None
        self._process = processes.spawn(command, environment, log_path, has_pipes=True)
        self._channel: Channel[tuple[int, Any]] = Channel.to_child(
            self._process, tuple[int, Any], MAX_REPLY_BYTES
        )

    def move(self, node: Node) -> None:
        """Send requests to this node from now on."""
        self._request("move", node.url, node.node_id)

    def await_write(self, limit_s: float) -> int | None:
        """Wait for the next acknowledged write; returns its time in ns, or None after the limit."""
        at_ns: int | None = self._request("await", limit_s, extra_timeout_s=limit_s)
        return at_ns

    def check_writes(self) -> LossCheck:
        """Read back the writes acknowledged since the last check, to find lost ones."""
        return msgspec.convert(self._request("check"), LossCheck)

    def end(self) -> None:
        """Stop the load, resolve writes with an unknown outcome, and wait for the process."""
        self._request("end")
        self._process.wait()

    def abort(self, error: ClusterError) -> None:
        """Let the current request and all later ones raise this error. Any thread can call it."""
        self._abort_error = error
        self._process.kill()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
        self._channel.close()

    def _request(self, *command: str | float, extra_timeout_s: float = 0.0) -> Any:
        self._request_id += 1
        # Windows has no timeouts on pipes. Killing the clients closes the channel instead.
        timer = threading.Timer(extra_timeout_s + REPLY_TIMEOUT_S, self._process.kill)
        timer.daemon = True  # must not delay the exit after an interrupt
        try:
            timer.start()
            self._channel.send([self._request_id, *command])
            while True:
                # Skip the reply to an interrupted request, or the rest of its line.
                with suppress(InvalidMessageError):
                    request_id, reply = self._channel.receive()
                    if request_id == self._request_id:
                        return reply
        except ChannelClosedError as error:
            raise self._abort_error or ClusterError(
                f"The client process did not respond to the command {command[0]!r}. Its log ends "
                f"with:\n{processes.tail(self._log_path)}"
            ) from error
        finally:
            timer.cancel()
