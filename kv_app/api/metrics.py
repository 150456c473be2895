"""``GET /metrics``: a node's metrics in the text format of Prometheus.

The hot path only adds to plain numbers. Metrics are computed from them when they are requested.
"""

import contextlib
import shutil
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Final

from fastapi import APIRouter
from fastapi.responses import Response
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from kv_app import __version__
from kv_app.api.answers import document_errors
from kv_app.api.keys import WRITE_OUTCOMES
from kv_app.core.bootstrap import Condition
from kv_app.errors import InternalError
from kv_app.histogram import FINE_STEPS, NS_PER_MS, Histogram
from kv_app.replica.read_after import ReadAfterWaits
from kv_app.replica.replica import Replica
from kv_app.replication.link import Link
from kv_app.roles.follower import Follower
from kv_app.roles.leader import Leader
from kv_app.roles.node import Node

PREFIX: Final = "quorumeter_"
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


def router(node: Node) -> APIRouter:
    """Returns the call. It needs no token, because metrics have no keys or values."""
    routes = APIRouter(tags=["operations"], responses=document_errors(InternalError))
    registry = CollectorRegistry()
    registry.register(NodeCollector(node))
    ProcessCollector(registry=registry)

    @routes.get(
        "/metrics",
        response_class=Response,
        responses={200: {"content": {"text/plain": {"schema": {"type": "string"}}}}},
    )
    async def metrics() -> Response:
        """Returns this node's metrics in the text format of Prometheus."""
        return Response(generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})

    return routes


