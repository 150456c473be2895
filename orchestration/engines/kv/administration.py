"""The `Administration` of the built-in store, which also reports epochs and gaps in the log."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import replace
from functools import cached_property
from typing import Any

from orchestration.engines.interface.administration import (
    Administration,
    FailoverPlan,
    FailoverRequest,
    LeaderMissing,
    LeaderPresent,
    NodeTable,
    StatusReport,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.interface.status import Leftover
from orchestration.engines.kv import KV, failover
from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import Health, NodeClient
from orchestration.engines.kv.description import Target, describe_target, recorded_target, target_at
from orchestration.engines.kv.digests import check_parity
from orchestration.engines.kv.inspection import inspect
from orchestration.engines.kv.state_file import ClusterRecord
from orchestration.errors import ClusterError
from orchestration.text import count, exact, series


@contextmanager
def administer_attached(spec: ClusterSpec, context: ClusterContext) -> Iterator[Administration]:
    del context
    assert isinstance(spec.location, Attached)  # noqa: S101 - see `administer`
    with NodeClient.from_environment() as control:
        yield KvAdministration(control, [spec.location.url, *spec.location.follower_urls])


class KvAdministration(Administration):
    """Administers the cluster of the nodes at ``urls``; ``kept`` is its state file, if any."""

    def __init__(
        self, control: NodeClient, urls: Sequence[str], kept: ClusterRecord | None = None
    ) -> None:
        self._control, self._urls, self._kept = control, tuple(urls), kept

    @cached_property
    def _target(self) -> Target:
        if self._kept is not None:
            return recorded_target(self._kept, self._control)
        return target_at(self._urls[0], self._control)

    def report_status(self) -> StatusReport:
        document = describe_target(self._target, self._control)
        notes = []
        if hidden := [node["url"] for node in document["nodes"] if "unreachable" in node]:
            notes.append(
                f"This machine cannot reach {series(hidden)}, probably because the nodes are on a "
                "private network. The table shows what the leader last saw of these followers."
            )
        return StatusReport(
            nodes=_status_table(document),
            document=document,
            notes=notes,
            problems=[*filter(None, map(_describe_problem, document["nodes"]))],
        )

    def leftover(self) -> Leftover | None:
        url = self._target.leader_url
        if isinstance(self._target.answers.get(url), ClusterError):
            return None
        spec = ClusterSpec(engine=KV.name, location=Attached(url))
        with suppress(ClusterError):  # the command itself then reports the cluster's state
            return AttachedKvCluster(spec, ClusterContext(), self._control).leftover()
        return None

    def reachable_nodes(self) -> NodeTable | None:
        with suppress(ClusterError):
            view = inspect(self._control, self._urls)
            return failover.node_table(view, view.leader)
        return None

    def compare(self, say: Callable[[str], None]) -> Parity:
        target = self._target
        delays = self._control.delays(target.leader_url)
        followers = target.follower_urls.values()
        answers = target.answers or self._control.healths(followers)
        unreachable = {
            url: problem
            for url, problem in answers.items()
            if isinstance(problem, ClusterError) and url in followers
        }
        parity = check_parity(
            self._control,
            target.leader_url,
            target.follower_urls,
            longest_delay_ms=delays.range_over(target.follower_urls)[1],
            unreachable=unreachable,
            say=say,
        )
        names = {url: each.node_id for url, each in answers.items() if isinstance(each, Health)}
        named = (
            replace(check, node_id=check.node_id or names.get(check.url))
            for check in parity.replicas
        )
        return Parity.of(named, parity.key_count)

    def plan_failover(self, request: FailoverRequest) -> FailoverPlan:
        return failover.plan(self._control, inspect(self._control, self._urls), request)

    def check_leader(self) -> LeaderPresent | LeaderMissing:
        view = inspect(self._control, self._urls)
        # The nodes that were named first may be the ones that fail.
        self._urls = tuple(dict.fromkeys([*self._urls, *view.nodes]))
        return failover.check_leader(self._control, view)


def _status_table(document: Mapping[str, Any]) -> NodeTable:
    low, high = document["delay_ms"]
    return NodeTable(
        title=f"Write quorum k={document['write_quorum']} of "
        f"{count(document['followers'], 'follower')}, link delay {exact(low)} to {exact(high)} ms "
        f"({document['delay_model']})",
        headings=("node", "role", "url", "epoch", "position", "gaps", "link"),
        rows=[
            (
                node["node_id"] or "?",
                node.get("role", "unreachable"),
                node["url"],
                str(node.get("epoch", "")),
                str(node["position"]),
                str(node["holes"]),
                "up" if node["connected"] else "down",
            )
            for node in document["nodes"]
        ],
    )


def _describe_problem(node: Mapping[str, Any]) -> str:
    """Describe what is wrong with a node; return "" if nothing is.

    A link that is down counts too. For example, followers that share one NODE_ID are reachable, but
    acknowledge no writes.
    """
    name = node["node_id"] or "a follower"
    sentences = [f"Cannot reach {name}: {node['error'].rstrip('.')}."] if "error" in node else []
    if not node["connected"]:
        why = f": {node['detail']}" if node.get("detail") else ""
        sentences.append(f"The leader's link to {name} ({node['url']}) is down{why}.")
    elif node.get("learner"):
        sentences.append(f"{name} ({node['url']}) is catching up, and does not count toward k yet.")
    return " ".join(sentences)
