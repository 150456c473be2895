"""Messages to and from the program that runs a group of clients during faults.

It is started as ``python -m orchestration.load.clients PLAN``, with a `ClientsPlan` as JSON. Each
line of its standard input is an order, a JSON list that begins with a number of its own. The answer
to order 3 is a line ``[3, ANSWER]``.

- ``[1, "move", URL, NODE]``: send all further requests to this node, and give up open ones.
- ``[2, "await", SECONDS]``: answered once the next write is acknowledged, with the time in ns; or
  with null if none is within that time.
- ``[3, "look"]``: read the `ONCE` keys whose writes were acknowledged since the last look; answered
  by a `Look`.
- ``[4, "end"]``: stop the load, find out the outcomes of unknown writes, and end; answered by a
  `Look`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

MODULE: Final = "orchestration.load.clients"
# Keys with this prefix are written once, so that no later write hides a loss. All other keys are
# written and read again and again.
ONCE: Final = "once-"
ONCE_SHARE: Final = 0.5
READ_SHARE: Final = 0.5  # of operations on the other keys
WATCHED_SHARE: Final = ONCE_SHARE / (ONCE_SHARE + (1 - ONCE_SHARE) * (1 - READ_SHARE))
"""The share of writes whose loss is detected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientsPlan:
    engine: str  # as in `drivers.base.client_of`
    write_quorum: int | None  # if clients send it with each write; None if the leader has it
    group: str  # part of the names of its clients, keys and values
    clients: int  # how many; each has one operation in flight at a time
    rate_per_s: float  # the most operations per second of all clients together
    keys: int  # how many keys are written again and again, by all groups
    seed: int  # for keys and operations
    is_linearizable: bool  # whether reads request the newest value
    is_idempotent: bool  # whether the store applies a write and its retries once
    history: str  # the file for all operations, as docs/guides/histories.md describes it
    tag: str = ""  # part of all keys and values, so that they differ from existing ones


@dataclass(frozen=True, slots=True, kw_only=True)
class Look:
    """What became of the writes since the last look."""

    read: int = 0  # how many acknowledged writes were read, of `ONCE` keys
    lost: tuple[str, ...] = ()  # the keys of those that are gone
    survived: int = 0  # how many writes without an answer the store had when they were repeated
    vanished: int = 0  # how many of these it did not have
    unsure: int = 0  # how many outcomes are still unknown
