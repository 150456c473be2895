"""The requirements of a scenario file, of which each command checks some. Does no I/O."""

from collections.abc import Iterable, Sequence
from typing import Final

from orchestration.config.quantities import QUANTITIES
from orchestration.config.rehearsal import WRITE_QUANTITIES
from orchestration.config.thresholds import MAX_THRESHOLDS, Measured, Threshold, parse_requirements
from orchestration.errors import UsageError

# Only a drill at a URL measures these, and it reads no scenario.
READER_QUANTITIES: Final = ("stale", "visible")
APPLICATION_QUANTITIES: Final = ("app_downtime", "app_errors")
REHEARSED: Final = ("downtime", "lost", "rpo", *APPLICATION_QUANTITIES, *WRITE_QUANTITIES)
_IN_FILE: Final = Measured(
    [quantity for quantity in QUANTITIES if quantity not in READER_QUANTITIES],
    "p95<1s and app_downtime<30s",
    is_of_trials=True,
)


def parse(texts: Sequence[str], name: str) -> tuple[Threshold, ...]:
    requirements = [limit for text in texts for limit in parse_requirements(text, name, _IN_FILE)]
    if len(requirements) > MAX_THRESHOLDS:
        raise UsageError(f"{name} can have at most {MAX_THRESHOLDS} limits.")
    check_upper_bounds(filter(is_rehearsed, requirements), name)
    return tuple(requirements)


def check_upper_bounds(requirements: Iterable[Threshold], name: str) -> None:
    for requirement in requirements:
        if not requirement.is_upper_bound:
            raise UsageError(f"{name} {requirement.text!r} must be an upper bound. Use < or <=.")


def is_rehearsed(requirement: Threshold) -> bool:
    return requirement.quantity in REHEARSED


def is_swept(requirement: Threshold) -> bool:
    """A required rate is the maximum throughput, which a sweep does not search for."""
    return requirement.is_of_trials and requirement.quantity != "rate"


def not_overridden(in_file: Iterable[Threshold], given: Iterable[Threshold]) -> list[Threshold]:
    """Return the file's limits, without those on a metric that an option limits."""
    metrics = {(limit.quantity, limit.subject) for limit in given}
    return [limit for limit in in_file if (limit.quantity, limit.subject) not in metrics]
