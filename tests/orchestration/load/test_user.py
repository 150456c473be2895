"""What users send: to whom, for which keys, and what counts as an error."""

import itertools
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

PROGRAM = Path(__file__).parent / "programs" / "user_program.py"
READS = ("read", "scan", "read_modify_write")


@pytest.fixture(scope="module")
def cases():
    """All cases, run once in a process of their own."""
    done = subprocess.run(
        [sys.executable, str(PROGRAM)], capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    outcome: dict[str, Any] = json.loads(done.stdout)
    return outcome


def test_records_are_loaded_unless_first_and_last_exist_with_the_right_size(cases):
    """Data left by another workload is not mistaken for the records."""
    others = dict.fromkeys(("none", "last", "first", "short", "long"), True)
    assert cases["loads"] == {"both": False} | others


def test_a_read_that_finds_no_record_is_an_error(cases):
    """All records were written: one that is not there was lost, or has not arrived."""
    assert cases["recorded"] == dict.fromkeys(READS, "not_found")


def test_a_read_that_finds_nothing_is_an_answer_without_records(cases):
    """If the load itself creates the keys, most are absent at first."""
    assert cases["plain"] == dict.fromkeys(READS, "ok")


def test_scans_read_only_records_and_wrap_around(cases):
    """After the last record comes the first, not an unwritten key."""
    numbers = cases["scans"]
    assert set(numbers) == set(range(30))
    assert 0 in {after for before, after in itertools.pairwise(numbers) if before == 29}


def test_an_insert_that_is_dropped_holds_up_no_other(cases):
    """A request that was made and never sent does not keep later inserts from being read."""
    assert cases["readable_after_a_drop"] == 1


def test_followers_are_found_without_their_data(cases):
    """The leader is asked for its links, and for nothing that has every follower dump its data."""
    assert cases["asked_for_followers"] == ["GET /admin/links", "GET /kv/key-0"]


def test_an_exception_in_a_scenario_stops_the_load(cases):
    """It would wait for ever for the next request."""
    assert [error.partition("(")[0] for error in cases["mistakes"]] == ["ZeroDivisionError"] * 2


def test_keys_that_a_load_has_written_are_not_taken_for_all_records(cases):
    """Random writes can hit the first and the last key, and miss others."""
    assert cases["loads_after_a_load"] == [True, False]


def test_a_new_rate_does_not_restart_the_count_of_requests(cases):
    assert cases["offered_after_a_new_rate"] == 5


def test_a_closed_loop_user_adds_nothing_to_an_open_loop(cases):
    """`locust -f locustfiles` starts both kinds, and two loops cannot share a client."""
    assert cases["offered_with_a_closed_user"] == 5


def test_writes_keep_their_quorum_after_a_failover(cases):
    assert cases["wait_after_a_failover"] == ["WAIT", "1"]
