"""The requests and answers of the HTTP API, as OpenAPI describes them. No logic."""

from enum import StrEnum
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field

from kv_app.core.bounds import MAX_FOLLOWERS
from kv_app.core.delays import MAX_DELAY_LIMIT_MS
from kv_app.core.membership import Role


class ErrorDetail(BaseModel):
    """What went wrong; further members depend on the code."""

    code: str = Field(description="Stable name of the error.")
    message: str = Field(description="One sentence: what happened, and what to do.")
    definite: bool = Field(description="True: the request had no effect and never will.")
    reason: str | None = Field(None, description="Finer cause of not_attempted and not_ready.")
    limit: str | None = Field(None, description="Name of the limit that was exceeded.")
    leader_url: str | None = Field(None, description="URL of the leader, if known.")
    epoch: int | None = Field(None, description="With seq the position of the entry, if any.")
    seq: int | None = Field(None, description="See epoch.")
    contiguous: int | None = Field(None, description="On a read: the replica has all up to here.")
    follower_acks: int | None = Field(None, description="On a write: acknowledgments so far.")
    required: int | None = Field(None, description="On a write: the write quorum that it needed.")


class ErrorBody(BaseModel):
    """Every error has this shape."""

    error: ErrorDetail


class PutRequest(BaseModel):
    """Body of a put."""

    value: str = Field(description="Any text of up to MAX_VALUE_BYTES in UTF-8; may be empty.")


class WriteAnswer(BaseModel):
    """A committed write."""

    key: str
    value: str | None = Field(description="The new value; null after a delete.")
    epoch: int
    seq: int
    follower_acks: int = Field(description="Followers that had acknowledged the write by then.")
    quorum_met: bool = True


class PutOperation(BaseModel):
    """A put in a batch."""

    model_config = ConfigDict(extra="forbid")

    op: Literal["put"]
    key: str = Field(min_length=1)
    value: str


class DeleteOperation(BaseModel):
    """A delete in a batch."""

    model_config = ConfigDict(extra="forbid")

    op: Literal["delete"]
    key: str = Field(min_length=1)


class BatchRequest(BaseModel):
    """Body of a batch."""

    model_config = ConfigDict(extra="forbid")

    operations: list[Annotated[PutOperation | DeleteOperation, Field(discriminator="op")]] = Field(
        min_length=1,
        description="At most MAX_BATCH_OPERATIONS. The last operation on a key wins.",
    )


class BatchAnswer(BaseModel):
    """A committed batch."""

    results: list[WriteAnswer] = Field(description="One per operation, in the same order.")


class ReadAnswer(BaseModel):
    """A value and its version."""

    key: str
    value: str
    epoch: int
    seq: int


class HealthAnswer(BaseModel):
    """The node runs."""

    status: str = "ok"
    role: Role
    node_id: str
    epoch: int
    start_id: str = Field(description="New at every start of the process.")
    durable: bool = Field(description="True if the node has a disk (DATA_DIR is set).")


class ReadyAnswer(BaseModel):
    """The node is ready for its role."""

    status: str = "ready"
    role: Role


class QuorumRequest(BaseModel, strict=True):
    """A new write quorum."""

    write_quorum: int = Field(description="From 0 to the number of followers.")


class QuorumAnswer(BaseModel):
    """The write quorum in force."""

    write_quorum: int
    followers: int = Field(description="n, the highest possible quorum.")


class PromoteRequest(BaseModel, strict=True):
    """A promotion."""

    model_config = ConfigDict(extra="forbid")

    members: list[str] = Field(
        default=[],
        max_length=MAX_FOLLOWERS + 1,
        description="URLs of the members to ask; all members if empty.",
    )
    write_quorum: int | None = Field(
        None,
        ge=0,
        le=MAX_FOLLOWERS,
        description="The wanted k; if left out, the k that was wanted last.",
    )
    force: bool = Field(
        default=False,
        description="Promote even if the nodes that answer lack acknowledged writes, which are "
        "then lost.",
    )
    dry_run: bool = Field(
        default=False, description="Only say what the promotion would do; nothing changes."
    )


