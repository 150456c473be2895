"""Reads the state files of background clusters that released versions started.

Those clusters are always of the built-in store, and their files have no `ClusterSpec`.
"""

from orchestration.engines import spec
from orchestration.engines.kv import KV
from orchestration.engines.kv.state_file import decode_cluster


def released_spec(text: bytes) -> spec.ClusterSpec:
    """Return as much of the spec as such a file contains."""
    cluster = decode_cluster(text)
    location = spec.Compose(cluster.project) if cluster.engine == "compose" else spec.Local()
    return spec.ClusterSpec(engine=KV.name, location=location, followers=len(cluster.known_urls))
