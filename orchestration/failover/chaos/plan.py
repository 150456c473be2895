"""The plan of a chaos run: which faults, when, and at which write quorums. Pure and seeded."""

import math
import random
from collections.abc import Mapping, Sequence
from copy import replace
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from orchestration import shell
from orchestration.analysis.guarantees import Layout, failures_with_majority, guarantees
from orchestration.analysis.links import leaders_zone, same_links, zones_of_nodes
from orchestration.analysis.loss import exposed_ms
from orchestration.analysis.wait import MS_PER_S
from orchestration.config.cluster import ClusterRequest
from orchestration.config.fault_names import shown_name
from orchestration.config.limits import format_quorums
from orchestration.engines.base.faults.injection import FAULTS, SILENT_FOLLOWER, Fault, injectable
from orchestration.engines.interface.cluster_fields import scenario_fields
from orchestration.engines.interface.engine import OWN_RULE, Engine
from orchestration.engines.interface.registry import all_engines, find
from orchestration.engines.interface.spec import DELAY_MODELS, NO_DELAY_MS, ClusterSpec
from orchestration.engines.interface.status import ClusterInfo, Quorum
from orchestration.errors import UsageError
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, exact, plural, series

DEFAULT_FAULTS: tuple[Fault, ...] = ("crash", "isolate")
DEFAULT_KILLS = 10
_NEEDS_DELAY = "Only delayed links can be partitioned, so pass a --delay above 0."
# For engines without a default delay: only a relay can cut a link, and only delays need a relay.
PARTITION_DELAY_MS = (0.0, 5.0)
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

# After this many faults a new cluster is started: it holds so little data that a restarted node
# catches up quickly. 24 divides evenly among 1 to 4 fault types; of five, the last runs once less.
MOST_KILLS = 24


