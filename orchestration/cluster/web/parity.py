"""The replica check of the live page, and its parity line."""

from collections.abc import Mapping

from orchestration.cluster.web.view import View
from orchestration.cluster.web.wording import name_of, title_of
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import NodeState
from orchestration.report.document import Judgement, Tone
from orchestration.report.markup import literal
from orchestration.report.parity import all_of, describe_problem, grouped, predicate_of
from orchestration.text import count, plural


def parity_line(text: str, tone: Tone) -> Judgement:
    return Judgement("Parity", f"{text}.", tone)


def why_unchecked(view: View, engine: Engine) -> Judgement | None:
    if view.leader is None:
        why = f"there is no {engine.leader_noun}"
    elif view.leader.state != NodeState.UP:
        why = f"{literal(name_of(view.leader.name, engine))} is {view.leader.state}"
    else:
        return None
    return parity_line(f"not checked, because {why}", "doubtful")


def describe(parity: Parity, view: View, engine: Engine, names: Mapping[str, str]) -> Judgement:
    """Return the line for one check; ``names`` has the nodes' names by their URLs."""
    followers, noun = max(len(view.cards) - 1, parity.connected or 0), engine.follower_noun
    leader = engine.leader_noun
    matched = predicate_of("match", leader)
    if parity.key_count is None:
        matched = f"reached the {leader}'s log position (no data was compared)"
    else:
        matched += f" ({count(parity.key_count, 'key')})"
    if parity.status == "none":
        why = f"no {noun} could be read" if followers else f"the cluster has no {plural(noun)}"
        return parity_line(f"not checked, because {why}", "doubtful")
    if parity.status != "match":
        leader_name = view.leader.name if view.leader else ""
        titles = {card.name: title_of(card, leader_name, engine) for card in view.cards}
        titles |= {url: titles.get(name, name) for url, name in names.items()}
        clauses = grouped(
            (titles.get(check.url, check.url), describe_problem(check, leader))
            for check in parity.replicas
            if check.status != "match"
        )
        if matching := sum(check.status == "match" for check in parity.replicas):
            clauses.append(f"{matching} of {count(followers, noun)} {matched}")
        return parity_line("; ".join(clauses), "bad" if parity.status == "mismatch" else "doubtful")
    compared = len(parity.replicas)
    if compared < followers:
        return parity_line(f"{compared} of {count(followers, noun)} {matched}", "doubtful")
    return parity_line(f"{all_of(compared, noun)} {matched}", "good")
