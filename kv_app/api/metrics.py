"""``GET /metrics``: a node's metrics in the text format of Prometheus.

The hot path only adds to plain numbers. Metrics are computed from them when they are requested.
"""

import contextlib
import shutil
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Final, override

from fastapi import APIRouter
from fastapi.responses import Response
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import (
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
    """Returns the route. It needs no token, because metrics contain no keys or values."""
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
        """Returns this node's metrics in the Prometheus text format."""
        return Response(generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})

    return routes


class NodeCollector(Collector):
    """Computes a node's metrics; ``docs/store/operations.md`` lists them."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @override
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
                yield _gauge(
                    "disk_free_bytes", "Free space on the disk that holds DATA_DIR, in bytes.", free
                )


def _of_node(node: Node) -> Iterator[Metric]:
    info = {"node_id": node.settings.node_id, "role": str(node.role), "version": __version__}
    about = GaugeMetricFamily(
        f"{PREFIX}node",
        "Always 1. The labels give the node's name, role and version.",
        labels=tuple(info),
    )
    about.add_metric(tuple(info.values()), 1)
    yield about
    epoch, contiguous, last = node.position()
    yield _gauge("epoch", "The node's current epoch.", epoch)
    yield _gauge(
        "contiguous_seq",
        "Log position up to which the node has every entry. On a leader, the committed position.",
        contiguous,
    )
    yield _gauge("last_seq", "Log position of the node's newest entry.", last)
    yield _gauge("keys", "Number of keys that have a value.", node.state.keys)
    yield _gauge(
        "tombstones", "Number of deleted keys that the node still tracks.", node.state.tombstones
    )
    yield _gauge(
        "connections",
        "Number of open connections, including replication channels.",
        len(node.connections),
    )
    writes = CounterMetricFamily(
        f"{PREFIX}writes",
        "Number of write requests, by outcome. A batch counts as one write.",
        labels=["outcome"],
    )
    for outcome in WRITE_OUTCOMES:
        writes.add_metric([outcome], node.outcomes[outcome])
    yield writes


def _of_leader(leader: Leader, replica: Replica) -> Iterator[Metric]:
    writes, log = leader.writes, leader.log
    uncommitted = writes.tracker.uncommitted
    yield _gauge("ready", "1 if the leader accepts writes, otherwise 0.", _is_open(leader))
    yield _gauge(
        "stable_seq", "Log position up to which every entry is committed.", leader.stable_seq
    )
    yield _gauge("write_quorum", "Write quorum k for new writes.", leader.write_quorum)
    yield _gauge(
        "uncommitted_entries", "Number of log entries that are not yet committed.", uncommitted
    )
    yield _gauge(
        "waiting_writes",
        "Number of writes whose clients are waiting for the write quorum.",
        writes.waiting,
    )
    yield _gauge("log_entries", "Number of log entries in memory.", len(log))
    yield _gauge(
        "log_bytes", "Approximate memory used by the log entries, in bytes.", log.size_bytes
    )
    yield _histogram(
        "quorum_wait_ms",
        "Time from appending an entry to committing it, in milliseconds.",
        writes.quorum_wait_ns,
        NS_PER_MS,
    )
    yield _of_ranks(writes.ack_waits_ns)
    yield from _of_entries(writes.reads, writes.batch_entries, replica)
    yield from _of_links(leader)


def _of_ranks(waits_ns: Mapping[int, Histogram]) -> Metric:
    text = (
        "Time from when the leader has an entry until the number of followers in the rank "
        "label have it, in milliseconds. Measured on a sample of writes."
    )
    family = HistogramMetricFamily(f"{PREFIX}ack_wait_ms", text, labels=["rank"])
    for rank, histogram in waits_ns.items():
        fine = _buckets(histogram, NS_PER_MS)
        buckets = [*fine[1::FINE_STEPS], fine[-1]]
        family.add_metric([str(rank)], buckets, histogram.total / NS_PER_MS)
    return family


def _of_follower(follower: Follower) -> Iterator[Metric]:
    replica = follower.replica
    ready = (
        "1 if the follower is connected to a leader and has every entry that the leader had "
        "when they connected, otherwise 0."
    )
    yield _gauge("ready", ready, _is_open(follower))
    yield _gauge(
        "stable_seq", "Log position up to which every entry is committed.", replica.stable_seq
    )
    yield _gauge(
        "holes",
        "Number of entries that the follower is missing before its newest entry.",
        replica.held.holes,
    )
    is_learner = replica.base_epoch != replica.promised
    yield _gauge(
        "learner",
        "1 if the follower is a learner, which does not count toward the write quorum, otherwise "
        "0.",
        is_learner,
    )
    yield from _of_entries(follower.reads, follower.batch_entries, replica)


def _of_entries(
    reads: ReadAfterWaits, batch_entries: Histogram, replica: Replica
) -> Iterator[Metric]:
    yield _gauge(
        "waiting_reads",
        "Number of reads that are waiting for the node to reach a log position.",
        reads.waiting,
    )
    batches = (
        "Number of entries per replication batch, as sent by a leader or received by a follower."
    )
    yield _histogram("batch_entries", batches, batch_entries)
    commits = replica.group_commit
    if commits is not None:
        yield _histogram(
            "sync_ms", "Duration of a disk sync, in milliseconds.", commits.sync_times_ns, NS_PER_MS
        )
        yield _histogram("sync_entries", "Number of entries per disk sync.", commits.sync_entries)
        yield _gauge(
            "unsynced_bytes",
            "Size of the entries that are not yet synced to disk, in bytes.",
            commits.unsynced_bytes,
        )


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
    "follower_connected": "1 if the follower's replication channel is open, otherwise 0.",
    "follower_counts": (
        "1 if the follower's acknowledgments count toward the write quorum, otherwise 0."
    ),
    "follower_holes": "Number of entries that the follower is missing before its newest entry.",
    "follower_waiting_entries": (
        "Number of entries that are in transit to the follower, or that it has not yet read."
    ),
    "replication_lag_entries": "Number of entries that the follower has not acknowledged.",
    "replication_lag_ms": (
        "How long the oldest entry that the follower has not acknowledged has been in this "
        "leader's log, in milliseconds."
    ),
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
    return replica.readiness().condition is Condition.OPEN


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(PREFIX + name, text, value=value)


def _histogram(name: str, text: str, histogram: Histogram, per_unit: int = 1) -> Metric:
    """Returns a histogram for Prometheus, with values divided by ``per_unit``."""
    buckets, total = _buckets(histogram, per_unit), histogram.total / per_unit
    return HistogramMetricFamily(PREFIX + name, text, buckets=buckets, sum_value=total)


def _buckets(histogram: Histogram, per_unit: int) -> list[tuple[str, int]]:
    bounds = [*(str(bound / per_unit) for bound in histogram.bounds), "+Inf"]
    return list(zip(bounds, accumulate(histogram.counts), strict=True))
