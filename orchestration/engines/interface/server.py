"""Which server has responded, and how two such readings are related; pure.

An address identifies nothing: one server can have several, and one address can lead to several
servers. So each engine builds a `Server` from what the server says about itself.

Only `Relation.OTHER_NODE` counts as a failover. The rule for managed services was tested on a local
imitation. On a service that is not recognized, a failover to a copy of the disk counts as a restart
if it keeps the node and the address.
"""

from enum import StrEnum

import msgspec


class Role(StrEnum):
    LEADER = "leader"
    FOLLOWER = "follower"
    UNKNOWN = "unknown"


class Relation(StrEnum):
    SAME_PROCESS = "same_process"
    RESTARTED = "restarted"
    OTHER_NODE = "other_node"
    UNKNOWN = "unknown"


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """What a server says about itself. A field keeps its default if the server does not show it.

    Attributes:
        name: what the server is called in messages.
        address: where it was reached, if its name does not say that.
        node: a value that a restart keeps. Nodes can share it if they report ``uptime_s``.
        incarnation: a value that a restart changes.
        role: its role at the time of the reading.
        uptime_s: for at least how long its process had been running.
        interfaces: its own network addresses at which it was seen to accept connections.
    """

    name: str = ""
    address: str = ""
    node: str = ""
    incarnation: str = ""
    role: Role = Role.UNKNOWN
    uptime_s: float | None = None
    interfaces: frozenset[str] = frozenset()


def relate(
    earlier: Server, later: Server, elapsed_s: float = 0.0, *, is_service: bool = False
) -> Relation:
    """Return what ``later`` is to ``earlier``.

    Args:
        elapsed_s: the time from when ``earlier`` was last seen running until ``later`` was read.
        is_service: whether a provider may fail over by starting a server on a copy of the disk.
    """
    has_nodes = bool(earlier.node and later.node)
    if has_nodes and earlier.node != later.node:
        return Relation.OTHER_NODE
    if not (earlier.incarnation and later.incarnation):
        return Relation.UNKNOWN
    if earlier.incarnation == later.incarnation:
        return Relation.SAME_PROCESS
    if later.uptime_s is not None and later.uptime_s >= elapsed_s:
        return Relation.OTHER_NODE  # both were running at once
    has_moved = bool(earlier.interfaces) and earlier.interfaces.isdisjoint(later.interfaces)
    if is_service:
        return Relation.OTHER_NODE if has_moved else Relation.UNKNOWN
    # A container can restart with a new address.
    return Relation.RESTARTED if has_nodes and not has_moved else Relation.UNKNOWN


def is_same_process(one: Server, other: Server) -> bool:
    return relate(one, other) is Relation.SAME_PROCESS
