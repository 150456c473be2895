"""Log entries, versions, and the messages of the replication channel. No logic.

Each message is a MessagePack array whose first element is its tag. The order of the fields is the
wire format: any change of the fields needs a new ``PROTOCOL_VERSION``.
"""

from enum import IntEnum
from typing import Annotated, Final

import msgspec

from kv_app.core.bounds import (
    MAX_BATCH_ENTRIES,
    MAX_BATCH_LIMIT_OPERATIONS,
    MAX_IDEMPOTENCY_KEY_BYTES,
    MAX_KEY_LIMIT_BYTES,
    MAX_VALUE_LIMIT_BYTES,
    Label,
    Name,
    Place,
    Seq,
    Url,
)
from kv_app.core.membership import BaseRecord, Position

PROTOCOL_VERSION = 4
# What msgspec raises for bytes that are not a valid message. Two of the errors are Python's own:
# for text that is not UTF-8, and for nesting that is too deep.
DECODE_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
# For messages and for the disk: an entry has the same bytes in both places.
encode: Final = msgspec.msgpack.Encoder().encode
# Why a channel was closed, as codes of WebSocket close frames: 4000 to 4999 are an application's.
CLOSE_NORMAL = 1000
CLOSE_REFUSED = 4000
CLOSE_PROTOCOL = 4001
CLOSE_REPLACED = 4002
CLOSE_SILENT = 4003
# A close frame holds 125 bytes, two of them the code.
MAX_CLOSE_REASON_BYTES = 123

Key = Annotated[str, msgspec.Meta(max_length=MAX_KEY_LIMIT_BYTES)]
Value = Annotated[str, msgspec.Meta(max_length=MAX_VALUE_LIMIT_BYTES)]
IdempotencyKey = Annotated[str, msgspec.Meta(max_length=MAX_IDEMPOTENCY_KEY_BYTES)]
Digest = Annotated[bytes, msgspec.Meta(max_length=16)]


def close_reason(text: str) -> str:
    """Truncates a text to fit into a close frame."""
    return text.encode()[:MAX_CLOSE_REASON_BYTES].decode(errors="ignore")


class Operation(IntEnum):
    """What a log entry does. The numbers are the wire format."""

    NOOP = 0
    PUT = 1
    DELETE = 2
    CONFIG = 3
    BATCH = 4


