"""The base classes of ``orchestration.engines.servers`` as released, which take a ClusterOrder."""

from orchestration.engines.base import attached, local
from orchestration.engines.interface.engine import Engine
from orchestration.engines.released.cluster import Cluster, ClusterOrder, Facts

# The import system treats a module with this attribute as a package. `imports.MOVED` maps the
# modules of the released package back to this one.
__path__: list[str] = []

choose = local.choose


class LocalServers(local.LocalCluster, Cluster):
    def __init__(self, engine: Engine, order: ClusterOrder) -> None:
        super().__init__(engine, order.spec(engine.name), order.context())
        self.order = order

    def facts(self) -> Facts:
        return self.info()


class ElectingServers(LocalServers, local.ElectingCluster):
    def promote(self, rule: str) -> str:  # type: ignore[override] # as released
        return local.ElectingCluster.promote(self, rule).leader_url


class AttachedServers(attached.AttachedCluster, Cluster):
    def __init__(self, engine: Engine, order: ClusterOrder) -> None:
        super().__init__(engine, order.spec(engine.name), order.context())
        self.order = order

    def facts(self) -> Facts:
        return self.info()
