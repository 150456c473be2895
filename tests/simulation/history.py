"""The history of a simulated cluster, and the invariants that it must satisfy."""

from bisect import bisect_right, insort
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from kv_app.core.bounds import MAX_SEQ
from kv_app.core.messages import Entry, Operation, Version
from kv_app.replica.idempotency import IdempotencyIndex
from kv_app.replica.state import State
from kv_app.roles.leader import Leader
from kv_app.roles.node import Node

# Some keys change constantly. The others change rarely, so their deletions get purged.
HOT_KEYS, COLD_KEYS = "abc", "defgh"
KEYS = HOT_KEYS + COLD_KEYS
# A check looks up at most this many of the most recent idempotency keys.
CHECKED_KEYS = 30

Position = tuple[int, int]
NO_POSITION: Position = (0, 0)
# One incarnation of a node: its name and its incarnation ID.
Life = tuple[str, str]


class Violation(AssertionError):  # noqa: N818  it is what is looked for
    """The store violated a guarantee."""


@dataclass
class Opening:
    """The opening of an epoch.

    Attributes:
        epoch: The epoch.
        start: Positions up to this one are known only through key versions.
        entries: The epoch of the entry at each later position.
        last: The last position of the base.
    """

    epoch: int
    start: int
    entries: dict[int, int]
    last: int

    def has(self, position: Position) -> bool:
        """Returns whether an entry of an older epoch is in the base, as far as is known."""
        epoch, seq = position
        return seq <= self.start or self.entries.get(seq) == epoch


@dataclass
class Acknowledged:
    """A write that was acknowledged to a client.

    Attributes:
        entry: The log entry.
        holders: The nodes that held the entry when it was acknowledged.
    """

    entry: Entry
    holders: set[Life]


