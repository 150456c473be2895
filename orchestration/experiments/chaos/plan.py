"""The plan of a chaos run: which faults, when, and at which write quorums. Pure and seeded."""

from __future__ import annotations

import random
import shlex
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import Link, each_of, leaders_zone, same_links, zones_of_nodes
from orchestration.analysis.loss import exposed_ms
from orchestration.analysis.wait import MS_PER_S
from orchestration.engines.faults import SILENT_FOLLOWER, Fault, injectable
from orchestration.engines.registry import (
    DEFAULT_FOLLOWERS,
    ENGINES,
    OWN_RULE,
    Ack,
    Engine,
    find,
    promoted_by,
    settings_of,
)
from orchestration.errors import UsageError
from orchestration.spec import limits
from orchestration.spec.links import delays_of, followers_of
from orchestration.spec.request import check_quorums
from orchestration.spec.target import engine_of
from orchestration.text import count, plural, series

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.engines.cluster import Facts, Quorum

DEFAULT_FAULTS: tuple[Fault, ...] = ("crash", "isolate")
DEFAULT_KILLS = 10
_NEEDS_DELAY = "Only delayed links can be partitioned, so pass a --delay above 0."
# Other engines have relays only if there are delays, and only a relay can cut a link.
OTHERS_DELAY_MS = (0.0, 5.0)
NO_DELAY_MS = (0.0, 0.0)
# The members of a cluster that chooses its leader itself, such as etcd.
DEFAULT_SIZE = 5
CLIENTS = 16
RATE_PER_S = 1_000.0
# A fault counts if a write was acknowledged in the second before it; 3 of 4 operations are writes.
LEAST_RATE_PER_S = 3.0
# The time between the recovery from a fault and the next fault.
QUIET_S = (0.3, 1.0)
# About how long it takes from one fault to the next; for --dry-run.
ROUND_S: dict[Fault, float] = {
    "crash": 2.5,
    "isolate": 5.0,
    "pause": 5.0,
    "wipe": 2.5,
    "full-disk": 3.5,
    "zone": 2.5,
    "crash-server": 8.0,
    "long-isolate": 14.0,
    "silent-follower": 3.0,
}
WITHOUT_ELECTION = frozenset({"crash-server", "silent-follower"})
START_S = 5.0

# After this many faults a new cluster is started: it has so few data that a node that restarts
# catches up soon. 1 to 4 kinds of faults divide 24; of five, the last comes once less.
MOST_KILLS = 24


