"""Puts stand-ins for clusters where real ones would be started."""

from contextlib import ExitStack, contextmanager
from functools import partial
from unittest import mock

from orchestration.engines import lifecycle
from orchestration.runner.clusters import ClusterGroup


@contextmanager
def _opened(spec, cluster):
    with ExitStack() as stack:
        with mock.patch.object(lifecycle, "create_cluster", return_value=cluster):
            stack.enter_context(lifecycle.open_cluster(spec))
        yield cluster


def group_of(clusters):
    """Return a group of these clusters, by spec. The real `open_cluster` starts and stops them."""
    return ClusterGroup({spec: partial(_opened, spec, each) for spec, each in clusters.items()})
