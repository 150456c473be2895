"""Gives the nodes of a cluster data folders."""

from tests.cluster.nodes import http_client
from tests.features import require_disk


def put_on_disks(cluster, folder):
    """Start a new cluster, with one data folder per node."""
    require_disk()
    cluster.stop()
    cluster.client = http_client(timeout_s=20)
    for node in cluster.nodes.values():
        node.environment["DATA_DIR"] = str(folder / node.name)
    cluster.start(*cluster.nodes)
