"""Numbers are readable and never lie about their size."""

from orchestration.analysis.stats import Estimate
from orchestration.findings.wording import merge_similar, with_interval
from orchestration.text import count, decimals_for, fixed


def test_absent_values_are_a_dash():
    """None is never shown as a number."""
    assert fixed(None, 1) == with_interval(None, 1) == "\N{EN DASH}"
    assert decimals_for([None]) == decimals_for([0.0]) == 1


def test_interval_shows_half_its_width():
    """The ± is half the interval, absent for one trial; one that is cut at 0 is told as it is."""
    assert with_interval(Estimate(50.0, (48.0, 52.0)), 1) == "50.0 ±2.0"
    assert with_interval(Estimate(50.0, None), 1) == "50.0"
    assert with_interval(Estimate(23.7, (0.0, 59.8)), 1) == "23.7 (0.0 to 59.8)"  # cut at nothing
    assert with_interval(Estimate(23.7, (0.0, 47.4)), 1) == "23.7 ±23.7"
    assert (count(1, "trial"), count(2, "trial")) == ("1 trial", "2 trials")


def test_texts_that_differ_in_quantities_are_told_once():
    """With the span of each, also of spans; names such as p99 and k=3 are no quantities."""
    told = {
        "waited 32% of 1,200 ms at k=1": 1,
        "waited 9 to 43% of 800 ms at k=1": 2,
        "waited 32% of 1,200 ms at k=2": 3,
        "no p99": 4,
        "no p95": 5,
    }
    assert merge_similar(told.items()) == {
        "waited 9 to 43% of 800 to 1,200 ms at k=1": [1, 2],
        "waited 32% of 1,200 ms at k=2": [3],
        "no p99": [4],
        "no p95": [5],
    }


def test_addresses_and_versions_are_no_quantities():
    told = {
        "http://127.0.0.1:22115 is gone after 3 s": 1,
        "http://127.0.0.1:22115 is gone after 1,200.5 s": 2,
        "6.2.6 is too old": 3,
    }
    assert merge_similar(told.items()) == {
        "http://127.0.0.1:22115 is gone after 3 to 1,200.5 s": [1, 2],
        "6.2.6 is too old": [3],
    }