class Change(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """What a batch does to one key: a value puts it, None deletes it."""

    key: Key
    value: Value | None


class Entry(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One operation at one position ``(epoch, seq)``; a batch is one operation (rule 29).

    Attributes:
        epoch: Leader generation, from 1.
        seq: Position in the log, from 1, without gaps on the leader.
        operation: An ``Operation``.
        key: The key of a put or a delete, never empty. All other operations have an empty key. For
            a config record that makes the configuration the version of the key "", which no client
            can write.
        value: The value of a put, the JSON text of a config record, else None.
        idempotency_key: The client's idempotency key. It is replicated so that the next leader
            knows it too.
        changes: What a batch does, each key once; empty for all other operations.
    """

    epoch: Place
    seq: Place
    operation: Annotated[int, msgspec.Meta(ge=0, le=4)]
    key: Key
    value: Value | None
    idempotency_key: IdempotencyKey | None
    changes: Annotated[tuple[Change, ...], msgspec.Meta(max_length=MAX_BATCH_LIMIT_OPERATIONS)] = ()

    @property
    def position(self) -> Position:
        """Its epoch and seq."""
        return self.epoch, self.seq


class Version(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The value of a key, None after a deletion, and the position of the entry that wrote it."""

    value: Value | None
    epoch: Seq
    seq: Seq

    @property
    def position(self) -> Position:
        """Its epoch and seq."""
        return self.epoch, self.seq


class SeqRange(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """All positions from ``first`` to ``last``, both included."""

    first: Place
    last: Place


# --- leader to follower ----------------------------------------------------------------------


class Hello(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """The leader's first message. It sends nothing more before the follower's ``Welcome``.

    Attributes:
        protocol: ``PROTOCOL_VERSION``.
        cluster_id: The leader's cluster.
        epoch: The epoch that the leader leads, or will lead once enough nodes hold its base.
        leader_id: The leader's name.
        leader_url: Where clients reach the leader.
        last_seq: The newest position of the leader's log.
        attempt: The attempt of the leader's promise: two attempts may want to lead one epoch.
        is_formed: False while the leader is still forming its cluster.
    """

    protocol: int
    cluster_id: Name
    epoch: Seq
    leader_id: Name
    leader_url: Url
    last_seq: Seq
    attempt: Label
    is_formed: bool


class Entries(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """Log entries, not always in the order of their positions.

    Attributes:
        entries: At least one.
        stable_seq: The leader's commit position: everything at or below is committed.
    """

    entries: Annotated[list[Entry], msgspec.Meta(max_length=MAX_BATCH_ENTRIES)]
    stable_seq: Seq


class RawEntries(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """``Entries`` as the leader sends it: each entry was encoded once for all links."""

    entries: list[msgspec.Raw]
    stable_seq: int


class Delayed(msgspec.Struct, array_like=True, frozen=True, tag=11):
    """Log entries with an injected link delay: the follower holds each back until it is due.

    Attributes:
        entries: At least one.
        stable_seq: As in ``Entries``.
        wait_ns: How long the follower holds back each entry.
        is_fifo: True if no entry may overtake those that were sent earlier.
    """

    entries: Annotated[list[Entry], msgspec.Meta(max_length=MAX_BATCH_ENTRIES)]
    stable_seq: Seq
    wait_ns: list[Seq]
    is_fifo: bool


class RawDelayed(msgspec.Struct, array_like=True, frozen=True, tag=11):
    """``Delayed`` as the leader sends it."""

    entries: list[msgspec.Raw]
    stable_seq: int
    wait_ns: list[int]
    is_fifo: bool


class Lost(msgspec.Struct, array_like=True, frozen=True, tag=12):
    """The link was cut by fault injection: the follower drops the entries that it is delaying."""


class Heartbeat(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """Shows that the leader is alive, and how far its log goes; an empty ``Ack`` answers it."""

    last_seq: Seq
    stable_seq: Seq


class SnapshotBegin(msgspec.Struct, array_like=True, frozen=True, tag=4):
    """A snapshot of the leader's committed state follows; an unfinished earlier one is dropped.

    The leader sends no entries until the snapshot has ended, and the follower ignores any.

    Attributes:
        stable_seq: The snapshot's position. It holds everything at or below; single versions may be
            newer.
        since: 0 for a full snapshot. Otherwise the snapshot has only the versions above ``since``,
            the position of the previous snapshot on the same channel.
    """

    stable_seq: Seq
    since: Seq


class SnapshotChunk(msgspec.Struct, array_like=True, frozen=True, tag=5):
    """Some keys of one bucket with their newest versions; the buckets come in ascending order.

    Attributes:
        bucket: Number of the bucket of all these keys.
        ends_bucket: True in a bucket's last chunk.
        versions: A ``dict[str, Version]``. A full snapshot may omit deletions, because the follower
            drops all keys that are not in it. A snapshot with ``since`` must include them all.
        digest: BLAKE2b (16 bytes) over the previous chunk's digest and these fields. It lets the
            follower reject a corrupt or out-of-order chunk before applying any of it.
    """

    bucket: int
    ends_bucket: bool
    versions: msgspec.Raw
    digest: Digest


class RememberedWrite(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The idempotency key of a write, retained after its entry is trimmed so that a retry works."""

    idempotency_key: IdempotencyKey
    fingerprint: Digest
    epoch: Place
    seq: Place


class SnapshotKeys(msgspec.Struct, array_like=True, frozen=True, tag=6):
    """Some of the writes whose idempotency keys are remembered, oldest first."""

    writes: list[RememberedWrite]


class SnapshotEnd(msgspec.Struct, array_like=True, frozen=True, tag=7):
    """The follower now holds everything at or below the snapshot's position.

    Attributes:
        digest: The digest of the last chunk.
    """

    digest: Digest


class Base(msgspec.Struct, array_like=True, frozen=True, tag=8):
    """Makes the follower a voter: all entries of the epoch's base were sent before.

    Attributes:
        record: The base.
        incarnation: The follower's, from its welcome. A follower that was wiped since then has
            another one, and ignores the message: it no longer holds those entries.
    """

    record: BaseRecord
    incarnation: Label


class Replace(msgspec.Struct, array_like=True, frozen=True, tag=9):
    """Tells a follower that its entries above a position belong to an older epoch.

    The entries and snapshots that follow replace them. A voter keeps its old log until ``Base``
    arrives, then changes to the new one in one step (rule 15). A learner drops its log at once.

    Attributes:
        keep: Entries at or below this seq are the same in the new epoch, and stay.
    """

    keep: Seq


class Confirm(msgspec.Struct, array_like=True, frozen=True, tag=10):
    """Asks whether the follower still follows this leader, and has promised no newer epoch.

    Attributes:
        round: The number of the leadership check. A reply also answers all earlier checks.
    """

    round: Seq


LeaderMessage = (
    Hello
    | Entries
    | Delayed
    | Lost
    | Heartbeat
    | SnapshotBegin
    | SnapshotChunk
    | SnapshotKeys
    | SnapshotEnd
    | Base
    | Replace
    | Confirm
)

# --- follower to leader ----------------------------------------------------------------------


class Welcome(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """Answers a ``Hello``: who the follower is and what it holds.

    Attributes:
        node_id: The follower's name; acknowledgments count once per name.
        start_id: Changes each time the process starts.
        cluster_id: The cluster whose entries it holds; empty if it holds none.
        epoch: The epoch to whose log the positions below belong; 0 if it holds none. In the log of
            another epoch the same seq may be another entry.
        contiguous: It holds every position up to here.
        above: The positions that it holds above ``contiguous``, ascending.
        incarnation: Changes whenever the follower starts without its data.
        base_epoch: The epoch of its base; 0 if it has none, and is a learner.
        is_durable: True if it acknowledges entries only once they are on its disk.
        settled: It holds everything up to here, and knows that it is committed. So these entries
            are the same in every later epoch, and need not be sent again.
    """

    node_id: Name
    start_id: Label
    cluster_id: Label
    epoch: Seq
    contiguous: Seq
    above: list[SeqRange]
    incarnation: Label
    base_epoch: Seq
    is_durable: bool
    settled: Seq


class Ack(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """The follower holds these entries. Empty, it answers a heartbeat."""

    ranges: list[SeqRange]


class CaughtUp(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """Acknowledges a complete snapshot, which is as durable as the entries of an ``Ack``.

    Attributes:
        contiguous: It holds everything up to here.
    """

    contiguous: Seq


class Refusal(msgspec.Struct, array_like=True, frozen=True, tag=4):
    """Says why the follower does not follow this leader, before it closes the channel.

    Attributes:
        reason: A clause for the log.
        promised: The epoch that the follower has promised if that is why it refuses, otherwise 0.
            An epoch of another cluster is revealed only to a leader that is still forming its own.
        cluster_id: The cluster of that promise, if it is the leader's own. Otherwise empty, because
            a node that knows a cluster's ID can act as a member. Older protocol versions omit this
            field.
    """

    reason: str
    promised: Seq
    cluster_id: Label = ""


class BaseHeld(msgspec.Struct, array_like=True, frozen=True, tag=5):
    """The follower holds the base of an epoch, and so is a voter of it."""

    epoch: Seq


class Confirmed(msgspec.Struct, array_like=True, frozen=True, tag=6):
    """The follower still follows this leader: it has promised no newer epoch.

    Attributes:
        round: The number of the leadership check.
    """

    round: Seq


FollowerMessage = Welcome | Ack | CaughtUp | Refusal | BaseHeld | Confirmed
