"""The package installs from each kind of source, and on each platform without a compiler."""

import re
import sys
from pathlib import Path

import pytest

from kv_app import __version__
from orchestration import shell
from tests.cluster.tool import ROOT
from tests.orchestration.cli.installing import PROGRAM, follow_advice_of_runner, write_wheel
from tests.packaging.user import GIT_URL, User

INSTALLATION = (ROOT / "docs" / "guides" / "installation.md").read_text("utf-8")
PYTHONS = ("3.14", "3.15")
PLATFORMS = (
    "x86_64-pc-windows-msvc",
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
)


@pytest.fixture
def user(tmp_path):
    return User(tmp_path)


@pytest.mark.parametrize("python", PYTHONS)
@pytest.mark.parametrize("platform", PLATFORMS)
def test_dependencies_have_wheels(user, platform, python):
    """Installers prefer a newer sdist to an older wheel, so the versions are chosen first."""
    resolve = f"uv pip compile --quiet --python-platform {platform} --python-version {python}"
    user.run(f"{resolve} {shell.quote(ROOT / 'pyproject.toml')} --output-file chosen.txt")
    assert "psycopg-binary==" in user.run(f"{resolve} --only-binary :all: chosen.txt")


@pytest.mark.parametrize("python", PYTHONS)
@pytest.mark.parametrize("platform", PLATFORMS)
def test_locks_have_wheels(user, platform, python):
    target = f"--target unused --python-platform {platform} --python-version {python}"
    # Not dev: Patroni needs python-etcd and ydiff, which are pure Python but have no wheels.
    for name in ("bench", "tests", "node", "uv"):
        lock = shell.quote(ROOT / "requirements" / f"{name}.txt")
        chosen = user.run(f"uv pip install --dry-run --only-binary :all: {target} -r {lock}")
        assert ("rocksdict==" in chosen) == (python != "3.15" and name != "uv")


def test_older_python_is_refused_with_a_command_that_works(user, require_program):
    user.run(f"git clone --quiet {shell.quote(ROOT)} .")
    require_program("python3.14")  # otherwise uv would download it
    nox = f"uvx --python {shell.quote(require_program('python3.9'))} nox"
    refusal = user.run(f"{nox} -s sweep -- --dry-run --label 'a b'", exit_codes=(1,))
    sentence, _, command = refusal.splitlines()[-1].partition(": ")
    assert sentence == "Quorumeter needs Python 3.14 or newer, so run this instead"
    assert not (user.folder / ".nox" / "bench").exists()
    assert "Session sweep was successful" in user.run(command)


@pytest.mark.parametrize("installer", ["pipx run uv tool install", "pipx install"])
def test_manual_installs_with_the_python_that_has_rocksdict(user, installer, require_program):
    command = f"{installer} --python 3.14 ."
    assert command in INSTALLATION
    require_program("python3.14")
    user.environment["UV_PYTHON"] = user.environment["PIPX_DEFAULT_PYTHON"] = "3.15"
    user.run(f"git clone --quiet {shell.quote(ROOT)} . && {command}")
    assert "fsync" in user.run("quorumeter sweep --ack fsync --dry-run --json")


def test_remedy_for_pyenv_works_in_a_clone(user, require_program, tmp_path):
    """The user's default version has pipx. This environment stands for it."""
    pyenv, versions = Path(require_program("pyenv")), tmp_path / "pyenv" / "versions"
    (versions / "3.14" / "bin").mkdir(parents=True)
    (versions / "3.15").symlink_to(sys.prefix)
    path = [versions.with_name("shims"), pyenv.parent, "/usr/bin", "/bin"]
    user.environment = {n: v for n, v in user.environment.items() if not n.startswith("PYENV")}
    user.environment |= {"PYENV_ROOT": str(versions.parent), "PATH": ":".join(map(str, path))}
    user.run(f"pyenv rehash && pyenv global 3.15 && git clone --quiet {shell.quote(ROOT)} .")
    assert "pipx: command not found" in user.run("pipx run nox -s sweep", exit_codes=(127,))
    remedy = re.search(r"`(PYENV_VERSION=.*?)`", INSTALLATION)[1]
    assert "Session sweep was successful" in user.run(f"{remedy} -- --dry-run")


def test_imitated_windows_on_arm_is_refused_with_a_python_that_uv_offers(user):
    imitation = "import nox, sysconfig; sysconfig.get_platform = lambda: 'win-arm64'; nox.main()"
    nox = shell.join([sys.executable, "-c", imitation, "-f", ROOT / "noxfile.py"])
    python = re.search(r"--python (\S+) nox", user.run(f"{nox} -s tests", exit_codes=(1,)))[1]
    offered = user.run(f"uv python list --offline --all-platforms --all-arches {python}")
    assert "windows-x86_64" in offered


def test_uvx_runs_it_from_a_git_url_with_an_extra(user):
    output = user.run(f"uvx --from 'quorumeter[bench] @ {GIT_URL}' quorumeter --version")
    assert __version__ in output.splitlines()[-1]
    assert "does not have an extra" not in output


def test_pipx_run_gets_packages_by_an_option(user):
    """With uv as its backend, pipx would only call uvx."""
    wheel = write_wheel(user.folder, "quorumeter", PROGRAM)
    for name in ("first", "second"):
        write_wheel(user.folder, name)
    user.run("pipx upgrade-shared")  # its own pip is all that may come from the index
    user.environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(user.folder)}
    follow_advice_of_runner(
        user.run, "pipx run", f"--backend pip --spec {shell.quote(wheel)} quorumeter"
    )
