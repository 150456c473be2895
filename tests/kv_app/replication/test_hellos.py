"""Whose hello a whole node follows, and what the hello may look like."""

from copy import replace

import pytest

from kv_app.core.membership import Role
from kv_app.core.messages import Hello
from kv_app.errors import ChannelError
from kv_app.roles.node import Node
from kv_app.settings import Settings
from tests.kv_app.support.fake_leader import LEADER_URL, hello


async def forming_node():
    """Returns a leader that waits for its followers, of which none answers."""
    node = Node(Settings(node_id="n1", follower_urls=(LEADER_URL, "http://other:1")))
    node.start()
    return node


async def test_leader_without_data_follows_one_of_the_nodes_that_it_was_told_of():
    """It has lost its data, and one of its followers leads meanwhile."""
    node = await forming_node()
    assert node.accept(hello("c1")) is node.follower
    assert node.leader is None
    await node.stop()


async def test_leader_without_data_is_not_captured_by_the_leader_of_another_cluster():
    """A cluster of which it knows no member is not its own, whatever it says of itself."""
    node = await forming_node()
    stranger: Hello = replace(hello("c1"), leader_url="http://stranger:1")
    with pytest.raises(ChannelError, match="not in its FOLLOWER_URLS"):
        node.accept(stranger)
    assert node.leader is not None
    assert node.follower is None
    await node.stop()


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        (Settings(role=Role.FOLLOWER, node_id="leader"), "NODE_ID 'leader'"),
        (Settings(role=Role.FOLLOWER, advertise_url=LEADER_URL), f"ADVERTISE_URL {LEADER_URL}"),
    ],
)
async def test_follower_with_its_leaders_name_or_url_follows_nobody(settings, name):
    """The two could not be told apart: not by clients, nor by whoever is promoted."""
    node = Node(settings)
    node.start()
    with pytest.raises(
        ChannelError,
        match=(f"^this node and its leader have the same {name}, which must be unique"),
    ):
        node.accept(hello())
    await node.stop()
