"""Clusters with nodes of released versions."""

import json
from copy import replace
from pathlib import Path

from tests.cluster.nodes import wait_until

HERE = Path(__file__).parent


def led_by(cluster, node):
    """The same nodes, of which another one leads."""
    others = [other for other in cluster.nodes.values() if other is not node]
    nodes = {"leader": node} | {f"follower{i}": other for i, other in enumerate(others, 1)}
    return replace(cluster, nodes=nodes)


def wait_equal(cluster):
    """Waits until all nodes hold the same, as they say themselves and as the leader is told."""

    def digests():
        own = [cluster.client.get(f"{node.url}/digest").json() for node in cluster.nodes.values()]
        reported = cluster.client.get(f"{cluster.leader.url}/admin/digests").json().values()
        return {json.dumps(digest["buckets"]) for digest in (*own, *reported)}

    wait_until(lambda: len(digests()) == 1, "all nodes hold the same")
