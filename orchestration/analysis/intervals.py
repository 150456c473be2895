"""What is known about a quantity, and whether that decides a limit."""

import math
from collections.abc import Callable, Iterable
from typing import Literal, NamedTuple, get_args

Result = Literal["breached", "unknown", "passed"]


class Interval(NamedTuple):
    """The true value is at least ``least`` and at most ``most``."""

    least: float
    most: float = math.inf


def compare_with_limit(interval: Interval, is_met_by: Callable[[float], bool]) -> Result:
    """Decide an upper or a lower limit, if both ends of the interval give the same answer.

    For example, 6 to 11 s passes ``<12s``, breaches ``<5s``, and leaves ``<8s`` unknown.
    """
    answers = [is_met_by(end) for end in interval]
    if all(answers):
        return "passed"
    return "unknown" if any(answers) else "breached"


def worst(results: Iterable[Result]) -> Result | None:
    """Return the result of several limits that must all be met; None if there are none."""
    return min(results, key=get_args(Result).index, default=None)
