"""The workflows for GitHub Actions: this repository's own, and the example for users."""

import re
import subprocess
import sys

import pytest
import yaml

from tests.cluster.tool import ROOT
from tests.packaging.failover import mariadb_to_drill
from tests.packaging.user import GIT_URL, User

WORKFLOW = ROOT / "docs" / "examples" / "drill-workflow.yaml"
OWN_WORKFLOW = ROOT / ".github" / "workflows" / "ci.yaml"
# Earlier versions run on Node 20, which GitHub has deprecated.
OLDEST_ACTIONS = {"checkout": 5, "setup-python": 6, "upload-artifact": 6}
# These are the newest versions that the workflow was written for.
OLDEST_ACTIONS |= {"upload-pages-artifact": 4, "deploy-pages": 4}


@pytest.mark.parametrize(
    "path",
    [*WORKFLOW.parent.glob("*-workflow.yaml"), *OWN_WORKFLOW.parent.iterdir()],
    ids=lambda path: path.stem,
)
def test_workflow_is_valid_and_uses_current_actions(require_program, path):
    subprocess.run([require_program("actionlint"), path], check=True)
    for action in re.findall(r"uses: (\S+)", path.read_text()):
        name, version = action.removeprefix("actions/").split("@v")
        assert int(version) >= OLDEST_ACTIONS[name]


def commands_of(job):
    """Yields each command with each value of the matrix that it uses."""
    matrix = job.get("strategy", {}).get("matrix", {})
    for command in (step["run"] for step in job["steps"] if "run" in step):
        variable = re.search(r"\$\{\{ matrix\.(\w+) \}\}", command)
        if variable is None:
            yield command
            continue
        included = [entry[variable[1]] for entry in matrix.get("include", [])]
        for value in (*matrix.get(variable[1], ()), *included):
            yield command.replace(variable[0], value)


def test_own_workflow_runs_only_nox_sessions_and_documented_commands():
    # With --json, nox lists only the default sessions.
    listing = subprocess.check_output(["nox", "--list"], cwd=ROOT, text=True)
    nox_commands = {f"pipx run nox -s {name}" for name in re.findall(r"(?m)^[*-] (\w+)", listing)}
    jobs = yaml.safe_load(OWN_WORKFLOW.read_bytes())["jobs"]
    commands = {command for job in jobs.values() for command in commands_of(job)}
    assert "pipx run nox -s platform" in commands
    assert all(
        "pipx run nox -s tests" in commands_of(jobs[name]) for name in ("linux", "platforms")
    )
    names = ("README.md", "docs/guides/installation.md", "docs/testing.md")
    pages = "".join((ROOT / name).read_text() for name in names)
    assert [command for command in commands - nox_commands if command not in pages] == []


def test_example_publishes_the_summary_of_a_drill(require_server, tmp_path):
    require_server("mariadb")
    workflow = yaml.safe_load(WORKFLOW.read_bytes())
    user, published = User(tmp_path), tmp_path / "published.md"
    with mariadb_to_drill(tmp_path) as database:
        values = database | {"SOURCE": GIT_URL, "PIPX_DEFAULT_PYTHON": sys.executable}
        for step in workflow["jobs"]["drill"]["steps"]:
            if "run" in step:
                variables = {name: values[name] for name in workflow["env"] | step.get("env", {})}
                user.run(step["run"], GITHUB_STEP_SUMMARY=str(published), **variables)
    assert (user.summary["failovers"], user.summary["lost"]) == (1, 0)
    assert "RTO" in published.read_text()
