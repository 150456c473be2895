"""What all clusters of the built-in store share, wherever their nodes run."""

import re
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, ClassVar

from orchestration.analysis.links import Link
from orchestration.engines.base.cluster import BaseCluster
from orchestration.engines.base.local import check_rule
from orchestration.engines.interface.capabilities import ForceRequiredError
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import (
    Acknowledgments,
    ClusterInfo,
    ClusterStatus,
    FollowerPosition,
    NodeState,
    Positions,
    Promotion,
    Quorum,
    Snapshot,
    Written,
)
from orchestration.engines.kv import FORCED, KV
from orchestration.engines.kv.client import (
    CONTROL_TIMEOUT_S,
    LOOK_TIMEOUT_S,
    PROMOTE_TIMEOUT_S,
    Delays,
    NodeClient,
    ask_at_once,
    newest_leader,
)
from orchestration.engines.kv.digests import check_parity, without
from orchestration.engines.kv.links import LinkSettings
from orchestration.engines.kv.monitor import Monitor
from orchestration.engines.kv.refusals import Risk, UnsafePromotionError
from orchestration.errors import ClusterError

# For a node that does not answer: less than any node holds.
NOTHING = (-1, -1, -1)
# A line of /metrics.
_ACKNOWLEDGED = re.compile(
    r'^quorumeter_writes_total\{outcome="acknowledged"\} (\S+)$', re.MULTILINE
)


_RISKS = {
    Risk.ONLY_ON_LEADER: (
        "The leader is unreachable, and with k=0 it may have acknowledged writes that no follower "
        "received. Bring the leader back."
    ),
    Risk.TOO_FEW_FOLLOWERS: (
        "Too few followers are reachable to guarantee that one of them has every acknowledged "
        "write. Bring more nodes back."
    ),
    Risk.NO_MAJORITY: "A majority of the electors is required. Bring more nodes back.",
}


