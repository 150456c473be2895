"""Injects faults into one cluster under load, fails over, and checks for lost writes."""

from __future__ import annotations

import secrets
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Self

import numpy as np
from msgspec.structs import asdict, replace

from orchestration.analysis.stats import NS_PER_MS
from orchestration.commands.chaos.clients import Clients
from orchestration.commands.chaos.pilot import measure_cpu_share
from orchestration.commands.chaos.plan import CLIENTS
from orchestration.commands.chaos.results import (
    HISTORIES,
    SHOWN_AFTER_S,
    SHOWN_S,
    STEP_S,
    Contradiction,
    Part,
    Round,
)
from orchestration.engines import faults, journal
from orchestration.engines.context import ClusterContext
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.engines.polling import wait_until
from orchestration.errors import ClusterError
from orchestration.histories.files import read_history, write_history
from orchestration.histories.judgment import Model, judge, window
from orchestration.histories.operation import Kind, Operation, Outcome, Verdict
from orchestration.histories.sessions import SessionFindings, first_loss
from orchestration.load.contract.clients import ONCE, ClientsPlan
from orchestration.load.contract.plan import NS_PER_S
from orchestration.runner.clusters import password_of
from orchestration.system import processes
from orchestration.system.terminal import print_problem

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.commands.chaos.plan import ChaosPlan, PlannedFault
    from orchestration.engines.faults import Fault
    from orchestration.engines.protocol import FailoverCluster
    from orchestration.engines.status import Node
    from orchestration.histories.judgment import Judgment
    from orchestration.runs.folder import RunFolder
    from orchestration.system.interrupt import SignalGuard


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

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.push(_forget_stopped_nodes)
            spec = self._cluster_run.plan.cluster_to_open
            self._cluster = for_failovers(stack.enter_context(open_cluster(spec, self._context)))
            self._wait_until_healthy()
            self._cluster.set_quorum(self._cluster_run.k)
            self._clients = tuple(self._start_clients(group, stack) for group in "ab")
            self._stack = stack.pop_all()
        return self

    def set_rate(self, rate_per_s: float) -> None:
        """Replace the clients before the first fault; their operations so far do not count."""
        if rate_per_s == self._rate_per_s:
            return
        for clients in self._clients:
            clients.kill()
        # The new history must not read what the discarded one wrote.
        self._rate_per_s, self._tag = rate_per_s, f"{secrets.token_hex(4)}-"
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
        old, cluster = self._leader(), self._cluster
        others = [node for node in cluster.nodes if node.node_id != old.node_id]
        if planned.fault == faults.SILENT_FOLLOWER:
            self.rounds.append(self._silence(others[0]))
            return
        also_failing = [others[number] for number in planned.followers]
        self._partition([others[number] for number in planned.lagging])
        began_ns, aim_ms = self._begin_fault(planned.fault, old, also_failing)
        self._reconnect()
        if planned.fault not in faults.PARTITIONS:
            # An operator promotes after all that was sent has arrived.
            _sleep_until(began_ns, self._cluster_run.plan.delay_ms[1] / 1_000)
        self._record_promotion(is_forced=self._promote())
        new = self._leader()
        movers, stayers = self._clients
        movers.move(new)
        # The failed nodes stay down meanwhile: restoring them at once would hide blocked writes.
        is_blocked = not self._do_writes_resume(planned.fault)
        if planned.fault == "long-isolate":
            _sleep_until(began_ns, faults.LONG_ISOLATE_S)
        if planned.fault not in faults.DEADLY:
            # The stayers still write to the old leader; what it acknowledges now may be lost.
            faults.end(planned.fault, cluster, old)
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
        promoted_ns, current = time.perf_counter_ns(), self.rounds[-1]
        self.rounds[-1] = replace(
            current,
            led_ns=promoted_ns,
            whole_ns=promoted_ns,
            is_refused=current.is_refused or is_forced,
        )

    def _silence(self, follower: Node) -> Round:
        """Freeze a follower until writes resume without it, or turn out to be blocked."""
        self._silenced = follower
        round_ = self._new_round(faults.SILENT_FOLLOWER, follower)
        faults.begin(faults.SILENT_FOLLOWER, self._cluster, follower)
        # Acknowledgments that it sent before must not pass for resumed writes.
        time.sleep(self._cluster_run.plan.delay_ms[1] / 1_000 + LINGER_S)
        is_blocked = not self._do_writes_resume(faults.SILENT_FOLLOWER)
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
            faults.prepare(fault, self._cluster, leader),
            *(faults.prepare("crash", self._cluster, node) for node in followers),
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
            faults.end(faults.SILENT_FOLLOWER, self._cluster, self._silenced)
            self._silenced = None
        while self._lagging:
            self._cluster.isolate(self._lagging[-1].node_id, is_on=False)
            self._lagging.pop()

    def heal(self) -> None:
        """Repair the cluster after an interrupted `inject`, so that its writes can be checked."""
        self._reconnect()
        if self._current_fault is None:
            self._wait_until_healthy()
            return
        (fault, old), cluster = self._current_fault, self._cluster
        with suppress(ClusterError):  # the fault may have killed its process
            faults.end(fault, cluster, old)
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
            hint = f"check them with `quorumeter status --attach {self._cluster.leader_url}`"
        leader = self._cluster_run.plan.engine.leader_noun
        problem = f"some nodes are not replicating from the {leader} ({hint})"
        wait_until(self._cluster.is_whole, problem, HEALTHY_LIMIT_S)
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


