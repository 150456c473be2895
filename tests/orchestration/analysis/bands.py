"""Simultaneous confidence bands: how far noise alone moves several metrics from a model.

If each of 6 bands contains its metric in 95% of runs, one of them fails in every fourth run. The
Bonferroni correction divides the 5% among the bands, so that they hold simultaneously.
"""

from statistics import NormalDist


def tail_of(bands: int, confidence: float) -> float:
    """Return the tail probability at each end of a band, if all bands hold with this confidence."""
    return (1.0 - confidence) / (2 * bands)


def standard_errors(tail: float) -> float:
    """Return the half-width of a normally distributed metric's band, in standard errors."""
    return -NormalDist().inv_cdf(tail)
