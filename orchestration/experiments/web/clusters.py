"""Polls a cluster's state for the page, and carries out the page's clicks."""

import threading
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import median_low
from typing import Any

import psutil

from orchestration.analysis.links import Link, leaders_zone, same_links
from orchestration.engines import faults
from orchestration.engines.cluster import Cluster, Node, wait_until
from orchestration.engines.kv import kept
from orchestration.engines.kv.client import Delays, NodeClient, ask_at_once
from orchestration.engines.registry import OWN_RULE, Engine
from orchestration.engines.servers.local import TooFewError
from orchestration.engines.state import StateFile
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.contract.live import Click
from orchestration.spec.links import as_option
from orchestration.system import processes
from orchestration.system.terminal import print_note
from orchestration.text import count

UP, FROZEN, KILLED, CUT_OFF, SILENT = "up", "frozen", "killed", "cut off", "no answer"
# The follower runs, but its acknowledgments do not count toward the quorum yet.
JOINING = "joining"
# The action that ends each fault.
MENDS = {FROZEN: "thaw", KILLED: "start", CUT_OFF: "reconnect"}
DELAYS_MS = ((0, 0), (1, 3), (0, 100), (80, 100))
ASK_TIMEOUT_S = 0.7
RECOVERY_TIMEOUT_S = 10.0
# Costs and shares cover the writes of this many looks: about five seconds.
RECENT_LOOKS = 10


@dataclass(slots=True)
class Card:
    """A node on the page.

    Attributes:
        lag: how far its log is behind the leader's, in the engine's unit.
        share: how often it was among the first k to acknowledge.
    """

    name: str
    state: str
    leads: bool = False
    zone: str = ""
    lag: int | None = None
    share: float | None = None
    link: Link | None = None
    actions: list[str] = field(default_factory=list)


@dataclass(slots=True)
class View:
    """The cluster at one moment; while no node leads, k and delays are the last known ones.

    Attributes:
        delays: as the option ``--delay`` has them; empty if they are not injected.
        costs: for each k from 0, the median wait in ms, and the zone that it mostly waits for.
        choices: the values that a click may set, by action.
        failover: what the last promotion on the page did to acknowledged writes, and to k.
    """

    cards: list[Card] = field(default_factory=list)
    leader_url: str = ""
    k: int = 0
    delays: str = ""
    delay_model: str = "independent"
    costs: list[tuple[float | None, str]] = field(default_factory=list)
    choices: dict[str, list[str]] = field(default_factory=dict)
    failover: str = ""

    @property
    def leader(self) -> Card | None:
        return next((card for card in self.cards if card.leads), None)

    @property
    def answering(self) -> list[Card]:
        """The followers whose acknowledgments reach the leader."""
        if self.leader is None or self.leader.state != UP:
            return []
        return [card for card in self.cards if card.state == UP and not card.leads]


def _fault_of(mark: processes.ProcessMark | None) -> str:
    """Return `FROZEN` or `KILLED`; empty if the process runs, or was not started here."""
    if mark is None:
        return ""
    with suppress(psutil.NoSuchProcess):
        if process := processes.find(mark):
            return FROZEN if process.status() == psutil.STATUS_STOPPED else ""
    return KILLED


