"""The actions of ``quorumeter node`` and of the live page. Each begins or ends a fault."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext, suppress
from typing import Final, Literal, NamedTuple

from orchestration.engines.base.derived_status import status_of
from orchestration.engines.base.faults.injection import begin, end
from orchestration.engines.base.local import MISSED_FAILOVER
from orchestration.engines.interface.capabilities import ConfirmsQuorum, InjectsFaults, SlowsDisks
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.status import ClusterStatus, Node, NodeState
from orchestration.errors import ClusterError, UsageError
from orchestration.system.polling import holds_within

SYNC_DELAY_MS: Final = 100.0
# A restarted node may have much data to load. It then needs a leader to catch up.
RESPONSE_TIMEOUT_S, CATCH_UP_TIMEOUT_S = 60.0, 10.0


class Action(NamedTuple):
    """The beginning or the end of a fault.

    Attributes:
        outcome: the sentence to print, with {name} for the node.
    """

    fault: Literal["pause", "crash", "isolate", "slow-disk"]
    begins: bool
    outcome: str


ACTIONS: Final[Mapping[str, Action]] = {
    "freeze": Action(
        "pause",
        begins=True,
        outcome="{name} is frozen. It does not respond, but its connections stay open.",
    ),
    "thaw": Action("pause", begins=False, outcome="{name} is running again."),
    "kill": Action(
        "crash",
        begins=True,
        outcome="{name} was killed. Restart it with `quorumeter node start {name}`.",
    ),
    "start": Action(
        "crash", begins=False, outcome="{name} was started. It will catch up automatically."
    ),
    "isolate": Action(
        "isolate",
        begins=True,
        outcome="{name} is isolated from the other nodes. Clients can still reach it.",
    ),
    "reconnect": Action(
        "isolate", begins=False, outcome="{name} is reconnected to the other nodes."
    ),
    "slow-disk": Action(
        "slow-disk",
        begins=True,
        outcome=f"{{name}} now has a slow disk. Each sync takes {SYNC_DELAY_MS:g} ms longer.",
    ),
    "restore-disk": Action(
        "slow-disk", begins=False, outcome="The disk of {name} is back to normal speed."
    ),
}
REPAIRS: Final[Mapping[NodeState, str]] = {
    NodeState.FROZEN: "thaw",
    NodeState.KILLED: "start",
    NodeState.PARTITIONED: "reconnect",
}
"""The action that brings a node in each of these states back."""


def apply_action(action: str, cluster: Cluster, name: str) -> None:
    """Apply one of `ACTIONS` to a node.

    Raises:
        UsageError: There is no such node, or the engine does not support the action.
        ClusterError: The action is not possible in the cluster's current state.
    """
    fault, begins, _ = ACTIONS[action]
    node = _local_node(cluster, name)
    if not isinstance(cluster, InjectsFaults):
        raise UsageError(f"Cannot {action} {name}, because this engine does not support faults.")
    if fault == "crash" and not begins:
        _start(cluster, node)
    elif fault == "slow-disk":
        if not isinstance(cluster, SlowsDisks):
            raise UsageError(f"This engine does not support {action}. Use pause instead.")
        _require_running(node, may_be_frozen=False)
        cluster.slow_disk(name, SYNC_DELAY_MS if begins else 0)
    else:
        _require_running(node, may_be_frozen=fault != "isolate")
        is_leader_affected = fault != "isolate" and node.url == cluster.leader_url
        with _tracking_quorum(cluster, stops=begins) if is_leader_affected else nullcontext():
            (begin if begins else end)(fault, cluster, node)


def describe_outcome(action: str, cluster: Cluster, name: str) -> str:
    """The sentence to print after `apply_action`."""
    if action == "kill" and _local_node(cluster, name).url == cluster.leader_url:
        with suppress(ClusterError):  # a busy supervisor must not fail a finished action
            if not status_of(cluster).can_start_nodes:
                return (
                    f"{name} was killed. To restart it, run `quorumeter failover`, and then "
                    f"`quorumeter node start {name}`."
                )
    return ACTIONS[action].outcome.format(name=name)


@contextmanager
def _tracking_quorum(cluster: Cluster, *, stops: bool) -> Iterator[None]:
    """Surrounds stopping or resuming the leader, so that a failover knows the k that it had."""
    if not isinstance(cluster, ConfirmsQuorum):
        yield
        return
    is_confirmed = False
    with suppress(ClusterError):  # a busy supervisor must not prevent the action
        is_confirmed = stops and cluster.confirm_quorum()
    yield
    with suppress(ClusterError):
        cluster.pin_quorum(is_on=is_confirmed)


def left_behind(status: ClusterStatus) -> list[str]:
    """Running nodes that lack all writes since a failover, yet may have the highest position."""
    return [node.name for node in status.nodes if node.detail == MISSED_FAILOVER]


def kill_left_behind(cluster: Cluster, status: ClusterStatus) -> None:
    """Call this before a promotion, which could otherwise choose such a node."""
    for name in left_behind(status):
        apply_action("kill", cluster, name)


def _local_node(cluster: Cluster, name: str) -> Node:
    nodes = {node.node_id: node for node in cluster.nodes}
    if not nodes:
        raise ClusterError("Cannot control the nodes, because Quorumeter did not start them.")
    if all(node.process is None for node in nodes.values()):
        raise ClusterError(
            "This command cannot control nodes in containers. Use Docker instead, for example "
            "`docker compose pause`."
        )
    if name not in nodes:
        raise UsageError(
            f"The cluster has no node named {name!r}. Choose one of {', '.join(nodes)}."
        )
    return nodes[name]


def _require_running(node: Node, *, may_be_frozen: bool) -> None:
    name, state = node.node_id, node.process_state
    if state == NodeState.KILLED:
        raise ClusterError(f"{name} is not running. Start it with `quorumeter node start {name}`.")
    if state == NodeState.FROZEN and not may_be_frozen:
        raise ClusterError(f"{name} is frozen. Run `quorumeter node thaw {name}` first.")


def _remedy_for_leader(cluster: Cluster, status: ClusterStatus) -> str:
    """A failover can lose writes, so it is not suggested for a leader that can simply resume."""
    name = next(node.node_id for node in cluster.nodes if node.url == cluster.leader_url)
    state = status.node(name).state
    can_resume = state in {NodeState.FROZEN, NodeState.PARTITIONED}
    return f"node {REPAIRS[state]} {name}" if can_resume else "failover"


def _start(cluster: Cluster, node: Node) -> None:
    """Restart a killed node, and wait until it follows. A slow start is not an error."""
    assert isinstance(cluster, InjectsFaults)  # noqa: S101 - see `apply_action`
    name = node.node_id
    if node.process_state != NodeState.KILLED:
        raise ClusterError(f"{name} is already running.")
    if not (before := status_of(cluster)).can_start_nodes:
        raise ClusterError(
            f"Cannot start {name}, because it has to copy its data from the leader, which is "
            f"unavailable. Run `quorumeter {_remedy_for_leader(cluster, before)}` first."
        )
    cluster.restart(name)

    def has_joined() -> bool:
        status = status_of(cluster)
        return not status.leader_url or status.node(name).state != NodeState.JOINING

    if holds_within(
        RESPONSE_TIMEOUT_S, lambda: status_of(cluster).node(name).state != NodeState.UNREACHABLE
    ):
        holds_within(CATCH_UP_TIMEOUT_S, has_joined)
    if (started := _local_node(cluster, name)).process_state == NodeState.KILLED:
        raise ClusterError(
            f"{name} failed to start. The last lines of its log:\n{started.last_lines}"
        )
