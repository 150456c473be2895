"""Relates the servers of a drill that recorded only their names and starts, and no identities."""

from collections.abc import Mapping

from orchestration.engines.interface.server import Relation
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.records import Start


def relation_across(
    outage: Outage, starts: Mapping[str, Start], *, is_service: bool
) -> Relation | None:
    """Return None for an unchanged name, which a restart keeps on some engines."""
    if not outage.new_server:
        return None
    old, new = starts.get(outage.old_server), starts.get(outage.new_server)
    is_restart = old and new and old.address == new.address and new.at_ns > outage.start_ns
    if not is_restart:
        return Relation.OTHER_NODE
    return Relation.UNKNOWN if is_service else Relation.RESTARTED
