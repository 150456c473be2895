"""Random conditions for testing the tool's accuracy, reproducible from a seed."""

import math
import random
from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

import numpy as np
from numpy.typing import NDArray

from orchestration.load.contract.plan import MIN_VALUE_BYTES, Arrivals
from orchestration.text import count

Answers = Literal["uniform", "lognormal", "bimodal"]

RATES_PER_S = (100.0, 8_000.0)
CLIENTS = (1, 64)
ANSWERS_MS = (0.2, 50.0)
HOG_CORES = (0.5, 3.0)
# The load generator needs this many bytes to make its values distinct.
VALUE_BYTES = (MIN_VALUE_BYTES, 16 * 1024)
WARMUP_S = 1.0
LEAST_S = 3.0
LEAST_ANSWERS = 1_000
# Randomness, and CPU hogs that slow closed loops, yield fewer responses than planned.
PLANNED_ANSWERS = 1.3 * LEAST_ANSWERS
STALL_SHARE = 1 / 3
STALLS_MS, STALLS_EVERY_MS = (50.0, 400.0), (1_000.0, 2_000.0)
# The number of precomputed service times. A longer trial reuses them.
PREPARED = 1 << 16
LOGNORMAL_SIGMA = 0.7
# Far from 5% and 1%: a percentile between the two modes would hang on a single request.
SLOW_SHARE, SLOW_FACTOR, MODE_WIDTH = (0.1, 0.3), 8.0, 0.2


class Stall(NamedTuple):
    """A pause in responses at the end of each period. Zeros mean no stalls."""

    every_ms: float = 0.0
    length_ms: float = 0.0

    @property
    def share(self) -> float:
        """The fraction of time spent stalled."""
        return self.length_ms / self.every_ms if self.every_ms else 0.0


@dataclass(frozen=True, slots=True)
class Condition:
    """One trial of the instrument.

    Attributes:
        number: among those of its seed.
        seed: of the load and of the answers.
        rate_per_s: of an open loop; None for a closed one.
        users: clients of a closed loop; None for an open one.
        arrivals: how an open loop spaces its requests.
        value_bytes: the size of each value.
        answers: how the store's answer times are distributed.
        mean_ms: their mean.
        stall: times in which it answers nothing.
        hog_cores: what other programs take of the processor; 0 for none.
    """

    number: int
    seed: int
    rate_per_s: float | None
    users: int | None
    arrivals: Arrivals
    value_bytes: int
    answers: Answers
    mean_ms: float
    stall: Stall
    hog_cores: float

    @property
    def expected_per_s(self) -> float:
        """Responses per second, assuming that the generator has no overhead."""
        if self.rate_per_s:
            return self.rate_per_s
        return (self.users or 0) / (self.mean_ms / 1_000) * (1 - self.stall.share)

    @property
    def duration_s(self) -> float:
        """The time needed to collect enough responses."""
        return max(LEAST_S, math.ceil(10 * PLANNED_ANSWERS / self.expected_per_s) / 10)

    @property
    def kinds(self) -> tuple[str, ...]:
        """The condition's label in tables, for each trait."""
        rates = ("below 500/s", "500 to 2,000/s", "above 2,000/s")
        return (
            "beside hogs" if self.hog_cores else "alone",
            "open loop" if self.rate_per_s else "closed loop",
            rates[(self.expected_per_s > 500) + (self.expected_per_s > 2_000)],
            self.answers,
            "with stalls" if self.stall.share else "without stalls",
        )

    def answer_times_ns(self) -> NDArray[np.int64]:
        """The service time of each successive write, excluding stalls."""
        rng = np.random.default_rng(self.seed)
        if self.answers == "uniform":
            factors = rng.uniform(0.2, 1.8, PREPARED)
        elif self.answers == "lognormal":
            factors = rng.lognormal(-(LOGNORMAL_SIGMA**2) / 2, LOGNORMAL_SIGMA, PREPARED)
        else:
            slow = rng.uniform(*SLOW_SHARE)
            modes = np.where(rng.random(PREPARED) < slow, SLOW_FACTOR, 1.0)
            spread = rng.uniform(1 - MODE_WIDTH, 1 + MODE_WIDTH, PREPARED)
            factors = modes * spread / (1 + slow * (SLOW_FACTOR - 1))
        return np.rint(factors * self.mean_ms * 1e6).astype(np.int64)

    def __str__(self) -> str:
        """Returns a one-line description."""
        if self.rate_per_s:
            load = f"{self.rate_per_s:,.0f}/s {self.arrivals}"
        else:
            load = count(self.users, "client")
        stalls = f", stalls of {self.stall.length_ms:.0f} ms" if self.stall.share else ""
        hogs = f", hogs {self.hog_cores:.1f}" if self.hog_cores else ""
        return f"{load}, {self.value_bytes:,} B, {self.answers} {self.mean_ms:.2g} ms{stalls}{hogs}"


def draw(seed: int, number: int) -> Condition:
    """Generates the condition with this number, independently, so that it can be repeated.

    Half of the conditions have no CPU hogs, and half of each group are closed loops.
    """
    source = random.Random(f"{seed}/{number}")
    is_open = number // 2 % 2 == 0
    users = None if is_open else round(_spread(source, CLIENTS))
    low_ms, high_ms = ANSWERS_MS
    if users:  # those with which so many clients come to one of the rates
        slowest, quickest = (users / rate * 1_000 for rate in RATES_PER_S)
        low_ms, high_ms = max(low_ms, quickest), min(high_ms, slowest)
    has_stalls = source.random() < STALL_SHARE
    return Condition(
        number=number,
        seed=source.getrandbits(32),
        rate_per_s=round(_spread(source, RATES_PER_S), 1) if is_open else None,
        users=users,
        arrivals=source.choice(get_args(Arrivals)),
        value_bytes=round(_spread(source, VALUE_BYTES)),
        answers=source.choice(get_args(Answers)),
        mean_ms=_spread(source, (low_ms, high_ms)),
        stall=Stall(source.uniform(*STALLS_EVERY_MS), _spread(source, STALLS_MS))
        if has_stalls
        else Stall(),
        hog_cores=source.uniform(*HOG_CORES) if number % 2 else 0.0,
    )


def _spread(source: random.Random, span: tuple[float, float]) -> float:
    """Returns a log-uniform random number in the range."""
    low, high = map(math.log, span)
    return math.exp(source.uniform(low, high))
