"""Reads from the leader how long the writes of one trial waited for each follower."""

from collections import Counter
from contextlib import suppress

from orchestration.config.scenario import Scenario, records_of
from orchestration.engines.interface.capabilities import RanksFollowers, ReportsWaits
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import wait_for_position
from orchestration.errors import ClusterError

Waits = Counter[tuple[int, float]]


class TrialWaits:
    """Create it before the load, and call `finish` once the followers have caught up.

    Attributes:
        of_all_writes: see `ReportsWaits.waits`; empty if the leader does not record them.
        without_loading: in a quick sweep, the same without the burst that loads the records.
    """

    def __init__(self, scenario: Scenario, cluster: Cluster) -> None:
        self._cluster, self._is_quick = cluster, scenario.is_quick
        if isinstance(cluster, RanksFollowers):
            # A change of k is a log entry too, whose last acknowledgments must not count.
            with suppress(ClusterError):
                wait_for_position(cluster)
        self._before = self._after_loading = self._read()
        self._is_loading = scenario.is_quick and records_of(scenario)[0] > 0
        self.of_all_writes, self.without_loading = Waits(), Waits()

    def note_second(self) -> None:
        if self._is_loading:
            self._after_loading, self._is_loading = self._read(), False

    def finish(self) -> None:
        waits = self._read()
        if waits is None or self._before is None or self._after_loading is None:
            return
        self.of_all_writes = waits - self._before
        # A trial of one second has no waits after its first.
        self.without_loading = (waits - self._after_loading) or self.of_all_writes

    def _read(self) -> Waits | None:
        """Only a quick sweep cannot do without them."""
        if self._is_quick and isinstance(self._cluster, ReportsWaits):
            return self._cluster.waits()
        if isinstance(self._cluster, RanksFollowers):
            with suppress(ClusterError):
                return self._cluster.acknowledgments().waits
        return None
