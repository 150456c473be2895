"""Numbers are readable and never lie about their size."""

from orchestration.analysis.stats import Estimate
from orchestration.findings.wording import with_interval
from orchestration.text import count, decimals_for, fixed


def test_absent_values_are_a_dash():
    """None is never shown as a number."""
    assert fixed(None, 1) == with_interval(None, 1) == "\N{EN DASH}"
    assert decimals_for([None]) == decimals_for([0.0]) == 1


def test_interval_shows_half_its_width():
    """The ± is half the interval, and absent for one trial. An interval cut at 0 shows its ends."""
    assert with_interval(Estimate(50.0, (48.0, 52.0)), 1) == "50.0 ±2.0"
    assert with_interval(Estimate(0.5, (0.49, 0.51)), 1) == "0.5 ±0.1"
    assert with_interval(Estimate(50.0, None), 1) == "50.0"
    assert with_interval(Estimate(23.7, (0.0, 59.8)), 1) == "23.7 (0.0 to 59.8)"  # cut at 0
    assert with_interval(Estimate(23.7, (0.0, 47.4)), 1) == "23.7 ±23.7"
    assert (count(1, "trial"), count(2, "trial")) == ("1 trial", "2 trials")
