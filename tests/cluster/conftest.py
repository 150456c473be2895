"""Fixtures that run real nodes."""

import contextlib

import pytest

from tests.cluster.nodes import build_cluster
from tests.cluster.tool import Tool


@pytest.fixture
def tool(tmp_path):
    """The `quorumeter` command with its own state folder. It must leave no process running."""
    tool = Tool(tmp_path)
    yield tool
    try:
        tool.assert_nothing_left()
    finally:
        for process in tool.processes():
            process.kill()


@pytest.fixture
def make_cluster(xprocess):
    """Makes clusters that end with the test: ``make_cluster(followers, write_quorum, NAME=…)``."""
    with contextlib.ExitStack() as stack:

        def make(followers, write_quorum, **settings):
            cluster = build_cluster(xprocess, followers, write_quorum, **settings)
            stack.callback(cluster.stop)
            return cluster

        yield make


@pytest.fixture(scope="session")
def shared_cluster(xprocess):
    """Five followers, k=3, for all tests that leave it as they found it."""
    cluster = build_cluster(xprocess, 5, 3, DELAY_SEED="7", REQUEST_TIMEOUT="3")
    try:
        cluster.wait_connected()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def cluster(shared_cluster):
    """The shared cluster with k=3 and no delay; both are restored after the test."""
    yield shared_cluster
    shared_cluster.admin("quorum", write_quorum=3).raise_for_status()
    shared_cluster.admin("delays", min_delay_ms=0, max_delay_ms=0).raise_for_status()
    shared_cluster.wait_connected()  # whoever broke it is named, not the next test
