"""The faults that can be injected into nodes, and the actions that begin and end them."""

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal, NamedTuple, get_args

import psutil

from orchestration.engines.capabilities import InjectsFaults, SlowsDisks
from orchestration.engines.derived_status import status_of
from orchestration.engines.engine import Engine
from orchestration.engines.polling import holds_within, wait_until
from orchestration.engines.protocol import Cluster
from orchestration.engines.spec import Ack
from orchestration.engines.status import Node, NodeState
from orchestration.errors import ClusterError, UsageError
from orchestration.system import processes

Fault = Literal[
    "crash",
    "isolate",
    "pause",
    "wipe",
    "full-disk",
    "zone",
    "crash-server",
    "long-isolate",
    "silent-follower",
]
SILENT_FOLLOWER: Final = "silent-follower"
"""The only fault that hits a follower, and so causes no failover."""
# Longer than MySQL and MariaDB wait by default before they acknowledge writes without a replica.
LONG_ISOLATE_S: Final = 12.0
PARTITIONS: Final = frozenset({"isolate", "long-isolate"})

FAULTS: Final[tuple[Fault, ...]] = get_args(Fault)
# Templates for the engine's own words for {leader} and {follower}, and {followers}.
MEANINGS: Final[Mapping[Fault, str]] = {
    "crash": "The {leader}'s process is killed with SIGKILL. Data that was only in its memory is "
    "lost.",
    "isolate": "The {leader} cannot communicate with any other node, but clients can still reach "
    "it.",
    "pause": "The {leader}'s process is frozen. It resumes after the failover, unaware that time "
    "has passed.",
    "wipe": "The {leader}'s process is killed, and its data on disk is deleted.",
    "full-disk": "The {leader}'s files can no longer grow, so it exits at its next write.",
    "zone": "The {leader} and any {followers} in its zone are disconnected and killed. Messages "
    "that they had sent and that are still in transit are lost.",
    "crash-server": "The {leader}'s database server is killed. The agent that manages the server "
    "keeps running and detects the crash.",
    "long-isolate": "The {leader} cannot communicate with any other node, and clients keep writing "
    f"to it for {LONG_ISOLATE_S:.0f} s. That is long enough for a default timeout to expire, after "
    "which some databases acknowledge writes without replicating them.",
    "silent-follower": "The first {follower} stops responding but keeps its connection open. The "
    "{leader} keeps running, so there is no failover.",
}
STANDARD: Final = frozenset({1, 2})  # the file descriptors of stdout and stderr
# These end the node's process.
DEADLY: Final[frozenset[Fault]] = frozenset({"crash", "wipe", "full-disk", "zone", "crash-server"})
# A "full" disk limits files to the size of the node's log plus this, so it can log why it exits.
LAST_WORDS_BYTES = 16 * 1024
FULL_DISK_TIMEOUT_S = 10.0


def injectable(engine: Engine, ack: Ack, *, has_relays: bool) -> list[Fault]:
    """The faults that can be injected into an engine's local nodes; relays can cut links."""
    supported = ["crash", "pause", "silent-follower"]
    if engine.delays_own_links or has_relays:
        supported += ["isolate", "zone", "long-isolate"]
    if engine.agent_of:
        supported.append("crash-server")
    supported += engine.disk_faults(ack)
    if "full-disk" in supported and not hasattr(psutil, "RLIMIT_FSIZE"):
        supported.remove("full-disk")
    return [fault for fault in FAULTS if fault in supported]


def prepare(fault: Fault, cluster: InjectsFaults, node: Node) -> Callable[[], None]:
    """Find the node's processes, and return a function that injects the fault at once.

    Raises:
        ClusterError: The node does not run as a process of this machine.
    """
    if fault in PARTITIONS:
        return partial(cluster.isolate, node.node_id, is_on=True)
    family = _processes_of(node, is_whole=fault != "crash-server")
    if fault == "zone":
        return partial(_cut_off_and_kill, family, cluster, node)
    if fault == "full-disk":
        return partial(_fill_disk, family[0])
    if fault == "wipe":
        return partial(_wipe, family, node)
    return partial(
        processes.freeze if fault in {"pause", SILENT_FOLLOWER} else processes.kill, family
    )


