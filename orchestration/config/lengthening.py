"""How long the trials of a sweep become if a pilot, or a suggested command, lowers its rate."""

import math
from collections.abc import Sequence
from typing import Final

from orchestration.config.request import DEFAULT_DURATION_S

LONGEST_TRIAL_S: Final = 10.0


def duration_at(rate_per_s: float, requests: Sequence[float]) -> float:
    """Return the seconds for the first of these numbers of requests that fits in a trial."""
    needed_s = (number / rate_per_s for number in requests)
    duration_s = next((s for s in needed_s if s <= LONGEST_TRIAL_S), LONGEST_TRIAL_S)
    return max(float(math.ceil(duration_s)), DEFAULT_DURATION_S)
