"""The results of searches on simulated stores with known limits."""

import re
from copy import replace

import pytest

from orchestration.latency.records.run import read_run
from orchestration.latency.results.slo import check_slo
from orchestration.latency.saturate import results as saturate_results
from orchestration.latency.saturate.report import RUN_TYPE as SATURATE
from orchestration.latency.saturate.results import SearchRun, summarise
from tests.orchestration.latency.saturate.documents import document_of
from tests.orchestration.report.simulated_search import (
    LATE,
    STORES,
    goal,
    limited,
    queue,
    rows,
    summary_of,
    write_run,
)


@pytest.fixture
def folder(tmp_path):
    """The folder of a run, below a root."""
    return tmp_path / "reports" / "saturate" / "now"


def test_highest_rates_are_found_and_compared(folder):
    """The rate is the highest on the ladder that met it, the next one did not, 0.5 of k=0."""
    summary = summary_of(folder, STORES)
    first, second = summary.results
    assert (first.k, second.k) == (0, 3)
    for result, knee in ((first, 1_800), (second, 900)):
        assert result.found == "sustained"
        assert knee / 1.05 < (result.rate or 0) <= knee < (result.next_rate or 0) < knee * 1.05
        assert result.confirmed == (3, 3)
        assert result.point is not None
        assert 35 < (result.point.response_ms.p99 or 0) < 50
        assert re.fullmatch(r"p99 \d\d\.\d ms", result.next_because)
        assert result.reason == ""
        assert [point.rate for point in result.points] == sorted(p.rate for p in result.points)
    assert (first.share, second.share) == (None, pytest.approx(0.5, abs=0.03))
    assert summary.verdict == "valid"
    assert summary.missing is None
    assert re.search(r"k=3.* 8\d\d writes/s .* (49|50)% .*k=0", summary.headline)


def test_generators_limit_is_a_lower_bound_and_not_the_stores_fault(folder):
    """The sentence says so, and shares are bounds as well."""
    stores = {0: limited(9_000, 1_500), 3: queue(1_000), 5: limited(9_000, 400)}
    summary = summary_of(folder, stores, goal([0, 3, 5]))
    base, third, fifth = summary.results
    assert (base.found, base.share_is, third.share_is) == ("at-least", None, "at-most")
    assert base.next_because.startswith("generator-bound: requests left late")
    assert (fifth.found, fifth.share) == ("at-least", None)
    alone = summary_of(folder, {0: queue(1_000), 3: limited(9_000, 500)})
    assert alone.results[1].share_is == "at-least"
    assert re.search(r"at least 4\d\d writes/s", alone.headline)
    assert alone.results[1].ended_by == "the load generator"


def test_highest_rate_of_all_is_a_lower_bound(folder):
    """Beyond it nothing was tried."""
    summary = summary_of(folder, {0: queue(10**9)}, goal([0]))
    assert (summary.results[0].found, summary.results[0].next_rate) == ("at-least", None)
    assert summary.results[0].ended_by == ""
    assert "at least" in summary.headline


def test_k_that_never_meets_the_objective_is_a_result(folder):
    """No rate passes, down to the lowest, which is reported."""
    summary = summary_of(folder, {0: queue(1_000), 3: queue(20)})
    result = summary.results[1]
    assert (result.found, result.rate, result.point, result.share) == ("none", None, None, None)
    assert summary.verdict == "valid"
    assert re.search(r"not meet .* 27\.4 writes/s", summary.headline)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"stamp": "invalid", "reason": "the load ended"}, "the load ended"),
        ({"response_ms": {}}, "its trials had too few samples"),
        (LATE, "requests left late"),
    ],
)
def test_search_whose_trials_say_nothing_is_unknown_for_a_reason(folder, changes, reason):
    """And a run of only such searches has an unknown verdict."""
    summary = summary_of(folder, {3: lambda *_: changes}, goal([3]))
    assert (summary.results[0].found, summary.results[0].reason) == ("unknown", reason)
    assert summary.verdict == "unknown"
    assert "unknown" in summary.headline
    assert reason in document_of(folder).warnings[0].cause


def test_search_that_did_not_settle_is_unknown(folder):
    """A store that is quick only when a rate is new to it contradicts itself."""
    seen: set[float] = set()

    def fickle(rate, _):
        is_new = rate not in seen
        seen.add(rate)
        return queue(10**9 if is_new else 1)(rate, 0)

    summary = summary_of(folder, {3: fickle}, goal([3]))
    assert summary.results[0].found == "unknown"
    assert re.fullmatch(r"its \d+ trials contradicted each other", summary.results[0].reason)


