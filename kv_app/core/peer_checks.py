"""Checks of messages from other nodes, beyond the types of their fields. Pure.

A correct node passes them all. If a check fails, the receiver closes the channel or ignores the
response. Without these checks one message could keep a node busy for hours, because a range can
name 2^62 positions in a few bytes.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from kv_app.core.bounds import MAX_KEY_LIMIT_BYTES, MAX_SEQ
from kv_app.core.calls import Answer, Probed, Sealed
from kv_app.core.membership import BaseRecord, Config
from kv_app.core.messages import Change, Entry, Operation, SeqRange, Welcome
from kv_app.errors import ProtocolViolationError

# Keys up to this length cannot have too many bytes: a character has at most 4.
_SAFE_KEY_CHARS: Final = MAX_KEY_LIMIT_BYTES // 4

_decode_config: Final = msgspec.json.Decoder(Config).decode


def check_ranges(ranges: Iterable[SeqRange], *, above: int, upto: int) -> None:
    """Checks that ranges ascend, do not overlap, and lie above one position and up to another.

    Raises:
        ProtocolViolationError: They do not.
    """
    last = above
    for span in ranges:
        if not last < span.first <= span.last <= upto:
            raise ProtocolViolationError(
                f"the range {span.first} to {span.last} is out of order, or outside {above + 1} "
                f"to {upto}"
            )
        last = span.last


def check_welcome(welcome: Welcome) -> None:
    """Checks the positions in a follower's welcome.

    Raises:
        ProtocolViolationError: No node can hold these positions.
    """
    _check_held(welcome.contiguous, welcome.above)
    if welcome.settled > welcome.contiguous:
        raise ProtocolViolationError(
            f"the committed position {welcome.settled} is beyond the contiguous position "
            f"{welcome.contiguous}"
        )


def check_answer(answer: Answer) -> None:
    """Checks a node's response during a promotion.

    Raises:
        ProtocolViolationError: The response is inconsistent.
    """
    match answer:
        case Probed():
            _check_probed(answer)
        case Sealed():
            _check_sealed(answer)
        case _:
            pass


def _check_probed(probed: Probed) -> None:
    _check_configs(probed)
    if not probed.contiguous <= probed.max_seq:
        raise ProtocolViolationError(
            f"the contiguous position {probed.contiguous} is beyond the newest position "
            f"{probed.max_seq}"
        )
    if not probed.cluster_id and (probed.promised or probed.base is not None):
        raise ProtocolViolationError(f"the node reports epoch {probed.promised} but no cluster ID")
    if probed.base is not None and probed.base.epoch > probed.promised:
        raise ProtocolViolationError(
            f"the node has the base of epoch {probed.base.epoch}, but has promised only epoch "
            f"{probed.promised}"
        )


def _check_sealed(sealed: Sealed) -> None:
    _check_configs(sealed)
    _check_held(sealed.contiguous, sealed.above)
    if not sealed.start <= sealed.settled <= sealed.contiguous:
        raise ProtocolViolationError(
            f"the log's start ({sealed.start}), committed position ({sealed.settled}) and "
            f"contiguous position ({sealed.contiguous}) are out of order"
        )


def _check_configs(node: Probed | Sealed) -> None:
    if node.base is not None:
        check_base(node.base)
    if node.config is not None:
        check_config(node.config)


def _check_held(contiguous: int, above: Sequence[SeqRange]) -> None:
    check_ranges(above, above=contiguous + 1, upto=MAX_SEQ)


def check_base(base: BaseRecord) -> None:
    """Checks the base of an epoch.

    Raises:
        ProtocolViolationError: No epoch can have this base.
    """
    check_config(base.config)
    if base.forced > base.epoch:
        raise ProtocolViolationError(
            f"the base of epoch {base.epoch} refers to a forced promotion in the later epoch "
            f"{base.forced}"
        )


def check_config(config: Config) -> None:
    """Checks a cluster's members and write quorum.

    Raises:
        ProtocolViolationError: No cluster can have this configuration.
    """
    urls = {member.url for member in config.members}
    highest_quorum = max(config.write_quorum, config.floor, config.wanted)
    if len(urls) < len(config.members) or not highest_quorum < len(urls):
        raise ProtocolViolationError(
            f"the configuration repeats a member, or its write quorum ({highest_quorum}) is not "
            f"below its number of nodes ({len(urls)})"
        )


def check_entries(entries: Iterable[Entry], epoch: int, base: BaseRecord | None) -> None:
    """Checks entries that the leader of an epoch sends.

    Args:
        entries: Entries of this epoch or of its base.
        epoch: The sender's epoch.
        base: The base that the follower holds, if any; it may be of an older epoch.

    Raises:
        ProtocolViolationError: An entry cannot belong to this epoch's log.
    """
    # Only the base has entries of older epochs. A follower without the base does not know where it
    # ends, and has to accept them at any position.
    position = base.position if base is not None and base.epoch == epoch else MAX_SEQ
    for entry in entries:
        is_of_epoch = entry.epoch == epoch or (1 <= entry.epoch < epoch and entry.seq <= position)
        if not is_of_epoch or not is_valid_entry(entry):
            raise ProtocolViolationError(
                f"the entry with epoch {entry.epoch}, seq {entry.seq} and operation "
                f"{entry.operation} is invalid in epoch {epoch}"
            )


def is_valid_entry(entry: Entry) -> bool:
    """Returns whether an entry has exactly the key, value and changes that its operation needs."""
    key, value, changes = entry.key, entry.value, entry.changes
    match entry.operation:
        case Operation.PUT:
            return is_key(key) and value is not None and not changes
        case Operation.DELETE:
            return is_key(key) and value is None and not changes
        case Operation.BATCH:
            return not key and value is None and _are_valid(changes)
        case Operation.NOOP:
            return not key and value is None and not changes
        case Operation.CONFIG:
            return not key and not changes and is_config(value)
    return False


def is_key(key: str) -> bool:
    """Returns whether a text can be a client's key: not empty, and within the highest limit."""
    return bool(key) and (len(key) <= _SAFE_KEY_CHARS or len(key.encode()) <= MAX_KEY_LIMIT_BYTES)


def is_config(value: str | None) -> bool:
    """Returns whether a text is a valid value of a config record."""
    try:
        check_config(_decode_config(value or ""))
    except msgspec.MsgspecError, RecursionError, ProtocolViolationError:
        return False
    return True


def _are_valid(changes: Sequence[Change]) -> bool:
    keys = {change.key for change in changes}
    return 0 < len(keys) == len(changes) and all(map(is_key, keys))


def check_fetched(entries: Iterable[Entry], asked: Sequence[SeqRange], epoch: int) -> None:
    """Checks entries that another node sent in answer to ``Fetch``.

    Args:
        entries: At least one.
        asked: The positions that were asked for, ascending.
        epoch: The epoch of the log; entries may be older.

    Raises:
        ProtocolViolationError: An entry was not requested, is out of order, or cannot belong to
            that log.
    """
    spans = iter(asked)
    span = next(spans)
    last = span.first - 1
    for entry in entries:
        while entry.seq > span.last and (following := next(spans, None)) is not None:
            span = following
        if (
            not last < entry.seq
            or not span.first <= entry.seq <= span.last
            or entry.epoch > epoch
            or not is_valid_entry(entry)
        ):
            raise ProtocolViolationError(
                f"the entry with epoch {entry.epoch}, seq {entry.seq} and operation "
                f"{entry.operation} is invalid, or was not requested"
            )
        last = entry.seq
