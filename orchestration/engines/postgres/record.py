"""The `RecordStore` of PostgreSQL: a comment on our schema, and two advisory locks."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from orchestration.engines.base.cleanup import record
from orchestration.engines.postgres.pending import Ask
from orchestration.engines.postgres.syntax import literal
from orchestration.system.polling import holds_within

# Any role can read it.
READ: Final = "SELECT coalesce(obj_description(to_regnamespace('quorumeter'), 'pg_namespace'), '')"
# Every promotion starts a timeline, so this tells a primary from its successors. A standby has "".
TIMELINE: Final = """
SELECT CASE WHEN pg_is_in_recovery() THEN '' ELSE left(pg_walfile_name(pg_current_wal_lsn()), 8) END
"""
_LOCKS: Final = int.from_bytes(b"quor")
_RUN, _WRITER = 1, 2
# A lock belongs to one database, but pg_locks shows those of all.
_OTHER_HOLDERS: Final = f"""
pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND classid = {_LOCKS} AND objid = {{}} AND pid <> pg_backend_pid()
"""
# With these, the server frees the lock a minute after its holder's machine has vanished.
_KEEPALIVES: Final = """
SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3;
"""


def comment(text: str) -> str:
    return f"COMMENT ON SCHEMA quorumeter IS {literal(text)}"


@dataclass
class SchemaComment:
    """``ask_apart`` uses a connection that serves only the claim, and ``close_apart`` ends it."""

    ask: Ask
    ask_apart: Ask
    close_apart: Callable[[], None]
    address: str

    def read(self) -> str:
        return str(self.ask(READ)[0][0])

    def write(self, text: str) -> None:
        self.ask(comment(text))

    def server(self) -> tuple[str, str]:
        return self.address, self.ask(TIMELINE)[0][0]

    def fence(self) -> None:
        others = _OTHER_HOLDERS.format(_WRITER)
        self.ask(f"SELECT pg_advisory_lock_shared({_LOCKS}, {_WRITER})")
        # A connection that was just closed ends by itself, without an entry in the server's log.
        if not holds_within(record.RENEW_S, lambda: not self.ask(f"SELECT FROM {others}")):
            self.ask(f"SELECT pg_terminate_backend(pid) FROM {others} AND usename = session_user")  # noqa: S608

    def claim(self) -> bool:
        lock = f"SELECT pg_advisory_lock_shared({_LOCKS}, {_RUN})"
        count = f"SELECT count(*) FROM {_OTHER_HOLDERS.format(_RUN)}"  # noqa: S608 - constants
        (others,) = self.ask_apart(f"{_KEEPALIVES} {lock}; {count}")[-1]
        return not others

    def release(self) -> None:
        self.close_apart()

    def is_claimed(self, *, may_write: bool) -> bool | None:
        del may_write
        if not self.ask(TIMELINE)[0][0]:  # a standby does not show the locks of its primary
            return None
        holders = f"SELECT FROM {_OTHER_HOLDERS.format(_RUN)}"
        return holds_within(record.GRACE_S, lambda: bool(self.ask(holders)))
