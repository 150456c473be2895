"""The request for a promotion, and its results. No logic."""

from collections.abc import Mapping
from dataclasses import dataclass

from kv_app.core.calls import Probed
from kv_app.core.membership import BaseRecord, Promise
from kv_app.core.new_epoch import SealQuorum


@dataclass(frozen=True, slots=True)
class PromotionRequest:
    """A request for a promotion.

    Attributes:
        urls: The nodes to ask; all members if empty.
        write_quorum: The k to use; if None, the k that was last configured.
        force: True to promote even if acknowledged writes may be lost.
        is_own: True if the node is promoting itself, in which case it yields to any other leader.
    """

    urls: tuple[str, ...] = ()
    write_quorum: int | None = None
    force: bool = False
    is_own: bool = False


@dataclass(frozen=True, slots=True)
class Outlook:
    """What a promotion would do now. It may still fail, because no node has promised anything.

    Attributes:
        epoch: The epoch that the node would lead.
        write_quorum: The k with which that epoch would begin.
        leads_already: True if the node is already the leader of that epoch, so nothing would
            change.
        refusal: Why the promotion would be refused; empty if it would not.
        seal_quorum: Whether the reachable nodes are enough.
        nodes: Their answers by URL, with this node's own.
    """

    epoch: int
    write_quorum: int
    leads_already: bool
    refusal: str
    seal_quorum: SealQuorum
    nodes: Mapping[str, Probed]


@dataclass(frozen=True, slots=True)
class PromotionResult:
    """The result of a promotion.

    Attributes:
        epoch: The epoch that this node leads now.
        sealed: The URLs of the voters that were sealed; empty if the node was already the leader.
        write_quorum: The k in effect.
        required: How many followers have to be sealed if the old leader is not.
        holes_filled: How many positions no node held.
        entries: The last position of the merged log.
        may_have_lost: After a forced promotion, which writes may be lost; otherwise empty.
    """

    epoch: int
    sealed: tuple[str, ...]
    write_quorum: int
    required: int
    holes_filled: int
    entries: int
    may_have_lost: str


@dataclass(frozen=True, slots=True)
class NewEpoch:
    """The result of an attempt: this node holds the base of a new epoch, which is not open yet.

    Attributes:
        base: How the new epoch begins.
        promise: The promise of the sealed nodes, and of this one.
        is_blank: True if the node was not a voter before, because it had started without its data.
        result: Returned to the caller once the epoch is open.
    """

    base: BaseRecord
    promise: Promise
    is_blank: bool
    result: PromotionResult
