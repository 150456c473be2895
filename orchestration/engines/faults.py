"""Injects faults into nodes; if a command is killed meanwhile, the next one ends its faults."""

import os
import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal, get_args

import msgspec
import psutil

from orchestration.engines.capabilities import InjectsFaults
from orchestration.engines.engine import Engine
from orchestration.engines.polling import wait_until
from orchestration.engines.spec import Ack
from orchestration.engines.state import replace_file, state_folder
from orchestration.engines.status import Node
from orchestration.errors import ClusterError
from orchestration.system import processes
from orchestration.system.processes import ProcessMark
from orchestration.text import count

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
    found = ["crash", "pause", "silent-follower"]
    if engine.delays_own_links or has_relays:
        found += ["isolate", "zone", "long-isolate"]
    if engine.agent_of:
        found.append("crash-server")
    found += engine.disk_faults(ack)
    if "full-disk" in found and not hasattr(psutil, "RLIMIT_FSIZE"):
        found.remove("full-disk")
    return [fault for fault in FAULTS if fault in found]


def prepare(fault: Fault, cluster: InjectsFaults, node: Node) -> Callable[[], None]:
    """Find the node's processes, and return a function that injects the fault at once.

    Raises:
        ClusterError: The node does not run as a process of this machine.
    """
    if fault in PARTITIONS:
        return partial(cluster.isolate, node.node_id, is_on=True)
    found = _processes_of(node, is_whole=fault != "crash-server")
    if fault == "zone":
        return partial(_cut_off_and_kill, found, cluster, node)
    if fault == "full-disk":
        return partial(_fill_disk, found[0])
    if fault == "wipe":
        return partial(_wipe, found, node)
    return partial(
        processes.freeze if fault in {"pause", SILENT_FOLLOWER} else processes.kill, found
    )


def begin(fault: Fault, cluster: InjectsFaults, node: Node) -> None:
    """Inject a fault into a node; raises the errors of `prepare`."""
    prepare(fault, cluster, node)()


def _cut_off_and_kill(found: Sequence[psutil.Process], cluster: InjectsFaults, node: Node) -> None:
    if node.unplug_signal is None:
        cluster.isolate(node.node_id, is_on=True)
    else:
        found[0].send_signal(node.unplug_signal)
        wait_until(
            lambda: found[0].status() in processes.INACTIVE, f"{node.node_id} is still running"
        )
    processes.kill(found)


def _wipe(found: Sequence[psutil.Process], node: Node) -> None:
    processes.kill(found)
    if node.data_dir is not None:
        shutil.rmtree(node.data_dir)


def _fill_disk(process: psutil.Process) -> None:
    """Let no file of a process grow any more, and wait until the next write ends it.

    Raises:
        ClusterError: The process still runs, since there were no writes.
    """
    logs = [one.path for one in process.open_files() if one.fd in STANDARD]
    limit = max((Path(path).stat().st_size for path in logs), default=0) + LAST_WORDS_BYTES
    process.rlimit(psutil.RLIMIT_FSIZE, (limit, psutil.RLIM_INFINITY))
    _, alive = psutil.wait_procs([process], FULL_DISK_TIMEOUT_S)
    if alive:
        raise ClusterError(
            f"The full-disk fault had no effect: process {process.pid} is still running after "
            f"{FULL_DISK_TIMEOUT_S:.0f} s. It exits only when it writes, so try a higher --rate."
        )


def end(fault: Fault, cluster: InjectsFaults, node: Node) -> None:
    """End a fault; a node whose process has ended needs `Cluster.restart`, too."""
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
    found = processes.find(mark) if mark is not None else None
    if found is None:
        raise ClusterError(
            f"Cannot inject a fault into {node.node_id}, because it is not running as a process on "
            "this machine."
        )
    return processes.family(found, node.pid_file)


# --------------------------------------------------------------------------------------------------
# Cleans up after a run with faults that was killed.
#
# Nodes normally end with the process that started them, but not if they are frozen, and on some
# systems not at all. In an existing cluster, a node that was cut off stays so. So a run notes its
# nodes before the first fault, and the next command looks for such notes.

PATTERN = "faults-*.json"


class _Note(msgspec.Struct):
    """The nodes of a run: processes to end, and by name the URLs of nodes to reconnect."""

    owner: ProcessMark
    nodes: list[ProcessMark]
    urls: dict[str, str] = {}


def note_fault(nodes: Iterable[Node]) -> None:
    """Note the nodes of this process's run, in place of an earlier note."""
    found = _Note(processes.mark(os.getpid()), [])
    for node in nodes:
        if node.process is None:
            found.urls[node.node_id] = node.url
        else:
            found.nodes.append(node.process)
            if node.pid_file is not None and (server := node.server):
                found.nodes.append(server)
    replace_file(_path(), msgspec.json.encode(found))


def forget_fault() -> None:
    """Remove the note of this process."""
    _path().unlink(missing_ok=True)


def mend_leftovers(folder: Path | None = None) -> list[str]:
    """Stop the nodes and heal the partitions that killed runs left behind; return messages."""
    messages: list[str] = []
    for path in (folder or state_folder()).glob(PATTERN):
        try:
            found = msgspec.json.decode(path.read_bytes(), type=_Note)
        except (OSError, msgspec.MsgspecError):
            continue
        if processes.find_own(found.owner) is not None:
            continue
        if ended := _end(found.nodes):
            messages.append(
                f"Stopped {count(ended, 'node')} left behind by a chaos run that was killed."
            )
        silent = _reconnect(found.urls, messages) if found.urls else {}
        if silent:
            replace_file(path, msgspec.json.encode(_Note(found.owner, [], silent)))
            messages.append(f"If these nodes no longer exist, delete {path}.")
        else:
            path.unlink(missing_ok=True)
    return messages


def _end(nodes: Iterable[ProcessMark]) -> int:
    """Kill the processes that still run; returns how many."""
    left = []
    for mark in nodes:
        if process := processes.find_own(mark):
            left.append(mark)
            with suppress(psutil.Error):
                process.resume()  # a frozen process cannot end politely
    processes.stop(left)
    return len(left)


def _reconnect(urls: Mapping[str, str], messages: list[str]) -> dict[str, str]:
    """Reconnect nodes to the others, and add messages; return the nodes that did not answer."""
    # Imported only if needed: the HTTP client would slow down every command.
    from orchestration.engines.kv.client import LOOK_TIMEOUT_S, NodeClient  # noqa: PLC0415

    silent = {}
    with NodeClient.from_environment() as control:
        for name, url in urls.items():
            try:
                if not control.status(url, timeout_s=LOOK_TIMEOUT_S).get("isolated"):
                    continue
                control.isolate(url, is_on=False)
                messages.append(
                    f"Reconnected {name}, which was left partitioned by a chaos run that was "
                    "killed."
                )
            except ClusterError as problem:
                silent[name] = url
                messages.append(
                    f"{name} may still be partitioned by a chaos run that was killed. It could not "
                    f"be reconnected: {problem}"
                )
    return silent


def _path() -> Path:
    return state_folder() / PATTERN.replace("*", str(os.getpid()))