class PromoteAnswer(BaseModel):
    """The node leads a new epoch, and takes writes."""

    epoch: int
    leader: str = Field(description="Its `NODE_ID`.")
    sealed: list[str] = Field(description="URLs of the voters that promised the new epoch.")
    required: int = Field(description="Followers that had to promise it if the old leader did not.")
    entries: int = Field(description="The last position of the merged log.")
    holes_filled: int = Field(description="Positions of that log that no node held.")
    write_quorum: int = Field(description="The k in force; lower than wanted if nodes are missing.")
    may_have_lost: str = Field(description="After a forced promotion: which writes may be lost.")


class NodeOutlook(BaseModel):
    """A node that answered the node to promote."""

    node_id: str
    url: str
    epoch: int = Field(description="The newest epoch that the node has promised.")
    base_epoch: int = Field(description="The epoch whose base it holds; 0 for a learner.")
    is_voter: bool = Field(description="True if it counts for a promotion.")
    is_leading: bool = Field(description="True if it takes writes.")
    contiguous: int
    max_seq: int
    holes: int


class PromotionOutlook(BaseModel):
    """What a promotion would do now; nothing was changed."""

    epoch: int = Field(description="The epoch that the node would lead, or leads already.")
    leader: str = Field(description="Its `NODE_ID`.")
    leads_already: bool = Field(description="True if it leads, and a promotion changes nothing.")
    refusal: str = Field(description="Why the promotion would be refused; empty if it would not.")
    reason: str = Field(
        description="Why the nodes that answer may lack acknowledged writes; empty if they have "
        "all. `force` promotes all the same."
    )
    write_quorum: int = Field(description="The k with which the epoch would begin.")
    followers: int = Field(description="n.")
    electors: int = Field(description="How many nodes have a vote.")
    majority: int = Field(description="How many electors have to answer.")
    answering: int = Field(description="How many electors answer and have their data.")
    required: int = Field(description="Followers that have to answer if the old leader does not.")
    survivors: int = Field(description="How many followers answer and have their data.")
    is_old_leader_here: bool = Field(description="True if the old leader answers and has its data.")
    missing: list[str] = Field(description="URLs of the members without an answer or without data.")
    nodes: list[NodeOutlook] = Field(description="The nodes that answer, with this one.")


class MemberStatus(BaseModel):
    """A member of the cluster."""

    node_id: str
    url: str


class IsolationState(BaseModel, strict=True):
    """A node's isolation from all other nodes: fault injection."""

    model_config = ConfigDict(extra="forbid")

    isolated: bool = Field(description="True: only clients reach the node.")


class DiskState(BaseModel, strict=True):
    """A delay of a node's disk: fault injection."""

    model_config = ConfigDict(extra="forbid")

    sync_delay_ms: float = Field(
        ge=0, le=MAX_DELAY_LIMIT_MS, description="How much longer each sync takes; 0 ends that."
    )


class StatusAnswer(BaseModel):
    """The state of one node, whatever its role."""

    node_id: str
    url: str = Field(description="Where other nodes reach it: its URL among the members.")
    role: Role
    epoch: int = Field(description="The epoch that the node leads, or has promised.")
    base_epoch: int = Field(description="The epoch whose base it holds; 0 for a learner.")
    base_leader: str | None = Field(description="The `NODE_ID` of that epoch's leader.")
    base_position: int = Field(description="The last position of that base.")
    founders: dict[str, str] = Field(
        description="By URL: the incarnations of the followers with which the cluster was made."
    )
    promise: str | None = Field(
        description="`NODE_ID` of the node to which it has promised `epoch`."
    )
    cluster_id: str
    incarnation: str = Field(description="New whenever the node starts without its data.")
    leader_url: str | None
    is_led: bool = Field(description="True while a leader has a channel to it.")
    is_open: bool = Field(description="True if it takes writes.")
    contiguous: int
    max_seq: int
    holes: int
    write_quorum: int | None = Field(description="k, as far as this node knows.")
    floor: int | None = Field(description="f: no acknowledged write is on fewer followers.")
    wanted: int | None = Field(description="The k that was asked for last.")
    config_epoch: int = Field(
        description="With `config_seq` the position of the log entry that last changed these "
        "three; both are 0 if none has since the epoch began."
    )
    config_seq: int = Field(description="See `config_epoch`.")
    members: list[MemberStatus]
    durable: bool
    isolated: bool = Field(description="True if it is cut off from all other nodes on purpose.")