class NodeCollector(Collector):
    """Computes a node's metrics; ``docs/store/operations.md`` explains each."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def collect(self) -> Iterator[Metric]:
        node = self._node
        yield from _of_node(node)
        if node.leader is not None:
            yield from _of_leader(node.leader, node.replica)
        if node.follower is not None:
            yield from _of_follower(node.follower)
        if node.settings.data_dir is not None:
            with contextlib.suppress(OSError):
                free = shutil.disk_usage(node.settings.data_dir).free
                yield _gauge("disk_free_bytes", "Free on the disk of DATA_DIR.", free)


def _of_node(node: Node) -> Iterator[Metric]:
    info = {"node_id": node.settings.node_id, "role": str(node.role), "version": __version__}
    about = GaugeMetricFamily(f"{PREFIX}node", "Its name, role and version.", labels=tuple(info))
    about.add_metric(tuple(info.values()), 1)
    yield about
    epoch, contiguous, last = node.position()
    yield _gauge("epoch", "The epoch that it leads or follows.", epoch)
    yield _gauge("contiguous_seq", "It holds all up to here; a leader: committed.", contiguous)
    yield _gauge("last_seq", "The newest entry that it holds.", last)
    yield _gauge("keys", "Keys with a value.", node.state.keys)
    yield _gauge("tombstones", "Deletions that are remembered.", node.state.tombstones)
    yield _gauge("connections", "Open connections, with channels.", len(node.connections))
    writes = CounterMetricFamily(
        f"{PREFIX}writes", "Answered writes; a batch is one.", labels=["outcome"]
    )
    for outcome in WRITE_OUTCOMES:
        writes.add_metric([outcome], node.outcomes[outcome])
    yield writes


def _of_leader(leader: Leader, replica: Replica) -> Iterator[Metric]:
    writes, log = leader.writes, leader.log
    uncommitted = writes.tracker.uncommitted
    yield _gauge("ready", "1 if it accepts writes.", _is_open(leader))
    yield _gauge("stable_seq", "All entries up to here are committed.", leader.stable_seq)
    yield _gauge("write_quorum", "k of new writes.", leader.write_quorum)
    yield _gauge("uncommitted_entries", "Log entries that are not committed.", uncommitted)
    yield _gauge("waiting_writes", "Writes whose clients wait for a quorum.", writes.waiting)
    yield _gauge("log_entries", "Log entries in memory.", len(log))
    yield _gauge("log_bytes", "About how much memory these take.", log.size_bytes)
    yield _histogram(
        "quorum_wait_ms", "From an entry's append to its commit.", writes.quorum_wait_ns, NS_PER_MS
    )
    yield _of_ranks(writes.ack_waits_ns)
    yield from _of_entries(writes.reads, writes.batch_entries, replica)
    yield from _of_links(leader)


def _of_ranks(waits_ns: Mapping[int, Histogram]) -> Metric:
    text = "From when the leader had an entry until so many followers had it; of a sample."
    family = HistogramMetricFamily(f"{PREFIX}ack_wait_ms", text, labels=["rank"])
    for rank, histogram in waits_ns.items():
        fine = _buckets(histogram, NS_PER_MS)
        buckets = [*fine[1::FINE_STEPS], fine[-1]]
        family.add_metric([str(rank)], buckets, histogram.total / NS_PER_MS)
    return family


def _of_follower(follower: Follower) -> Iterator[Metric]:
    replica = follower.replica
    ready = "1 if it follows a leader, and has all entries that the log had when it connected."
    yield _gauge("ready", ready, _is_open(follower))
    yield _gauge("stable_seq", "All entries up to here are committed.", replica.stable_seq)
    yield _gauge("holes", "Entries missing below its newest one.", replica.held.holes)
    is_learner = replica.base_epoch != replica.promised
    yield _gauge("learner", "1 while it is a learner, and does not count.", is_learner)
    yield from _of_entries(follower.reads, follower.batch_entries, replica)


def _of_entries(
    reads: ReadAfterWaits, batch_entries: Histogram, replica: Replica
) -> Iterator[Metric]:
    yield _gauge("waiting_reads", "Reads that wait for a position.", reads.waiting)
    batches = "Entries in a batch that a leader has sent, or a follower has received."
    yield _histogram("batch_entries", batches, batch_entries)
    commits = replica.group_commit
    if commits is not None:
        yield _histogram("sync_ms", "How long a sync took.", commits.sync_times_ns, NS_PER_MS)
        yield _histogram("sync_entries", "Entries that shared a sync.", commits.sync_entries)
        yield _gauge("unsynced_bytes", "Size of entries not synced yet.", commits.unsynced_bytes)


def _of_links(leader: Leader) -> Iterator[Metric]:
    families = {
        name: GaugeMetricFamily(PREFIX + name, text, labels=["follower"])
        for name, text in _LINK_TEXTS.items()
    }
    now_ns = leader.now_ns()
    for link in leader.links:
        for name, value in _of_link(leader, link, now_ns).items():
            families[name].add_metric([link.url], value)
    yield from families.values()


_LINK_TEXTS: Final = {
    "follower_connected": "1 while its channel is open.",
    "follower_counts": "1 while its acknowledgments count for the quorum.",
    "follower_holes": "Entries missing below its newest one.",
    "follower_waiting_entries": "Entries on their way to it, or that it has yet to read.",
    "replication_lag_entries": "Entries that it has not acknowledged.",
    "replication_lag_ms": "Time since this leader has had the oldest of these in its log.",
}


def _of_link(leader: Leader, link: Link, now_ns: int) -> dict[str, float]:
    log, held = leader.log, link.progress.held
    oldest = log.get(max(held.contiguous + 1, log.first_seq))
    lag = log.last_seq - held.max_seq + held.holes
    return {
        "follower_connected": link.is_connected,
        "follower_counts": link.counts,
        "follower_holes": held.holes,
        "follower_waiting_entries": link.waiting if leader.delays.is_zero else lag,
        "replication_lag_entries": lag,
        "replication_lag_ms": (now_ns - oldest.appended_ns) / NS_PER_MS if oldest else 0.0,
    }


def _is_open(replica: Leader | Follower) -> bool:
    return replica.readiness().standing is Condition.OPEN


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(PREFIX + name, text, value=value)


def _histogram(name: str, text: str, histogram: Histogram, per_unit: int = 1) -> Metric:
    """Returns a histogram for Prometheus, with values divided by ``per_unit``."""
    buckets, total = _buckets(histogram, per_unit), histogram.total / per_unit
    return HistogramMetricFamily(PREFIX + name, text, buckets=buckets, sum_value=total)


def _buckets(histogram: Histogram, per_unit: int) -> list[tuple[str, int]]:
    bounds = [*(str(bound / per_unit) for bound in histogram.bounds), "+Inf"]
    return list(zip(bounds, accumulate(histogram.counts), strict=True))
