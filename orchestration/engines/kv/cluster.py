"""Clusters of the built-in store: what all kinds share, and the kind with local processes."""

import json
import os
import re
import secrets
import signal
import sys
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestration.analysis.links import range_of
from orchestration.engines.base.local import check_rule
from orchestration.engines.context import ClusterContext
from orchestration.engines.kv import FORCED, KV
from orchestration.engines.kv.client import LOOK_TIMEOUT_S, NodeClient, by_url, newest_leader
from orchestration.engines.kv.digests import check_parity
from orchestration.engines.kv.forking import CAN_FORK, fork_server_for
from orchestration.engines.kv.runbook import quorum_variables
from orchestration.engines.polling import wait_until
from orchestration.engines.protocol import Cluster
from orchestration.engines.replica_check import Parity
from orchestration.engines.spec import ClusterSpec, Local
from orchestration.engines.status import (
    ClusterInfo,
    FollowerPosition,
    Node,
    Positions,
    Promotion,
    Quorum,
    Written,
)
from orchestration.errors import ClusterError, PortTakenError
from orchestration.system import processes
from orchestration.system.forking import Process
from orchestration.system.network import HOST, free_ports

# --------------------------------------------------------------------------------------------------
# What all clusters of the built-in store share, wherever their nodes run.

# For a node that does not answer: less than any node holds.
NOTHING = (-1, -1, -1)
# A line of /metrics.
_ACKNOWLEDGED = re.compile(
    r'^quorumeter_writes_total\{outcome="acknowledged"\} (\S+)$', re.MULTILINE
)


class KvCluster(Cluster):
    """A leader and n followers of the store, wherever they run."""

    def __init__(self, control: NodeClient) -> None:
        self._control = control

    def set_quorum(self, k: int) -> None:
        self._control.set_quorum(self.leader_url, k)

    def quorum(self) -> Quorum:
        return Quorum(*self._control.quorum(self.leader_url))

    def waits(self) -> Counter[tuple[int, float]]:
        try:
            return self._control.acknowledgments(self.leader_url)[0]
        except ClusterError as problem:
            raise ClusterError(
                f"{problem} If the nodes run an older version, run the sweep without --quick."
            ) from problem

    def info(self) -> ClusterInfo:
        ack = self._control.ack(self.leader_url)
        delays = self._control.delays(self.leader_url)
        links = delays.of(self.follower_urls)
        delay_ms = range_of(links) if links else (delays.min_delay_ms, delays.max_delay_ms)
        return ClusterInfo(ack, delay_ms, delays.delay_model, links=links)

    def positions(self) -> Positions:
        """The position up to which each log has no hole."""
        found = self._control.positions(self.leader_url)
        return Positions(
            found.last_seq,
            tuple(
                FollowerPosition(
                    link.node_id or link.url, link.contiguous if link.is_connected else None
                )
                for link in found.links
            ),
        )

    def written(self) -> Written | None:
        """Writes that the leader answered with 200; None if it has no such metric."""
        start_id = self._control.health(self.leader_url).start_id
        found = _ACKNOWLEDGED.search(self._control.metrics(self.leader_url))
        return Written(start_id, int(float(found[1]))) if found else None

    def check(self) -> None:
        self._control.health(self.leader_url)

    def contents(self, url: str) -> Mapping[str, str]:
        return self._control.dump(url)

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare digests, so that equal replicas send no data."""
        try:
            _, longest_delay_ms = self.info().delay_ms or (0.0, 0.0)
        except ClusterError:
            longest_delay_ms = 0.0  # the comparison reports a leader that does not answer
        return check_parity(
            self._control,
            self.leader_url,
            self.follower_urls,
            longest_delay_ms=longest_delay_ms,
            say=say,
        )

    def lead(self, url: str) -> None:
        """Note the new leader's URL, for clusters that do not look it up."""

    def promote(self, rule: str) -> Promotion:
        """Promote the follower that holds most.

        By the rule "quorum" it takes entries that it lacks from the others, and refuses if too few
        answer. By "most-received", as in many manual failovers, it uses only its own entries.
        `FORCED` is "quorum" without that refusal, and so is each promotion with k=0: then only the
        old leader surely has all acknowledged writes.
        """
        check_rule(rule, {*KV.promotes, FORCED})
        urls = self.follower_urls
        held = {known: self._held_by(url) for known, url in urls.items()}
        most = max(held, key=lambda known: held[known], default="")
        if not most or held[most] == NOTHING:
            raise ClusterError(
                "No follower can be promoted, because no reachable follower has data."
            )
        chosen, by_itself = urls[most], [most] if rule == "most-received" else []
        is_forced = rule == FORCED or self._control.status(chosen).get("floor") == 0
        self._control.promote(
            chosen, write_quorum=None, force=is_forced or rule != "quorum", members=by_itself
        )
        self.lead(chosen)
        return Promotion(chosen, is_forced=is_forced)

    def _held_by(self, url: str) -> tuple[int, int, int]:
        """The epoch of a node's log, the position up to which it has no hole, and its newest."""
        try:
            status = self._control.status(url, timeout_s=LOOK_TIMEOUT_S)
            return status["base_epoch"], status["contiguous"], status["max_seq"]
        except (ClusterError, KeyError):
            return NOTHING

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        url = next(node.url for node in self.nodes if node.node_id == node_id)
        self._control.isolate(url, is_on=is_on)

    def is_whole(self) -> bool:
        """Whether all followers have a channel to the leader, and their acknowledgments count.

        A former leader that is started again leads again if the new one does not answer it in time.
        So if the leader does not answer, this looks for another one.
        """
        try:
            links = self._control.positions(self.leader_url).links
        except ClusterError:
            urls = [node.url for node in self.nodes]
            if found := newest_leader(self._control.healths(urls)):
                self.lead(found)
            return False
        return all(link.is_connected and not link.is_learner for link in links)


