"""Clusters whose nodes are processes on this machine."""

import math
import os
import re
import secrets
import shutil
import socket
import subprocess
from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import replace
from pathlib import Path
from typing import IO, ClassVar
from urllib.parse import urlsplit

from orchestration.engines.base.cluster import BaseCluster
from orchestration.engines.base.derived_status import observe
from orchestration.engines.base.links.delayed_links import DelayedLinks
from orchestration.engines.base.ownership import make_home, make_runnable, unprivileged
from orchestration.engines.base.programs import find_program, version_of
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.runbook import Policy
from orchestration.engines.interface.spec import NO_DELAY_MS, ClusterSpec, Local
from orchestration.engines.interface.status import (
    ClusterInfo,
    ClusterStatus,
    Node,
    NodeState,
    NodeStatus,
    Promotion,
    Quorum,
)
from orchestration.errors import ClusterError, PortTakenError, bad_value
from orchestration.system import processes, servers
from orchestration.system.forking import Process
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from orchestration.system.servers import Server, StopSignal
from orchestration.system.watchdog import Watchdog
from orchestration.text import count, plural

# Another program may take a free port before the server does. All servers are then restarted.
START_ATTEMPTS = 3
# Matched in a server's log, because its exit code does not show this. Windows words it differently.
PORT_TAKEN = re.compile(r"already in use|EADDRINUSE\)|Only one usage of each socket address")
START_TIMEOUT_S = 90.0
REAP_TIMEOUT_S = 1.0
# Windows takes 2 s to refuse a connection.
PORT_CHECK_TIMEOUT_S = 0.2
MISSED_FAILOVER = "it missed a failover; kill it and start it again"
# In place of the leader's port, this cuts a link: no server listens at port 0.
NOWHERE = 0
NO_RELAY = "Cannot isolate {}, because a network partition requires delayed links. Pass --delay."
# Longer than any engine takes to detect a leader failure and elect a new leader.
ELECTION_TIMEOUT_S = 60.0


