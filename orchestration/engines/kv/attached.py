"""An existing cluster of the built-in store, found through one of its nodes."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from orchestration.engines.context import ClusterContext
from orchestration.engines.kv.addresses import endpoint
from orchestration.engines.kv.client import CONTROL_TIMEOUT_S, NodeClient, by_url, newest_leader
from orchestration.engines.kv.cluster import KvCluster
from orchestration.engines.polling import wait_until
from orchestration.engines.replica_check import Parity, compare_contents
from orchestration.engines.spec import Attached, ClusterSpec
from orchestration.engines.state import Before, forget_before, note_before, noted_before
from orchestration.engines.status import Node, Quorum
from orchestration.errors import ClusterError, UsageError
from orchestration.system import network
from orchestration.text import exact

READY_TIMEOUT_S = 10.0


class AttachedCluster(KvCluster):
    """The cluster of the node at ``Attached.url``, which may be a follower.

    ``start`` notes the write quorum, and the delays if it changes them; ``stop`` restores both. If
    this process is killed, the next command restores them.
    """

    def __init__(self, spec: ClusterSpec, context: ClusterContext, control: NodeClient) -> None:
        super().__init__(control)
        location = spec.location
        assert isinstance(location, Attached)  # noqa: S101 - see `create_cluster`
        self._spec, self._context = spec, context
        self._leader_url = location.url.rstrip("/")
        # With the node itself: another node may lead by now.
        named = (location.url, *location.follower_urls) if location.follower_urls else ()
        self._reached_urls = tuple(url.rstrip("/") for url in named)
        self._nodes: tuple[Node, ...] = ()
        # Each node's URL as the others know it, mapped to the URL that works from here.
        self._urls: dict[str, str] = {}
        # The cluster's id and its former settings, from `start` to `stop`.
        self._cluster = ""
        self._before: Before | None = None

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
        self._leader_url = url

    def restart(self, node_id: str) -> None:
        """Do nothing: no process was ended, and a reconnected node follows by itself."""

    def warning(self) -> str:
        if not self._context.may_fail:
            return ""
        return (
            f"This run repeatedly isolates the leader of the cluster at {self._leader_url} and "
            "promotes another node. During each failover, clients get errors or no response for "
            "several seconds. The cluster may have a different leader afterward."
        )

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare digests; if they differ, other clients may write: compare only our keys."""
        found = super().compare(say)
        if found.status == "match" or not self._context.key_tag or not self.is_whole():
            return found
        return compare_contents(self, say, tag=self._context.key_tag)

    def quorum(self) -> Quorum:
        if not self._urls:
            self.find()
        return super().quorum()

    def start(self) -> None:
        """Find the nodes, wait until they take writes, note what will be restored, set the delays.

        Raises:
            ClusterError: No node answers, or no leader takes writes.
        """
        self.find()
        self._wait_until_ready()
        status = self._control.status(self._leader_url)
        self._cluster = str(status.get("cluster_id") or self._leader_url)
        self._restore_after_a_kill()
        # The k that the owner set last: after a failover a smaller k may be in force.
        wanted = self._control.status(self._leader_url).get("wanted")
        quorum = self._control.quorum(self._leader_url)[0] if wanted is None else int(wanted)
        before = Before(quorum)
        if self._spec.delay_ms is not None:
            delays = self._control.delays(self._leader_url)
            start_id = self._control.health(self._leader_url).start_id
            delay_ms = (delays.min_delay_ms, delays.max_delay_ms)
            links = dict(delays.links) or None
            before = Before(quorum, self._leader_url, start_id, delay_ms, links=links)
        self._note(before)
        self._before = before
        self._set_delays()

    def _set_delays(self) -> None:
        if self._spec.delay_ms is not None:
            links = by_url(self.follower_urls, self._spec.custom_links)
            self._control.set_delays(self._leader_url, self._spec.delay_ms, links)

    def find(self, *, timeout_s: float = CONTROL_TIMEOUT_S) -> None:
        """Find leader and followers, and change nothing.

        Raises:
            ClusterError: The node does not answer, or no leader can be reached.
        """
        if self._control.health(self._leader_url, timeout_s=timeout_s).role != "leader":
            self._leader_url = self._find_leader()
        self._urls = self._find_followers()
        if self._context.may_fail:
            known = str(self._control.status(self._leader_url)["url"])
            self._urls = {known: self._leader_url, **self._urls}
            self._nodes = self._find_nodes()

    def stop(self) -> None:
        """Reconnect all nodes, delete our keys, and restore k and delays.

        Raises:
            ClusterError: Something could not be restored; the message has the command for it.
        """
        if self._before is None:
            return
        self._restore(self._before)
        self._before = None
        forget_before(self._cluster)

    def _restore(self, before: Before) -> None:
        """Restore k on the present leader, as it is replicated, and delays on their node."""
        problems = [
            _tried(
                partial(self.isolate, node.node_id, is_on=False),
                f"{node.node_id} may still be isolated from the other nodes",
                f"{node.url}/admin/isolation",
                isolated=False,
            )
            for node in self._nodes
        ]
        urls = [self._leader_url, *self.follower_urls.values()]
        self._leader_url = newest_leader(self._control.healths(urls)) or self._leader_url
        if self._nodes:
            with suppress(ClusterError):  # if it takes no writes, the next steps report that
                self._wait_until_ready()
        left = f"Test keys that contain {self._context.key_tag!r} may remain in the cluster"
        problems += [
            _tried(self._delete_written, left),
            self._restore_quorum(before),
            self._restore_delays(before),
        ]
        if any(problems):
            raise ClusterError("\n".join(filter(None, problems)))

    def _delete_written(self) -> None:
        if tag := self._context.key_tag:
            found = self._control.dump(self._leader_url)
            self._control.delete_all(self._leader_url, [key for key in found if tag in key])

    def _restore_quorum(self, before: Before) -> str:
        return _tried(
            partial(self._control.set_quorum, self._leader_url, before.quorum),
            f"The cluster's write quorum was not restored to k={before.quorum}",
            f"{self._leader_url}/admin/quorum",
            write_quorum=before.quorum,
        )

    def _restore_delays(self, before: Before) -> str:
        if not self._may_be_changed(before):
            return ""
        url, (low, high) = before.changed_url, before.delay_ms
        return _tried(
            partial(self._control.set_delays, url, before.delay_ms, before.links or {}),
            f"The link delays at {url} were not restored (they were {_delay_range(before)})",
            f"{url}/admin/delays",
            min_delay_ms=low,
            max_delay_ms=high,
            **({"links": before.links} if before.links else {}),
        )

    def _may_be_changed(self, before: Before) -> bool:
        """Whether the node may still have our delays: a restart ends them."""
        if not before.changed_url:
            return False
        with suppress(ClusterError):
            return self._control.health(before.changed_url).start_id == before.start_id
        return True

    def _restore_after_a_kill(self) -> None:
        before = noted_before(self._cluster)
        if before is None:
            return
        if problem := self._restore_quorum(before):
            raise ClusterError(problem)
        if problem := self._restore_delays(before):
            if endpoint(before.changed_url) == endpoint(self._leader_url):
                raise ClusterError(problem)
            # The node may no longer exist: the others are usable without it.
            self._context.say(problem)
        forget_before(self._cluster)
        restored = f"the write quorum to k={before.quorum}"
        if before.changed_url and not problem:
            restored += f" and the link delays ({_delay_range(before)})"
        self._context.say(
            "An earlier run on this cluster was killed before it could clean up. "
            f"This run has restored {restored}."
        )

    def _note(self, before: Before) -> None:
        try:
            note_before(self._cluster, before)
        except OSError as problem:
            self._context.say(
                f"Cannot save the cluster's current settings ({problem.filename}: "
                f"{problem.strerror}). If this run is killed, the write quorum will not be "
                f"restored to k={before.quorum}."
            )

    def _find_leader(self) -> str:
        """Find the leader among the URLs that work from here, else ask the node for its leader."""
        if found := newest_leader(self._control.healths(self._reached_urls)):
            return found
        with suppress(ClusterError):
            status = self._control.status(self._leader_url)
            found = self._checked(status.get("leader_url")) if status.get("leader_url") else ""
            if found and self._control.health(found).role == "leader":
                return found
        last_known = f" Its last known leader is {found}." if found else ""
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


def _delay_range(before: Before) -> str:
    low, high = before.delay_ms
    return f"{exact(low)} to {exact(high)} ms"


def _tried(step: Callable[[], None], failure: str, url: str = "", **values: object) -> str:
    """Run a step. If it fails, return a message with the command that repeats it, else ""."""
    try:
        step()
    except ClusterError as problem:
        message = f"{failure} ({problem})."
        if not url:
            return message
        return (
            f"{message} When the node is available again, run: curl -X POST {url} "
            f"-H 'Content-Type: application/json' -d '{json.dumps(values)}'"
        )
    return ""
