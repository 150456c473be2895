"""Makes a write fail on a read-only server, even for an account that may ignore ``read_only``.

After a switchover, such a write would make the former primary diverge. A guard is part of the
statement, so it needs no round trip, and it must not change what the binary log receives. On
MariaDB it takes up to 0.1 ms to parse, so it is used only where such a write is possible.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

RowsOf = Callable[[str], Sequence[tuple[Any, ...]]]

LOCAL_COMMENT: Final = "of a local cluster"
"""Marks the test table of servers that only Quorumeter fails over."""
_IS_LOCAL: Final = f"""
SELECT 1 FROM information_schema.tables
WHERE table_schema = 'quorumeter' AND table_name = 'kv' AND table_comment = '{LOCAL_COMMENT}'
"""  # noqa: S608 - only a constant is inserted
_IGNORES_READ_ONLY: Final = re.compile(
    r"GRANT .*\b(ALL PRIVILEGES|SUPER|CONNECTION_ADMIN|READ_ONLY ADMIN)\b.* ON \*\.\*"
)
READ_ONLY: Final = 1_290  # ER_OPTION_PREVENTS_STATEMENT


class Guard(NamedTuple):
    """Templates for the key of a statement and for all of it, and the error that they cause."""

    key: str = "%s"
    statement: str = "%s"
    error: int = READ_ONLY


# Only the inner statement is logged. Since MariaDB 12, the variable has names instead of 0 and 1.
_COMPOUND: Final = Guard(
    statement="IF concat(@@read_only) IN ('0', 'OFF') THEN %s; ELSE SIGNAL SQLSTATE 'HY000' "
    f"SET MYSQL_ERRNO = {READ_ONLY}; END IF"
)
# MySQL has no compound statements outside of routines. An overflow fails in every sql_mode.
_OVERFLOW: Final = Guard(key="IF(~0 + @@read_only, %s, '')", error=1_690)


def is_guard_needed(rows_of: RowsOf) -> bool:
    if rows_of(_IS_LOCAL):
        return False
    return any(_IGNORES_READ_ONLY.match(grant) for (grant,) in rows_of("SHOW GRANTS"))


def guard_for(rows_of: RowsOf) -> Guard | None:
    """Return None if a guard would reach the replicas, and fail there."""
    ((version, binlog_format),) = rows_of("SELECT version(), @@binlog_format")
    if "MariaDB" in version:
        return _COMPOUND
    return _OVERFLOW if binlog_format == "ROW" else None
