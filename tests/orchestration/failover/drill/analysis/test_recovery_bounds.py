"""The invariant of `recovery.py`, on simulated applications whose true downtime is known.

The simulation keeps to the assumptions in docs/reference/drills.md: the truth covers the pages that
were sent, an application hides all of its errors or none, and a partial failure affects at least
one in every five requests. The last test drops that assumption.
"""

import math
from random import Random

import pytest

from orchestration.analysis.intervals import Interval, compare_with_limit
from tests.orchestration.failover.drill.applications import (
    Application,
    Drill,
    Page,
    any_application,
    ordinary_application,
)

# Results are rounded to milliseconds.
ROUNDING_S = 0.001


def decide(drill, limit_s):
    least_s, most_s = drill.result.downtime_at_least_s, drill.result.downtime_at_most_s
    interval = Interval(least_s, math.inf if most_s is None else most_s)
    return compare_with_limit(interval, lambda downtime_s: downtime_s <= limit_s)


def drills_of(make_application, seeds):
    for seed in seeds:
        random = Random(seed)
        yield seed, Drill(make_application(random), random)


# In batches, so that parallel workers can share the 10,000 cases.
MORE_SEEDS = [
    pytest.param(range(first, first + 1_100), marks=pytest.mark.extended)
    for first in range(100, 10_000, 1_100)
]


@pytest.mark.parametrize("seeds", [range(100), *MORE_SEEDS], ids=str)
def test_no_limit_is_decided_against_the_truth(seeds):
    for seed, drill in drills_of(any_application, seeds):
        truth_s = min(drill.true_downtime_s, 10**9)
        # These are the hardest limits: the truth just violates one, and just meets the other.
        assert decide(drill, truth_s - ROUNDING_S) != "passed", (seed, drill.app)
        assert decide(drill, truth_s + ROUNDING_S) != "breached", (seed, drill.app)
        assert drill.result.errors <= drill.failures, (seed, drill.app)
        if drill.result.downtime_at_most_s is not None:
            assert drill.result.errors_at_most == drill.failures, (seed, drill.app)


def test_ordinary_applications_pass_a_reasonable_limit():
    drills = [drill for _, drill in drills_of(ordinary_application, range(100))]
    results = [decide(drill, drill.true_downtime_s + 20) for drill in drills]
    assert results.count("passed") >= 90
    assert not any(drill.result.is_broken for drill in drills)


def test_random_partial_failure_does_not_pass():
    pages = Page("GET /health", 3, needs_database=False), Page("POST /orders", share=0.25)
    for seed, drill in drills_of(lambda _: Application(pages), range(30)):
        assert decide(drill, 60) == "unknown", seed
