"""What local and attached clusters have in common."""

from collections.abc import Callable

from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import NodeState
from orchestration.errors import ClusterError

ClusterFactory = Callable[[Engine, ClusterSpec, ClusterContext], Cluster]


class BaseCluster(Cluster):
    """The root of `LocalCluster`, of `AttachedCluster`, and of the queries that an engine shares.

    Attributes:
        secret: the servers' password; empty if there is none.
    """

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        self.engine, self.spec, self.context = engine, spec, context
        self.secret = context.secret

    def refuse_if_frozen(self, url: str) -> None:
        """Raise `ClusterError` before a query that would block until a timeout, or forever."""
        for node in self.nodes:
            if node.url == url and node.process_state == NodeState.FROZEN:
                raise ClusterError(f"{url} does not respond, because {node.node_id} is frozen.")


def by_location(local: ClusterFactory, attached: ClusterFactory) -> ClusterFactory:
    """Return the ``create_cluster`` of an engine that has these two classes."""
    return lambda engine, spec, context: (attached if spec.attached else local)(
        engine, spec, context
    )
