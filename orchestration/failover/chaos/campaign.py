"""Injects faults into one cluster under load, fails over, and checks for lost writes."""

import secrets
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from copy import replace
from dataclasses import dataclass
from typing import Self

from orchestration import shell
from orchestration.engines.base.cleanup import journal
from orchestration.engines.base.cleanup.record import repeating
from orchestration.engines.base.faults import injection
from orchestration.engines.base.faults.injection import Fault
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.protocol import FailoverCluster
from orchestration.engines.interface.status import Node
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.errors import ClusterError
from orchestration.failover.chaos.clients import Clients
from orchestration.failover.chaos.pilot import measure_cpu_share
from orchestration.failover.chaos.plan import CLIENTS, ChaosPlan, PlannedFault
from orchestration.failover.chaos.results import HISTORIES, Round
from orchestration.load.contract.clients import ClientsPlan
from orchestration.load.contract.plan import NS_PER_S
from orchestration.runner.clusters import password_of
from orchestration.runs.folder import RunFolder
from orchestration.system import processes
from orchestration.system.interrupt import SignalGuard
from orchestration.system.polling import wait_until, with_retries
from orchestration.system.terminal import print_problem

PROMOTE_LIMIT_S = 30.0
HEALTHY_LIMIT_S = 60.0  # until all nodes follow the leader
POLL_S = 0.02
# How long lagging followers are partitioned before the leader fails.
LAG_S = 0.5
# How long half of the clients still write to the old leader once its fault has ended.
LINGER_S = 0.3
# With enough followers left, writes resume within PostgreSQL's wal_sender_timeout of 60 s.
RESUME_LIMIT_S = 75.0
# With too few, they count as blocked this long after the engine's own timeout, if it has one.
BLOCKED_AFTER_S = 2.0
# How many keys clients overwrite; each other key is written once.
KEYS = 8


@dataclass(frozen=True, slots=True)
class ClusterRun:
    """One cluster of a run: its number ``part``, its write quorum ``k``, and where it runs."""

    plan: ChaosPlan
    run: RunFolder
    part: int
    k: int
    guard: SignalGuard

    @property
    def name(self) -> str:
        return f"k{self.k}-{self.part}"


@dataclass(frozen=True, slots=True)
class FinalState:
    """The leader's contents after the last write, and whether its followers hold the same."""

    contents: Mapping[str, str]
    replicas: str
    version: str


