"""The sentence says what was measured, and nothing that was not."""

import pytest

from orchestration.commands.sweep.results import summarise
from tests.orchestration.report import simulated

NO_CHANGE = "mean write latency compared with k=0"
NO_ORDER = (" ms to mean ", "ms lower", "ms higher", "no measurable effect")


def said(make_run, rows, **manifest):
    return summarise(make_run(rows, **manifest)).sentence


def stamped(stamp, *ks, reason="x", **options):
    """Return a sweep in which one trial of each of these ks has a status other than ok."""
    return [
        row | ({"stamp": stamp, "reason": reason} if row["k"] in ks and not row["block"] else {})
        for row in simulated.sweep(**options)
    ]


def shifted(ms, k=3):
    """Return a sweep of k=0 and another, whose means lie this far apart, block by block."""
    rows = simulated.sweep([0, k], trials=len(ms), delay_ms=(0.0, 0.0))
    for row in rows:
        mean_ms = 50.0 + (ms[row["block"]] if row["k"] else 0.0)
        row["response_ms"]["mean"] = row["service_ms"]["mean"] = mean_ms
    return rows


@pytest.mark.parametrize(
    ("k", "survives", "goes_on"),
    [
        (0, "a failure of the leader can lose", "continue with up to 5 of 5 followers down."),
        (1, "failure of the leader, if", "continue with up to 4 of 5 followers down."),
        (2, "of the leader and 1 follower, if", "continue with up to 3 of 5 followers down."),
        (4, "of the leader and 3 followers, if", "continue with up to 1 of 5 followers down."),
        (5, "of the leader and 4 followers, if", "follower is down, the leader rejects writes."),
    ],
)
def test_copies_are_distinguished_from_availability(make_run, k, survives, goes_on):
    """The more followers have to acknowledge, the fewer may be down: both numbers are given."""
    sentence = said(make_run, simulated.sweep([k]))
    assert sentence.startswith(f"The mean write latency at k={k} is ")
    assert survives in sentence
    assert sentence.endswith(goes_on)
    assert "No other write quorum was measured" in sentence


def test_sentence_promises_nothing_that_the_engine_does_not(make_run):
    """With WAIT it depends on who is promoted whether a write survives its primary."""
    sentence = said(make_run, simulated.sweep(), engine="valkey")
    assert "the primary and 2 replicas, if the most up-to-date replica is promoted." in sentence


def test_sentence_without_k0_compares_with_the_smallest(make_run):
    """Of k 1, 2, 5 the largest stands for the missing majority, over k=1."""
    sentence = said(make_run, simulated.sweep([1, 2, 5]))
    assert sentence.startswith("k=5 adds ")
    assert "compared with k=1" in sentence
    assert "because it is the largest write quorum that was measured" in sentence
    assert "k=0" not in sentence


def test_one_trial_is_no_interval(make_run):
    """A difference of one block is reported as such, and not as added latency."""
    sentence = said(make_run, simulated.sweep(trials=1))
    assert sentence.startswith("k=3 had a ")
    assert "than k=0 (one trial, so there is no confidence interval). " in sentence


@pytest.mark.parametrize(
    ("differences_ms", "expected"),
    [
        ((10.0, 10.5, 11.0), "adds 10.5 ms to mean write latency compared with k=0 (95% CI: 9.3"),
        ((-5.0, 20.0, 45.0), f"changes {NO_CHANGE} (95% CI: -42.1 to +82.1 ms)"),
        ((-0.1, 0.1, 0.0), f"has no measurable effect on {NO_CHANGE} (95% CI: -0.25 to +0.25 ms)"),
    ],
)
def test_no_order_without_an_interval_that_excludes_the_contrary(
    make_run, differences_ms, expected
):
    """A difference that is not significant may still exist, so its interval is reported."""
    assert f"k=3 {expected}" in said(make_run, shifted(differences_ms))


@pytest.mark.parametrize(
    ("stamp", "why"),
    [
        ("saturated", "the cluster could not keep up with the request rate"),
        ("generator-bound", "the load generator fell behind its schedule"),
        ("invalid", "9 of 400 requests failed"),
    ],
)
def test_sentence_keeps_its_subject(make_run, stamp, why):
    """If the majority's k is not valid, that comes first, with why and what to do; no other k."""
    summary = summarise(make_run(stamped(stamp, 3, reason="9 of 400 requests failed")))
    assert summary.sentence.startswith(f"k=3 has no valid latency, because {why}. ")
    assert summary.title == "k=3 has no valid latency"
    if stamp == "invalid":
        assert summary.next_command is None
    else:
        assert summary.sentence.endswith(f": {summary.next_command}")
    assert not any(order in summary.sentence for order in NO_ORDER)


def test_cost_over_a_k_without_valid_results_is_unknown(make_run):
    """The main k still has its response time, and the smallest the reason."""
    sentence = said(make_run, stamped("saturated", 0))
    assert sentence.startswith("The mean write latency at k=3 is ")
    assert "How much k=3 adds is unknown. The baseline k=0 has no valid latency" in sentence
    assert not any(order in sentence for order in NO_ORDER)


def test_sentence_waits_for_a_k_that_was_not_reached(make_run):
    """A run that was stopped before its main k does not speak of another one."""
    planned = {"quorums": [0, 1, 2, 3, 4, 5]}
    rows = simulated.sweep([0, 5, 2], trials=1)
    sentence = said(make_run, rows, status="interrupted", scenario=planned)
    assert sentence.startswith("The run ended before k=3 was measured. ")
    assert "--resume" in sentence
