"""The faults that have two names. Commands accept both, and the help and the manual show one.

A command keeps its own name of a fault, because stored runs and the live page depend on it. For
example, `rehearse` shows silent-follower, but stores one-standby.
"""

from collections.abc import Iterable, Mapping
from typing import Final

OTHER_NAMES: Final[Mapping[str, str]] = {
    "kill": "crash",
    "freeze": "pause",
    "one-standby": "silent-follower",
}
"""Each name that is only accepted, with the name that is shown."""


def shown_name(name: str) -> str:
    return OTHER_NAMES.get(name, name)


def with_shown_names[Name: str](meanings: Mapping[Name, str]) -> dict[str, str]:
    return {shown_name(name): meaning for name, meaning in meanings.items()}


def find_own_name[Name: str](typed: str, own_names: Iterable[Name]) -> Name | None:
    """Return a command's own name of the fault that was typed, or None if it lacks that fault."""
    for name in own_names:
        if shown_name(name) == shown_name(typed):
            return name
    return None
