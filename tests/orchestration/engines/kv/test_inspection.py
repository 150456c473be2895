"""The nodes' state, their leader, and the candidates for promotion, as seen from outside."""

import dataclasses
import threading

import httpx
import pytest

from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.inspection import find, inspect, name_of, read_status, view_of
from orchestration.errors import ClusterError
from tests.orchestration.members import MEMBERS, NAMELESS, outside, published, status


def answering(*numbers, floor=3):
    return {f"http://n{number}": status(number, floor=floor) for number in numbers}


def test_candidate_is_the_voter_of_the_newest_base_that_holds_most():
    """It has the least to fetch; a learner, or a node of an older epoch, is not asked."""
    nodes = answering(1, 2, 3)
    nodes["http://n3"] = status(3, base_epoch=0, contiguous=99)
    nodes["http://n2"] = status(2, base_epoch=1, contiguous=50)
    nodes["http://n1"] = status(1, base_epoch=2, base_leader="n4")
    view = view_of(nodes, {})
    assert view.candidate is not None
    assert view.candidate.node_id == "n1"


def test_leader_is_the_open_one_of_the_newest_epoch():
    """A superseded leader that does not know it may still claim to be the leader."""
    nodes = answering(1, 2, 3)
    nodes["http://n0"] = status(0, role="leader", is_open=True, epoch=1)
    nodes["http://n1"] = status(1, role="leader", is_open=True, epoch=2, base_epoch=2)
    nodes["http://n2"] = status(2, is_led=True, epoch=2)
    view = view_of(nodes, {})
    assert view.leader is not None
    assert view.leader.node_id == "n1"


def test_nodes_count_as_led_in_the_newest_epoch_only():
    """A leader of an older one is replaced as soon as it hears of that."""
    nodes = answering(1, 2, 3)
    nodes["http://n1"] = status(1, is_led=True)
    nodes["http://n3"] = status(3, is_led=True)
    view = view_of(nodes, {})
    assert view.led is not None
    assert view.led.node_id == "n1"
    nodes["http://n2"] = status(2, epoch=2)
    assert view_of(nodes, {}).led is None


def test_leader_that_most_have_left_is_none():
    """It does not know yet, and may claim to be the leader until another node reaches it."""
    nodes = answering(1, 2, 3)
    nodes["http://n0"] = status(0, role="leader", is_open=True)
    nodes["http://n1"] = status(1, epoch=2)
    nodes["http://n2"] = status(2, epoch=2)
    nodes["http://n3"] = status(3, is_led=True)
    assert (
        view_of(nodes, {}).leader is nodes["http://n0"]
    )  # half have: it may continue with the rest
    nodes["http://n4"] = status(4, epoch=2)
    view = view_of(nodes, {})
    assert view.leader is None
    assert view.cut_off is nodes["http://n0"]


def open_leader(**changes):
    """The original leader, which has the newest data and believes that it is still the leader."""
    return status(0, role="leader", is_open=True, contiguous=30, **changes)


def test_leader_that_needs_followers_and_has_a_channel_to_none_is_none():
    """It acknowledges nothing, and is not who is to lead, though it holds most."""
    nodes = {"http://n0": open_leader(), **answering(1, 2, 3)}
    nodes["http://n1"] = status(1, is_led=True, epoch=0)  # by another one, of before
    view = view_of(nodes, {})
    assert (view.leader, view.cut_off) == (None, nodes["http://n0"])
    assert view.candidate is nodes["http://n3"]


def test_leader_that_has_a_channel_to_one_that_answers_is_one():
    """It may have more channels to nodes that are unreachable from here."""
    nodes = {"http://n0": open_leader(), **answering(1, 2, 3)}
    nodes["http://n2"] = status(2, is_led=True)
    view = view_of(nodes, {})
    assert (view.leader, view.cut_off) == (nodes["http://n0"], None)


@pytest.mark.parametrize(
    "nodes",
    [
        {"http://n0": open_leader(floor=0), **answering(1, 2, 3, floor=0)},
        {"http://n0": open_leader()},
        {"http://n0": open_leader(), "http://n1": status(1, base_epoch=0)},
    ],
    ids=["k is 0", "nobody else answers", "a learner answers"],
)
def test_leader_of_which_no_channel_can_be_expected_here_is_one(nodes):
    """With k=0 it needs no follower, and it may reach followers that are unreachable from here."""
    view = view_of(nodes, {})
    assert (view.leader, view.cut_off) == (nodes["http://n0"], None)


@pytest.mark.parametrize("floor", [0, 3])
def test_isolated_nodes_neither_lead_nor_are_promoted(floor):
    """Followers believe for some seconds that an isolated leader has channels to them."""
    nodes = {"http://n0": open_leader(floor=floor, isolated=True)}
    nodes |= {f"http://n{number}": status(number, is_led=True) for number in (1, 2)}
    nodes["http://n3"] = status(3, is_led=True, isolated=True)
    view = view_of(nodes, {})
    assert (view.leader, view.cut_off, view.led) == (None, nodes["http://n0"], None)
    assert view.candidate is nodes["http://n2"]


def test_leader_that_is_partitioned_from_most_is_none():
    """Who cannot be seen, and reaches fewer than half of those that can, is not waited for."""
    nodes = answering(1, 2, 3)
    nodes["http://n1"] = status(1, is_led=True)
    assert view_of(nodes, {}).led is None
    del nodes["http://n3"]
    assert view_of(nodes, {}).led is nodes["http://n1"]


