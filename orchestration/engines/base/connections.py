"""The connections that a cluster keeps open to its servers, with a client library."""

import copy
import weakref
from contextlib import suppress
from typing import Any, Self

from orchestration.engines.base.cluster import BaseCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec


class ConnectedCluster[C](BaseCluster):
    """Has one connection per URL. List it before `LocalCluster` or `AttachedCluster`."""

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)
        self._connections: dict[str, C] = {}
        # Closes connections that were opened before `start` or after `stop`.
        weakref.finalize(self, close_all, self._connections)

    def stop(self) -> None:
        if not self.spec.attached:  # a client may wait for a server that has stopped
            close_all(self._connections)
        try:
            super().stop()  # type: ignore[safe-super] # the next base class defines it
        finally:
            close_all(self._connections)

    def apart(self) -> Self:
        """Return a copy with connections of its own, for another thread."""
        other = copy.copy(self)
        other._connections = {}  # noqa: SLF001 - of this class
        return other

    def disconnect(self) -> None:
        close_all(self._connections)

    def _forget(self, url: str) -> None:
        if url in self._connections:
            close_all({url: self._connections.pop(url)})


def close_all(connections: dict[str, Any]) -> None:
    """Close and forget the connections of a client library."""
    while connections:
        with suppress(Exception):  # pymysql raises an error if one is closed already
            connections.popitem()[1].close()
