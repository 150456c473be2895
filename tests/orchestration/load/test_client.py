"""The client over HTTP: outcomes and error codes as they are, nothing sent twice."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

PROGRAM = Path(__file__).parent / "programs" / "client_program.py"


IMITATED = (
    pytest.mark.skipif(sys.platform != "linux", reason="imitates another system on Linux"),
    pytest.mark.extended,
)


@pytest.fixture(
    scope="module",
    params=["here", *(pytest.param(system, marks=IMITATED) for system in ("windows", "macos"))],
)
def cases(request):
    """All cases, run once in a process of their own."""
    done = subprocess.run(
        [sys.executable, str(PROGRAM), request.param],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    outcome: dict[str, Any] = json.loads(done.stdout)
    return outcome


def test_write_returns_acks_and_position(cases):
    """The outcome is the store's, as (acks, (epoch, seq))."""
    assert cases["write"]["outcome"] == [3, [2, 7]]
    assert cases["delete"]["outcome"] == [3, [2, 7]]
    assert cases["by_name"]["outcome"] == [3, [2, 7]]


def test_write_request_follows_the_api(cases):
    """Key quoted, value as JSON, token and idempotency key in their headers."""
    (request,) = cases["write"]["requests"]
    head, body = request.split("\r\n\r\n")
    assert head.startswith("PUT /kv/a%2Fb HTTP/1.1\r\n")
    assert "\r\nIdempotency-Key: once" in head
    assert "\r\nAuthorization: Bearer a-token" in head
    assert json.loads(body) == {"value": "väl"}


def test_read_returns_the_value_or_none(cases):
    """An absent key is an answer, not an error."""
    assert cases["read"]["outcome"] == "1"
    assert cases["read_absent"]["outcome"] is None


@pytest.mark.parametrize(
    ("case", "code", "definite"),
    [
        ("unknown", "outcome_unknown", False),
        ("died_after_accepting", "network_error", True),
        ("not_leader", "not_leader", True),
        ("no_json", "http_502", False),
        ("not_http", "bad_reply", False),
        ("bad_body", "bad_reply", False),
        ("silence", "timeout", False),
        ("reset", "connection_reset", False),
        ("refused", "connection_refused", True),
    ],
)
def test_failures_have_a_code_and_are_definite_only_if_certain(cases, case, code, *, definite):
    """The store's code is used if it sent one. A timeout or reset is never definite."""
    outcome = cases[case]["outcome"]
    assert (outcome["code"], outcome["definite"]) == (code, definite)


@pytest.mark.parametrize("case", ["silence", "reset", "not_http"])
def test_a_write_that_may_have_happened_is_not_sent_again(cases, case):
    """A repeated PUT would write twice and hide the failure."""
    assert len(cases[case]["requests"]) == 1


def test_connections_are_kept_and_dead_ones_noticed(cases):
    """One connection for many requests; one that the store closed is replaced, not an error."""
    assert cases["kept_open"]["connections"] == 1
    assert len(cases["kept_open"]["requests"]) == 5
    for case in ("closed_each_time", "asked_to_close"):
        assert cases[case]["outcome"] == [3, [2, 7]]
        assert cases[case]["connections"] == 3


def test_a_ping_is_answered(cases):
    case = cases["asked_for_life"]
    assert case["connections"] == 1
    assert "PONG\r\nPUB " in "".join(case["requests"])


def test_a_busy_node_is_not_flooded_with_new_connections(cases):
    """Its kernel would drop some, and the retry after a second is not the store's latency.

    Further requests wait for a connection, and go on counting.
    """
    case = cases["at_once"]
    assert case["unfinished"] == 6
    assert case["errors"] == [None] * 6
    assert case["connections"] < 6


def test_requests_share_the_allowed_connections(cases):
    """Windows can wait on at most 512 sockets. Further requests wait, and none fails."""
    case = cases["at_once_on_two_connections"]
    assert case["errors"] == [None] * 6
    assert case["connections"] == 2
    assert case["queued_behind"] == [0, 0, 2, 2, 2, 2]


def test_a_request_that_got_no_connection_in_time_did_not_happen(cases):
    """It was certainly never sent; the others may have been executed."""
    errors = cases["at_once_without_answers"]["errors"]
    assert sorted(errors) == ["connect_timeout"] * 4 + ["timeout"] * 2


@pytest.mark.extended  # it fails on an overloaded machine; `nox -s platform` also runs it
def test_requests_leave_on_time(cases):
    """Windows ends waits every 15.6 ms unless a process asks for more: late by 8 ms on average."""
    assert cases["schedule"]["median_lateness_ms"] < 6


def test_request_ends_if_no_socket_can_be_opened_for_the_next_address(cases):
    case = cases["unusable_last_address"]
    assert (case["outcome"]["code"], case["outcome"]["definite"]) == ("network_error", True)
    assert case["in_flight"] == 0


def test_address_without_a_socket_is_skipped(cases):
    assert cases["unusable_middle_address"] == {"outcome": [3, [2, 7]], "in_flight": 0}


@pytest.mark.skipif(sys.platform == "win32", reason="Windows accepts sockets with any number")
@pytest.mark.parametrize("cases", ["here", pytest.param("macos", marks=IMITATED)], indirect=True)
def test_more_than_a_thousand_files_can_be_open(cases):
    assert cases["many_files"] == [3, [2, 7]]