def test_stopped_run_reports_what_it_has(folder):
    """The k that was finished has its result, the others say how far they came."""
    search_goal = goal([3, 0, 1])
    *written, last = rows(search_goal, STORES)
    write_run(folder, search_goal, written, status="interrupted")
    summary = SATURATE.write(folder).summary
    by_k = {result.k: result for result in summary.results}
    behind = last["k"]
    assert by_k[3 - behind].found == "sustained"
    assert (by_k[behind].reason, by_k[1].reason) == (
        "its search did not finish",
        "its search was not started",
    )
    assert (by_k[behind].rate, by_k[behind].confirmed) == (last["rate"], (2, 2))
    ks = " and ".join(f"k={k}" for k in sorted([behind, 1]))
    assert summary.missing == (
        f"The run was interrupted after {len(written)} trials, without a result for {ks}."
    )
    assert "interrupted" in (folder / "report.md").read_text("utf-8")


def test_truncated_line_is_reported(folder):
    """A truncated row is ignored, and the run is not considered complete."""
    write_run(folder, goal(), rows(goal(), STORES))
    path = folder / "trials.jsonl"
    path.write_text(path.read_text("utf-8")[:-40])
    summary = summarise(SearchRun(read_run(folder), goal()))
    assert "is incomplete" in (summary.missing or "")


def test_replica_that_differs_makes_the_verdict_violated(folder):
    """Whatever rates were found."""

    def broken(rate, n):
        mismatch = {"parity": {"status": "mismatch", "replicas": []}, "stamp": "invalid"}
        return queue(1_000)(rate, n) | (mismatch if n == 2 else {})

    assert summary_of(folder, {0: queue(1_000), 3: broken}).verdict == "violated"
    assert "replica" in document_of(folder).warnings[0].cause


@pytest.mark.parametrize(("from_rate", "verdict"), [(0, "unknown"), (1_001, "valid")])
def test_follower_that_is_behind_at_a_sustained_rate_is_no_pass(folder, from_rate, verdict):
    def lagging(rate, n):
        replica = {"url": "http://f1", "status": "error", "cause": "behind"}
        behind = {"parity": {"status": "error", "replicas": [replica]}}
        return queue(1_000)(rate, n) | (behind if rate >= from_rate else {})

    assert summary_of(folder, {0: queue(1_000), 3: lagging}).verdict == verdict


def test_found_rate_with_a_disturbed_trial_marks_its_latency_and_stores_none(folder):
    """Two of three confirmed it, and the third invalidates the latencies, not the rate."""

    def disturbed(rate, n):
        votes.append(rate)
        is_second_vote = votes.count(rate) == 3
        return queue(1_000)(rate, n) | (LATE if is_second_vote else {})

    votes: list[float] = []
    summary = summary_of(folder, {3: disturbed}, goal([3]))
    result = summary.results[0]
    assert (result.found, result.confirmed) == ("sustained", (2, 3))
    assert result.point is not None
    assert (result.point.status, result.point.response_ms.p99) == ("generator-bound", None)
    assert [row[4] for row in document_of(folder).details[0].rows if row[1] == "878"] == [
        "3,001.0*"
    ]


def test_trials_that_led_to_the_found_rate_are_not_in_its_latencies(folder):
    """They were selected by their outcome; one that was disturbed hides nothing."""

    def disturbed(rate, n):
        is_first = 860 < rate < 900 and rate not in tried
        tried.add(rate)
        return queue(1_000)(rate, n) | (LATE if is_first else {})

    tried: set[float] = set()
    summary = summary_of(folder, {3: disturbed}, goal([3]))
    result = summary.results[0]
    assert (result.found, result.confirmed) == ("sustained", (3, 3))
    assert result.point is not None
    assert (result.point.trials, result.point.status) == (3, "ok")
    assert 35 < (result.point.response_ms.p99 or 0) < 50
    assert summary.trials_done == result.trials > sum(point.trials for point in result.points)


def test_rate_that_most_trials_met_but_not_all_their_requests_is_said_to_miss(folder):

    def disturbed(rate, n):
        votes.append(rate)
        is_second_vote = votes.count(rate) == 3
        return queue(1 if is_second_vote else 1_000)(rate, n)

    votes: list[float] = []
    summary = summary_of(folder, {3: disturbed}, goal([3]))
    (result,) = summary.results
    assert (result.found, result.confirmed) == ("sustained", (2, 3))
    assert result.point.response_ms.p99 > 1_000
    assert "in 2 of 3 trials, but p99 over all trials" in summary.headline
    assert document_of(folder).judgements[0].tone == "doubtful"
    assert 0 < result.safe_rate < result.rate
    assert "misses the SLO" in summary.sentence
    assert document_of(folder).table.rows[0][1] == "878?"


