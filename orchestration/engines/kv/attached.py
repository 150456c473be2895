"""An existing cluster of the built-in store, found through one of its nodes."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from itertools import pairwise

from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import Parity, compare_contents
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterStatus, Leftover, Node, Promotion, Quorum
from orchestration.engines.kv.client import (
    CONTROL_TIMEOUT_S,
    LOOK_TIMEOUT_S,
    Delays,
    NodeClient,
    ask_at_once,
    by_url,
    newest_leader,
)
from orchestration.engines.kv.cluster import KvCluster
from orchestration.engines.kv.digests import lagging
from orchestration.engines.kv.original import ANY_DELAYS, PLAIN_KEY, QUORUM, NodeDelays, Original
from orchestration.engines.kv.record import QUESTION_KEY, RECORD_KEY, RecordKey
from orchestration.errors import (
    ClusterError,
    NotNowError,
    OutcomeUnknownError,
    TooFewFollowersError,
    UsageError,
)
from orchestration.system import network
from orchestration.system.polling import RETRY_S, holds_within, wait_until
from orchestration.text import count

READY_TIMEOUT_S = 10.0


class AttachedKvCluster(KvCluster, AttachedCluster):
    """The cluster of the node at ``Attached.url``, which may be a follower.

    The write quorum is replicated, so it is restored on whichever node leads at the end. Each node
    has its own link delays.
    """

    place = "the keys of the run"
    promote_timeout_s = RETRY_S

    def __init__(self, spec: ClusterSpec, context: ClusterContext, control: NodeClient) -> None:
        super().__init__(spec, context, control)
        location = self.location
        self._leader_url = location.url.rstrip("/")
        # With the node itself: another node may lead by now.
        named = (location.url, *location.follower_urls) if location.follower_urls else ()
        self._reached_urls = tuple(url.rstrip("/") for url in named)
        self._nodes: tuple[Node, ...] = ()
        # Each node's URL as the others know it, mapped to the URL that works from here.
        self._urls: dict[str, str] = {}
        self._tag = context.key_tag or f"quorumeter-{self._run_name}-"

    @property
    def leader_url(self) -> str:
        return self._leader_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return {known: url for known, url in self._urls.items() if url != self._leader_url}

    @property
    def nodes(self) -> Sequence[Node]:
        """All nodes if they may fail, else none."""
        return self._nodes

    def lead(self, url: str) -> None:
        if url != self._leader_url and self._leader_url not in self._urls.values():
            self._urls[self._leader_url] = self._leader_url
        self._leader_url = url

    def restart(self, node_id: str) -> None:
        """Do nothing: no process was ended, and a reconnected node follows by itself."""

    def warning(self) -> str:
        """Without `examine`, because writes may be blocked until `start` has cleaned up."""
        if self.context.may_fail:
            return (
                f"This run repeatedly isolates the leader of the cluster at {self._leader_url} and "
                "promotes another node. During each failover, clients get errors or no response "
                "for several seconds. The cluster may have a different leader afterward."
            )
        if self.context.is_background:
            return ""
        quorum_change = self._describe_quorum_change(self.quorum())
        sentences = [f"This run sends load to {self._leader_url}.", quorum_change]
        if self.spec.delay_ms is not None:
            sentences.append("It also changes the link delays, and restores them.")
        return " ".join(sentences)

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare digests; if they differ, other clients may write: compare only our keys."""
        parity = super().compare(say)
        if parity.status != "match" and self.context.key_tag and self.is_whole():
            return compare_contents(self, say, tag=self.context.key_tag)
        if parity.status == "error" and self.key_prefix and self.is_whole():
            of_run = compare_contents(self, say, tag=self.key_prefix)
            # Otherwise a follower may only be lagging, or the workload has named its own keys.
            if of_run.status == "match" and of_run.key_count:
                return of_run
        return parity

    @property
    def _own_keys(self) -> tuple[str, ...]:
        return (RECORD_KEY,) if self.record else ()

    def status(self) -> ClusterStatus:
        if not self._urls:
            try:
                self.find(timeout_s=LOOK_TIMEOUT_S)
            except ClusterError:
                self._urls = {url: url for url in self._reached_urls}
        return super().status()

    def quorum(self) -> Quorum:
        if not self._urls:
            self.find()
        return super().quorum()

    def revealed(self) -> Revealed:
        cluster_id = self._control.status(self._leader_url).get("cluster_id", "")
        return Revealed(cluster_id=cluster_id, quorum=self.quorum().k)

    def start(self) -> None:
        """Find the nodes, record the settings, and set the delays.

        Raises:
            ClusterError: No node is reachable, or no leader accepts writes.
        """
        self.find()
        super().start()
        self._apply_links()

    def examine(self) -> None:
        """Wait until the nodes accept writes, and choose key names that the owner does not use."""
        self._wait_until_ready()
        self.key_prefix = self._tag
        if not self.context.keeps_key_names:
            return
        if any(map(PLAIN_KEY.fullmatch, self._control.dump(self._leader_url))):
            self.context.say(
                "The cluster already has keys named key-N, so those of the workload get the prefix "
                f"{self.key_prefix}"
            )
        else:
            self.key_prefix = ""

    def _apply_links(self) -> None:
        if self.spec.delay_ms is not None:
            links = by_url(self.follower_urls, self.spec.custom_links)
            self._set_delays(Delays(*self.spec.delay_ms, links=links))

    def _set_delays(self, delays: Delays) -> None:
        url = self._leader_url
        now = self._delays_at(url)
        recorded = self._original.delays.get(url)
        # After a restart, or a change by the owner, the node has new original delays.
        if recorded != now and not (self.record and self.record.is_expected(url, now.text)):
            self.add_original(url, now.text)
        # The node normalizes the links, so the exact value is known only afterward.
        with self.context.held():
            self.expect({url: [now.text, ANY_DELAYS]})
            super()._set_delays(delays)
            self.expect({url: [self._delays_at(url).text]})

    def _delays_at(self, url: str) -> NodeDelays:
        return NodeDelays(self._control.health(url).start_id, self._control.delays(url))

    def set_quorum(self, k: int) -> None:
        # Only the live page may block writes, which it does on purpose.
        if self.context.planned_quorums:
            self._wait_for_followers(k)
        try:
            with self.changing({QUORUM: str(k)}):
                super().set_quorum(k)
        except (NotNowError, OutcomeUnknownError) as problem:
            # The record is a write too, which the k of the last trial can block.
            reasons = lagging(self._control.positions(self._leader_url))
            if not (reasons and self.context.planned_quorums):
                raise
            causes = "; ".join(f"{url} {reason}" for url, reason in reasons.items())
            raise ClusterError(
                f"Cannot set k={k}, because writes are blocked: {causes}. Start the command again."
            ) from problem

    def _wait_for_followers(self, k: int) -> None:
        """A partitioned follower counts as connected for some seconds, so its position decides."""
        goal, longest_delay_ms = 0, 0.0
        with suppress(ClusterError):  # if there is no answer, `changing` reports that
            goal = self._control.positions(self._leader_url).stable_seq
            longest_delay_ms = self._control.delays(self._leader_url).range_over(self._urls)[1]

        def is_satisfiable() -> bool:
            with suppress(ClusterError):
                links = self._control.positions(self._leader_url).links
                voters = [link for link in links if link.is_connected and not link.is_learner]
                return sum(link.contiguous >= goal for link in voters) >= k
            return True

        if not holds_within(READY_TIMEOUT_S + longest_delay_ms / 1_000, is_satisfiable):
            raise TooFewFollowersError(
                f"Cannot set k={k}, because writes would block: too few followers of "
                f"{self._leader_url} are connected and up to date. Reconnect the others, then "
                "resume the run."
            )

    def promote_node(self, node_id: str, *, force: bool) -> Promotion:
        promotion = super().promote_node(node_id, force=force)
        if promotion.is_forced and self.record:  # it can lose the record, or our last change of k
            with suppress(ClusterError):
                self._save(self.record)
                self.expect({QUORUM: [self.in_force()[QUORUM]]})
        return promotion

    def find(self, *, timeout_s: float = CONTROL_TIMEOUT_S) -> None:
        """Find leader and followers, and change nothing.

        Raises:
            ClusterError: The node does not answer, or no leader can be reached.
        """
        role = self._control.health(self._leader_url, timeout_s=timeout_s).role
        self._refuse_other_clusters()
        if role != "leader":
            self._leader_url = self._find_leader()
        self._urls = self._find_followers()
        if self.context.may_fail:
            known = str(self._control.status(self._leader_url)["url"])
            self._urls = {known: self._leader_url, **self._urls}
            self._nodes = self._find_nodes()

    # --- what a run changes ---------------------------------------------------------------------

    @cached_property
    def journal_key(self) -> str:
        return str(self._control.status(self._leader_url).get("cluster_id") or self._leader_url)

    def record_store(self) -> RecordKey:
        is_interactive = not (self.context.planned_quorums or self.context.may_fail)
        return RecordKey(self._control, lambda: self._leader_url, is_interactive)

    def leftover(self) -> Leftover | None:
        with suppress(ClusterError):  # a follower has the record too
            self.find(timeout_s=LOOK_TIMEOUT_S)
        return super().leftover()

    @property
    def _original(self) -> Original:
        return Original.of(self.record.original if self.record else {})

    def has_place(self) -> bool:
        """Each run has a tag of its own, so before it only the key of the record can be taken."""
        if self._control.get(self._leader_url, RECORD_KEY) is not None:
            return True
        return self.record is not None and bool(self._test_keys())

    def make_place(self) -> None: ...

    def remove_place(self) -> None:
        keys = self._test_keys()
        self._control.delete_all(self._leader_url, [*keys, QUESTION_KEY, RECORD_KEY])
        if keys and self.context.keeps_key_names:  # the user would look for these
            self.context.say(f"Removed the workload's {count(len(keys), 'key')} from the cluster.")

    def remove_own_data(self) -> None:
        if self.key_prefix:
            self._control.delete_all(self._leader_url, self._test_keys())

    def _test_keys(self) -> list[str]:
        original, contents = self._original, self._control.dump(self._leader_url)
        return [key for key, value in contents.items() if original.is_test_key(key, value)]

    def ack(self) -> str:
        return self._control.ack(self._leader_url)

    def in_force(self) -> Mapping[str, str]:
        """The k that was set last. After a failover, a smaller k may be in force."""
        wanted = self._control.status(self._leader_url).get("wanted")
        return {QUORUM: str(self.quorum().k if wanted is None else int(wanted))}

    def setting(self) -> Mapping[str, str]:
        url = self._leader_url
        return Original(
            k=int(self.in_force()[QUORUM]),
            tag=self._tag,
            has_plain_keys=not self.key_prefix,
            isolates=self.context.may_fail,
            delays={} if self.spec.delay_ms is None else {url: self._delays_at(url)},
        ).as_setting()

    def reconnect(self) -> None:
        if self._original.isolates:
            ask_at_once(self._all_urls(), partial(self._control.isolate, is_on=False))
        self.lead(newest_leader(self._control.healths(self._all_urls())) or self._leader_url)

    def _all_urls(self) -> list[str]:
        return [self._leader_url, *self.follower_urls.values()]

    def cleanup_steps(self, setting: Mapping[str, str]) -> list[Callable[[], None]]:
        original = Original.of(setting)
        steps = super().cleanup_steps(setting)
        steps += [partial(self._restore_delays, *node) for node in original.delays.items()]
        if original.isolates:
            steps += [partial(self._check_connected, url) for url in self._all_urls()]
        return steps

    def restore(self, setting: Mapping[str, str]) -> None:
        k = Original.of(setting).k

        def is_ours() -> bool:
            return self.record is not None and self.record.is_ours(QUORUM, self.in_force()[QUORUM])

        with _explained(f"the write quorum was not restored to k={k}"):
            if k is not None and is_ours():
                self._control.set_quorum(self._leader_url, k)
                if is_ours():
                    raise ClusterError("the leader still reports the run's")

    def _check_connected(self, url: str) -> None:
        with _explained(f"{url} may still be isolated from the other nodes"):
            if self._control.status(url, timeout_s=LOOK_TIMEOUT_S).get("isolated"):
                raise ClusterError("it says so")

    def _restore_delays(self, name: str, original: NodeDelays) -> None:
        """A former leader keeps its delays until it restarts, but accepts no others."""
        record, delays = self.record, original.delays
        with _explained(f"the link delays were not restored (they were {original.range})"):
            now = self._delays_at(self._leader_url)
            if record is None or name not in record.changed:
                return
            if now.start_id != original.start_id:
                self.context.say(
                    f"Unless {name} has been restarted, it keeps the link delays of the run. If it "
                    f"becomes the leader again, run:\n  {original.by_hand(name)}"
                )
            elif record.is_ours(name, now.text) or record.is_expected(name, ANY_DELAYS):
                self._control.set_delays(self._leader_url, delays.range_ms, delays.links)

    def by_hand(self, setting: Mapping[str, str]) -> str:
        original = Original.of(setting)
        return original.by_hand(self._all_urls() if original.isolates else [self._leader_url])

    def describe_recovery(self, setting: Mapping[str, str]) -> str:
        text = super().describe_recovery(setting)
        if Original.of(setting).delays:
            text += f" Its link delays are {self._delays_at(self._leader_url).range}."
        return text

    # --- finding the nodes ----------------------------------------------------------------------

    def _refuse_other_clusters(self) -> None:
        """Their nodes can have the same names, and a higher epoch would make one our leader."""
        ask = partial(self._control.status, timeout_s=LOOK_TIMEOUT_S)
        cluster_ids = {
            url: status["cluster_id"]
            for url, status in ask_at_once(self._reached_urls, ask).items()
            if not isinstance(status, ClusterError) and status.get("cluster_id")
        }
        for url, other_url in pairwise(cluster_ids):
            if cluster_ids[url] != cluster_ids[other_url]:
                raise ClusterError(
                    f"{other_url} belongs to another cluster than {url}. Pass the nodes of only "
                    "one cluster."
                )

    def _find_leader(self) -> str:
        """Find the leader among the URLs that work from here, else ask the node for its leader."""
        if leader_url := newest_leader(self._control.healths(self._reached_urls)):
            return leader_url
        with suppress(ClusterError):
            status = self._control.status(self._leader_url)
            leader_url = self._checked(status.get("leader_url")) if status.get("leader_url") else ""
            if leader_url and self._control.health(leader_url).role == "leader":
                return leader_url
        last_known = f" Its last known leader is {leader_url}." if leader_url else ""
        raise ClusterError(
            f"{self._leader_url} is not the leader, and no leader is reachable from this machine."
            f"{last_known} Pass the leader's URL with --attach, or run quorumeter failover if the "
            "leader is down."
        )

    def _wait_until_ready(self) -> None:
        """Wait for a cluster that was just started: its nodes may still be connecting."""
        wait_until(
            lambda: self._control.check_ready(self._leader_url),
            f"{self._leader_url} still does not accept writes",
            READY_TIMEOUT_S,
        )

    def _find_followers(self) -> dict[str, str]:
        links = self._control.positions(self._leader_url).links
        for link in links:
            self._checked(link.url)
        if not self._reached_urls:
            return {link.url: link.url for link in links}
        by_id, problems = {}, []
        for url, health in self._control.healths(self._reached_urls).items():
            if not isinstance(health, ClusterError):
                by_id[health.node_id] = url
            elif url not in {link.url for link in links}:
                problems.append(health)
        # Unless the leader has lost as many followers, one of these URLs is wrong.
        if len(problems) > sum(not link.is_connected for link in links):
            raise problems[0]
        return {link.url: by_id.get(link.node_id or "", link.url) for link in links}

    def _find_nodes(self) -> tuple[Node, ...]:
        """All nodes, which faults will cut off and reconnect."""
        nodes = []
        for url, health in self._control.healths(self._urls.values()).items():
            if isinstance(health, ClusterError):
                raise ClusterError(
                    f"{health} Fault injection requires every node to be reachable from this "
                    "machine. Pass the node's URL with --follower."
                )
            nodes.append(Node(health.node_id, url, None))
        return tuple(sorted(nodes, key=lambda node: node.node_id))

    def _checked(self, url: object) -> str:
        """Check a URL that a node reports for another one, as it goes into reports."""
        try:
            return network.parse_url(str(url), "A node's URL")
        except UsageError as problem:
            raise ClusterError(
                f"{self._leader_url} reports an invalid URL for another node: {problem}"
            ) from problem


@contextmanager
def _explained(consequence: str) -> Iterator[None]:
    try:
        yield
    except ClusterError as problem:
        raise ClusterError(f"{consequence} ({problem})") from problem
