"""Sleeps that end on time on every system."""

import sys
import time
from typing import Final

# To save power, macOS may extend a wait by up to a quarter ("timer coalescing"). A thread there
# repeatedly waits for only this share of the remaining time.
SLEEP_SHARE: Final = 0.75 if sys.platform == "darwin" else 1.0


def sleep_until(due_s: float) -> None:
    """Returns at a time of `time.perf_counter`."""
    while (left_s := due_s - time.perf_counter()) > 0:
        time.sleep(SLEEP_SHARE * left_s)
