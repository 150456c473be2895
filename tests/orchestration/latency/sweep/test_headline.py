"""The sentence says what was measured, and nothing that was not."""

import re

import msgspec
import pytest

from orchestration.cli.main import run as run_command
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.latency.sweep.derived import footnote
from orchestration.latency.sweep.results import summarise
from tests.orchestration.latency.sweep.statuses import stamped
from tests.orchestration.report import simulated


def said(make_run, rows, **manifest):
    return summarise(make_run(rows, **manifest)).sentence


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
        (
            5,
            "of the leader and 4 followers, if",
            "follower is down, writes time out or are rejected.",
        ),
    ],
)
def test_copies_are_distinguished_from_availability(make_run, k, survives, goes_on):
    """The more followers have to acknowledge, the fewer may be down: both numbers are given."""
    sentence = said(make_run, simulated.sweep([k]))
    assert survives in sentence
    assert sentence.endswith(goes_on)


def test_sentence_promises_nothing_that_the_engine_does_not(make_run):
    """With WAIT it depends on who is promoted whether a write survives its primary."""
    sentence = said(make_run, simulated.sweep(), engine="valkey")
    assert "the primary and 2 replicas, if the most up-to-date replica is promoted." in sentence


def test_existing_cluster_can_have_an_even_number_of_members(make_run):
    spec = ClusterSpec(engine="etcd", followers=3, location=Attached("http://127.0.0.1:2379"))
    manifest = {"engine": "etcd", "followers": 3, "clusters": [msgspec.to_builtins(spec)]}
    assert "(k=2, 4 members)" in said(make_run, simulated.sweep([2]), **manifest)


def test_sentence_without_k0_compares_with_the_smallest(make_run):
    summary = summarise(make_run(simulated.sweep([1, 2, 5])))
    assert re.findall(r"k=(\d)", summary.title) == ["5", "1"]


@pytest.mark.parametrize(
    ("differences_ms", "word"),
    [
        ((10.0, 10.5, 11.0), "raises"),
        ((10.0,), "single trial"),
        ((-5.0, 20.0, 45.0), "uncertain"),
        ((-0.1, 0.1, 0.0), "no measurable"),
    ],
)
def test_no_order_without_an_interval_that_excludes_the_contrary(make_run, differences_ms, word):
    assert word in said(make_run, shifted(differences_ms))


@pytest.mark.parametrize("k", [0, 3])
@pytest.mark.parametrize(("stamp", "mark"), [("generator-bound", "*"), ("invalid", "?")])
def test_a_distorted_result_is_stated_with_its_mark(make_run, k, stamp, mark):
    summary = summarise(make_run(stamped(stamp, k)))
    assert f"{summary.configurations[k].shown_ms['mean'].value:.1f}{mark}" in summary.headline
    assert ("raises" in summary.title) is (mark == "*")
    assert (summary.main_k, summary.configurations[3].cost_ms) == (3, None)
    assert not summary.advice


@pytest.mark.parametrize("k", [0, 3])
def test_saturated_trial_of_a_built_in_workload_is_the_headline(make_run, k):
    summary = summarise(make_run(stamped("saturated", k)))
    assert summary.title == f"k={k} may not sustain 100 requests/s, because a backlog grew"
    assert summary.conclusion == "inconclusive"
    assert summary.advice


def test_sentence_waits_for_a_k_that_was_not_reached(make_run):
    rows, planned = simulated.sweep([0, 5, 2], trials=1), {"quorums": [*range(6)]}
    summary = summarise(make_run(rows, status="interrupted", scenario=planned))
    assert (summary.main_k, summary.guarantees) == (None, [])


@pytest.mark.parametrize("arrivals", ["constant", "poisson"])
def test_descriptions_of_the_load_name_random_arrivals(make_run, capsys, arrivals):
    run = make_run([row | {"arrivals": arrivals} for row in simulated.sweep([0, 3])])
    assert run_command(["sweep", "--rate", "12", "--arrivals", arrivals, "--dry-run"]) == 0
    for text in (summarise(run).sentence, footnote(run), capsys.readouterr().out):
        assert ("random arrivals" in text) == (arrivals == "poisson"), text
