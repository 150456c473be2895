"""A user with an empty home, who has pipx and uv, but neither Quorumeter nor its checkout."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.cluster.nodes import clean_environment
from tests.cluster.tool import ROOT

GIT_URL = f"git+{ROOT.as_uri()}"  # installs the last commit
SHORT_SWEEP = "sweep --followers 1 --k 1 --trials 1 --rate 20 --warmup 0s --duration 1s"


def build_distributions(folder):
    """Returns the sdist, and the wheel that was built from it."""
    subprocess.run(["uv", "build", "--quiet", "--out-dir", folder, ROOT], check=True)
    return next(folder.glob("*.tar.gz")), next(folder.glob("*.whl"))


class User:
    def __init__(self, home):
        self.folder, programs = home / "project", home / ".local" / "bin"
        self.folder.mkdir()
        programs.mkdir(parents=True)
        for name in ("pipx", "uv", "uvx"):
            (programs / name).symlink_to(shutil.which(name))
        others = [path for path in os.get_exec_path() if not Path(path, "quorumeter").exists()]
        self.environment = {
            name: value
            for name, value in clean_environment().items()
            if not name.startswith(("XDG_", "PIPX_", "UV_TOOL_", "PYTHON", "VIRTUAL_ENV"))
        } | {
            "HOME": str(home),
            "PATH": os.pathsep.join([str(programs), *others]),
            # Packages are downloaded only once.
            "UV_CACHE_DIR": subprocess.check_output(["uv", "cache", "dir"], text=True).strip(),
            "UV_PYTHON": str(Path(sys.executable).resolve()),
        }

    def run(self, line, *, exit_codes=(0,), **variables):
        """Returns the output of a line of shell."""
        done = subprocess.run(
            ["bash", "-ec", line],
            cwd=self.folder,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=900,
            check=False,
        )
        assert done.returncode in exit_codes, f"{line}\n{done.stdout}"
        return done.stdout

    @property
    def summary(self):
        return json.loads((self.folder / "reports/latest/summary.json").read_bytes())

    def assert_sweep_works(self, options=""):
        # On a busy machine, the result is inconclusive.
        output = self.run(f"quorumeter {SHORT_SWEEP} {options}", exit_codes=(0, 2))
        (cell,) = self.summary["cells"]
        assert cell["samples"] > 0, output
        assert (cell["errors"], cell["parity"]) == ({}, "match")
        assert (self.folder / "reports/latest/report.html").stat().st_size