@dataclass
class History:
    """All entries, acknowledgments and epoch openings of a run.

    Attributes:
        lost_lives: The node incarnations whose data was lost.
        idempotency_keys: How many idempotency keys each node remembers.
        entries: Every entry that was ever appended, by position.
        acknowledged: The writes that were acknowledged to clients.
        refused: The values whose writes were definitely refused.
        openings: All epochs that opened.
        joined: The nodes that ever held a base.
        settled: By seq, the entry that some node considers committed, and the nodes that held it
            when that was observed.
        uses: The positions at which each idempotency key was appended.
        keyed: All positions with an idempotency key, ascending.
    """

    lost_lives: set[Life]
    idempotency_keys: int
    entries: dict[Position, Entry] = field(default_factory=dict)
    acknowledged: dict[Position, Acknowledged] = field(default_factory=dict)
    refused: set[str] = field(default_factory=set)
    openings: list[Opening] = field(default_factory=list)
    joined: set[str] = field(default_factory=set)
    settled: dict[int, Acknowledged] = field(default_factory=dict)
    seen: dict[str, dict[str, Version]] = field(default_factory=dict)
    settled_to: dict[str, int] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)
    uses: dict[str, list[Position]] = field(default_factory=dict)
    keyed: list[Position] = field(default_factory=list)

    def count(self, event: str) -> None:
        """Counts an event for the summary of a run."""
        self.counts[event] = self.counts.get(event, 0) + 1

    # --- what happens -----------------------------------------------------------------------------

    def appended(self, leader: Leader, entry: Entry) -> None:
        """Records an appended entry, and checks that its position is unused (I6).

        Its idempotency key must not be one that nodes are still required to remember (I5).
        """
        position = (entry.epoch, entry.seq)
        if position in self.entries:
            raise Violation(f"I6: {position} is {self.entries[position]} and {entry}")
        key = entry.idempotency_key
        if key is not None:
            for earlier in self.uses.get(key, ()):
                if self.is_promised(earlier) and self._is_in_log_of(leader, earlier):
                    raise Violation(f"I5: {key} is at {earlier}, and written again at {position}")
            self.uses.setdefault(key, []).append(position)
            insort(self.keyed, position)
        self.entries[position] = entry

    def is_promised(self, position: Position) -> bool:
        """Returns whether nodes must still remember the idempotency key of a position.

        Every key appended later counts as newer, even if a later epoch dropped its entry: a node
        that held that entry may have evicted other keys to make room for it.
        """
        return self._newer(position) < self.idempotency_keys

    def _newer(self, position: Position) -> int:
        return len(self.keyed) - bisect_right(self.keyed, position)

    def _is_in_log_of(self, leader: Leader, position: Position) -> bool:
        """Returns whether a leader's log contains, or once contained, the entry at a position."""
        entry = self.entries[position]
        if (record := leader.log.get(entry.seq)) is not None:
            return record.entry == entry
        settled = self.settled.get(entry.seq)
        previous = self.acknowledged.get(position)
        if previous is None and settled is not None and settled.entry == entry:
            previous = settled
        return previous is not None and not previous.holders <= self.lost_lives

    def conflicted(self, key: str, position: Position) -> None:
        """Checks a retry that was refused because its key belongs to another write (I5).

        Raises:
            Violation: The key belongs to a newer write that was acknowledged.
        """
        for other in self.uses.get(key, ()):
            previous = self.acknowledged.get(other)
            if other > position and previous is not None and self.is_promised(other):
                self._tolerate_loss(
                    previous, f"I5: {key} means {position} again, {other} was acknowledged"
                )

    def acknowledge(
        self,
        leader: Leader,
        entry: Entry,
        required: int,
        nodes: Iterable[Node],
        names: Iterable[str],
    ) -> None:
        """Records and checks an acknowledgment to a client (I3, I4, I10)."""
        position = (entry.epoch, entry.seq)
        self.count("acknowledged")
        for opening in self.openings:
            if opening.epoch > entry.epoch and not opening.has(position):
                raise Violation(
                    f"I4: {position} acknowledged, and epoch {opening.epoch} began without it"
                )
        if position in self.acknowledged:
            return
        lives = {life_of(node) for node in nodes if holds(node, entry)}
        followers = {life for life in lives if life != leader_life(leader)}
        # A node may have acknowledged before it went down or lost its data.
        running = {node.settings.node_id for node in nodes}
        gone = {name for name, _ in self.lost_lives} | (set(names) - running)
        gone -= {name for name, _ in lives}
        if entry.epoch == leader.epoch and len(followers) + len(gone) < required:
            raise Violation(
                f"I3: {position} acknowledged with k={required}, held by {sorted(followers)}"
            )
        self.acknowledged[position] = Acknowledged(entry, lives)

    def opened(self, leader: Leader) -> None:
        """Records and checks the opening of an epoch (I1, I5, I6)."""
        self.count("openings")
        log = leader.log
        entries = {}
        for seq in range(log.first_seq, log.last_seq + 1):
            record = log.get(seq)
            if record is not None and record.entry.epoch < leader.epoch:
                entries[seq] = record.entry.epoch
                self.check_known(record.entry)
        last = leader.base.position if leader.base is not None else 0
        opening = Opening(leader.epoch, log.first_seq - 1, entries, last)
        if any(other.epoch == leader.epoch for other in self.openings):
            raise Violation(f"epoch {leader.epoch} opened twice")
        for other in self.openings:
            self._check_order(other, opening)
        for position, write in self.acknowledged.items():
            if position[0] < leader.epoch and not opening.has(position):
                self._tolerate_loss(write, f"I1: {position} is lost in epoch {leader.epoch}")
        for write in self.settled.values():
            position = (write.entry.epoch, write.entry.seq)
            if position[0] < leader.epoch and not opening.has(position):
                self._tolerate_loss(
                    write, f"I11: {position} was settled, and {leader.epoch} lacks it"
                )
        self.openings.append(opening)
        self._check_keys(leader)
        self._check_versions(leader)

    def _check_order(self, other: Opening, opening: Opening) -> None:
        """Checks that an entry dropped by one epoch never reappears in a later one."""
        older, newer = sorted((other, opening), key=lambda candidate: candidate.epoch)
        for seq, epoch in newer.entries.items():
            if epoch < older.epoch and seq > older.start and not older.has((epoch, seq)):
                raise Violation(
                    f"({epoch}, {seq}) came back in epoch {newer.epoch}; {older.epoch} began "
                    "without it"
                )

    def _check_keys(self, leader: Leader) -> None:
        """Checks that an idempotency key recurs in the log only after it was evicted (I5)."""
        seen: dict[str, Position] = {}
        for seq in range(leader.log.first_seq, leader.log.last_seq + 1):
            record = leader.log.get(seq)
            key = record.entry.idempotency_key if record is not None else None
            if record is None or key is None:
                continue
            position, before = (record.entry.epoch, seq), seen.get(key)
            if before is not None:
                between = self._newer(before) - self._newer(position) - 1
                if between < self.idempotency_keys:
                    raise Violation(f"I5: {key} is at {before} and at {position}")
            seen[key] = position
        for key, (_, seq) in seen.items():
            remembered = leader.writes.idempotency.find(key)
            if remembered is not None and remembered.seq != seq:
                raise Violation(f"I5: {key} is at {seq} and remembered at {remembered.seq}")

    def check_remembered(self, node: Node) -> None:
        """Checks that a voter remembers the most recent idempotency keys of its data (I5)."""
        index = node.replica.idempotency
        for position in self.keyed[-min(self.idempotency_keys, CHECKED_KEYS) :]:
            acknowledged = self.acknowledged.get(position)
            if acknowledged is None or not holds(node, acknowledged.entry):
                continue
            key = acknowledged.entry.idempotency_key or ""
            remembered = index.find(key)
            if max(self.uses[key]) == position and (
                remembered is None or (remembered.epoch, remembered.seq) != position
            ):
                where = remembered and (remembered.epoch, remembered.seq)
                self._tolerate_loss(
                    acknowledged,
                    f"I5: {node.settings.node_id} remembers {key} at {where}, it is at {position}",
                )

    def _check_versions(self, leader: Leader) -> None:
        """Checks that no key is older than its last acknowledged write (I1), in the log or not."""
        newest: dict[str, Acknowledged] = {}
        for position in sorted(self.acknowledged):
            write = self.acknowledged[position]
            for key in keys_of(write.entry):
                newest[key] = write
        for key, write in newest.items():
            version = leader.state.read(key)
            shown = (version.epoch, version.seq) if version is not None else NO_POSITION
            wanted = (write.entry.epoch, write.entry.seq)
            if shown < wanted and not (version is None and self.was_deleted(key, wanted)):
                self._tolerate_loss(write, f"I1: {key} is at {shown}, acknowledged at {wanted}")

    def was_deleted(self, key: str, since: Position) -> bool:
        """Returns whether a missing key may have been deleted. Replicas purge old deletions."""
        return any(
            position >= since and key in keys_of(entry) and value_of(entry, key) is None
            for position, entry in self.entries.items()
        )

    def _tolerate_loss(self, write: Acknowledged, description: str) -> None:
        """Tolerates a lost write if every node that held it has since lost its data."""
        if not write.holders <= self.lost_lives:
            raise Violation(description)
        self.count("lost with all that held it")

    def check_known(self, entry: Entry) -> None:
        """Checks that an entry is the one appended at its position (I6), and was not refused."""
        if entry.operation == Operation.NOOP:
            self.entries.setdefault((entry.epoch, entry.seq), entry)
        appended = self.entries.get((entry.epoch, entry.seq))
        if appended != entry:
            raise Violation(f"I6: {entry} where {appended} was appended")
        if entry.value in self.refused:
            raise Violation(f"I5: {entry} was definitely refused")

    def check_settled(self, node: Node, nodes: Sequence[Node]) -> None:
        """Checks that committed entries agree on all nodes and in all later epochs (I11)."""
        leader, replica = node.leader or node.pending_leader, node.replica
        settled = leader.stable_seq if leader is not None else replica.settled_seq
        place = f"{node.settings.start_id}/{replica.promised}/{replica.base_epoch}"
        first = self.settled_to.get(place, 0) + 1
        self.settled_to[place] = settled
        for seq in range(first, settled + 1):
            record = leader.log.get(seq) if leader is not None else None
            entry = record.entry if record is not None else replica.log.get(seq)
            previous = self.settled.get(seq)
            if entry is None or (previous is not None and previous.entry == entry):
                continue
            if previous is not None:
                self._tolerate_loss(
                    previous, f"I11: {entry} is settled, and so is {previous.entry}"
                )
            self.settled[seq] = Acknowledged(
                entry, {life_of(holder) for holder in nodes if holds(holder, entry)}
            )

    def check_dropped(self, entry: Entry) -> None:
        """Checks that no later epoch contains an entry that was quarantined as lost (I1)."""
        settled = self.settled.get(entry.seq)
        is_settled = settled is not None and settled.entry == entry
        write = self.acknowledged.get((entry.epoch, entry.seq), settled if is_settled else None)
        position = entry.epoch, entry.seq
        is_deleted = any(self.was_deleted(key, position) for key in keys_of(entry))
        if write is not None and not is_deleted:
            self._tolerate_loss(write, f"{entry} is kept, and is dropped nevertheless")

    def check_node(self, node: Node) -> None:
        """Checks that a key's version on a node never decreases within an epoch (I6)."""
        if node.replica.base_epoch:
            self.joined.add(node.settings.node_id)
        # A learner starts over in each epoch, so its versions may decrease.
        base = node.replica.base_epoch or -node.replica.hard_state.learned
        seen = self.seen.setdefault(f"{node.settings.start_id}/{base}", {})
        for key in KEYS:
            version, before = node.state.read(key), seen.get(key)
            if version is None or version is before:
                continue
            if before is not None and (version.epoch, version.seq) < (before.epoch, before.seq):
                raise Violation(f"I6: {node.settings.node_id} shows {version} of {key} at {before}")
            seen[key] = version

    def floor_of(self, key: str) -> Position:
        """Returns a key's newest acknowledged position whose loss would be a violation."""
        return max(
            (
                position
                for position, write in self.acknowledged.items()
                if key in keys_of(write.entry) and not write.holders <= self.lost_lives
            ),
            default=NO_POSITION,
        )


