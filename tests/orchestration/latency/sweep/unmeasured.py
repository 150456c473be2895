"""A stand-in for the load generator."""

from orchestration.config.scenario import BURN_IN
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import ClusterInfo, Quorum
from orchestration.latency.measuring import benchmark
from tests.orchestration.latency.sweep.faked import good_result
from tests.orchestration.stand_ins import group_of


class Standing(Cluster):
    """The cluster of a scenario, whose followers are always what their leader is."""

    leader_url = "http://leader"

    def __init__(self, scenario):
        self._delay_ms = scenario.cluster.delay_ms
        self._followers = scenario.cluster.followers

    @property
    def follower_urls(self):
        return {f"http://follower{number}": "" for number in range(self._followers)}

    def start(self):
        """Nothing is to be done."""

    stop = check = start

    def set_quorum(self, k):
        """Any will do."""

    def quorum(self):
        return Quorum(0, self._followers)

    def info(self):
        return ClusterInfo("memory", self._delay_ms)

    def contents(self, url):  # noqa: ARG002 - nobody asks
        return {}

    def compare(self, say=None):  # noqa: ARG002 - nobody is waited for
        return Parity.of(())


def measure_nothing(monkeypatch):
    """Have each trial succeed at once; returns a list that gets the block and k of each."""
    measured: list[tuple[int, int]] = []

    def runner(*_, **__):
        def measure(trial, *_):
            if trial.attempt != BURN_IN:
                measured.append((trial.block, trial.k))
            return good_result()

        return measure

    def clusters(job, *_):
        return group_of({spec: Standing(job.scenario) for spec in job.scenario.clusters()})

    monkeypatch.setattr(benchmark, "make_runner", runner)
    monkeypatch.setattr(benchmark, "make_clusters", clusters)
    return measured
