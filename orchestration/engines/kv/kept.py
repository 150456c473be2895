"""The background cluster: ``up`` starts it, other commands find it, and ``down`` stops it.

`StateFile` records it between commands. ``web`` also records the cluster that it runs.
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any

import psutil

from orchestration.engines.context import ClusterContext
from orchestration.engines.kv import KV
from orchestration.engines.kv.attached import AttachedCluster
from orchestration.engines.kv.client import LOOK_TIMEOUT_S, Health, Link, NodeClient, newest_leader
from orchestration.engines.kv.cluster import (
    HEALTH_TIMEOUT_S,
    START_TIMEOUT_S,
    LocalCluster,
    spawn_node,
)
from orchestration.engines.kv.compose import NODE_IDS, NODE_URLS, ComposeCluster
from orchestration.engines.kv.digests import check_parity
from orchestration.engines.kv.promotion import is_on_cluster_network
from orchestration.engines.polling import wait_until
from orchestration.engines.protocol import Cluster
from orchestration.engines.replica_check import Parity
from orchestration.engines.spec import Attached, ClusterSpec, Compose
from orchestration.engines.state import (
    KeptCluster,
    KeptNode,
    StateFile,
    noted,
    of_web,
    state_folder,
)
from orchestration.errors import ClusterError, UsageError
from orchestration.system import processes
from orchestration.system.interrupt import SignalGuard
from orchestration.text import count

PROJECT = "quorumeter"


def keep(spec: ClusterSpec, context: ClusterContext, guard: SignalGuard) -> KeptCluster:
    """Start a cluster that outlives this process, and note it.

    Raises:
        ClusterError: A cluster is kept already, or the new one did not start.
    """
    state = StateFile(state_folder())
    with NodeClient.from_environment() as control, state.locked():
        _check_free(state, control)
        start = _start_local if spec.place == "local" else _start_compose
        return start(spec, replace(context, held=guard.held), control, state, guard)


def _start_local(
    spec: ClusterSpec,
    context: ClusterContext,
    control: NodeClient,
    state: StateFile,
    guard: SignalGuard,
) -> KeptCluster:
    logs = state.path.parent / "nodes"
    for log in logs.glob("*.log"):
        log.unlink()  # of an earlier cluster

    def note() -> None:
        # Called before the nodes are ready: if this process is killed then, `down` can end them.
        state.write(_local_note(cluster))

    cluster = LocalCluster(spec, replace(context, log_dir=logs), control, note=note, outlives=True)
    with _ended_on_error(cluster, state, guard):
        cluster.start()
    return _local_note(cluster)


def _start_compose(
    spec: ClusterSpec,
    context: ClusterContext,
    control: NodeClient,
    state: StateFile,
    guard: SignalGuard,
) -> KeptCluster:
    cluster = ComposeCluster(replace(spec, location=Compose(PROJECT)), context, control)
    nodes = zip(NODE_IDS, NODE_URLS, strict=True)
    kept = KeptCluster(
        engine="compose",
        nodes=tuple(KeptNode(node_id, url, None) for node_id, url in nodes),
        known_urls=NODE_URLS[1:],  # until the leader runs and reports the URLs that it uses
        project=PROJECT,
    )
    state.write(kept)
    with _ended_on_error(cluster, state, guard):
        cluster.start()
        if context.initial_quorum is not None:
            control.set_quorum(cluster.leader_url, context.initial_quorum)
        known = {reached: known for known, reached in cluster.follower_urls.items()}
        kept = replace(kept, known_urls=tuple(known[url] for url in NODE_URLS[1:]))
        state.write(kept)
    return kept


@contextmanager
def _ended_on_error(cluster: Cluster, state: StateFile, guard: SignalGuard) -> Iterator[None]:
    try:
        yield
    except BaseException:
        with guard.held():
            cluster.stop()
            state.remove()
        raise


def compare(attach_url: str | None, say: Callable[[str], None]) -> Parity:
    """Compare the replicas of the cluster that `find_target` finds; see `Cluster.compare`.

    Raises:
        ClusterError: The leader does not answer.
    """
    with NodeClient.from_environment() as control:
        found = find_target(attach_url, control)
        delays = control.delays(found.leader_url)
        followers = found.follower_urls.values()
        answers = found.answers or control.healths(followers)
        silent = {
            url: problem
            for url, problem in answers.items()
            if isinstance(problem, ClusterError) and url in followers
        }
        return check_parity(
            control,
            found.leader_url,
            found.follower_urls,
            longest_delay_ms=delays.max_delay_ms,
            unreachable=silent,
            say=say,
        )


def _local_note(cluster: LocalCluster) -> KeptCluster:
    return KeptCluster(
        engine="local",
        nodes=tuple(
            KeptNode(node.node_id, node.url, node.process, node.variables) for node in cluster.nodes
        ),
        known_urls=tuple(cluster.follower_urls),
        start_id=cluster.start_id,
        place=processes.here(),
    )


def share(cluster: LocalCluster, say: Callable[[str], None], private: StateFile) -> StateFile:
    """Note a cluster of this process for other commands; in `private` if another ``web`` has."""
    state, note = of_web(), replace(_local_note(cluster), owner=processes.mark(os.getpid()))
    try:
        with NodeClient.from_environment() as control:
            end_kept(control, state)  # what a killed process has left
        if state.read() is None:
            state.write(note)
            return state
    except (ClusterError, OSError) as problem:
        say(f"Other commands will not find this cluster: {problem}")
    private.write(note)
    return private


def end_shared(state: StateFile) -> None:
    """End the cluster that `share` noted, even nodes that other commands have started again."""
    with suppress(ClusterError, OSError), NodeClient.from_environment() as control:
        end_kept(control, state)


def find_kept() -> str | None:
    """The URL of the leader of the cluster that ``up`` started; None if no such cluster runs.

    Raises:
        ClusterError: The note of the cluster cannot be read now, or its new leader does not answer.
    """
    state = StateFile(state_folder())
    if state.read() is None:
        return None
    with NodeClient.from_environment() as control, state.locked():
        try:
            _check_free(state, control)
        except ClusterError:
            return find_target(None, control).leader_url
    return None


def end_kept(control: NodeClient, state: StateFile | None = None) -> str:
    """End the kept cluster, or that of a killed ``web``; return a sentence on the outcome.

    Raises:
        ClusterError: Some nodes may still run; the cluster stays noted.
    """
    state = state or noted()
    with state.locked():
        kept = state.read()
        if kept is None or (kept.owner is not None and processes.is_another(kept.owner)):
            return "No background cluster is running, so there is nothing to stop."
        if kept.engine == "compose":
            spec = ClusterSpec(engine=KV.name, location=Compose(kept.project))
            ComposeCluster(spec, ClusterContext(), control).remove()
            state.remove()
            return f"Removed the containers of {kept.project}."
        running, doubts = _find_running(kept, control)
        left = processes.stop(list(running.values()))
        doubts |= {
            name: f"process {mark.pid} did not exit"
            for name, mark in running.items()
            if mark in left
        }
        ended = len(running) - len(left)
        # tests/compat pins this wording, and "A cluster runs already" below.
        text = f"Ended {ended} of {count(len(kept.nodes), 'node')}"
        if doubts:
            raise ClusterError(_still_kept(text, state, doubts))
        state.remove()
        gone = len(kept.nodes) - ended
        return f"{text}; {gone} had ended before." if gone else f"{text}."


def _find_running(
    kept: KeptCluster, control: NodeClient
) -> tuple[dict[str, processes.ProcessMark], dict[str, str]]:
    """By name, the processes of running nodes, and the reasons why other nodes may still run."""
    running: dict[str, processes.ProcessMark] = {}
    doubts: dict[str, str] = {}
    for node in kept.nodes:
        try:
            process = _find_process(node, kept)
        except psutil.AccessDenied:
            doubts[node.node_id] = "its process belongs to another user"
        except ClusterError as doubt:
            doubts[node.node_id] = str(doubt)
        else:
            if process is not None and node.process is not None:
                running[node.node_id] = node.process
    ended = [node for node in kept.nodes if node.node_id not in running | doubts]
    answers = control.healths([node.url for node in ended])
    for node in ended:
        health = answers[node.url]
        if isinstance(health, Health) and _is_of(health, node, kept):
            doubts[node.node_id] = f"it still responds at {node.url}"
    return running, doubts


def _is_of(health: Health, node: KeptNode, kept: KeptCluster) -> bool:
    if kept.start_id:
        return health.start_id == kept.start_id
    return health.node_id == node.node_id  # schema 1 has no START_ID, and its processes have ended


def _find_process(node: KeptNode, kept: KeptCluster) -> psutil.Process | None:
    """The process of a node; None if it has surely ended.

    If no process here has its pid, it may still run on another machine or in another container.

    Raises:
        ClusterError: It may still run; the message has the reason.
        psutil.AccessDenied: The process with its pid belongs to another user.
    """
    if node.process is None:
        return None
    process = processes.find(node.process)
    if process is not None and processes.has_variable(process, "START_ID", kept.start_id):
        return process
    now, then = processes.here(), kept.place
    if process is not None:
        raise ClusterError(f"process {node.process.pid} is not the node that was started")
    is_same_boot = bool(now.boot) and then is not None and now.boot == then.boot
    if then is None or (not is_same_boot and now.host != then.host):
        raise ClusterError(f"it was started on {then.host if then else 'an unknown machine'}")
    if is_same_boot and now.pids != then.pids:
        raise ClusterError(f"it was started in another container, {then.host}")
    return None


def _still_kept(ended: str, state: StateFile, doubts: Mapping[str, str]) -> str:
    reasons = "; ".join(f"{name}: {why}" for name, why in doubts.items())
    return (
        f"{ended}. Some nodes may still be running ({reasons}). Run quorumeter down on the "
        f"machine where they run, or delete {state.path} once they have exited."
    )


def _check_free(state: StateFile, control: NodeClient) -> None:
    """Raise `ClusterError` if a cluster is kept already; forget one whose nodes have all ended."""
    kept = state.read()
    if kept is None:
        return
    running, doubts = _find_running(kept, control) if kept.engine == "local" else ({}, {})
    if running or kept.engine == "compose":
        raise ClusterError(
            f"A cluster runs already in the background (leader {kept.leader_url}). Use it, or stop "
            "it with quorumeter down."
        )
    if doubts:
        raise ClusterError(_still_kept("A background cluster already exists", state, doubts))
    state.remove()


# --------------------------------------------------------------------------------------------------
# Finds and describes the cluster that a command is for: that of --attach, or else the kept one.


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster that a command is for.

    Attributes:
        follower_urls: see `Cluster.follower_urls`.
        answers: each node's answer by URL, if all were asked which one leads.
    """

    leader_url: str
    follower_urls: Mapping[str, str]
    answers: Mapping[str, Health | ClusterError] = field(default_factory=dict, compare=False)


