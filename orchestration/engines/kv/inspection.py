"""Asks all nodes for their status, and finds the leader or the node to promote."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from orchestration.engines.kv.addresses import endpoint
from orchestration.engines.kv.client import UNREADABLE, NodeClient, as_record, ask_at_once
from orchestration.errors import ClusterError, RefusedError
from orchestration.system.terminal import one_line

PROBE_TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True)
class Member:
    """A node as the cluster's configuration names it.

    Attributes:
        node_id: empty if the node was unreachable when the cluster was created.
        url: the URL that the other nodes use. It may not work from here.
    """

    node_id: str
    url: str


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """A node's status; ``quorumeter failover --json`` prints all of it.

    `StatusAnswer` in ``kv_app/api/schemas.py`` explains the fields, except for two: ``url`` is the
    URL that works from here, and ``member_url`` the one that the other nodes use.
    """

    url: str
    member_url: str
    node_id: str
    incarnation: str
    role: str
    epoch: int
    base_epoch: int
    base_leader: str | None
    founders: dict[str, str]
    leader_url: str | None
    is_led: bool
    is_open: bool
    isolated: bool
    contiguous: int
    max_seq: int
    holes: int
    write_quorum: int | None
    floor: int | None
    wanted: int | None
    config_epoch: int
    config_seq: int
    members: tuple[Member, ...]


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The cluster as seen from here.

    Attributes:
        nodes: The reachable nodes, by URL.
        silent: The unreachable URLs, each with the reason.
        inside: The silent URLs that probably work only between nodes, such as http://node1:8000.
        leader: The node that accepts writes; if several do, the one with the newest epoch.
        cut_off: Holds that node instead of ``leader`` if it should be replaced: it is isolated, or
            most reachable nodes have promised a newer epoch, or k > 0 and none has a channel to it.
        led: If there is no ``leader``, a node that still has a channel to one. That leader is
            unreachable from here, or its epoch is not open yet. None if most nodes have no such
            channel.
        candidate: The node to promote: the one with the newest base, with ties broken by the number
            of entries. Never ``cut_off`` or an isolated node.
    """

    nodes: Mapping[str, NodeStatus]
    silent: Mapping[str, str]
    inside: tuple[str, ...]
    leader: NodeStatus | None
    cut_off: NodeStatus | None
    led: NodeStatus | None
    candidate: NodeStatus | None


def inspect(control: NodeClient, urls: Sequence[str]) -> ClusterView:
    """Ask the nodes at these URLs for their status, then the other members that they name.

    A node that responds at two URLs, such as http://node1:8000 and http://localhost:8001, appears
    in the view once.

    Raises:
        ClusterError: No node is reachable.
    """

    def ask(url: str) -> NodeStatus:
        return read_status(url, control.status(url, timeout_s=PROBE_TIMEOUT_S))

    nodes: dict[str, NodeStatus] = {}
    silent: dict[str, str] = {}
    refused = ""
    seed_urls = tuple(dict.fromkeys(url.rstrip("/") for url in urls))
    waiting = list(seed_urls)
    is_first = True
    while waiting:
        asked = [
            url for url in dict.fromkeys(waiting) if url not in silent and not _is_heard(url, nodes)
        ]
        waiting = []
        for url, answer in ask_at_once(asked, ask).items():
            if isinstance(answer, ClusterError):
                silent[url] = str(answer)
                if isinstance(answer, RefusedError):
                    refused = refused or str(answer)
            elif all(answer.incarnation != other.incarnation for other in nodes.values()):
                nodes[url] = answer
                waiting += [member.url for member in answer.members]
        if is_first and not (nodes or refused):  # retry, as a busy machine may delay responses
            waiting = list(silent)
            silent.clear()
        is_first = False
    if not nodes:
        raise ClusterError(
            refused
            or (
                f"No node is reachable at {', '.join(silent)}. Start a node, or pass the URL "
                f"of a running one. ({next(iter(silent.values()))})"
            )
        )
    silent, inner = _unreachable(silent, nodes, seed_urls)
    if inner and is_on_cluster_network(control, next(iter(nodes))):
        inner = []
    return view_of(nodes, silent, inner)


def _unreachable(
    failures: Mapping[str, str], nodes: Mapping[str, NodeStatus], seed_urls: Sequence[str]
) -> tuple[dict[str, str], list[str]]:
    """Return one URL and reason per unreachable node, and the URLs that may be private."""
    silent = _once_each({url: why for url, why in failures.items() if not _is_heard(url, nodes)})
    members = {endpoint(member.url) for node in nodes.values() for member in node.members}
    outer = [url for url in silent if endpoint(url) not in members]
    inner = [url for url in silent if endpoint(url) in members and url not in seed_urls]
    if len(outer) == len(inner):
        # Each dead node is listed twice: by its published port, and by its URL between the nodes.
        return {url: why for url, why in silent.items() if url not in inner}, []
    return silent, [] if any(endpoint(url) in members for url in nodes) else inner


def _once_each(by_url: Mapping[str, str]) -> dict[str, str]:
    """Keep only the first spelling of each URL."""
    first: dict[str, str] = {}
    for url in by_url:
        first.setdefault(endpoint(url), url)
    return {url: by_url[url] for url in first.values()}


