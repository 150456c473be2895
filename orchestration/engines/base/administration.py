"""The `Administration` of any cluster, built on its capabilities.

A failover uses the k that was in force when the leader stopped, even if a user or a run had changed
it. While the leader is down, that k comes from:

- Built-in store: the other nodes.
- PostgreSQL: the primary's log, which records each change of ``synchronous_standby_names``.
- MySQL and MariaDB: ``quorumeter node``, which reads k just before it kills or freezes the primary.
  After any other failure, k is unknown.

A write that was acknowledged before k was raised, or during a fallback to asynchronous replication,
keeps its lower k until a reachable follower has received it (`LocalCluster.weakest_quorum`).

Where each client chooses k, it is never known. The k of Quorumeter's clients is the last known k.

If k is unknown, the last known k decides whether ``--force`` is needed, and the result says that
acknowledged writes may have been lost. That does not change the exit code. The command exits with
code 2 if fewer than k followers are left, or if the old leader of a switchover cannot be restarted.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import replace
from functools import partial
from typing import Any

from orchestration.engines.base import failover_wording as wording
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.derived_status import status_of
from orchestration.engines.base.faults import injection
from orchestration.engines.base.faults.node_actions import kill_left_behind, left_behind
from orchestration.engines.base.local import MISSED_FAILOVER
from orchestration.engines.base.operations import change_keys
from orchestration.engines.interface.administration import (
    Administration,
    FailoverPlan,
    FailoverRequest,
    FailoverResult,
    LeaderMissing,
    LeaderPresent,
    NodeTable,
    NothingToDo,
    Proposal,
    Refusal,
    StatusReport,
)
from orchestration.engines.interface.capabilities import (
    ConfirmsQuorum,
    PrefersFollower,
    ShowsFallback,
    ShowsQuorum,
    TracksWeakerWrites,
    quorum_setting_of,
)
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.protocol import Cluster, FailoverCluster, for_failovers
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.engines.interface.spec import NO_DELAY_MS, ClusterSpec
from orchestration.engines.interface.status import ClusterStatus, Leftover, NodeState, NodeStatus
from orchestration.errors import ClusterError, UsageError, bad_value
from orchestration.system.polling import holds_within, wait_until
from orchestration.system.terminal import print_note
from orchestration.text import count, exact, ms, plural

TEST_KEY = "quorumeter-failover"
CATCH_UP_TIMEOUT_S = 10.0
# For `status`. MongoDB's members report their positions only every 2 s.
LAG_LIMIT_S = 5.0
REJOIN_TIMEOUT_S = 60.0
ELECTION_MARGIN_S = 10.0
# For the last messages of a killed leader to arrive, in addition to the longest link delay.
DRAIN_S = 0.2
_NOT_RESPONDING = frozenset({NodeState.KILLED, NodeState.FROZEN, NodeState.UNREACHABLE})


class ClusterAdministration(Administration):
    """Administers a cluster; ``locked`` keeps other commands from changing it during a failover."""

    def __init__(
        self,
        spec: ClusterSpec,
        cluster: Cluster,
        secret: str,
        locked: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self._spec, self._cluster, self._secret, self._locked = spec, cluster, secret, locked
        self._engine = find(spec.engine)
        self._leader_noun, self._follower_noun = (
            self._engine.leader_noun,
            self._engine.follower_noun,
        )

    # --- status and parity ----------------------------------------------------------------------

    def leftover(self) -> Leftover | None:
        return self._cluster.leftover() if isinstance(self._cluster, AttachedCluster) else None

    def _shortage(self) -> str:
        """Say so if an existing cluster has too few followers for its k."""
        if not isinstance(self._cluster, ShowsQuorum):
            return ""
        k, setting = self._cluster.configured_quorum(), quorum_setting_of(self._cluster)
        available = len(setting.names) if setting else self._cluster.quorum().followers
        if available >= k:
            return ""
        return (
            f"The cluster has k={k}, but {count(available, self._follower_noun)} that can "
            f"acknowledge a commit. Until more are connected, {self._engine.manual.too_few}."
        )

    def _fallback(self) -> str:
        return self._cluster.fallback() if isinstance(self._cluster, ShowsFallback) else ""

    def _absent_followers(self) -> Mapping[str, str]:
        if isinstance(self._cluster, AttachedCluster):
            return self._cluster.absent_followers()
        return {}

    def _excluded_replicas(self) -> list[str]:
        replicas = self._cluster.replicas() if isinstance(self._cluster, AttachedCluster) else None
        return [
            f"{name} does not count toward k, because {why_unfit}."
            for name, why_unfit in replicas or ()
            if why_unfit
        ]

    def _followers_without_position(self, status: ClusterStatus) -> list[str]:
        leader = _working_leader(status)
        if not self._spec.attached or leader is None or leader.position is None:
            return []
        return [
            f"The lag of {node.name} was not checked, because {self._why_no_position()}."
            for node in status.nodes
            if node.state == NodeState.UP and node.position is None
        ]

    def _why_no_position(self) -> str:
        return f"the {self._leader_noun} does not report its position. List its host in the address"

    def _status_with_lag(self) -> ClusterStatus:
        """Return the status, with a detail for each running follower that stays behind."""
        status = status_of(self._cluster)
        leader = _working_leader(status)
        if leader is None or leader.position is None or not _behind(status, leader.position):
            return status
        goal = leader.position
        timeout_s = LAG_LIMIT_S + max(self._spec.delay_ms or NO_DELAY_MS) / 1_000
        if holds_within(timeout_s, lambda: not _behind(status_of(self._cluster), goal)):
            return status
        status = status_of(self._cluster)
        late = _behind(status, goal)
        detail = f"it did not reach the {self._leader_noun}'s position within {exact(timeout_s)} s"
        nodes = (replace(node, detail=detail) if node in late else node for node in status.nodes)
        return replace(status, nodes=tuple(nodes))

    def report_status(self) -> StatusReport:
        if self._spec.attached:
            self._cluster.quorum()  # raises the reason, such as a wrong password
        problems = []
        status = self._status_with_lag()
        if isinstance(self._cluster, ShowsQuorum) and (shortage := self._shortage()):
            quorum = status.quorum._replace(k=self._cluster.configured_quorum())
            status, problems = replace(status, quorum=quorum), [shortage]
        if status.leader_url and (fallback := self._fallback()):
            problems.append(fallback)
        followers = count(status.quorum.followers, self._follower_noun)
        title = f"{self._engine.name}: write quorum k={status.quorum.k} of {followers}"
        if self._engine.quorum_is_of == "client" and not status.quorum.is_fixed:
            title = f"{self._engine.name}: {followers}; each client chooses its write quorum"
        elif isinstance(self._cluster, AttachedCluster) and self._cluster.hidden_quorum():
            title = f"{self._engine.name}: write quorum unknown; {followers} visible"
        problems += filter(None, map(_describe_problem, status.nodes))
        notes = []
        if status.leader_url:
            problems += [f"{name}: {why}." for name, why in self._absent_followers().items()]
            notes = [*self._excluded_replicas(), *self._followers_without_position(status)]
        else:
            problems.append(f"The cluster has no reachable {self._leader_noun}.")
        return StatusReport(
            nodes=replace(self._table(status), title=title),
            document=self._document(status),
            notes=notes,
            problems=problems,
        )

    def compare(self, say: Callable[[str], None]) -> Parity:
        if not self._spec.attached:
            status_of(self._cluster)  # finds a leader that the members have elected meanwhile
            self._cluster.check()
            return self._cluster.compare(say)
        followers = self._cluster.quorum().followers
        if isinstance(self._cluster, AttachedCluster):
            followers = self._cluster.connected_followers()
        if shortage := self._shortage():
            raise ClusterError(shortage)
        # Only the data of a run is ever read from an existing cluster, and there is none now.
        detail = "only log positions were compared"
        replicas = [
            replace(replica, detail=detail) if replica.status == "match" else replica
            for replica in self._cluster.compare(say).replicas
        ]
        # Some leaders report only how many are connected. `status` gives those the same names.
        unchecked = {
            f"follower{index + 1}": self._why_no_position()
            for index in range(len(replicas), followers)
        }
        unchecked |= self._absent_followers()
        replicas += [ReplicaParity(name, "error", detail=why) for name, why in unchecked.items()]
        if not replicas:
            raise ClusterError(
                f"Nothing was compared, because no {self._follower_noun} is connected to "
                f"{self._cluster.leader_url}."
            )
        return Parity.of(replicas)

    def _is_or_was_last_leader(self, node: NodeStatus) -> bool:
        """Whether a node is the leader, or was the last one before the leader failed."""
        return node.url == self._cluster.leader_url

    def _table(self, status: ClusterStatus) -> NodeTable:
        rows = [
            (
                node.name,
                self._leader_noun if self._is_or_was_last_leader(node) else self._follower_noun,
                node.url,
                node.state.value,
                *("" if number is None else str(number) for number in (node.position, node.lag)),
            )
            for node in status.nodes
        ]
        lag = f"lag ({plural(self._engine.lag_unit)})"
        return NodeTable(headings=("node", "role", "url", "state", "position", lag), rows=rows)

    def _document(self, status: ClusterStatus) -> dict[str, Any]:
        nodes = [
            {
                "node_id": node.name,
                "url": node.url or None,
                "role": "leader" if self._is_or_was_last_leader(node) else "follower",
                "state": node.state.value,
                "position": node.position,
                "lag": node.lag,
                "detail": node.detail,
            }
            for node in status.nodes
        ]
        return {
            "engine": self._engine.name,
            "leader_url": status.leader_url or None,
            "write_quorum": status.quorum.k,
            "followers": status.quorum.followers,
            "nodes": nodes,
        }

    # --- planning a failover --------------------------------------------------------------------

    def check_leader(self) -> LeaderPresent | LeaderMissing:
        if OWN_RULE in self._engine.promotes or not self._engine.promotes:
            raise UsageError(
                f"`quorumeter watch` does not apply to {self._engine.name}. "
                f"{self._engine.manual.next_leader}"
            )
        status, _ = self._status_and_doubt()
        if leader := _working_leader(status):
            return LeaderPresent(leader.name, f"Current {self._leader_noun}: {leader.name}.")
        propose = partial(self._propose, status, FailoverRequest(), None)
        return LeaderMissing(f"No {self._leader_noun} is available.", propose)

    def plan_failover(self, request: FailoverRequest) -> FailoverPlan:
        status, doubt = self._status_and_doubt()
        self._check_quorum(request.quorum, status)
        if OWN_RULE in self._engine.promotes and not status.leader_url and request.target is None:
            status = self._wait_for_election()
        leader = _working_leader(status)
        target = _named(request.target, status)
        explanation: list[str] = []
        if OWN_RULE in self._engine.promotes and self._engine.quorum_is_of == "client":
            explanation = [f"An election may lose data: {doubt}."]
        decision: NothingToDo | Refusal | Proposal
        if leader is not None and target in {None, leader}:
            decision = NothingToDo(
                f"Node {leader.name} is already the {self._leader_noun}, so there is nothing to "
                f"do. {self._how_to_replace(leader)}"
            )
        elif OWN_RULE in self._engine.promotes or not self._engine.promotes:
            advice = self._how_to_replace(leader) if leader else _HOW_TO_ELECT
            decision = Refusal(
                f"Quorumeter cannot promote a node of {self._engine.name}. "
                f"{self._engine.manual.next_leader} {advice}"
            )
        else:
            explanation = self._explain(status, request, doubt)
            decision = self._propose(status, request, target)
        candidate = target.name if target and isinstance(decision, Proposal) else ""
        reason = (decision.risk or doubt) if isinstance(decision, Proposal) else decision.reason
        return FailoverPlan(
            nodes=replace(self._table(status), candidate=candidate),
            decision=decision,
            explanation=explanation,
            document={
                **self._document(status),
                "candidate": candidate or None,
                "reason": reason,
            },
        )

    def _status_and_doubt(self) -> tuple[ClusterStatus, str]:
        """Return the status with the k in force, or with the last known k and a clause on that."""
        is_known = not isinstance(self._cluster, ConfirmsQuorum) or self._cluster.confirm_quorum()
        status = status_of(self._cluster)
        if self._engine.quorum_is_of == "client":
            return status, wording.quorum_of_clients(self._engine)
        k = status.quorum.k
        return status, "" if is_known or not k else wording.unknown_quorum(self._engine, k)

    def _wait_for_election(self) -> ClusterStatus:
        timeout_s = 2 * self._engine.election_s + ELECTION_MARGIN_S
        print_note(f"Waiting up to {timeout_s:.0f} s for a new {self._leader_noun} to be elected.")
        holds_within(timeout_s, lambda: bool(status_of(self._cluster).leader_url))
        return status_of(self._cluster)

    def _how_to_replace(self, leader: NodeStatus) -> str:
        if OWN_RULE in self._engine.promotes:
            return f"To cause an election, run `quorumeter node crash {leader.name}`."
        return f"To make another node the {self._leader_noun}, name it with --to."

    def _check_quorum(self, k: int | None, status: ClusterStatus) -> None:
        if k is None:
            return
        if self._engine.axis == "size" or status.quorum.is_fixed:
            raise UsageError("The write quorum of this cluster cannot be changed. Omit --k.")
        if k not in (possible := self._engine.quorums(status.quorum.followers)):
            raise bad_value("--k", k, f"a whole number from 0 to {possible[-1]}")

    def _reachable_followers(self, status: ClusterStatus) -> list[NodeStatus]:
        return [
            node
            for node in status.nodes
            if not self._is_or_was_last_leader(node)
            and node.state not in _NOT_RESPONDING
            and node.detail != MISSED_FAILOVER
        ]

    def _explain(self, status: ClusterStatus, request: FailoverRequest, doubt: str) -> list[str]:
        lines = [
            f"A safe failover requires a {self._follower_noun} that has every acknowledged write.",
            wording.reachable_followers(self._engine, *self._follower_counts(status)),
        ]
        if doubt:
            lines.append(f"This failover may lose data: {doubt}.")
        (old,) = filter(self._is_or_was_last_leader, status.nodes)
        if _working_leader(status):
            lines.append(f"{old.name} will be killed, and restarted as a {self._follower_noun}.")
        elif old.state != NodeState.KILLED:
            lines.append(f"{old.name} will be killed, so that it cannot accept writes again.")
        lines += [
            f"{name} will be killed, because it missed a failover." for name in left_behind(status)
        ]
        k = _next_quorum(status, request)
        return [*lines, wording.quorum_afterward(self._engine, status.quorum.followers, k)]

    def _propose(
        self, status: ClusterStatus, request: FailoverRequest, target: NodeStatus | None
    ) -> Refusal | Proposal:
        if obstacle := self._obstacle(status, target):
            return Refusal(obstacle)
        # Without a leader, the followers' positions are compared only during the promotion.
        name = target.name if target else f"the {self._follower_noun} with the most data"
        risk = self._risk_of_loss(status)
        if risk and not request.is_forced:
            return Refusal(
                f"Cannot fail over safely: {risk}. To accept the risk of data loss, run quorumeter "
                "failover with --force."
            )
        leader = _working_leader(status)
        proviso = (
            f", unless another {self._follower_noun} has more data" if target and not leader else ""
        )
        return Proposal(
            target=name,
            question=wording.question(
                self._engine, name + proviso, leader.name if leader else None
            ),
            risk=risk,
            execute=partial(
                self._fail_over, status, request, target, self._cluster.leader_url, risk
            ),
        )

    def _risk_of_loss(self, status: ClusterStatus) -> str:
        """Return why a promotion can lose acknowledged writes, as a clause; "" if it cannot."""
        reachable, followers, required = self._follower_counts(status)
        if risk := wording.risk_of_loss(self._engine, reachable, followers, required):
            return risk
        if not isinstance(self._cluster, TracksWeakerWrites):
            return ""
        weakest_k = self._cluster.weakest_quorum()
        if reachable < wording.followers_required(followers, weakest_k):
            return wording.weaker_writes(self._engine, weakest_k)
        return ""

    def _obstacle(self, status: ClusterStatus, target: NodeStatus | None) -> str:
        """Return why not even a forced promotion is possible, or "" if it is."""
        reachable = self._reachable_followers(status)
        if not reachable:
            return (
                f"Cannot fail over, because no {self._follower_noun} is reachable. Run "
                "`quorumeter status` to check the nodes."
            )
        if target is None:
            return ""
        if target not in reachable or target.state == NodeState.PARTITIONED:
            return (
                f"Cannot promote {target.name}, because it is {target.state}. Choose another node "
                "with --to."
            )
        if not isinstance(self._cluster, PrefersFollower):
            return f"The engine {self._engine.name} cannot promote a particular node. Omit --to."
        best = max(reachable, key=lambda node: node.position or 0)
        if not _working_leader(status) and (best.position or 0) > (target.position or 0):
            return (
                f"Cannot promote {target.name}, because {best.name} has more data and could not "
                f"follow it. Omit --to, or run `quorumeter node crash {best.name}` first."
            )
        return ""

    def _follower_counts(self, status: ClusterStatus) -> tuple[int, int, int]:
        """How many followers are reachable, exist, and are required for a safe failover."""
        k, followers, _ = status.quorum
        return (
            len(self._reachable_followers(status)),
            followers,
            wording.followers_required(followers, k),
        )

    # --- executing a failover -------------------------------------------------------------------

    def _fail_over(
        self,
        planned: ClusterStatus,
        request: FailoverRequest,
        target: NodeStatus | None,
        old_url: str,
        risk: str,
    ) -> FailoverResult:
        cluster = for_failovers(self._cluster)
        k = _next_quorum(planned, request)
        is_switchover = _working_leader(planned) is not None
        with self._locked():
            status, doubt = self._status_and_doubt()
            is_as_planned = (status.quorum, _summary(status)) == (planned.quorum, _summary(planned))
            has_new_risk = not risk and self._risk_of_loss(status)
            if cluster.leader_url != old_url or not is_as_planned or has_new_risk:
                raise ClusterError(
                    "The state of the nodes has changed since the failover was planned. Nothing "
                    "was changed. Run the command again."
                )
            if is_switchover and target is not None:
                self._wait_until_caught_up(target)
            remaining = len(self._reachable_followers(planned)) - (0 if is_switchover else 1)
            kill_left_behind(cluster, planned)
            began_s = time.perf_counter()
            old_name = self._kill_leader(cluster)
            if isinstance(cluster, PrefersFollower):
                cluster.prefer(target.name if target else None)
            promotion = cluster.promote(
                self._engine.forced_rule if risk else self._engine.default_rule
            )
            open_ms = 1_000 * (time.perf_counter() - began_s)
            if restart_problem := _restart(cluster, old_name) if is_switchover else "":
                remaining -= 1
            if quorum_problem := _set_quorum(cluster, k) if k != planned.quorum.k else "":
                k = planned.quorum.k
            # Some engines return from a promotion before the followers have reconnected.
            holds_within(
                REJOIN_TIMEOUT_S,
                lambda: len(self._reachable_followers(status_of(cluster))) >= min(k, remaining),
            )
            write_problem = quorum_problem or self._test_write(k)
        (leader,) = (node.node_id for node in cluster.nodes if node.url == promotion.leader_url)
        details = [f"The promotion took {ms(open_ms)}."]
        if target is not None and leader != target.name:
            details.append(f"It was promoted in place of {target.name}, which had less data.")
        if not write_problem:
            details.append("A test write was acknowledged.")
        if not is_switchover:
            details.append(f"Restart {old_name} with `quorumeter node start {old_name}`.")
        cause = risk or doubt
        data_loss = f"Acknowledged writes may have been lost: {cause}." if cause else ""
        return FailoverResult(
            leader=leader,
            headline=f"New {self._leader_noun}: {leader} (k={k}).",
            details=details,
            accepts_writes=not write_problem,
            write_problem=write_problem,
            data_loss=data_loss,
            restart_problem=restart_problem,
            document={
                "leader": leader,
                "leader_url": promotion.leader_url,
                "write_quorum": k,
                "may_have_lost": data_loss,
                "open_ms": round(open_ms, 1),
                "write_problem": write_problem,
                "restart_problem": restart_problem,
            },
        )

    def _wait_until_caught_up(self, target: NodeStatus) -> None:
        """Wait for the position that the leader has now; it may advance meanwhile."""
        goal = max(node.position or 0 for node in status_of(self._cluster).nodes)
        wait_until(
            lambda: any(
                node.name == target.name and (node.position or 0) >= goal
                for node in status_of(self._cluster).nodes
            ),
            f"{target.name} has not caught up with the {self._leader_noun}. Nothing was changed",
            CATCH_UP_TIMEOUT_S,
        )

    def _kill_leader(self, cluster: FailoverCluster) -> str:
        """Make sure that the leader cannot accept another write, and return its name."""
        (leader,) = (node for node in cluster.nodes if node.url == cluster.leader_url)
        with suppress(ClusterError):  # it is not running
            injection.begin("crash", cluster, leader)
            time.sleep(DRAIN_S + max(self._spec.delay_ms or NO_DELAY_MS) / 1_000)
        return leader.node_id

    def _test_write(self, k: int) -> str:
        """Write a key and delete it. Return what failed, or "" if nothing did."""
        available = len(self._reachable_followers(status_of(self._cluster)))
        if available < k:
            return (
                f"No test write was sent, because k={k} and the new {self._leader_noun} has only "
                f"{count(available, self._follower_noun)}. Until more are started, "
                f"{self._engine.manual.too_few}."
            )
        try:
            for value in ("test", None):
                url = self._cluster.leader_url
                change_keys(self._engine, url, self._secret, {TEST_KEY: value}, k=k)
        except ClusterError as error:
            return f"The test write failed, and may have left the key {TEST_KEY}. {error}"
        return ""


_HOW_TO_ELECT = "Make sure that enough nodes are running, and check with `quorumeter status`."


def _working_leader(status: ClusterStatus) -> NodeStatus | None:
    leaders = (node for node in status.nodes if node.is_leader and node.state == NodeState.UP)
    return next(leaders, None) if status.leader_url else None


def _set_quorum(cluster: FailoverCluster, k: int) -> str:
    """Return what failed, or "". An exception would hide the promotion, and its data loss."""
    try:
        cluster.set_quorum(k)
    except ClusterError as problem:
        return f"No test write was sent, because k could not be set to {k}: {problem}"
    return ""


def _restart(cluster: FailoverCluster, name: str) -> str:
    """Return what failed, or "". The promotion must be reported in any case."""
    try:
        cluster.restart(name)
    except ClusterError as error:
        return f"{name} could not be restarted. Try `quorumeter node start {name}`. {error}"
    # `status` shows a late node.
    holds_within(REJOIN_TIMEOUT_S, lambda: (name, NodeState.UP) in _summary(status_of(cluster)))
    return ""


def _named(name: str | None, status: ClusterStatus) -> NodeStatus | None:
    if name is None:
        return None
    for node in status.nodes:
        if name in {node.name, node.url}:
            return node
    names = ", ".join(node.name for node in status.nodes)
    raise UsageError(f"--to {name} does not match a node. Choose one of {names}.")


def _next_quorum(status: ClusterStatus, request: FailoverRequest) -> int:
    return status.quorum.k if request.quorum is None else request.quorum


def _summary(status: ClusterStatus) -> Sequence[tuple[str, NodeState]]:
    return sorted((node.name, node.state) for node in status.nodes)


def _behind(status: ClusterStatus, goal: int) -> list[NodeStatus]:
    """The running followers that have not reached a position."""
    return [
        node
        for node in status.nodes
        if node.state == NodeState.UP and node.lag is not None and (node.position or 0) < goal
    ]


def _describe_problem(node: NodeStatus) -> str:
    if node.state == NodeState.UP:
        return f"{node.name} is behind: {node.detail}." if node.detail else ""
    verb = "was" if node.state == NodeState.KILLED else "is"
    return (
        f"{node.name} {verb} {node.state}{f': {node.detail}' if node.detail else ''}".rstrip(".")
        + "."
    )
