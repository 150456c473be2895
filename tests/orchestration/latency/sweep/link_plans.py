"""Plans sweeps with link delays."""

import json
import shlex
from typing import Any

from orchestration.cli.main import run
from tests.orchestration.report import simulated

LAB: dict[str, Any] = {"delay_ms": (0.1, 1.0), "cost_ms": 5.9}
CLOSED: dict[str, Any] = {"users": 20, "rate": None, "achieved_rate": 2_900.0}


def lab(**changes):
    """Return the trials of 20 clients back to back, who wait for the machine and not for links."""
    return simulated.sweep(range(1, 6), **LAB, **CLOSED, **changes)


def planned(command, capsys):
    """Return the scenario that a command would carry out."""
    name, *arguments = shlex.split(command)
    assert name == "quorumeter"
    assert run([*arguments, "--dry-run", "--json"]) == 0
    scenario: dict[str, Any] = json.loads(capsys.readouterr().out)["scenario"]
    return scenario
