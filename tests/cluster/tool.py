"""The ``quorumeter`` command as a user runs it, and what it must not leave behind."""

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from tests.cluster.nodes import clean_environment, wait_until
from tests.forked_commands import run_to_end
from tests.without_charts import command_line

ROOT = Path(__file__).parents[2]
MARK = "QUORUMETER_TEST_MARK"


@dataclass
class Tool:
    """Runs the command with a home of its own; its processes bear a mark that children inherit."""

    home: Path
    mark: str = field(default_factory=lambda: secrets.token_hex(8))
    columns: int = 100

    @property
    def environment(self) -> dict[str, str]:
        """What the command inherits."""
        state = str(self.home / "state")
        return clean_environment(
            **{MARK: self.mark}, QUORUMETER_STATE_DIR=state, NO_COLOR="1", COLUMNS=str(self.columns)
        )

    def command(self, *arguments: str | Path) -> list[str]:
        return command_line(*arguments)

    def run(
        self, *arguments: str | Path, folder: Path | None = None, **environment: str
    ) -> subprocess.CompletedProcess[str]:
        """Runs the command to its end."""
        return run_to_end(self.command(*arguments), self.environment | environment, folder)

    @contextlib.contextmanager
    def started(self, *arguments: str | Path) -> Iterator[subprocess.Popen[str]]:
        """Start the command, and stop it at the end of the block if it is still running."""
        with subprocess.Popen(
            self.command(*arguments),
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                yield process
            finally:
                if process.poll() is None:
                    process.send_signal(signal.SIGTERM)
                    try:
                        process.communicate(timeout=60)
                    finally:
                        process.kill()

    def processes(self, *words: str) -> list[psutil.Process]:
        """All living processes that the command started, with these words in their command."""
        matching = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                if process.status() == psutil.STATUS_ZOMBIE:
                    continue
                if process.environ().get(MARK) != self.mark:
                    continue
                if all(word in process.cmdline() for word in words):
                    matching.append(process)
        return matching

    def load(self) -> list[psutil.Process]:
        """The Locust of the trial under way: a fork of the process that has imported it."""
        forks = []
        for process in self.processes("locust.main"):
            with contextlib.suppress(psutil.Error):
                if process.name() == "locust":
                    forks.append(process)
        return forks

    def node(self, node_id: str) -> psutil.Process:
        """The process of one node, once it runs."""

        def find() -> psutil.Process | None:
            for process in self.processes("kv_app"):
                with contextlib.suppress(psutil.Error):
                    if process.environ().get("NODE_ID") == node_id:
                        return process
            # A node that was forked has the name, and its fork server's environment.
            forks = self.processes("kv_app.main")
            return next((process for process in forks if process.name() == node_id), None)

        process: psutil.Process = wait_until(find, f"{node_id} runs")
        return process

    def assert_nothing_left(self) -> None:
        wait_until(lambda: not self.processes(), f"gone: {self.processes()}", 5)


def run_script(tool: Tool, program: str, script: str) -> tuple[int, str]:
    """Runs a script in the tool's home. Returns its exit code, and its output as one line."""
    environment = tool.environment
    environment["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), environment["PATH"]])
    log = tool.home / "shell.log"
    with log.open("w") as output:
        shell = subprocess.Popen(
            [program, "-c", script],
            cwd=tool.home,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        exit_code = shell.wait(600)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
    return exit_code, " ".join(log.read_text().split())


def run_folder(out: Path) -> Path:
    """The folder of the only run below a root."""
    manifests = list(out.glob("*/*/manifest.json"))
    assert len(manifests) == 1, manifests
    return manifests[0].parent


def rows_of(out: Path, name: str = "trials.jsonl") -> list[dict[str, Any]]:
    """The trials that a run has written down so far."""
    cells = list(out.glob(f"*/*/{name}"))
    if not cells:
        return []
    return [
        json.loads(line) for line in cells[0].read_text("utf-8").splitlines() if line.endswith("}")
    ]


def assert_told(exit_code: int | None, out: Path) -> None:
    """The exit code matches the outcome, and the run is complete.

    Whether the results are valid depends on the machine's load, so only tests that run alone check
    that.
    """
    summary = json.loads((run_folder(out) / "summary.json").read_text("utf-8"))
    assert summary["status"] == "complete"
    assert exit_code == {"valid": 0, "inconclusive": 2, "overload": 99}[summary["outcome"]]


def wait_rows(out: Path, count: int, timeout_s: float = 120) -> list[dict[str, Any]]:
    """Waits until a run has written down so many trials."""
    rows: list[dict[str, Any]] = wait_until(
        lambda: len(rows := rows_of(out)) >= count and rows, f"{count} trials are done", timeout_s
    )
    return rows
