"""The goal of a saturation run: which SLOs are accepted, and which are refused."""

import math
from copy import replace
from functools import partial

import msgspec
import pytest

from orchestration.config.goal import Goal, is_objective, make_goal
from orchestration.config.request import to_scenario
from orchestration.config.thresholds import parse_threshold
from orchestration.errors import UsageError
from tests.orchestration.requests import sweep_request

SCENARIO = to_scenario(sweep_request(seed=7, rate_per_s=100.0, duration_s=40.0), fresh_seed=1)
SHORT = replace(SCENARIO, duration_s=4.0)


def goal(objective="p99<50ms", start_per_s=100.0, messages=None, **changes):
    """The goal of the default scenario, or of one that is changed."""
    scenario = replace(SCENARIO, **changes)
    say = [].append if messages is None else messages.append
    return make_goal(
        scenario, objective, precision=0.05, confirm=3, start_per_s=start_per_s, say=say
    )


def test_goal_of_a_scenario_begins_at_a_rate_and_ends_where_percentiles_do():
    """A p99 requires 1,000 writes in each trial of 40 s, plus a margin."""
    created = goal()
    assert created.objective == "p99 < 50ms"
    assert created.threshold.limit == 50.0
    assert created.search.first_rate_per_s == 100.0
    assert created.search.lowest_rate_per_s == pytest.approx(26.25)
    assert (created.search.precision, created.search.confirm) == (0.05, 3)
    assert goal("mean < 50ms").search.lowest_rate_per_s == pytest.approx(0.1)
    assert goal("max < 1s", duration_s=60.0).search.lowest_rate_per_s == 0.1


def test_every_k_comes_once_in_an_order_of_the_seed():
    """The same seed gives the same order, another one another."""
    orders = {goal(seed=seed).quorums for seed in range(20)}
    assert all(sorted(order) == [0, 1, 2, 3, 4, 5] for order in orders)
    assert len(orders) > 10
    assert goal(seed=3) == goal(seed=3)


def test_goal_survives_the_manifest():
    """What is written there is read as the same goal."""
    written = msgspec.json.decode(msgspec.json.encode(msgspec.to_builtins(goal())))
    assert msgspec.convert(written, Goal) == goal()


@pytest.mark.parametrize("objective", ["rate > 5/s", "errors < 1%", "p99 > 5ms", "p50 >= 5ms"])
def test_objective_that_bounds_no_response_time_from_above_is_refused(objective):
    """More load makes nothing else worse."""
    with pytest.raises(UsageError, match="must be an upper bound on latency") as refused:
        goal(objective)
    assert repr(objective) in str(refused.value)


def test_objective_for_only_some_k_is_refused():
    """--k says which ones to measure."""
    with pytest.raises(UsageError, match=r"Remove the 'at' clause, and choose .* with --k"):
        goal("p99 < 5ms at k=3")


@pytest.mark.parametrize("objective", ["p99.9 < 5ms", "p99 of write < 5ms"])
def test_objective_that_a_search_does_not_follow_is_refused(objective):
    """A search uses only the statistics that every report has."""
    with pytest.raises(UsageError, match="supports only mean, p50, p95, p99 and max"):
        goal(objective)


def test_objective_that_cannot_be_read_is_refused_by_its_option():
    """The error has the same form as that of a threshold."""
    with pytest.raises(UsageError, match="--slo was given 'p99 < 5'"):
        goal("p99 < 5")


def test_first_rate_that_is_too_low_for_the_percentile_is_raised():
    """The sentence says why."""
    messages: list[str] = []
    assert goal(duration_s=10.0, messages=messages).search.first_rate_per_s == 105
    assert goal(start_per_s=26.2, messages=messages).search.first_rate_per_s == 26.3
    assert goal(start_per_s=26.3, messages=messages).search.first_rate_per_s == 26.3
    first, second = messages
    assert first == (
        "--start 100/s is too low, so the search begins at 105.0/s. Measuring p99 requires 1,000 "
        "writes per trial of 10 s."
    )
    assert "the search begins at 26.3/s." in second
    with pytest.raises(UsageError, match=r"only 5% of the requests .* Increase --duration"):
        goal(workload="ycsb-b", duration_s=0.1)
    assert goal("p95 < 5ms", duration_s=10.0).search.lowest_rate_per_s == pytest.approx(21.0)


