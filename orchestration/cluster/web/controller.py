"""Polls a cluster for the live page, and carries out the page's clicks.

What the page offers follows from the cluster's capabilities.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import replace

from orchestration.analysis.links import Link, leaders_zone, range_of, same_links
from orchestration.cluster.web import parity
from orchestration.cluster.web.view import Card, Failover, View
from orchestration.cluster.web.waits import RecentWaits
from orchestration.cluster.web.wording import failover_refusal, promotion_refusal
from orchestration.config.links import as_option
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.derived_status import status_of
from orchestration.engines.base.faults.node_actions import (
    REPAIRS,
    apply_action,
    kill_left_behind,
    left_behind,
)
from orchestration.engines.base.local import TooFewError
from orchestration.engines.interface.capabilities import (
    ForceRequiredError,
    InjectsFaults,
    Promotes,
    PromotesByName,
    RanksFollowers,
    SetsLinks,
    SetsQuorum,
)
from orchestration.engines.interface.engine import OWN_RULE, Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import ClusterStatus, NodeState, NodeStatus, Promotion
from orchestration.errors import ClusterError
from orchestration.load.contract.live import Click
from orchestration.report.document import Judgement
from orchestration.system.polling import wait_until
from orchestration.system.terminal import print_note

DELAYS_MS = ((0, 0), (1, 3), (0, 100), (80, 100))
RECOVERY_TIMEOUT_S = 10.0
# Each action that replaces the leader, and the action that overrides its refusal.
FORCED_ACTIONS = {"lead": "force", "replace": "override"}


class Controller:
    """Connects the page to a cluster of any engine. `poll` and `act` may run in two threads.

    Args:
        links: one for each follower; they supply the zones.
        may_inject: whether the page may inject faults into nodes that run on this machine.
    """

    def __init__(
        self, cluster: Cluster, engine: Engine, links: Sequence[Link], *, may_inject: bool = True
    ) -> None:
        self._cluster, self._engine = cluster, engine
        leader_zone, _ = leaders_zone(links)
        self._zones = [leader_zone, *(link.zone for link in links)]
        has_processes = any(node.process for node in cluster.nodes)
        can_recover = isinstance(cluster, InjectsFaults) and bool(engine.promotes)
        self._may_inject = may_inject and has_processes and can_recover
        self._lock = threading.Lock()  # polls and clicks share the cluster's connections
        self._status = status_of(cluster)
        offered = [*(same_links(1, delay_ms) for delay_ms in DELAYS_MS), self._status.links]
        self._delay_choices = {as_option(choice): choice for choice in offered if choice}
        self._only_quorums = cluster.only_quorums() if isinstance(cluster, AttachedCluster) else ()
        self._waits = RecentWaits()
        self._refused: Click | None = None
        # An existing cluster knows nothing of the k that its clients send.
        self._forgets_k = isinstance(cluster, AttachedCluster) and engine.quorum_is_of == "client"
        self._clients_k: int | None = None
        self._faulted: set[str] = set()
        self._missed_failover: set[str] = set()
        self._view = View()

    @property
    def promotes_by_name(self) -> bool:
        return isinstance(self._cluster, PromotesByName)

    # --- polling --------------------------------------------------------------------------------

    def poll(self) -> View:
        """Poll the cluster, or return the last result while a click is being carried out."""
        if self._lock.acquire(blocking=False):
            try:
                self._view = self._poll()
            except ClusterError:  # such as after `quorumeter down`
                cards = [Card(card.name, NodeState.UNREACHABLE) for card in self._view.cards]
                self._view = replace(
                    self._view, cards=cards, leader_url="", load_url="", waits=[], catch_up_ms={}
                )
            finally:
                self._lock.release()
        return self._view

    def _poll(self) -> View:
        cluster = self._cluster
        status = self._refresh()
        view = View(
            cards=[self._card(node) for node in status.nodes],
            leader_url=status.leader_url,
            load_url=status.leader_url,
            k=status.quorum.k if self._clients_k is None else self._clients_k,
            quorum_setting=status.quorum_setting,
            delays=as_option(status.links),
            delay_model=status.delay_model,
            longest_delay_ms=range_of(status.links)[1] if status.links else None,
            epoch=status.epoch,
            committed=status.committed,
        )
        for card, zone in zip(view.cards, self._zones, strict=False):
            card.zone = zone
        if isinstance(cluster, AttachedCluster) and status.leader_url:
            view.load_url = cluster.load_url
        is_variable = self._engine.axis == "k" and not status.quorum.is_fixed
        if isinstance(cluster, SetsQuorum) and is_variable:
            quorums = self._only_quorums or self._engine.quorums(status.quorum.followers)
            view.choices["k"] = [str(k) for k in quorums]
        if isinstance(cluster, SetsLinks) and self._may_inject:
            view.choices["delays"] = [*self._delay_choices]
        if isinstance(cluster, RanksFollowers) and status.leader_url:
            with suppress(ClusterError):  # the leader has just stepped down
                urls = [node.url for node in status.nodes]
                self._waits.add_to(view, urls, cluster.acknowledgments())
        return view

    def _refresh(self) -> ClusterStatus:
        self._status = status_of(self._cluster, self._status)
        return self._status

    def _card(self, node: NodeStatus) -> Card:
        actions = [*self._faults_for(node), *self._promotions_for(node)] if self._may_inject else []
        return Card(
            node.name, node.state, node.is_leader, lag=node.lag, link=node.link, actions=actions
        )

    def _faults_for(self, node: NodeStatus) -> list[str]:
        if node.state == NodeState.KILLED and not self._status.can_start_nodes:
            return []
        if node.state in REPAIRS:
            return [REPAIRS[node.state]]
        faults = ["freeze", "kill"]
        if self._engine.delays_own_links or self._status.links:
            faults.append("isolate")
        return faults

    def _promotions_for(self, node: NodeStatus) -> list[str]:
        """Offer to promote a follower, or else to replace a leader that is down."""
        if self.promotes_by_name:
            action = "lead"
            is_offered = not node.is_leader and node.state not in REPAIRS
        else:
            is_manual = (
                isinstance(self._cluster, Promotes) and OWN_RULE not in self._engine.promotes
            )
            is_down = node.state in REPAIRS and node.url == self._cluster.leader_url
            action = "replace"
            is_offered = is_manual and is_down
        if not is_offered:
            return []
        if self._refused == Click(action, node.name):
            return [action, FORCED_ACTIONS[action]]
        return [action]

    # --- clicks ---------------------------------------------------------------------------------

    def act(self, click: Click) -> Failover | None:
        """Carry out a click that the last `View` offered."""
        cluster, action = self._cluster, click.action
        with self._lock:
            self._refused = None
            if action in {"lead", "force"}:
                return self._promote(click.value, force=action == "force")
            if action in {"replace", "override"}:
                return self._replace_leader(click.value, force=action == "override")
            if action == "k":
                assert isinstance(cluster, SetsQuorum)  # noqa: S101 - it was offered
                cluster.set_quorum(int(click.value))
                if self._forgets_k:
                    self._clients_k = int(click.value)
            elif action == "delays":
                assert isinstance(cluster, SetsLinks)  # noqa: S101 - it was offered
                cluster.set_links(self._delay_choices[click.value])
            else:
                self._faulted.add(click.value)
                self._apply(action, click.value)
        return None

    def compare(self, check: Callable[[], Parity]) -> Judgement:
        """Run a replica check if the leader is up, and return its line. The load must be off."""
        view = self.poll()
        if obstacle := parity.why_unchecked(view, self._engine):
            return obstacle
        with self._lock:
            names = {node.url: node.name for node in self._status.nodes}
            return parity.describe(check(), view, self._engine, names)

    def _apply(self, action: str, name: str) -> None:
        apply_action(action, self._cluster, name)
        if action == "start":
            self._missed_failover.discard(name)
        is_stale = action in REPAIRS.values() and name in self._missed_failover
        if is_stale and self._refresh().can_start_nodes:
            # It is the old leader or still follows that, so it needs a new copy of the data.
            self._apply("kill", name)
            self._apply("start", name)

    def _promote(self, name: str, *, force: bool) -> Failover:
        assert isinstance(self._cluster, PromotesByName)  # noqa: S101 - it was offered
        try:
            return self._failover(self._cluster.promote_node(name, force=force))
        except ForceRequiredError as refusal:
            self._refused = Click("lead", name)
            raise ClusterError(promotion_refusal(name, str(refusal))) from refusal

    def _replace_leader(self, name: str, *, force: bool) -> Failover:
        engine = self._engine
        frozen = {node.name for node in self._status.nodes if node.state == NodeState.FROZEN}
        try:
            promotion = self._promote_by(engine.forced_rule if force else engine.default_rule)
        except TooFewError as refusal:
            self._refused = Click("replace", name) if refusal.answering else None
            raise ClusterError(failover_refusal(refusal.answering, engine)) from refusal
        self._missed_failover |= {name, *frozen}
        return self._failover(promotion)

    def _promote_by(self, rule: str) -> Promotion:
        assert isinstance(self._cluster, Promotes)  # noqa: S101 - the callers have checked
        status = self._refresh()
        self._faulted.update(left_behind(status))
        kill_left_behind(self._cluster, status)
        return self._cluster.promote(rule)

    def _failover(self, promotion: Promotion) -> Failover:
        (name,) = (node.name for node in self._status.nodes if node.url == promotion.leader_url)
        is_lowered = promotion.k is not None and promotion.k < self._status.quorum.k
        return Failover(
            leader=name,
            is_forced=promotion.is_forced,
            epoch=promotion.epoch,
            kept=promotion.kept,
            lowered_k=promotion.k if is_lowered else None,
        )

    # --- leaving a background cluster -----------------------------------------------------------

    def undo_faults(self) -> None:
        """Bring back the nodes into which the page injected faults."""
        if not self._faulted:
            return
        try:
            with self._lock:
                # A frozen node can also be partitioned, and a killed one can need a leader.
                for state in (NodeState.FROZEN, NodeState.PARTITIONED, NodeState.KILLED):
                    self._repair(state)
                wait_until(
                    lambda: bool(self._refresh().leader_url),
                    "the cluster has no leader",
                    RECOVERY_TIMEOUT_S,
                )
        except ClusterError as problem:
            print_note(
                f"Could not restore the background cluster. {problem} Run `quorumeter status` to "
                "check its nodes."
            )

    def _repair(self, state: NodeState) -> None:
        cluster, names = self._cluster, self._faulted_in(state)
        needs_leader = state == NodeState.KILLED and names and not self._status.can_start_nodes
        if needs_leader and isinstance(cluster, Promotes):
            promotion = self._promote_by(self._engine.default_rule)
            names = self._faulted_in(state)  # the promotion may have killed more
            print_note(
                f"The {self._engine.leader_noun} was down, so {cluster.leader_url} was promoted."
            )
            if promotion.is_forced or self._engine.quorum_is_of == "client":
                print_note("Acknowledged writes may have been lost.")
        for name in names:
            self._apply(REPAIRS[state], name)

    def _faulted_in(self, state: NodeState) -> list[str]:
        nodes = self._refresh().nodes
        return [node.name for node in nodes if node.state == state and node.name in self._faulted]
