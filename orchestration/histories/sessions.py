"""Checks guarantees other than linearizability: session guarantees, and that no write is lost."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from copy import replace
from functools import cached_property
from itertools import takewhile
from typing import NamedTuple

from orchestration.histories.operation import (
    START,
    Budget,
    Kind,
    Newest,
    Operation,
    Value,
    Verdict,
    Version,
    Versions,
    Witness,
    acted,
    best_verdict,
    by_key,
    impossible,
    in_turn,
    shown,
    written,
)
from orchestration.histories.precedence import conflicting, search_order
from orchestration.histories.register import find_unwritten

# --------------------------------------------------------------------------------------------------
# Two session guarantees of Terry et al., Session Guarantees for Weakly Consistent Replicated Data
# (1994), for each process and key:
#
# - read your writes: a read sees the last version that its process wrote, or a newer one;
# - monotonic reads: a read sees the last version that its process read, or a newer one.
#
# A read is stale if it missed a write of any process that was acknowledged before the read began.
# Stale reads are only counted, since these guarantees allow them.
#
# A client's read follows its previous operation, even if it starts at the instant when that one
# ends. A write is newer than every version that was acknowledged or read before it began, unless
# positions say otherwise. After appends, only the last text in a value determines its age.
#
# A successful compare-and-set counts as a read of the expected value, which can be stale, and then
# a write. A compare-and-set with an unknown outcome counts as a plain write.
#
# Comparing two operations at a time gives the counts, and explains most violations. If it finds
# none, a search decides whether one order of the writes satisfies all processes. The counts are
# lower bounds, because they omit the cases that only a longer chain of operations shows.


class SessionFindings(NamedTuple):
    verdict: Verdict
    reads: int  # how many reads were checked
    stale: int  # how many of them were stale
    own_writes_missed: int  # how many missed a write of their own process
    backward: int  # how many saw an older version than an earlier read of their process
    unwritten: int  # how many keys had a value that no client had written
    witness: Witness | None  # the first violation


def check_sessions(operations: Iterable[Operation], steps: int | None = None) -> SessionFindings:
    """Check the reads of a history, except final reads, which belong to no session.

    `steps` is the budget of the searches for all keys.
    """
    keys = list(by_key(op for op in operations if not op.is_final))
    findings = _compare_pairs(keys)
    if findings.witness:
        return findings
    budget = Budget(steps, sum(map(len, keys)))
    # Keys with few operations first, so that a long search does not use up their budget.
    for key_operations in sorted(keys, key=len):
        if not any(op.observed for op in key_operations):
            continue
        verdict = search_order(key_operations, budget, allow_stale=True)
        if verdict is Verdict.VIOLATED:
            witness = impossible(conflicting(key_operations, allow_stale=True))
            return findings._replace(verdict=verdict, witness=witness)
        if verdict is Verdict.UNKNOWN:
            findings = findings._replace(verdict=verdict)
    return findings


def _compare_pairs(keys: Iterable[Sequence[Operation]]) -> SessionFindings:
    reads = stale = own_writes_missed = backward = 0
    unwritten: list[Witness] = []
    broken: Witness | None = None
    for key_operations in keys:
        versions = Versions(key_operations)
        unwritten += filter(None, [find_unwritten(key_operations, versions)])
        own_writes: defaultdict[int | str, Newest] = defaultdict(Newest)
        own_reads: defaultdict[int | str, Newest] = defaultdict(Newest)
        trails: defaultdict[int | str, _Trail] = defaultdict(_Trail)
        has_appends = any(op.kind is Kind.APPEND for op in key_operations)
        # Operations with the same times may have been in any order, so none counts for another.
        times: tuple[int, int | None] | None = None
        pending: list[tuple[Newest, Version]] = []
        for op, acknowledged in in_turn(key_operations):
            if times != (op.start_ns, op.end_ns):
                for newest, version in pending:
                    newest.add(version)
                times, pending = (op.start_ns, op.end_ns), []
            if op.is_write and op.is_ok:
                pending.append((own_writes[op.process], written(op)))
            version_read = versions.seen_by(op) if op.is_ok and not op.is_write else None
            if version_read is None:
                continue
            missed_write = own_writes[op.process].above(version_read)
            missed_read = own_reads[op.process].above(version_read)
            if op.position is None and not has_appends and versions.is_written_once(op.value):
                missed_read = missed_read or trails[op.process].read_that_replaced(op)
            trails[op.process].add(op)
            pending.append((own_reads[op.process], version_read))
            reads += 1
            stale += acknowledged.above(version_read) is not None
            own_writes_missed += missed_write is not None
            backward += missed_read is not None
            if before := missed_write or missed_read:
                broken = broken or behind(op, before)
    witness = unwritten[0] if unwritten else broken
    verdict = Verdict.VIOLATED if witness else Verdict.VALID
    return SessionFindings(
        verdict, reads, stale, own_writes_missed, backward, len(unwritten), witness
    )


class _Trail:
    """The order in which one process saw the values of a key. It also orders concurrent writes."""

    def __init__(self) -> None:
        self._last: Operation | None = None
        self._replacing: dict[Value, Operation] = {}

    def add(self, read: Operation) -> None:
        last, self._last = self._last, read
        if last and last.value != read.value and last.done_by_ns < read.start_ns:
            self._replacing.setdefault(last.value, read)

    def read_that_replaced(self, read: Operation) -> Operation | None:
        """An earlier read that saw another value after the process had seen this one."""
        other = self._replacing.get(read.value)
        return other if other and other.done_by_ns < read.start_ns else None


def behind(read: Operation, before: Operation) -> Witness:
    """Return the violation of a read that is older than an earlier operation of its process."""
    earlier = "its own earlier write" if before.is_write else "its earlier read"
    sentence = f"{acted(read)}, which is older than {earlier} ({shown(before.value)})"
    return Witness(sentence, [before, read])


# --------------------------------------------------------------------------------------------------
# Which acknowledged writes are lost, and which unknown ones happened.
#
# Final reads show the last version of a key. An acknowledged write is lost if all final reads show
# an older version. A write is not checked if a later acknowledged write replaced it, because that
# would hide the loss. The count is therefore exact for keys that are written once.
#
# Times, positions and the key's other reads decide what is older: in some order that the model
# allows, one final read must follow all acknowledged writes. If no such order exists, but any of
# several concurrent writes may be the lost one, one of them is reported. Likewise, one append is
# reported if no single final read contains the text of all appends after the last overwrite.


class Endings(NamedTuple):
    """The final state of a history's writes."""

    judged: int  # how many acknowledged writes were checked
    lost: Sequence[Operation]  # those of them that are lost
    happened: int  # how many unknown writes a client has read
    absent: int  # how many of the others the final reads did not show
    open: int  # how many may have happened or not
    unwritten: Witness | None  # a final read of a value that no client had written


