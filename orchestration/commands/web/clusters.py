"""Polls a cluster's state for the page, and carries out the page's clicks."""

import threading
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from statistics import median_low
from typing import Any

import psutil

from orchestration.analysis.links import Link, each_of, leaders_zone, range_of, same_links
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.commands.web.view import Card, Failover, State, View
from orchestration.commands.web.wording import refusal_text
from orchestration.config.links import as_option
from orchestration.engines import faults
from orchestration.engines.base.local import TooFewError
from orchestration.engines.capabilities import positions_of
from orchestration.engines.engine import OWN_RULE, Engine
from orchestration.engines.kv import kept
from orchestration.engines.kv.client import Delays, NodeClient, ask_at_once
from orchestration.engines.kv.refusals import UnsafePromotionError
from orchestration.engines.polling import wait_until
from orchestration.engines.protocol import Cluster
from orchestration.engines.state import StateFile
from orchestration.engines.status import Node
from orchestration.errors import ClusterError
from orchestration.load.contract.live import Click
from orchestration.system import processes
from orchestration.system.terminal import print_note
from orchestration.text import plural

# The action that ends each fault.
REPAIRS = {State.FROZEN: "thaw", State.KILLED: "start", State.PARTITIONED: "reconnect"}
DELAYS_MS = ((0, 0), (1, 3), (0, 100), (80, 100))
ASK_TIMEOUT_S = 0.7
RECOVERY_TIMEOUT_S = 10.0
# Quorum waits and shares cover the writes of this many polls: about five seconds.
RECENT_LOOKS = 10
# A wait is labeled with a zone only if that zone completed more than this fraction of the quorums.
USUAL_SHARE = 2 / 3


def _fault_of(mark: processes.ProcessMark | None) -> State | None:
    """Return None if the process is running, or was not started here."""
    if mark is None:
        return None
    with suppress(psutil.NoSuchProcess):
        if process := processes.find(mark):
            return State.FROZEN if process.status() == psutil.STATUS_STOPPED else None
    return State.KILLED


