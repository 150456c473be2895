"""The words for a replica check that a sweep and the live page share."""

from typing import Final

from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.replica_check import ParityStatus, ReplicaParity
from orchestration.report.markup import code, literal
from orchestration.report.sections import shortened
from orchestration.text import count, plural, series

NAMED_KEYS: Final = 3
KEY_CHARACTERS: Final = 60


def all_of(size: int, noun: str) -> str:
    """Return "the follower", "both followers" or "all 5 followers"."""
    return {1: f"the {noun}", 2: f"both {plural(noun)}"}.get(size, f"all {count(size, noun)}")


def problem_of(status: ParityStatus, engine: Engine) -> str:
    """Return the predicate for followers that did not match."""
    verb = "differed from" if status == "mismatch" else "could not be compared with"
    return f"{verb} the {engine.leader_noun}"


def detail_of(check: ReplicaParity) -> str:
    """Return why a follower did not match, with the first keys that differ."""
    keys = [*(check.mismatch_keys or ()), *(check.extra_keys or ())]
    named = [code(shortened(key, KEY_CHARACTERS)) for key in keys[:NAMED_KEYS]]
    if len(keys) > NAMED_KEYS:
        named.append("others")
    parts = [literal(check.detail.removesuffix(".")), series(named)]
    return ": ".join(filter(None, parts)) or "no detail was recorded"
