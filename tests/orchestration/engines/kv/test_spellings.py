"""The commands give the same result for every spelling of a node's URL."""

import dataclasses
import json

import httpx
import pytest

from orchestration.cluster import failover as failover_command
from orchestration.cluster import status as status_command
from orchestration.engines.kv.addresses import endpoint
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.inspection import Member, inspect, name_of, named
from tests.orchestration.members import outlook, status

FIRST_PORT = 9000
MEMBERS = tuple(Member(f"n{index}", f"http://127.0.0.1:{FIRST_PORT + index}") for index in range(3))
LOOPBACK = [
    "127.0.0.1",
    "localhost",
    "LocalHost",
    "localhost.",
    "127.1",
    "127.0.1",
    "2130706433",
    "0x7f000001",
    "0x7f.1",
    "[::ffff:127.0.0.1]",
    "[::ffff:7f00:1]",
]
# No comparison of text can tell that this name is the same machine.
ALIAS = "db.test"


def cluster_with(*responding):
    """Return a client for three mock nodes that listen on every host name. n0 is the leader."""

    def respond(request):
        index = request.url.port - FIRST_PORT
        if index not in responding:
            raise httpx.ReadTimeout("timed out", request=request)
        role = "follower" if index else "leader"
        link = {"epoch": 1, "contiguous": 5, "holes": 0, "learner": False, "connected": True}
        links = {member.url: {"node_id": member.node_id, **link} for member in MEMBERS[1:]}
        node = status(index, members=MEMBERS, url=MEMBERS[index].url, role=role, is_open=not index)
        bodies = {
            "/health": {"node_id": f"n{index}", "role": role, "epoch": 1, "start_id": "s"},
            "/admin/status": dataclasses.asdict(node),
            "/admin/quorum": {"write_quorum": 1, "followers": 2},
            "/admin/delays": {"min_delay_ms": 0, "max_delay_ms": 0},
            "/admin/links": {"epoch": 1, "last_seq": 5, "stable_seq": 5, "links": links},
            "/admin/promote": outlook(index, index, reason="too few electors"),
        }
        return httpx.Response(200, json=bodies[request.url.path])

    return NodeClient(transport=httpx.MockTransport(respond))


@pytest.mark.parametrize("host", [*LOOPBACK, ALIAS])
def test_status_reports_frozen_followers_whose_links_are_still_up(monkeypatch, capsys, host):
    monkeypatch.setattr(NodeClient, "from_environment", lambda: cluster_with(0))
    assert status_command.status(f"http://{host}:{FIRST_PORT}", is_json=True) == 2
    nodes = json.loads(capsys.readouterr().out)["nodes"]
    assert ["error" in node for node in nodes] == [False, True, True]


@pytest.mark.parametrize("host", [*LOOPBACK, ALIAS])
def test_failover_does_not_blame_the_network_for_nodes_that_are_down(monkeypatch, capsys, host):
    monkeypatch.setattr(NodeClient, "from_environment", lambda: cluster_with(1))
    urls = [f"http://{host}:{FIRST_PORT + 1}"]
    code = failover_command.failover(
        urls, None, None, force=False, is_agreed=True, is_dry_run=True, is_json=False
    )
    refusal = capsys.readouterr().err
    assert code == 2
    assert "--force" in refusal
    assert "own network" not in refusal


@pytest.mark.parametrize("host", LOOPBACK)
def test_unreachable_node_is_listed_once_with_its_name(host):
    urls = [f"http://{host}:{FIRST_PORT + index}" for index in (0, 1)]
    view = inspect(cluster_with(1), urls)
    assert [name_of(url, view.nodes) for url in view.silent] == ["n0", "n2"]


@pytest.mark.parametrize("host", LOOPBACK)
def test_new_leader_can_be_named_in_any_spelling(host):
    view = inspect(cluster_with(1, 2), [MEMBERS[1].url])
    assert named(f"http://{host}:{FIRST_PORT + 2}/", view.nodes) is view.nodes[MEMBERS[2].url]


@pytest.mark.parametrize(
    "url",
    [
        "http://127.0.0.1:81",
        "https://127.0.0.1:80",
        "http://127.0.0.2",
        "http://[::1]",
        "http://127.0.0.1/other",
        "http://127.0.0.1:port",
        "http://[",
        "localhost",
        "",
    ],
)
def test_different_addresses_stay_different(url):
    assert endpoint(url) != endpoint("http://127.0.0.1") == endpoint("HTTP://localhost:080/")
