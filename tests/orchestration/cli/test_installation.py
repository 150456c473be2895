"""The suggested install commands change the environment in which Quorumeter runs."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from orchestration import installation
from orchestration.installation import command_to_add_extra, command_to_install

pytestmark = pytest.mark.skipif(os.name == "nt", reason="uses POSIX paths and quoting")

ROOT = Path(installation.__file__).parents[1]
GIT = {"vcs": "git", "commit_id": "abc1"}


@pytest.mark.parametrize(
    ("origin", "source"),
    [
        (None, ["quorumeter[bench]"]),
        ({"url": "file:///a%20b", "dir_info": {}}, ["quorumeter[bench] @ file:///a%20b"]),
        ({"url": "file:///a%20b", "dir_info": {"editable": True}}, ["--editable", "/a b[bench]"]),
        (
            {"url": "https://git.example/q", "vcs_info": GIT, "subdirectory": "tool"},
            ["quorumeter[bench] @ git+https://git.example/q@abc1#subdirectory=tool"],
        ),
        ({"url": "https://me:hush@git.example/q", "vcs_info": GIT}, ["quorumeter[bench] @ URL"]),
    ],
)
def test_extra_is_installed_from_the_same_source(origin, source, monkeypatch):
    files = {"direct_url.json": json.dumps(origin)} if origin else {}
    monkeypatch.setattr(installation, "_metadata", lambda name: files.get(name, ""))
    pip = [sys.executable, "-m", "pip", "install"]
    assert shlex.split(command_to_add_extra("bench")) == [*pip, *source]


def test_environment_of_pipx_is_changed_through_pipx(tmp_path, monkeypatch):
    prefix = tmp_path / "quorumeter"
    prefix.mkdir()
    (prefix / "pipx_metadata.json").touch()
    monkeypatch.setattr(sys, "prefix", str(prefix))
    assert command_to_install("psycopg[binary]") == "pipx inject quorumeter 'psycopg[binary]'"
    assert command_to_add_extra("bench").startswith("pipx install --force ")


def write_wheel(folder, name, metadata=""):
    path, info = folder / f"{name}-1-py3-none-any.whl", f"{name}-1.dist-info"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", "def main(): pass")
        wheel.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{metadata}"
        )
        wheel.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        wheel.writestr(f"{info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n")
        wheel.writestr(f"{info}/RECORD", "")
    return path


@pytest.mark.extended
@pytest.mark.parametrize(
    ("installer", "setup"),
    [
        ("", "{python} -m venv venvs/quorumeter && venvs/quorumeter/bin/pip install {wheel}"),
        ("uv", "uv venv venvs/quorumeter && uv pip install --python venvs/quorumeter {wheel}"),
        ("uv", "uv tool install {wheel}"),
        ("pipx", "pipx install {wheel}"),
    ],
    ids=["pip", "uv-pip", "uv-tool", "pipx"],
)
def test_suggested_commands_install_the_missing_packages(installer, setup, tmp_path):
    """Small local wheels stand in for the real packages, so that no index is needed."""
    if installer and not shutil.which(installer):
        pytest.skip(f"{installer} is not installed")
    extra = "Provides-Extra: bench\nRequires-Dist: of_extra; extra == 'bench'\n"
    wheel = write_wheel(tmp_path, "quorumeter", extra)
    for name in ("of_extra", "client"):
        write_wheel(tmp_path, name)
    environment = {
        "PATH": os.environ["PATH"],
        **dict.fromkeys(("HOME", "PIPX_HOME", "PIP_FIND_LINKS", "UV_FIND_LINKS"), str(tmp_path)),
        **dict.fromkeys(("PIP_NO_INDEX", "UV_OFFLINE", "UV_NO_CONFIG"), "1"),
        "PIPX_DISABLE_SHARED_LIBS_AUTO_UPGRADE": "1",
        "UV_TOOL_DIR": str(tmp_path / "venvs"),
    }

    def shell(line):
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

    def python(code):
        code = f"import sys; sys.path.append({str(ROOT)!r}); {code}"
        return shell(shlex.join([str(tmp_path / "venvs/quorumeter/bin/python"), "-c", code]))

    shell(setup.format(python=shlex.quote(sys.executable), wheel=wheel.name))
    for call in ("command_to_add_extra('bench')", "command_to_install('client')"):
        shell(python(f"from orchestration.installation import *; print({call})"))
    python("import of_extra, client")
