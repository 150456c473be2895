"""A cluster of the built-in store whose nodes are processes on this machine."""

import json
import os
import secrets
import signal
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from orchestration.engines.base.local import LocalCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import (
    Node,
)
from orchestration.engines.kv.client import NodeClient, by_url
from orchestration.engines.kv.cluster import KvCluster
from orchestration.engines.kv.runbook import quorum_variables
from orchestration.errors import PortTakenError
from orchestration.system import processes
from orchestration.system.forking import ForkServer, Process
from orchestration.system.network import HOST
from orchestration.system.servers import Server

HEALTH_TIMEOUT_S = 1.0
# For failover tests: a write to a partitioned leader fails after 2 s, and the leader tries to
# reconnect to a follower at least every 0.2 s.
SHORT_TIMEOUTS = {"REQUEST_TIMEOUT": "2", "RECONNECT_MAX_S": "0.2"}
# The nodes' settings. Nodes do not inherit them, as other programs of the user may have variables
# with these names. They do inherit CLUSTER_TOKEN, which control calls and the load generator use.
NODE_VARIABLES = frozenset({
    "ADVERTISE_URL", "ALLOWED_HOSTS", "ALLOW_INSECURE_BIND", "DATA_DIR", "DELAY_MODEL",
    "DELAY_SEED", "FOLLOWER_URLS", "HEARTBEAT_TIMEOUT_S", "HOST", "IDEMPOTENCY_KEYS",
    "KEEP_ALIVE_S", "LOG_BYTES", "LOG_ENTRIES", "LOG_LEVEL", "MAX_BATCH_OPERATIONS",
    "MAX_BODY_BYTES", "MAX_CONNECTIONS", "MAX_DELAY_MS", "MAX_IN_FLIGHT", "MAX_KEY_BYTES",
    "LINK_DELAYS", "MAX_VALUE_BYTES", "MIN_DELAY_MS", "NODE_ID", "PORT", "RECONNECT_MAX_S",
    "REQUEST_READ_TIMEOUT_S", "REQUEST_TIMEOUT", "ROLE", "START_ID", "WRITE_QUORUM",
})  # fmt: skip
CAN_FORK = sys.platform == "linux"  # only Linux terminates the nodes along with their server
# Nodes are forked, because these imports take most of a second of CPU time.
PRELOAD = ("kv_app.main",)


@dataclass(frozen=True, slots=True)
class LocalNode(Node):
    """A node with its settings, which are its environment variables."""

    process: processes.ProcessMark
    variables: Mapping[str, str]


