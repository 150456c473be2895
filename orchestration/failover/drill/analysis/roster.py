"""The servers that a drill has seen, by the names that its history has for them. Does no I/O.

Invariant: a process has one name, at whichever address it is reached, and no other node has it.
Other files use names only as keys, and ask the roster how two servers are related.

The roster only grows. One thread at a time may add to it while others read it.
"""

from collections.abc import Iterable
from copy import replace

from orchestration.engines.interface.server import Relation, Server, is_same_process, relate
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.records import NS_PER_S, Sighting


class Roster:
    def __init__(self, sightings: Iterable[Sighting] = ()) -> None:
        self._sightings: dict[str, list[Sighting]] = {}
        for sighting in sightings:
            self.add(sighting)

    def __contains__(self, name: str) -> bool:
        return name in self._sightings

    def add(self, sighting: Sighting) -> None:
        earlier = self._sightings.get(sighting.server, [])
        self._sightings[sighting.server] = [*earlier, sighting]

    def name_of(self, server: Server) -> str:
        for name, sightings in self._sightings.copy().items():
            if any(is_same_process(sighting.identity, server) for sighting in sightings):
                return name
        if server.name in self and relate(self.latest(server.name), server) is Relation.OTHER_NODE:
            return f"{server.name} ({server.node})"  # two leaders that were forced into one epoch
        return server.name

    def latest(self, name: str) -> Server:
        return self._sightings[name][-1].identity

    def relation_across(self, outage: Outage, *, is_service: bool) -> Relation | None:
        """Return what the server after an outage is to the one before; None if there is none."""
        if not outage.is_over and not outage.new_server:
            return None
        before = self._process_at(outage.old_server, outage.start_ns)
        after = self._process_at(outage.new_server or outage.old_server, outage.end_ns)
        elapsed_s = (after.at_ns - outage.start_ns) / NS_PER_S
        return relate(before.identity, after.identity, elapsed_s, is_service=is_service)

    def _process_at(self, name: str, at_ns: int) -> Sighting:
        """Return the process that had a name then, with what all of its sightings have shown."""
        sightings = self._sightings.get(name) or [Sighting(at_ns, name, Server())]
        last = next((seen for seen in reversed(sightings) if seen.at_ns <= at_ns), sightings[0])
        server = last.identity
        for other in (sighting.identity for sighting in sightings):
            if is_same_process(server, other):
                interfaces = server.interfaces | other.interfaces
                server = replace(server, node=server.node or other.node, interfaces=interfaces)
        return replace(last, identity=server)
