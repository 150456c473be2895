"""Whether a test table would harm something else that uses a PostgreSQL server.

Each check is one simple query that needs no special role, so it also works through a pooler.
"""

from collections.abc import Callable, Sequence
from typing import Final

AskForRow = Callable[[str], Sequence[str]]

_ELSEWHERE: Final = (
    "Use another database on this server, such as a new one (CREATE DATABASE quorumeter)"
)
# Only the server knows what its publications and event triggers do with a new table. A late BEGIN
# includes the earlier statements in its transaction, and leaves none open if one of them fails.
_CONSUMERS: Final = """
CREATE TABLE IF NOT EXISTS {table} (n bigint PRIMARY KEY);
SELECT
  (SELECT min(pubname::text) FROM pg_publication_tables, pg_class c, pg_namespace n
    WHERE c.oid = '{table}'::regclass AND n.oid = relnamespace
      AND schemaname = nspname AND tablename = relname),
  (SELECT min(slot_name::text) FROM pg_replication_slots
    WHERE database = current_database() AND plugin <> 'pgoutput');
BEGIN; ROLLBACK
"""
# No view lists the backups of pg_backup_start(), but their sessions stay open until they end.
_BACKUP: Final = """/*NO LOAD BALANCE*/
SELECT min(pid)::text FROM pg_stat_activity
WHERE application_name = 'pg_dump' AND datname = current_database()
  OR pid IN (SELECT pid FROM pg_stat_replication WHERE state = 'backup')
  OR query ~* '(^|[;/[:cntrl:]])[[:space:]]*SELECT[^'']*pg_(backup_start|start_backup) *[(]'
"""


def why_unsafe(ask: AskForRow, table: str) -> str:
    """Return why a run must not start, and what to do; "" if it may. Nothing is committed."""
    (backup_pid,) = ask(_BACKUP)
    if backup_pid:
        return (
            f"a backup is running (pid {backup_pid}), and could capture the changes of this run. "
            "Try again when it has finished"
        )
    return why_consumed(ask, table)


def why_consumed(ask: AskForRow, table: str) -> str:
    """As `why_unsafe`, but only for logical replication."""
    schema = table.rpartition(".")[0]
    create_schema = f"CREATE SCHEMA IF NOT EXISTS {schema};" if schema else ""
    publication, slot = ask(create_schema + _CONSUMERS.format(table=table))
    if publication:
        return (
            f"the publication {publication} would include the test table, and its subscribers "
            f"would stop at the first row. {_ELSEWHERE}"
        )
    if slot:
        return (
            f"the consumer of the logical replication slot {slot} would receive every row of the "
            f"test table. {_ELSEWHERE}"
        )
    return ""
