"""Puts the guarantees of a sweep's write quorum into words."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestration.analysis.guarantees import Guarantees, guarantees, layout_of
from orchestration.analysis.links import links_per_follower, same_links
from orchestration.engines.interface.engine import OWN_RULE, Engine
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.latency.results.wording import engine_of, is_attached, seen_quorum
from orchestration.report.markup import literal
from orchestration.text import count, plural, series

if TYPE_CHECKING:
    from orchestration.latency.records.run import Run, TrialRow

# The acknowledgment modes in which followers have a write on disk.
ON_DISK: Final = frozenset({"fsync", "apply", "waitaof"})


class Protection(NamedTuple):
    """What a write quorum guarantees, as sentences that follow their label."""

    durability: str
    availability: str
    zone_warnings: Sequence[str] = ()
    has_too_few_followers: bool = False

    @property
    def paragraphs(self) -> list[str]:
        return [f"Durability: {self.durability}", f"Availability: {self.availability}"]

    @property
    def sentences(self) -> list[str]:
        return [*self.paragraphs, *(f"Warning: {text}" for text in self.zone_warnings)]


def guarantees_in(trial: TrialRow, engine: Engine) -> Guarantees:
    """Return what a trial's quorum guarantees. Without a link per follower, no zone is known."""
    if trial.quorum_setting:
        return trial.quorum_setting.guarantees
    links = links_per_follower(trial.links, trial.followers)
    if len(links) != trial.followers:
        links = same_links(trial.followers, (0.0, 0.0))
    return guarantees(layout_of(links, needs_majority=engine.needs_majority), trial.k)


def protection(run: Run, trial: TrialRow, ack: str) -> Protection:
    engine = engine_of(run.manifest)
    if isinstance(hidden := seen_quorum(run.manifest, trial.k), HiddenQuorum):
        return Protection(
            durability=f"unknown. {hidden.describe(engine.follower_noun)} "
            f"{hidden.how_to_find_out} Where this run says k=0, that counts only visible "
            f"{plural(engine.follower_noun)}.",
            availability="unknown, for the same reason.",
        )
    setting = trial.quorum_setting
    guaranteed = guarantees_in(trial, engine)
    durability = _durability(guaranteed, ack, engine, run.manifest.revealed.manager)
    availability = _availability(guaranteed, trial, engine)
    others = setting.others if setting else run.manifest.left_out_names
    # A majority has the write whoever acknowledged it, and an election needs a majority too.
    is_majority = not setting and ack == "majority"
    if trial.k and others and not is_majority:
        durability += f" {literal(series(others))} can count toward k, but would not be promoted."
    if trial.is_custom and guaranteed.failures_without_loss:
        durability += " Writes that the workload commits asynchronously are not covered."
    if engine.needs_majority and is_attached(run.manifest):
        availability += " A majority of all voting members must be up, including unmeasured ones."
    # A run that varied k has listed all followers itself.
    is_owners = is_attached(run.manifest) and {row.k for row in run.rows} == {trial.k}
    if trial.k and is_owners and engine.takes_names and not setting:
        availability = "unknown, because the run did not record whom writes wait for."
    zone_warnings = _zone_warnings(guaranteed, trial.k, engine)
    has_too_few_followers = guaranteed.failures_without_blocking < 0
    return Protection(durability, availability, zone_warnings, has_too_few_followers)


def _durability(guaranteed: Guarantees, ack: str, engine: Engine, manager: str) -> str:
    leader, follower = engine.leader_noun, engine.follower_noun
    if not guaranteed.failures_without_loss:
        return f"a failure of the {leader} can lose acknowledged writes."
    others = guaranteed.failures_without_loss - 1
    failed = f"the {leader} and {count(others, follower)}" if others else f"the {leader}"
    is_automatic = engine.keeps_acknowledged and engine.promotes == (OWN_RULE,)
    condition = "" if is_automatic else f", if the most up-to-date {follower} is promoted"
    sentences = [f"acknowledged writes survive the failure of {failed}{condition}."]
    if (leader_zone := guaranteed.leader_zone) and leader_zone.keeps_writes:
        sentences.append(
            f"They also survive the failure of zone {literal(leader_zone.zone)}, "
            f"where the {leader} is."
        )
    if ack not in ON_DISK:
        verb = "acknowledge" if ack == "memory" else "may acknowledge"
        sentences.append(
            f"{plural(follower).capitalize()} {verb} from memory, so writes can still be lost if "
            "the remaining nodes also crash or lose power."
        )
    if engine.fallback_s is not None or manager:
        sentences.append(
            f"The guarantee does not cover writes that the {leader} acknowledges after it has "
            "stopped waiting for the write quorum."
        )
    return " ".join(sentences)


def _availability(guaranteed: Guarantees, trial: TrialRow, engine: Engine) -> str:
    leader, follower = engine.leader_noun, engine.follower_noun
    setting, spare = trial.quorum_setting, guaranteed.failures_without_blocking
    if not trial.followers and not setting:
        return f"writes stop while the {leader} is down."
    if spare < 0:
        return f"too few {plural(follower)} are connected, so {engine.manual.too_few}."
    if not spare:
        needed = literal(series(setting.names, "or")) if setting else f"any {follower}"
        return f"if {needed} is down, {engine.manual.too_few}."
    among = literal(series(setting.names)) if setting else count(trial.followers, follower)
    text = f"writes continue with up to {spare} of {among}"
    is_first = setting.is_by_priority if setting else engine.waits_for_first(trial.engine_settings)
    if trial.k and is_first:
        return f"{text} down. They pause until a failed synchronous {follower} is replaced."
    return f"{text} down."


def _zone_warnings(guaranteed: Guarantees, k: int, engine: Engine) -> list[str]:
    warnings = []
    if (leader_zone := guaranteed.leader_zone) and not leader_zone.keeps_writes:
        warnings.append(
            f"with k={k}, a failure of the {engine.leader_noun}'s zone "
            f"({literal(leader_zone.zone)}) can lose acknowledged writes."
        )
    blocking = [zone for zone in guaranteed.zones if not zone.accepts_writes]
    if others := [literal(zone.zone) for zone in blocking if not zone.has_leader]:
        warnings.append(
            f"with k={k}, a failure of zone {series(others, 'or')} leaves too few nodes "
            f"for writes. In that case, {engine.manual.too_few}."
        )
    if leader_zone in blocking and leader_zone is not None:
        warnings.append(
            f"after a failure of zone {literal(leader_zone.zone)}, too few nodes remain "
            f"for writes with k={k}, even after a failover."
        )
    return warnings