class PlannedFault(NamedTuple):
    """A fault of the leader, ``after_s`` after the cluster has recovered from the last one.

    Attributes:
        followers: those that crash with the leader, as indices into the followers at that time.
        lagging: those that are partitioned before the fault, so that they miss the latest writes.
    """

    fault: Fault
    after_s: float
    followers: tuple[int, ...] = ()
    lagging: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """The names of an existing cluster's nodes, and that of its leader before the first fault."""

    nodes: tuple[str, ...]
    leader: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosPlan:
    """The settings of a chaos run.

    Attributes:
        cluster: the cluster under test. That of an existing cluster includes the acknowledgment
            level and the links that its nodes reported.
        kills: the number of faults at each write quorum; they take the types in ``faults`` in turn.
        further: how many followers crash together with the leader.
        lagging: how many others are partitioned before, so that they are missing the latest writes.
        is_aimed: whether a fault comes right after the acknowledgment of a write.
        membership: set only for an existing cluster.
    """

    cluster: ClusterSpec
    quorums: tuple[int, ...]
    kills: int
    faults: tuple[Fault, ...]
    further: int = 0
    lagging: int = 0
    is_aimed: bool = False
    rule: str
    rate_per_s: float = RATE_PER_S
    seed: int = 1
    membership: Membership | None = None

    @property
    def engine(self) -> Engine:
        return recorded_engine(self.cluster.engine)

    @property
    def cluster_to_open(self) -> ClusterSpec:
        """`cluster` without the reported values, because an existing cluster keeps its own."""
        if self.cluster.attached is None:
            return self.cluster
        return replace(self.cluster, ack="", links=(), delay_model=None)

    @property
    def delay_ms(self) -> tuple[float, float]:
        return self.cluster.delay_ms or NO_DELAY_MS

    def as_dict(self) -> dict[str, Any]:
        """Return ``plan`` of the manifest and of ``--dry-run --json``."""
        spec = self.cluster
        values: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(self))
        del values["cluster"]
        membership = values.pop("membership")
        attached = None
        if spec.attached:
            attached = {
                "url": spec.attached.url,
                "reached_urls": list(spec.attached.follower_urls),
                **membership,
            }
        return {
            "engine": spec.engine,
            "ack": spec.ack,
            "followers": spec.followers,
            **values,
            "delay_ms": list(self.delay_ms),
            "links": scenario_fields(spec)["links"],
            "attached": attached,
            "settings": list(spec.assignments),
        }

    @staticmethod
    def fields_in(manifest: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields of a manifest's plan; the inverse of `as_dict`."""
        plan = manifest["plan"]
        (cluster,) = manifest["clusters"]
        return {**plan, "cluster": cluster, "membership": plan.get("attached")}

    @property
    def neighbours(self) -> tuple[int, ...]:
        """The followers in the leader's zone; none if the links name no zones."""
        return tuple(sorted(leaders_zone(self.cluster.link_per_follower)[1]))

    @property
    def most_taken(self) -> int:
        """The most followers that fail together with the leader."""
        if "zone" in self.faults:
            return self.further + len(self.neighbours)
        return self.further

    @property
    def leader_faults(self) -> list[Fault]:
        """The faults that are followed by a failover."""
        return [fault for fault in self.faults if fault != SILENT_FOLLOWER]

    @property
    def layout(self) -> Layout:
        return Layout(
            zones=[link.zone for link in self.cluster.link_per_follower],
            leader_zone=leaders_zone(self.cluster.link_per_follower)[0],
            needs_majority=self.engine.needs_majority,
        )

    def keeps_writes(self, k: int) -> bool:
        """Whether k guarantees that acknowledged writes survive every fault of this plan."""
        return guarantees(self.layout, k).failures_without_loss > self.most_taken

    def followers_left(self, fault: str) -> int:
        """How many followers the leader has after a fault, until the failed nodes are restored."""
        if fault == SILENT_FOLLOWER:
            return self.cluster.followers - 1
        left = self.cluster.followers - 1 - self.further
        if fault == "zone":
            left -= len(self.neighbours)
        return left

    def forecast_ms(self, k: int) -> float | None:
        """How long an acknowledged write is only in the leader's zone; None without such faults."""
        if "zone" not in self.faults or self.further:
            return None
        is_ordered = (self.cluster.delay_model or self.engine.delay_models[0]) == "fifo"
        spacing_ms = None if not is_ordered else MS_PER_S / self.rate_per_s
        survivors = {*range(self.cluster.followers)} - {*self.neighbours}
        links = self.cluster.link_per_follower
        return exposed_ms(links, k, survivors, spacing_ms)

    @property
    def expected_s(self) -> float:
        election_s = self.engine.election_s
        rounds_s = [
            ROUND_S[fault] if fault in WITHOUT_ELECTION else ROUND_S[fault] + election_s
            for fault in self.faults
        ]
        mean_round_s = sum(rounds_s) / len(rounds_s)
        return sum(START_S + len(numbers) * mean_round_s for _, numbers in self.clusters())

    @property
    def most_kills(self) -> int:
        """How many faults a cluster can get.

        Links and zones describe the first leader. If they differ between nodes, they no longer
        apply after a failover, so each fault needs a new cluster.
        """
        is_uniform = (
            len({*self.cluster.link_per_follower}) <= 1
            and len({*zones_of_nodes(self.cluster.link_per_follower).values()}) <= 1
        )
        return MOST_KILLS if is_uniform or self.cluster.attached is not None else 1

    @property
    def rotation(self) -> tuple[Fault, ...]:
        """The sequence of fault types that each k repeats. A resumed run starts it again."""
        if self.most_kills == 1 or self.most_kills % len(self.faults) == 0:
            return self.faults
        return tuple(self.faults[n % len(self.faults)] for n in range(self.most_kills))

    @property
    def _kills_per_cluster(self) -> int:
        if len(self.quorums) == 1:
            return self.most_kills
        # Each turn of a k costs the start of a cluster. With the square root, a longer run has
        # more turns, and yet spends less of its time on starts.
        return min(self.most_kills, max(len(self.faults), math.ceil(math.sqrt(self.kills))))

    def clusters(self) -> list[tuple[int, range]]:
        """The k of each cluster, in order, and the numbers of its faults among those of that k.

        Each block has every k once, so that a machine that becomes slower affects all k alike.
        Only the first block is not shuffled, because the pilot needs the smallest k.
        """
        shuffler = random.Random(self.seed)  # noqa: S311 - reproducible order, no secret
        order, size = [*self.quorums], self._kills_per_cluster
        clusters = []
        for first in range(0, self.kills, size):
            clusters += [(k, range(first, min(first + size, self.kills))) for k in order]
            shuffler.shuffle(order)
        return clusters

    def planned_faults(self, k: int, part: int, numbers: range) -> list[PlannedFault]:
        """The faults of one of the `clusters`, the ``part``-th of the run."""
        source = random.Random(f"{self.seed}/{part}/{k}")  # noqa: S311 - moments, no secrets

        def planned(fault: Fault) -> PlannedFault:
            after_s = source.uniform(*QUIET_S)
            zone = self.neighbours if fault == "zone" else ()
            others = [
                follower for follower in range(self.cluster.followers) if follower not in zone
            ]
            chosen = tuple(source.sample(others, self.further + self.lagging))
            return PlannedFault(
                fault, after_s, zone + chosen[: self.further], chosen[self.further :]
            )

        rotation = self.rotation
        return [planned(rotation[number % len(rotation)]) for number in numbers]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosRequest:
    """The options of ``chaos``; None is the default."""

    cluster: ClusterRequest = ClusterRequest()  # noqa: RUF009 - it is frozen
    kills: int | None = None
    faults: str | None = None
    further: int | None = None
    lagging: int | None = None
    is_aimed: bool | None = None
    rule: str | None = None
    rate_per_s: float | None = None
    seed: int | None = None
    allowed: str | None = None


def make_plan(request: ChaosRequest, *, fresh_seed: int) -> ChaosPlan:
    """Return the plan for clusters that the run starts."""
    engine = request.cluster.selected_engine
    if not engine.promotes:
        names = (name for name, other in all_engines().items() if other.promotes)
        raise UsageError(
            f"chaos cannot fail over {engine.name}. Use --engine with {series(names, 'or')}."
        )
    cluster, _ = request.cluster.with_one_size()
    has_delays = max(engine.delay_ms or NO_DELAY_MS) > 0
    spec = cluster.to_spec(default_delay_ms=None if has_delays else PARTITION_DELAY_MS)
    if spec.place == "compose":
        raise UsageError(
            "chaos cannot inject faults into containers. Omit --in to run the nodes as local "
            "processes."
        )
    quorums = cluster.select_quorums(spec, default=slice(4))
    if cluster.quorums is None and quorums[2:]:
        # A promoted follower has one follower less, so a k that needs them all could only block.
        quorums = tuple(k for k in quorums if k < spec.followers)
    return _plan_for(spec, quorums, request, fresh_seed)


def _plan_for(
    spec: ClusterSpec, quorums: tuple[int, ...], request: ChaosRequest, fresh_seed: int
) -> ChaosPlan:
    engine = find(spec.engine)
    if not spec.followers:
        raise UsageError(
            f"A failover requires a {engine.follower_noun} to promote. Set --followers to 1 or "
            "more."
        )
    plan = ChaosPlan(
        cluster=spec,
        quorums=quorums,
        kills=request.kills or DEFAULT_KILLS,
        faults=_faults(request.faults, spec),
        further=request.further or 0,
        lagging=_lagging(request, spec, quorums),
        is_aimed=bool(request.is_aimed),
        rule=_rule(request.rule, engine),
        rate_per_s=request.rate_per_s or RATE_PER_S,
        seed=fresh_seed if request.seed is None else request.seed,
    )
    if not plan.leader_faults:
        plan = replace(plan, further=0, lagging=0, is_aimed=False)
    _check_survivors(plan, engine)
    return plan


def notes_on_defaults(request: ClusterRequest, plan: ChaosPlan) -> list[str]:
    """Return a sentence on each default in effect that differs from that of `sweep`."""
    if plan.cluster.attached:
        return []
    notes = []
    usual = request.to_spec()
    if usual.links != plan.cluster.links:
        low, high = map(exact, plan.delay_ms)
        notes.append(
            f"By default, chaos adds link delays of {low} to {high} ms, and sweep and saturate add "
            f"none. To make the runs match, pass --delay {low}:{high} to those commands."
        )
    usual_quorums = request.select_quorums(usual)
    if plan.engine.axis == "k" and usual_quorums != plan.quorums:
        notes.append(
            f"By default, chaos tests k={format_quorums(plan.quorums)}, and sweep measures "
            f"k={format_quorums(usual_quorums)}. To test all of them, pass "
            f"--k {format_quorums(usual_quorums)}."
        )
    return notes


def _check_survivors(plan: ChaosPlan, engine: Engine) -> None:
    """Refuse faults after which no other node can be promoted."""
    most = plan.cluster.followers - 1 - plan.lagging
    if engine.agent_of:  # it refuses to promote a follower that may lack a write
        most = min(engine.failures_without_force(plan.cluster.followers, k) for k in plan.quorums)
    elif engine.promotes == (OWN_RULE,):  # a majority of all members has to be left to elect
        most = failures_with_majority(plan.cluster.followers) - 1
        if most < 0:
            raise UsageError(
                f"{engine.name} needs a majority of its members to elect a new "
                f"{engine.leader_noun}. Set --followers to 2 or more."
            )
    most = min(most, plan.cluster.followers - plan.lagging)  # a lagging follower does not fail too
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


def _available_faults(spec: ClusterSpec) -> list[Fault]:
    engine = find(spec.engine)
    if spec.attached:
        return [fault for fault in FAULTS if fault in engine.attached_faults]
    return injectable(engine, spec.ack, has_relays=spec.has_delays)


def _lagging(request: ChaosRequest, spec: ClusterSpec, quorums: Sequence[int]) -> int:
    engine = find(spec.engine)
    wanted = request.lagging or 0
    follower_failures = request.further or 0
    most = spec.followers - max(quorums) - follower_failures
    if wanted and wanted > most:
        more = "" if spec.attached else " Otherwise, raise --followers."
        raise UsageError(
            f"--lagging {wanted} is too high. At k={max(quorums)}, at most "
            f"{count(max(most, 0), engine.follower_noun)} can lag, because writes wait for the "
            f"others. Lower --lagging, --k or --follower-failures.{more}"
        )
    if not wanted or "isolate" in _available_faults(spec):
        return wanted
    if engine.delay_ms is None or spec.attached:
        raise UsageError(
            f"--lagging requires network partitions, which are not supported for {engine.name}. "
            "Remove the option."
        )
    raise UsageError(f"--lagging requires network partitions. {_NEEDS_DELAY}")


def _faults(text: str | None, spec: ClusterSpec) -> tuple[Fault, ...]:
    engine = find(spec.engine)
    available = _available_faults(spec)
    if text is None:
        return tuple([fault for fault in DEFAULT_FAULTS if fault in available] or available)
    names = _names(text)
    if unavailable := [name for name in names if name not in available]:
        name, remedy = unavailable[0], ""
        if name in _available_faults(replace(spec, ack="fsync")):
            remedy = " It requires --ack fsync."
        elif engine.delay_ms is not None and name in injectable(engine, spec.ack, has_relays=True):
            remedy = f" {_NEEDS_DELAY}"
        raise UsageError(
            f"The fault {name!r} is not available.{remedy} With the current options, --faults "
            f"accepts {series(available)}."
        )
    return tuple(fault for name in names for fault in available if fault == name)


def _names(faults: str) -> list[str]:
    """The names to store, which in a chaos run are those that the help shows."""
    return [shown_name(name) for name in faults.replace(" ", "").split(",")]


def _rule(name: str | None, engine: Engine) -> str:
    if name not in {None, *engine.promotes}:
        raise UsageError(
            f"{engine.name} does not support --rule {name}. Use {series(engine.promotes, 'or')}."
        )
    return name or engine.default_rule


def check_place(request: ChaosRequest) -> None:
    """Refuse options that do not apply to this kind of cluster, local or existing."""
    cluster = request.cluster
    if cluster.attach_url is None:
        if cluster.follower_urls or request.allowed is not None:
            raise UsageError(
                "--follower and --allow-faults apply only to an existing cluster. Pass its URL "
                "with --attach, or remove these options."
            )
        return
    engine = cluster.selected_engine
    if not engine.attached_faults:
        supported = [
            other.display_name for other in all_engines().values() if other.attached_faults
        ]
        raise UsageError(
            f"chaos cannot inject faults into an existing {engine.name} cluster. --attach works "
            f"only with {series(supported)}. To test a local cluster instead, replace --attach "
            f"with --engine {engine.name}."
        )
    if cluster.to_spec().links:
        raise UsageError(
            "--delay cannot be used with --attach, because an existing cluster keeps its own "
            "settings. Remove --delay."
        )
    possible = {*engine.attached_faults}
    option = ""
    if request.further and "crash" not in possible:
        option = "--follower-failures"
    elif request.faults is not None and not {*_names(request.faults)} <= possible:
        option = f"--faults {request.faults}"
    if option:
        message = (
            f"{option} cannot be used with --attach. In an existing cluster, chaos can inject only "
            f"--faults {','.join(engine.attached_faults)}."
        )
        if "isolate" in possible:
            message += " It can also partition followers (--lagging)."
        raise UsageError(message)


def make_attached_plan(
    request: ChaosRequest,
    membership: Membership,
    quorum: Quorum,
    info: ClusterInfo,
    *,
    fresh_seed: int,
) -> ChaosPlan:
    """Return the plan for an existing cluster, which keeps its k unless others are given."""
    _check_allowed(request.allowed, membership.nodes)
    acks = [*request.cluster.selected_engine.acks]
    spec = replace(
        request.cluster.to_spec(),
        followers=quorum.followers,
        # If the nodes differ, an acknowledgment may be of the weakest level.
        ack=next((ack for ack in acks if ack == info.ack), acks[0]),
        links=info.links or same_links(1, info.delay_ms or NO_DELAY_MS),
        delay_model=next((model for model in DELAY_MODELS if model == info.delay_model), None),
    )
    quorums = request.cluster.select_quorums(
        spec,
        fixed_quorum=quorum.k if quorum.is_fixed else None,
        default=slice(quorum.k, quorum.k + 1),
    )
    return replace(_plan_for(spec, quorums, request, fresh_seed), membership=membership)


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
            f"--allow-faults {shell.quote(','.join(nodes))}."
        )
