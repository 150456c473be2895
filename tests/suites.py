"""A pytest plugin that divides the tests into the default suite and the extended suite.

`nox -s tests` runs the default suite, which needs only Python. `nox -s tests_full` runs both. The
fixtures that a test uses decide where it belongs; docs/testing.md has the rules.

CI divides the tests in another way too. Each test is in exactly one of `PARTS`: every run has the
part "fixed", and the others are long checks.
"""

import inspect
import os
import re
import shutil
import sys
from argparse import SUPPRESS
from functools import cache
from pathlib import Path

import pytest

from tests import forked_commands
from tests.startup import loopback_only

TESTS = Path(__file__).parent
# The tests of whole processes, and those of the benchmarks and campaigns themselves.
EXTENDED_FOLDERS = ("cluster", "bench", "campaigns", "truth")
MARKER_OF_FIXTURE = {
    "require_server": "servers",
    "require_program": "extended",
    "require_root": "extended",
    # These start nodes of the built-in store, and most of their tests start Locust as well.
    "xprocess": "extended",
    "leader_url": "extended",
}
# The words that name an engine other than the built-in store and PostgreSQL, and its part.
PART_OF_ENGINE = {
    "patroni": "patroni",
    "mariadb": "mariadb",
    "mysql": "mysql",
    "semisync": "mysql",
    "mongodb": "mongodb",
    "valkey": "valkey",
    "redis": "valkey",
    "sentinel": "valkey",
    "etcd": "etcd_nats",
    "nats": "etcd_nats",
}
# The paths whose extended tests are in another part, whichever engine they use.
PATHS_OF_PART = {
    "tools": ("bench", "campaigns", "truth"),
    "forecasts": ("cluster/forecasts/test_outcomes.py",),
    # They try one rule in many cases, like a campaign.
    "searches": (
        "cluster/test_guarantees.py",
        "orchestration/failover/drill/analysis/test_recovery_bounds.py",
        "orchestration/latency/results/test_simulations.py",
    ),
}
# Patterns for the IDs of single tests that are in another part.
TESTS_OF_PART = {
    # Slow tests with the marker `alone`, during which nothing else can run.
    "quiet": re.compile(r"test_percentiles\.py::.*\[steady\]|::test_a_longer_warm_up_tells_"),
    # Each takes over a minute, and the fixed part has another run of the same example.
    "examples": re.compile(
        r"test_shop_example\.py::test_(the_pool|saturate)_|test_plugin\.py::test_every_command_"
    ),
    # They run the README's commands at their full length, which takes minutes.
    "readme": re.compile(r"cluster/test_readme\.py::"),
}
# Paths with more extended tests on the built-in store and PostgreSQL than the fixed part can hold.
PATHS_OF_SUBJECT = {
    "latency": (
        "cluster/test_any_locustfile.py",
        "cluster/test_calibrate.py",
        "cluster/test_connection_check.py",
        "cluster/test_connection_limit.py",
        "cluster/test_follower_states.py",
        "cluster/test_locustfile_control.py",
        "cluster/test_locustfile_faults.py",
        "cluster/test_own_workload.py",
        "cluster/test_percentiles.py",
        "cluster/test_pgbench.py",
        "cluster/test_saturate.py",
        "cluster/test_scheduled_tasks.py",
        "cluster/test_sweep.py",
        "cluster/test_sweep_app.py",
        "cluster/test_trial_start.py",
        "cluster/test_workers.py",
        "orchestration/latency",
        "orchestration/load",
        "orchestration/workload",
    ),
    "failover": (
        "cluster/drill",
        "cluster/test_chaos.py",
        "cluster/test_shop_example.py",
        "orchestration/failover",
    ),
    "cluster": (
        "cluster/test_background.py",
        "cluster/test_client_variables.py",
        "cluster/test_kept_cluster.py",
        "cluster/test_lagging_replica_guide.py",
        "cluster/test_passwords.py",
        "cluster/test_plugin.py",
        "cluster/test_quorum_rows.py",
        "cluster/test_undo.py",
        "cluster/test_web.py",
        "cluster/test_web_load.py",
        "orchestration/engines",
    ),
    "results": (
        "cluster/forecasts",
        "cluster/test_one_scenario.py",
        "cluster/test_runbook.py",
        "orchestration/across_tools/test_exit_codes.py",
        "orchestration/across_tools/test_laws.py",
        "orchestration/analysis",
        "orchestration/decide",
        "orchestration/report/test_chart_rules.py",
    ),
}
_SLOWER_LINK = "cluster/test_guides.py::test_slower_link_breaches_a_threshold_and_is_a_regression"
# For each guide, a test of its main command that does not accept an inconclusive run. These stay in
# the fixed part, whatever their subject.
STRICT_TESTS = {
    "adding-an-engine": "cluster/test_plugin_sweep.py",
    "application": "cluster/drill/test_rehearsal_guide.py::test_shop_fails_two_faults",
    "choosing-k": _SLOWER_LINK,
    "ci": "cluster/drill/test_kv.py::test_crash_of_the_background_clusters_leader_is_measured",
    "clusters": "cluster/test_background.py::test_postgres_is_lent_switched_over_and_watched",
    "comparing": _SLOWER_LINK,
    "drills": (
        "cluster/drill/test_application.py::test_checking_pool_fails_only_during_the_outage"
    ),
    "estimate": (
        "orchestration/decide/estimate/test_estimate.py::test_every_k_waits_for_the_links"
    ),
    "failovers": "cluster/test_chaos.py::test_writes_that_only_one_zone_has_are_lost_with_it",
    "histories": (
        "orchestration/histories/test_judgment.py::test_command_counts_each_fate_of_a_write"
    ),
    "installation": "packaging/test_wheel.py::test_sweep_of_postgres",
    "lagging-replica": (
        "cluster/test_lagging_replica_guide.py"
        "::test_two_runs_at_once_leave_the_background_cluster_alone"
    ),
    "network": (
        "orchestration/decide/test_predict.py"
        "::test_example_of_the_guide_prints_what_the_guide_shows"
    ),
    "own-cluster": (
        "cluster/drill/test_application.py::test_checking_pool_fails_only_during_the_outage"
    ),
    "own-workload": (
        "cluster/test_own_workload.py::test_workers_run_plain_users_against_a_local_cluster"
    ),
    "sweeps": _SLOWER_LINK,
    "throughput": "cluster/test_guides.py::test_search_raises_the_rate_while_the_slo_is_met",
    "web-ui": "cluster/test_web.py::test_k_option_sets_the_first_quorum",
}
PARTS = (
    "fixed",
    *TESTS_OF_PART,
    *PATHS_OF_PART,
    *PATHS_OF_SUBJECT,
    *dict.fromkeys(PART_OF_ENGINE.values()),
)
# Their tests take a minute or more. Started last, they would leave the other workers idle.
STARTED_FIRST = (
    "cluster/drill/test_rehearsal_guide.py",
    "cluster/test_fault_lab_page.py",
    "cluster/test_one_scenario.py",
    "cluster/test_shop_example.py",
    "compat/test_defaults.py",
)


