"""The tool with a state folder of its own, for background clusters."""

import io
import json
import subprocess
from contextlib import redirect_stderr, redirect_stdout

import pytest

from orchestration.cli.main import run
from orchestration.engines.base.state import StateFile


@pytest.fixture
def tool(tool):
    """Also stops a background cluster that the test has left running."""
    yield tool
    tool.run("down")


@pytest.fixture
def state(tool, monkeypatch):
    """The tool's state file, which this process uses too. Stops what a test has left running."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tool.home / "state"))
    state = StateFile(tool.home / "state")
    yield state
    if state.path.exists():
        tool.run("down")


def execute(tool, arguments, variables):
    """Run a command in this process, which is faster, unless it starts other processes."""
    if variables or arguments[0] in {"up", "sweep"}:
        return tool.run(*arguments, **variables)
    with redirect_stdout(io.StringIO()) as stdout, redirect_stderr(io.StringIO()) as stderr:
        code = run([*map(str, arguments)])
    return subprocess.CompletedProcess(arguments, code, stdout.getvalue(), stderr.getvalue())


def succeed(tool, *arguments, **variables):
    done = execute(tool, arguments, variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout) if "--json" in arguments else done.stdout


def served(process):
    """Return the output of `web` until its page is served."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line)
        if "Ctrl-C" in line:
            break
    return "".join(lines)
