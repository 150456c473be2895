"""The commands work on released nodes, and the documented rolling upgrade runs as written."""

import pytest

from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.refusals import Risk, UnsafePromotionError
from orchestration.system.network import free_ports
from tests.cluster.nodes import ROOT, plan_cluster
from tests.compat.mixed_nodes import HERE, led_by, wait_equal


def code_of(version):
    return ROOT if version == "current" else HERE / version / "kv_app.zip"


@pytest.mark.parametrize("version", ["7f12491", "af77791e", "f160bd3e"])
def test_leader_is_replaced_with_failover_to_and_upgraded_last(version, xprocess, tmp_path, tool):
    cluster = plan_cluster(xprocess, free_ports(3), 1, code_of(version))
    old_leader, new_leader, _ = cluster.nodes.values()
    for node in cluster.nodes.values():
        node.environment["DATA_DIR"] = str(tmp_path / node.name)

    def upgrade(node, current):
        node.stop()
        node.code = ROOT
        cluster.start(node.name)
        current.wait_connected()

    try:
        cluster.start(*cluster.nodes)
        cluster.wait_connected()
        assert cluster.put("before", "1").status_code == 200
        cluster.admin("delays", min_delay_ms=0, max_delay_ms=0).raise_for_status()
        for follower in cluster.followers:
            upgrade(follower, cluster)

        command = ("failover", "--node", old_leader.url, "--yes")
        unchanged = tool.run(*command)
        assert unchanged.returncode == 0, unchanged.stderr
        assert (
            "nothing to do. To make another node the leader, name it with --to" in unchanged.stdout
        )
        promoted = tool.run(*command, "--to", new_leader.name)
        assert promoted.returncode == 0, promoted.stderr
        assert f"New leader: {new_leader.name}" in promoted.stdout

        upgraded = led_by(cluster, new_leader)
        upgrade(old_leader, upgraded)
        assert upgraded.put("after", "2").status_code == 200
        wait_equal(upgraded)
        assert cluster.client.get(f"{old_leader.url}/dump").json() == {"before": "1", "after": "2"}
    finally:
        cluster.stop()


@pytest.mark.parametrize("version", ["f160bd3e", "current"])
def test_refusal_at_k_0_gives_the_true_reason(version, xprocess, tool):
    """All followers are reachable, so the reason is not that there are too few of them."""
    cluster = plan_cluster(xprocess, free_ports(3), 0, code_of(version))
    try:
        cluster.start(*cluster.nodes)
        cluster.wait_connected()
        cluster.leader.kill()
        url = cluster.followers[0].url
        with NodeClient() as control, pytest.raises(UnsafePromotionError) as refusal:
            control.promote(url, write_quorum=None, force=False)
        assert refusal.value.risk is Risk.ONLY_ON_LEADER
        preview = tool.run("failover", "--node", url, "--dry-run")
        assert preview.returncode == 2, preview.stderr
        assert "Reachable followers: 2 of 2.\n" in preview.stdout
        assert "Reconnect the missing node (leader)," in preview.stderr
        assert "--force" in preview.stderr
    finally:
        cluster.stop()