@cache
def is_in(places, path):
    return any(path.is_relative_to(TESTS / place) for place in places)


def is_extended(item):
    if item.get_closest_marker("servers") or item.get_closest_marker("alone"):
        return True
    return bool(item.get_closest_marker("extended")) and not item.get_closest_marker("smoke")


@cache
def literal_servers(function):
    return re.findall(r'require_server\("(\w+)"\)', inspect.getsource(function))


def named_servers(item):
    """The words in a test's ID, its parameters, and what it or a fixture gives `require_server`."""
    fixtures = item._fixtureinfo.name2fixturedefs.values()
    functions = [item.function, *(overrides[-1].func for overrides in fixtures)]
    literals = [name for function in functions for name in literal_servers(function)]
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    texts = [value for value in parameters if isinstance(value, str)]
    return {*re.findall(r"[a-z]+", item.nodeid.lower()), *texts, *literals}


def part_of(item):
    for part, pattern in TESTS_OF_PART.items():
        if pattern.search(item.nodeid):
            return part
    for part, paths in PATHS_OF_PART.items():
        if is_in(paths, item.path) and is_extended(item):
            return part
    names = named_servers(item) if item.get_closest_marker("servers") else ()
    for engine, part in PART_OF_ENGINE.items():
        if engine in names:
            return part
    is_strict = item.nodeid.removeprefix("tests/").startswith(tuple(STRICT_TESTS.values()))
    for part, paths in PATHS_OF_SUBJECT.items():
        if is_in(paths, item.path) and is_extended(item) and not is_strict:
            return part
    return "fixed"


SUITES = {
    "default": lambda item: not is_extended(item),
    "extended": is_extended,
    "servers": lambda item: bool(item.get_closest_marker("servers")),
}


def refuse_coverage(_):
    raise pytest.UsageError(
        "pytest-cov is not installed. To measure coverage, run: nox -s coverage"
    )


