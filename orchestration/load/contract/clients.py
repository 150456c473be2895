"""Messages to and from the program that runs a group of clients during faults.

It is started as ``python -m orchestration.load.clients PLAN``, with a `ClientsPlan` as JSON. Each
line of its standard input is a request: a JSON list that begins with a unique id. The reply to
request 3 is the line ``[3, REPLY]``.

- ``[1, "move", URL, NODE]``: send all further operations to this node, and abandon open ones.
- ``[2, "await", SECONDS]``: reply with the time in ns once the next write is acknowledged, or with
  null if none is acknowledged in time.
- ``[3, "check"]``: read the `ONCE` keys whose writes were acknowledged since the last check, and
  reply with a `LossCheck`.
- ``[4, "end"]``: stop the load, resolve writes with an unknown outcome, reply with a `LossCheck`,
  and exit.
"""

from dataclasses import dataclass
from typing import Final

MODULE: Final = "orchestration.load.clients"
# A reply lists every lost key; this is enough for several million.
MAX_REPLY_BYTES: Final = 256 * 1024 * 1024
# Keys with this prefix are written once, so that no later write hides a loss. All other keys are
# written and read repeatedly.
ONCE: Final = "once-"
ONCE_SHARE: Final = 0.5
READ_SHARE: Final = 0.5  # of operations on the other keys
WATCHED_SHARE: Final = ONCE_SHARE / (ONCE_SHARE + (1 - ONCE_SHARE) * (1 - READ_SHARE))
"""The fraction of writes whose loss is detected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientsPlan:
    engine: str  # as in `drivers.base.client_of`
    write_quorum: int | None  # if clients send it with each write; None if the leader has it
    group: str  # part of the names of its clients, keys and values
    clients: int  # how many; each has one operation in flight at a time
    rate_per_s: float  # the most operations per second of all clients together
    keys: int  # how many keys are written repeatedly, by all groups
    seed: int  # for keys and operations
    is_linearizable: bool  # whether reads request the newest value
    is_idempotent: bool  # whether the store applies a write and its retries once
    history: str  # the file for all operations, as docs/guides/histories.md describes it
    tag: str = ""  # part of all keys and values, so that they differ from existing ones


@dataclass(frozen=True, slots=True, kw_only=True)
class LossCheck:
    """The fate of the writes since the previous check."""

    read: int = 0  # acknowledged writes to `ONCE` keys that were read back
    lost: tuple[str, ...] = ()  # the keys of those that are missing
    survived: int = 0  # unanswered writes that the store already had when they were retried
    vanished: int = 0  # unanswered writes that it did not have
    unsure: int = 0  # writes whose outcome is still unknown
