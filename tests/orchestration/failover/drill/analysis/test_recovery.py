"""The downtime of an application, computed from scripted logs of its requests."""

from copy import replace
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.failover.drill.analysis.kinds import Kinds
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.analysis.recovery import MAX_NAMES, Recovery
from orchestration.failover.drill.analysis.task_exceptions import attribute_exceptions
from orchestration.failover.drill.application_sentences import warnings
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Response, Waiting
from tests.orchestration.failover.drill.scripted import ns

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


def recovery_of(*lines, outages_s=((START_S, RESUMED_S),), trigger_s=None):
    outages = [Outage([(ns(start_s), ns(end_s))], "old") for start_s, end_s in outages_s]
    log = sorted([Waiting(ns(END_S), {}), *lines], key=lambda line: line.end_ns)
    recovery = Recovery(Kinds(log), outages, trigger_s and ns(trigger_s), settle_s=5)
    for line in attribute_exceptions(log):
        recovery.add(line)
    return recovery


def result_of(*lines, **options):
    return recovery_of(*lines, **options).result()


def bounds(result):
    return result.downtime_at_least_s, result.downtime_at_most_s


def about(*times_s):
    return pytest.approx(times_s, abs=0.25)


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


def test_pages_that_each_fail_once_have_a_downtime():
    lines = [
        response(name, at_s + offset_s, "http_500" if at_s == START_S else "")
        for offset_s, name in enumerate("abcd", 1)
        for at_s in range(0, END_S - 5, 5)
    ]
    result = result_of(*lines)
    assert (result.errors, result.downtime_at_least_s) == (4, 0)
    assert RESUMED_S - START_S <= result.downtime_s <= result.downtime_at_most_s


def tail_of_errors(last_s):
    return [response("a", at_s + 0.05, "http_500") for at_s in range(16, last_s + 1)]


def test_tail_of_errors_widens_the_interval():
    result = result_of(*down("a", 15), *tail_of_errors(60))
    assert (result.downtime_s, result.is_recovered) == (5.1, True)
    assert bounds(result) == about(5, 50)
    assert result.requests[0].errors_until_s == pytest.approx(50.05)


def test_application_whose_errors_continue_has_not_recovered():
    result = result_of(*down("a", 15), *tail_of_errors(99))
    assert (result.is_recovered, result.is_broken, result.downtime_at_most_s) == (False, True, None)
    assert result.kinds[0].failing_share == pytest.approx(1 / 11, abs=0.01)


def test_error_long_after_the_recovery_is_not_part_of_the_downtime():
    result = result_of(*down("a", 15), response("a", 60.05, "http_500"))
    assert bounds(result) == about(5, 5)
    assert result.errors == 51


@given(st.sets(st.integers(1, 99)))
def test_rare_request_does_not_inflate_the_downtime(times_s):
    rare = [
        response("b", at_s, "http_500" if START_S <= at_s < RESUMED_S else "") for at_s in times_s
    ]
    result = result_of(*down("a", RESUMED_S), *rare)
    assert (result.downtime_s, result.is_broken) == (5.1, False)


@pytest.mark.parametrize(
    ("troubles", "downtime_s"),
    [
        ([response("b", at_s, "http_500") for at_s in (11, 14, 61, 63)], 3),
        ([response("b", at_s, "http_500") for at_s in (11, 40, 63)], 52),
        ([*waiting("b", 11, 63), response("b", 63, took_s=52)], 52),
    ],
    ids=["not sent", "failing", "hanging"],
)
def test_rare_request_is_down_between_outages_only_if_it_was_seen_to_be(troubles, downtime_s):
    rare = [response("b", 2), *troubles, response("b", 80)]
    result = result_of(*steady("a"), *rare, outages_s=[(START_S, RESUMED_S), (60, 65)])
    assert result.downtime_s == pytest.approx(downtime_s, abs=0.03)


def test_request_that_always_failed_is_not_down():
    broken = steady("b", error="http_404")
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


def test_request_may_be_down_while_all_users_wait_for_another():
    lines = [line for name in "ab" for line in (*steady(name, end_s=START_S), *steady(name, 40))]
    result = result_of(*lines, *waiting("a", START_S, 39), response("a", 39.99, took_s=30))
    assert bounds(named(result, "a")) == about(30, 30)
    assert bounds(named(result, "b")) == about(0, 30)


