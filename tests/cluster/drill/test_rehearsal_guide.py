"""The rehearsals that the example shop fails in its guide, with shorter waits.

`nox -s pools` follows the same page word for word, with its installations.
"""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from orchestration.system.network import free_ports
from tests.cluster.shop_script import GUIDE, copy_shop
from tests.cluster.tool import run_folder
from tests.docs.pages import code_after

TWO_FAULTS = code_after(GUIDE, "Fix it").split()[2:]
ASYNCHRONOUS = shlex.split(code_after(GUIDE, "See what k buys").replace("\\\n", " "))[2:]


@pytest.fixture
def shop(tmp_path, require_server):
    require_server("postgres")
    return copy_shop(tmp_path / "shop")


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


def test_asynchronous_replication_loses_orders(tool, shop):
    """On a busy machine, the crash can take longer than the log needs on the guide's link."""
    faults = rehearse(tool, shop, *ASYNCHRONOUS, "--delay=2000", "--timeout=10s", exit_code=1)
    assert faults["crash"]["app_lost"] > 0
