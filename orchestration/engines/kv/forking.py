"""Starts nodes by forking one process that has imported their code (`kv_app.template`)."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
import sys
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

MAX_ORDER_BYTES = 128 * 1024
IS_POSSIBLE = sys.platform == "linux"  # other systems lack SOCK_SEQPACKET, or a safe fork


class Template:
    """The connection to the template process, which exits when this process does."""

    def __init__(self, run: Callable[[Sequence[str], int], object]) -> None:
        """Start the template by `run`, which gets its command and a descriptor that it inherits."""
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            number = theirs.fileno()
            run((sys.executable, "-m", "kv_app.template", str(number)), number)

    def start(self, environment: Mapping[str, str], log_path: Path) -> Forked:
        """Start a node; all its output is appended to the log.

        Raises:
            OSError: The template has ended, or the environment is too large for it.
        """
        order = json.dumps(dict(environment)).encode()
        if len(order) > MAX_ORDER_BYTES:
            raise OSError("the environment is too large")
        answers, theirs = os.pipe()
        with os.fdopen(theirs, "w") as told, log_path.open("ab") as log:
            socket.send_fds(self._socket, [order], [log.fileno(), told.fileno()])
        return Forked(os.fdopen(answers))


class Forked:
    """A forked node, with `pid`, `poll` and `wait` like `subprocess.Popen`."""

    def __init__(self, answers: IO[str]) -> None:
        self._answers = answers
        pid = answers.readline()
        if not pid:
            raise OSError("the template process has exited")
        self.pid = int(pid)
        self.returncode: int | None = None

    def __del__(self) -> None:
        self._answers.close()

    def poll(self, timeout_s: float = 0.0) -> int | None:
        if self.returncode is None and select.select([self._answers], [], [], timeout_s)[0]:
            # No answer means that the template was ended, and the node with it.
            self.returncode = int(self._answers.readline() or -15)
            self._answers.close()
        return self.returncode

    def wait(self, timeout: float) -> int:
        if (code := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired("a node", timeout)
        return code