class Campaign:
    """A context manager that runs one cluster and its clients.

    Attributes:
        rounds: a record of each fault so far. A leader's fault is recorded as interrupted until
            it is complete, because it can lose writes from the moment it is injected.
    """

    _cluster: FailoverCluster

    def __init__(self, cluster_run: ClusterRun) -> None:
        self._cluster_run = cluster_run
        self.rounds: list[Round] = []
        plan, engine = cluster_run.plan, cluster_run.plan.engine
        self._logs = cluster_run.run.node_logs / cluster_run.name
        self._logs.mkdir(parents=True)
        # Part of our keys on an existing cluster, which may hold those of an earlier run.
        self._tag = f"{secrets.token_hex(4)}-" if plan.cluster.attached else ""
        has_disk = plan.cluster.attached is None and engine.uses_disk(plan.cluster.ack)
        self._context = ClusterContext(
            log_dir=self._logs,
            data_dir=cluster_run.run.make_node_data() / cluster_run.name if has_disk else None,
            secret=password_of(plan.cluster),
            delay_seed=plan.seed + cluster_run.part,
            may_fail=True,
            key_tag=self._tag,
            held=cluster_run.guard.held,
            say=print_problem,
        )
        self._rate_per_s = plan.rate_per_s
        self._stack = ExitStack()
        self._current_fault: tuple[Fault, Node] | None = None
        self._lagging: list[Node] = []
        self._silenced: Node | None = None
        # The first group moves to a new leader at once, the second when the old one restarts.
        self._clients: tuple[Clients, ...] = ()
        self._unreachable: ClusterError | None = None

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.push(_forget_stopped_nodes)
            spec = self._cluster_run.plan.cluster_to_open
            self._cluster = for_failovers(stack.enter_context(open_cluster(spec, self._context)))
            if spec.attached:
                stack.enter_context(repeating(self._watch_leader, at_end=lambda: None))
            self._wait_until_healthy()
            self._cluster.set_quorum(self._cluster_run.k)
            self._clients = tuple(self._start_clients(group, stack) for group in "ab")
            self._stack = stack.pop_all()
        return self

    def _watch_leader(self) -> None:
        """End all waits if a user's leader goes silent. It responds even while it is isolated."""
        try:
            with_retries(self._cluster.check)
        except ClusterError as problem:
            self._unreachable = ClusterError(
                f"The run cannot continue because the leader is unreachable. {problem}"
            )
            for clients in self._clients:
                clients.abort(self._unreachable)

    def _check_reachable(self) -> None:
        if self._unreachable:
            raise self._unreachable

    def set_rate(self, rate_per_s: float) -> None:
        """Replace the clients before the first fault; their operations so far do not count."""
        if rate_per_s == self._rate_per_s:
            return
        for clients in self._clients:
            clients.kill()
        # The new history must not read what the discarded one wrote.
        self._rate_per_s = rate_per_s
        self._tag = f"{self._context.key_tag}{secrets.token_hex(4)}-"
        self._clients = tuple(self._start_clients(group, self._stack) for group in "ab")

    def cpu_share_at(self, rate_per_s: float) -> float:
        """Return the fraction of this machine's cores that the run uses at a rate."""
        self.set_rate(rate_per_s)
        self._clients[0].await_write(HEALTHY_LIMIT_S)
        nodes = self._cluster.nodes
        return measure_cpu_share([server.pid for node in nodes if (server := node.server)])

    def _start_clients(self, group: str, stack: ExitStack) -> Clients:
        with self._cluster_run.guard.held():
            clients = Clients(
                self._clients_plan(group), self._logs / f"clients-{group}.log", self._context.secret
            )
            stack.callback(clients.kill)
        clients.move(self._leader())
        return clients

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def histories(self) -> list[str]:
        return [str(clients.history) for clients in self._clients]

    def inject(self, planned: PlannedFault) -> None:
        """Make the leader fail, promote another node, and read the acknowledged writes again.

        Raises:
            ClusterError: No node could be promoted, or not all nodes follow it in the end.
        """
        time.sleep(planned.after_s)  # under load
        self._wait_until_healthy()  # nodes may have chosen another leader meanwhile
        old = self._leader()
        cluster = self._cluster
        others = [node for node in cluster.nodes if node.node_id != old.node_id]
        if planned.fault == injection.SILENT_FOLLOWER:
            self.rounds.append(self._silence(others[0]))
            return
        also_failing = [others[number] for number in planned.followers]
        self._partition([others[number] for number in planned.lagging])
        began_ns, aim_ms = self._begin_fault(planned.fault, old, also_failing)
        self._reconnect()
        if planned.fault not in injection.PARTITIONS:
            # An operator promotes after all that was sent has arrived.
            _sleep_until(began_ns, self._cluster_run.plan.delay_ms[1] / 1_000)
        self._record_promotion(is_forced=self._promote())
        new = self._leader()
        movers, stayers = self._clients
        movers.move(new)
        # The failed nodes stay down meanwhile: restoring them at once would hide blocked writes.
        is_blocked = not self._do_writes_resume(planned.fault)
        if planned.fault == "long-isolate":
            _sleep_until(began_ns, injection.LONG_ISOLATE_S)
        if planned.fault not in injection.DEADLY:
            # The stayers still write to the old leader; what it acknowledges now may be lost.
            injection.end(planned.fault, cluster, old)
            time.sleep(LINGER_S)
        with self._cluster_run.guard.held():
            for node in (old, *also_failing):
                cluster.restart(node.node_id)
            journal.record_nodes(self._cluster_run.plan.engine.name, cluster.nodes)
        stayers.move(new)
        self._wait_until_healthy()
        if self._leader() != new:
            self._move_all()
        self._current_fault = None
        measured = self._completed(self.rounds[-1], is_blocked=is_blocked)
        self.rounds[-1] = replace(measured, aim_ms=aim_ms)

    def _record_promotion(self, *, is_forced: bool) -> None:
        """Add the promotion to the record of the current fault."""
        promoted_ns = time.perf_counter_ns()
        current = self.rounds[-1]
        self.rounds[-1] = replace(
            current,
            led_ns=promoted_ns,
            whole_ns=promoted_ns,
            is_refused=current.is_refused or is_forced,
        )

    def _silence(self, follower: Node) -> Round:
        """Freeze a follower until writes resume without it, or turn out to be blocked."""
        self._silenced = follower
        round_ = self._new_round(injection.SILENT_FOLLOWER, follower)
        injection.begin(injection.SILENT_FOLLOWER, self._cluster, follower)
        # Acknowledgments that it sent before must not pass for resumed writes.
        time.sleep(self._cluster_run.plan.delay_ms[1] / 1_000 + LINGER_S)
        is_blocked = not self._do_writes_resume(injection.SILENT_FOLLOWER)
        round_.led_ns = time.perf_counter_ns()
        self._reconnect()
        self._wait_until_healthy()
        self._move_all()
        return self._completed(round_, is_blocked=is_blocked)

    def _do_writes_resume(self, fault: Fault) -> bool:
        plan = self._cluster_run.plan
        limit_s = RESUME_LIMIT_S
        if plan.followers_left(fault) < self._cluster_run.k:
            engine = plan.engine
            # At a low rate, the next write is not due at once.
            limit_s = BLOCKED_AFTER_S + CLIENTS / self._rate_per_s
            if engine.fallback_s is not None:
                limit_s += engine.fallback_s + engine.election_s
        return self._clients[0].await_write(limit_s) is not None

    def _new_round(self, fault: Fault, node: Node) -> Round:
        """Return the record of a fault that begins now."""
        began_ns = time.perf_counter_ns()
        return Round(
            k=self._cluster_run.k,
            part=self._cluster_run.part,
            fault=fault,
            node=node.node_id,
            began_ns=began_ns,
            led_ns=began_ns,
            whole_ns=began_ns,
            checked=0,
            lost=[],
            survived=0,
            vanished=0,
            is_blocked=False,
            is_interrupted=True,
        )

    def _completed(self, round_: Round, *, is_blocked: bool) -> Round:
        """Read the acknowledged writes again, and return the whole record of a fault."""
        checks = [clients.check_writes() for clients in self._clients]
        return replace(
            round_,
            whole_ns=time.perf_counter_ns(),
            checked=sum(check.read for check in checks),
            lost=[key for check in checks for key in check.lost],
            survived=sum(check.survived for check in checks),
            vanished=sum(check.vanished for check in checks),
            is_blocked=is_blocked,
            is_interrupted=False,
        )

    def _begin_fault(
        self, fault: Fault, leader: Node, followers: Sequence[Node]
    ) -> tuple[int, float | None]:
        """Inject a fault into the leader, and crash these followers with it.

        Returns:
            The time of the fault in ns and, with ``--after-ack``, the ms since the acknowledgment.
        """
        injections = [
            injection.prepare(fault, self._cluster, leader),
            *(injection.prepare("crash", self._cluster, node) for node in followers),
        ]
        aimed_ns = (
            self._clients[0].await_write(RESUME_LIMIT_S)
            if self._cluster_run.plan.is_aimed
            else None
        )
        self.rounds.append(self._new_round(fault, leader))
        began_ns = self.rounds[-1].began_ns
        self._current_fault = fault, leader
        for inject in injections:
            inject()
        return began_ns, None if aimed_ns is None else (began_ns - aimed_ns) / 1e6

    def _partition(self, nodes: Sequence[Node]) -> None:
        """Isolate these followers until `_reconnect`, so that they miss the latest writes."""
        for node in nodes:
            self._lagging.append(node)
            self._cluster.isolate(node.node_id, is_on=True)
        if nodes:
            time.sleep(LAG_S)

    def _reconnect(self) -> None:
        if self._silenced is not None:
            injection.end(injection.SILENT_FOLLOWER, self._cluster, self._silenced)
            self._silenced = None
        while self._lagging:
            self._cluster.isolate(self._lagging[-1].node_id, is_on=False)
            self._lagging.pop()

    def heal(self) -> None:
        """Repair the cluster after an interrupted `inject`, so that its writes can be checked."""
        self._check_reachable()
        self._reconnect()
        if self._current_fault is None:
            self._wait_until_healthy()
            return
        (fault, old), cluster = self._current_fault, self._cluster
        with suppress(ClusterError):  # the fault may have killed its process
            injection.end(fault, cluster, old)
        # A second promotion completes an interrupted one. Members that elect their leader
        # need none: they may keep the old one, now that its fault has ended.
        if self._leader().node_id == old.node_id and self._cluster_run.plan.rule != OWN_RULE:
            self._record_promotion(is_forced=self._promote())
        for node in cluster.nodes:
            if node.process is None or processes.find(node.process) is None or node == old:
                cluster.restart(node.node_id)
        self._wait_until_healthy()
        self._move_all()

    def _move_all(self) -> None:
        for clients in self._clients:
            clients.move(self._leader())

    def finish(self) -> FinalState:
        """End the load, resolve unknown writes, and read the contents of all nodes."""
        for clients in self._clients:
            clients.end()
        cluster = self._cluster
        return FinalState(
            cluster.contents(cluster.leader_url),
            cluster.compare().status,
            cluster.info().version,
        )

    def _promote(self) -> bool:
        """Promote another node; retry while that is refused, as an operator would.

        Returns:
            Whether it was forced, because no reachable node was guaranteed to have every write.
        """
        deadline_s = time.monotonic() + PROMOTE_LIMIT_S
        old, plan = self._cluster.leader_url, self._cluster_run.plan
        if plan.rule == OWN_RULE:  # only a wait, which Ctrl-C may end
            self._cluster.promote(OWN_RULE)
            return False
        rule, engine = plan.rule, plan.engine
        may_refuse = plan.most_taken > engine.failures_without_force(
            plan.cluster.followers, self._cluster_run.k
        )
        while True:
            try:
                # After an interrupt here, we would not know which node is the leader.
                with self._cluster_run.guard.held():
                    promotion = self._cluster.promote(rule)
            except ClusterError:
                self._check_reachable()
                if self._cluster.leader_url != old or time.monotonic() > deadline_s:
                    raise
                if may_refuse and rule == "quorum":
                    rule = engine.forced_rule
                time.sleep(POLL_S)
            else:
                return promotion.is_forced

    def _leader(self) -> Node:
        url = self._cluster.leader_url
        return next(node for node in self._cluster.nodes if node.url == url)

    def _wait_until_healthy(self) -> None:
        hint = f"their logs are in {self._logs}"
        if self._cluster_run.plan.cluster.attached:
            url = shell.quote(self._cluster.leader_url)
            hint = f"check them with `quorumeter status --attach {url}`"
        leader = self._cluster_run.plan.engine.leader_noun
        problem = f"some nodes are not replicating from the {leader} ({hint})"
        wait_until(
            lambda: bool(self._unreachable) or self._cluster.is_whole(), problem, HEALTHY_LIMIT_S
        )
        self._check_reachable()
        journal.record_nodes(self._cluster_run.plan.engine.name, self._cluster.nodes)

    def _clients_plan(self, group: str) -> ClientsPlan:
        cluster_run, plan, engine = (
            self._cluster_run,
            self._cluster_run.plan,
            self._cluster_run.plan.engine,
        )
        folder = cluster_run.run.path / HISTORIES
        folder.mkdir(exist_ok=True)
        return ClientsPlan(
            engine=engine.driver,
            write_quorum=cluster_run.k if engine.quorum_is_of == "client" else None,
            group=group,
            clients=CLIENTS // 2,
            rate_per_s=self._rate_per_s / 2,
            keys=KEYS,
            seed=plan.seed + cluster_run.part,
            is_linearizable=is_linearizability_guaranteed(plan, cluster_run.k),
            is_idempotent=engine.is_idempotent,
            history=str(folder / f"{cluster_run.name}-{group}.jsonl"),
            tag=self._tag,
        )


def _forget_stopped_nodes(_type: object, error: BaseException | None, _traceback: object) -> None:
    """Clear the journal, unless the cleanup failed and the next command has to finish it."""
    if not isinstance(error, ClusterError):
        journal.forget_nodes()


def _sleep_until(began_ns: int, after_s: float) -> None:
    time.sleep(max(0.0, after_s - (time.perf_counter_ns() - began_ns) / NS_PER_S))


def is_linearizability_guaranteed(plan: ChaosPlan, k: int) -> bool:
    """Whether reads have to be linearizable.

    They do not if a fault can take down every copy of a write. That includes k=0, where a leader
    keeps acknowledging writes even after another node was promoted.
    """
    return plan.engine.has_linearizable_reads and plan.keeps_writes(k)
