"""What a replica set reveals about itself. All but a numeric w requires the role clusterMonitor."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from orchestration.engines.revealed import Revealed
from orchestration.errors import ClusterError


def reveal(run_command: Callable[[str], Mapping[str, Any]], w: object) -> Revealed:
    """Many replica sets have the same name, so only the generated ID identifies one."""
    cluster_id, followers = "", None
    with suppress(ClusterError, KeyError):
        cluster_id = str(run_command("replSetGetConfig")["config"]["settings"]["replicaSetId"])
    with suppress(ClusterError, KeyError):
        status = run_command("replSetGetStatus")
        followers = sum(member["stateStr"] == "SECONDARY" for member in status["members"])
        w = status["writeMajorityCount"] if w == "majority" else w
    quorum = max(w - 1, 0) if isinstance(w, int) else None
    return Revealed(cluster_id=cluster_id, quorum=quorum, followers=followers)