class LinkDelays(BaseModel, strict=True):
    """The delays of the link to one follower, in milliseconds."""

    model_config = ConfigDict(extra="forbid")

    delay_ms: list[float | list[float]] = Field(
        description="Delay of entries: `[constant]`, `[least, longest]`, or quantiles as "
        "`[share, ms]`, such as `[[0, 1], [0.5, 2], [1, 30]]`."
    )
    ack_ms: float = Field(default=0.0, description="Delay of each acknowledgment.")


class DelaysRequest(BaseModel, strict=True):
    """New link delays, in milliseconds."""

    min_delay_ms: float = Field(ge=0)
    max_delay_ms: float = Field(ge=0)
    links: dict[str, LinkDelays] = Field(
        default={}, description="By URL: the links of followers that differ from that range."
    )


class DelaysAnswer(BaseModel):
    """The link delays in force."""

    min_delay_ms: float
    max_delay_ms: float
    delay_model: str
    links: dict[str, LinkDelays] | None = Field(
        default=None,
        description="By URL: the links that differ from that range; absent if none does.",
    )


class WaitsAnswer(BaseModel):
    """How long writes have waited, or would have, for each number of followers."""

    waits: dict[int, list[list[float]]] = Field(
        description="By k: `[ms, writes]` for each wait that occurred, exact to 1%. They are of a "
        "sample of all writes since this leader began, and k=0 has the whole sample."
    )
    ranks: dict[str, list[int]] = Field(
        description="By URL: how often that follower was the first to acknowledge, the second ..."
    )


class LinkStatus(BaseModel):
    """A follower, as far as the leader knows."""

    node_id: str | None = Field(description="Null until the follower has answered once.")
    epoch: int
    contiguous: int
    max_seq: int
    holes: int
    connected: bool
    learner: bool
    durable: bool | None = Field(
        description="True if it has a disk; null until it has answered once."
    )
    detail: str = Field(description="Why the follower is not connected; empty if it is.")


class LinkState(StrEnum):
    """Whether a link works, or is cut on purpose."""

    UP = "up"
    DOWN = "down"


class LinkRequest(BaseModel):
    """The new state of a link."""

    state: LinkState


class LinksAnswer(BaseModel):
    """Positions of all replicas, without their data."""

    epoch: int
    last_seq: int = Field(description="The newest entry of the leader's log.")
    stable_seq: int = Field(description="All entries up to here are committed.")
    links: dict[str, LinkStatus]


class ReplicaStatusAnswer(BaseModel):
    """The data and the position of every replica."""

    epoch: int
    last_seq: int
    stable_seq: int
    leader: dict[str, str]
    followers: dict[str, dict[str, object]] = Field(
        description='By URL: {key: value}, or {"error": {…}} if the follower does not answer.'
    )
    positions: dict[str, LinkStatus]


class DigestAnswer(BaseModel):
    """Digests of a replica at one moment: two replicas with equal digests hold the same data."""

    node_id: str
    role: Role
    epoch: int
    contiguous: int = Field(
        description="It holds all entries up to here; a leader has committed them."
    )
    max_seq: int = Field(description="The newest entry that it holds.")
    keys: int = Field(description="Keys with a value.")
    buckets: list[str] = Field(
        description="A digest for each bucket of keys, over keys, values and versions: 16 "
        "hexadecimal digits."
    )
    versions: dict[str, tuple[int, int]] | None = Field(
        None, description="{key: [epoch, seq]} of the bucket that was asked for."
    )
