"""The downtime of an application, computed from scripted logs of its requests."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.commands.drill.outages import Outage
from orchestration.commands.drill.recovery import MAX_NAMES, Recovery
from orchestration.load.contract.request_log import Response, Waiting
from tests.orchestration.commands.drill.scripted import ns

# The database is down from 10 s to 15 s, and the drill ends at 100 s.
START_S, RESUMED_S, END_S = 10, 15, 100
STEP_S = 0.1


def response(name, end_s, error="", took_s=0.01):
    return Response(name, ns(end_s - took_s), ns(end_s), error)


def steady(name, start_s=STEP_S, end_s=END_S, error=""):
    steps = range(round(start_s / STEP_S), round(end_s / STEP_S))
    return [response(name, step * STEP_S, error) for step in steps]


def down(name, until_s, error="http_500"):
    failures = steady(name, START_S, until_s, error)
    return [*steady(name, end_s=START_S), *failures, *steady(name, until_s)]


def waiting(name, since_s, until_s):
    return [Waiting(ns(at_s), {name: ns(since_s)}) for at_s in range(since_s, until_s + 1)]


def result_of(*lines, outages_s=((START_S, RESUMED_S),)):
    outages = [Outage([(ns(start_s), ns(end_s))], "old") for start_s, end_s in outages_s]
    recovery = Recovery(outages, settle_s=5)
    for line in sorted([*lines, Waiting(ns(END_S), {})], key=lambda line: line.end_ns):
        recovery.add(line)
    return recovery.result()


def named(result, name):
    return next(request for request in result.requests if request.name == name)


@given(st.dictionaries(st.sampled_from("abcd"), st.integers(11, 90), min_size=1))
def test_each_frequent_request_is_down_between_its_successes(until_s):
    result = result_of(*(line for name, end_s in until_s.items() for line in down(name, end_s)))
    for name, end_s in until_s.items():
        request = named(result, name)
        assert request.downtime_s == pytest.approx(end_s - START_S + STEP_S)
        assert request.errors_until_s == pytest.approx(end_s - START_S - STEP_S)
        assert request.errors == round((end_s - START_S) / STEP_S)
    assert result.downtime_s == pytest.approx(max(until_s.values()) - START_S + STEP_S)
    assert result.is_settled


@pytest.mark.parametrize(("last_s", "is_settled"), [(60, True), (99, False)])
def test_tail_of_errors_is_no_downtime(last_s, is_settled):
    tail = [response("a", at_s + 0.05, "http_500") for at_s in range(16, last_s + 1)]
    result = result_of(*down("a", 15), *tail)
    assert (result.downtime_s, result.is_recovered, result.is_settled) == (5.1, True, is_settled)
    assert result.requests[0].errors_until_s == pytest.approx(last_s + 0.05 - START_S)


@given(st.sets(st.integers(1, 99)))
def test_rare_request_does_not_inflate_the_downtime(times_s):
    rare = [response("b", at_s, "http_500" * (START_S <= at_s < RESUMED_S)) for at_s in times_s]
    result = result_of(*down("a", RESUMED_S), *rare)
    assert (result.downtime_s, result.is_recovered) == (5.1, True)


@pytest.mark.parametrize(
    ("troubles", "downtime_s"),
    [
        ([response("b", at_s, "http_500") for at_s in (11, 14, 61, 63)], 3),
        ([response("b", at_s, "http_500") for at_s in (11, 40, 63)], 52),
        (waiting("b", 11, 63), 52),
    ],
    ids=["not sent", "failing", "hanging"],
)
def test_rare_request_is_down_between_outages_only_if_it_was_seen_to_be(troubles, downtime_s):
    rare = [response("b", 2), *troubles, response("b", 80)]
    result = result_of(*steady("a"), *rare, outages_s=[(START_S, RESUMED_S), (60, 65)])
    assert result.downtime_s == pytest.approx(downtime_s, abs=0.02)


@pytest.mark.parametrize("broken_s", [STEP_S, 5])
def test_request_that_already_failed_is_not_down(broken_s):
    broken = [*steady("b", end_s=broken_s), *steady("b", broken_s, error="http_404")]
    result = result_of(*down("a", RESUMED_S), *broken)
    assert (result.downtime_s, result.errors, result.is_settled) == (5.1, 50, True)
    assert named(result, "b").usual_errors == ["http_404"]


def test_usual_error_counts_only_during_downtime():
    usual = [response("a", at_s, "http_500") for at_s in (2.05, 50.05)]
    result = result_of(*down("a", RESUMED_S), *usual)
    assert (result.downtime_s, result.errors, result.ignored_errors) == (5.1, 50, 1)


def test_request_that_hangs_to_the_end_has_not_recovered():
    result = result_of(*steady("a"), *steady("b", end_s=START_S), *waiting("b", START_S, END_S))
    assert (result.downtime_s, result.is_recovered, result.errors) == (90.1, False, 0)
    assert named(result, "a").downtime_s == 0


def test_request_is_down_while_all_users_wait_for_another():
    lines = [line for name in "ab" for line in (*steady(name, end_s=START_S), *steady(name, 40))]
    result = result_of(*lines, *waiting("a", START_S, 39))
    assert [request.downtime_s for request in result.requests] == [30.1, 30.1]


def test_request_that_was_always_slow_does_not_hang():
    slow = [response("b", at_s, took_s=7) for at_s in range(8, END_S, 8)]
    assert result_of(*steady("a"), *slow).downtime_s == 0


def test_names_are_limited():
    urls = [response(f"GET /{number}", 20) for number in range(3 * MAX_NAMES)]
    assert len(result_of(*steady("a"), *urls).requests) == MAX_NAMES + 1


def test_application_that_did_not_work_before_the_outage_has_no_result():
    assert result_of(*steady("a", end_s=20, error="http_500"), *steady("a", 20)) is None
