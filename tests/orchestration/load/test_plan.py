"""The plan of a load: checked, and shared among processes without loss."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.load.contract.plan import MIN_IN_FLIGHT_LIMIT, NS_PER_S, LoadPlan, Share
from orchestration.load.integration.options import plan_from


@settings(deadline=None)
@given(st.integers(min_value=0, max_value=10_000), st.integers(min_value=1, max_value=20))
def test_shares_of_a_total_add_up_to_it(total, processes):
    """Requests are divided with no remainder, and the parts differ by at most one."""
    parts = [Share(index, processes).of_total(total) for index in range(processes)]
    assert sum(parts) == total
    assert max(parts) - min(parts) <= 1


@pytest.mark.parametrize(
    ("field", "value", "option"),
    [
        ("rate_per_s", -1, "--rate"),
        ("rate_per_s", float("nan"), "--rate"),
        ("arrivals", "bursty", "--arrivals"),
        ("warmup_s", -0.1, "--warmup"),
        ("duration_s", float("inf"), "--duration"),
        ("record_count", 0, "--record-count"),
        ("value_bytes", (3, 64), "--value-bytes"),
        ("value_bytes", (64, 63), "--value-bytes"),
        ("request_distribution", "best", "--request-distribution"),
        ("workload", "ycsb-z", "--workload"),
        ("read_share", 1.5, "--read-share"),
        ("read_from", "anyone", "--read-from"),
        ("max_in_flight", -1, "--max-in-flight"),
        ("seed", -1, "--load-seed"),
        ("total_requests", -1, "--total-requests"),
        ("write_quorum", -1, "--write-quorum"),
    ],
)
def test_a_plan_with_a_bad_value_is_refused_by_the_options_name(field, value, option):
    """The message names the option as the user typed it."""
    with pytest.raises(ValueError, match=f"^{option} must be"):
        LoadPlan(**{field: value})


@pytest.mark.parametrize(
    ("field", "option", "low", "high", "step"),
    [
        ("rate_per_s", "--rate", 0, 1_000_000, 0.1),
        ("warmup_s", "--warmup", 0, 604_800, 0.1),
        ("duration_s", "--duration", 0, 604_800, 0.1),
        ("record_count", "--record-count", 1, 1_000_000_000, 1),
        ("read_share", "--read-share", 0, 1, 0.001),
        ("max_in_flight", "--max-in-flight", 0, 1_000_000, 1),
        ("seed", "--load-seed", 0, 2**63 - 1, 1),
        ("total_requests", "--total-requests", 0, 10**12, 1),
        ("write_quorum", "--write-quorum", 0, 1000, 1),
    ],
)
def test_the_limits_of_a_number_are_allowed_and_nothing_beyond(field, option, low, high, step):
    """The limits that the error message states are valid values."""
    for allowed in (low, high):
        assert getattr(LoadPlan(**{field: allowed}), field) == allowed
    for beyond in (low - step, high + step):
        with pytest.raises(ValueError, match=f"^{option} must be") as refused:
            LoadPlan(**{field: beyond})
        assert f"between {low:,.0f} and {int(high):,}, not" in str(refused.value)


def test_sizes_of_values_have_limits_of_their_own():
    """They range from the shortest unique value to the store's default limit."""
    for sizes in ((27, 27), (27, 1_048_576), (1_048_576, 1_048_576)):
        assert LoadPlan(value_bytes=sizes).value_bytes == sizes
    for sizes in ((26, 64), (64, 1_048_577)):
        with pytest.raises(ValueError, match=r"^--value-bytes must be between"):
            LoadPlan(value_bytes=sizes)


def test_a_plan_without_options_is_the_documented_one():
    """Results of runs without options are compared across versions."""
    plan = LoadPlan()
    assert (plan.rate_per_s, plan.warmup_s, plan.duration_s) == (100, 1, 0)
    assert (plan.record_count, plan.value_bytes, plan.read_share) == (1000, (64, 64), 0.5)
    assert (plan.seed, plan.max_in_flight, plan.total_requests) == (1, 0, 0)
    assert plan.write_quorum is None


@pytest.mark.parametrize(
    ("plan", "is_open_loop", "has_end", "end_ns"),
    [
        (LoadPlan(rate_per_s=0), False, False, None),
        (LoadPlan(rate_per_s=0.5, duration_s=0.5), True, True, 3 * NS_PER_S // 2),
        (LoadPlan(total_requests=1), True, True, None),
    ],
)
def test_a_plan_knows_its_loop_and_its_end(
    plan,
    is_open_loop,
    has_end,
    end_ns,
):
    """The end is counted from the first arrival, warm-up included."""
    assert (plan.is_open_loop, plan.has_end, plan.end_ns) == (is_open_loop, has_end, end_ns)
    assert plan.warmup_ns == NS_PER_S


def test_in_flight_limit_holds_six_seconds_of_a_process_share():
    """A store that answers nothing until the client gives up causes no drops."""
    plan = LoadPlan(rate_per_s=1000)
    assert plan.in_flight_limit(Share()) == 6_000
    assert plan.in_flight_limit(Share(1, 4)) == 1_500
    assert LoadPlan(rate_per_s=1).in_flight_limit(Share()) == MIN_IN_FLIGHT_LIMIT
    assert LoadPlan(rate_per_s=1, max_in_flight=3).in_flight_limit(Share()) == 3


@pytest.mark.parametrize(("index", "count"), [(-1, 2), (2, 2), (0, 0)])
def test_share_of_a_process_that_does_not_exist_is_refused(index, count):
    """A wrong index would send some arrivals twice and others never."""
    with pytest.raises(ValueError, match="does not exist"):
        Share(index, count)


@pytest.mark.parametrize(
    ("texts", "value_bytes", "write_quorum"),
    [(("64", " "), (64, 64), None), (("64:1024", "0"), (64, 1024), 0)],
)
def test_texts_of_the_form_become_values(texts, value_bytes, write_quorum):
    plan = plan_from(dict(zip(("value_bytes", "write_quorum"), texts, strict=True)))
    assert (plan.value_bytes, plan.write_quorum) == (value_bytes, write_quorum)