# --------------------------------------------------------------------------------------------------
# A leader and its followers as processes of this machine.

# The first start on a slow laptop takes half a minute. A node that ends is noticed before that.
START_TIMEOUT_S = 60.0
START_ATTEMPTS = 3
HEALTH_TIMEOUT_S = 1.0
# For failover tests: a write to a partitioned leader fails after 2 s, and the leader tries to
# reconnect to a follower at least every 0.2 s.
SHORT_TIMEOUTS = {"REQUEST_TIMEOUT": "2", "RECONNECT_MAX_S": "0.2"}
# A node that cannot listen logs the name of the errno, which is WSAEADDRINUSE on Windows. Released
# nodes log only the system's description of it.
PORT_TAKEN = re.compile(
    r"EADDRINUSE\)|Cannot listen on \S+: (Address already in use|Only one usage)"
)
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


@dataclass(frozen=True, slots=True)
class LocalNode(Node):
    """A node that runs as a process of this machine.

    Attributes:
        variables: its settings.
        log_start: the size of its log when it was started; earlier starts have written that part.
    """

    process: processes.ProcessMark
    variables: Mapping[str, str]
    log_path: Path
    log_start: int

    @property
    def last_lines(self) -> str:
        """The last lines that it has logged since this start."""
        return processes.tail(self.log_path, self.log_start)


