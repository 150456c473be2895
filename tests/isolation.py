"""A pytest plugin that keeps the tests away from the user's files, variables and clusters.

The tool finds its runs in `reports/` of the working directory, and its background cluster in the
state folder. Tests have their own of both, so they name the project's files by absolute paths.
"""

import os
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import pytest

from orchestration.engines.kv.local import NODE_VARIABLES
from tests.startup import ports_in_turn

ROOT = Path(__file__).parents[1]
WORKLOAD_VARIABLES = {
    "KEY_COUNT",
    "LEADER_URL",
    "QUORUM_VALUES",
    "REPORT_DIR",
    "SPAWN_CLUSTER",
    "TOTAL_WRITES",
    "WRITE_CONCURRENCY",
}
VARIABLES = {*NODE_VARIABLES, *WORKLOAD_VARIABLES, "CLUSTER_TOKEN"}
PREFIXES = ("QUORUMETER_", "LOCUST_", "UVICORN_", "PG", "MYSQL_", "LIBMYSQL_", "REDISCLI_")
SETTING_OF_TESTS = "QUORUMETER_TEST_"


def pytest_configure(config):
    """Modules can read variables while they are collected, which is before any fixture."""
    for name in list(os.environ):
        is_setting = name in VARIABLES or name.startswith(PREFIXES)
        if is_setting and not name.startswith(SETTING_OF_TESTS):
            del os.environ[name]
    state = TemporaryDirectory(prefix="quorumeter-tests-", ignore_cleanup_errors=True)
    config.add_cleanup(state.cleanup)
    os.environ["QUORUMETER_STATE_DIR"] = state.name
    # Workers inherit the counter, and .ci/run names one for all of its steps.
    os.environ.setdefault(ports_in_turn.COUNTER, str(Path(state.name, "ports")))
    ports_in_turn.install()
    # Child processes import this tree, whatever their working directory.
    paths = [str(ROOT), os.environ.get("PYTHONPATH"), str(ROOT / "tests/startup")]
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))


@pytest.fixture(autouse=True, scope="session")
def session_folder(tmp_path_factory):
    """The working directory of the fixtures that outlive a test."""
    folder = tmp_path_factory.mktemp("session")
    with chdir(folder):
        yield folder


@pytest.fixture(autouse=True)
def _empty_working_directory(session_folder):
    # `tmp_path` would list all earlier folders for each of thousands of tests.
    with chdir(mkdtemp(dir=session_folder)):
        yield
