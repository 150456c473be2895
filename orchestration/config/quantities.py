"""The quantities that a user can set a limit on, with their units. Each command measures some."""

import math
import re
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

Unit = Literal["ms", "%", "/s", ""]


class QuantityUnits(NamedTuple):
    """A quantity's base unit, the factor of each accepted unit, and its largest value."""

    unit: Unit
    factors: Mapping[str, float]
    largest: float = math.inf


TIME: Final = QuantityUnits("ms", {"us": 0.001, "ms": 1.0, "s": 1_000.0, "m": 60_000.0})
_SHARE: Final = QuantityUnits("%", {"%": 1.0}, 100.0)
_COUNT: Final = QuantityUnits("", {"": 1.0})

PERCENTILE: Final = re.compile(r"p[1-9]\d?(?:\.\d{1,3})?")
"""These quantities are times too."""
QUANTITIES: Final[Mapping[str, QuantityUnits]] = {
    "mean": TIME,
    "max": TIME,
    "errors": _SHARE,
    "rate": QuantityUnits("/s", {"/s": 1.0}),
    "downtime": TIME,
    "app_downtime": TIME,
    "outage": TIME,
    "rpo": TIME,
    "visible": TIME,
    "stale": _SHARE,
    "lost": _COUNT,
    "app_errors": _COUNT,
    "app_lost": _COUNT,
    "app_duplicates": _COUNT,
    "loss_events/yr": _COUNT,
    "further_losses": _COUNT,
}
SYNONYMS: Final = {"rto": "downtime"}


def units_of(quantity: str) -> QuantityUnits:
    return QUANTITIES.get(quantity, TIME)