class LocalCluster(KvCluster):
    """A leader and its followers as processes of this machine.

    ``note`` is called once all processes have started, before they are ready. With ``outlives``
    they keep running if this process is killed.
    """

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
        super().__init__(control)
        self._spec, self._context = spec, context
        self._port = spec.location.port if isinstance(spec.location, Local) else None
        self._log_dir = context.log_dir or Path()
        self._note = note
        self._outlives = outlives
        # Commands of the user know a node again by its environment; a forked one has none.
        self.is_forked = not outlives
        self.start_id = ""
        self._environment = dict(os.environ if environment is None else environment)
        self._children: list[tuple[Process, LocalNode]] = []
        self._leader = 0

    @property
    def nodes(self) -> tuple[LocalNode, ...]:
        return tuple(node for _, node in self._children)

    @property
    def leader_url(self) -> str:
        return self.nodes[self._leader].url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return {node.url: node.url for node in self.nodes if node.url != self.leader_url}

    def lead(self, url: str) -> None:
        self._leader = [node.url for node in self.nodes].index(url)

    def restart(self, node_id: str) -> None:
        """Start a killed node again; a running one finds the new leader by itself."""
        index = [node.node_id for node in self.nodes].index(node_id)
        child, node = self._children[index]
        if child.poll() is not None:
            start_id = {"START_ID": secrets.token_hex(8)}
            with self._context.held():
                self._children[index] = self._spawn({**node.variables, **start_id})

    def start(self) -> None:
        """Start all nodes; returns once the leader is ready.

        Raises:
            ClusterError: A node ended or did not answer; the message has its last log lines.
        """
        self._log_dir.mkdir(parents=True, exist_ok=True)
        for attempt in range(1, START_ATTEMPTS + 1):
            try:
                self._start_once()
            except PortTakenError:
                self.stop()
                if self._port is not None or attempt == START_ATTEMPTS:
                    raise
            else:
                return

    def stop(self) -> None:
        """Terminate all nodes, and kill those that do not end.

        Raises:
            ClusterError: Some processes still run; the message has their ids.
        """
        children, self._children, self._leader = self._children, [], 0
        left = processes.stop([node.process for _, node in children])
        for child, _ in children:
            child.poll()  # collects the exit status
        if left:
            pids = ", ".join(str(one.pid) for one in left)
            raise ClusterError(
                f"Some node processes did not exit (process IDs: {pids}). Stop them manually."
            )

    def _start_once(self) -> None:
        self.start_id = secrets.token_hex(8)
        ports = self._ports()
        for variables in node_environments(self._spec, self._context, ports, self.start_id):
            with self._context.held():
                self._children.append(self._spawn(variables))
        with self._context.held():
            self._note()
        for node in self.nodes:
            self._wait_for(node, self._control.health)
            health = self._control.health(node.url)
            if (health.node_id, health.start_id) != (node.node_id, self.start_id):
                raise PortTakenError(
                    f"Another program is already listening at {node.url}. Stop it, or choose "
                    "another --port."
                )
        self._wait_for(self.nodes[0], self._control.check_ready)

    def _ports(self) -> list[int]:
        count = self._spec.followers + 1
        if self._port is not None:
            return list(range(self._port, self._port + count))
        return free_ports(count)

    def _spawn(self, variables: Mapping[str, str]) -> tuple[Process, LocalNode]:
        node_id = variables["NODE_ID"]
        log_path = self._log_dir / f"{node_id}.log"
        log_start = log_path.stat().st_size if log_path.exists() else 0
        child = spawn_node(
            variables,
            self._environment,
            log_path,
            self._context.cores,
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
        return child, node

    def _wait_for(self, node: LocalNode, call: Callable[..., object]) -> None:
        """Repeat a call until the node answers; raise `ClusterError` if a node ends before that."""

        def is_over() -> bool:
            has_ended = any(child.poll() is not None for child, _ in self._children)
            return has_ended or bool(call(node.url, timeout_s=HEALTH_TIMEOUT_S))

        try:
            wait_until(is_over, f"{node.node_id} is not ready", START_TIMEOUT_S)
        except ClusterError as problem:
            lines = f"The last lines of {node.log_path}:\n{node.last_lines}"
            raise ClusterError(f"{problem} {lines}") from problem
        self._check_alive()

    def _check_alive(self) -> None:
        for child, node in self._children:
            code = child.poll()
            if code is None:
                continue
            lines = node.last_lines
            if PORT_TAKEN.search(lines):
                raise PortTakenError(
                    f"{node.node_id} cannot listen at {node.url}, because another program is "
                    "using the port. Stop that program, or choose another --port."
                )
            raise ClusterError(
                f"{node.node_id} exited with code {code} during startup. The last lines of "
                f"{node.log_path}:\n{lines}"
            )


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
