"""The example of docs/guides/own-workload.md, run by a shell as the page shows it."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from orchestration.load.contract.histogram import LatencyCounts, decode_histogram
from tests.cluster.background import tool
from tests.cluster.shop_script import DELAY_MS, documented_script
from tests.cluster.tool import assert_told
from tests.docs.pages import ROOT

__all__ = ["tool"]
COMMITS = {"GET /stock": 0, "POST /cart": 1, "POST /checkout": 5}


def added_ms(rows, name):
    """Compares the fastest requests, which waited least for a CPU."""
    fastest_ms = []
    for k in (0, 1):
        merged = LatencyCounts()
        for row in rows:
            if row["k"] == k and name in row["operations"]:
                merged.add_all(decode_histogram(row["operations"][name]["histograms"]["response"]))
        assert merged.total >= 10
        fastest_ms.append(merged.upper_percentiles_ns([10])[0] / 1e6)
    return fastest_ms[1] - fastest_ms[0]


def test_each_commit_of_an_endpoint_adds_the_link_delay(tool, require_server, require_program):
    require_server("postgres")
    shutil.copytree(ROOT / "docs/examples/shop", tool.home, dirs_exist_ok=True)
    environment = tool.environment
    environment["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), environment["PATH"]])
    script = documented_script()
    log = tool.home / "shell.log"
    with log.open("w") as output:
        shell = subprocess.Popen(
            [require_program("bash"), "-c", script],
            cwd=tool.home,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        exit_code = shell.wait(300)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
    trials = next(tool.home.glob("reports/**/trials.jsonl"), None)
    assert trials, log.read_text()
    assert_told(exit_code, tool.home / "reports")
    # A busy machine makes trials invalid, but does not change how often a request waits.
    rows = [json.loads(line) for line in trials.read_text().splitlines()]
    for name, commits in COMMITS.items():
        assert added_ms(rows, name) / DELAY_MS == pytest.approx(commits, abs=0.4, rel=0.12), name
        assert name in log.read_text()
