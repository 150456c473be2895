"""Predicts how long a write waits for its k-th acknowledgment, from link delays alone.

With n independent delays that are uniform between a and b, the wait is the k-th smallest delay.
Scaled to [0, 1], it has the distribution Beta(k, n - k + 1), so its mean is
a + (b - a) * k / (n + 1). Links that differ, and FIFO links, have to be computed numerically.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from orchestration.analysis.links import Link


MS_PER_S = 1_000.0
# The total number of points in a distribution, over all segments between its links' quantiles.
CURVE_POINTS = 16_384
# Results are rounded to a nanosecond, the accuracy of the curve.
DECIMALS = 6
# A constant delay is a step function. Modeling it as a very steep line avoids a special case.
STEP_MS = 1e-9
# On a FIFO link, up to this many earlier entries are handled individually, and more by an integral.
MAX_BEFORE = 300


def _curve(link: Link) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return ascending round-trip times in ms, and the cumulative probability of each."""
    shares, times_ms = np.array(link.delay_ms).T
    return times_ms + link.ack_ms + STEP_MS * np.arange(len(shares)), shares


def steady_spacing_ms(
    rate_per_s: float | None, arrivals: str, warmup_s: float, links: Sequence[Link] | None
) -> float | None:
    """Return the time between writes if it is constant and FIFO links are in their steady state.

    Args:
        rate_per_s: The rate of a write-only open loop; None for any other load.
        arrivals: "constant" or another distribution.
        warmup_s: The time before the measurement begins.
        links: None if they are unknown.
    """
    if rate_per_s is None or arrivals != "constant" or links is None:
        return None
    longest_ms = max((link.max_ms - link.min_ms for link in links), default=0.0)
    return MS_PER_S / rate_per_s if warmup_s * MS_PER_S >= longest_ms else None


def choose_wait(
    links: Sequence[Link] | None, write_quorum: int, delay_model: str, *, spacing_ms: float | None
) -> QuorumWait | str:
    """Return the model of the wait for k of n acknowledgments, or the reason why there is none.

    The `delay_model` is "independent" or "fifo"; the latter needs `steady_spacing_ms`.
    """
    if links is None:
        return "Latency cannot be predicted, because the link delays of this cluster are not known."
    if delay_model == "independent":
        return QuorumWait(tuple(links), write_quorum)
    if delay_model == "fifo" and spacing_ms is not None:
        return QuorumWait(tuple(links), write_quorum, spacing_ms)
    return (
        f"Latency cannot be predicted for this load. On a {delay_model} link a write waits for "
        "earlier ones, and the model covers that only for a load of evenly spaced writes, after a "
        "warm-up at least as long as the range of delays."
    )


