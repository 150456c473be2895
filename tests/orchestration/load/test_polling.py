"""`PollingClient`: the order of requests, which of them need a worker, and lost connections."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = Path(__file__).parent / "programs" / "polling_program.py"


@pytest.fixture(scope="module")
def results():
    return json.loads(subprocess.check_output([sys.executable, PROGRAM], timeout=60))


def test_requests_beyond_the_pool_wait_in_order_and_need_no_worker(results):
    keys = [str(number) for number in range(10)]
    assert results["backlog"] == {
        "outcomes": [f"leader {key}" for key in keys],
        "sent": keys,
        "blocked": [],
        "opened": 2,
        "unfinished": 0,
    }


def test_worker_that_waits_for_a_connection_is_not_overtaken(results):
    assert not results["overtakes"]


def test_request_ends_only_with_its_whole_response(results):
    assert results["parts"]["outcomes"] == ["leader in parts"]


def test_series_continues_through_a_worker_and_on_a_follower(results):
    assert results["series"]["outcomes"] == ["follower leader leader a"]
    assert results["series"]["blocked"] == ["leader a"]


def test_on_linux_a_request_ends_when_its_response_arrives(results):
    is_linux = sys.platform == "linux"
    assert results["late"] == {"is_timed_at_arrival": is_linux, "claims_so": is_linux}


def test_lost_and_silent_connections_are_replaced_without_a_retry(results):
    lost = results["lost"]
    assert lost["outcomes"] == [
        "hung_up: may have taken effect",
        "connection_lost: may have taken effect",
        "leader a",
        "leader b",
    ]
    assert sorted(lost["sent"]) == ["a", "b", "hang up", "stay silent"]
    assert lost["opened"] > 2
    assert lost["unfinished"] == 0
