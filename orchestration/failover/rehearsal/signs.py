"""Signs of trouble that no response shows: ended processes, failed connections, lost listeners."""

import re
import textwrap
import time
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from orchestration.failover.rehearsal.faults import Deployment
from orchestration.workload.application import RunningApplication

LOOK_EVERY_S: Final = 0.5
SHOWN_COMMAND_CHARACTERS: Final = 120
_FOLDER: Final = re.compile(r"(?<!\S)(?:/|[A-Za-z]:\\)\S*[/\\]")
_WORD_WITH_DIGIT: Final = re.compile(r"\S*\d\S*")


class Processes:
    """Finds the processes that are gone without a replacement.

    A process counts only if it ran throughout the baseline. A replacement has the same command
    line, apart from words with digits, such as ports and IDs. The replacement need not stay as long
    as one such process runs, because a pool of background workers can shrink again.
    """

    def __init__(self, at_start: Mapping[int, str], before_fault: Mapping[int, str]) -> None:
        self._lasting = {pid: command for pid, command in before_fault.items() if pid in at_start}
        self._later = defaultdict[str, set[int]](set)

    def find_exited(self, running: Mapping[int, str]) -> list[str]:
        for pid in running.keys() - self._lasting:
            self._later[_role(running[pid])].add(pid)
        roles = {_role(command) for command in running.values()}
        gone = defaultdict[str, list[str]](list)
        for pid in sorted(self._lasting.keys() - running):
            gone[_role(self._lasting[pid])].append(self._lasting[pid])
        return [
            _shortened(commands[0])
            for role, commands in gone.items()
            if role not in roles or len(commands) > len(self._later[role])
        ]


def _shortened(command: str) -> str:
    """Drop folders first, because the arguments show which process it was."""
    if len(command) > SHOWN_COMMAND_CHARACTERS:
        command = _FOLDER.sub("", command)
    return textwrap.shorten(command, SHOWN_COMMAND_CHARACTERS, placeholder=" ...")


def _role(command: str) -> str:
    return _WORD_WITH_DIGIT.sub("", command)


class Signs:
    """Create it just before the fault. Its attributes are those of `FaultRecord`."""

    def __init__(
        self,
        deployment: Deployment,
        app: RunningApplication,
        commands_at_start: Mapping[int, str],
        settle_s: float,
    ) -> None:
        self._deployment, self._app, self._settle_s = deployment, app, settle_s
        self._processes = Processes(commands_at_start, app.commands())
        self._rejections: list[tuple[float, int]] = []  # a time, and the total until then
        self._kept_connections = 0
        self.exited_processes: list[str] = []
        self.rejected_writes = 0
        self.has_stopped_listening = deployment.address.has_listener()

    def are_clear(self) -> bool:
        """Look again if that is due, and return whether there is nothing to wait for."""
        now_s = time.monotonic()
        if not self._rejections or now_s - self._rejections[-1][0] >= LOOK_EVERY_S:
            self._look(now_s)
        uses_old_server = self.rejected_writes or self._kept_connections
        return not (self.exited_processes or uses_old_server or self.has_stopped_listening)

    def _look(self, now_s: float) -> None:
        self.exited_processes = self._processes.find_exited(self._app.commands())
        self._kept_connections = self._deployment.address.kept_connections()
        if self.has_stopped_listening and self._deployment.address.has_listener():
            self.has_stopped_listening = False
        self._rejections.append((now_s, total := self._deployment.rejected_writes()))
        while self._rejections[1:] and self._rejections[1][0] <= now_s - self._settle_s:
            del self._rejections[0]
        self.rejected_writes = total - self._rejections[0][1]