class OwnStore:
    """A cluster of the built-in store. Faults are limited to the nodes that `note` lists."""

    def __init__(
        self, cluster: Cluster, control: NodeClient, note: StateFile | None, links: Sequence[Link]
    ) -> None:
        self._control, self._note = control, note
        # The leader knows its followers by other URLs if they are containers.
        self._reached = dict(cluster.follower_urls)
        self._names = {url: url for url in (cluster.leader_url, *self._reached.values())}
        zones = zones_of(each_of(links, len(self._reached)))
        self._zones = dict(zip(self._names, zones, strict=False))
        self._first_leader = cluster.leader_url
        first = control.delays(cluster.leader_url)
        self._delays = {f"{low}:{high}": Delays(low, high) for low, high in DELAYS_MS}
        self._delays[self._option_of(first)] = first
        self._recent: deque[tuple[Counter[Any], Counter[Any]]] = deque(maxlen=RECENT_LOOKS)
        self._setting: object = None
        self._heard: set[str] = set()
        self._refused = ""  # the node whose promotion was just refused
        self._reached_last: set[str] = set()
        self._is_promoting = False
        self._broken: set[str] = set()
        self._former_delays: dict[str, Delays] = {}
        self._last = View()

    def look(self) -> View:
        noted = self._note.read() if self._note else None
        nodes = [node for node in noted.nodes if node.url in self._names] if noted else []
        ours = {node.url: _fault_of(node.process) for node in nodes if node.process}
        self._names |= {node.url: node.node_id for node in nodes if node.process}
        statuses = self._statuses([url for url in self._names if not ours.get(url)])
        # A busy machine can make a healthy node miss one poll.
        statuses |= self._statuses(
            [url for url in self._reached_last - statuses.keys() if not ours.get(url)]
        )
        self._reached_last = {*statuses}
        self._heard |= statuses.keys()
        # A partitioned leader does not know that another node has begun a newer epoch.
        newest = max((status["base_epoch"] for status in statuses.values()), default=0)
        cards = {}
        for url in self._names:
            status = statuses.get(url, {})
            name = self._names[url] = status.get("node_id", self._names[url])
            state = State.UP if status else ours.get(url) or State.UNREACHABLE
            state = State.PARTITIONED if status.get("isolated") else state
            cards[url] = Card(name, state, zone=self._zones.get(url, ""))
        view = replace(self._last, cards=[*cards.values()], leader_url="", waits=[])
        for url, status in statuses.items():
            if status["is_open"] and status["epoch"] >= newest:
                with suppress(ClusterError):  # it has just stepped down
                    self._ask_leader(url, view, cards)
        for url in ours:
            cards[url].actions = self._actions(cards[url])
        view.choices = {"k": [str(k) for k in range(len(cards))]}
        view.choices |= {"delays": [*self._delays]} if ours else {}
        self._last = view
        return view

    def _statuses(self, urls: Sequence[str]) -> dict[str, dict[str, Any]]:
        answers = ask_at_once(urls, partial(self._control.status, timeout_s=ASK_TIMEOUT_S))
        return {url: answer for url, answer in answers.items() if isinstance(answer, dict)}

    def _ask_leader(self, url: str, view: View, cards: Mapping[str, Card]) -> None:
        is_promoting = self._is_promoting
        positions, delays = self._control.positions(url), self._control.delays(url)
        view.k, _ = self._control.quorum(url)
        if not (is_promoting or self._is_promoting):  # the new leader's delays are not set yet
            view.delays = self._choice_of(delays, url, [link.url for link in positions.links])
        view.leader_url, view.delay_model, cards[url].leads = url, delays.delay_model, True
        view.longest_delay_ms = delays.max_delay_ms
        view.epoch, view.committed = positions.epoch, positions.stable_seq
        followers = {}
        for link in positions.links:
            reached = self._reached.get(link.url, link.url)
            card = followers[link.url] = cards.get(reached, Card("", State.UNREACHABLE))
            card.name = link.node_id or card.name
            if link.is_connected or link.contiguous:  # else this leader has never heard from it
                card.lag = positions.last_seq - link.contiguous
            (card.link,) = _links_of(delays, [link.url])
            counts = link.is_connected and not link.is_learner
            if counts and card.state == State.UNREACHABLE and reached not in self._heard:
                card.state = State.UP  # only the leader reaches it, as in a Docker network
            elif not counts and card.state == cards[url].state == State.UP:
                card.state = State.JOINING
        self._add_waits(view, followers)

    def _choice_of(self, delays: Delays, leader_url: str, urls: Sequence[str]) -> str:
        """Return the button that stands for a leader's delays, or else the delays themselves."""
        for choice, offered in self._delays.items():
            expected = self._seen_from(leader_url, offered)
            if expected.of(urls) == delays.of(urls) and _range_of(expected) == _range_of(delays):
                return choice
        return self._option_of(delays)

    def _seen_from(self, leader_url: str, delays: Delays) -> Delays:
        """Convert the first leader's links to those of another leader.

        The link between the two leaders stays the same. As on the nodes, the link between two
        other nodes is the slower of their links to the first leader.
        """
        if leader_url == self._first_leader or leader_url not in delays.links:
            return delays
        medians_ms = {url: _links_of(delays, [url])[0].median_ms for url in delays.links}
        links = {
            url: delays.links[max(leader_url, url, key=medians_ms.__getitem__)]
            for url in delays.links
        }
        return replace(delays, links=links | {self._first_leader: delays.links[leader_url]})

    def _add_waits(self, view: View, followers: Mapping[str, Card]) -> None:
        setting = view.leader_url, view.delays, [card.state for card in view.cards]
        if setting != self._setting:
            self._recent.clear()
            self._setting = setting
        self._recent.append(self._control.acknowledgments(view.leader_url))
        waits, ranks = (
            new - old for new, old in zip(self._recent[-1], self._recent[0], strict=True)
        )
        for k in range(len(view.cards)):
            times = Counter({ms: count for (rank, ms), count in waits.items() if rank == k})
            zones = Counter[str]()
            for url, card in followers.items():
                zones[card.zone] += ranks[url, k]
            zone = next((name for name in zones if zones[name] > USUAL_SHARE * zones.total()), "")
            has_enough = times.total() >= SAMPLES_NEEDED["p50"]
            view.waits.append((median_low(times.elements()) if has_enough else None, zone))
        writes = sum(ranks[url, 1] for url in followers)
        for url, card in followers.items() if writes and 0 < view.k <= len(view.reachable) else ():
            card.share = min(sum(ranks[url, rank + 1] for rank in range(view.k)) / writes, 1)

    def _option_of(self, delays: Delays) -> str:
        links = zip(_links_of(delays, [*self._reached]), self._reached.values(), strict=True)
        return as_option(
            [
                replace(link, zone=self._zones.get(url, "") if delays.links else "")
                for link, url in links
            ]
        )

    def _actions(self, card: Card) -> list[str]:
        if card.state in REPAIRS:
            return [REPAIRS[card.state]]
        promotions = ["lead", "force"] if card.name == self._refused else ["lead"]
        return ["freeze", "kill", "isolate", *([] if card.leads else promotions)]

    def act(self, click: Click) -> Failover | None:
        view, self._refused = self._last, ""
        if click.action in {"lead", "force"}:
            self._is_promoting = True
            try:
                return self._promote(click.value, view, force=click.action == "force")
            finally:
                self._is_promoting = False
        if click.action == "k":
            self._control.set_quorum(view.leader_url, int(click.value))
        elif click.action == "delays":
            self._choose_delays(view.leader_url, click.value)
        else:
            self._broken.add(click.value)
            kept.act(click.action, click.value, self._note)
        return None

    def _choose_delays(self, leader_url: str, choice: str) -> None:
        self._set_delays(leader_url, self._seen_from(leader_url, self._delays[choice]))

    def _set_delays(self, url: str, delays: Delays) -> None:
        self._former_delays.setdefault(url, self._control.delays(url))
        self._control.set_delays(url, _range_of(delays), delays.links)

    def _promote(self, name: str, view: View, *, force: bool) -> Failover:
        urls = {name: url for url, name in self._names.items()}
        # A promotion would wait several seconds for frozen and partitioned nodes.
        silent = State.FROZEN, State.PARTITIONED
        members = [urls[card.name] for card in view.cards if card.state not in silent]
        try:
            result = self._control.promote(
                urls[name], write_quorum=None, force=force, members=members
            )
        except UnsafePromotionError as refusal:
            self._refused = name
            raise ClusterError(refusal_text(name, refusal.risk)) from refusal
        if view.delays in self._delays:  # each node has its own setting
            with suppress(ClusterError):  # the failover must be reported in any case
                self._choose_delays(urls[name], view.delays)
        return Failover(
            leader=name,
            is_forced=bool(result["may_have_lost"]),
            epoch=result["epoch"],
            kept=result["entries"],
            lowered_k=result["write_quorum"] if result["write_quorum"] < view.k else None,
        )

    def restore(self) -> None:
        """Undo the page's faults and link delays on a background cluster."""
        try:
            for _ in range(2):  # a frozen node may also be partitioned
                for card in self.look().cards:
                    if card.name in self._broken and card.state in REPAIRS:
                        kept.act(REPAIRS[card.state], card.name, self._note)
            if self._broken:
                wait_until(
                    lambda: bool(self.look().leader),
                    "the cluster has no leader",
                    RECOVERY_TIMEOUT_S,
                )
            if former := self._former_delays.get(self._last.leader_url):
                self._set_delays(self._last.leader_url, former)
        except ClusterError as problem:
            print_note(
                f"Could not restore the background cluster. {problem} Run `quorumeter status` to "
                "check its nodes."
            )


