"""What MySQL and MariaDB reveal about replication. Their servers share no identifier."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from orchestration.engines.revealed import Revealed
from orchestration.errors import ClusterError

_SHOW: Final = (
    "SHOW GLOBAL {} WHERE Variable_name RLIKE "
    "'^[Rr]pl_semi_sync_(master|source)_(status|clients|wait_for_(slave|replica)_count)$'"
)


def reveal(rows_of: Callable[[str], Sequence[tuple[Any, ...]]]) -> Revealed:
    """An ordinary user sees only semi-synchronous replicas, so nothing is known without one."""
    with suppress(ClusterError):
        rows = [*rows_of(_SHOW.format("STATUS")), *rows_of(_SHOW.format("VARIABLES"))]
        values = {name.rpartition("_")[2]: value for name, value in rows}
        if followers := int(values.get("clients", 0)):
            # The status is OFF after a timeout, too. MariaDB has no count.
            quorum = int(values.get("count", 1)) if values.get("status") == "ON" else 0
            return Revealed(quorum=quorum, followers=followers)
    return Revealed()
