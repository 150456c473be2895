"""Numbers are shown with the precision that was measured, and plurals are right."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.text import count, decimals_apart, estimated, exact, fixed, ms, series, share


def number_in(text):
    return float(text.removesuffix(" ms").replace(",", ""))


@given(st.floats(1e-3, 1e6))
def test_latency_keeps_at_least_two_significant_digits(value):
    assert number_in(ms(value)) == pytest.approx(value, rel=0.05, abs=0.0006)


@pytest.mark.parametrize(
    ("value", "text"),
    [(0.5829, "0.58 ms"), (2.87, "2.9 ms"), (50.26, "50.3 ms"), (5012.3, "5,012 ms")],
)
def test_latency_omits_digits_that_are_noise(value, text):
    assert ms(value) == text


def test_sign_is_shown_but_never_on_zero():
    shown = [fixed(value, 1, sign=True) for value in (1.5, -1.5, -0.01, 0.01)]
    assert shown == ["+1.5", "-1.5", "0.0", "0.0"]


@pytest.mark.parametrize(
    ("values", "decimals"),
    [([0.0, 4.0], 1), ([0.01, 0.02], 2), ([0.0, 1e-6], 6), ([1e-9, 2e-9], 6)],
)
def test_numbers_that_differ_look_different(values, decimals):
    assert decimals_apart(values, least=1) == decimals


@given(st.floats(0, 1e12))
def test_estimate_is_zero_only_if_it_is_exactly_zero(value):
    text = estimated(value)
    assert "e" not in text
    assert (text == "0") == (value == 0)
    assert text == "< 0.01" or number_in(text) == pytest.approx(value, rel=0.05)


def test_settings_are_never_in_scientific_notation():
    assert [exact(value) for value in (0, 0.25, 100, 1e6)] == ["0", "0.25", "100", "1,000,000"]


def test_plurals():
    nouns = ("trial", "standby", "secondary", "crash", "key", "process")
    assert [count(2, noun) for noun in nouns] == [
        *("2 trials", "2 standbys", "2 secondaries", "2 crashes", "2 keys", "2 processes")
    ]
    assert count(1, "standby") == "1 standby"


def test_series():
    assert [series("abc"[:length]) for length in range(4)] == ["", "a", "a and b", "a, b and c"]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0, "0.00%"),
        (1e-5, "0.01%"),
        (0.26, "26%"),
        (0.996, "99.6%"),
        (0.99999, "99.9%"),
        (1, "100%"),
    ],
)
def test_only_none_and_all_are_shown_as_such(value, text):
    assert share(value) == text
