"""Gives simulated trials another status."""

from tests.orchestration.report import simulated


def stamped(stamp, *ks, reason="x", **options):
    """Return a sweep in which one trial of each of these ks has a status other than ok."""
    return [
        row | ({"stamp": stamp, "reason": reason} if row["k"] in ks and not row["block"] else {})
        for row in simulated.sweep(**options)
    ]
