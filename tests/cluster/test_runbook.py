"""The memo for the built-in store, pasted into a shell."""

import json
import shlex
import subprocess

from tests.cluster.disks import put_on_disks
from tests.cluster.nodes import wait_until
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for


def test_memo_says_how_to_send_the_token():
    """Nodes on a network need one, and refuse the requests of the memo without it."""
    assert "Authorization: Bearer $CLUSTER_TOKEN" in memo_for("kv", followers=3, k=2)["Change"]


def test_memo_works_from_configuration_to_rollback(make_cluster, tool, tmp_path, require_program):
    require_program("curl")
    memo = memo_for("kv", followers=3, k=2)
    for_new_cluster, for_existing = memo.code("Change")
    (verification,) = memo.code("Verify")

    def curl(command, node):
        words = [*shlex.split(filled_in(command, NODE_URL=node.url)), "--silent", "--noproxy", "*"]
        return json.loads(subprocess.run(words, capture_output=True, check=True).stdout)

    cluster = make_cluster(3, 0)
    cluster.leader.environment.update([for_new_cluster.split("=")])
    put_on_disks(cluster, tmp_path)
    cluster.wait_connected()
    assert curl(verification, cluster.leader)["write_quorum"] == 2
    assert curl(for_existing.replace("2", "0"), cluster.leader)["write_quorum"] == 0
    assert curl(for_existing, cluster.leader)["write_quorum"] == 2

    first, second, third = cluster.followers
    first.kill()
    assert cluster.put("acknowledged", "x").json()["follower_acks"] == 2
    assert "fewer than 2 followers are reachable, the leader rejects" in memo.results["New risk"]
    second.kill()
    wait_until(lambda: cluster.put("refused", "x").status_code == 503, "the leader refuses writes")

    cluster.leader.kill()
    failover, _ = memo.code("Failover")
    _, *arguments = shlex.split(filled_in(failover, NODE_URL=third.url))
    assert "At least 2 of the 3 followers must be reachable" in memo["Failover"]
    assert tool.run(*arguments, "--yes").returncode != 0
    cluster.start(first.name)
    done = tool.run(*arguments, "--yes", "--json")
    assert done.returncode in {0, 2}, done.stderr
    cluster.start(second.name)
    (new,) = (
        node
        for node in cluster.followers
        if cluster.client.get(f"{node.url}/health").json()["role"] == "leader"
    )
    wait_until(lambda: cluster.get("acknowledged", new).status_code == 200, "the write is there")