@pytest.mark.parametrize(
    ("changes", "share", "words"),
    [
        ({"workload": "ycsb-a"}, 0.5, "requires 1,000 writes"),
        ({"workload": "ycsb-b"}, 0.05, "writes per trial of 40 s, and only 5%"),
        ({"workload": "ycsb-c"}, 1.0, "requires 1,000 reads"),
        ({"workload": "ycsb-d"}, 0.05, "writes per trial of 40 s, and only 5%"),
        ({"workload": "ycsb-e"}, 0.05, "writes per trial of 40 s, and only 5%"),
        ({"workload": "ycsb-f"}, 0.5, "read-modify-writes per trial of 40 s, and only 50%"),
        ({"workload": "mixed", "read_share": 0.8}, 0.2, "writes per trial of 40 s, and only 20%"),
        ({"workload": "mixed", "read_share": 1.0}, 1.0, "requires 1,000 reads"),
    ],
)
def test_lowest_rate_of_a_mix_has_enough_of_the_operation_that_is_bounded(changes, share, words):
    """The percentile has enough samples, even if the random mix yields few of that operation."""
    lowest_per_s = goal(start_per_s=10_000.0, **changes).search.lowest_rate_per_s
    mean = 40 * lowest_per_s * share
    assert mean - 3 * math.sqrt(mean * (1 - share)) == pytest.approx(1_050)
    messages: list[str] = []
    goal(start_per_s=20.0, messages=messages, **changes)
    assert words in messages[0]


def test_climb_begins_at_an_informative_rate():
    """At 1,000/s, or where trials have enough of the operation if that is more."""
    assert goal(start_per_s=None).search.first_rate_per_s == 1_000
    rare = goal(start_per_s=None, workload="ycsb-b", duration_s=1.0).search
    assert rare.first_rate_per_s == pytest.approx(rare.lowest_rate_per_s, abs=0.1)
    assert rare.first_rate_per_s > 1_000


@pytest.mark.parametrize(
    ("objective", "duration_s"),
    [
        ("p99 < 50ms", 2.0),
        # An overload by 5% takes 4 s to a queue of 200 ms, of which the warm-up is one.
        ("p99 < 200ms", 3.0),
        ("p99 < 1s", 4.0),
    ],
)
def test_search_trials_are_shorter_where_that_is_sufficient(objective, duration_s):
    """They last half as long, or long enough to reveal a slowly growing queue."""
    assert goal(objective, None, duration_s=4.0).search_duration_s(SHORT, 10_000) == duration_s


def test_trials_of_the_search_have_enough_writes_for_the_percentile():
    """At low rates they are as long as those that confirm."""
    created = goal(start_per_s=None, duration_s=4.0)
    lowest_per_s = created.search.lowest_rate_per_s
    assert lowest_per_s == pytest.approx(262.5)
    assert created.search_duration_s(SHORT, lowest_per_s) == 4.0
    assert created.search_duration_s(SHORT, 350) == pytest.approx(3.0, abs=0.1)


def test_random_arrivals_need_more_requests_to_spare():
    goal_of = partial(make_goal, objective="p95 < 1s", precision=0.1, confirm=3)
    poisson = goal_of(replace(SHORT, arrivals="poisson"))
    assert poisson.search.lowest_rate_per_s * SHORT.duration_s > 200 + 3 * 200**0.5


@pytest.mark.parametrize(("text", "fits"), [("p95<1s", True), ("errors<1%", False)])
def test_only_some_limits_can_be_an_slo(text, fits):
    assert is_objective(parse_threshold(text, "require")) is fits
