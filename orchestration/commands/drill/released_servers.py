"""Relates the servers of a drill up to version 0.6.0, which recorded only names and starts."""

from collections.abc import Mapping

from orchestration.commands.drill.outages import Outage
from orchestration.commands.drill.records import Start
from orchestration.engines.interface.server import Relation


def relation_across(outage: Outage, starts: Mapping[str, Start]) -> Relation | None:
    """Return None for an unchanged name, which a restart keeps on some engines."""
    if not outage.new_server:
        return None
    old, new = starts.get(outage.old_server), starts.get(outage.new_server)
    is_restart = old and new and old.address == new.address and new.at_ns > outage.start_ns
    return Relation.RESTARTED if is_restart else Relation.OTHER_NODE
