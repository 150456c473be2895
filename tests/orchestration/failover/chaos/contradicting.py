"""A history that violates consistency."""

from orchestration.failover.chaos.results import Contradiction
from tests.orchestration.failover.chaos.simulated import MS
from tests.orchestration.histories.small import did


def contradiction(sentence):
    """A write that was gone after the leader's crash."""
    write = did("write", 1, 0, 20 * MS, key="x")
    read = did("read", None, 800 * MS, 810 * MS, key="x")
    return Contradiction(sentence=sentence, witness=[write, read], operations=[write, read])