class _Key:
    def __init__(self, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.writes = [op for op in operations if op.is_write and op.may_have_happened]
        self.final = [op for op in operations if op.is_final and op.is_ok]
        self._first_seen_ns: dict[Value, float] = {}
        for op in operations:
            for value in op.observed if op.is_ok else ():
                earlier_ns = self._first_seen_ns.get(value, math.inf)
                self._first_seen_ns[value] = min(earlier_ns, op.done_by_ns)
        self._sources = Counter(op.value for op in self.writes)

    @cached_property
    def versions(self) -> Versions:
        return Versions(self.operations)

    @cached_property
    def _overwritten_until_ns(self) -> float:
        ends_ns = (op.done_by_ns for op in self.writes if op.kind is not Kind.APPEND)
        return max(ends_ns, default=-math.inf)

    def is_lasting_append(self, write: Operation) -> bool:
        """Whether this is an append that only appends can follow, so that its text must remain."""
        return write.kind is Kind.APPEND and self._overwritten_until_ns < write.start_ns

    def has_survived(self, write: Operation) -> bool | None:
        """Whether a final read shows this write or a newer one; None without a later final read."""
        end_ns = write.end_ns
        later = [read for read in self.final if end_ns is None or end_ns < read.start_ns]
        return any(not self.misses(read, write) for read in later) if later else None

    def misses(self, read: Operation, write: Operation) -> bool:
        if self.is_lasting_append(write) and str(write.value) not in str(read.value or ""):
            return True
        if read.position is None and self._was_seen_before(read.observed[0], write):
            return True
        version_read = self.versions.seen_by(read)
        return version_read is None or version_read.is_older(written(write))

    def _was_seen_before(self, value: Value, write: Operation) -> bool:
        """Whether the only write of a value had visibly taken effect before this write."""
        if value == write.value or not self.versions.is_written_once(value):
            return False
        has_replaced_it = write.is_ok and value in write.observed
        return has_replaced_it or self._first_seen_ns[value] < write.start_ns

    def fate(self, write: Operation) -> str:
        """The field of `Endings` that counts this write, whose outcome is unknown."""
        value = write.value
        if value is not None and value in self._first_seen_ns and self._sources[value] == 1:
            return "happened"
        return "absent" if self.has_survived(write) is False else "open"


def find_endings(operations: Iterable[Operation]) -> Endings:
    """Compare the outcomes of writes with the final reads."""
    judged = 0
    lost: list[Operation] = []
    unwritten: Witness | None = None
    fates = dict.fromkeys(("happened", "absent", "open"), 0)
    for key_operations in by_key(operations):
        key = _Key(key_operations)
        for write in key.writes:
            if not write.is_ok:
                fates[key.fate(write)] += 1
        if not key.final:
            continue
        unwritten = unwritten or find_unwritten([*key.writes, *key.final], key.versions)
        acknowledged = [write for write in key.writes if write.is_ok]
        newest = Newest()
        for write in acknowledged:
            newest.add(written(write))
        for write in acknowledged:
            is_visible = newest.above(written(write)) is None or key.is_lasting_append(write)
            if write.process != START and is_visible:
                has_survived = key.has_survived(write)
                judged += has_survived is not None
                lost += [write] if has_survived is False else []
    return Endings(judged, lost, **fates, unwritten=unwritten)


def search_losses(
    operations: Sequence[Operation],
    endings: Endings,
    check_key: Callable[[Sequence[Operation]], Verdict],
) -> tuple[Endings, bool]:
    """Add the losses that only the order of a key's whole history shows.

    `check_key` decides whether a final read can follow all acknowledged writes in a model, which
    the other reads must satisfy. Also returns whether every key could be decided.
    """
    lost = list(endings.lost)
    is_decided = True
    keys = {op.key for op in operations if op.is_final} - {op.key for op in lost}
    for key_operations in by_key(op for op in operations if op.key in keys and op.is_relevant):
        history = [op for op in key_operations if not op.is_final]
        acknowledged = [op for op in history if op.is_write and op.is_ok and op.process != START]
        if not acknowledged or len(history) == 1:  # `find_endings` has decided
            continue
        key = _Key(key_operations)
        last_start_ns = max(op.start_ns for op in acknowledged)
        last_writes = [op for op in acknowledged if op.done_by_ns >= last_start_ns]
        last = max(last_writes, key=lambda op: op.done_by_ns)
        final = [read for read in key.final if read.start_ns > last.done_by_ns]
        if not final:
            continue
        # A lagging replica needs no search.
        recent = [read for read in final if not any(key.misses(read, op) for op in acknowledged)]
        is_certainly_last = len(last_writes) == 1 and last.kind is not Kind.APPEND
        positions = {read.position for read in recent if read.value == last.value}
        if is_certainly_last and positions & {None, last.position}:
            continue
        verdict = best_verdict(check_key([*history, read]) for read in recent)
        is_decided &= verdict is not Verdict.UNKNOWN
        if verdict is Verdict.VIOLATED:
            for write in last_writes:
                read = replace(final[0], value=write.value, position=write.position)
                if check_key([*history, read]) is Verdict.VALID:
                    last = write
                    break
            lost.append(last)
    return endings._replace(lost=lost), is_decided


def first_loss(operations: Iterable[Operation], endings: Endings) -> Witness | None:
    """Return the first lost write, and the read after which no client saw it again."""
    if not endings.lost:
        return None
    write = min(endings.lost, key=lambda op: op.start_ns)
    key = _Key([op for op in operations if op.key == write.key])
    since = write.end_ns or write.start_ns
    reads = (op for op in key.operations if op.kind is Kind.READ and op.is_ok)
    later = sorted((op for op in reads if op.start_ns > since), key=lambda op: -op.start_ns)
    missing = [*takewhile(lambda read: key.misses(read, write), later)]
    # If a client saw the write after the final reads, show a final read: only those decide.
    read = (missing or [op for op in later if op.is_final])[-1]
    return lost_write(write, read)


def lost_write(write: Operation, read: Operation) -> Witness:
    return Witness(f"{acted(write)}, and the write was acknowledged but then lost", [write, read])
