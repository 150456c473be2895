"""The shop's guide and the workflow, after `pipx install` and outside the checkout."""

import re
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from orchestration import shell
from orchestration.system.network import free_ports
from tests.cluster.shop_script import GUIDE, fix_shop
from tests.docs.pages import ROOT, code_after
from tests.packaging.user import GIT_URL, User

OWN_APPLICATION = "Use your own application"
OWN_SETTINGS = """
import os
login = {part: os.environ[f"DB_{part}"] for part in ("HOST", "PORT", "NAME", "USER", "PASSWORD")}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", **login}}
"""
PORT = str(free_ports(1)[0])


@pytest.fixture
def user(tmp_path, require_server):
    require_server("postgres")
    return User(tmp_path)


def block(heading, language=""):
    return re.sub(r"(?m)^\$ ", "", code_after(GUIDE, heading, language)).replace("28000", PORT)


def first_sentence(heading):
    return block(heading, "text").partition(".")[0]


def test_the_shop_fails_two_faults_until_it_is_fixed(user):
    user.run(f"pipx install {GIT_URL}")
    free_port = f"sed -i.bak s/28000/{PORT}/ shop.toml\n"
    output = user.run(
        block("Set up the example") + free_port + block("Rehearse it"), exit_codes=(99,)
    )
    user.folder /= "shop"
    failed = [fault["fault"] for fault in user.summary["faults"] if fault["outcome"] != "recovered"]
    assert failed == ["read-only", "dead-host"], output
    assert first_sentence("Rehearse it") in output
    assert "ReadOnly" in (user.folder / "reports/latest/faults/read-only/app.log").read_text()
    at_k0 = ". .venv/bin/activate\n" + block("See what k buys")
    user.run(at_k0, exit_codes=(1,))
    assert user.summary["faults"][0]["app_lost"] > 0
    user.run(at_k0.replace("--k 0", "--k 1"))
    assert user.summary["faults"][0]["app_lost"] == 0
    fix_shop(user.folder)
    output = user.run(". .venv/bin/activate\n" + block("Fix it"))
    assert first_sentence("Fix it") in output


def test_a_project_with_migrations_a_login_and_its_own_variables(user):
    python = shell.quote(sys.executable)
    user.run(f"pipx install {GIT_URL}; {python} -m django startproject mysite .")
    with (user.folder / "mysite/settings.py").open("a") as settings:
        settings.write(OWN_SETTINGS)
    (user.folder / "start.sh").write_text(block(OWN_APPLICATION, "sh"))
    (user.folder / "locustfile.py").write_text(block(OWN_APPLICATION, "python"))
    (user.folder / "site.toml").write_text(block(OWN_APPLICATION, "toml"))
    with_django = f'PATH="$HOME/.local/bin":{shell.quote(Path(sys.executable).parent)}:"$PATH"\n'
    user.run(with_django + block(OWN_APPLICATION))
    (crash,) = user.summary["faults"]
    assert crash["outcome"] == "recovered"
    assert crash["app_downtime_s"] > 0
    assert (crash["app_lost"], crash["app_duplicates"]) == (0, 0)


def test_the_workflow_passes_for_the_fixed_shop(user):
    shutil.copytree(ROOT / "docs/examples/shop", user.folder, dirs_exist_ok=True)
    fix_shop(user.folder)
    text = (ROOT / "docs/examples/rehearsal-workflow.yaml").read_text()
    workflow, published = yaml.safe_load(text.replace("28000", PORT)), user.folder / "published.md"
    variables = workflow["env"] | {"SOURCE": GIT_URL, "GITHUB_STEP_SUMMARY": str(published)}
    for step in workflow["jobs"]["rehearsal"]["steps"]:
        if "run" in step:
            user.run(step["run"], **variables)
    assert "recovered from 5 of 5 faults" in published.read_text()
