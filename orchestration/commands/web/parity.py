"""The replica check of the live page, and its parity line."""

from collections.abc import Mapping

from orchestration.commands.web.view import View
from orchestration.commands.web.wording import name_of
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import NodeState
from orchestration.report.document import Judgement, Tone
from orchestration.report.markup import literal
from orchestration.report.parity import all_of, detail_of, problem_of
from orchestration.text import count, plural, series


def parity_line(text: str, tone: Tone) -> Judgement:
    return Judgement("Parity", f"{text}.", tone)


def why_unchecked(view: View, engine: Engine) -> Judgement | None:
    """A check would wait for a node that is down, and no click could bring it back meanwhile."""
    down = [
        f"{literal(name_of(card.name, engine))} is {card.state}"
        for card in view.cards
        if card.state != NodeState.UP
    ]
    if view.leader is None:
        down.append(f"there is no {engine.leader_noun}")
    if not down:
        return None
    return parity_line(f"not checked, because {series(down)}", "doubtful")


def describe(parity: Parity, view: View, engine: Engine, names: Mapping[str, str]) -> Judgement:
    """Return the line for one check; ``names`` has the nodes' names by their URLs."""
    followers, noun = len(view.cards) - 1, engine.follower_noun
    if parity.status == "none":
        why = f"no {noun} could be read" if followers else f"the cluster has no {plural(noun)}"
        return parity_line(f"not checked, because {why}", "doubtful")
    if parity.status != "match":
        groups: dict[str, list[str]] = {}
        for check in parity.replicas:
            if check.status != "match":
                predicate = f"{problem_of(check.status, engine)} ({detail_of(check)})"
                name = name_of(names.get(check.url, check.url), engine)
                groups.setdefault(predicate, []).append(literal(name))
        clauses = (f"{series(group)} {predicate}" for predicate, group in groups.items())
        return parity_line("; ".join(clauses), "bad" if parity.status == "mismatch" else "doubtful")
    if parity.key_count is None:
        result = f"reached the {engine.leader_noun}'s log position (no data was compared)"
    else:
        result = f"matched the {engine.leader_noun} ({count(parity.key_count, 'key')})"
    compared = len(parity.replicas)
    if compared < followers:
        return parity_line(f"{compared} of {count(followers, noun)} {result}", "doubtful")
    return parity_line(f"{all_of(compared, noun)} {result}", "good")
