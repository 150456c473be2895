"""Puts the guarantees of a sweep's write quorum into words."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from orchestration.analysis.guarantees import guarantees, layout_of
from orchestration.analysis.links import links_per_follower, same_links
from orchestration.engines.engine import OWN_RULE
from orchestration.report.markup import literal
from orchestration.text import count, plural, series

if TYPE_CHECKING:
    from orchestration.analysis.guarantees import Guarantees, Layout
    from orchestration.engines.engine import Engine
    from orchestration.runs.records import TrialRow

# The acknowledgment modes in which followers have a write on disk.
ON_DISK: Final = frozenset({"fsync", "apply", "waitaof"})


class Protection(NamedTuple):
    """Two paragraphs on a write quorum, and a warning per zone failure that it cannot survive."""

    durability: str
    availability: str
    warnings: list[str]


def layout_in(trial: TrialRow, engine: Engine) -> Layout:
    """Return where the nodes of a trial were; without a link for each follower, in no zone."""
    links = links_per_follower(trial.links, trial.followers)
    if len(links) != trial.followers:
        links = same_links(trial.followers, (0.0, 0.0))
    return layout_of(links, needs_majority=engine.needs_majority)


def protection(trial: TrialRow, ack: str, engine: Engine) -> Protection:
    """Return what the write quorum of a trial guarantees, with the conditions."""
    guaranteed = guarantees(layout_in(trial, engine), trial.k)
    return Protection(
        durability=_durability(guaranteed, ack, engine),
        availability=_availability(guaranteed, trial, engine),
        warnings=_zone_warnings(guaranteed, trial.k, engine),
    )


def _durability(guaranteed: Guarantees, ack: str, engine: Engine) -> str:
    leader, follower = engine.leader_noun, engine.follower_noun
    if not guaranteed.failures_without_loss:
        return f"Durability: a failure of the {leader} can lose acknowledged writes."
    others = guaranteed.failures_without_loss - 1
    failed = f"the {leader} and {count(others, follower)}" if others else f"the {leader}"
    is_automatic = engine.keeps_acknowledged and engine.promotes == (OWN_RULE,)
    condition = "" if is_automatic else f", if the most up-to-date {follower} is promoted"
    sentences = [f"Durability: acknowledged writes survive the failure of {failed}{condition}."]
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
    if engine.fallback_s is not None:
        sentences.append(
            f"The guarantee does not cover writes that the {leader} acknowledges after it has "
            "stopped waiting for the write quorum."
        )
    return " ".join(sentences)


def _availability(guaranteed: Guarantees, trial: TrialRow, engine: Engine) -> str:
    leader, follower = engine.leader_noun, engine.follower_noun
    if not trial.followers:
        return f"Availability: writes stop while the {leader} is down."
    if not (spare := guaranteed.failures_without_blocking):
        return f"Availability: if any {follower} is down, {engine.manual.too_few}."
    text = f"Availability: writes continue with up to {spare} of {count(trial.followers, follower)}"
    if trial.k and engine.waits_for_first(trial.engine_settings):
        return f"{text} down. They pause until a failed synchronous {follower} is replaced."
    return f"{text} down."


def _zone_warnings(guaranteed: Guarantees, k: int, engine: Engine) -> list[str]:
    warnings = []
    if (leader_zone := guaranteed.leader_zone) and not leader_zone.keeps_writes:
        warnings.append(
            f"Warning: with k={k}, a failure of the {engine.leader_noun}'s zone "
            f"({literal(leader_zone.zone)}) can lose acknowledged writes."
        )
    blocking = [zone for zone in guaranteed.zones if not zone.accepts_writes]
    if others := [literal(zone.zone) for zone in blocking if not zone.has_leader]:
        warnings.append(
            f"Warning: with k={k}, a failure of zone {series(others, 'or')} leaves too few nodes "
            f"for writes. In that case, {engine.manual.too_few}."
        )
    if leader_zone in blocking and leader_zone is not None:
        warnings.append(
            f"Warning: after a failure of zone {literal(leader_zone.zone)}, too few nodes remain "
            f"for writes with k={k}, even after a failover."
        )
    return warnings