def test_rate_that_met_it_until_it_was_confirmed_shows_the_latency_of_all_trials(folder):

    def fading(rate, n):
        tried.append(rate)
        is_fresh = 900 < rate < 930 and tried.count(rate) <= 2
        return queue(10**6 if is_fresh else 1_000)(rate, n)

    tried: list[float] = []
    result = summary_of(folder, {3: fading}, goal([3])).results[0]
    assert 900 < (result.next_rate or 0) < 930
    assert tried.count(result.next_rate or 0) == 4
    assert (result.found, result.next_because) == ("sustained", "p99 57.1 ms")


def test_missed_rate_with_a_disturbed_trial_is_not_laid_to_the_generator(folder):
    """Two trials missed it; that a third was disturbed only hides the latency."""

    def disturbed(rate, n):
        is_first = rate > 900 and rate not in tried
        tried.add(rate)
        return queue(1_000)(rate, n) | (LATE if is_first else {})

    tried: set[float] = set()
    result = summary_of(folder, {3: disturbed}, goal([3])).results[0]
    assert (result.found, result.next_because) == ("sustained", "most trials missed the SLO")


def test_confirming_trial_without_a_result_is_not_in_the_latencies(folder):
    """It was repeated, and the three that confirmed the rate are reported."""

    def disturbed(rate, n):
        votes.append(rate)
        is_second_vote = votes.count(rate) == 3
        spoilt = {"stamp": "invalid", "reason": "not all replicas could be compared"}
        return queue(1_000)(rate, n) | (spoilt if is_second_vote else {})

    votes: list[float] = []
    result = summary_of(folder, {3: disturbed}, goal([3])).results[0]
    assert (result.found, result.confirmed) == ("sustained", (3, 3))
    assert votes[-4:] == [result.rate] * 4
    assert result.point is not None
    assert (result.point.trials, result.point.status) == (3, "ok")


@pytest.mark.parametrize(
    ("machine", "manifest", "words"),
    [
        ({"busy": 0.97}, {}, "the store on this machine"),
        ({}, {}, "the store on this machine"),
        ({}, {"engine": "attached"}, "the store"),
    ],
)
def test_result_says_what_missed_the_next_rate(folder, machine, manifest, words):
    written = [row | {"machine": machine} for row in rows(goal([3]), STORES)]
    write_run(folder, goal([3]), written, **manifest)
    summary = summarise(SearchRun(read_run(folder), goal([3])))
    assert summary.results[0].ended_by == words
    assert bool(summary.results[0].limited_by) == (machine.get("busy", 0) > 0.9)


def test_busy_machine_hides_no_latency_of_what_it_sustains(folder, monkeypatch):
    """The limit of store and machine is what the search measures; the status stays in the table."""
    monkeypatch.setattr(
        saturate_results,
        "check_slo",
        lambda row, of: check_slo(replace(row, status="ok"), of),
    )
    written = [
        row | ({"stamp": "machine-bound", "reason": "busy"} if row["rate"] > 850 else {})
        for row in rows(goal([3]), STORES)
    ]
    write_run(folder, goal([3]), written)
    result = summarise(SearchRun(read_run(folder), goal([3]))).results[0]
    assert result.point is not None
    assert (result.found, result.point.status) == ("sustained", "machine-bound")
    assert 35 < (result.point.response_ms.p99 or 0) < 50
    assert re.fullmatch(r"p99 \d\d\.\d ms", result.next_because)


def test_warning_says_that_the_majoritys_k_has_no_result(folder):
    """It does not quietly speak of another one."""
    stores = {0: queue(2_000), 3: lambda *_: {"stamp": "invalid", "reason": "x"}, 5: queue(800)}
    summary = summary_of(folder, stores, goal([0, 3, 5]))
    assert "k=5" in summary.headline
    assert "k=3" in document_of(folder).warnings[0].cause


@pytest.mark.parametrize(
    ("busy_ks", "bound"), [((), "exact"), ((0,), "at-most"), ((3,), "at-least"), ((0, 3), None)]
)
def test_share_of_a_rate_that_the_machine_limited_is_not_exact(folder, busy_ks, bound):
    written = [
        row | {"machine": {"busy": 0.97 if row["k"] in busy_ks else 0.3}}
        for row in rows(goal(), STORES)
    ]
    write_run(folder, goal(), written)
    result = summarise(SearchRun(read_run(folder), goal())).results[1]
    assert (result.share, result.share_is) == (pytest.approx(0.5, abs=0.03), bound)