class KvCluster(BaseCluster):
    """Control calls for local and attached clusters of the built-in store."""

    promote_timeout_s: ClassVar[float] = PROMOTE_TIMEOUT_S

    def __init__(self, spec: ClusterSpec, context: ClusterContext, control: NodeClient) -> None:
        super().__init__(KV, spec, context)
        self._control = control
        self._link_settings = LinkSettings(spec.custom_links)
        self._monitor = Monitor(control, self._link_settings)

    def status(self) -> ClusterStatus:
        status = self._monitor.poll(self)
        if status.leader_url:
            self.lead(status.leader_url)
        return status

    def acknowledgments(self) -> Acknowledgments:
        waits, ranks = self._control.acknowledgments(self.leader_url)
        urls = self.follower_urls
        return Acknowledgments(
            waits, Counter({(urls.get(url, url), rank): ranks[url, rank] for url, rank in ranks})
        )

    def set_links(self, links: tuple[Link, ...]) -> None:
        self.status()  # finds the leader, and the original delays
        self._set_delays(self._link_settings.delays_for(links, self.leader_url))

    def _set_delays(self, delays: Delays) -> None:
        self._control.set_delays(self.leader_url, delays.range_ms, delays.links)

    def slow_disk(self, node_id: str, delay_ms: float) -> None:
        self._control.slow_disk(self._url_of(node_id), delay_ms)

    def _url_of(self, node_id: str) -> str:
        return next(node.url for node in self.nodes if node.node_id == node_id)

    def set_quorum(self, k: int) -> None:
        self._control.set_quorum(self.leader_url, k)

    def quorum(self) -> Quorum:
        return Quorum(*self._control.quorum(self.leader_url))

    def waits(self) -> Counter[tuple[int, float]]:
        return self._control.acknowledgments(self.leader_url)[0]

    def info(self) -> ClusterInfo:
        ack = self._control.ack(self.leader_url)
        delays = self._control.delays(self.leader_url)
        links = delays.of(self.follower_urls)
        delay_ms = delays.range_over(self.follower_urls)
        return ClusterInfo(ack, delay_ms, delays.delay_model, links=links)

    def positions(self) -> Positions:
        """The position up to which each log has no hole."""
        positions = self._control.positions(self.leader_url)
        return Positions(
            positions.last_seq,
            tuple(
                FollowerPosition(
                    link.node_id or link.url, link.contiguous if link.is_connected else None
                )
                for link in positions.links
            ),
        )

    def written(self) -> Written | None:
        """Writes that the leader answered with 200; None if it has no such metric."""
        start_id = self._control.health(self.leader_url).start_id
        metric = _ACKNOWLEDGED.search(self._control.metrics(self.leader_url))
        return Written(start_id, int(float(metric[1]))) if metric else None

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
            own_keys=self._own_keys,
            say=say,
        )

    @property
    def _own_keys(self) -> tuple[str, ...]:
        """The keys that the tool itself keeps in the store, which no comparison counts."""
        return ()

    def read_all_nodes(self) -> Snapshot:
        urls, read_at_ns = self.follower_urls, []

        def note_read(dump: Mapping[str, str]) -> dict[str, str]:
            read_at_ns.append(time.perf_counter_ns())
            return without(self._own_keys, dump)

        dumps = ask_at_once(
            [*urls.values(), self.leader_url],
            lambda url: note_read(self._control.dump(url, timeout_s=CONTROL_TIMEOUT_S)),
        )
        leader = dumps.pop(self.leader_url)
        if isinstance(leader, ClusterError):
            raise leader
        followers = {url: dump for url, dump in dumps.items() if isinstance(dump, dict)}
        if not followers:  # in containers, they may be reachable only from the leader
            relayed = self._control.relayed_dumps(self.leader_url)
            followers = {urls.get(url, url): note_read(dump) for url, dump in relayed.items()}
        return Snapshot(leader, followers, max(read_at_ns))

    if TYPE_CHECKING:  # the other base class of each subclass defines it

        def lead(self, url: str) -> None: ...

    def promote_node(self, node_id: str, *, force: bool) -> Promotion:
        status = self.status()
        url = status.node(node_id).url
        # A promotion would wait several seconds for frozen and partitioned nodes.
        silent = NodeState.FROZEN, NodeState.PARTITIONED
        members = [node.url for node in status.nodes if node.state not in silent]
        try:
            result = self._control.promote(url, write_quorum=None, force=force, members=members)
        except UnsafePromotionError as refusal:
            raise ForceRequiredError(_RISKS[refusal.risk]) from refusal
        self.lead(url)
        if self._link_settings.knows(status.links):  # each node has its own delay setting
            with suppress(ClusterError):  # the failover must be reported in any case
                self._set_delays(self._link_settings.delays_for(status.links, url))
        return Promotion(
            url,
            is_forced=bool(result["may_have_lost"]),
            epoch=result["epoch"],
            kept=result["entries"],
            k=result["write_quorum"],
        )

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
        chosen = urls[most]
        by_itself = [most] if rule == "most-received" else []
        is_forced = rule == FORCED or self._control.status(chosen).get("floor") == 0
        self._control.promote(
            chosen,
            write_quorum=None,
            force=is_forced or rule != "quorum",
            members=by_itself,
            timeout_s=self.promote_timeout_s,
        )
        self.lead(chosen)
        return Promotion(chosen, is_forced=is_forced)

    def _held_by(self, url: str) -> tuple[int, int, int]:
        """The epoch of a node's log, the position up to which it has no hole, and its newest."""
        try:
            status = self._control.status(url, timeout_s=LOOK_TIMEOUT_S)
            return status["base_epoch"], status["contiguous"], status["max_seq"]
        except ClusterError, KeyError:
            return NOTHING

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        self._control.isolate(self._url_of(node_id), is_on=is_on)

    def is_whole(self) -> bool:
        """Whether all followers have a channel to the leader, and their acknowledgments count.

        A restarted former leader takes over if its successor does not answer in time. So if the
        known leader is unreachable, this method also updates `leader_url`.
        """
        try:
            links = self._control.positions(self.leader_url).links
        except ClusterError:
            urls = [node.url for node in self.nodes]
            if leader_url := newest_leader(self._control.healths(urls)):
                self.lead(leader_url)
            return False
        return all(link.is_connected and not link.is_learner for link in links)
