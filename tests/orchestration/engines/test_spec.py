"""How the differences between two clusters are described."""

from orchestration.analysis.links import Link
from orchestration.engines.interface.spec import ClusterSpec


def test_delay_of_acknowledgments_is_stated_apart_from_that_of_writes():
    ours, theirs = (
        ClusterSpec(engine="kv", followers=1, links=(Link(((0, 1), (1, 3)), ack_ms=ack_ms),))
        for ack_ms in (2, 0)
    )
    (difference,) = ours.differences(theirs)
    assert difference.ours == "1 to 3 ms plus 2 ms per acknowledgment"
    assert difference.theirs == "1 to 3 ms"
