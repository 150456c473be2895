"""Runs Quorumeter's commands in one folder, as the owner of a deployment would."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from typing import NamedTuple

from tests.journeys import witness
from tests.orchestration.engines.runbooks.memos import Memo

# The test's process owns the servers, so the trigger asks it for the failover.
TRIGGER = "sh failover.sh"
REQUEST = "failover.requested"
SCRIPT = f"touch {REQUEST}; while [ -e {REQUEST} ]; do sleep 0.2; done\n"


class Witnessed(NamedTuple):
    """What the application saw during a drill."""

    downtimes_s: list[float]
    lost_time_s: float


class Advice(NamedTuple):
    """``text`` is the whole memo, and ``data`` the content of advice.json."""

    text: str
    data: dict
    terminal: str

    @property
    def memo(self):
        return Memo(self.text)

    @property
    def lines(self):
        """Those of the first screen, by name."""
        return self.memo.results

    @property
    def title(self):
        title = re.search(r"^[#* ]*(.+\(k=\d+\).*?)\**$", self.text, re.MULTILINE)
        assert title, self.text
        return title[1]

    @property
    def comparison(self):
        """The cells before and after of each row in the first screen's table."""
        rows = re.findall(r"^\| (.+?) \| (.+?) \| (.+?) \|$", self.memo.answer, re.MULTILINE)
        return {name: cells for name, *cells in rows}

    def option(self, k):
        (option,) = [option for option in self.data["options"] if option["k"] == k]
        return option

    @property
    def suggested_drill(self):
        """Its arguments."""
        (arguments,) = re.findall(r"^[^`\n]*quorumeter drill (.+)", self.terminal, re.MULTILINE)
        return shlex.split(arguments)


class User:
    def __init__(self, deployment, folder):
        self._deployment, self._folder = deployment, folder
        self._faults_s = []
        folder.mkdir()
        (folder / "failover.sh").write_text(SCRIPT)

    def run(self, *arguments, exit_code=0, stdin=subprocess.DEVNULL):
        """Returns the command's output."""
        log = self._folder / "command.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "orchestration", *arguments],
                cwd=self._folder,
                env={**os.environ, "COLUMNS": "1000", **self._deployment.variables},
                stdin=stdin,
                stdout=output,
                stderr=output,
            )
        try:
            self._serve_trigger(process)
        finally:
            process.kill()
            process.wait()
            (self._folder / REQUEST).unlink(missing_ok=True)
            sys.stdout.write(f"\n$ quorumeter {shlex.join(arguments)}\n{log.read_text()}")
        assert process.returncode == exit_code
        return log.read_text()

    def _serve_trigger(self, process):
        request = self._folder / REQUEST
        while process.poll() is None:
            if request.exists():
                self._faults_s.append(time.monotonic())
                self._deployment.fail_over()
                request.unlink()
            time.sleep(0.1)

    def drill(self, *arguments, exit_code):
        self._faults_s.clear()
        with witness.writing(self._deployment) as log:
            self.run("drill", *arguments, "--yes", exit_code=exit_code)
        witnessed = Witnessed(
            witness.downtimes_s(log, self._faults_s),
            witness.lost_time_s(log, self._deployment.stored()),
        )
        sys.stdout.write(f"{witnessed}\n")
        return witnessed

    def advise(self):
        terminal = self.run("advise")
        (path,) = self._folder.glob("reports/**/advice.json")
        markdown = path.with_name("summary.md").read_text()
        sys.stdout.write(markdown)
        return Advice(markdown, json.loads(path.read_text()), terminal)