class Strike(NamedTuple):
    """A fault of the leader, ``after_s`` after the cluster has recovered from the last one.

    Attributes:
        followers: those that crash with the leader, as indices into the followers at that time.
        lagging: those that are cut off before the fault, so that they lack the latest writes.
    """

    fault: Fault
    after_s: float
    followers: tuple[int, ...] = ()
    lagging: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Attached:
    """An existing cluster, which runs on afterwards.

    Attributes:
        url: of one of its nodes.
        reached_urls: of the followers, if the URLs that their leader uses do not work from here.
        leader: the name of the node that led at first.
    """

    url: str
    reached_urls: tuple[str, ...]
    nodes: tuple[str, ...]
    leader: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosPlan:
    """A run with faults.

    At each write quorum ``kills`` leaders are lost, by each of the faults in turn. With a leader
    ``further`` followers crash. ``lagging`` others are cut off before, so that they lack the latest
    writes. If ``is_aimed``, a fault comes right after the acknowledgment of a write. The ``links``
    are set if they are more than one range for all.
    """

    engine: str
    ack: Ack
    followers: int
    quorums: tuple[int, ...]
    kills: int
    faults: tuple[Fault, ...]
    further: int = 0
    lagging: int = 0
    is_aimed: bool = False
    rule: str
    delay_ms: tuple[float, float]
    links: tuple[Link, ...] = ()
    rate_per_s: float = RATE_PER_S
    seed: int = 1
    attached: Attached | None = None
    settings: tuple[str, ...] = ()

    @property
    def neighbours(self) -> tuple[int, ...]:
        """The followers in the leader's zone; none if the links name no zones."""
        return tuple(sorted(leaders_zone(self.links)[1]))

    @property
    def most_taken(self) -> int:
        """The most followers that fail together with the leader."""
        return self.further + len(self.neighbours) * ("zone" in self.faults)

    @property
    def leader_faults(self) -> list[Fault]:
        """The faults that are followed by a failover."""
        return [fault for fault in self.faults if fault != SILENT_FOLLOWER]

    @property
    def layout(self) -> Layout:
        return Layout(
            zones=[link.zone for link in self.links] or [""] * self.followers,
            leader_zone=leaders_zone(self.links)[0],
            needs_majority=find(self.engine).needs_majority,
        )

    def keeps_writes(self, k: int) -> bool:
        """Whether k guarantees that acknowledged writes survive every fault of this plan."""
        return guarantees(self.layout, k).failures_without_loss > self.most_taken

    def followers_left(self, fault: str) -> int:
        """How many followers the leader has after a fault, until the failed nodes are restored."""
        if fault == SILENT_FOLLOWER:
            return self.followers - 1
        return self.followers - 1 - self.further - len(self.neighbours) * (fault == "zone")

    def forecast_ms(self, k: int) -> float | None:
        """How long an acknowledged write is only in the leader's zone; None without such faults."""
        if "zone" not in self.faults or self.further:
            return None
        spacing_ms = None if find(self.engine).is_own else MS_PER_S / self.rate_per_s
        survivors = {*range(self.followers)} - {*self.neighbours}
        links = self.links or same_links(self.followers, self.delay_ms)
        return exposed_ms(links, k, survivors, spacing_ms)

    @property
    def expected_s(self) -> float:
        election_s = find(self.engine).election_s
        rounds_s = [
            ROUND_S[one] + election_s * (one not in WITHOUT_ELECTION) for one in self.faults
        ]
        each = sum(rounds_s) / len(rounds_s)
        return sum(START_S + kills * each for _, kills in self.clusters())

    @property
    def most_kills(self) -> int:
        """How many faults a cluster gets.

        Links and zones describe the first leader. If they differ between nodes, they no longer
        apply after a failover, so each fault needs a new cluster.
        """
        is_uniform = len({*self.links}) <= 1 and len({*zones_of_nodes(self.links).values()}) <= 1
        return MOST_KILLS if is_uniform or self.attached is not None else 1

    def clusters(self) -> list[tuple[int, int]]:
        """The k and the number of faults of each cluster, in order."""
        most = self.most_kills
        full, rest = divmod(self.kills, most)
        return [(k, kills) for k in self.quorums for kills in [most] * full + [rest] * (rest > 0)]

    def strikes(self, k: int, part: int, kills: int) -> list[Strike]:
        """The faults of one cluster, the ``part``-th of the run."""
        source = random.Random(f"{self.seed}/{part}/{k}")  # noqa: S311 - moments, no secrets

        def struck(fault: Fault) -> Strike:
            after_s = source.uniform(*QUIET_S)
            zone = self.neighbours if fault == "zone" else ()
            others = [one for one in range(self.followers) if one not in zone]
            chosen = tuple(source.sample(others, self.further + self.lagging))
            return Strike(fault, after_s, zone + chosen[: self.further], chosen[self.further :])

        first = part % self.kills if self.most_kills == 1 else 0
        return [struck(self.faults[(first + n) % len(self.faults)]) for n in range(kills)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosRequest:
    """The options of ``chaos``; None is the default."""

    engine: str | None = None
    promoter: str | None = None
    settings: tuple[str, ...] = ()
    ack: str | None = None
    followers: int | None = None
    quorums: str | None = None
    kills: int | None = None
    faults: str | None = None
    further: int | None = None
    lagging: int | None = None
    is_aimed: bool | None = None
    rule: str | None = None
    links: tuple[Link, ...] | None = None
    rate_per_s: float | None = None
    seed: int | None = None
    attach_url: str | None = None
    reached_urls: tuple[str, ...] = ()
    allowed: str | None = None


def make_plan(request: ChaosRequest, *, fresh_seed: int) -> ChaosPlan:
    engine = promoted_by(request.engine, request.promoter)
    settings_of(engine, request.settings)
    if not engine.promotes:
        supported = series((name for name, other in ENGINES.items() if other.promotes), "or")
        raise UsageError(f"chaos cannot fail over {engine.name}. Use --engine with {supported}.")
    ack, (delay_ms, links) = _ack(request.ack, engine), delays_of(request.links)
    delay_ms = _delay_ms(delay_ms, engine)
    followers, quorums = _quorums(request, engine)
    engine.check_followers(followers)
    plan = ChaosPlan(
        engine=engine.name,
        ack=ack,
        followers=followers,
        quorums=quorums,
        kills=request.kills or DEFAULT_KILLS,
        faults=_faults(request.faults, engine, ack, delay_ms),
        further=request.further or 0,
        lagging=_lagging(request, engine, followers, quorums, delay_ms),
        is_aimed=bool(request.is_aimed),
        rule=_rule(request.rule, engine),
        delay_ms=delay_ms,
        links=each_of(links, followers) if links else (),
        rate_per_s=request.rate_per_s or RATE_PER_S,
        seed=fresh_seed if request.seed is None else request.seed,
        settings=request.settings,
    )
    _check_survivors(plan, engine)
    return plan


def _delay_ms(wanted: tuple[float, float] | None, engine: Engine) -> tuple[float, float]:
    if engine.delay_ms is None:
        if wanted is not None:
            raise UsageError(f"Link delays are not supported for {engine.name}. Remove --delay.")
        return NO_DELAY_MS
    return wanted or (engine.delay_ms if engine.is_own else OTHERS_DELAY_MS)


def _quorums(request: ChaosRequest, engine: Engine) -> tuple[int, tuple[int, ...]]:
    """The number of followers, and the k to try."""
    if request.followers == 0:
        raise UsageError(
            f"A failover requires a {engine.follower_noun} to promote. Set --followers to 1 or "
            "more."
        )
    if engine.axis == "size":
        followers = followers_of(request.links, request.followers, DEFAULT_SIZE - 1)
        if request.quorums is not None:
            raise UsageError(
                f"The write quorum of {engine.name} cannot be chosen, because it is always a "
                "majority of the members. Remove --k, and set the cluster size with --followers."
            )
        if followers % 2:
            raise UsageError(
                f"chaos tests {engine.name} only with an odd number of members, including the "
                f"{engine.leader_noun}. Use an even number of {plural(engine.follower_noun)}, such "
                "as 2 or 4."
            )
        return followers, (followers // 2,)
    followers = followers_of(request.links, request.followers, DEFAULT_FOLLOWERS)
    possible = engine.quorums(followers, [request.ack or ""])
    text = ",".join(map(str, possible[:4])) if request.quorums is None else request.quorums
    quorums = limits.parse_quorums(text, "--k", followers)
    check_quorums(quorums, possible, engine, "--k")
    return followers, quorums


def further_failures(followers: int, k: int) -> int:
    """How many followers can fail together with the leader without data loss; 0 at k=0, too."""
    return max(guarantees(Layout([""] * followers), k).failures_without_loss - 1, 0)


def further_losses(engine: Engine, followers: int, k: int) -> int:
    """How many followers may be lost with the leader if another node is to lead without force.

    The remaining nodes must have each acknowledged write. Our own store also needs a majority of
    the electors, and the lost leader may be one of them.
    """
    if not engine.is_own:
        return further_failures(followers, k)
    electors = followers + (followers % 2 == 0)  # all, or all but the first leader
    return max(min(further_failures(followers, k), electors // 2 - 1), 0)


def _check_survivors(plan: ChaosPlan, engine: Engine) -> None:
    """Refuse faults after which no other node can lead."""
    most = plan.followers - 1 - plan.lagging
    if engine.agent_of:  # it refuses to promote a follower that may lack a write
        most = min(further_losses(engine, plan.followers, k) for k in plan.quorums)
    elif engine.promotes == (OWN_RULE,):  # a majority of all members has to be left to elect
        most = plan.followers // 2 - 1
        if most < 0:
            raise UsageError(
                f"{engine.name} needs a majority of its members to elect a new "
                f"{engine.leader_noun}. Set --followers to 2 or more."
            )
    if plan.most_taken > most:
        leader, follower = engine.leader_noun, engine.follower_noun
        remedies = {
            "lower --follower-failures": plan.further,
            "lower --lagging": plan.lagging and not engine.agent_of,
            f"put fewer {plural(follower)} in the {leader}'s zone": plan.most_taken > plan.further,
            "raise --k" if engine.agent_of else f"add {plural(follower)}": True,
        }
        raise UsageError(
            f"These faults take down {count(plan.most_taken, follower)} together with the "
            f"{leader}, but a failover is possible only with at most {max(most, 0)} down. "
            f"To fix this, {series((text for text, helps in remedies.items() if helps), 'or')}."
        )


def _lagging(
    request: ChaosRequest,
    engine: Engine,
    followers: int,
    quorums: Sequence[int],
    delay_ms: tuple[float, float],
) -> int:
    wanted, most = request.lagging or 0, followers - quorums[-1] - (request.further or 0)
    if wanted and wanted > most:
        raise UsageError(
            f"--lagging {wanted} is too high. At k={quorums[-1]}, at most "
            f"{count(max(most, 0), engine.follower_noun)} can lag, because writes wait for the "
            "others. Lower --lagging or --k."
        )
    if wanted and engine.delay_ms is None:
        raise UsageError(
            f"--lagging requires network partitions, which are not supported for {engine.name}. "
            "Remove the option."
        )
    if wanted and "isolate" not in injectable(engine, "", has_relays=bool(max(delay_ms))):
        raise UsageError(f"--lagging requires network partitions. {_NEEDS_DELAY}")
    return wanted


def _faults(
    text: str | None, engine: Engine, ack: Ack, delay_ms: tuple[float, float]
) -> tuple[Fault, ...]:
    available = injectable(engine, ack, has_relays=bool(max(delay_ms)))
    if text is None:
        return tuple(fault for fault in DEFAULT_FAULTS if fault in available)
    names = text.replace(" ", "").split(",")
    if unavailable := [name for name in names if name not in available]:
        name, remedy = unavailable[0], ""
        if name in injectable(engine, "fsync", has_relays=bool(max(delay_ms))):
            remedy = " It requires --ack fsync."
        elif engine.delay_ms is not None and name in injectable(engine, ack, has_relays=True):
            remedy = f" {_NEEDS_DELAY}"
        raise UsageError(
            f"The fault {name!r} is not available.{remedy} With the current options, --faults "
            f"accepts {series(available)}."
        )
    return tuple(fault for name in names for fault in available if fault == name)


def _ack(name: str | None, engine: Engine) -> Ack:
    found = next((ack for ack in engine.acks if name in {None, ack}), None)
    if found is None:
        raise UsageError(
            f"{engine.name} does not support --ack {name}. Use {series(engine.acks, 'or')}."
        )
    return found


def _rule(name: str | None, engine: Engine) -> str:
    if name not in {None, *engine.promotes}:
        raise UsageError(
            f"{engine.name} does not support --rule {name}. Use {series(engine.promotes, 'or')}."
        )
    return name or engine.promotes[0]


def check_place(request: ChaosRequest) -> None:
    """Refuse what is impossible where the cluster runs."""
    if request.attach_url is None:
        if request.reached_urls or request.allowed is not None:
            raise UsageError(
                "--follower and --allow-faults apply only to an existing cluster. Pass its URL "
                "with --attach, or remove these options."
            )
        return
    asked = promoted_by(request.engine, request.promoter)
    engine = asked if not asked.is_own else engine_of(request.attach_url) or asked
    if not engine.is_own:
        raise UsageError(
            f"chaos cannot inject faults into an existing {engine.name} cluster. --attach works "
            "only with the built-in store. To test a local cluster instead, replace --attach with "
            f"--engine {engine.name}."
        )
    had = {"--followers": request.followers, "--ack": request.ack, "--delay": request.links}
    if given := [name for name, value in had.items() if value is not None]:
        raise UsageError(
            f"{given[0]} cannot be used with --attach, because an existing cluster keeps its own "
            f"settings. Remove {given[0]}."
        )
    if request.faults not in {None, "isolate"} or request.further:
        option = "--follower-failures" if request.further else f"--faults {request.faults}"
        raise UsageError(
            f"{option} cannot be used with --attach, because chaos cannot kill or freeze the "
            "processes of an existing cluster. It can only partition the leader (--faults isolate) "
            "and followers (--lagging)."
        )


def make_attached_plan(
    request: ChaosRequest, attached: Attached, quorum: Quorum, facts: Facts, *, fresh_seed: int
) -> ChaosPlan:
    """The plan for an existing cluster; its k is kept unless others are given."""
    _check_allowed(request.allowed, attached.nodes)
    known = replace(
        request,
        followers=quorum.followers,
        quorums=str(quorum.k) if request.quorums is None else request.quorums,
        faults="isolate",
        links=facts.links or (facts.delay_ms and same_links(1, facts.delay_ms)),
    )
    # If only some nodes have a disk, an acknowledgment may come from memory.
    ack: Ack = "fsync" if facts.ack == "fsync" else "memory"
    return replace(make_plan(known, fresh_seed=fresh_seed), ack=ack, attached=attached)


def _check_allowed(allowed: str | None, nodes: Sequence[str]) -> None:
    named = [name.strip() for name in (allowed or "").split(",") if name.strip()]
    if unknown := [name for name in named if name not in nodes]:
        raise UsageError(
            f"--allow-faults names {unknown[0]!r}, which is not in the cluster. Its nodes are "
            f"{series(nodes)}."
        )
    if missing := [name for name in nodes if name not in named]:
        raise UsageError(
            f"--allow-faults does not include {series(missing)}. It must list every node, because "
            "any node can become the leader and then be partitioned. To allow that, pass "
            f"--allow-faults {shlex.quote(','.join(nodes))}."
        )