def keys_of(entry: Entry) -> tuple[str, ...]:
    if entry.operation in {Operation.PUT, Operation.DELETE}:
        return (entry.key,)
    return tuple(change.key for change in entry.changes)


def value_of(entry: Entry, key: str) -> str | None:
    if entry.changes:
        return next(change.value for change in entry.changes if change.key == key)
    return entry.value


def settled_of(node: Node) -> dict[str, Version]:
    """Returns the settled version of each key on a node."""
    beneath = node.state._committed_below
    settled = {}
    for bucket in node.state._buckets:
        for key, newest in bucket.items():
            version = beneath[key][0] if key in beneath else newest
            if version is not None:
                settled[key] = version
    return settled


def check_disk(node: Node) -> None:
    """Checks that a disk's checkpoint matches the node's state, as recovery needs (I12).

    Raises:
        Violation: They differ.
    """
    storage = node.replica.storage
    if storage is None:
        return
    name, settled = node.settings.node_id, settled_of(node)
    storage.append(())  # including changes that wait for the next batch
    on_disk = dict(storage.versions())
    for key, version in on_disk.items():
        shown = settled.get(key)
        if shown is None or (shown.epoch, shown.seq) < (version.epoch, version.seq):
            raise Violation(f"I12: {name} has {key} at {shown}, its disk at {version}")
    for key, shown in settled.items():
        is_folded = shown.value is not None and shown.seq <= storage.hard_state.checkpointed[1]
        if is_folded and on_disk.get(key) != shown:
            raise Violation(f"I12: {name} has {key} at {shown}, its disk at {on_disk.get(key)}")


