"""Describes clusters for tests in a few keywords."""

from dataclasses import fields

from orchestration.analysis.links import same_links
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import Attached, ClusterSpec, Local
from orchestration.engines.lifecycle import create_cluster
from orchestration.latency.records.run import Manifest

_OF_CONTEXT = {field.name for field in fields(ClusterContext)}


def described(
    engine="kv", *, url=None, follower_urls=(), replica_names=(), port=None, delay_ms=None, **rest
):
    """Return a spec and a context, from the fields of both. With a `url` the cluster exists."""
    context = ClusterContext(**{name: rest.pop(name) for name in _OF_CONTEXT & rest.keys()})
    location = Local(port) if url is None else Attached(url, follower_urls, replica_names)
    links = rest.pop("links", ()) or (same_links(1, delay_ms) if delay_ms else ())
    return ClusterSpec(**{"engine": engine, "location": location, "links": links, **rest}), context


def cluster_of(engine, **options):
    """Return the cluster that `described` describes, not started yet."""
    return create_cluster(*described(engine, **options))


def manifest_of(*, followers=5, **fields):
    """Return the manifest of a sweep on the built-in store."""
    spec = ClusterSpec(engine="kv", followers=followers, ack="memory")
    return Manifest(run="writes/now", followers=followers, clusters=(spec,), **fields)