@dataclass(frozen=True, slots=True)
class QuorumWait:
    """The wait for the k-th of n acknowledgments; with k = 0 a write does not wait.

    Attributes:
        links: one per follower.
        write_quorum: k.
        spacing_ms: between two writes, on links where no entry overtakes another (FIFO), in the
            steady state; None if entries do not wait for each other.
    """

    links: tuple[Link, ...]
    write_quorum: int
    spacing_ms: float | None = None

    def __post_init__(self) -> None:
        if not 0 <= self.write_quorum <= len(self.links):
            raise ValueError(f"k={self.write_quorum} is not within 0..{len(self.links)} followers")
        if self.spacing_ms is not None and not 0 < self.spacing_ms < math.inf:
            raise ValueError(f"no spacing of arrivals: {self.spacing_ms} ms")

    @property
    def mean_ms(self) -> float:
        return round(self._moments()[0], DECIMALS)

    @property
    def max_ms(self) -> float:
        longest = sorted(link.max_ms for link in self.links)
        return longest[self.write_quorum - 1] if self.write_quorum else 0.0

    @property
    def deviation_ms(self) -> float:
        return math.sqrt(self._moments()[1])

    def _moments(self) -> tuple[float, float]:
        """Return the mean and the variance, by integrals of 1 - F."""
        if not self.write_quorum:
            return 0.0, 0.0
        times_ms, shares = _distributions(self.links, self.spacing_ms)
        beyond_ms, later = times_ms - times_ms[0], 1.0 - shares[self.write_quorum]
        mean = float(np.trapezoid(later, beyond_ms))
        second_moment = float(np.trapezoid(2 * beyond_ms * later, beyond_ms))
        return float(times_ms[0]) + mean, max(0.0, second_moment - mean * mean)

    def percentiles_ms(self, percents: Sequence[float]) -> list[float]:
        """Return the waits that these percentages (0 to 100) of all writes do not exceed."""
        if not self.write_quorum:
            return [0.0] * len(percents)
        times_ms, shares = _distributions(self.links, self.spacing_ms)
        waits_ms = np.interp(np.array(percents) / 100, shares[self.write_quorum], times_ms)
        return [round(float(wait_ms), DECIMALS) for wait_ms in waits_ms]

    def independent_writes(self, writes: int) -> int:
        """Return a conservative effective sample size for this many consecutive writes.

        On FIFO links every L-th write, sent the range of delays apart, waits independently. The
        writes are L such series, and their mean has no larger variance than that of one series.
        """
        if self.spacing_ms is None:
            return writes
        range_ms = max((link.max_ms - link.min_ms for link in self.links), default=0.0)
        return max(1, writes // max(1, math.ceil(range_ms / self.spacing_ms)))

    def mean_error_ms(self, writes: int) -> float:
        """Return the standard error of the mean over this many consecutive writes (at least 1)."""
        return self.deviation_ms / math.sqrt(self.independent_writes(writes))


@lru_cache(maxsize=16)
def _distributions(
    links: tuple[Link, ...], spacing_ms: float | None
) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return times in ms, and in row k the fraction of writes with k acknowledgments by then.

    With F_i(t) the distribution of link i, the number of acknowledgments by t has a Poisson
    binomial distribution. A link adds to row k the writes that lacked exactly one acknowledgment.
    """
    knots = np.unique(np.concatenate([_curve(link)[0] for link in links]))
    pieces = max(2, CURVE_POINTS // len(knots))
    times_ms = np.unique(np.linspace(knots[:-1], knots[1:], pieces))
    at_least = np.zeros((len(links) + 1, len(times_ms)))
    at_least[0] = 1.0
    shares = {link: _share_by(link, times_ms, spacing_ms) for link in set(links)}
    for link in links:
        at_least[1:] += (at_least[:-1] - at_least[1:]) * shares[link]
    return times_ms, np.maximum.accumulate(at_least, axis=1)


def _share_by(
    link: Link, times_ms: NDArray[np.float64], spacing_ms: float | None
) -> NDArray[np.float64]:
    """Return the fraction of writes that a follower has acknowledged by each of these times.

    On a FIFO link an entry also waits for those sent s, 2 s, ... earlier. Delays are independent,
    so that all have arrived after t with probability F(t) F(t + s) F(t + 2 s) ...
    """
    curve = _curve(link)
    shares: NDArray[np.float64] = np.interp(times_ms, *curve)
    if spacing_ms is None:
        return shares
    before = math.ceil((link.max_ms - link.min_ms) / spacing_ms)
    if before <= MAX_BEFORE:
        for number in range(1, before + 1):
            # Before the link's range the product is 0 already, and after it the factor is 1.
            ahead_ms = number * spacing_ms
            part = slice(*np.searchsorted(times_ms, [curve[0][0], curve[0][-1] - ahead_ms]))
            shares[part] *= np.interp(times_ms[part] + ahead_ms, *curve)
        return shares
    with np.errstate(divide="ignore"):
        logs = np.maximum(np.log(shares), -1e6)
    # The sum of log F(t + j s) over all j, by Euler and Maclaurin's formula.
    steps = np.diff(times_ms) * (logs[1:] + logs[:-1]) / 2
    integral = np.append(np.cumsum(steps[::-1])[::-1], 0.0)
    fifo_shares: NDArray[np.float64] = np.exp(integral / spacing_ms + logs / 2)
    return fifo_shares
