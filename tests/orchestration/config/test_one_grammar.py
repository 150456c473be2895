"""A limit has the same spellings and the same meaning in every option."""

import pytest

from orchestration.cli.drill_options import _parse_requirements as of_drill
from orchestration.config.thresholds import parse_thresholds
from orchestration.decide.advise.choice.requirements import parse as of_advise
from orchestration.errors import UsageError


def of_sweep(text, name):
    return parse_thresholds([text], name)


@pytest.mark.parametrize("parse", [of_drill, of_advise, of_sweep])
@pytest.mark.parametrize("joint", [" and ", ",", " , "])
@pytest.mark.parametrize(
    ("bound", "meaning"),
    [("<1m", ("<", 60_000)), (" <= 1.5s", ("<=", 1_500)), ("=0", ("<=", 0)), ("==0ms", ("<=", 0))],
)
def test_spellings(parse, joint, bound, meaning):
    written, quantity = ("p99.0", "p99") if parse is of_sweep else ("rto", "downtime")
    first, second = parse(f"{written}{bound}{joint}{quantity}<7ms", "--option")
    assert (first.quantity, first.comparison, first.limit) == (quantity, *meaning)
    assert second.limit == 7


def test_names_and_lists_of_k_are_not_split():
    first, second = of_sweep('p99 of "a and b, c" < 1s at k=0, 2, errors=0', "--threshold")
    assert (first.request, first.quorums, second.text) == ("a and b, c", (0, 2), "errors <= 0%")


@pytest.mark.parametrize(
    ("parse", "text", "message"),
    [
        (of_advise, "p99<1s at k=1", "expected nothing more"),
        (of_drill, "p99<1s", "expected downtime, "),
        (of_drill, "lost=0.5", "expected <, "),
        (of_sweep, "p99<1s and", "expected 'at k=LIST'"),
    ],
)
def test_limit_that_an_option_cannot_test_is_refused(parse, text, message):
    with pytest.raises(UsageError, match=message):
        parse(text, "--option")
