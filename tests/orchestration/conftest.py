"""Fixtures: a way to write a simulated run and read it back."""

from types import SimpleNamespace

import pytest

from orchestration.latency.records.run import read_run
from tests.orchestration.open_files import Windows
from tests.orchestration.report import simulated


@pytest.fixture
def make_run(tmp_path):
    """Return a function that writes rows as a run and reads them again."""

    def make(rows, **manifest):
        return read_run(simulated.write_run(tmp_path / "writes" / "run", rows, **manifest))

    return make


@pytest.fixture
def posix_quoting(monkeypatch):
    """Suggested commands have the same quotes on all systems. test_shell.py tests the quoting."""
    monkeypatch.setattr("orchestration.shell.os", SimpleNamespace(name="posix"))


@pytest.fixture
def as_if_installed(monkeypatch):
    """For tests that plan a run, but start no cluster: nothing that it would need is missing."""
    monkeypatch.setattr("orchestration.runner.lifecycle.find_programs", lambda _: [])
    monkeypatch.setattr("orchestration.engines.kv.find_spec", lambda _: True)


@pytest.fixture
def windows(monkeypatch):
    """Files behave as on Windows. `windows.open` holds one, as another program would."""
    imitation = Windows(monkeypatch)
    yield imitation
    imitation.close()
