"""The identity of a MySQL or MariaDB server, which any account can read."""

from collections.abc import Sequence
from typing import Final

from orchestration.engines.interface.server import Role, Server

# No variable has the server's start time, but UUID_SHORT() has it above a counter of 24 bits.
# super_read_only implies read_only. A replica on shared storage may set only innodb_read_only.
IDENTITY: Final = (
    "SELECT @@hostname, @@port, @@server_id, UUID_SHORT() >> 24, @@read_only, @@innodb_read_only"
)


def server_from(columns: Sequence[object]) -> Server:
    """Take the row of `IDENTITY`. By default a replica accepts writes, so that shows no role."""
    host, port, server_id, started, *read_only = columns
    return Server(
        name=f"{host}:{port}, server_id {server_id}",
        node=f"{host} {port} {server_id}",
        incarnation=str(started),
        role=Role.FOLLOWER if set(read_only) - {0, "OFF"} else Role.UNKNOWN,
    )
