"""Clusters side by side, of which one is measured at a time."""

from typing import Any

import pytest

from orchestration.engines import lifecycle
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ClusterError
from tests.orchestration.stand_ins import group_of


class Fake:
    """As much of a cluster as a group needs, which notes what is done to it."""

    def __init__(self, name):
        self.leader_url = f"http://{name}"
        self.follower_urls = {f"http://{name}-f": f"http://{name}-f"}
        self.calls: list[str] = []

    def start(self):
        self.calls.append("start")

    def stop(self):
        self.calls.append("stop")


def test_a_group_stands_for_the_cluster_in_use():
    """Whoever asks for the cluster in use gets that of the kind that is measured now."""
    clusters: dict[str, Any] = {"memory": Fake("memory"), "fsync": Fake("disk")}
    memory, disk = clusters.values()
    group = group_of(clusters)
    group.start()
    assert group.used is memory
    assert group.use("fsync") is disk is group.used
    assert tuple(group) == ("memory", "fsync")


def test_all_clusters_of_a_group_start_and_stop_together():
    """None is left behind, whichever is in use."""
    clusters: list[Any] = [Fake("memory"), Fake("disk")]
    group = group_of(dict(zip(("memory", "fsync"), clusters, strict=True)))
    group.start()
    group.use("fsync")
    group.stop()
    assert [cluster.calls for cluster in clusters] == [["start", "stop"]] * 2


def test_a_cluster_that_cannot_be_stopped_keeps_no_other_running():
    """All are stopped, and then the leftovers of each are reported."""

    class Stuck(Fake):
        def stop(self):
            super().stop()
            raise ClusterError(f"{self.leader_url} is left.")

    clusters: list[Any] = [Stuck("memory"), Stuck("disk"), Fake("other")]
    group = group_of(dict(zip("abc", clusters, strict=True)))
    group.start()
    with pytest.raises(ClusterError, match=r"http://memory is left\. http://disk is left\."):
        group.stop()
    assert [cluster.calls for cluster in clusters] == [["start", "stop"]] * 3


def test_cluster_that_fails_to_start_is_stopped_and_its_first_error_is_raised(monkeypatch):
    class Broken(Fake):
        def start(self):
            raise ClusterError("The port is taken.")

        def stop(self):
            raise ClusterError("Process 7 is still running.")

    said = []
    monkeypatch.setattr(lifecycle, "create_cluster", lambda *_: Broken("broken"))
    opening = lifecycle.open_cluster(ClusterSpec(engine="kv"), ClusterContext(say=said.append))
    with pytest.raises(ClusterError, match="The port is taken"), opening:
        pass
    assert said == ["Process 7 is still running."]
