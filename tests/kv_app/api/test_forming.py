"""Requests that come while a new cluster forms: they wait for it, as clients begin at once."""

import asyncio

import pytest

from kv_app.core.messages import Base, BaseHeld
from tests.kv_app.support.fakes import until
from tests.kv_app.support.nodes import error_of, serve

LONG_S = 3600.0
PUT = ("PUT", "/kv/a", {"value": "1"})
QUORUM = ("POST", "/admin/quorum", {"write_quorum": 2})


def serve_forming(check, network, timeout_s):
    """Runs a test with a leader whose followers do not hold the base of the first epoch yet."""
    for follower in network.followers.values():
        follower.holds_bases, follower.acknowledges = False, True

    def is_taught():
        """The leader has made the cluster, and waits for a majority to hold that."""
        return all(
            follower.clients and any(isinstance(frame, Base) for frame in follower.client.frames)
            for follower in network.followers.values()
        )

    async def main(client):
        await until(is_taught)
        await check(client)

    urls = tuple(network.followers)
    serve(main, follower_urls=urls, write_quorum=1, request_timeout_s=timeout_s)


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        (*PUT, 200),
        ("DELETE", "/kv/a", None, 200),
        ("POST", "/kv", {"operations": [{"op": "put", "key": "a", "value": "1"}]}, 200),
        (*QUORUM, 200),
        ("GET", "/kv/a?consistency=linearizable", None, 404),
    ],
)
def test_request_waits_until_the_cluster_is_formed(make_network, method, path, body, status):
    """A client that has seen all nodes healthy need not know that they do not know each other."""
    network = make_network(2)

    async def check(client):
        asked = asyncio.create_task(client.request(method, path, json=body))
        for _ in range(50):
            await asyncio.sleep(0)
        assert not asked.done()
        for follower in network.followers.values():
            follower.client.say(BaseHeld(1))
        assert (await asked).status_code == status

    serve_forming(check, network, LONG_S)


@pytest.mark.parametrize(("method", "path", "body"), [PUT, QUORUM])
def test_request_waits_no_longer_than_its_time(make_network, method, path, body):
    """Then it is refused as before, with the reason."""

    async def check(client):
        error = error_of(await client.request(method, path, json=body), "not_attempted")
        assert error["reason"] == "forming"

    serve_forming(check, make_network(2), timeout_s=0.01)


@pytest.mark.parametrize(("method", "path", "body"), [PUT, QUORUM])
def test_request_that_waits_when_the_node_stops_is_refused(make_network, method, path, body):
    """Nothing was tried, and its client is free to ask another node."""

    async def check(client):
        asked = asyncio.create_task(client.request(method, path, json=body))
        for _ in range(50):
            await asyncio.sleep(0)
        node = client._transport.app.node
        node.drain()
        node.end_waits()
        assert error_of(await asked, "not_attempted")["reason"] == "draining"

    serve_forming(check, make_network(2), LONG_S)
