"""A limit means in the memo what it means in a sweep, and stays with its run."""

import pytest

from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.simulated_custom import Request

# The cart slows most, but the payment is slower.
REQUESTS = {
    "POST /cart": Request(commits=5),
    "POST /pay": Request(commits=4, work_ms=30, errors_per_k=("http_500",) * 3),
}


@pytest.fixture
def sweep(tmp_path):
    def write(*thresholds):
        manifest = simulated_custom.manifest(thresholds=thresholds) | {"followers": 2}
        simulated.write_run(tmp_path / "sweep" / "1", simulated_custom.sweep(REQUESTS), **manifest)

    return write


@pytest.mark.parametrize(
    ("limit", "highest_k"),
    [
        ("p95<48ms", 0),
        ("p90<60ms", 1),
        ('p95 of "POST /cart"<48ms', 2),
        ('mean of "POST /pay"<40ms', 0),
        ("errors<0.2%", 1),
        ("max<1s", 2),
    ],
)
def test_requirement_tests_what_a_threshold_tests(sweep, answer, limit, highest_k):
    sweep()
    answers = [option["answers"][0] for option in answer("--require", limit).advice["options"]]
    assert answers == ["met" if k <= highest_k else "missed" for k in range(3)]


def test_request_that_slows_most_must_meet_the_limit_too(reports, answer):
    reports.sweep()  # at k=1, all requests take 6 ms, and the checkout 23 ms
    assert (
        answer("--require", "mean<15ms and lost=0").advice["options"][1]["answers"][0] == "missed"
    )


def test_unknown_request_is_inconclusive_and_gets_the_real_names(sweep, answer):
    sweep()
    code, _, memo, _ = answer("--require", 'p95 of "POST /pya"<1s')
    assert (code, '"POST /pay"' in memo.answer) == (2, True)


@pytest.mark.parametrize(("limit", "is_at_k1"), [("p95 < 48ms", True), ("p95 < 62ms", False)])
def test_sweeps_breach_is_in_the_memo(sweep, answer, limit, is_at_k1):
    sweep(limit, "mean < 9s")
    code, advice, memo, _ = answer()
    assert code == 0
    assert sum("did not meet" in warning for warning in advice["warnings"]) == 1
    assert f"did not meet `{limit}`: " in memo.answer
    assert ("a run breached a limit" in memo.answer) == is_at_k1


def test_drills_breach_is_in_the_memo(reports, answer):
    reports.sweep()
    name = reports.drill(1, 21, require="downtime<10s")
    text = answer().memo.answer
    assert "A run at this k did not meet `downtime<10s`" in text
    assert f"{name} did not meet `downtime<10s`: the result was 21" in text
