"""What the store counted of a trial, and of those before it."""

from copy import replace

import pytest

from orchestration.config.custom_workload import CustomWorkload
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum, Written
from orchestration.latency.trials.row import empty_result
from orchestration.latency.trials.watch import TrialWatch
from orchestration.workload.replicas import compare_after
from tests.orchestration.latency.sweep.faked import FakeCluster


class CountingCluster(FakeCluster):
    """One whose leader has counted so many writes."""

    counted = 0

    def written(self):
        return Written("first", self.counted)


class RelayedCluster(FakeCluster):
    """One whose leader stops waiting for followers, and whose links a relay delays."""

    answered_alone = 0

    def quorum(self):
        return Quorum(1, 1)

    carried = (0, 0)

    def unconfirmed(self):
        """So many writes that nobody else had."""
        return self.answered_alone

    def chunks(self):
        return self.carried


def test_a_trial_has_what_was_counted_while_it_ran():
    """Earlier counts are excluded; a leader that restarts its count contributes nothing."""
    cluster = RelayedCluster()
    watch = TrialWatch(cluster)
    cluster.answered_alone, cluster.carried = 5, (10, 20)
    watch.begin()
    cluster.answered_alone, cluster.carried = 8, (110, 121)
    observed = watch.observations(empty_result())
    assert (observed.unconfirmed, observed.chunks) == (3, (100, 101))
    cluster.answered_alone = 0
    assert watch.observations(empty_result()).unconfirmed == 0


def test_other_programs_are_measured_before_a_trial_of_the_users_workload():
    watch = TrialWatch(RelayedCluster())
    watch.begin(is_custom=True)
    assert 0 <= watch.observations(empty_result()).machine.others_before <= 1
    watch.begin()
    assert watch.observations(empty_result()).machine.others_before is None


def test_writes_of_an_overloaded_trial_may_count_in_the_next_one_and_no_later():
    """Their client has exited, but the store reads them from its sockets later."""
    cluster = CountingCluster()
    watch, counts = TrialWatch(cluster), []
    for sent, counted in ((100, 80), (100, 115), (100, 100)):
        watch.begin()
        cluster.counted += counted
        observed = watch.observations(replace(empty_result(), recorded=sent - 3, unfinished=3))
        counts.append((observed.stored, observed.late))
    assert counts == [(80, 0), (115, 20), (100, 0)]


class DifferingCluster(FakeCluster):
    """Its follower keeps up with the log, but seems to have other data."""

    position, is_written_to = 7, False

    def positions(self):
        return Positions(self.position, (FollowerPosition("follower", self.position),))

    def compare(self, *_):
        self.position += self.is_written_to
        return Parity("mismatch", key_count=3)


@pytest.mark.parametrize(
    ("engine", "is_shared", "is_written_to", "expected"),
    [
        ("kv", False, False, ("mismatch", 3)),
        ("kv", False, True, ("mismatch", 3)),
        ("kv", True, False, ("mismatch", 3)),
        ("kv", True, True, ("match", None)),
        ("postgres", False, False, ("match", None)),
    ],
)
def test_keys_of_plain_users_are_compared_on_the_store_unless_another_client_writes(
    engine, is_shared, is_written_to, expected
):
    cluster = DifferingCluster()
    cluster.is_written_to = is_written_to
    custom = CustomWorkload(kind="locust", path="locustfile.py")
    parity = compare_after(custom, cluster, find(engine), is_shared=is_shared)
    assert (parity.status, parity.key_count) == expected
