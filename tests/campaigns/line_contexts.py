"""A pytest plugin that records which test executes each line, including in subprocesses."""

import os
from collections.abc import Iterator

import coverage
import pytest

# Coverage's settings give its value to every process that a test starts.
TEST_VARIABLE = "TEST_THAT_STARTED_THIS"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Labels the coverage data with the test that is about to run."""
    current = coverage.Coverage.current()
    if current is None:
        return (yield)
    current.switch_context(item.nodeid)
    os.environ[TEST_VARIABLE] = item.nodeid
    try:
        return (yield)
    finally:
        current.switch_context("")
        del os.environ[TEST_VARIABLE]
