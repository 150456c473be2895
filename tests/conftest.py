"""Settings and fixtures that apply to every test."""

import gc
import os
import signal
import sys
from functools import cache

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.isolation", "tests.suites", "tests.xprocess_records"]

# Time limits would make the result depend on the load of the machine. Every run tries the same
# examples, unless --hypothesis-seed chooses others. tests_full uses the profile "thorough".
settings.register_profile(
    "thorough",
    max_examples=100,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not any(word.startswith("--hypothesis-seed") for word in sys.argv),
)
settings.register_profile("quick", settings.get_profile("thorough"), max_examples=25)
settings.load_profile("quick")

# NumPy and SciPy would each start a thread per core in every process, which spins while it waits.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

# Under nohup, or in the background of a script, some signals are ignored, by all children too: what
# is to end by Ctrl-C or with its terminal would go on. A terminal's own tests begin without that.
for name in ("SIGINT", "SIGHUP"):
    signum = getattr(signal, name, None)
    if signum is not None and signal.getsignal(signum) == signal.SIG_IGN:
        is_ctrl_c = signum == signal.SIGINT
        signal.signal(signum, signal.default_int_handler if is_ctrl_c else signal.SIG_DFL)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keeps the garbage collector from walking through all modules and thousands of tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.set_threshold(20_000)  # with the default, collections take 4% of the tests' CPU time
        gc.enable()


def pytest_collection_finish():
    """`nox -s coverage` measures the workers of pytest, but not the processes that tests start."""
    if os.environ.get("COVERAGE_PROCESS_START", "").endswith("pyproject.toml"):
        del os.environ["COVERAGE_PROCESS_START"]  # `random_mutants` has other settings, for all


def pytest_sessionfinish(session):
    """A worker that saves its coverage only at its exit can be killed for exiting too slowly."""
    coverage = sys.modules.get("coverage")
    if hasattr(session.config, "workerinput") and coverage and coverage.Coverage.current():
        coverage.Coverage.current().save()


@cache
def _blank_chart():
    from matplotlib.figure import Figure  # noqa: PLC0415 - most tests need no matplotlib

    from orchestration.report.charts import to_png, to_svg  # noqa: PLC0415 - as above

    figure = Figure(figsize=(0.1, 0.1))
    return {"png": to_png(figure), "svg": to_svg(figure)}


@pytest.fixture
def no_charts(monkeypatch):
    """Reports get blank charts. Drawing takes most of a report's time, and has its own tests."""

    def blank_charts(document):
        return {
            f"{chart.name}.{suffix}": content
            for chart in document.charts
            for suffix, content in _blank_chart().items()
        }

    monkeypatch.setattr("orchestration.report.media.charts", blank_charts)


@pytest.fixture(autouse=True)
def _short_retries(monkeypatch):
    """A cleanup that is meant to fail in this process need not be tried for long."""
    monkeypatch.setattr("orchestration.system.polling.RETRY_S", 1.2)
