"""The example workflow for a user's repository."""

import subprocess

import yaml

from tests.cluster.tool import ROOT
from tests.packaging.failover import mariadb_to_drill
from tests.packaging.user import GIT_URL, User

WORKFLOW = ROOT / "docs" / "examples" / "drill-workflow.yaml"


def test_actionlint_accepts_it(require_program):
    subprocess.run([require_program("actionlint"), WORKFLOW], check=True)


def test_its_commands_publish_the_summary_of_a_drill(require_server, tmp_path):
    require_server("mariadb")
    workflow = yaml.safe_load(WORKFLOW.read_bytes())
    user, published = User(tmp_path), tmp_path / "published.md"
    with mariadb_to_drill(tmp_path) as database:
        values = database | {"SOURCE": GIT_URL}
        for step in workflow["jobs"]["drill"]["steps"]:
            if "run" in step:
                variables = {name: values[name] for name in workflow["env"] | step.get("env", {})}
                user.run(step["run"], GITHUB_STEP_SUMMARY=str(published), **variables)
    assert (user.summary["failovers"], user.summary["lost"]) == (1, 0)
    assert "RTO" in published.read_text()
