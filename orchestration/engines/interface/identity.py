"""Whether two runs were made on the same existing cluster; pure.

Only different cluster identifiers prove that two clusters differ. Different addresses do not,
because one may be a proxy. Neither do different members, because members are replaced.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.revealed import Revealed


class Relation(Enum):
    SAME = auto()
    OTHER = auto()
    UNKNOWN = auto()


class Identity(NamedTuple):
    cluster_id: str
    member_ids: frozenset[str]
    address: str

    def relation_to(self, other: Identity) -> Relation:
        if self.cluster_id and other.cluster_id:
            return Relation.SAME if self.cluster_id == other.cluster_id else Relation.OTHER
        if self.member_ids & other.member_ids or self.address == other.address:
            return Relation.SAME
        return Relation.UNKNOWN


def identify(engine: Engine, url: str, first: Revealed, later: Iterable[Revealed] = ()) -> Identity:
    """Combine what a cluster revealed at the start of a run, and after each of its outages."""
    members = frozenset(first.member_ids).union(*(reading.member_ids for reading in later))
    return Identity(first.cluster_id, members, engine.cluster_address(url))