class OwnStore:
    """A cluster of our own store. Clicks can break only the nodes that `note` lists."""

    def __init__(
        self, cluster: Cluster, control: NodeClient, note: StateFile | None, links: Sequence[Link]
    ) -> None:
        self._control, self._note = control, note
        # The leader knows its followers by other URLs if they are containers.
        self._reached = dict(cluster.follower_urls)
        self._names = {url: url for url in (cluster.leader_url, *self._reached.values())}
        self._zones = dict(zip(self._names, zones_of(links), strict=False))
        first = control.delays(cluster.leader_url)
        self._delays = {f"{low}:{high}": Delays(low, high) for low, high in DELAYS_MS}
        self._delays[self._option_of(first)] = first
        self._recent: deque[tuple[Counter[Any], Counter[Any]]] = deque(maxlen=RECENT_LOOKS)
        self._setting: object = None
        self._heard: set[str] = set()
        self._refused = ""  # the node whose promotion was just refused
        self._failover = ""
        self._committed = 0  # the last leader's position at the last look
        self._broken: set[str] = set()
        self._former_delays: dict[str, Delays] = {}
        self._last = View()

    def look(self) -> View:
        noted = self._note.read() if self._note else None
        nodes = (
            [one for one in noted.nodes if one.process and one.url in self._names] if noted else []
        )
        ours = {node.url: _fault_of(node.process) for node in nodes}
        self._names |= {node.url: node.node_id for node in nodes}
        answers = ask_at_once(
            [url for url in self._names if not ours.get(url)],
            partial(self._control.status, timeout_s=ASK_TIMEOUT_S),
        )
        statuses = {url: one for url, one in answers.items() if isinstance(one, dict)}
        self._heard |= statuses.keys()
        # A leader that is cut off does not know that another node has begun a newer epoch.
        newest = max((one["base_epoch"] for one in statuses.values()), default=0)
        cards = {}
        for url in self._names:
            status = statuses.get(url, {})
            name = self._names[url] = status.get("node_id", self._names[url])
            state = CUT_OFF if status.get("isolated") else UP if status else ours.get(url) or SILENT
            cards[url] = Card(name, state, zone=self._zones.get(url, ""))
        view = replace(self._last, cards=[*cards.values()], leader_url="", costs=[])
        view.failover = self._failover
        for url, status in statuses.items():
            if status["is_open"] and status["epoch"] >= newest:
                with suppress(ClusterError):  # it has just stopped leading
                    self._ask_leader(url, view, cards)
        for url in ours:
            cards[url].actions = self._actions(cards[url])
        view.choices = {"k": [str(k) for k in range(len(cards))]}
        view.choices |= {"delays": [*self._delays]} if ours else {}
        self._last = view
        return view

    def _ask_leader(self, url: str, view: View, cards: Mapping[str, Card]) -> None:
        positions, delays = self._control.positions(url), self._control.delays(url)
        view.k, _ = self._control.quorum(url)
        view.delays, view.delay_model = self._option_of(delays), delays.delay_model
        view.leader_url, cards[url].leads, self._committed = url, True, positions.stable_seq
        followers = {}
        for link in positions.links:
            reached = self._reached.get(link.url, link.url)
            card = followers[link.url] = cards.get(reached, Card("", SILENT))
            card.name = link.node_id or card.name
            if link.is_connected or link.contiguous:  # else this leader has never heard of it
                card.lag = positions.last_seq - link.contiguous
            if url not in delays.links:  # after a failover two links combine: no theory
                card.link = _links_of(delays, [link.url])[0]
            counts = link.is_connected and not link.is_learner
            if counts and card.state == SILENT and reached not in self._heard:
                card.state = UP  # only the leader reaches it, as in a Docker network
            elif not counts and card.state == cards[url].state == UP:
                card.state = JOINING
        self._add_costs(view, followers)

    def _add_costs(self, view: View, followers: Mapping[str, Card]) -> None:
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
            zone = max(+zones, key=zones.__getitem__, default="")
            view.costs.append((median_low(times.elements()) if times else None, zone))
        writes = sum(ranks[url, 1] for url in followers)
        for url, card in followers.items() if writes and 0 < view.k <= len(view.answering) else ():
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
        if card.state in MENDS:
            return [MENDS[card.state]]
        promotions = ["lead", "force"] if card.name == self._refused else ["lead"]
        return ["freeze", "kill", "isolate", *([] if card.leads else promotions)]

    def act(self, click: Click) -> None:
        view, self._refused, self._failover = self._last, "", ""
        if click.action == "k":
            self._control.set_quorum(view.leader_url, int(click.value))
        elif click.action == "delays":
            self._set_delays(view.leader_url, self._delays[click.value])
        elif click.action in {"lead", "force"}:
            self._promote(click.value, view, force=click.action == "force")
        else:
            self._broken.add(click.value)
            kept.act(click.action, click.value, self._note)

    def _set_delays(self, url: str, delays: Delays) -> None:
        self._former_delays.setdefault(url, self._control.delays(url))
        self._control.set_delays(url, (delays.min_delay_ms, delays.max_delay_ms), delays.links)

    def _promote(self, name: str, view: View, *, force: bool) -> None:
        urls = {name: url for url, name in self._names.items()}
        # A promotion would wait for seconds for nodes that are frozen or cut off.
        members = [urls[card.name] for card in view.cards if card.state not in {FROZEN, CUT_OFF}]
        committed = self._committed
        try:
            done = self._control.promote(
                urls[name], write_quorum=None, force=force, members=members
            )
        except RefusedError as problem:
            self._refused = name
            if force or "use force" not in str(problem):
                raise
            raise ClusterError(
                f"Too few nodes answer to be sure that {name} gets every acknowledged write. Bring "
                "others back, or press Lead by force and risk the loss."
            ) from problem
        kept_writes = "with every acknowledged write"
        if done["may_have_lost"]:
            lost = committed - done["entries"]
            kept_writes = "by force: the last acknowledged writes may be lost"
            if lost > 0:
                kept_writes = f"by force, and lost at least {count(lost, 'acknowledged write')}"
        self._failover = f"{name} took over {kept_writes}."
        if (k := done["write_quorum"]) < view.k:
            self._failover += f" It lowered k to {k} until more followers answer."
        if view.delays in self._delays:  # each node has its own setting: copy it to the new leader
            self._set_delays(urls[name], self._delays[view.delays])

    def restore(self) -> None:
        """End the faults that clicks began, and restore the delays, for a cluster that stays."""
        try:
            for _ in range(2):  # a frozen node may also be cut off
                for card in self.look().cards:
                    if card.name in self._broken and card.state in MENDS:
                        kept.act(MENDS[card.state], card.name, self._note)
            if self._broken:
                wait_until(lambda: bool(self.look().leader), "no node leads", RECOVERY_TIMEOUT_S)
            if former := self._former_delays.get(self._last.leader_url):
                self._set_delays(self._last.leader_url, former)
        except ClusterError as problem:
            print_note(f"The cluster is not as it was; see `quorumeter status`. {problem}")


