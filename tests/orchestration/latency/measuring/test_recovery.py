"""Only an overload is waited out, whichever status the trial has."""

from copy import replace
from unittest.mock import Mock

import pytest

from orchestration.config.scenario import PlannedTrial
from orchestration.errors import QuorumeterError
from orchestration.latency.measuring import recovery
from tests.orchestration.latency.results.trial_rows import row
from tests.orchestration.latency.sweep.faked import SCENARIO, good_result

TRIAL = PlannedTrial(block=0, k=0, seed=1)


def failing_with(error, ok):
    result = good_result()
    writes = replace(result.operations["write"], ok=ok, errors={error: 500})
    return replace(result, operations={"write": writes})


@pytest.mark.parametrize(
    ("status", "error", "open_at_end", "words"),
    [
        ("invalid", "ConnectionRefusedError", 0, "no longer succeeds"),
        ("generator-bound", "ConnectionRefusedError", 0, "no longer succeeds"),
        ("generator-bound", "http_503", 0, "did not recover"),
        ("generator-bound", "http_500", 200, "did not recover"),
        ("saturated", "http_500", 200, "did not recover"),
    ],
)
def test_errors_alone_are_no_overload(monkeypatch, status, error, open_at_end, words):
    monkeypatch.setattr(recovery, "LONGEST_RECOVERY_S", -1)
    monkeypatch.setattr(recovery, "LONGEST_UNAVAILABLE_S", -1)
    watch = recovery.RecoveryWatch(
        SCENARIO,
        send=lambda _: (failing_with(error, ok=0), None),
        record=lambda **_: None,
        say=lambda _: None,
        forecast=Mock(),
    )
    watch.learn(TRIAL, row(0), good_result())
    failed = row(0, status=status, errors={error: 500}, offered=1_500, open_at_end=open_at_end)
    watch.learn(TRIAL, failed, failing_with(error, ok=1_000))
    with pytest.raises(QuorumeterError, match=words):
        watch.wait()


@pytest.mark.parametrize(
    ("earlier", "error", "unfinished", "is_short"),
    [
        ([], "http_503", 0, True),
        ([row(1)], "http_502", 0, True),
        ([row(0)], "http_503", 0, False),
        ([row(1, rate=1.0)], "http_503", 0, False),
        ([], "http_503", 1, False),
        ([], "http_429", 0, False),
    ],
    ids=["from-the-start", "same-load", "larger-k", "higher-rate", "hanging", "rate-limit"],
)
def test_the_wait_is_short_if_nothing_points_to_the_load(
    monkeypatch, earlier, error, unfinished, is_short
):
    monkeypatch.setattr(recovery, "LONGEST_UNAVAILABLE_S", -1)
    monkeypatch.setattr(recovery, "LONGEST_RECOVERY_S", -2)
    watch = recovery.RecoveryWatch(
        SCENARIO,
        send=lambda _: (failing_with(error, ok=0), None),
        record=lambda **_: None,
        say=lambda _: None,
        forecast=Mock(),
    )
    for carried in earlier:
        watch.learn(TRIAL, carried, good_result())
    result = replace(failing_with(error, ok=1_000), unfinished=unfinished)
    watch.learn(TRIAL, row(1, status="saturated", errors={error: 500}), result)
    with pytest.raises(QuorumeterError, match=f"write failed with {error}") as stop:
        watch.wait()
    assert ("within -1 s" in str(stop.value)) == is_short
    assert ("does not look like an overload" in str(stop.value)) == is_short
