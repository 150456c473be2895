"""The requests and responses that nodes exchange during a promotion. No logic.

They go over HTTP, not over the replication channel. Nodes of other versions read the tags and the
names of the fields: these may not change, though the classes may be renamed.
"""

from typing import Annotated

import msgspec

from kv_app.core.bounds import MAX_FOLLOWERS, Label, Name, Seq, Url
from kv_app.core.membership import BaseRecord, Config, Promise
from kv_app.core.messages import Entry, SeqRange

# --- questions ---------------------------------------------------------------------------------


class Probe(msgspec.Struct, frozen=True, tag="Probe"):
    """Asks a node for its state, and changes nothing."""


class Seal(msgspec.Struct, frozen=True, tag="Seal"):
    """Asks a node to reject everything from older epochs, and to report what it holds.

    Attributes:
        cluster_id: The cluster for which the promise holds.
        promise: The promise that the node is asked for.
    """

    cluster_id: Label
    promise: Promise


class CheckPromise(msgspec.Struct, frozen=True, tag="Check"):
    """Asks a node whether its promise still holds: it may have lost the promise with its data.

    Attributes:
        promise: The promise that the node gave.
        incarnation: The node's incarnation then. If it has another one now, it has lost its data.
    """

    promise: Promise
    incarnation: Label


class Fetch(msgspec.Struct, frozen=True, tag="Fetch"):
    """Asks a sealed node for entries of its log.

    Attributes:
        promise: The promise that the node gave.
        incarnation: The node's incarnation then.
        ranges: The positions of the entries; the node has said that it holds them.
    """

    promise: Promise
    incarnation: Label
    ranges: list[SeqRange]


class RemindLeader(msgspec.Struct, frozen=True, tag="Recall"):
    """Tells a node that it was the leader, since a leader that lost its data does not know that.

    The answer is that to a ``Probe``.

    Attributes:
        cluster_id: The cluster that the node led.
        leader_id: The leader's name; a node with another name does nothing.
        urls: All members.
    """

    cluster_id: Label
    leader_id: Label
    urls: Annotated[tuple[Url, ...], msgspec.Meta(max_length=MAX_FOLLOWERS + 1)]


class FetchSnapshot(msgspec.Struct, frozen=True, tag="FetchWhole"):
    """Asks a sealed node for its committed state: the versions and the idempotency keys.

    Attributes:
        promise: The promise that the node gave.
        incarnation: The node's incarnation then.
    """

    promise: Promise
    incarnation: Label


Question = Probe | Seal | CheckPromise | Fetch | RemindLeader

# --- answers -----------------------------------------------------------------------------------


class NodeInfo(msgspec.Struct, frozen=True):
    """A node's name, base and configuration, which decide whether it counts toward a promotion.

    Attributes:
        node_id: Its name.
        incarnation: Changes whenever the node starts without its data.
        base: The base with which its log began; None makes it a learner.
        config: The newest configuration that it holds, committed or not.
        config_epoch: The epoch of that configuration's record; 0 if it comes from the base.
        config_seq: The seq of that record; 0 if it comes from the base.
    """

    node_id: Name
    incarnation: Label
    base: BaseRecord | None
    config: Config | None
    config_epoch: Seq
    config_seq: Seq


class Probed(NodeInfo, frozen=True, tag="Probed"):
    """The state of a node.

    Attributes:
        cluster_id: The cluster whose entries it holds; empty if it is new.
        promised: The newest epoch that it has promised.
        contiguous: It holds every position up to here.
        max_seq: The highest position that it holds.
        holes: How many positions below ``max_seq`` it is missing.
        is_leading: True if it accepts writes as the leader of its epoch.
        leader_url: The URL of the last leader that it knows.
    """

    cluster_id: Label
    promised: Seq
    contiguous: Seq
    max_seq: Seq
    holes: Seq
    is_leading: bool
    leader_url: Url | None


class Sealed(NodeInfo, frozen=True, tag="Sealed"):
    """A node has durably recorded the promise, and reports what it holds.

    It will acknowledge no further entry of the old epoch. The entries that it lists are as durable
    as acknowledged ones.

    Attributes:
        settled: It holds everything up to here, and knows that it is committed.
        start: Its log begins after this position. Of older entries only key versions are left.
        contiguous: It holds every position up to here.
        above: The positions that it holds above ``contiguous``, ascending.
    """

    settled: Seq
    start: Seq
    contiguous: Seq
    above: list[SeqRange]


class Rejected(msgspec.Struct, frozen=True, tag="Denied"):
    """A node rejects the request.

    Attributes:
        reason: A clause for the log.
        promised: The newest epoch that it has promised.
    """

    reason: str
    promised: Seq


class PromiseHolds(msgspec.Struct, frozen=True, tag="Held"):
    """A node's promise still holds."""


class Fetched(msgspec.Struct, frozen=True, tag="Fetched"):
    """The first of the requested entries, at least one. The caller requests the rest again.

    Attributes:
        entries: Ascending.
    """

    entries: list[Entry]


Answer = Probed | Sealed | Rejected | PromiseHolds | Fetched
