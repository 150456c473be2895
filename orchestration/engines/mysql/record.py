"""The `RecordStore` of MySQL and MariaDB: a row in our database, and two named locks."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from orchestration.engines.base.cleanup import record
from orchestration.engines.mysql.queries import DENIED, error_code
from orchestration.errors import ClusterError
from orchestration.system.polling import holds_within

CREATE: Final = """
CREATE TABLE IF NOT EXISTS quorumeter.run (id INT PRIMARY KEY, record TEXT NOT NULL)
CHARACTER SET utf8mb4
"""
SERVER_ID: Final = "SELECT CAST(@@server_id AS CHAR)"
# ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR, ER_NO_SUCH_TABLE
_MISSING: Final = frozenset({1049, 1054, 1146})


@dataclass
class RecordTable:
    """``ask_apart`` uses a connection that serves only the claim, and ``close_apart`` ends it."""

    ask: Callable[..., list[tuple[Any, ...]]]
    ask_apart: Callable[[str], list[tuple[Any, ...]]]
    close_apart: Callable[[], None]
    address: str
    is_replica: Callable[[], bool]

    def read(self) -> str:
        try:
            rows = self.ask("SELECT record FROM quorumeter.run WHERE id = 1")
        except ClusterError as problem:
            if error_code(problem) in _MISSING | DENIED:
                return ""
            raise
        return str(rows[0][0]) if rows else ""

    def write(self, text: str) -> None:
        self.ask("REPLACE INTO quorumeter.run VALUES (1, %s)", text)

    def server(self) -> tuple[str, str]:
        return self.address, self.ask(SERVER_ID)[0][0]

    def fence(self) -> None:
        lock = "SELECT GET_LOCK('quorumeter.writer', 1), IS_USED_LOCK('quorumeter.writer')"
        ((is_ours, holder),) = self.ask(lock)
        if not is_ours:
            if holder:
                self.ask(f"KILL {int(holder)}")
            self.ask(lock)

    def claim(self) -> bool:
        # The server then frees the lock a minute after its holder's machine has vanished.
        self.ask_apart("SET SESSION wait_timeout = 60")
        return bool(self.ask_apart("SELECT GET_LOCK('quorumeter.run', 0)")[0][0])

    def release(self) -> None:
        self.close_apart()

    def is_claimed(self, *, may_write: bool) -> bool | None:
        del may_write
        if self.is_replica():  # it does not show the locks of its primary
            return None
        holder = "SELECT IS_USED_LOCK('quorumeter.run')"
        return holds_within(record.GRACE_S, lambda: bool(self.ask(holder)[0][0]))
