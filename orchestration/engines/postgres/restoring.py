"""Restores the owner's ``synchronous_standby_names``, and words a manual cleanup."""

from collections.abc import Mapping
from typing import Final

from orchestration.engines.base.cleanup.record import Record
from orchestration.engines.postgres.pending import (
    Ask,
    pending_edits,
    require_visible_files,
    written_standby_names,
)
from orchestration.engines.postgres.revealed import AUTO_FILE
from orchestration.engines.postgres.syntax import STANDBY_NAMES, listed_names, literal
from orchestration.errors import ClusterError
from orchestration.system.polling import wait_until
from orchestration.text import series

# No standby has this name. It marks a value as ours: ANY 1 ("db2", "db3", "quorumeter").
MARK: Final = "quorumeter"
RELOAD_TIMEOUT_S: Final = 5.0
_VALUE: Final = """
SELECT setting, coalesce(sourcefile, '') FROM pg_settings WHERE name = 'synchronous_standby_names'
"""


class ReloadWithheldError(ClusterError):
    """The files are restored, but only the owner may reload them."""


def value_in_force(ask: Ask) -> tuple[str, str]:
    """Return the value of the setting, and the file that sets it; "" if none does."""
    value, file = ask(_VALUE)[0]
    return value, file


def is_marked(value: str) -> bool:
    return MARK in listed_names(value)


def could_be_ours(value: str, file: str) -> bool:
    """Our value for k=0 is empty, and so cannot have the mark."""
    return file.endswith(AUTO_FILE) and (not value or is_marked(value))


def restore(ask: Ask, record: Record) -> None:
    """Take our value out of the file, and out of force. A run can end between these two steps."""
    original = record.original

    def is_ours(value: str, file: str) -> bool:
        if record.expected is not None:
            return could_be_ours(value, file) and record.is_ours(STANDBY_NAMES, value)
        # Released versions also rewrote an unchanged value, and the earliest set no mark.
        is_candidate = could_be_ours(value, file) or "file" not in original
        is_original = value == original[STANDBY_NAMES] and _was_in_auto_file(original)
        return is_candidate and file.endswith(AUTO_FILE) and not is_original

    require_visible_files(ask)
    if is_ours(*written_standby_names(ask)):
        ask(statement_to_restore(original))
    if not is_ours(*value_in_force(ask)):
        return
    edits = [name for name in pending_edits(ask) if name != STANDBY_NAMES]
    if written_standby_names(ask)[0] != original[STANDBY_NAMES]:
        edits.append(STANDBY_NAMES)
    if edits:
        raise ReloadWithheldError(
            f"the run's {STANDBY_NAMES} is no longer in the configuration files, but it stays in "
            f"force until a reload, which would also activate an edit of {series(edits)}. Clean "
            "up when that edit is ready"
        )
    ask("SELECT pg_reload_conf()")
    wait_until(
        lambda: not is_ours(*value_in_force(ask)),
        f"{STANDBY_NAMES} has not returned to {literal(original[STANDBY_NAMES])}",
        RELOAD_TIMEOUT_S,
    )


def statement_to_restore(original: Mapping[str, str]) -> str:
    if _was_in_auto_file(original):
        return f"ALTER SYSTEM SET {STANDBY_NAMES} = {literal(original[STANDBY_NAMES])}"
    return f"ALTER SYSTEM RESET {STANDBY_NAMES}"


def statements_to_drop(table: str, *further_drops: str) -> list[str]:
    """Return statements that remove our table even while commits wait for a standby.

    Such a commit outlives its client, and keeps the table locked.
    """
    end_writes = (
        "SELECT pg_terminate_backend(pid) FROM pg_locks "  # noqa: S608 - our own name
        f"JOIN pg_stat_activity USING (pid) WHERE relation = to_regclass('{table}') AND "
        "datname = current_database() AND wait_event = 'SyncRep'"
    )
    drops = "; ".join([f"DROP TABLE IF EXISTS {table}", *further_drops])
    return [end_writes, f"BEGIN; SET LOCAL synchronous_commit = local; {drops}; COMMIT"]


def _was_in_auto_file(original: Mapping[str, str]) -> bool:
    """Earlier versions recorded no file. Their value is set again, so that it is not lost."""
    return original.get("file", AUTO_FILE if original[STANDBY_NAMES] else "").endswith(AUTO_FILE)