def find_target(attach_url: str | None, control: NodeClient) -> Target:
    """The cluster at ``attach_url``, or else the kept one.

    Raises:
        ClusterError: No cluster is kept, or no leader is found.
    """
    if attach_url is not None:
        return _target_at(attach_url, control)
    kept = noted().read()
    if kept is None:
        raise ClusterError(
            "No background cluster is running. Start one with quorumeter up, or pass the URL of "
            "an existing cluster with --attach."
        )
    answers = control.healths([node.url for node in kept.nodes])
    leading = newest_leader(answers)
    if leading in {"", kept.leader_url}:
        return Target(kept.leader_url, kept.follower_urls, answers)
    others = [url for url, one in answers.items() if isinstance(one, Health) and url != leading]
    return replace(_target_at(leading, control, others), answers=answers)


def _target_at(url: str, control: NodeClient, reached_urls: Sequence[str] = ()) -> Target:
    spec = ClusterSpec(engine=KV.name, location=Attached(url, tuple(reached_urls)))
    cluster = AttachedCluster(spec, ClusterContext(), control)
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
    found = {link: _describe_node(urls[link.url], answers) for link in positions.links}
    inner = [link for link in positions.links if urls[link.url] == link.url]
    is_unreached = inner and all("error" in found[link] for link in inner)
    if is_unreached and not is_on_cluster_network(control, target.leader_url):
        for link in inner:
            if link.is_connected:  # and so in the leader's epoch
                found[link] = {
                    "url": link.url,
                    "role": "follower",
                    "epoch": positions.epoch,
                    "unreachable": found[link]["error"],
                }
    nodes = [leader | _describe_node(target.leader_url, answers)]
    nodes += [_describe_link(link) | node for link, node in found.items()]
    return {
        "leader_url": target.leader_url,
        "write_quorum": quorum,
        "followers": len(positions.links),
        "delay_ms": [delays.min_delay_ms, delays.max_delay_ms],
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
        "detail": link.detail,
    }