def test_request_that_was_always_slow_does_not_hang():
    slow = [response("b", at_s, took_s=7) for at_s in range(8, END_S, 8)]
    assert result_of(*steady("a"), *slow).downtime_s == 0


def test_slow_request_that_is_first_sent_in_the_outage_does_not_hang():
    slow = [response("b", at_s, took_s=3) for at_s in range(16, END_S, 4)]
    result = result_of(*down("a", RESUMED_S), *slow)
    assert (result.is_recovered, named(result, "b").downtime_s) == (True, 0)


@pytest.mark.parametrize("exceptions_s", [(), (12.05,)])
def test_slow_request_is_no_trouble_of_the_task_exceptions(exceptions_s):
    slow = [response("b", at_s, took_s=3) for at_s in range(16, END_S, 4)]
    raised = [replace(response(TASK_EXCEPTIONS, s, "KeyError"), user=1) for s in exceptions_s]
    recovery = recovery_of(*down("a", RESUMED_S), *slow, *raised)
    assert recovery.result().is_recovered
    assert not recovery.is_worth_waiting()


def test_request_that_hangs_beside_successes_has_not_recovered():
    recovery = recovery_of(*down("a", RESUMED_S), *waiting("a", START_S, END_S))
    assert recovery.is_worth_waiting()
    assert (recovery.result().is_broken, recovery.result().downtime_at_most_s) == (True, None)


@pytest.mark.parametrize(("end_s", "is_observed"), [(12, False), (RESUMED_S, True)])
def test_slow_request_shows_the_outage_only_if_it_waited_for_the_database(end_s, is_observed):
    result = result_of(*steady("a"), response("a", end_s, took_s=1.5))
    assert result.is_observed is is_observed
    assert (named(result, "a").downtime_at_most_s is not None) is is_observed


def test_write_that_waited_may_resume_before_the_drills_writes():
    lines = [*steady("POST /a", end_s=START_S), *steady("POST /a", 13.1)]
    assert bounds(result_of(*lines, response("POST /a", 13, took_s=3))) == about(3, 3)


def test_endless_stream_does_not_hang():
    assert result_of(*down("a", RESUMED_S), *waiting("GET /events", 1, END_S)).is_recovered


def test_usual_error_that_becomes_common_is_a_failure():
    errors = [response("a", step / 10 + 0.05, "http_500") for step in (20, *range(150, 1_000))]
    assert result_of(*down("a", RESUMED_S), *errors).is_broken


@pytest.mark.parametrize(("error", "state"), [("http_400", "ambiguous"), ("http_500", "working")])
def test_common_errors_must_differ_from_those_of_the_outage(error, state):
    usual = [response("a", step / 4 + 0.01, "http_400") for step in range(1, 4 * END_S)]
    (kind,) = result_of(*down("a", RESUMED_S, error), *usual).kinds
    assert (kind.state, kind.downtime_at_most_s is None) == (state, state == "ambiguous")


def test_errors_after_the_trigger_are_not_usual():
    early = [*steady("a", end_s=6), *steady("a", 6, 15, "http_500"), *steady("a", 15)]
    assert bounds(result_of(*early, trigger_s=5)) == about(9, 9)


@pytest.mark.parametrize(
    ("other", "is_bounded"),
    [
        ([response("POST /login", 0.5)], True),
        ([replace(response("POST /login", 3), is_setup=True)], True),
        ([response("POST /pay", 3)], False),
        (steady("GET /health"), True),
        (steady("POST /graphql"), False),
        ([replace(line, is_checked=True) for line in steady("POST /queue")], True),
        (steady("POST /pay", error="http_401"), False),
    ],
    ids=["first", "on_start", "not sent again", "health", "masked", "checked", "never works"],
)
def test_every_recurring_request_must_be_seen_to_work(other, is_bounded):
    recovery = recovery_of(*down("a", RESUMED_S), *other)
    assert (recovery.result().downtime_at_most_s is not None) is is_bounded
    assert not recovery.result().is_broken
    assert not recovery.is_worth_waiting()