# --------------------------------------------------------------------------------------------------
# Checks the history of one cluster: its faults, its reads, and its final contents.

# At k = 0 a write that was acknowledged up to 50 ms ago may have reached no follower yet.
REPLICATION_NS = 50_000_000


class Writes:
    """The writes of a history as arrays; ``acked_ns`` is when they were acknowledged, ascending."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        writes = [operation for operation in operations if operation.is_write]
        self.start_ns = np.array([operation.start_ns for operation in writes], np.int64)
        self.end_ns = np.array([operation.end_ns or 0 for operation in writes], np.int64)
        is_ok = np.array([operation.is_ok for operation in writes], np.bool_)
        order = np.argsort(self.end_ns[is_ok])
        self.acked_ns = self.end_ns[is_ok][order]
        self._once_ns = {
            operation.key: operation.end_ns or 0
            for operation in writes
            if operation.is_ok and _is_written_once(operation)
        }
        self._took_ms = (self.acked_ns - self.start_ns[is_ok][order]) / NS_PER_MS

    def measure(self, round_: Round, healthy_since_ns: int = 0) -> Round:
        """Fill in the round's downtime, and the writes in flight and just before the fault.

        The rate is measured since the previous fault ended, often less than a second earlier.
        """
        began_ns = round_.began_ns
        until_ns = began_ns if round_.fault in {"crash", "wipe"} else round_.led_ns
        since_ns = began_ns if round_.k else began_ns - REPLICATION_NS
        acked = self.acked_ns
        first, last = np.searchsorted(acked, (began_ns, round_.whole_ns))
        gaps_ns = np.diff(acked[max(first - 1, 0) : last + 1])
        calm = acked[np.searchsorted(acked, healthy_since_ns) : first]
        return replace(
            round_,
            writes_per_s=round((calm.size - 1) * NS_PER_S / int(began_ns - calm[0]), 1)
            if calm.size
            else None,
            lost_late=sum(self._once_ns.get(key, 0) > round_.led_ns for key in round_.lost),
            in_flight=int(((self.start_ns < until_ns) & (self.end_ns > since_ns)).sum()),
            recent=int(first - np.searchsorted(acked, began_ns - NS_PER_S)),
            outage_ms=float(gaps_ns.max(initial=0) / NS_PER_MS),
        )

    def timeline(self, rounds: Sequence[Round], fault: str) -> list[float | None]:
        """Return the mean acknowledged writes/s around one type of fault, per `STEP_S`."""
        return [
            round(sum(map(len, step)) / len(step) / STEP_S, 1) if step else None
            for step in self._steps(rounds, fault)
        ]

    def response_ms(self, rounds: Sequence[Round], fault: str) -> dict[str, list[float | None]]:
        """Percentiles of the response times of the writes in `timeline`."""
        steps = [[ms for times in step for ms in times] for step in self._steps(rounds, fault)]
        return {
            f"p{percent}": [
                round(float(np.percentile(step, percent)), 2) if step else None for step in steps
            ]
            for percent in (50, 95, 99)
        }

    def _steps(self, rounds: Sequence[Round], fault: str) -> list[list[list[float]]]:
        """For each step and each fault of a type, the latencies of the writes acknowledged then.

        A fault counts until the next one: if all are followed within 4 s, later steps are empty.
        """
        shown = [round_ for round_ in rounds if round_.fault == fault and not round_.is_interrupted]
        promotion_s = max(round_.led_ns - round_.began_ns for round_ in shown) / NS_PER_S
        until_s = max(SHOWN_S[1], promotion_s + SHOWN_AFTER_S)
        edges = np.round(np.arange(SHOWN_S[0], until_s, STEP_S) * NS_PER_S).astype(np.int64)
        last_ns = int(self.acked_ns[-1]) if self.acked_ns.size else 0
        ends_ns = [round_.began_ns for round_ in rounds[1:]] + [last_ns]
        return [
            [
                self._took_ms[slice(*self.acked_ns.searchsorted(round_.began_ns + step))].tolist()
                for round_, end_ns in zip(rounds, ends_ns, strict=True)
                if round_.fault == fault
                and not round_.is_interrupted
                and round_.began_ns + step[1] <= end_ns
            ]
            for step in map(np.array, pairwise(edges))
        ]


def judge_part(
    cluster_run: ClusterRun,
    rounds: Sequence[Round],
    histories: Sequence[str],
    state: FinalState | None,
) -> tuple[list[Round], Part]:
    """Check the history of one cluster, and merge it into one file.

    Args:
        histories: the files that its clients wrote; they are removed.
        state: after the last write; None if the clients were killed before they finished.
    """
    operations = [operation for path in histories for operation in read_history(Path(path))]
    operations.sort(key=lambda operation: operation.start_ns)
    final = [] if state is None else _final_reads(operations, state.contents)
    is_linearizable = is_linearizability_guaranteed(cluster_run.plan, cluster_run.k)
    judgment = judge(
        [*operations, *final], Model.LINEARIZABLE if is_linearizable else Model.SESSION
    )
    writes = Writes(operations)
    rounds = _with_final_losses(rounds, judgment.endings.lost)
    rounds = [*map(writes.measure, rounds, [0, *(round_.whole_ns for round_ in rounds)])]
    name = f"{HISTORIES}/{cluster_run.name}.jsonl.gz"
    write_history(cluster_run.run.path / name, [*operations, *final])
    for path in histories:
        Path(path).unlink()
    attributed = {key for round_ in rounds for key in round_.lost}
    findings = judgment.findings
    witness = judgment.contradiction
    verdict = Verdict.VIOLATED if witness else findings.verdict
    reason = witness.sentence if witness else ""
    if state is None:
        # Killed clients did not record all writes, so a correct read could look like a violation.
        verdict, reason, witness = Verdict.UNKNOWN, "the history is incomplete", None
    fault_types = dict.fromkeys(round_.fault for round_ in rounds if not round_.is_interrupted)
    part = Part(
        part=cluster_run.part,
        k=cluster_run.k,
        seed=cluster_run.plan.seed,
        history=name,
        operations=len(operations),
        acknowledged=sum(
            operation.is_ok and operation.is_write and _is_written_once(operation)
            for operation in operations
        ),
        lost_unseen=[
            str(operation.key)
            for operation in judgment.endings.lost
            if operation.key not in attributed
        ],
        model="linearizable" if is_linearizable else "session",
        verdict=verdict,
        reason=reason,
        witness=[asdict(operation) for operation in witness.operations] if witness else [],
        reads=findings.reads,
        stale=findings.stale if isinstance(findings, SessionFindings) else None,
        contradiction=_contradiction([*operations, *final], judgment)
        if state is not None
        else None,
        replicas=state.replicas if state is not None else "error",
        unknown=sum(
            operation.is_write and operation.outcome is Outcome.UNKNOWN for operation in operations
        ),
        timeline={fault: writes.timeline(rounds, fault) for fault in fault_types},
        response_ms={fault: writes.response_ms(rounds, fault) for fault in fault_types},
    )
    return rounds, part


def _with_final_losses(rounds: Sequence[Round], lost: Sequence[Operation]) -> Sequence[Round]:
    """Attribute to an interrupted fault the losses that only the final reads have found.

    A write that was acknowledged before the previous fault may have been lost by any later one,
    and so stays unattributed.
    """
    if not rounds or not rounds[-1].is_interrupted:
        return rounds
    *complete, interrupted = rounds
    attributed = {key for earlier in complete for key in earlier.lost}
    since_ns = complete[-1].began_ns if complete else 0
    keys = [str(op.key) for op in lost if op.key not in attributed and op.done_by_ns > since_ns]
    return [*complete, replace(interrupted, lost=keys)]


def _contradiction(operations: Sequence[Operation], judgment: Judgment) -> Contradiction | None:
    """Return the operations that show the first lost write, or else a contradiction of reads."""
    witness = first_loss(operations, judgment.endings) or judgment.contradiction
    if witness is None:
        return None
    return Contradiction(
        sentence=witness.sentence,
        witness=list(witness.operations),
        operations=window(operations, witness.operations),
    )


def _is_written_once(operation: Operation) -> bool:
    """Whether its key is written only once: then no later write hides a loss."""
    return str(operation.key).startswith(ONCE)


def _final_reads(operations: Sequence[Operation], contents: Mapping[str, str]) -> list[Operation]:
    """A read of each key that is written once, as if a client had made it at the end."""
    end_ns = (
        max((operation.end_ns or operation.start_ns for operation in operations), default=0) + 1
    )
    keys = dict.fromkeys(
        str(operation.key)
        for operation in operations
        if operation.is_write and _is_written_once(operation)
    )
    return [
        Operation(
            process="final",
            kind=Kind.READ,
            outcome=Outcome.OK,
            start_ns=end_ns,
            end_ns=end_ns,
            key=key,
            value=contents.get(key),
            is_final=True,
        )
        for key in keys
    ]
