"""The parity line of a sweep claims only what was compared."""

from copy import replace

import msgspec
import pytest

from orchestration.decide.compare.results import compare as compare_runs
from orchestration.engines.interface.replica_check import Parity, ReplicaParity, as_behind, compare
from orchestration.latency.sweep.files import perf_summary
from orchestration.latency.sweep.parity import parity_line, parity_table
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import conclude, summarise
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.media import page, printed

FIRST, SECOND, THIRD = (ReplicaParity(f"http://f{number}", "match") for number in (1, 2, 3))
DIFFERING = compare(SECOND.url, dict.fromkeys(["<b>", "b", "c", "d"], "value"), {})
UNREACHABLE = ReplicaParity(THIRD.url, "error", detail="it is down")


def checked(*replicas, k=0, keys=1_000):
    return simulated.trial(k, n=3, parity=msgspec.to_builtins(Parity.of(replicas, keys)))


def test_a_healthy_sweep_ends_with_its_parity_line(make_run):
    run = make_run([checked(FIRST, SECOND, THIRD, k=k, keys=600 + 200 * k) for k in (0, 2)])
    report = document(run, summarise(run))
    text = "all 3 followers caught up and matched the leader (2 trials, 1,000 keys)."
    assert printed(report, 60).splitlines()[-1] == f"Parity: {text}"
    assert text in page(report).partition("<h2")[0]
    assert parity_table(run) in report.blocks


def test_replica_that_does_not_count_toward_k_is_not_said_to_match(make_run):
    parity = replace(Parity.of([FIRST], 10), connected=2)
    line = parity_line(make_run([simulated.trial(0, n=1, parity=msgspec.to_builtins(parity))]))
    assert (line.text.startswith("1 of 2 followers "), line.tone) == (True, "doubtful")


def test_each_follower_with_a_problem_is_named(make_run):
    run = make_run([checked(FIRST, DIFFERING, UNREACHABLE), checked(FIRST, SECOND, THIRD, k=2)])
    assert parity_line(run).text == (
        "http://f2 differed from the leader after 1 of 2 trials (4 missing or different keys: "
        "`<b>`, `b`, `c` and `d`); http://f3 could not be compared with the leader "
        "after 1 of 2 trials (it is down)."
    )
    assert [row[:3] for row in parity_table(run).rows] == [
        ("http://f1", "match", "2 of 2"),
        ("http://f2", "mismatch", "1 of 2"),
        ("http://f3", "error", "1 of 2"),
    ]
    assert "<code>&lt;b&gt;</code>" in page(document(run, summarise(run)))


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([], "not checked, because no trial was completed"),
        ([checked() | {"followers": 0}], "not checked, because the cluster reports no followers"),
        ([checked()], "not checked, because the addresses of the followers are unknown"),
        ([checked(FIRST)], "1 of 3 followers caught up and matched"),
    ],
)
def test_what_was_not_compared_is_not_called_good(make_run, rows, expected):
    line = parity_line(make_run(rows))
    assert line.text.startswith(expected)
    assert line.tone == "doubtful"


def test_equal_log_positions_are_not_called_equal_data(make_run):
    manifest = simulated_custom.manifest(simulated_custom.LOCUSTFILE)
    text = parity_line(make_run(simulated_custom.sweep(), **manifest)).text
    assert "no data was compared" in text
    assert "matched" not in text


def test_a_mismatch_after_a_discarded_trial_is_reported(make_run):
    discarded = make_run([checked(FIRST, DIFFERING, THIRD)]).rows
    run = replace(make_run([checked(FIRST, SECOND, THIRD)]), set_aside=discarded)
    assert "http://f2 differed from the leader after the discarded trial" in parity_line(run).text
    code, reason = conclude(summarise(run))
    assert (code, "discarded trial" in reason) == (1, True)
    assert parity_line(run).tone == "bad"


def lacking(keys):
    return as_behind(compare(THIRD.url, dict.fromkeys(map(str, range(keys)), ""), {}))


def test_a_follower_that_is_behind_leaves_the_latency_but_is_no_pass(make_run):
    rows = [checked(FIRST, SECOND, lacking(3), k=1), checked(FIRST, SECOND, lacking(100_000), k=2)]
    run = make_run(rows, planned_trials=2)
    summary = summarise(run)
    assert conclude(summary) == (2, "The replica check did not pass at k=1, 2.")
    assert summary.configurations[0].theory_ms.mean is None
    text = printed(document(run, summary), 200)
    assert "only 2 of 3 followers took part throughout: http://f1 and http://f2." in text
    assert "http://f3 stayed behind the leader after each of 2 trials (100,000 missing" in text
    assert text.count("http://f3") == 1
    assert len(parity_line(run).text) < 200
    short = perf_summary(run, summary)
    assert all(result["avg_latency_ms"] for result in short["results"])
    assert short["parity"][2]["differing_keys"] == 100_000


def test_a_comparison_does_not_pass_without_a_follower(make_run):
    whole, partial = (
        make_run([checked(FIRST, SECOND, last, k=1) | {"block": block} for block in range(3)])
        for last in (THIRD, lacking(3))
    )
    assert not compare_runs(whole, whole).has_uncompared_metrics
    assert compare_runs(whole, partial).has_uncompared_metrics
    assert "only 2 of 3 followers" in compare_runs(whole, partial).warnings[0]


def test_a_skipped_k_is_no_pass(make_run):
    run = make_run([checked(FIRST, SECOND, THIRD, k=1)], planned_trials=2, skipped_quorums=[3])
    code, reason = conclude(summarise(run))
    assert (code, "It skipped k=3" in reason) == (2, True)
