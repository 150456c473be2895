"""What every command checks and reports before it writes to an existing MySQL or MariaDB server."""

from typing import TYPE_CHECKING, Final

from orchestration.load.connections.mysql.url import TlsMode

if TYPE_CHECKING:
    from orchestration.load.connections.mysql.connector import Connector

FILTERED: Final = (
    "binlog-do-db or binlog-ignore-db keeps the test table out of the binary log. Its commits "
    "would reach no replica, and creating it could stop replication"
)
_VERIFIED: Final = {
    TlsMode.VERIFY_CA: "verify who signed the server's certificate, but not its host name",
    TlsMode.VERIFY_IDENTITY: "verify the server's certificate and host name",
}


def is_logged(database: str, do_db: str, ignore_db: str) -> bool:
    """Apply the lists of SHOW BINARY LOG STATUS to a database, or to none ("")."""
    if do_db:
        return database in do_db.split(",")
    return not database or database not in ignore_db.split(",")


def describe_encryption(connector: Connector) -> str:
    if not connector.is_encrypted:
        return "Connections are not encrypted."
    verified = _VERIFIED.get(connector.server.mode, "do not verify the server's certificate")
    return f"Connections use TLS, and {verified}."
