"""Cluster members, majorities, promises, and a node's persistent metadata. Pure."""

from collections.abc import Collection, Sequence
from enum import StrEnum
from typing import Annotated, Final

import msgspec

from kv_app.core.bounds import MAX_FOLLOWERS, Label, Name, Quorum, Seq, Url

# Version of the database's layout. The structs below are written to the disk with the names of
# their fields: a changed name needs a new version, or ``rename`` as in ``HardState``.
FORMAT: Final = 2

Position = tuple[int, int]
NO_POSITION: Final[Position] = (0, 0)


class Role(StrEnum):
    """A node's role in its cluster."""

    LEADER = "leader"
    FOLLOWER = "follower"


class Member(msgspec.Struct, frozen=True):
    """A node of the cluster, leader or follower.

    Attributes:
        node_id: Its name; empty if the leader had not heard from it when the cluster was formed.
        url: Its URL for the other nodes, which identifies the member.
    """

    node_id: Label
    url: Url


class Config(msgspec.Struct, frozen=True):
    """The cluster's members and write quorum.

    Attributes:
        members: All nodes, fixed when the cluster is formed (rule 1). The first one is its first
            leader. n, the number of followers, is one less.
        write_quorum: k.
        floor: f: no acknowledged write is on fewer followers.
        wanted: The k that an operator configured. After a promotion with few nodes, k may be lower.
    """

    members: Annotated[tuple[Member, ...], msgspec.Meta(max_length=MAX_FOLLOWERS + 1)]
    write_quorum: Quorum
    floor: Quorum
    wanted: Quorum


class BaseRecord(msgspec.Struct, frozen=True):
    """The base of an epoch: how the epoch began.

    Attributes:
        epoch: The number of the epoch that began.
        leader_id: The name of its leader.
        leader_incarnation: The leader's incarnation when the epoch began. If the node has another
            one now, it has lost its data since.
        config: The configuration with which the epoch began.
        position: The last seq of earlier epochs. The base is everything up to there.
        forced: The last epoch that began with a forced promotion, or 0 if none did. Writes that
            were committed before it may be lost.
        founders: The incarnations, by URL, of the followers that were empty when the cluster was
            formed. A node that still has the same one has never lost its data or a promise.
    """

    epoch: Seq
    leader_id: Name
    leader_incarnation: Label
    config: Config
    position: Seq = 0
    forced: Seq = 0
    founders: Annotated[dict[Url, Label], msgspec.Meta(max_length=MAX_FOLLOWERS)] = {}


class Promise(msgspec.Struct, frozen=True):
    """A node's promise to accept nothing of older epochs, or of another attempt at this epoch.

    Attributes:
        epoch: The oldest epoch that the node still accepts.
        leader_id: The node that is the leader of the epoch, or the candidate for it.
        attempt: Random, so that any two attempts differ, even of the same node.
    """

    epoch: Seq
    leader_id: Label
    attempt: Label = ""


class HardState(msgspec.Struct, frozen=True, rename={"checkpointed": "folded"}):
    """The metadata of a node that survives a crash (the name is etcd's).

    On the disk ``checkpointed`` is still called ``folded``.

    Attributes:
        node_id: The node's name.
        role: The role in its settings when it was new.
        incarnation: Changes whenever the node starts without its data.
        cluster_id: The cluster whose entries it holds; empty if it belongs to none.
        promise: The newest promise that it gave.
        base: The base with which its log began; None makes it a learner.
        learned: For a learner, the epoch to whose log its entries belong.
        checkpointed: Everything at or below is in the versions, and the log begins above.
        stable: Everything at or below was committed when this was written.
        generation: Which of the two sets of versions on disk is in use. A snapshot that replaces
            everything is written to the other set first.
        format: Version of the database's layout.
    """

    node_id: str
    role: Role
    incarnation: str
    cluster_id: str = ""
    promise: Promise | None = None
    base: BaseRecord | None = None
    learned: int = 0
    checkpointed: Position = NO_POSITION
    stable: Position = NO_POSITION
    generation: int = 0
    format: int = FORMAT


def electors_of(members: Sequence[Member]) -> tuple[str, ...]:
    """Returns the URLs of the electors: the nodes of which a promotion needs a majority (rule 2).

    They are all members if their number is odd, else all but the first leader. With 6 electors a
    majority would be 4, and could lose 2 nodes; with 5 it is 3, and can lose 2 as well.

    Args:
        members: All members, the first leader first.
    """
    urls = tuple(member.url for member in members)
    return urls if len(urls) % 2 else urls[1:]


def majority_of(members: int) -> int:
    """Returns how many electors are a majority in a cluster with this many members."""
    electors = members if members % 2 else members - 1
    return max(1, electors // 2 + 1)


def has_majority(members: Sequence[Member], urls: Collection[str]) -> bool:
    """Returns whether these members are a majority of the electors."""
    return sum(url in urls for url in electors_of(members)) >= majority_of(len(members))


def named_url(members: Sequence[Member], node_id: str) -> str | None:
    """Returns the URL of the member with this name; None unless exactly one has it."""
    named = [member.url for member in members if member.node_id == node_id]
    return named[0] if len(named) == 1 else None


def confirmations_of(floor: int, followers: int) -> int:
    """Returns how many followers must confirm that a node is still the leader: min(f, ⌈n/2⌉).

    A promotion seals a majority of the electors, and also n - f + 1 followers unless it seals the
    leader. It therefore seals one of any this many voters, or the leader itself, which then knows
    about it. If none of these voters has promised a newer epoch, no newer epoch has begun.

    Args:
        floor: f.
        followers: n.
    """
    return min(floor, (followers + 1) // 2)


def allows(promise: Promise | None, wanted: Promise) -> bool:
    """Returns whether a node may make a promise, given its last one (rule 8).

    It may promise a newer epoch, or repeat the same promise. It may not promise one epoch to two
    attempts, even of the same node: each would merge a log of its own, and there would be two
    entries at one position.

    Args:
        promise: The node's last promise, if any.
        wanted: The promise that is asked for.
    """
    return promise is None or wanted.epoch > promise.epoch or wanted == promise
