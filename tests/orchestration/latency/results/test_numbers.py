"""Numbers are readable and never lie about their size."""

from orchestration.latency.results.figure import Figure, text_of
from orchestration.text import count, decimals_for, fixed


def test_absent_values_are_a_dash():
    """None is never shown as a number."""
    assert fixed(None, 1) == text_of(None, 1) == "\N{EN DASH}"
    assert decimals_for([None]) == decimals_for([0.0]) == 1


def test_interval_shows_half_its_width():
    """The ± is half the interval, and absent for one trial. An interval cut at 0 shows its ends."""
    assert Figure(50.0, (48.0, 52.0)).text(1, margin=True) == "50.0 ±2.0"
    assert Figure(0.5, (0.49, 0.51)).text(1, margin=True) == "0.5 ±0.1"
    assert Figure(50.0, None).text(1, margin=True) == "50.0"
    assert Figure(23.7, (0.0, 59.8)).text(1, margin=True) == "23.7 (0.0 to 59.8)"  # cut at 0
    assert Figure(23.7, (0.0, 47.4)).text(1, margin=True) == "23.7 ±23.7"
    assert Figure(749.0, (112.0, 990.0)).text(0, margin=True) == "749 (112 to 990)"
    assert (count(1, "trial"), count(2, "trial")) == ("1 trial", "2 trials")