def pytest_addoption(parser, pluginmanager):
    if not pluginmanager.has_plugin("pytest_cov"):
        parser.addoption("--cov", nargs="?", const="", type=refuse_coverage, help=SUPPRESS)
    parser.addoption(
        "--suite",
        action="append",
        default=[],
        choices=list(SUITES),
        help="run only the tests of this suite; 'servers' are those that start database servers",
    )
    parser.addoption(
        "--part",
        action="append",
        default=[],
        choices=PARTS,
        help="run only the tests of these parts of CI; 'fixed' needs no server but PostgreSQL",
    )
    parser.addoption("--fail-on-skip", action="store_true", help="fail if any test is skipped")


def pytest_configure(config):
    if "default" in config.getoption("suite"):
        os.environ[loopback_only.VARIABLE] = "1"
        loopback_only.install()


def pytest_report_header(config):
    if config.getoption("suite") or config.getoption("part") or config.getoption("file_or_dir"):
        return None
    return "suite: all, including slow tests on database servers; --suite=default is much shorter"


def pytest_ignore_collect(collection_path, config):
    """Saves the import of files that have no test with the necessary marker."""
    if not collection_path.match("test_*.py"):
        return None
    marker = b""
    if config.getoption("markexpr") == "alone":
        marker = b"mark.alone"
    elif "default" in config.getoption("suite") and is_in(EXTENDED_FOLDERS, collection_path):
        marker = b"mark.smoke"
    return None if marker in collection_path.read_bytes() else True  # False would override --ignore


@pytest.hookimpl(tryfirst=True)  # before pytest evaluates -m
def pytest_collection_modifyitems(config, items):
    for item in items:
        for fixture in MARKER_OF_FIXTURE.keys() & set(item.fixturenames):
            item.add_marker(MARKER_OF_FIXTURE[fixture])
        if is_in(EXTENDED_FOLDERS, item.path):
            item.add_marker("extended")
    filters = [SUITES[name] for name in config.getoption("suite")]
    if parts := config.getoption("part"):
        filters.append(lambda item: part_of(item) in parts)
    selected, deselected = [], []
    for item in items:
        (selected if all(includes(item) for includes in filters) else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = sorted(selected, key=lambda item: not is_in(STARTED_FIRST, item.path))


@pytest.hookimpl(tryfirst=True)  # before any fixture, whatever its scope
def pytest_runtest_setup(item):
    forked_commands.allow(sys.platform == "linux" and is_extended(item))


def pytest_sessionfinish(session):
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if session.config.getoption("fail_on_skip") and reporter and reporter.stats.get("skipped"):
        session.exitstatus = session.exitstatus or pytest.ExitCode.TESTS_FAILED


@pytest.fixture(scope="session")
def require_server(pytestconfig):
    """Returns the path of an engine's server, or skips the test if the engine is not installed."""
    from orchestration.engines.base.programs import availability  # noqa: PLC0415 - as above
    from orchestration.engines.interface.registry import find  # noqa: PLC0415 - most runs start no server

    def require(engine_name):
        if pytestconfig.getoption("part") == ["fixed"] and engine_name in PART_OF_ENGINE:
            pytest.fail(f"The fixed part has no {engine_name}. Put that word in the test's name.")
        server = availability(find(engine_name))
        if server.why_not:
            pytest.skip(server.why_not)
        return server.program

    return require


@pytest.fixture(scope="session")
def require_program():
    """Returns the path of the first of these programs that is installed, or skips the test."""

    def require(*names):
        path = next(filter(None, map(shutil.which, names)), None)
        if path is None:
            pytest.skip(f"needs {' or '.join(names)}")
        return path

    return require


@pytest.fixture
def require_root():
    if not hasattr(os, "geteuid") or os.geteuid() != 0:
        pytest.skip("needs root")


@pytest.fixture
def no_charts_in_commands(monkeypatch):
    """The commands that a test starts get blank charts. Each guide's main test has real ones."""
    monkeypatch.setattr("tests.without_charts.is_requested", True)


@pytest.fixture(autouse=True)
def _no_servers_in_the_default_suite(request, tmp_path_factory):
    """Hides the installed servers, so that a test which needs one fails on every machine."""
    from orchestration.engines.base import programs  # noqa: PLC0415 - as above

    installed, temporary = programs._candidates, tmp_path_factory.getbasetemp()

    def made_by_tests(wanted):
        return (path for path in installed(wanted) if path.is_relative_to(temporary))

    with pytest.MonkeyPatch.context() as patch:
        if "default" in request.config.getoption("suite"):
            patch.setattr(programs, "_candidates", made_by_tests)
        yield
