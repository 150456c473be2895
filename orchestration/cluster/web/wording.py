"""The sentences of the live page, in each engine's own terms."""

import re
from collections.abc import Collection
from typing import Literal, NamedTuple

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.cluster.web.view import Card, Failover, View
from orchestration.engines.base.failover_wording import quorum_of_clients
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.status import NodeState
from orchestration.text import count, plural, series

Tone = Literal["safe", "lost", "at-risk", "unchecked"]


class Status(NamedTuple):
    """What the cluster's state means for writes. Each note is a label and its sentences."""

    headline: str
    notes: dict[str, str]


def status_of(view: View, engine: Engine) -> Status:
    leader, follower = engine.leader_noun, engine.follower_noun
    k = view.k
    followers = len(view.cards) - 1
    reachable = len(view.reachable)
    if setting := view.quorum_setting:
        k = setting.k
        followers = len(setting.names)
        reachable = len(setting.names)
        follower = f"synchronous {follower}"
    if view.leader is None:
        return Status(
            f"There is no {leader}, so writes fail.", {"Next step": _how_to_fail_over(view, engine)}
        )
    if view.leader.state == NodeState.PARTITIONED:
        return _partitioned(view, engine, k, follower)
    restore = f"Bring {plural(follower)} back."
    if reachable < k:
        if "k" in view.choices and engine.can_lower_quorum(followers, reachable):
            restore = f"Lower k to {reachable}, or bring {plural(follower)} back."
        verb = "is" if reachable <= 1 else "are"
        return Status(
            f"Writes need {count(k, follower)}, but {reachable or 'none'} {verb} reachable.",
            {"Availability": f"Without a quorum, {engine.manual.too_few}.", "Next step": restore},
        )
    zones = [card.zone for card in view.cards if not card.leads]
    guaranteed = (
        setting.guarantees
        if setting
        else guarantees(Layout(zones, view.leader.zone, needs_majority=engine.needs_majority), k)
    )
    spare = guaranteed.failures_without_blocking - (followers - reachable)
    if spare < 0:
        return Status("Writes stop without a majority of the nodes.", {"Next step": restore})
    if k == 0:
        return Status(
            f"Writes do not wait for any {follower}.", {"Durability": _durability(0, engine)}
        )
    durability = [_durability(guaranteed.failures_without_loss, engine)]
    if zone := guaranteed.leader_zone:
        verb = "also survives" if zone.keeps_writes else "can be lost in"
        durability.append(f"It {verb} a failure of the {leader}'s whole zone, {zone.zone}.")
    another = f"more {follower}" if reachable < followers else follower
    failing = f"up to {count(spare, another)} fail" if spare > 1 else f"one {another} fails"
    availability = [f"Writes {'keep' if spare else 'lose'} their quorum if {failing}."]
    needed = followers - k + 1
    if "quorum" in engine.promotes and reachable < needed:
        availability.append(
            f"If the {leader} fails, a safe promotion requires {needed} reachable "
            f"{plural(follower)}."
        )
    return Status(
        f"Each write waits for {k} of {count(followers, follower)}.",
        {"Durability": " ".join(durability), "Availability": " ".join(availability)},
    )


def _partitioned(view: View, engine: Engine, k: int, follower: str) -> Status:
    risk = f"The writes that it acknowledges now will be lost if a {follower} is promoted."
    if not k:
        effect, notes = "but still accepts writes", {"Durability": risk}
    elif engine.fallback_s is None:
        effect, notes = "so writes fail", {}
    else:
        effect = "so writes have no quorum"
        notes = {"Availability": f"Without a quorum, {engine.manual.too_few}.", "Durability": risk}
    return Status(
        f"The {engine.leader_noun} is partitioned, {effect}.",
        notes | {"Next step": _how_to_fail_over(view, engine)},
    )


def _durability(failures: int, engine: Engine) -> str:
    leader, follower = engine.leader_noun, engine.follower_noun
    if not failures:
        return f"If the {leader} fails, acknowledged writes can be lost."
    others = f" plus {count(failures - 1, follower)}" if failures > 1 else ""
    conditions = []
    if not engine.keeps_acknowledged:
        conditions.append(f"a {follower} that has the write is promoted")
    if engine.fallback_s is not None:
        conditions.append(f"the {leader} has not stopped waiting for {plural(follower)}")
    provided = f", provided that {' and '.join(conditions)}" if conditions else ""
    return f"A write acknowledged now survives the failure of the {leader}{others}{provided}."


