"""Manual faults: checking the identity of the node that responds."""

import pytest

from orchestration.engines.kv import background
from orchestration.engines.kv.client import Health, NodeClient
from orchestration.engines.kv.state_file import NodeRecord


@pytest.mark.parametrize(("start_id", "is_ours"), [("ours", True), ("theirs", False)])
def test_node_of_another_cluster_is_not_taken_for_the_one_that_was_started(
    start_id, monkeypatch, *, is_ours
):
    """Each cluster has a follower1; it may listen at the port that ours had."""
    health = Health(node_id="follower1", role="follower", epoch=1, start_id=start_id)
    monkeypatch.setattr(NodeClient, "health", lambda *_, **__: health)
    node = NodeRecord("follower1", "http://127.0.0.1:1", None, {"START_ID": "ours"})
    with NodeClient.from_environment() as control:
        assert background._answers(control, node) is is_ours