def check_recovered(node: Node, state: State, idempotency: IdempotencyIndex) -> None:
    """Checks that the state recovered from a disk is what the node held before (I12).

    Raises:
        Violation: They differ.
    """
    name = node.settings.node_id
    if state.digests() != node.state.digests():
        raise Violation(
            f"I12: {name} shows {node.state.values()}, after a restart {state.values()}"
        )
    for write in node.replica.idempotency.remembered(MAX_SEQ):
        remembered = idempotency.find(write.idempotency_key)
        if remembered is None or (remembered.epoch, remembered.seq) != (write.epoch, write.seq):
            raise Violation(f"I12: {name} does not remember {write} after a restart")


def life_of(node: Node) -> Life:
    return node.settings.node_id, node.replica.hard_state.incarnation


def leader_life(leader: Leader) -> Life:
    """Returns the leader's current incarnation."""
    replica = leader.writes._replica
    return replica.hard_state.node_id, replica.hard_state.incarnation


def holds(node: Node, entry: Entry) -> bool:
    """Returns whether a node holds an entry and is a voter of its epoch or a later one."""
    replica = node.replica
    if replica.base_epoch < entry.epoch:
        return False
    leader = node.leader or node.pending_leader
    if leader is not None:
        record = leader.log.get(entry.seq)
        return entry.seq < leader.log.first_seq or (record is not None and record.entry == entry)
    if entry.seq <= replica.log.last_dropped_seq:
        return True
    return replica.log.get(entry.seq) == entry