class LocalKvCluster(KvCluster, LocalCluster):
    """A leader and its followers as processes of this machine.

    ``note`` is called once all processes have started, before they are ready. With ``outlives``
    they keep running if this process is killed.
    """

    rejoins_by_itself = True

    def __init__(
        self,
        spec: ClusterSpec,
        context: ClusterContext,
        control: NodeClient,
        *,
        note: Callable[[], None] = lambda: None,
        outlives: bool = False,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(spec, context, control)
        self._note = note
        self._outlives = outlives
        # Other commands recognize a node by its environment, which a forked one does not have.
        self.is_forked = not outlives
        self.start_id = ""
        self.earlier_ports: list[int] = []
        self._inherited = dict(os.environ if environment is None else environment)

    @property
    def nodes(self) -> tuple[LocalNode, ...]:
        return cast("tuple[LocalNode, ...]", tuple(self._nodes))

    def _prepare_servers(self) -> None:
        """The nodes need no other program, keep their data after `stop`, and delay their links."""
        self.start_id = secrets.token_hex(8)

    def _choose_ports(self) -> list[int]:
        """The members of a cluster are stored by URL, so its data works only with its ports."""
        if self._first_port is None and len(self.earlier_ports) == self.spec.followers + 1 > 1:
            return self.earlier_ports
        return super()._choose_ports()

    def launch(self, ports: Sequence[int]) -> None:
        settings = node_environments(self.spec, self.context, ports, self.start_id)
        for index, variables in enumerate(settings):
            self._spawn(index, variables)
        with self.context.held():
            self._note()

    def is_ready(self) -> bool:
        # There is no point in waiting for another cluster's leader.
        return not all(map(self._is_ours, self.nodes)) or self._control.check_ready(
            self.leader_url, timeout_s=HEALTH_TIMEOUT_S
        )

    def _verify_nodes(self) -> None:
        for node in self.nodes:
            if not self._is_ours(node):
                raise PortTakenError(
                    f"Another program is already listening at {node.url}. Stop it, or choose "
                    "another --port."
                )

    def _is_ours(self, node: LocalNode) -> bool:
        health = self._control.health(node.url)
        return (health.node_id, health.start_id) == (node.node_id, node.variables["START_ID"])

    def restart(self, node_id: str) -> None:
        """Start a killed node again; a running one finds the new leader by itself."""
        index = self.index_of(node_id)
        if self._children[index].poll() is not None:
            self._spawn(index, {**self.nodes[index].variables, "START_ID": secrets.token_hex(8)})

    def _guard(self, server: Server) -> None:
        if not self._outlives:
            super()._guard(server)

    def _spawn(self, index: int, variables: Mapping[str, str]) -> None:
        node_id = variables["NODE_ID"]
        log_path, log_start = self.log_of(node_id), self.log_size(node_id)
        with self.context.held():
            child = spawn_node(
                variables,
                self._inherited,
                log_path,
                self.context.cores,
                outlives=self._outlives,
                is_forked=self.is_forked,
            )
            node = LocalNode(
                node_id=node_id,
                url=f"http://{HOST}:{variables['PORT']}",
                process=processes.mark(child.pid),
                data_dir=Path(variables["DATA_DIR"]) if "DATA_DIR" in variables else None,
                unplug_signal=getattr(signal, "SIGUSR1", None),
                variables=variables,
                log_path=log_path,
                log_start=log_start,
            )
            self._register_node(index, child, node)


def spawn_node(
    variables: Mapping[str, str],
    environment: Mapping[str, str],
    log_path: Path,
    cores: Sequence[int] = (),
    *,
    outlives: bool = False,
    is_forked: bool = False,
) -> Process:
    """Start the process of a node with these settings; the environment's are ignored."""
    inherited = {k: v for k, v in environment.items() if k not in NODE_VARIABLES}
    settings = {**inherited, **variables}
    command = [sys.executable, "-m", "kv_app"]
    if CAN_FORK and is_forked:
        server = fork_server_for(inherited)
        return server.spawn(command, settings, log_path, cores, name=variables["NODE_ID"])
    return processes.spawn(command, settings, log_path, cores, outlives=outlives)


def node_environments(
    spec: ClusterSpec, context: ClusterContext, ports: Sequence[int], start_id: str
) -> list[dict[str, str]]:
    """The settings of the leader and of each follower, in the order of ``ports``."""
    low, high = spec.delay_ms or (0.0, 0.0)
    # A follower that is promoted delays its links as the first leader did.
    shared = {
        "MIN_DELAY_MS": f"{low:g}",
        "MAX_DELAY_MS": f"{high:g}",
        "DELAY_MODEL": spec.delay_model or "independent",
    }
    if context.delay_seed is not None:
        shared["DELAY_SEED"] = str(context.delay_seed)
    if context.may_fail:
        shared |= SHORT_TIMEOUTS
    shared |= {**context.node_variables, "HOST": HOST, "START_ID": start_id}
    nodes = [{"ROLE": "leader", "NODE_ID": "leader"}]
    nodes += [{"ROLE": "follower", "NODE_ID": f"follower{i}"} for i in range(1, len(ports))]
    follower_urls = [f"http://{HOST}:{port}" for port in ports[1:]]
    nodes[0]["FOLLOWER_URLS"] = ",".join(follower_urls)
    if spec.custom_links:
        shared["LINK_DELAYS"] = json.dumps(by_url(follower_urls, spec.custom_links))
    if context.initial_quorum is not None:
        nodes[0] |= quorum_variables(context.initial_quorum)
    if context.data_dir is not None:
        for node in nodes:
            node["DATA_DIR"] = str(context.data_dir.absolute() / node["NODE_ID"])
    return [node | shared | {"PORT": str(port)} for node, port in zip(nodes, ports, strict=True)]


class _ThreadServers(threading.local):
    """Each thread has its own servers, because a child exits with the thread that started it."""

    def __init__(self) -> None:
        self.by_python_path: dict[str | None, ForkServer] = {}


_servers = _ThreadServers()


def fork_server_for(environment: Mapping[str, str]) -> ForkServer:
    """Return the server for the copy of the store that this environment's PYTHONPATH selects."""
    return _servers.by_python_path.setdefault(
        environment.get("PYTHONPATH"), ForkServer(PRELOAD, environment)
    )