def _links_of(delays: Delays, urls: Sequence[str]) -> tuple[Link, ...]:
    return delays.of(urls) or same_links(len(urls), (delays.min_delay_ms, delays.max_delay_ms))


class OtherStore:
    """A cluster of another engine. Clicks may break only servers that were started here.

    No server can be frozen: a look at it would block for ever.
    """

    def __init__(self, cluster: Cluster, engine: Engine, links: Sequence[Link]) -> None:
        self._cluster, self._engine, self._links = cluster, engine, links
        self._has_relays = cluster.facts().relay_ms is not None
        self._cut_off: set[str] = set()
        self._is_refused = False  # whether the last click was a promotion that failed
        self._quorum = cluster.quorum()
        self._lock = threading.Lock()  # looks and clicks share the cluster's connections

    def look(self) -> View:
        with self._lock:
            cluster, engine = self._cluster, self._engine
            view = View(delays=as_option(self._links) if self._has_relays else "")
            lags: dict[str, int | None] = {}
            with suppress(ClusterError):
                cluster.find_leader()
                cluster.check()
                cluster.is_whole()  # also connects servers that were started again
                self._quorum, found = cluster.quorum(), cluster.positions()
                for name, at in found.followers if found else ():
                    lags[name] = None if at is None or not found else max(found.leader - at, 0)
                view.leader_url = cluster.leader_url
            view.k, followers, is_fixed = self._quorum
            # Of an existing deployment, only the leader says which followers there are.
            names = [*lags, *(f"follower{one + 1}" for one in range(len(lags), followers))]
            nodes = cluster.nodes or [
                Node("leader", cluster.leader_url, None),
                *(Node(name, name, None) for name in names),
            ]
            view.cards = [self._card(node, view, lags) for node in nodes]
            for card, zone in zip(view.cards, zones_of(self._links), strict=False):
                card.zone = zone
            if engine.axis == "k" and not is_fixed:
                view.choices["k"] = [str(k) for k in engine.quorums(followers)]
            return view

    def _card(self, node: Node, view: View, lags: Mapping[str, int | None]) -> Card:
        name = node.node_id if node.node_id in lags else node.url
        has_led, leads = node.url == self._cluster.leader_url, node.url == view.leader_url
        is_silent = not leads if has_led else lags.get(name, 0) is None
        state = CUT_OFF if node.node_id in self._cut_off else SILENT if is_silent else UP
        card = Card(node.node_id, _fault_of(node.process) or state, leads, lag=lags.get(name))
        if node.process is None or not self._engine.promotes:
            return card
        is_leader_lost = not view.leader_url and OWN_RULE not in self._engine.promotes
        if card.state == KILLED and is_leader_lost:
            # A follower starts from a copy of its leader's data, so the leader comes first.
            card.actions = ["replace", *["override"] * self._is_refused] * has_led
        elif card.state in {KILLED, CUT_OFF}:
            card.actions = [MENDS[card.state]]
        else:
            card.actions = ["kill", "isolate"] if self._has_relays and not has_led else ["kill"]
        return card

    def act(self, click: Click) -> None:
        cluster, name = self._cluster, click.value
        with self._lock:
            self._is_refused = False
            if click.action == "k":
                cluster.set_quorum(int(click.value))
            elif click.action == "kill":
                (node,) = (node for node in cluster.nodes if node.node_id == name)
                faults.begin("crash", cluster, node)
            elif click.action == "start":
                cluster.restart(name)
            elif click.action in {"replace", "override"}:
                self._replace(force=click.action == "override")
            else:
                cluster.isolate(name, is_on=click.action == "isolate")
                self._cut_off ^= {name}

    def _replace(self, *, force: bool) -> None:
        try:
            self._cluster.promote("most-received" if force else self._engine.promotes[0])
        except TooFewError as problem:
            self._is_refused = bool(problem.answering)
            advice = "Replace by force may lose acknowledged writes"
            if not problem.answering:
                advice = "no node can lead, so start `quorumeter web` again"
            raise ClusterError(f"{problem.finding}: {advice}.") from problem
        self._cut_off.clear()  # all follow the new leader


def zones_of(links: Sequence[Link]) -> list[str]:
    """The zone of each node, the first leader's first."""
    return [leaders_zone(links)[0], *(link.zone for link in links)]