# --------------------------------------------------------------------------------------------------
# ``quorumeter node``: faults on nodes of the kept cluster.

SYNC_DELAY_MS = 100.0
DONE: Mapping[str, str] = {
    "freeze": "{} is frozen. It does not respond, but its connections stay open.",
    "thaw": "{} is running again.",
    "kill": "{} was killed. Restart it with `quorumeter node start {}`.",
    "start": "{} was started. It will catch up automatically.",
    "isolate": "{} is isolated from the other nodes. Clients can still reach it.",
    "reconnect": "{} is reconnected to the other nodes.",
    "slow-disk": f"{{}} now has a slow disk. Each sync takes {SYNC_DELAY_MS:g} ms longer.",
    "restore-disk": "The disk of {} is back to normal speed.",
}
# Released names of actions.
_RENAMED: Mapping[str, str] = {"mend-disk": "restore-disk"}


def act(action: str, name: str, state: StateFile | None = None) -> str:
    """Carry out an action of `DONE` on a node; return the sentence to print.

    Raises:
        UsageError: There is no such node.
        ClusterError: The action is not possible now.
    """
    action = _RENAMED.get(action, action)
    state = state or noted()
    with state.locked():
        kept = state.read()
        if kept is None:
            raise ClusterError("No background cluster is running. Start one with `quorumeter up`.")
        if kept.engine != "local":
            raise ClusterError(
                "This command cannot control nodes in containers. Use Docker instead, for example "
                "`docker compose pause`."
            )
        node = next((one for one in kept.nodes if one.node_id == name), None)
        if node is None:
            names = ", ".join(one.node_id for one in kept.nodes)
            raise UsageError(f"The cluster has no node named {name!r}. Choose one of {names}.")
        if action in _BY_CALL:
            if _process_of(node).status() == psutil.STATUS_STOPPED:
                raise ClusterError(f"{name} is frozen. Run `quorumeter node thaw {name}` first.")
            with NodeClient.from_environment() as control:
                _BY_CALL[action](control, node.url)
        elif action == "start":
            started = _start_again(node, state)
            nodes = tuple(started if one is node else one for one in kept.nodes)
            state.write(replace(kept, nodes=nodes))
        else:
            # Settings that a note of schema 1 lacks are read from the process, which may end now.
            state.write(kept)
            process = _process_of(node)
            if action == "thaw":
                process.resume()
            elif action == "freeze":
                processes.freeze([process])
            else:
                processes.kill([process])
    return DONE[action].format(name, name)


