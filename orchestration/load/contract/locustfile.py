"""How the tool starts Locust with a user's locustfile, and what it learns about the file."""

import sys
from typing import Literal

import msgspec

PROGRAM = (sys.executable, "-m", "orchestration.load.launcher")
"""Replaces ``python -m locust``, and takes the same options."""

# With this variable the program only loads the file, and writes an `Inspection` to the given path.
INSPECTION_VARIABLE = "QUORUMETER_INSPECTION"

Kind = Literal["locust", "key-value", "sql"]


class Locustfile(msgspec.Struct, frozen=True, tag=True):
    """A file that Locust can run.

    Attributes:
        has_host: whether it runs without ``--host``: no HTTP user lacks a `host` of its own.
        notes: sentences for the user about how the file and its settings were understood.
    """

    kind: Kind
    has_host: bool = True
    notes: tuple[str, ...] = ()


class Unusable(msgspec.Struct, frozen=True, tag=True):
    """A file that Locust cannot run, with a message that names the file and, if known, the line."""

    message: str


Inspection = Locustfile | Unusable
