"""Parsing of user input: what is accepted, and what the errors say."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.config import limits
from orchestration.config.cluster import ACKS
from orchestration.config.scenario import WORKLOADS
from orchestration.engines.base.faults.node_actions import ACTIONS
from orchestration.engines.interface.registry import ENGINES
from orchestration.errors import UsageError


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0-5", (0, 1, 2, 3, 4, 5)),
        ("1,3", (1, 3)),
        ("0-2,5", (0, 1, 2, 5)),
        ("3,1,3", (1, 3)),
        (" 2 , 4 ", (2, 4)),
        ("all", (0, 1, 2, 3, 4, 5)),
    ],
)
def test_quorums_in_every_notation_are_understood(text, expected):
    """The notations of the manual give the quorums that they mean, ascending and each once."""
    assert limits.parse_quorums(text, "--k", 5) == expected


@pytest.mark.parametrize("text", ["", "a", "6", "-1", "3-1", "0-9", "1,,2", "1;2", "1.5", "99999"])
def test_invalid_quorums_are_refused_by_name_and_range(text):
    """A refusal names the option, what was given, and the range."""
    with pytest.raises(UsageError) as refused:
        limits.parse_quorums(text, "--k", 5)
    message = str(refused.value)
    assert "--k" in message
    assert repr(text) in message
    assert "from 0 to 5" in message


@given(st.sets(st.integers(0, 30), min_size=1))
def test_quorums_survive_being_written_and_read(quorums):
    """Formatting and parsing are inverse."""
    text = limits.format_quorums(quorums)
    assert limits.parse_quorums(text, "--k", 30) == tuple(sorted(quorums))


@pytest.mark.parametrize(
    ("text", "expected_s"),
    [("10", 10.0), ("10s", 10.0), ("500ms", 0.5), ("2m", 120.0), ("1.5", 1.5), ("1h", 3600.0)],
)
def test_durations_in_every_unit_become_seconds(text, expected_s):
    """A bare number is seconds; ms, s, m and h are understood."""
    assert limits.DURATION.parse(text, "--duration") == pytest.approx(expected_s)


@pytest.mark.parametrize("text", ["", "fast", "-1", "0", "10x", "1e3", "10 s s", "nan", "2d"])
def test_invalid_duration_is_refused_by_name(text):
    """A refusal names the option and what was given."""
    with pytest.raises(UsageError, match="--duration") as refused:
        limits.DURATION.parse(text, "--duration")
    assert repr(text) in str(refused.value)


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [("0:100", (0.0, 100.0)), ("20", (20.0, 20.0)), ("0.5:1.5", (0.5, 1.5)), ("0:0", (0.0, 0.0))],
)
def test_delay_ranges_are_understood(text, expected_ms):
    """LOW:HIGH in ms; one number is both."""
    assert limits.DELAY_MS.parse(text, "--delay") == expected_ms


@pytest.mark.parametrize("text", ["", ":", "100:0", "-1:5", "a:b", "0:60001", "nan:nan", "1:2:3"])
def test_invalid_delay_range_is_refused_by_name(text):
    """A refusal names the option, what was given, and the limit."""
    with pytest.raises(UsageError, match=r"--delay.*0:60,000"):
        limits.DELAY_MS.parse(text, "--delay")


@given(st.integers())
def test_whole_numbers_are_taken_exactly_within_their_range(value):
    """Both ends are allowed, and nothing beyond them."""
    limit = limits.whole(-3, 7)
    if -3 <= value <= 7:
        assert limit.parse(str(value), "--n") == value
    else:
        with pytest.raises(UsageError, match="from -3 to 7"):
            limit.parse(str(value), "--n")


@pytest.mark.parametrize("text", ["x", "", "nan", "inf", "0", "100001"])
def test_invalid_rate_is_refused_by_name(text):
    """NaN and infinity are refused too."""
    with pytest.raises(UsageError, match="--rate"):
        limits.RATE.parse(text, "--rate")


@pytest.mark.parametrize(
    ("text", "expected"), [("64", (64, 64)), ("27:1048576", (27, 1_048_576)), ("64:64", (64, 64))]
)
def test_value_sizes_are_one_or_a_range(text, expected):
    """One number is all sizes; a range has both ends."""
    assert limits.VALUE_BYTES.parse(text, "--value-bytes") == expected


@pytest.mark.parametrize("text", ["", "26", "65:64", "64:1048577", "64.5", "a:b", ":"])
def test_a_bad_value_size_is_refused_by_name(text):
    """The error names the option, the value, and the allowed range."""
    with pytest.raises(UsageError, match=r"--value-bytes was given .* a size in bytes from 27"):
        limits.VALUE_BYTES.parse(text, "--value-bytes")


@pytest.mark.parametrize(("text", "expected"), [("3", (3,)), ("5,1, 3,1", (1, 3, 5))])
def test_sizes_are_sorted_and_named_once(text, expected):
    """As write quorums are."""
    assert limits.parse_sizes(text, "--size") == expected


@pytest.mark.parametrize("text", ["", "a", "2", "1,4", "-1", "23", "1-5"])
def test_bad_size_is_refused(text):
    """An even size needs one more acknowledgment, but tolerates no more failures."""
    with pytest.raises(UsageError, match=r"--size was given .* odd cluster sizes"):
        limits.parse_sizes(text, "--size")


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [(95.4, "95 s"), (119, "119 s"), (120, "2 min"), (7_200, "2.0 h"), (186_029, "2.2 days")],
)
def test_durations_are_formatted_in_readable_units(seconds, expected):
    assert limits.format_duration(seconds) == expected


def test_every_synonym_stands_for_a_word_that_exists():
    words = {*ENGINES, *ACKS, *ACTIONS, *WORKLOADS}
    assert set(limits.SYNONYMS.values()) <= words
    assert not limits.SYNONYMS.keys() & {*ENGINES, *ACKS}


def test_refused_choice_is_quoted_as_it_was_typed():
    with pytest.raises(UsageError, match="was given 'Mongo', but it must be kv or postgres"):
        limits.Choice(("kv", "postgres")).parse("Mongo", "--engine")


def test_large_value_is_not_quoted_in_scientific_notation():
    with pytest.raises(UsageError, match="was given '2000000', but"):
        limits.RATE.check(2e6, "--rate")