_BY_CALL: Mapping[str, Callable[[NodeClient, str], None]] = {
    "isolate": lambda control, url: control.isolate(url, is_on=True),
    "reconnect": lambda control, url: control.isolate(url, is_on=False),
    "slow-disk": lambda control, url: control.slow_disk(url, SYNC_DELAY_MS),
    "restore-disk": lambda control, url: control.slow_disk(url, 0),
}


def _process_of(node: KeptNode) -> psutil.Process:
    found = processes.find(node.process) if node.process is not None else None
    if found is None:
        name = node.node_id
        raise ClusterError(f"{name} is not running. Start it with `quorumeter node start {name}`.")
    return found


def _start_again(node: KeptNode, state: StateFile) -> KeptNode:
    if node.process is not None and processes.find(node.process) is not None:
        raise ClusterError(f"{node.node_id} is already running.")
    if not node.variables:
        raise ClusterError(
            "The node cannot be restarted, because an older version started this cluster. "
            "Start a new cluster."
        )
    log_path = state.path.parent / "nodes" / f"{node.node_id}.log"
    log_path.parent.mkdir(exist_ok=True)
    log_start = log_path.stat().st_size if log_path.exists() else 0
    child = spawn_node(node.variables, os.environ, log_path, outlives=True)
    started = replace(node, process=processes.mark(child.pid))
    with NodeClient.from_environment() as control, suppress(ClusterError):
        # A node that does not answer in time is no error: it may have much data to load.
        wait_until(lambda: child.poll() is not None or _answers(control, node), "", START_TIMEOUT_S)
    if child.poll() is not None:
        lines = processes.tail(log_path, log_start)
        raise ClusterError(f"{node.node_id} failed to start. The last lines of its log:\n{lines}")
    return started


def _answers(control: NodeClient, node: KeptNode) -> bool:
    health = control.health(node.url, timeout_s=HEALTH_TIMEOUT_S)
    # The node of another cluster may answer there, and have the same name.
    return (health.node_id, health.start_id) == (node.node_id, node.variables["START_ID"])
