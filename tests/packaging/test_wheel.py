"""After `pipx install` of the wheel, without extras, the tool works outside the checkout."""

import shutil
import subprocess

import pytest

from tests.cluster.test_kept_cluster import served
from tests.cluster.test_web import Web
from tests.cluster.tool import ROOT
from tests.packaging.failover import mariadb_to_drill
from tests.packaging.user import User, build_distributions

LOCUSTFILE = """
import sortedcontainers
from orchestration.load.user import KvUser

class Writer(KvUser):
    def next_request(self):
        return self.write()
"""


@pytest.fixture(scope="module")
def user(tmp_path_factory):
    _, wheel = build_distributions(tmp_path_factory.mktemp("dist"))
    user = User(tmp_path_factory.mktemp("home"))
    user.run(f"pipx install {wheel}")
    return user


def test_sweep_of_postgres(user, require_server):
    require_server("postgres")
    user.assert_sweep_works("--engine postgres")


def test_drill_on_mariadb(user, require_server, tmp_path):
    require_server("mariadb")
    with mariadb_to_drill(tmp_path) as variables:
        user.run('quorumeter drill "$URL" --trigger "$TRIGGER" --settle 1s --yes', **variables)
    summary = user.summary
    assert (summary["engine"], summary["failovers"], summary["lost"]) == ("mariadb", 1, 0)


def test_web_shows_writes(user):
    with subprocess.Popen(
        ["quorumeter", "web", "--followers", "1"],
        cwd=user.folder,
        env=user.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            with Web(served(process)) as web:
                web.get(web.page).raise_for_status()
                web.click("load", "10")
                web.await_writes()
        finally:
            process.terminate()
            process.communicate(timeout=60)
    assert process.returncode == 143


def test_error_of_a_locustfile_has_the_command_that_adds_its_package(user):
    (user.folder / "shop.py").write_text(LOCUSTFILE)
    sweep = "quorumeter sweep -f shop.py --dry-run"
    advice = user.run(sweep, exit_codes=(64,)).rpartition(": ")[2]
    user.run(advice.replace("PACKAGE", "sortedcontainers"))
    user.run(sweep)


def test_engine_of_another_package_can_be_injected(user):
    shutil.copytree(ROOT / "tests/plugin", user.folder / "tests/plugin")
    user.run("pipx inject quorumeter ./tests/plugin")
    assert "minidb-server" in user.run("quorumeter engines --json")
