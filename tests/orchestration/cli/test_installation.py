"""The suggested install commands change the environment in which Quorumeter runs."""

import os
import subprocess
import sys

import pytest

from tests.orchestration.cli.installing import PROGRAM, follow_advice_of_runner, write_wheel

pytestmark = pytest.mark.skipif(os.name == "nt", reason="uses POSIX paths and quoting")


@pytest.fixture
def shell(tmp_path, require_program):
    """Small local wheels stand in for the real packages, so that no index is needed."""
    require_program("uv")
    require_program("pipx")
    for name in ("first", "second"):
        write_wheel(tmp_path, name)
    environment = {
        "PATH": os.environ["PATH"],
        "PYTHON": sys.executable,
        "WHEEL": str(write_wheel(tmp_path, "quorumeter", PROGRAM)),
        **dict.fromkeys(("HOME", "PIPX_HOME", "PIP_FIND_LINKS", "UV_FIND_LINKS"), str(tmp_path)),
        **dict.fromkeys(("PIP_NO_INDEX", "UV_OFFLINE", "UV_NO_CONFIG"), "1"),
        "PIPX_DISABLE_SHARED_LIBS_AUTO_UPGRADE": "1",
        "UV_TOOL_DIR": str(tmp_path / "venvs"),
    }

    def run(line):
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{line}\n{done.stderr}"
        return done.stdout

    return run


@pytest.mark.parametrize(
    "setup",
    [
        '"$PYTHON" -m venv venvs/quorumeter && venvs/quorumeter/bin/pip install "$WHEEL"',
        'uv venv venvs/quorumeter && uv pip install --python venvs/quorumeter "$WHEEL"',
        'uv tool install "$WHEEL"',
        'pipx install "$WHEEL"',
    ],
    ids=["pip", "uv-pip", "uv-tool", "pipx"],
)
def test_suggested_commands_add_one_package_after_another(setup, shell):
    shell(setup)
    program = "venvs/quorumeter/bin/quorumeter"
    for missing in ("first", "second"):
        advice = shell(program)
        assert advice.split()[-1] == missing
        shell(advice)
    assert not shell(program)


def test_uvx_gets_packages_by_an_option(shell):
    follow_advice_of_runner(shell, "uvx", '--from "$WHEEL" quorumeter')
