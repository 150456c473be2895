"""Uses a fraction of one core, in bursts of varying length: ``python hog.py 0.5``."""

import random
import sys
import time

TURNS_S = (0.001, 0.1)


def main(share: float) -> None:
    """Spins for that fraction of each cycle and sleeps for the rest, until it is stopped."""
    while True:
        turn_s = random.uniform(*TURNS_S)
        until_s = time.perf_counter() + share * turn_s
        while time.perf_counter() < until_s:
            pass
        if share < 1:
            time.sleep((1 - share) * turn_s)


if __name__ == "__main__":
    main(float(sys.argv[1]))
