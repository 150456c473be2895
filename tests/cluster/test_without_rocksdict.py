"""Where rocksdict is missing, whatever needs a disk says which Python to use."""

import subprocess
import sys

import pytest

from orchestration.system.network import free_ports
from tests.cluster.nodes import clean_environment

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")


@pytest.fixture
def missing(tmp_path):
    """The variables with which no process finds the package."""
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.modules['rocksdict'] = None")
    return {"PYTHONPATH": str(tmp_path)}


@pytest.mark.parametrize(
    "command",
    [
        "sweep --ack memory,fsync --out FOLDER",
        "sweep --scenario disks --dry-run --out FOLDER",
        "saturate --ack fsync --out FOLDER",
        "chaos --ack fsync --out FOLDER",
        "web --ack fsync",
        "up --data-dir FOLDER",
    ],
)
def test_command_is_refused_before_anything_starts(command, tool, missing, tmp_path):
    words = (tmp_path / "folder" if word == "FOLDER" else word for word in command.split())
    done = tool.run(*words, **missing)
    assert "Python 3.14" in " ".join(done.stderr.split())
    assert done.returncode == 64
    assert not (tmp_path / "folder").exists()


def test_node_does_not_fall_back_to_memory(missing, tmp_path):
    settings = {"ROLE": "leader", "DATA_DIR": str(tmp_path / "data"), "PORT": str(*free_ports(1))}
    done = subprocess.run(
        [sys.executable, "-m", "kv_app"],
        env=clean_environment(**settings, **missing),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert "Python 3.14" in done.stderr
    assert "Traceback" not in done.stderr
    assert done.returncode == 74
    assert not (tmp_path / "data").exists()
