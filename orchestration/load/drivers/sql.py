"""The interface of a connection that runs a user's own SQL, in transactions."""

import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from typing import Any

from orchestration.load.connections.mysql.url import URL as MYSQL_URL
from orchestration.load.contract.passwords import has_password
from orchestration.load.drivers.base import DriverError

Parameters = Sequence[Any] | Mapping[str, Any]
Rows = list[tuple[Any, ...]]

# Error codes that are the same for all databases.
DEADLOCK = "deadlock"
SERIALIZATION = "serialization"
LOCK_TIMEOUT = "lock_timeout"
CONNECTION_LOST = "connection_lost"


class InvalidSqlError(DriverError):
    """A statement that fails whatever the data are, such as one that names an unknown table."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(code, definite=True, detail=detail)


class Session(ABC):
    """One connection. It never retries, and its methods block only the calling greenlet.

    A failure is a `DriverError`, which is not definite if the connection was lost.
    """

    @abstractmethod
    def free_connections(self) -> int:
        """How many more connections the server would accept."""

    @abstractmethod
    def is_replica(self) -> bool: ...

    @abstractmethod
    def begin(self) -> None: ...

    @abstractmethod
    def execute(self, statement: str, parameters: Parameters | None) -> Rows: ...

    @abstractmethod
    def commit(self) -> None: ...

    @abstractmethod
    def rollback(self) -> None: ...

    @abstractmethod
    def cancel(self) -> None:
        """Asks the server to end the running statement; called from another greenlet.

        Closing the connection is not enough: a statement that waits would keep its locks.
        """

    @abstractmethod
    def fileno(self) -> int: ...

    @abstractmethod
    def close(self) -> None:
        """Closes the connection; it may be closed already."""

    def interrupt(self) -> None:
        """Makes a call that waits in another greenlet fail, even if the server is frozen."""
        with suppress(OSError):
            borrowed = socket.socket(fileno=self.fileno())
            try:
                borrowed.shutdown(socket.SHUT_RDWR)
            finally:
                borrowed.detach()


def session_opener(engine: str, target: str, password: str | None) -> Callable[[], Session]:
    """Returns a function that connects to the target; a ValueError says why it is not valid."""
    if has_password(target):
        raise ValueError(
            "The URL contains a password. Remove it, and put it in the variable CLUSTER_TOKEN"
        )
    if MYSQL_URL.fullmatch(target):
        name = "mariadb"
    elif engine == "postgres" or target.startswith(("postgresql://", "postgres://")):
        name = "postgres"
    else:
        raise ValueError(
            "A SqlUser requires PostgreSQL, MySQL or MariaDB. Pass --host in the form "
            "postgresql://user@host:5432/database or mysql://user@host:3306/database"
        )
    module = import_module(f"{__package__}.{name}_sql")
    opener: Callable[[], Session] = module.opener(target, password)
    return opener
