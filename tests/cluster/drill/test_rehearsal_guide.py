"""The commands of docs/guides/rehearsal.md on its example shop, with shorter waits.

`nox -s pools` follows the same page word for word, with its installations.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from orchestration.system.network import free_ports
from tests.cluster.tool import ROOT, run_folder
from tests.docs.pages import code_after, invocations_of

GUIDE = ROOT / "docs/guides/rehearsal.md"
ALL_FAULTS, TWO_FAULTS, ASYNCHRONOUS = (
    invocation.arguments
    for invocation in invocations_of(GUIDE, "quorumeter")
    if "uvicorn app:app --port 28000" in invocation.arguments
)


@pytest.fixture
def shop(tmp_path, require_server):
    require_server("postgres")
    return shutil.copytree(ROOT / "docs/examples/shop", tmp_path / "shop")


def rehearse(tool, shop, *arguments, exit_code):
    """Returns the result of each fault."""
    port = str(free_ports(1)[0])
    typed = [argument.replace("28000", port) for argument in arguments]
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    done = subprocess.run(
        tool.command(*typed, "--settle=2s"),
        env=tool.environment | {"PATH": path},
        cwd=shop,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    folder = run_folder(shop / "reports")
    for name in ("report.html", "summary.md", "junit.xml"):
        assert (folder / name).stat().st_size, name
    summary = json.loads((folder / "summary.json").read_bytes())
    return {result["fault"]: result for result in summary["faults"]}


def test_shop_fails_two_faults(tool, shop):
    faults = rehearse(tool, shop, *TWO_FAULTS, "--timeout=8s", exit_code=99)
    assert {name: result["diagnosis"] for name, result in faults.items()} == {
        "read-only": "stayed-read-only",
        "dead-host": "stayed-on-dead-host",
    }
    assert "ReadOnly" in (shop / "reports/latest/faults/read-only/app.log").read_text()


def test_fixed_shop_recovers_from_every_fault(tool, shop):
    app, fix = shop / "app.py", code_after(GUIDE, "Fix it", "python")
    app.write_text(re.sub(r"(?m)^DATABASE_URL = .*\n", fix, app.read_text()))
    faults = rehearse(tool, shop, *ALL_FAULTS, exit_code=0)
    assert {name: result["drill"]["failovers"] for name, result in faults.items()} == {
        "crash": 1,
        "read-only": 1,
        "dead-host": 1,
        "one-standby": 0,
        "no-quorum": 0,
    }
    for name, result in faults.items():
        writes = (result["app_lost"], result["app_duplicates"])
        assert (result["outcome"], writes) == ("recovered", (0, 0)), name
    # Each fault lasts 5 s.
    assert min(faults[name]["app_downtime_s"] for name in ("crash", "no-quorum")) > 4


def test_asynchronous_replication_loses_orders(tool, shop):
    faults = rehearse(tool, shop, *ASYNCHRONOUS, "--timeout=10s", exit_code=1)
    assert faults["crash"]["app_lost"] > 0
