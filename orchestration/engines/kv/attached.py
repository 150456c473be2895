"""An existing cluster of the built-in store, found through one of its nodes."""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

import msgspec

from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.polling import wait_until
from orchestration.engines.interface.replica_check import Parity, compare_contents
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterStatus, Node, Quorum
from orchestration.engines.kv.addresses import endpoint
from orchestration.engines.kv.client import (
    CONTROL_TIMEOUT_S,
    LOOK_TIMEOUT_S,
    Delays,
    NodeClient,
    by_url,
    newest_leader,
)
from orchestration.engines.kv.cluster import KvCluster
from orchestration.errors import ClusterError, UsageError
from orchestration.system import network
from orchestration.text import exact

READY_TIMEOUT_S = 10.0


# The key of k among the recorded settings. Every other key is the URL of a node.
_QUORUM = "write_quorum"


class _OriginalDelays(msgspec.Struct):
    """A node's delays before they were changed. A restart changes its ID, and restores them."""

    start_id: str
    delays: Delays


class AttachedKvCluster(KvCluster, AttachedCluster):
    """The cluster of the node at ``Attached.url``, which may be a follower.

    The write quorum is replicated, so it is restored on whichever node leads at the end. Each node
    has its own link delays.
    """

    def __init__(self, spec: ClusterSpec, context: ClusterContext, control: NodeClient) -> None:
        super().__init__(spec, context, control)
        location = self.location
        self._leader_url = location.url.rstrip("/")
        # With the node itself: another node may lead by now.
        named = (location.url, *location.follower_urls) if location.follower_urls else ()
        self._reached_urls = tuple(url.rstrip("/") for url in named)
        self._nodes: tuple[Node, ...] = ()
        # Each node's URL as the others know it, mapped to the URL that works from here.
        self._urls: dict[str, str] = {}
        self._cluster_id = ""

    @property
    def leader_url(self) -> str:
        return self._leader_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return {known: url for known, url in self._urls.items() if url != self._leader_url}

    @property
    def nodes(self) -> Sequence[Node]:
        """All nodes if they may fail, else none."""
        return self._nodes

    def lead(self, url: str) -> None:
        if url != self._leader_url and self._leader_url not in self._urls.values():
            self._urls[self._leader_url] = self._leader_url
        self._leader_url = url

    def restart(self, node_id: str) -> None:
        """Do nothing: no process was ended, and a reconnected node follows by itself."""

    def warning(self) -> str:
        if not self.context.may_fail:
            return ""
        return (
            f"This run repeatedly isolates the leader of the cluster at {self._leader_url} and "
            "promotes another node. During each failover, clients get errors or no response for "
            "several seconds. The cluster may have a different leader afterward."
        )

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare digests; if they differ, other clients may write: compare only our keys."""
        parity = super().compare(say)
        if parity.status == "match" or not self.context.key_tag or not self.is_whole():
            return parity
        return compare_contents(self, say, tag=self.context.key_tag)

    def status(self) -> ClusterStatus:
        if not self._urls:
            try:
                self.find(timeout_s=LOOK_TIMEOUT_S)
            except ClusterError:
                self._urls = {url: url for url in self._reached_urls}
        return super().status()

    def quorum(self) -> Quorum:
        if not self._urls:
            self.find()
        return super().quorum()

    def revealed(self) -> Revealed:
        cluster_id = self._control.status(self._leader_url).get("cluster_id", "")
        return Revealed(cluster_id=cluster_id, quorum=self.quorum().k)

    def start(self) -> None:
        """Find the nodes, wait until they accept writes, record the settings, and set the delays.

        Raises:
            ClusterError: No node is reachable, or no leader accepts writes.
        """
        self.find()
        self._wait_until_ready()
        cluster_id = self._control.status(self._leader_url).get("cluster_id")
        self._cluster_id = str(cluster_id or self._leader_url)
        super().start()
        self._apply_links()

    def _apply_links(self) -> None:
        if self.spec.delay_ms is not None:
            links = by_url(self.follower_urls, self.spec.custom_links)
            self._set_delays(Delays(*self.spec.delay_ms, links=links))

    def _set_delays(self, delays: Delays) -> None:
        url, setting = self._leader_url, self._original_setting
        if setting is not None:
            start_id = self._control.health(url).start_id
            recorded = _delays_in(setting).get(url)
            if recorded is None or recorded.start_id != start_id:
                original = _OriginalDelays(start_id, self._control.delays(url))
                self._record_setting(setting | {url: msgspec.json.encode(original).decode()})
        super()._set_delays(delays)

    def find(self, *, timeout_s: float = CONTROL_TIMEOUT_S) -> None:
        """Find leader and followers, and change nothing.

        Raises:
            ClusterError: The node does not answer, or no leader can be reached.
        """
        if self._control.health(self._leader_url, timeout_s=timeout_s).role != "leader":
            self._leader_url = self._find_leader()
        self._urls = self._find_followers()
        if self.context.may_fail:
            known = str(self._control.status(self._leader_url)["url"])
            self._urls = {known: self._leader_url, **self._urls}
            self._nodes = self._find_nodes()

    # --- what a run changes ---------------------------------------------------------------------

    @property
    def journal_key(self) -> str:
        return self._cluster_id

    @property
    def place(self) -> str:
        return f"the keys that contain {self.context.key_tag!r}"

    def has_place(self) -> bool:
        """Each run has a tag of its own, so no earlier data can be in the way."""
        return False

    def make_place(self) -> None: ...

    def remove_place(self) -> None:
        with _explained(f"Test keys that contain {self.context.key_tag!r} may remain"):
            keys = self._control.dump(self._leader_url)
            ours = [key for key in keys if self.context.key_tag in key]
            self._control.delete_all(self._leader_url, ours)

    def ack(self) -> str:
        return self._control.ack(self._leader_url)

    def setting(self) -> Mapping[str, str]:
        """The k that the owner set last. After a failover, a smaller k may be in force."""
        wanted = self._control.status(self._leader_url).get("wanted")
        return {_QUORUM: str(self.quorum().k if wanted is None else int(wanted))}

    def _record_setting(self, setting: dict[str, str]) -> None:
        try:
            super()._record_setting(setting)
        except OSError as problem:
            if self._original_setting is None:
                self.context.say(
                    f"Cannot save the cluster's current settings ({problem.filename}: "
                    f"{problem.strerror}). If this run is killed, the write quorum will not be "
                    f"restored to k={setting[_QUORUM]}."
                )
            self._original_setting = setting

    def cleanup_steps(self, setting: Mapping[str, str]) -> list[Callable[[], None]]:
        steps: list[Callable[[], None]] = []
        if not self._is_recovering:
            steps += [partial(self._reconnect, node) for node in self._nodes]
            steps.append(self._follow_leader)
            if self.context.key_tag:
                steps.append(self.remove_place)
        steps.append(partial(self.restore, setting))
        return steps + [
            partial(self._restore_delays, *node) for node in _delays_in(setting).items()
        ]

    def restore(self, setting: Mapping[str, str]) -> None:
        with _explained(f"The write quorum was not restored to k={setting[_QUORUM]}"):
            self.set_quorum(int(setting[_QUORUM]))

    def by_hand(self, setting: Mapping[str, str]) -> str:
        calls: list[tuple[str, Mapping[str, object]]] = [
            (f"{node.url}/admin/isolation", {"isolated": False}) for node in self._nodes
        ]
        calls.append((f"{self._leader_url}/admin/quorum", {_QUORUM: int(setting[_QUORUM])}))
        calls += [_call_for(url, original.delays) for url, original in _delays_in(setting).items()]
        return "; ".join(_curl(*call) for call in calls)

    def describe_recovery(self, setting: Mapping[str, str]) -> str:
        restored = f"the write quorum to k={setting[_QUORUM]}"
        if original := _delays_in(setting).get(self._leader_url):
            restored += f" and the link delays ({_delay_range(original.delays)})"
        return (
            "An earlier run on this cluster was killed before it could clean up. "
            f"This run has restored {restored}."
        )

    @property
    def _is_recovering(self) -> bool:
        """Whether the cleanup is that of a killed run, and not of this one."""
        return self._original_setting is None

    def _reconnect(self, node: Node) -> None:
        with _explained(f"{node.node_id} may still be isolated from the other nodes"):
            self._control.isolate(node.url, is_on=False)

    def _follow_leader(self) -> None:
        urls = [self._leader_url, *self.follower_urls.values()]
        self._leader_url = newest_leader(self._control.healths(urls)) or self._leader_url
        if self._nodes:
            with suppress(ClusterError):  # if it accepts no writes, the next steps report that
                self._wait_until_ready()

    def _restore_delays(self, url: str, original: _OriginalDelays) -> None:
        with suppress(ClusterError):
            if self._control.health(url).start_id != original.start_id:
                return
        delays = original.delays
        try:
            with _explained(
                f"The link delays at {url} were not restored (they were {_delay_range(delays)})"
            ):
                self._control.set_delays(url, delays.range_ms, delays.links)
        except ClusterError as problem:
            if not self._is_recovering or endpoint(url) == endpoint(self._leader_url):
                raise
            # The node may no longer exist, and the others are usable without it.
            command = _curl(*_call_for(url, delays))
            self.context.say(f"{problem}. When the node is available again, run: {command}")

    # --- finding the nodes ----------------------------------------------------------------------

    def _find_leader(self) -> str:
        """Find the leader among the URLs that work from here, else ask the node for its leader."""
        if leader_url := newest_leader(self._control.healths(self._reached_urls)):
            return leader_url
        with suppress(ClusterError):
            status = self._control.status(self._leader_url)
            leader_url = self._checked(status.get("leader_url")) if status.get("leader_url") else ""
            if leader_url and self._control.health(leader_url).role == "leader":
                return leader_url
        last_known = f" Its last known leader is {leader_url}." if leader_url else ""
        raise ClusterError(
            f"{self._leader_url} is not the leader, and no leader is reachable from this machine."
            f"{last_known} Pass the leader's URL with --attach, or run quorumeter failover if the "
            "leader is down."
        )

    def _wait_until_ready(self) -> None:
        """Wait for a cluster that was just started: its nodes may still be connecting."""
        wait_until(
            lambda: self._control.check_ready(self._leader_url),
            f"{self._leader_url} still does not accept writes",
            READY_TIMEOUT_S,
        )

    def _find_followers(self) -> dict[str, str]:
        links = self._control.positions(self._leader_url).links
        for link in links:
            self._checked(link.url)
        if not self._reached_urls:
            return {link.url: link.url for link in links}
        by_id = {}
        for url, health in self._control.healths(self._reached_urls).items():
            if isinstance(health, ClusterError):
                raise health
            by_id[health.node_id] = url
        return {link.url: by_id.get(link.node_id or "", link.url) for link in links}

    def _find_nodes(self) -> tuple[Node, ...]:
        """All nodes, which faults will cut off and reconnect."""
        nodes = []
        for url, health in self._control.healths(self._urls.values()).items():
            if isinstance(health, ClusterError):
                raise ClusterError(
                    f"{health} Fault injection requires every node to be reachable from this "
                    "machine. Pass the node's URL with --follower."
                )
            nodes.append(Node(health.node_id, url, None))
        return tuple(sorted(nodes, key=lambda node: node.node_id))

    def _checked(self, url: object) -> str:
        """Check a URL that a node reports for another one, as it goes into reports."""
        try:
            return network.parse_url(str(url), "A node's URL")
        except UsageError as problem:
            raise ClusterError(
                f"{self._leader_url} reports an invalid URL for another node: {problem}"
            ) from problem


def _delays_in(setting: Mapping[str, str]) -> dict[str, _OriginalDelays]:
    return {
        url: msgspec.json.decode(text, type=_OriginalDelays)
        for url, text in setting.items()
        if url != _QUORUM
    }


def _delay_range(delays: Delays) -> str:
    return f"{exact(delays.min_delay_ms)} to {exact(delays.max_delay_ms)} ms"


def _call_for(url: str, delays: Delays) -> tuple[str, Mapping[str, object]]:
    values = {"min_delay_ms": delays.min_delay_ms, "max_delay_ms": delays.max_delay_ms}
    return f"{url}/admin/delays", values | ({"links": delays.links} if delays.links else {})


def _curl(url: str, values: Mapping[str, object]) -> str:
    return f"curl -X POST {url} -H 'Content-Type: application/json' -d '{json.dumps(values)}'"


@contextmanager
def _explained(consequence: str) -> Iterator[None]:
    try:
        yield
    except ClusterError as problem:
        raise ClusterError(f"{consequence} ({problem})") from problem