def _links_of(delays: Delays, urls: Sequence[str]) -> tuple[Link, ...]:
    return delays.of(urls) or same_links(len(urls), _range_of(delays))


def _range_of(delays: Delays) -> tuple[float, float]:
    return delays.min_delay_ms, delays.max_delay_ms


class OtherStore:
    """A cluster of another engine. Faults are limited to servers that were started here.

    Servers cannot be frozen, because polling a frozen server would block forever.
    """

    def __init__(self, cluster: Any, engine: Engine, links: Sequence[Link]) -> None:
        self._cluster, self._engine, self._links = cluster, engine, links
        self._has_relays = cluster.info().relay_ms is not None
        self._partitioned: set[str] = set()
        self._is_refused = False  # whether the last click was a failover that was refused
        self._quorum = cluster.quorum()
        self._lock = threading.Lock()  # polls and clicks share the cluster's connections
        self._last = View()

    def look(self) -> View:
        """Poll the cluster, or return the last result while a click is using the connections."""
        if self._lock.acquire(blocking=False):
            try:
                self._last = self._poll()
            finally:
                self._lock.release()
        return self._last

    def _poll(self) -> View:
        cluster, engine = self._cluster, self._engine
        view = View(delays=as_option(self._links) if self._has_relays else "")
        lags: dict[str, int | None] = {}
        with suppress(ClusterError):
            getattr(cluster, "find_leader", bool)()
            cluster.check()
            getattr(cluster, "is_whole", bool)()  # also connects servers that were restarted
            self._quorum, positions = cluster.quorum(), positions_of(cluster)
            if positions:
                for name, at in positions.followers:
                    lags[name] = None if at is None else max(positions.leader - at, 0)
            view.leader_url = cluster.leader_url
        view.k, followers, is_fixed = self._quorum
        # In an existing cluster, only the leader knows which followers there are.
        names = [*lags, *(f"follower{index + 1}" for index in range(len(lags), followers))]
        nodes = cluster.nodes or [
            Node("leader", cluster.leader_url, None),
            *(Node(name, name, None) for name in names),
        ]
        view.cards = [self._card(node, view, lags) for node in nodes]
        for card, zone in zip(view.cards, zones_of(self._links), strict=False):
            card.zone = zone
        if self._has_relays:
            view.longest_delay_ms = range_of(self._links)[1]
        if engine.axis == "k" and not is_fixed:
            view.choices["k"] = [str(k) for k in engine.quorums(followers)]
        return view

    def _card(self, node: Node, view: View, lags: Mapping[str, int | None]) -> Card:
        name = node.node_id if node.node_id in lags else node.url
        has_led, leads = node.url == self._cluster.leader_url, node.url == view.leader_url
        is_silent = not leads if has_led else lags.get(name, 0) is None
        state = State.UNREACHABLE if is_silent else State.UP
        state = State.PARTITIONED if node.node_id in self._partitioned else state
        card = Card(node.node_id, _fault_of(node.process) or state, leads, lag=lags.get(name))
        if node.process is None or not self._engine.promotes:
            return card
        is_leader_lost = not view.leader_url and OWN_RULE not in self._engine.promotes
        if card.state == State.KILLED and is_leader_lost:
            # A follower starts from a copy of its leader's data, so the leader comes first.
            card.actions = ["replace", *["override"] * self._is_refused] * has_led
        elif card.state in {State.KILLED, State.PARTITIONED}:
            card.actions = [REPAIRS[card.state]]
        else:
            card.actions = ["kill", "isolate"] if self._has_relays and not has_led else ["kill"]
        return card

    def act(self, click: Click) -> Failover | None:
        cluster, name = self._cluster, click.value
        with self._lock:
            self._is_refused = False
            if click.action in {"replace", "override"}:
                return self._fail_over(force=click.action == "override")
            if click.action == "k":
                cluster.set_quorum(int(click.value))
            elif click.action == "kill":
                (node,) = (node for node in cluster.nodes if node.node_id == name)
                faults.begin("crash", cluster, node)
            elif click.action == "start":
                cluster.restart(name)
            else:
                cluster.isolate(name, is_on=click.action == "isolate")
                self._partitioned ^= {name}
        return None

    def _fail_over(self, *, force: bool) -> Failover:
        follower = self._engine.follower_noun
        try:
            url = self._cluster.promote("most-received" if force else self._engine.promotes[0])
        except TooFewError as problem:
            self._is_refused = bool(problem.answering)
            raise ClusterError(
                f"Cannot fail over safely. Too few {plural(follower)} are reachable to guarantee "
                "that one of them has every acknowledged write. Click Force failover to accept "
                "the risk of data loss."
                if problem.answering
                else f"Cannot fail over, because no {follower} is running. Restart quorumeter web "
                "to get a new cluster."
            ) from problem
        self._partitioned.clear()  # all servers follow the new leader
        (name,) = (node.node_id for node in self._cluster.nodes if node.url == url.leader_url)
        return Failover(leader=name, is_forced=url.is_forced)


def zones_of(links: Sequence[Link]) -> list[str]:
    """Return the zone of each node, starting with the first leader."""
    return [leaders_zone(links)[0], *(link.zone for link in links)]
