"""Predicted data loss when the leader is isolated, checked against a simulation."""

import numpy as np
import pytest

from orchestration.analysis.links import Link, same_links
from orchestration.analysis.loss import exposed_ms, kth_ack_fractions

# Two followers near the leader, one further away, one far.
LINKS = (
    Link(((0.0, 0.2), (1.0, 1.0)), ack_ms=0.2),
    Link(((0.0, 0.2), (1.0, 1.0)), ack_ms=0.2),
    Link(((0.0, 1.0), (0.9, 2.0), (1.0, 9.0)), ack_ms=1.0),
    Link(((0.0, 35.0), (1.0, 45.0)), ack_ms=35.0),
)


FAULT_MS = 100.05  # between two writes


def lost_per_fault(k, survivors, writes_per_ms=10, faults=3_000):
    """Count writes that were acknowledged before a fault, but had reached no survivor."""
    rng = np.random.default_rng(3)
    sent_ms = np.arange(0, 101, 1 / writes_per_ms)
    lost = 0
    for _ in range(faults):
        arrived = np.array(
            [np.interp(rng.random(len(sent_ms)), *np.array(link.delay_ms).T) for link in LINKS]
        )
        acks_ms = np.sort(arrived + [[link.ack_ms] for link in LINKS], axis=0)
        acked_ms = sent_ms + (acks_ms[k - 1] if k else 0.0)
        is_safe = (sent_ms + arrived)[survivors].min(axis=0) <= FAULT_MS
        lost += int(((acked_ms <= FAULT_MS) & ~is_safe).sum())
    return lost / faults / writes_per_ms


@pytest.mark.parametrize(
    ("k", "survivors"), [(0, [0, 1, 2, 3]), (0, [3]), (1, [2, 3]), (2, [2, 3]), (3, [3])]
)
@pytest.mark.extended
def test_predicted_exposure_matches_simulated_loss(k, survivors):
    assert exposed_ms(LINKS, k, survivors) == pytest.approx(lost_per_fault(k, survivors), rel=0.03)


def test_nothing_is_exposed_if_more_followers_acknowledge_than_fail():
    """One of the k is among the survivors."""
    assert exposed_ms(LINKS, 1, [0, 1, 2, 3]) == 0
    assert exposed_ms(LINKS, 3, [1, 2, 3]) == 0
    assert exposed_ms(LINKS, 3, [2, 3]) == 0


def test_entries_that_wait_for_earlier_ones_are_exposed_for_longer():
    """At 10 writes/ms, one long delay holds up all later writes on its link."""
    links = same_links(1, (0.0, 10.0))
    assert exposed_ms(links, 0, [0]) == pytest.approx(5.0, rel=0.01)
    assert 8.0 < exposed_ms(links, 0, [0], spacing_ms=0.1) < 10.0


def test_kth_acknowledgment_comes_from_the_kth_nearest_link():
    assert kth_ack_fractions(LINKS, 4) == [0, 0, 0, 1]
    share, link = max((share, link) for link, share in enumerate(kth_ack_fractions(LINKS, 1)))
    assert link in {0, 1}
    assert share == pytest.approx(0.5, abs=0.01)
