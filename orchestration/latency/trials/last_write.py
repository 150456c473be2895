"""Compares the replicas right after a trial's last write, before the followers have caught up."""

import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

from orchestration.config.scenario import Scenario
from orchestration.engines.interface.capabilities import ReadsAllNodes
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import Parity, as_behind, compare
from orchestration.engines.interface.status import Snapshot
from orchestration.errors import ClusterError
from orchestration.latency.records.run import LastWrite
from orchestration.load.contract.results import TrialResult, process_path

POLL_S: Final = 0.002


class LastWriteWatch:
    """A context for the load of one trial. It does nothing except for the lab workload.

    By the time that Locust has exited, the followers may have caught up. But each load process
    writes its result as soon as it has its last response, so a thread waits for those files.
    """

    def __init__(self, scenario: Scenario, cluster: Cluster, folder: Path) -> None:
        self._cluster, self._is_wanted = cluster, scenario.workload == "seed"
        self._result_files = [process_path(folder, index) for index in range(scenario.processes)]
        self._has_load_ended = threading.Event()
        self._thread = ThreadPoolExecutor(max_workers=1)
        self._snapshot: Future[Snapshot | None] | None = None

    def __enter__(self) -> Self:
        if self._is_wanted and isinstance(self._cluster, ReadsAllNodes):
            for path in self._result_files:  # those of an interrupted attempt
                path.unlink(missing_ok=True)
            with suppress(ClusterError):  # the first read of a node takes several times as long
                self._cluster.read_all_nodes()
            self._snapshot = self._thread.submit(self._read_when_done, self._cluster)
        return self

    def __exit__(self, *_: object) -> None:
        self._has_load_ended.set()
        self._thread.shutdown()

    def comparison(self, result: TrialResult) -> LastWrite | None:
        snapshot = self._snapshot.result() if self._snapshot else None
        # A write that failed can be on the followers and not yet on the leader.
        has_failures = result.ended_early or any(part.errors for part in result.operations.values())
        if snapshot is None or not snapshot.followers or has_failures:
            return None
        checks = (
            as_behind(compare(url, snapshot.leader, contents))
            for url, contents in snapshot.followers.items()
        )
        after_s = (snapshot.read_at_ns - result.window_start_ns) / 1e9 - result.measured_s
        return LastWrite(Parity.of(checks, len(snapshot.leader)), round(1_000 * after_s, 1))

    def _read_when_done(self, cluster: ReadsAllNodes) -> Snapshot | None:
        while not all(path.exists() for path in self._result_files):
            if self._has_load_ended.wait(POLL_S):
                return None
        try:
            return cluster.read_all_nodes()
        except ClusterError:  # the replica check reports an unreachable leader
            return None
