"""How the write quorum changes without interrupting writes. Pure.

k is the number of followers that a write waits for. A promotion relies on the floor f: no
acknowledged write is on fewer than f followers. So f must never be too high:

- From k=1 to 3: k rises at once. f follows once all older entries are on 3 followers (rule 24).
- From k=3 to 1: enough nodes have to know the lower f first. Then k and f fall (rule 25).
"""

from copy import replace
from dataclasses import dataclass

from kv_app.core.membership import confirmations_of


@dataclass(frozen=True, slots=True)
class Pending:
    """A change that waits until enough followers hold its config record.

    Attributes:
        seq: The position of the record.
        write_quorum: The new k, or the new f.
    """

    seq: int
    write_quorum: int


@dataclass(frozen=True, slots=True)
class Quorums:
    """The write quorum of an epoch, and the change in progress.

    Attributes:
        write_quorum: The k of new writes.
        floor: f.
        wanted: The k that was last configured.
        lowering: k falls to this value, below f, once enough voters hold its record.
        raising: f rises to this value once enough voters hold everything up to its record.
    """

    write_quorum: int
    floor: int
    wanted: int
    lowering: Pending | None = None
    raising: Pending | None = None

    @property
    def is_changing(self) -> bool:
        """True while a change is in progress."""
        return self.lowering is not None or self.raising is not None


@dataclass(frozen=True, slots=True)
class QuorumConfig:
    """k, f and the wanted k, as a config record of the log has them."""

    write_quorum: int
    floor: int
    wanted: int


def begin(now: Quorums, wanted: int, seq: int) -> tuple[Quorums, QuorumConfig]:
    """Begins to change k; the caller has to append the config record.

    Args:
        now: The current quorums, with no lowering in progress.
        wanted: The new k, from 0 to n.
        seq: The position that the record will have.
    """
    if wanted >= now.floor:
        # k changes at once, for new writes. The record keeps the old f: older writes may be on no
        # more followers than that.
        raising = Pending(seq, wanted) if wanted > now.floor else None
        changed = Quorums(wanted, now.floor, wanted, raising=raising)
        return changed, QuorumConfig(wanted, now.floor, wanted)
    # The record has the lower f at once, while k stays as it is. A promotion that finds the record
    # asks for more followers than necessary, which is safe. k falls once every promotion finds it.
    changed = replace(now, wanted=wanted, lowering=Pending(seq, wanted), raising=None)
    return changed, QuorumConfig(wanted, wanted, wanted)


def resume(now: Quorums, k: int, seq: int) -> tuple[Quorums, QuorumConfig]:
    """Raises k toward the configured value; the caller has to append the config record.

    Args:
        now: The current quorums, with k below the configured value and no lowering in progress.
        k: The new k, at most the configured value.
        seq: The position that the record will have.
    """
    changed, record = begin(now, k, seq)
    return replace(changed, wanted=now.wanted), replace(record, wanted=now.wanted)


def may_lower(now: Quorums, acks: int, followers: int) -> bool:
    """Returns whether enough voters hold a lowering's record for every promotion to find it.

    Args:
        now: The quorums.
        acks: How many voters have acknowledged the record; the leader's disk has it too.
        followers: n.
    """
    return now.lowering is not None and acks >= confirmations_of(now.floor, followers)


def lower(now: Quorums) -> tuple[Quorums, QuorumConfig]:
    """Puts a lowering into effect; the caller has to append the config record."""
    k = now.lowering.write_quorum if now.lowering is not None else now.write_quorum
    return Quorums(k, k, now.wanted), QuorumConfig(k, k, now.wanted)


def may_raise_floor(now: Quorums, holders: int) -> bool:
    """Returns whether f may rise.

    Args:
        now: The quorums.
        holders: How many voters hold everything up to the record of the raise.
    """
    return now.lowering is None and now.raising is not None and holders >= now.raising.write_quorum


def raise_floor(now: Quorums) -> tuple[Quorums, QuorumConfig]:
    """Raises f; the caller has to append the config record."""
    f = now.raising.write_quorum if now.raising is not None else now.floor
    return replace(now, floor=f, raising=None), QuorumConfig(now.write_quorum, f, now.wanted)
