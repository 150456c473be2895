"""Finds the leader of a cluster of the built-in store, and describes the cluster as it sees it."""

from collections.abc import Mapping, Sequence
from copy import replace
from dataclasses import dataclass, field
from typing import Any

from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.kv import KV
from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import LOOK_TIMEOUT_S, Health, Link, NodeClient, newest_leader
from orchestration.engines.kv.inspection import is_on_cluster_network
from orchestration.engines.kv.state_file import ClusterRecord
from orchestration.errors import ClusterError


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster that a command is for.

    Attributes:
        follower_urls: see `Cluster.follower_urls`.
        answers: each node's answer by URL, if all were asked for the leader.
    """

    leader_url: str
    follower_urls: Mapping[str, str]
    answers: Mapping[str, Health | ClusterError] = field(default_factory=dict, compare=False)


def recorded_target(kept: ClusterRecord, control: NodeClient) -> Target:
    """Return a background cluster with its current leader."""
    answers = control.healths([node.url for node in kept.nodes])
    leader_url = newest_leader(answers)
    if leader_url in {"", kept.leader_url}:
        return Target(kept.leader_url, kept.follower_urls, answers)
    reachable = [url for url, answer in answers.items() if isinstance(answer, Health)]
    others = [url for url in reachable if url != leader_url]
    return replace(target_at(leader_url, control, others), answers=answers)


def target_at(url: str, control: NodeClient, reached_urls: Sequence[str] = ()) -> Target:
    spec = ClusterSpec(engine=KV.name, location=Attached(url, tuple(reached_urls)))
    cluster = AttachedKvCluster(spec, ClusterContext(), control)
    cluster.find(timeout_s=LOOK_TIMEOUT_S)
    return Target(cluster.leader_url, cluster.follower_urls)


def describe_target(target: Target, control: NodeClient) -> dict[str, Any]:
    """Describe a cluster, with each node's position, as JSON values.

    All nodes are asked at the same time, so that frozen ones cost `LOOK_TIMEOUT_S` together. A node
    that does not respond has the reason in ``error``. The reason is in ``unreachable`` instead if
    the nodes are on a private network, as in Docker, and the leader's link to the node is up.
    """
    answers = dict(target.answers) or control.healths(
        [target.leader_url, *target.follower_urls.values()]
    )
    if isinstance(silent := answers.get(target.leader_url), ClusterError):
        raise silent
    positions = control.positions(target.leader_url)
    quorum, _ = control.quorum(target.leader_url)
    delays = control.delays(target.leader_url)
    leader = {"node_id": None, "position": positions.last_seq, "holes": 0, "connected": True}
    urls = {link.url: target.follower_urls.get(link.url, link.url) for link in positions.links}
    asked = [target.leader_url, *urls.values()]
    answers |= control.healths([url for url in asked if url not in answers])
    described = {link: _describe_node(urls[link.url], answers) for link in positions.links}
    inner = [link for link in positions.links if urls[link.url] == link.url]
    is_unreached = inner and all("error" in described[link] for link in inner)
    if is_unreached and not is_on_cluster_network(control, target.leader_url):
        for link in inner:
            if link.is_connected:  # and so in the leader's epoch
                described[link] = {
                    "url": link.url,
                    "role": "follower",
                    "epoch": positions.epoch,
                    "unreachable": described[link]["error"],
                }
    nodes = [leader | _describe_node(target.leader_url, answers)]
    nodes += [_describe_link(link) | node for link, node in described.items()]
    return {
        "leader_url": target.leader_url,
        "write_quorum": quorum,
        "followers": len(positions.links),
        "delay_ms": [*delays.range_over(urls)],
        "delay_model": delays.delay_model,
        "last_seq": positions.last_seq,
        "stable_seq": positions.stable_seq,
        "nodes": nodes,
    }


def _describe_node(url: str, answers: Mapping[str, Health | ClusterError]) -> dict[str, Any]:
    health = answers[url]
    if isinstance(health, ClusterError):
        return {"url": url, "error": str(health)}
    return {"url": url, "node_id": health.node_id, "role": health.role, "epoch": health.epoch}


def _describe_link(link: Link) -> dict[str, Any]:
    return {
        "node_id": link.node_id,
        "position": link.contiguous,
        "holes": link.holes,
        "connected": link.is_connected,
        "learner": link.is_learner,
        "detail": link.detail,
    }
