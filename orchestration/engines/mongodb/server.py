"""The identity of a member of a replica set, which any user can read."""

from collections.abc import Mapping
from typing import Any

from orchestration.engines.interface.server import Role, Server


def server_from(hello: Mapping[str, Any], address: str) -> Server:
    """Take the response to ``hello``, in which ``me`` is the member's name in the configuration."""
    role = Role.UNKNOWN
    if hello.get("isWritablePrimary"):
        role = Role.LEADER
    elif hello.get("secondary"):
        role = Role.FOLLOWER
    node = hello.get("me", "").lower()
    process_id = hello.get("topologyVersion", {}).get("processId", "")
    return Server(name=node or address.lower(), node=node, incarnation=str(process_id), role=role)
