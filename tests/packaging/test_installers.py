"""The package installs from each kind of source, and on each platform without a compiler."""

import re

import pytest

from kv_app import __version__
from tests.cluster.drill import advice
from tests.cluster.tool import ROOT
from tests.orchestration.cli.installing import PROGRAM, follow_advice_of_runner, write_wheel
from tests.packaging.user import GIT_URL, SHORT_SWEEP, User, build_distributions

PLATFORMS = (
    "x86_64-pc-windows-msvc",
    "aarch64-apple-darwin",
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
)


@pytest.fixture
def user(tmp_path):
    return User(tmp_path)


@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13"])
@pytest.mark.parametrize("platform", PLATFORMS)
def test_dependencies_have_wheels(user, platform, python):
    """Installers prefer a newer sdist to an older wheel, so the versions are chosen first."""
    resolve = f"uv pip compile --quiet --python-platform {platform} --python-version {python}"
    user.run(f"{resolve} {ROOT}/pyproject.toml --output-file chosen.txt")
    assert "psycopg-binary==" in user.run(f"{resolve} --only-binary :all: chosen.txt")


def test_uvx_runs_it_from_a_git_url_with_the_released_extras(user):
    output = user.run(f"uvx --from 'quorumeter[bench,engines] @ {GIT_URL}' quorumeter --version")
    assert __version__ in output.splitlines()[-1]
    assert "does not have an extra" not in output


def test_pipx_run_gets_packages_by_an_option(user):
    """With uv as its backend, pipx would only call uvx."""
    wheel = write_wheel(user.folder, "quorumeter", PROGRAM)
    for name in ("first", "second"):
        write_wheel(user.folder, name)
    user.run("pipx upgrade-shared")  # its own pip is all that may come from the index
    user.environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(user.folder)}
    follow_advice_of_runner(user.run, "pipx run", f"--backend pip --spec {wheel} quorumeter")


def test_without_hdrhistogram_a_drill_works_and_a_sweep_says_what_to_install(user, tmp_path):
    """This is the installation that Linux on ARM gets."""
    sdist, _ = build_distributions(tmp_path / "dist")
    user.run(f"uv tool install {sdist}")
    user.run('uv pip uninstall --python "$(uv tool dir)/quorumeter" hdrhistogram')
    refusal = user.run(f"quorumeter {SHORT_SWEEP}", exit_codes=(64,))
    assert not (user.folder / "reports").exists()

    started = user.run("quorumeter up --followers 3 --k 2 --delay 0")
    try:
        url = re.search(r"Leader\s+(http://\S+)", started)[1]
        user.run(f"quorumeter drill {url} --trigger '{advice.KV_CRASH}' --settle 1s --yes")
    finally:
        user.run("quorumeter down")
    assert (user.summary["failovers"], user.summary["lost"]) == (1, 0)

    user.run(refusal.rpartition(": ")[2])
    user.assert_sweep_works()