def test_look_finds_the_others_by_what_one_says():
    """One address is enough; unreachable nodes are named."""
    asked: list[str] = []

    def answer(request):
        url = f"http://{request.url.host}"
        asked.append(url)
        if url in {"http://n0", "http://n5"}:
            raise httpx.ConnectError("refused")
        body = dataclasses.asdict(status(int(url[-1])))
        return httpx.Response(200, json=body)

    control = NodeClient(transport=httpx.MockTransport(answer))
    view = inspect(control, ["http://n2"])
    assert sorted(asked) == [f"http://n{number}" for number in range(6)]
    assert set(view.silent) == {"http://n0", "http://n5"}
    assert set(view.nodes) == {f"http://n{number}" for number in (1, 2, 3, 4)}


def test_node_that_is_asked_at_another_address_reports_its_own():
    """A published port. Those that were not heard when the cluster was made have no name in it."""
    urls = published(1, 2, 3, 4, 5)
    view = inspect(outside(0, 1, 2, 3, 4, 5, members=NAMELESS), [*urls, *published(0)])
    assert set(view.nodes) == {*urls, *published(0)}
    assert all(find(member, view.nodes) for member in NAMELESS)
    assert not view.silent


def test_node_that_reports_an_address_of_no_member_is_known_by_its_name():
    """A learner does not know the members yet, and its own idea of its URL may be another one."""
    nodes = answering(1, 2, 3)
    nodes["http://elsewhere"] = status(4, url="http://elsewhere", member_url="http://0.0.0.0:8000")
    assert [find(member, nodes) is not None for member in MEMBERS] == [False, *[True] * 4, False]


def test_dead_node_is_silent_once():
    """As many published ports are silent as members are not heard: these are they."""
    urls = published(0, 1, 2, 3, 4, 5)
    view = inspect(outside(1, 2, 3, 5, members=NAMELESS), urls)
    assert set(view.silent) == set(published(0, 4))
    assert not view.inside


def test_silent_node_whose_other_address_nobody_gave_is_named_by_the_others():
    """The unreachable port could belong to either of the two missing nodes."""
    view = inspect(outside(1, 2, 3, 5, members=NAMELESS), published(1, 2, 3, 4, 5))
    assert set(view.silent) == {*published(4), "http://n0", "http://n4"}


def test_node_that_is_reached_in_two_ways_counts_once():
    """A node that is known by both host name and IP address counts once."""

    def answer(request):
        host = request.url.host
        number = 1 if host == "alias" else int(host[-1])
        if number > 2:
            raise httpx.ConnectError("refused")
        return httpx.Response(200, json=dataclasses.asdict(status(number, members=NAMELESS)))

    control = NodeClient(transport=httpx.MockTransport(answer))
    view = inspect(control, ["http://alias", "http://n1", "http://n2"])
    assert {node.node_id for node in view.nodes.values()} == {"n0", "n1", "n2"}
    assert len(view.nodes) == 3
    assert "http://n1" not in view.silent


def test_nodes_that_want_the_token_are_not_reported_as_unreachable():
    """They are running, and a working address is named, although another one is unreachable."""

    def refuse(request):
        if request.url.host == "n0":
            raise httpx.ConnectError("refused")
        return httpx.Response(401, json={"error": {"message": "needs a token"}})

    control = NodeClient(transport=httpx.MockTransport(refuse))
    with pytest.raises(ClusterError, match=r"^http://n1/admin/status .* CLUSTER_TOKEN") as told:
        inspect(control, ["http://n0", "http://n1"])
    assert "No node is reachable" not in str(told.value)


def test_nobody_answers():
    """What to do, and the reason."""

    def refuse(_):
        raise httpx.ConnectError("refused")

    control = NodeClient(transport=httpx.MockTransport(refuse))
    with pytest.raises(ClusterError, match=r"No node is reachable at http://n1\. .*refused"):
        inspect(control, ["http://n1"])


def test_leader_that_is_partitioned_and_holds_all_data_alone_has_no_successor():
    """Any other reachable node could start without data, even if it has promised a newer epoch."""
    alone = status(0, is_open=True, write_quorum=0, members=MEMBERS[:1])
    others = [status(number, epoch=2, base_epoch=0, members=()) for number in (1, 2)]
    view = view_of({node.url: node for node in (alone, *others)}, {})
    assert (view.cut_off, view.candidate) == (alone, None)


def test_a_cluster_is_looked_at_in_the_time_of_one_node():
    """Unreachable nodes time out concurrently, not one after another."""
    urls = [f"http://n{number}" for number in range(4)]
    together = threading.Barrier(len(urls), timeout=10)

    def silence(request):
        together.wait()
        raise httpx.ReadTimeout("late", request=request)

    with pytest.raises(ClusterError, match="No node is reachable"):
        inspect(NodeClient(transport=httpx.MockTransport(silence)), urls)


def test_member_is_called_by_its_name_where_any_node_knows_it():
    """One that was not heard when the cluster was made has only its URL there."""
    nodes = {"http://n1": status(1, members=NAMELESS), "http://n2": status(2, members=MEMBERS[:3])}
    assert name_of("http://n0", nodes) == "n0"
    assert name_of("http://n5", nodes) == "http://n5"


def test_names_of_a_foreign_node_are_one_line_and_stay_equal():
    """The last leader is known by its name, whatever that holds, so each is escaped alike."""
    node = status(0, node_id="a\x1b[2J\n", base_leader="a\x1b[2J\n")
    body = dataclasses.asdict(node)
    read = read_status("http://n0", body)
    assert read.node_id == read.base_leader == "a\\x1b[2J\\n"
