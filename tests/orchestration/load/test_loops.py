"""The loops: on schedule whatever the store does, bounded, and honest about stalls."""

import itertools
import json
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.alone

PROGRAM = Path(__file__).parent / "programs" / "loops_program.py"


def outcome_of(case):
    done = subprocess.run(
        [sys.executable, str(PROGRAM), case],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    outcome: dict[str, Any] = json.loads(done.stdout)
    return outcome


def test_client_closes_though_its_library_swallows_the_kill():
    assert outcome_of("swallowed_kill") == {"unfinished": 1}


def test_a_stall_of_the_generator_shows_in_response_but_not_in_service():
    """Requests that were due while the generator was stalled are late, not slow."""
    samples = outcome_of("generator_stall")["samples"]
    assert len(samples) == 60
    held_up = [sample for sample in samples if 10 <= sample["intended_ms"] < 400]
    assert len(held_up) == 39
    for sample in held_up:
        assert sample["response_ms"] >= 500 - sample["intended_ms"] - 1
        assert sample["send_delay_ms"] >= 500 - sample["intended_ms"] - 1
        assert sample["service_ms"] < 250


def test_a_stall_of_the_store_shows_in_every_request_that_was_due():
    """Arrivals do not wait for responses, so each request includes the rest of the stall."""
    samples = outcome_of("store_stall")["samples"]
    assert len(samples) == 60
    stalled = [sample for sample in samples if sample["intended_ms"] < 400]
    assert len(stalled) == 40
    for sample in stalled:
        assert sample["response_ms"] >= 500 - sample["intended_ms"] - 1
        assert sample["send_delay_ms"] < 250


def test_arrivals_beyond_the_bound_are_dropped_and_counted():
    """Overflow is neither sent late nor forgotten."""
    outcome = outcome_of("overflow")
    assert (outcome["offered"], outcome["dropped"], outcome["unfinished"]) == (60, 55, 0)
    assert len(outcome["samples"]) == 5


def test_workers_are_reused_last_first():
    """A fast store is served by only as many workers as there are concurrent requests."""
    outcome = outcome_of("reuse")
    assert len(outcome["samples"]) == 60
    assert 1 <= outcome["workers"] <= outcome["most_open"] + 1


def test_failures_are_recorded_by_code_and_end_nothing():
    """Driver errors keep their code, generator errors are labeled, and the run continues."""
    samples = outcome_of("failures")["samples"]
    errors = [sample["error"] for sample in samples]
    expected = ["outcome_unknown", "under_acknowledged", "generator_error", None, None]
    assert errors == expected


def test_closed_loop_users_share_the_requests_exactly():
    """No request more or less than asked for, and at most one per user."""
    assert outcome_of("closed_loop") == {"sent": 20, "most_open": 3, "is_done": True}


def test_closed_loop_ends_when_time_is_up():
    """The last request starts before the end; there is no send delay, but a pause between two."""
    outcome = outcome_of("closed_loop_time")
    samples = outcome["samples"]
    assert len(samples) > 2
    assert samples[-1]["intended_ms"] < 100
    assert max(sample["send_delay_ms"] for sample in samples) == pytest.approx(0, abs=5)
    gaps = [
        after["intended_ms"] - before["intended_ms"] - before["response_ms"]
        for before, after in itertools.pairwise(samples)
    ]
    assert outcome["pause_ms"] == pytest.approx(statistics.fmean(gaps), abs=1e-3)


def test_sleeping_is_never_short_and_lets_others_run():
    """This holds whether the due time is in the past or the future."""
    outcome = outcome_of("sleeps")
    assert outcome["earliest_ns"] >= 0
    assert outcome["turns"] > 3


def test_an_idle_client_rarely_wakes_up():
    """Each wake-up waits for a core, which would count as lag of the few requests at a low rate."""
    assert outcome_of("sleeps")["turns"] < 40
