"""Whom a node that leads, or forms a cluster, gives way to."""

import pytest

from kv_app.core.hello_checks import check_outranks
from kv_app.core.membership import BaseRecord, Config, HardState, Promise, Role
from kv_app.core.messages import PROTOCOL_VERSION, Hello
from kv_app.errors import ChannelError, SupersededError

URL = "http://other:8000"
BASE = BaseRecord(2, "n1", "life", Config((), 0, 0, 0))
LEADS = HardState("n1", Role.LEADER, "life", "c1", Promise(2, "n1", "a"), BASE)
FORMS = HardState("n1", Role.LEADER, "life", "c1", Promise(1, "n1", "a"))


def hello(epoch=3, cluster_id="c1", *, is_formed=True):
    return Hello(PROTOCOL_VERSION, cluster_id, epoch, "other", URL, 0, "b", is_formed)


def test_node_that_forms_a_cluster_gives_way_to_a_leader_that_its_settings_name():
    """Of whatever cluster that is: this node holds nothing of its own yet."""
    check_outranks(hello(cluster_id="c2"), FORMS, (URL,), is_forming=True)
    with pytest.raises(ChannelError, match="is not in its FOLLOWER_URLS"):
        check_outranks(hello(cluster_id="c2"), FORMS, (), is_forming=True)


def test_leader_gives_way_to_a_newer_epoch_of_its_own_cluster_only():
    """Epochs of two clusters cannot be compared; who still forms one is told that there is one."""
    check_outranks(hello(3), LEADS, (), is_forming=False)
    with pytest.raises(SupersededError, match="epoch 1 has ended") as old:
        check_outranks(hello(1), LEADS, (), is_forming=False)
    assert (old.value.promised, old.value.cluster_id) == (2, "c1")
    with pytest.raises(ChannelError, match="is a leader, not a follower"):
        check_outranks(hello(9, "c2"), LEADS, (), is_forming=False)
    with pytest.raises(SupersededError, match="of an existing cluster"):
        check_outranks(hello(9, "c2", is_formed=False), LEADS, (), is_forming=False)
    with pytest.raises(ChannelError, match="is a leader, not a follower"):
        check_outranks(hello(is_formed=False), FORMS, (URL,), is_forming=True)
