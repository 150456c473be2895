"""What the tests of addresses do with an existing cluster: a killed run, and a short sweep."""

import json
import subprocess
import sys

from tests.cluster.tool import Tool, run_folder

KILLED_RUN = """
import os, sys
from tests.orchestration.clusters import cluster_of
cluster_of(sys.argv[1], url=sys.argv[2], secret=sys.stdin.read()).start()
os.kill(os.getpid(), 9)
"""
SHORT = ("--k", "1", "--trials", "1", "--rate", "20", "--duration", "1", "--warmup", "0.2")


def attach_and_be_killed(engine, address, secret):
    command = [sys.executable, "-c", KILLED_RUN, engine, address]
    assert subprocess.run(command, input=secret, text=True, check=False).returncode == -9


def sweep(address, folder, **secrets):
    """Return the output, the manifest and the report of a sweep that wrote and leaked no secret."""
    tool = Tool(folder)
    done = tool.run(
        "sweep", "--attach", address, "--yes", "--out", folder / "out", *SHORT, **secrets
    )
    output = " ".join((done.stdout + done.stderr).split())
    assert done.returncode in {0, 2}, output
    assert (folder / "out").exists(), output
    run = run_folder(folder / "out")
    summary = json.loads((run / "summary.json").read_text("utf-8"))
    assert summary["status"] == "complete", output
    assert [cell["parity"] for cell in summary["cells"]] == ["match"]
    files = [path.read_bytes() for path in folder.rglob("*") if path.is_file()]
    for secret in secrets.values():
        assert not any(secret.encode() in content for content in (output.encode(), *files))
    tool.assert_nothing_left()
    manifest = json.loads((run / "manifest.json").read_text("utf-8"))
    return output, manifest, (run / "report.html").read_text("utf-8")