@pytest.mark.parametrize(
    ("before", "after", "is_unlike"),
    [
        ("", "/welcome", True),
        ("/orders/17", "/orders/18", False),
        ("/posts/{}", "/posts/new-{}", False),
        ("/posts/{}", "/drafts/{}", True),
        ("/users/{}", "/users/sign_in", True),
        ("/sessions/{}", "/sessions/{}", False),
        ("/sessions/{}", "/sessions/error", True),
        ("/{}", "/{}", False),
        ("/{}/settings", "/{}/settings", False),
        ("/{}/settings", "/{}/trouble", True),
        ("/posts/{}", "/posts/design-in-{}", False),
        ("/posts/{}", "/posts/unavailable", True),
        ("/{}", "/", True),
        ("/{}", "/login", True),
        ("/{}", "/maintenance", True),
        ("/home", "/form", True),
        ("/shop/home", "/shop/form", True),
        ("/home", "", True),
        ("/", "/?error", True),
        ("/orders/17", "/users/sign_in", True),
        ("/login", "/login", False),
    ],
)
def test_redirect_unlike_those_before_the_fault_is_unknown(before, after, is_unlike):
    result = result_of(*down("b", RESUMED_S), *redirected(before, after))
    assert (result.downtime_at_most_s is None) is is_unlike
    assert (result.is_broken, named(result, "POST /a").errors) == (False, 0)
    assert ("redirect" in str([*warnings(result)])) is is_unlike


def redirected(before, after, until_s=END_S, **fields):
    for length, line in enumerate(steady("POST /a"), 1):
        path = after if ns(START_S) <= line.end_ns < ns(until_s) else before
        yield replace(line, redirect=path.format("x" * length), is_checked=True, **fields)


@pytest.mark.parametrize("before", ["", "/users/{}"])
def test_unknown_responses_widen_only_the_upper_ends(before):
    result = result_of(*redirected(before, "/users/oops", until_s=20))
    assert bounds(result) == about(0, 10)
    assert (result.errors, result.errors_at_most) == (0, pytest.approx(100, abs=1))
    assert "`/users/oops`" in str([*warnings(result)])


def test_explicit_success_decides():
    result = result_of(*down("b", RESUMED_S), *redirected("/home", "/login", is_approved=True))
    assert (result.is_recovered, result.unknown_responses) == (True, 0)


@pytest.mark.parametrize("titles", [30, 200])
def test_existing_titles_may_come_again(titles):
    random = Random(1)
    lines = [
        replace(line, redirect="/posts/" + "x" * random.randint(1, titles))
        for line in down("POST /a", RESUMED_S)
    ]
    assert result_of(*lines).unknown_responses == 0


def test_redirect_without_a_baseline_is_unknown():
    lines = [replace(line, redirect="/login") for line in steady("GET /orders", 20)]
    assert result_of(*down("a", RESUMED_S), *lines).downtime_at_most_s is None


def test_user_whose_tasks_keep_raising_has_not_recovered():
    lines = [response("a", 12.05, "http_500")]
    lines += [response(TASK_EXCEPTIONS, at_s, "KeyError") for at_s in range(13, END_S)]
    result = result_of(*down("a", RESUMED_S), *(replace(line, user=1) for line in lines))
    assert [kind.name for kind in result.kinds_in("failing")] == [TASK_EXCEPTIONS]


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("POST /bills/7/pay", "POST /bills/*/pay"),
        ("GET /v2/step1?do=buy&item=a1f3", "GET /v2/step1?do=buy&item=*"),
        ("GET /search?q=book+3", "GET /search?q=*"),
        ("GET /users/zoe", "GET /users/*"),
        ("GET /users/me", "GET /users/me"),
        ("PUT /users/zoe", "PUT /users/zoe"),
    ],
)
def test_names_that_differ_in_an_id_are_one_kind(name, kind):
    log = [response(f"GET /users/{user}", 1) for user in [*"abcdefghij", *["me"] * 10]]
    assert Kinds(log).kind_of(name) == kind


def test_names_are_limited():
    urls = [response(f"GET /{number}", 20) for number in range(3 * MAX_NAMES)]
    assert len(result_of(*steady("a"), *urls).requests) == MAX_NAMES + 1


def test_application_that_did_not_work_before_the_outage_has_no_result():
    assert result_of(*steady("a", end_s=20, error="http_500"), *steady("a", 20)) is None