def is_on_cluster_network(control: NodeClient, url: str) -> bool:
    """Whether the URLs that the nodes use for each other also work from this machine.

    They do if the node at ``url`` also responds at the URL that it advertises. Comparing the two
    URLs is not enough, because one address can have many names.
    """
    with suppress(ClusterError):
        given_status = control.status(url, timeout_s=PROBE_TIMEOUT_S)
        advertised = given_status.get("url")
        if not isinstance(advertised, str):
            return False
        if endpoint(advertised) == endpoint(url):
            return True
        advertised_status = control.status(advertised, timeout_s=PROBE_TIMEOUT_S)
        return advertised_status.get("incarnation") == given_status.get("incarnation")
    return False


def _is_heard(url: str, nodes: Mapping[str, NodeStatus]) -> bool:
    """Whether the node has responded, at this URL or another."""
    members = [member for node in nodes.values() for member in node.members if member.url == url]
    return any(find(member, nodes) is not None for member in (Member("", url), *members))


def view_of(
    nodes: Mapping[str, NodeStatus], silent: Mapping[str, str], inside: Sequence[str] = ()
) -> ClusterView:
    """Find the leader, or the node to promote; the arguments are as in `ClusterView`."""
    opened = max((n for n in nodes.values() if n.is_open), key=lambda n: n.epoch, default=None)
    cut_off = opened if opened is not None and _is_cut_off(opened, nodes) else None
    leader = opened if cut_off is None else None
    # Promoting a partitioned leader has no effect: it replies that it is already the leader.
    able = [n for n in nodes.values() if n.base_epoch > 0 and n is not cut_off and not n.isolated]
    return ClusterView(
        nodes=nodes,
        silent=silent,
        inside=tuple(inside),
        leader=leader,
        cut_off=cut_off,
        led=_led(nodes, cut_off) if leader is None else None,
        candidate=max(
            able, key=lambda node: (node.base_epoch, node.contiguous, node.max_seq), default=None
        ),
    )


def _led(nodes: Mapping[str, NodeStatus], cut_off: NodeStatus | None) -> NodeStatus | None:
    """See `ClusterView.led`."""
    epoch = max((node.epoch for node in nodes.values()), default=0)
    if cut_off is not None and cut_off.epoch == epoch:
        return None  # its followers notice a dead channel only when a heartbeat is overdue
    led = [n for n in nodes.values() if n.is_led and n.epoch == epoch]
    return led[0] if led and 2 * len(led) >= len(nodes) else None


def _is_cut_off(leader: NodeStatus, nodes: Mapping[str, NodeStatus]) -> bool:
    """Whether an open leader should be replaced: see `ClusterView.cut_off`.

    If no other node with data is reachable, the leader is not replaced, because it may still have
    channels to followers that only this process cannot reach.
    """
    if leader.isolated:
        return True
    if 2 * sum(node.epoch > leader.epoch for node in nodes.values()) > len(nodes):
        return True  # these nodes accept no more entries from it
    is_alone = all(node is leader for node in nodes.values() if node.base_epoch > 0)
    return bool(leader.write_quorum) and not is_alone and not has_channel(leader, nodes)


def has_channel(leader: NodeStatus, nodes: Mapping[str, NodeStatus]) -> bool:
    """Whether a leader has a channel to any of the reachable nodes."""
    return any(node.is_led and node.epoch == leader.epoch for node in nodes.values())


def find(member: Member, nodes: Mapping[str, NodeStatus]) -> NodeStatus | None:
    """The status of a member; None if it is unreachable.

    It may have responded at another URL, such as a published port. It is then recognized by the
    member URL that it reports, or by its name.
    """
    if member.url in nodes:
        return nodes[member.url]
    by_url = [node for node in nodes.values() if node.member_url == member.url]
    by_name = [node for node in nodes.values() if member.node_id and node.node_id == member.node_id]
    for matches in (by_url, by_name):
        if len(matches) == 1:
            return matches[0]
    return None


def named(name: str, nodes: Mapping[str, NodeStatus]) -> NodeStatus | None:
    """The status of the node with this NODE_ID or URL; None if it is unreachable."""
    name = name.rstrip("/")
    same_address = (node for url, node in nodes.items() if endpoint(url) == endpoint(name))
    return find(Member(node_id=name, url=name), nodes) or next(same_address, None)


def name_of(url: str, nodes: Mapping[str, NodeStatus]) -> str:
    """The NODE_ID of the member at a URL, if a node knows it; else the URL."""
    members = (member for node in nodes.values() for member in node.members if member.node_id)
    names = (member.node_id for member in members if endpoint(member.url) == endpoint(url))
    return next(names, one_line(url))


def read_status(url: str, body: Mapping[str, Any]) -> NodeStatus:
    """Parse a node's response.

    Raises:
        RefusedError: The response is not a status.
    """
    try:
        fields = {**body, "url": url, "member_url": body["url"]}
        return as_record(NodeStatus, fields)
    except UNREADABLE as error:
        raise RefusedError(
            f"{url} did not return the status of a node. Check whether another program is using "
            "that port."
        ) from error
