"""Runs commands in the test's own process, which saves the time for imports and charts."""

import json
from pathlib import Path
from typing import NamedTuple

import pytest

from orchestration.cli.main import run
from orchestration.failover.drill.live import monitor

PASSWORD_VARIABLES = ("QUORUMETER_PASSWORD", "PGPASSWORD", "CLUSTER_TOKEN")


class Result(NamedTuple):
    code: int
    out: str
    err: str


def latest_summary():
    return json.loads(Path("out/latest/summary.json").read_bytes())


@pytest.fixture
def quorumeter(tmp_path, monkeypatch, capsys, no_charts):  # noqa: ARG001 - a fixture
    """Shares its state folder with a `Drill` in `tmp_path`, which is the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setattr(monitor, "WARMUP_S", 0.3)
    for name in PASSWORD_VARIABLES:
        monkeypatch.delenv(name, raising=False)

    def command(*arguments):
        return Result(run([*map(str, arguments)]), *capsys.readouterr())

    return command
