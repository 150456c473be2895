"""The failover steps of the built-in store's memo, on the tutorial's layout."""

import json
import shlex
import subprocess

import pytest

from tests.cluster.nodes import wait_until
from tests.cluster.tool import Tool
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for


@pytest.fixture
def quorumeter(tmp_path):
    tool = Tool(tmp_path)

    def run(*arguments):
        done = tool.run(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    yield run
    tool.run("down")


def test_failover_after_a_zone_failure_lowers_k_until_a_node_returns(quorumeter, require_program):
    require_program("curl")
    memo = memo_for("kv", followers=3, k=2, zones="abc")
    assert "majority" not in memo["Failover"]
    assert "At least 2 of the 3 followers must be reachable" in memo["Failover"]
    assert "lowers k to 1" in memo.results["After a failover"]
    failover, check = memo.code("Failover")

    up = json.loads(quorumeter("up", "--delay=a=10:20,b=40:60,c=40:60", "--k=2", "--json"))
    for name in ("leader", "follower1"):
        quorumeter("node", "kill", name)
    _, *arguments = shlex.split(filled_in(failover, NODE_URL=up["follower_urls"][-1]))
    promotion = json.loads(quorumeter(*arguments, "--yes", "--json"))["promotion"]
    assert not promotion["may_have_lost"]
    url = up["follower_urls"][int(promotion["leader"].removeprefix("follower")) - 1]

    def k_in_force():
        words = [*shlex.split(filled_in(check, NODE_URL=url)), "--noproxy", "*"]
        return json.loads(subprocess.check_output(words))["write_quorum"]

    assert k_in_force() == 1
    quorumeter("node", "start", "follower1")
    wait_until(lambda: k_in_force() == 2, "k is restored", 60)


@pytest.mark.parametrize(
    ("followers", "k", "majority", "lowest_k"),
    [
        (1, 1, "", 0),
        (2, 1, "", None),
        (2, 2, "2 of the 3 nodes.", 1),
        (3, 3, "2 of the 3 nodes other than the cluster's first leader.", 1),
        (5, 2, "", None),
        (5, 3, "", 2),
    ],
)
def test_memo_says_what_a_failover_requires_and_does_to_k(followers, k, majority, lowest_k):
    memo = memo_for("kv", followers=followers, k=k)
    assert ("majority" in memo["Failover"]) == bool(majority)
    assert majority in memo["Failover"]
    is_lowered = lowest_k is not None
    assert (f"lowers k to {lowest_k}" in memo.results["After a failover"]) == is_lowered
    assert (f"To restore k={k}" in memo["Failover"]) == is_lowered
