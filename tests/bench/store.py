"""Starts the clusters under test, and checks that they contain every acknowledged write."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

from orchestration.engines.base.programs import availability
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import find
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.digests import check_parity
from orchestration.engines.kv.local import LocalKvCluster
from tests.orchestration.clusters import cluster_of, described


@contextlib.contextmanager
def run_store(
    folder: Path,
    *,
    followers: int,
    write_quorum: int,
    is_durable: bool,
    environment: Mapping[str, str] | None = None,
) -> Iterator[LocalKvCluster]:
    """Run a cluster of the built-in store for the duration of the block.

    Its logs, and its data if it is durable, are stored in ``folder``. The nodes inherit
    ``environment``, or by default the environment of this process.
    """
    settings = described(
        followers=followers,
        initial_quorum=write_quorum,
        data_dir=folder if is_durable else None,
        log_dir=folder,
    )
    with NodeClient() as control:
        cluster = LocalKvCluster(*settings, control, environment=environment)
        try:
            cluster.start()
            yield cluster
        finally:
            cluster.stop()


def why_unavailable(engine_name: str) -> str:
    """Return why an engine cannot start on this machine, or an empty string if it can."""
    return availability(find(engine_name)).why_not


@contextlib.contextmanager
def run_engine(
    engine: Engine, folder: Path, *, followers: int, write_quorum: int, ack: str, secret: str = ""
) -> Iterator[Cluster]:
    """Run a cluster of any engine for the duration of the block, and then check its replicas.

    Raises:
        SystemExit: The replicas differ, so the measurements are invalid.
    """
    options = {
        "followers": followers,
        "log_dir": folder / "nodes",
        "data_dir": folder / "data" if engine.needs_disk or ack != "memory" else None,
        "ack": ack,
        "secret": secret,
    }
    cluster = cluster_of(engine.name, **options)
    try:
        cluster.start()
        cluster.set_quorum(write_quorum)
        yield cluster
        if (check := cluster.compare()).status not in {"match", "none"}:
            raise SystemExit(
                f"The results for {engine.name} are invalid, because the replica check failed: "
                f"{check}"
            )
    finally:
        cluster.stop()


def require_replicas(cluster: LocalKvCluster, acknowledged: int) -> None:
    """Check that the log contains every acknowledged write and that all replicas are equal.

    Raises:
        SystemExit: A write is missing, so the measurements are invalid.
    """
    with NodeClient() as control:
        check = check_parity(control, cluster.leader_url, cluster.follower_urls)
        appended = control.positions(cluster.leader_url).last_seq
    if appended < acknowledged or check.status != "match":
        raise SystemExit(
            "The results are invalid, because an acknowledged write may be missing from a replica. "
            f"Acknowledged writes: {acknowledged:,}. Entries in the leader's log: {appended:,}. "
            f"Replica check: {check.status}."
        )
