"""Polls all nodes of the built-in store for the cluster's status."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from copy import replace
from functools import partial
from typing import Any

from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.status import ClusterStatus, NodeState, NodeStatus, Quorum
from orchestration.engines.kv.client import NodeClient, ask_at_once
from orchestration.engines.kv.links import LinkSettings, link_to
from orchestration.errors import ClusterError

POLL_TIMEOUT_S = 0.7


class Monitor:
    """Remembers the nodes' names, k and the delays for the time when they are unreachable."""

    def __init__(self, control: NodeClient, link_settings: LinkSettings) -> None:
        self._control, self._link_settings = control, link_settings
        self._names: dict[str, str] = {}
        self._responded_last: set[str] = set()
        self._responded_ever: set[str] = set()
        self._last = ClusterStatus(leader_url="", quorum=Quorum(0, 0), nodes=())

    def poll(self, cluster: Cluster) -> ClusterStatus:
        self._names |= {node.url: node.node_id for node in cluster.nodes}
        for url in (cluster.leader_url, *cluster.follower_urls.values()):
            self._names.setdefault(url, url)
        faults = {node.url: node.process_state for node in cluster.nodes}
        answers = self._ask_nodes([url for url in self._names if not faults.get(url)])
        nodes = {url: self._describe(url, answers.get(url), faults.get(url)) for url in self._names}
        status = replace(
            self._last,
            leader_url="",
            quorum=Quorum(self._last.quorum.k, len(nodes) - 1),
            nodes=tuple(nodes.values()),
        )
        responses = {url: answer for url, answer in answers.items() if isinstance(answer, dict)}
        # A partitioned leader does not know that another node has begun a newer epoch.
        newest = max((answer.get("base_epoch", 0) for answer in responses.values()), default=0)
        for url, answer in responses.items():
            if answer.get("is_open") and answer["epoch"] >= newest:
                with suppress(ClusterError):  # it has just stepped down
                    status = self._ask_leader(url, dict(nodes), cluster.follower_urls)
        self._last = status
        return status

    def _ask_nodes(self, urls: Collection[str]) -> dict[str, dict[str, Any] | ClusterError]:
        ask = partial(self._control.status, timeout_s=POLL_TIMEOUT_S)
        answers = ask_at_once(urls, ask)
        # A busy machine can make a healthy node miss one poll.
        failed = {url for url in urls if isinstance(answers[url], ClusterError)}
        answers |= ask_at_once(failed & self._responded_last, ask)
        self._responded_last = {url for url in urls if isinstance(answers[url], dict)}
        self._responded_ever |= self._responded_last
        return answers

    def _describe(
        self, url: str, answer: dict[str, Any] | ClusterError | None, fault: NodeState | None
    ) -> NodeStatus:
        if not isinstance(answer, dict):
            state = fault or NodeState.UNREACHABLE
            return NodeStatus(name=self._names[url], url=url, state=state, detail=str(answer or ""))
        name = self._names[url] = answer.get("node_id", self._names[url])
        state = NodeState.PARTITIONED if answer.get("isolated") else NodeState.UP
        return NodeStatus(name=name, url=url, state=state, position=answer.get("contiguous"))

    def _ask_leader(
        self, leader_url: str, nodes: dict[str, NodeStatus], follower_urls: Mapping[str, str]
    ) -> ClusterStatus:
        positions, delays = self._control.positions(leader_url), self._control.delays(leader_url)
        leader = replace(nodes[leader_url], is_leader=True, position=positions.last_seq)
        nodes[leader_url] = leader
        for link in positions.links:
            url = follower_urls.get(link.url, link.url)
            if url not in nodes:
                continue
            node = replace(nodes[url], link=link_to(link.url, delays))
            if link.node_id:
                node = replace(node, name=link.node_id)
            if link.is_connected or link.contiguous:  # else this leader has never heard from it
                lag = positions.last_seq - link.contiguous
                node = replace(node, position=link.contiguous, lag=lag)
            counts = link.is_connected and not link.is_learner
            is_hidden = node.state == NodeState.UNREACHABLE and url not in self._responded_ever
            if counts and is_hidden:  # only the leader reaches it, as in a Docker network
                node = replace(node, state=NodeState.UP, detail="")
            elif not counts and node.state == leader.state == NodeState.UP:
                node = replace(node, state=NodeState.JOINING, detail=link.detail)
            nodes[url] = node
        if leader_url != next(iter(nodes)):
            self._link_settings.note_new_leader()
        known_urls = [link.url for link in positions.links]
        return ClusterStatus(
            leader_url=leader_url,
            quorum=Quorum(*self._control.quorum(leader_url)),
            nodes=tuple(nodes.values()),
            links=self._link_settings.links_of(delays, leader_url, known_urls),
            delay_model=delays.delay_model,
            epoch=positions.epoch,
            committed=positions.stable_seq,
        )