def begin(fault: Fault, cluster: InjectsFaults, node: Node) -> None:
    """Inject a fault into a node; raises the errors of `prepare`."""
    prepare(fault, cluster, node)()


def _cut_off_and_kill(family: Sequence[psutil.Process], cluster: InjectsFaults, node: Node) -> None:
    if node.unplug_signal is None:
        cluster.isolate(node.node_id, is_on=True)
    else:
        family[0].send_signal(node.unplug_signal)
        wait_until(
            lambda: family[0].status() in processes.INACTIVE, f"{node.node_id} is still running"
        )
    processes.kill(family)


def _wipe(family: Sequence[psutil.Process], node: Node) -> None:
    processes.kill(family)
    if node.data_dir is not None:
        shutil.rmtree(node.data_dir)


def _fill_disk(process: psutil.Process) -> None:
    """Let no file of a process grow any more, and wait until the next write ends it.

    Raises:
        ClusterError: The process still runs, since there were no writes.
    """
    logs = [file.path for file in process.open_files() if file.fd in STANDARD]
    limit = max((Path(path).stat().st_size for path in logs), default=0) + LAST_WORDS_BYTES
    process.rlimit(psutil.RLIMIT_FSIZE, (limit, psutil.RLIM_INFINITY))
    _, alive = psutil.wait_procs([process], FULL_DISK_TIMEOUT_S)
    if alive:
        raise ClusterError(
            f"The full-disk fault had no effect: process {process.pid} is still running after "
            f"{FULL_DISK_TIMEOUT_S:.0f} s. It exits only when it writes, so try a higher --rate."
        )


def end(fault: Fault, cluster: InjectsFaults, node: Node) -> None:
    """End a fault; a node whose process has ended needs `InjectsFaults.restart`, too."""
    if fault in PARTITIONS:
        cluster.isolate(node.node_id, is_on=False)
    elif fault in {"pause", SILENT_FOLLOWER}:
        for process in reversed(_processes_of(node)):
            with suppress(psutil.NoSuchProcess):
                process.resume()
    elif fault == "full-disk":
        processes.kill(_processes_of(node))  # without writes it still runs


def _processes_of(node: Node, *, is_whole: bool = True) -> list[psutil.Process]:
    """All processes of a node, or of its server: some servers have one per connection."""
    mark = node.process if is_whole else node.server
    process = processes.find(mark) if mark is not None else None
    if process is None:
        raise ClusterError(
            f"Cannot inject a fault into {node.node_id}, because it is not running as a process on "
            "this machine."
        )
    return processes.family(process, node.pid_file)


# --------------------------------------------------------------------------------------------------
# The actions of ``quorumeter node`` and of the live page. Each begins or ends a fault.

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


def apply_action(action: str, cluster: Cluster, name: str) -> str:
    """Apply one of `ACTIONS` to a node, and return the sentence to print.

    Raises:
        UsageError: There is no such node, or the engine does not support the action.
        ClusterError: The action is not possible in the cluster's current state.
    """
    fault, begins, outcome = ACTIONS[action]
    node = _local_node(cluster, name)
    if not isinstance(cluster, InjectsFaults):
        raise UsageError(f"Cannot {action} {name}, because this engine does not support faults.")
    if fault == "crash" and not begins:
        _start(cluster, node)
    elif fault == "slow-disk":
        if not isinstance(cluster, SlowsDisks):
            raise UsageError(f"This engine does not support {action}. Use freeze instead.")
        _require_running(node, may_be_frozen=False)
        cluster.slow_disk(name, SYNC_DELAY_MS if begins else 0)
    else:
        _require_running(node, may_be_frozen=fault != "isolate")
        (begin if begins else end)(fault, cluster, node)
    return outcome.format(name=name)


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


def _start(cluster: Cluster, node: Node) -> None:
    """Restart a killed node, and wait until it follows. A slow start is not an error."""
    assert isinstance(cluster, InjectsFaults)  # noqa: S101 - see `apply_action`
    name = node.node_id
    if node.process_state != NodeState.KILLED:
        raise ClusterError(f"{name} is already running.")
    if not status_of(cluster).can_start_nodes:
        raise ClusterError(
            f"Cannot start {name}, because it has to copy its data from the leader, which is down. "
            "Run `quorumeter failover` first."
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
