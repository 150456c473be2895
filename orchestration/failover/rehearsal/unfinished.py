"""Finds work that an application has accepted and stored, but not done; pure.

No word is interpreted. The rows of the oldest writes show what finished work looks like. They are
the oldest quarter of the writes before the fault, and at least `MIN_WRITES` of them.

A write's state consists of its *traits*: each table that has a row with its value, and each NULL,
flag or word in a column of those rows or in their JSON. There are two findings, and both require
`MIN_WRITES` writes after the fault:

- A *backlog* is a trait that none of the oldest writes has, but that is common after the fault. If
  it had always been so common, the oldest would lack it with a probability below `MAX_CHANCE`.
- A write from around the fault is *stuck* if it has a new word, such as ``running``, in a column in
  which the oldest writes and those after the fault agree on a word, such as ``done``.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from orchestration.failover.drill.records import NS_PER_S, Round
from orchestration.failover.rehearsal.records import Trait
from orchestration.failover.rehearsal.search import Traits
from orchestration.load.contract.request_log import Response

MIN_WRITES: Final = 5
MAX_CHANCE: Final = 1e-6
# A job that was accepted this long before the fault may have been running when it began.
RUNNING_NS: Final = 3 * NS_PER_S


def find_backlog(writes: Sequence[Response], traits: Traits, fault: Round) -> Trait | None:
    """Return what is so common after the fault that the oldest cannot lack it by chance."""
    oldest, after = _oldest_and_after(writes, traits, fault)
    if len(after) < MIN_WRITES:
        return None
    usual = set[Trait]().union(*oldest)
    new = Counter(trait for row in after for trait in row - usual)
    chances = {trait: (1 - times / len(after)) ** len(oldest) for trait, times in new.items()}
    return min((trait for trait in new if chances[trait] < MAX_CHANCE), default=None)


def find_stuck(writes: Sequence[Response], traits: Traits, fault: Round) -> Trait | None:
    """Return a word that writes around the fault have, where older and newer ones agree."""
    oldest, after = _oldest_and_after(writes, traits, fault)
    if len(after) < MIN_WRITES:
        return None
    finished = [*oldest, *after[: len(after) // 2]]  # the newest may still be in progress
    usual = set.union(*finished)
    columns = {(t.table, t.column) for t in filter(_is_word, set.intersection(*finished))}
    others = (
        trait
        for write in writes
        if write.end_ns > fault.start_ns - RUNNING_NS and write.start_ns <= fault.end_ns
        for trait in traits[write.stored] - usual
        if _is_word(trait) and (trait.table, trait.column) in columns
    )
    return min(others, default=None)


def _is_word(trait: Trait) -> bool:
    """Whether a trait is a word, and not a number or NULL.

    Only a word can show that a job is stuck. A job that succeeded on a second attempt also differs
    from the others, but in its number of attempts and in whether its last error is NULL.
    """
    return trait.content != "null" and trait.content.strip("'")[:1].isalpha()


def _oldest_and_after(
    writes: Sequence[Response], traits: Traits, fault: Round
) -> tuple[list[set[Trait]], list[set[Trait]]]:
    before = [traits[write.stored] for write in writes if write.end_ns < fault.start_ns]
    after = [traits[write.stored] for write in writes if write.start_ns > fault.end_ns]
    # A worker that stopped in the fault may not have reached the newer ones.
    return before[: max(len(before) // 4, MIN_WRITES)], after
