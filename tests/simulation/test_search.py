"""A few random runs of whole simulated clusters; `nox -s simulate` makes many."""

import logging

import pytest

from tests.simulation.cluster import Cluster

STEPS = 200


@pytest.fixture(autouse=True)
def _quiet():
    """Silences the nodes, which would log every injected fault."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("seed", range(40))
def test_random_run_breaks_no_promise(seed):
    """Each seed is another cluster, with other faults."""
    Cluster(seed).run(STEPS)


def test_run_repeats_itself():
    """Otherwise a failure could not be reproduced from its seed."""
    traces = []
    for _ in range(2):
        cluster = Cluster(3)
        cluster.run(STEPS)
        traces.append((cluster.trace, cluster.counts))
    assert traces[0] == traces[1]
    assert len(traces[0][0]) > STEPS / 10
