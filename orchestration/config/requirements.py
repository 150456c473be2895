"""The value of ``--require``: limits without "of" and "at", such as ``downtime<30s and lost=0``."""

from collections.abc import Iterator
from dataclasses import dataclass

from orchestration.config.thresholds import COMPARISONS, Measured, parse_threshold, split_limits


@dataclass(frozen=True, slots=True)
class Requirement:
    """One bound.

    Attributes:
        limit: in the quantity's base unit.
        text: as the user wrote it.
    """

    quantity: str
    comparison: str
    limit: float
    text: str

    def is_met_by(self, value: float) -> bool:
        return COMPARISONS[self.comparison](value, self.limit)


def parse_requirements(text: str, name: str, measured: Measured) -> Iterator[Requirement]:
    """Yield the requirements in a text, all of which must be met."""
    for part in split_limits(text):
        bound = parse_threshold(part, name, measured)
        yield Requirement(bound.quantity, bound.comparison, bound.limit, part)
