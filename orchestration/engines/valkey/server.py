"""The identity of a Valkey or Redis server."""

from collections.abc import Mapping
from typing import Final

from orchestration.engines.interface.server import Role, Server

_ROLES: Final = {"master": Role.LEADER, "slave": Role.FOLLOWER, "replica": Role.FOLLOWER}


def server_from(info: Mapping[str, str], address: str) -> Server:
    """Take the fields of INFO, or those of HELLO and CLIENT INFO if the user may not run it."""
    role = _ROLES.get(info.get("role", ""), Role.UNKNOWN)
    if "run_id" not in info:
        # This still shows that a proxy or a Sentinel has switched to another server.
        node = info.get("laddr", address)
        return Server(name=node, address=address, node=node, role=role)
    port, uptime = info.get("tcp_port", ""), info.get("uptime_in_seconds")
    return Server(
        name=f"run ID {info['run_id'][:8]} on port {port or 'unknown'}",
        address=address,
        node=port if uptime else "",
        incarnation=info["run_id"],
        role=role,
        # The server subtracts whole seconds, so its result can be up to 1 s too high.
        uptime_s=max(int(uptime) - 1, 0) if uptime else None,
    )
