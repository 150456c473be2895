"""Runs `quorumeter drill` as a process, and reads its run folder."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

from tests.forked_commands import run_to_end
from tests.without_charts import command_line

TIMEOUT_S = 90.0


def wait_for(condition, what, timeout_s=TIMEOUT_S):
    """Returns the condition's first true value."""
    deadline_s = time.monotonic() + timeout_s
    while not (value := condition()):
        assert time.monotonic() < deadline_s, f"gave up waiting for {what}"
        time.sleep(0.05)
    return value


class Drill:
    """A drill whose runs, state folder and output are all below `folder`."""

    def __init__(self, folder, *arguments, variables=()):
        folder.mkdir(parents=True, exist_ok=True)
        self.out, self._log = folder / "out", folder / "drill.log"
        self.variables = {
            **os.environ,
            "QUORUMETER_STATE_DIR": str(folder / "state"),
            "COLUMNS": "200",
            **dict(variables),
        }
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(
                [*command_line("drill", *arguments), "--yes", "--out", str(self.out)],
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                creationflags=getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0),
            )

    @property
    def output(self):
        return self._log.read_text(encoding="utf-8", errors="replace")

    @property
    def folder(self):
        return max(self.out.glob("drill/2*"))

    @property
    def summary(self):
        return json.loads((self.folder / "summary.json").read_bytes())

    @property
    def table(self):
        return json.loads((self.folder / "manifest.json").read_bytes())["plan"]["table"]

    def lines(self, name):
        """The complete records of history.jsonl or events.jsonl so far."""
        paths = sorted(self.out.glob(f"drill/2*/{name}"))
        return [*map(json.loads, paths[-1].read_bytes().split(b"\n")[:-1])] if paths else []

    def acknowledged(self):
        return [write for write in self.lines("history.jsonl") if write["outcome"] == "ok"]

    def wait_until(self, condition, what):
        def holds():
            has_exited = self.process.poll() is not None
            value = condition()
            assert value or not has_exited, f"the drill ended before {what}:\n{self.output}"
            return value

        return wait_for(holds, what)

    def wait_for_writes(self, more=25):
        """Waits until this many more writes have been acknowledged."""
        wanted = len(self.acknowledged()) + more
        self.wait_until(lambda: len(self.acknowledged()) >= wanted, f"{more} more writes")

    def wait_for_output(self, text, times=1):
        self.wait_until(lambda: self.output.count(text) >= times, repr(text))

    def interrupt(self):
        self.process.send_signal(getattr(signal, "CTRL_BREAK_EVENT", signal.SIGINT))

    def wait(self, timeout_s=TIMEOUT_S):
        return self.process.wait(timeout_s)

    def finish(self):
        """Presses Ctrl-C, and returns the exit code."""
        self.interrupt()
        return self.wait()

    def run_later(self, *arguments):
        """Runs another command with the same state folder."""
        return run_to_end(command_line(*arguments), self.variables)


@contextmanager
def running_drill(folder, *arguments, variables=()):
    drill = Drill(folder, *arguments, variables=variables)
    try:
        yield drill
    finally:
        drill.process.kill()
        drill.process.wait()
        sys.stdout.write(drill.output)  # pytest shows it if the test fails