def _how_to_fail_over(view: View, engine: Engine) -> str:
    actions = {action for card in view.cards for action in card.actions}
    if "lead" in actions:
        return f"Click Promote on a {engine.follower_noun}, or bring the {engine.leader_noun} back."
    if "replace" in actions:
        return f"Click Fail over on the {engine.leader_noun}."
    return engine.manual.next_leader


def deposed_leader(engine: Engine) -> str:
    leader = engine.leader_noun
    return (
        f"The old {leader} does not know that it was replaced. If your application still writes "
        "to it, those writes succeed now and are lost when it rejoins. This page cannot count them."
    )


def quorum_refusal(view: View) -> str:
    """Say which values of k the cluster accepts."""
    choices = view.choices.get("k")
    if not choices:
        return "The write quorum of this cluster cannot be changed."
    if choices == [str(k) for k in range(len(choices))] and len(choices) > 1:
        return f"The write quorum must be a whole number from 0 to {choices[-1]}."
    return f"The write quorum must be {series(choices, 'or')}."


def unconfirmed_quorum(k: int, view: View, engine: Engine) -> str:
    """Explain a change of k that did not finish, if missing followers are the cause."""
    reachable = len(view.reachable)
    if view.leader is None or reachable >= max(k, view.k):
        return ""
    followers = plural(engine.follower_noun)
    missing = f"too few {followers} are reachable"
    if view.k == k:
        return f"k={k} is in force, but the change is not confirmed, because {missing}."
    return f"k is still {view.k}, because {missing} to confirm a change. Bring {followers} back."


def promotion_refusal(name: str, reason: str) -> str:
    return (
        f"Cannot promote {name} safely. {reason.removesuffix('.')}, or click Force promotion and "
        "accept the risk of data loss."
    )


def failover_refusal(reachable: int, engine: Engine) -> str:
    follower = engine.follower_noun
    if not reachable:
        return (
            f"Cannot fail over, because no {follower} is reachable. Resume a frozen {follower}, or "
            "start a new cluster."
        )
    return (
        f"Cannot fail over safely. Too few {plural(follower)} are reachable to guarantee that one "
        "of them has every acknowledged write. Click Force failover to accept the risk of data "
        "loss."
    )


def name_of(node_id: str, engine: Engine) -> str:
    """Return a node's name in the engine's terms: "standby2" for "follower2"."""
    if node_id == "leader":
        return engine.leader_noun
    return re.sub(r"^follower(?=\d+$)", engine.follower_noun, node_id)


def title_of(card: Card, leader_name: str, engine: Engine) -> str:
    """The first leader keeps the ID "leader" after another node has been promoted."""
    is_replaced = card.name == "leader" and leader_name not in {"", card.name}
    name = name_of(card.name, engine)
    return f"old {name}" if is_replaced else name


def at_quorums(quorums: Collection[int]) -> str:
    """Return an ending such as " at k=0 and k=1"; it is empty if no k is known."""
    names = [f"k={k}" for k in sorted(quorums)]
    return f" at {series(names, 'and')}" if names else ""


def failover_text(failover: Failover, lost: int, at_k: str, engine: Engine) -> tuple[Tone, str]:
    """Say what a failover did to acknowledged writes; ``lost`` is a lower bound.

    ``at_k`` names the k of the lost writes, or else of those at risk, because the page's heading
    may show another k by now.
    """
    name = name_of(failover.leader, engine)
    name = f"The original {name}" if failover.leader == "leader" else name
    event = f"{name} was promoted (forced)." if failover.is_forced else f"{name} was promoted."
    tone: Tone
    if lost:
        verb = "was" if lost == 1 else "were"
        tone = "lost"
        effect = f"At least {count(lost, 'write')} acknowledged{at_k} {verb} lost."
    elif failover.is_forced:
        event = f"{name} was promoted (forced){at_k}."
        tone, effect = "at-risk", "Acknowledged writes may have been lost."
    elif engine.quorum_is_of == "client":
        tone = "at-risk"
        effect = f"Acknowledged writes may have been lost: {quorum_of_clients(engine)}."
    elif failover.kept is None:
        tone, effect = "unchecked", "To check for data loss, run quorumeter chaos."
    else:
        tone, effect = "safe", "No acknowledged write was lost."
    if failover.lowered_k is not None:
        effect += f" The quorum was lowered to k={failover.lowered_k}."
    return tone, f"{event} {effect}"