class LocalCluster(BaseCluster):
    """A leader and its followers as processes; each engine has its own `launch` and `is_ready`.

    Attributes:
        home: the folder with the servers' data; `Path()` if they need no disk.
        account: the user that the servers run as; None means the user of this process.
    """

    refuses_root: ClassVar[bool] = False
    """Whether the server refuses to run as root, as PostgreSQL does: then it gets an `account`."""
    stop_signal: ClassVar[StopSignal] = "SIGTERM"
    unset: ClassVar[tuple[str, ...]] = ()
    """Prefixes of variables hidden from the servers, as they could point to a user's cluster."""
    rejoins_by_itself: ClassVar[bool] = False
    """Whether a node finds the current leader by itself, and can start while there is none."""

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)
        self._first_port = spec.location.port if isinstance(spec.location, Local) else None
        self.folder = context.log_dir or Path()
        self.secret = context.secret or secrets.token_hex(16) if engine.has_password else ""
        self.client_variables = engine.client_variables
        self.program = Path()
        self.home = Path()
        self.account = unprivileged() if self.refuses_root else None
        self._children: list[Process] = []
        self._commands: list[Sequence[str | Path]] = []
        self._nodes: list[Node] = []
        self._leader = 0
        self._is_leader_cut_off = False
        self._isolated: set[str] = set()
        # Nodes that missed a failover, and nodes that were restarted and may not follow yet.
        self._left_behind: set[str] = set()
        self._rejoining: set[str] = set()
        self._k = 0
        self._is_k_pinned = False
        # By each k that was lower than a later one: the leader's position after its last write.
        # It is infinite until the leader has reported it.
        self._weaker_until: dict[int, float] = {}
        self._preferred: str | None = None
        self._links: DelayedLinks | None = None
        self._relay_ms = 0.0
        self._watchdog: Watchdog | None = None

    # --- what an engine defines ------------------------------------------------------------------

    @abstractmethod
    def launch(self, ports: Sequence[int]) -> None:
        """Start all servers with `spawn`, the leader first."""

    @abstractmethod
    def is_ready(self) -> bool:
        """Whether all replicas follow the leader; a `ClusterError` means not yet."""

    def rejoin(self, index: int) -> None:
        """Restart a stopped server with `spawn`, as a follower of the current leader.

        The default keeps the server's data and options, which suffices if servers elect the leader.
        """
        self.spawn(self._commands[index], self._nodes[index].url, index=index)

    def name_of(self, index: int) -> str:
        return f"follower{index}" if index else "leader"

    def pid_file_of(self, index: int) -> Path | None:
        """See `Node.pid_file`."""
        del index
        return None

    def remove(self, folder: Path) -> None:
        """Remove the data of stopped servers."""
        shutil.rmtree(folder, ignore_errors=True)

    # --- helpers for these methods --------------------------------------------------------------

    def spawn(
        self, command: Sequence[str | Path], url: str, index: int | None = None, **variables: str
    ) -> None:
        """Start the next server, or restart the stopped server with this index.

        Its environment is that of this process, with the variables added.
        """
        index = len(self._nodes) if index is None else index
        name = self.name_of(index)
        words = [str(word) for word in command]
        log_start = self.log_size(name)
        with self.context.held():
            child = processes.spawn(
                words,
                self._environment(variables),
                self.log_of(name),
                self.context.cores,
                account=self.account,
                # The account may have no access to the log folder.
                folder=self.home.resolve() if self.account else None,
            )
            mark = processes.mark(child.pid)
            node = Node(
                name,
                url,
                mark,
                has_one_thread=self.engine.has_one_thread,
                pid_file=self.pid_file_of(index),
                log_path=self.log_of(name),
                log_start=log_start,
            )
            self._register_node(index, child, node)
            self._commands[index : index + 1] = [command]

    def _register_node(self, index: int, child: Process, node: Node) -> None:
        self._children[index : index + 1] = [child]
        self._nodes[index : index + 1] = [node]
        self._guard(self._server_of(node))

    def _guard(self, server: Server) -> None:
        """Have a server stopped if this process is killed."""
        self._watchdog = self._watchdog or Watchdog()
        self._watchdog.guard(server)

    def _server_of(self, node: Node) -> Server:
        assert node.process is not None  # noqa: S101 - see `spawn`
        return Server(node.process, self.stop_signal, node.pid_file)

    def run(self, *command: str | Path, stdin: IO[bytes] | None = None, **variables: str) -> None:
        """Run a tool such as ``initdb`` as the servers' user, and wait for it to exit.

        Raises:
            ClusterError: The tool failed; the message has its last lines.
        """
        account = self.account
        process = subprocess.run(  # noqa: S603 - programs of the engine
            [str(word) for word in command],
            stdin=stdin or subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            cwd=self.home,
            env=self._environment(variables),
            user=account.uid if account else None,
            group=account.gid if account else None,
        )
        if process.returncode:
            last = "\n".join(
                (process.stdout + process.stderr).splitlines()[-processes.TAIL_LINES :]
            )
            raise ClusterError(f"{Path(command[0]).name} failed:\n{last}")

    def _environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        # The servers' user may have no access to this process's TMPDIR.
        temporary = {"TMPDIR": str(self.home)} if self.account else {}
        inherited = {
            name: text for name, text in os.environ.items() if not name.startswith(self.unset)
        }
        return {**inherited, **temporary, **variables}

    def setting(self, name: str) -> str:
        """The value of one of `Engine.settings`."""
        return self.spec.settings.get(name) or next(iter(self.engine.settings[name]))

    def policy(self, k: int) -> Policy:
        """The policy from which the engine's runbook configures these servers."""
        followers = [
            self.name_of(index) for index in range(self.spec.followers + 1) if index != self._leader
        ]
        return Policy(
            engine=self.engine,
            k=k,
            followers=self.spec.followers,
            ack=self.spec.ack or self.engine.usual_ack,
            settings=self.spec.settings,
            names=tuple(followers),
        )

    def index_of(self, node_id: str) -> int:
        return [node.node_id for node in self._nodes].index(node_id)

    def link_to_leader(self, index: int, leader_port: int) -> int:
        """Link a server to the leader; return the port to connect to, the relay's if there is one.

        Server i uses link i - 1. Server 0, the initial leader, uses the current leader's link.
        """
        if self._links is None:
            return leader_port
        return self._links.port_for((index or self._leader) - 1, leader_port)

    def log_of(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def log_size(self, name: str) -> int:
        return self.log_of(name).stat().st_size if self.log_of(name).exists() else 0

    # --- the methods of `Cluster` ---------------------------------------------------------------

    @property
    def leader_url(self) -> str:
        """Empty before `start`, because ``isinstance`` with a protocol can read properties."""
        return self._nodes[self._leader].url if self._nodes else ""

    @property
    def follower_urls(self) -> Mapping[str, str]:
        # `choose` takes the first of several followers that have the same position.
        nodes = sorted(self._nodes, key=lambda node: node.node_id != self._preferred)
        return {node.url: node.url for node in nodes if node.url != self.leader_url}

    def prefer(self, node_id: str | None) -> None:
        self._preferred = node_id

    @property
    def nodes(self) -> Sequence[Node]:
        return tuple(self._nodes)

    def lead(self, url: str) -> None:
        former, self._leader = self._leader, [node.url for node in self._nodes].index(url)
        self._is_leader_cut_off = self._is_k_pinned = False
        if former != self._leader:
            self._weaker_until = {}
        if former != self._leader and not self.rejoins_by_itself:
            # A promotion links the followers that respond to the new leader, and no other node.
            self._left_behind |= {
                node.node_id
                for index, node in enumerate(self._nodes)
                if index == former or node.process_state
            }
            self._left_behind.discard(self._nodes[self._leader].node_id)
            self._isolated &= self._left_behind

    def start(self) -> None:
        """Start the servers; return once all followers are replicating.

        Raises:
            ClusterError: The engine is not installed, or a server exited or is unreachable.
        """
        self.folder.mkdir(parents=True, exist_ok=True)
        for attempt in range(1, START_ATTEMPTS + 1):
            try:
                self._start()
            except PortTakenError:
                self.stop()
                if self._first_port is not None or attempt == START_ATTEMPTS:
                    raise
            else:
                return

    def stop(self) -> None:
        """Stop all servers and remove their data, but keep the logs.

        Raises:
            ClusterError: Some servers are still running; the message has their process IDs.
        """
        nodes, self._nodes, self._leader = self._nodes, [], 0
        self._weaker_until = {}
        self._is_leader_cut_off = False
        self._isolated, self._left_behind, self._rejoining = set(), set(), set()
        left = servers.stop([self._server_of(node) for node in nodes])
        if self._watchdog is not None:
            self._watchdog.cancel()
            self._watchdog = None
        for child in self._children:
            with suppress(subprocess.TimeoutExpired):
                child.wait(REAP_TIMEOUT_S)  # it can be reaped once all its threads have exited
        self._children, self._commands = [], []
        if self._links is not None:
            self._links.stop()
            self._links = None
        if self.home != Path():
            self.remove(self.home)
            self.home = Path()
        if left:
            pids = ", ".join(str(mark.pid) for mark in left)
            raise ClusterError(
                f"Cannot stop {self.engine.display_name}. Stop these processes manually: {pids}."
            )

    def set_quorum(self, k: int) -> None:
        """Remember k for `quorum`; an engine whose leader has the setting changes it there, too."""
        if not 0 <= k <= (most := self.engine.quorums(self.spec.followers)[-1]):
            raise bad_value("k", k, f"a whole number from 0 to {most}")
        self._k = k

    @contextmanager
    def _changing_quorum(self, k: int) -> Iterator[None]:
        """After a failure either k may be in force, so a promotion can rely only on the smaller."""
        former_k = self._k
        LocalCluster.set_quorum(self, k)
        try:
            yield
        except ClusterError:
            self._k = min(former_k, k)
            raise
        self._note_weaker_writes(former_k, is_leader_up=True)

    def quorum(self) -> Quorum:
        return Quorum(self._k, self.spec.followers)

    def adopt_quorum(self) -> None:
        """Take over a k that a user has set on the leader. If it is unknown, the last k remains."""
        self.confirm_quorum()

    def confirm_quorum(self) -> bool:
        k: int | None
        former_k, is_leader_up = self._k, False
        try:
            self.refuse_if_frozen(self.leader_url)
            k = self._quorum_on_leader()
        except ClusterError:
            k = self._k if self._is_k_pinned else self._quorum_of_failed_leader()
        else:
            self._is_k_pinned, is_leader_up = False, True
        if k is not None:
            self._k = min(k, self.spec.followers)
        self._note_weaker_writes(former_k, is_leader_up=is_leader_up)
        return k is not None

    def _note_weaker_writes(self, former_k: int, *, is_leader_up: bool) -> None:
        """Record up to which position the leader has acknowledged writes with less than k."""
        lowest_k = min([former_k, *self._recent_quorums(is_leader_up=is_leader_up)])
        if lowest_k < self._k:
            self._weaker_until[lowest_k] = math.inf
        unplaced = [k for k, position in self._weaker_until.items() if position == math.inf]
        if unplaced and is_leader_up:
            with suppress(ClusterError):
                self._weaker_until |= dict.fromkeys(unplaced, self._end_of_weaker_writes())

    def weakest_quorum(self) -> int:
        if not self._weaker_until:
            return self._k
        received = self._received_positions()
        positions = [
            received.get(node.url, 0)
            for node in self._nodes
            if node.node_id not in self._left_behind
        ]
        lacking = [k for k, end in self._weaker_until.items() if end > max(positions)]
        return min([self._k, *lacking])

    def _recent_quorums(self, *, is_leader_up: bool) -> list[int]:
        """Return each k that the leader is known to have used since the last call."""
        del is_leader_up
        return []

    def _end_of_weaker_writes(self) -> float:
        """Return the leader's position; infinite if its commits still do not wait for k."""
        return 0

    def _received_positions(self) -> Mapping[str, int]:
        """Return how far each reachable follower has received the leader's log, by URL."""
        return {}

    def pin_quorum(self, *, is_on: bool) -> None:
        self._is_k_pinned = is_on

    def _quorum_of_failed_leader(self) -> int | None:
        """An engine whose leader has the setting reads it from its files, or returns None."""
        return self._k

    def _quorum_on_leader(self) -> int:
        """An engine whose leader has the setting reads it there."""
        return self._k

    def info(self) -> ClusterInfo:
        has_delays = self._links is not None
        return ClusterInfo(
            self.spec.ack,
            self.spec.delay_ms or NO_DELAY_MS,
            "fifo" if has_delays else "independent",
            f"{self.engine.name} {version_of(self.program)}",
            program=str(self.program),
            relay_ms=self._relay_ms if has_delays else None,
            links=self.spec.link_per_follower if self.spec.custom_links else (),
        )

    def restart(self, node_id: str) -> None:
        """Restart a server as a follower. A former leader that is running is stopped first."""
        index = self.index_of(node_id)
        servers.stop([self._server_of(self._nodes[index])])
        self._children[index].wait()
        self._isolated.discard(node_id)
        self._left_behind.discard(node_id)
        self._rejoining.add(node_id)
        self.rejoin(index)

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        """Cut a follower's link to the leader, or all links of the leader; clients still reach it.

        A link is restored once neither of its ends is isolated.
        """
        index = self.index_of(node_id)
        if self._links is None:
            raise ClusterError(NO_RELAY.format(node_id))
        if index == self._leader:
            self._is_leader_cut_off = is_on
        self._note_isolation(node_id, is_on=is_on)
        for other, node in enumerate(self._nodes):
            if other != self._leader and index in {other, self._leader}:
                is_cut = self._is_leader_cut_off or node.node_id in self._isolated
                port = NOWHERE if is_cut else urlsplit(self.leader_url).port or 0
                self.link_to_leader(other, port)

    def _note_isolation(self, node_id: str, *, is_on: bool) -> None:
        (self._isolated.add if is_on else self._isolated.discard)(node_id)

    def healthy_followers(self) -> int:
        """How many followers can reach the leader: neither end is killed, frozen or isolated.

        This queries no server, since a frozen one would block the caller until a timeout.
        """
        healthy = {
            node.url
            for node in self._nodes
            if node.node_id not in self._isolated and processes.is_active(node.server)
        }
        return len(healthy) - 1 if self.leader_url in healthy else 0

    def is_degraded(self) -> bool:
        return self.healthy_followers() < self.spec.followers

    def is_whole(self) -> bool:
        with suppress(ClusterError):
            return self.is_ready()
        return False

    def status(self) -> ClusterStatus:
        # Some engines connect a restarted server in `is_ready`.
        if self._rejoining and self.is_whole():
            self._rejoining.clear()
        status = observe(self, partitioned=self._isolated)
        responding = {node.name for node in status.nodes if node.position is not None}
        if self._rejoining & responding:
            self.is_whole()  # the server may have finished starting only after the call above
            self._rejoining -= responding
        is_leader_up = any(node.is_leader and node.state == NodeState.UP for node in status.nodes)
        return replace(
            status,
            quorum=self.quorum(),
            nodes=tuple(map(self._with_history, status.nodes)),
            can_start_nodes=self.rejoins_by_itself or is_leader_up,
            links=self.spec.link_per_follower if self._links else (),
            delay_model="fifo" if self._links else status.delay_model,
        )

    def _with_history(self, node: NodeStatus) -> NodeStatus:
        """Correct a running node's state by what this process has done to it."""
        if node.state == NodeState.PARTITIONED and node.name in self._left_behind:
            return replace(node, detail=MISSED_FAILOVER)
        if node.state not in {NodeState.UP, NodeState.UNREACHABLE}:
            return node
        if node.name in self._left_behind:
            return replace(node, state=NodeState.UNREACHABLE, lag=None, detail=MISSED_FAILOVER)
        if node.name in self._rejoining and node.position is None:
            return replace(node, state=NodeState.JOINING, detail="it is starting")
        return node

    def chunks(self) -> Sequence[int] | None:
        return self._links.chunks() if self._links else None

    # --- starting -------------------------------------------------------------------------------

    def _prepare_servers(self) -> None:
        """Find the server's program, create `home`, and start the relay."""
        self.program = find_program(self.engine.program)
        if self._first_port is not None:
            self._refuse_taken_ports()
        if self.context.data_dir is not None:
            self.home = make_home(self.context.data_dir / "servers", self.account)
            self.program = make_runnable(self.program, self.account, self.home)
        if self.spec.has_delays and self.spec.followers:
            with self.context.held():
                self._links = DelayedLinks(self.spec, self.context, self.log_of("relay"))
            self._relay_ms = self._links.own_ms()

    def _refuse_taken_ports(self) -> None:
        """A user's server there would answer in place of the node, and receive its setup."""
        for port in self._choose_ports():
            with suppress(OSError), socket.create_connection((HOST, port), PORT_CHECK_TIMEOUT_S):
                raise PortTakenError(
                    f"Another program is already listening at {HOST}:{port}. Stop it, or choose "
                    "another --port."
                )

    def _choose_ports(self) -> list[int]:
        if self._first_port is None:
            return free_ports(self.spec.followers + 1)
        return [self._first_port + index for index in range(self.spec.followers + 1)]

    def _start(self) -> None:
        self._prepare_servers()
        self.launch(self._choose_ports())
        problem = f"not all {plural(self.engine.follower_noun)} are replicating"
        try:
            wait_until(lambda: bool(self._exited()) or self.is_ready(), problem, START_TIMEOUT_S)
        except ClusterError as error:
            raise self._start_failure(self._nodes[0], str(error)) from error
        for node, code in self._exited():
            if PORT_TAKEN.search(node.last_lines):
                raise PortTakenError(
                    f"{node.node_id} cannot listen at {node.url}, because another program is "
                    "using the port. Stop that program, or choose another --port."
                )
            reason = f"The node {node.node_id} exited with code {code} during startup."
            raise self._start_failure(node, reason)
        self._verify_nodes()

    def _verify_nodes(self) -> None:
        """Raise `PortTakenError` if another program has answered in place of a node."""

    def _exited(self) -> list[tuple[Node, int]]:
        """Return the nodes whose process has exited, each with its exit code."""
        codes = zip(self._nodes, (child.poll() for child in self._children), strict=True)
        return [(node, code) for node, code in codes if code is not None]

    def _start_failure(self, node: Node, reason: str) -> ClusterError:
        return ClusterError(
            f"Cannot start {self.program.name or self.engine.display_name}. {reason}\n"
            f"Last lines of {node.log_path}:\n{node.last_lines}"
        )


class ElectingCluster(LocalCluster):
    """Members that elect their leader. Each advertises one address to all others: `address_of`."""

    rejoins_by_itself = True

    @abstractmethod
    def leads(self, url: str) -> bool:
        """Whether this member reports that it is the leader; a `ClusterError` means no."""

    def address_of(self, index: int | None, port: int) -> str:
        """Where other members reach this port of a member: at the relay, if there is one.

        With None it is the port of a service that all members call.
        """
        return f"{HOST}:{self._links.request('address', index, port)[0] if self._links else port}"

    def name_of(self, index: int) -> str:
        return f"member{index + 1}"

    def spawn(
        self, command: Sequence[str | Path], url: str, index: int | None = None, **variables: str
    ) -> None:
        index = len(self._nodes) if index is None else index
        super().spawn(command, url, index, **variables)
        if self._links is not None:
            path = self.pid_file_of(index)
            pid_file = str(path) if path else None
            self._links.request("member", index, self._children[index].pid, pid_file)

    def lead(self, url: str) -> None:
        super().lead(url)
        if self._links is not None:
            self._links.request("lead", self._leader)

    def find_leader(self) -> None:
        self._find_elected()

    def _find_elected(self) -> bool:
        # A partitioned leader may not know yet that the others have replaced it.
        nodes = sorted(self._nodes, key=lambda node: node.node_id in self._isolated)
        return self.has_leader(node.url for node in nodes if not node.process_state)

    def status(self) -> ClusterStatus:
        is_elected = self._find_elected()
        status = super().status()
        if is_elected:
            return status
        # During an election, the former leader may respond although it no longer leads.
        nodes = tuple(replace(node, is_leader=False) for node in status.nodes)
        return replace(status, leader_url="", nodes=nodes)

    def has_leader(self, urls: Iterable[str]) -> bool:
        """Whether one of these members is the leader. If so, it becomes `leader_url`."""
        for url in urls:
            with suppress(ClusterError):
                if self.leads(url):
                    self.lead(url)
                    return True
        return False

    def promote(self, rule: str) -> Promotion:
        """Wait until the members elect a leader: another member, or one whose server restarted."""
        check_rule(rule, self.engine.promotes)
        others = [
            node.url for node in self._nodes if node.url != self.leader_url or not node.server
        ]
        wait_until(
            lambda: self.has_leader(others),
            f"no new {self.engine.leader_noun} was elected",
            ELECTION_TIMEOUT_S,
        )
        return Promotion(self.leader_url)

    def restart(self, node_id: str) -> None:
        """Reconnect a member, and start it if it has exited. It finds the leader by itself."""
        if self._links is not None:
            self.isolate(node_id, is_on=False)
        if self._children[index := self.index_of(node_id)].poll() is not None:
            self._rejoining.add(node_id)
            self.rejoin(index)

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        if self._links is None:
            raise ClusterError(NO_RELAY.format(node_id))
        self._note_isolation(node_id, is_on=is_on)
        self._links.request("cut", self.index_of(node_id), is_on)


# --------------------------------------------------------------------------------------------------
# Which replica to promote, for engines that do not elect their leader.


class TooFewError(ClusterError):
    """Too few followers are reachable for a promotion.

    Attributes:
        answering: how many followers are reachable.
        finding: the reason as a clause, without the advice on the command line.
    """

    def __init__(
        self, answering: int, followers: int, rule: str, required: int, noun: str = "follower"
    ) -> None:
        self.answering = answering
        self.finding = (
            f"{answering} of {count(followers, noun)} {'is' if answering == 1 else 'are'} "
            f"reachable, but the promotion rule {rule} requires {required}"
        )
        super().__init__(
            f"Cannot promote a {noun}: {self.finding}. Restart the unreachable {plural(noun)}"
            + (", or choose another --rule." if answering else ".")
        )


def check_rule(rule: str, supported: Iterable[str]) -> None:
    if rule not in supported:
        raise ClusterError(f"This cluster does not support the promotion rule {rule}.")


def choose(rule: str, positions: Mapping[str, int], quorum: Quorum, noun: str = "follower") -> str:
    """The URL of the replica to promote.

    Args:
        rule: "first" selects the first replica in ``positions``, any other rule the most advanced.
            "quorum" also requires n - k + 1 reachable replicas. With k = 2 of 3, that is two, one
            of which has the last acknowledged write. Replicas receive writes in order, so the most
            advanced has them all. With k = 0, all n must be reachable.
        positions: the log position of each reachable replica, by URL.
        quorum: k and n.
        noun: what the engine calls a follower.

    Raises:
        TooFewError: Too few replicas are reachable.
    """
    required = min(quorum.followers - quorum.k + 1, quorum.followers) if rule == "quorum" else 1
    if len(positions) < (required := max(required, 1)):
        raise TooFewError(len(positions), quorum.followers, rule, required, noun)
    return next(iter(positions)) if rule == "first" else max(positions, key=positions.__getitem__)


def promoted(url: str, positions: Mapping[str, int], quorum: Quorum) -> Promotion:
    """The result of promoting one of the replicas that `choose` had to choose from."""
    return Promotion(url, is_forced=len(positions) <= quorum.followers - quorum.k)
