"""The faults that can be injected into nodes."""

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal, get_args

import psutil

from orchestration.engines.interface.capabilities import InjectsFaults
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import Ack
from orchestration.engines.interface.status import Node
from orchestration.errors import ClusterError
from orchestration.system import processes
from orchestration.system.polling import wait_until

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
