"""A dry run of a promotion uses the same decision logic, but makes no promise."""

import pytest

from kv_app.core.calls import Probe
from kv_app.errors import MalformedError, NotEnoughSurvivorsError
from kv_app.failover.outcome import PromotionRequest
from kv_app.failover.promotion import promote
from kv_app.failover.survey import NobodyHoldsDataError, preview
from kv_app.replication.peers import PeerError
from tests.kv_app.support.fake_leader import put
from tests.kv_app.support.fake_peers import make_cluster, url_of


def silence(peers, numbers):
    """Has some members answer nothing any more."""
    silent = {url_of(number) for number in numbers}

    async def before(url, _question):
        if url in silent:
            raise PeerError(f"{url} did not answer")

    peers.before = before


def state_of(members):
    """Returns all that a promotion could change of some members."""
    return [(member.replica.hard_state, member.held) for member in members]


@pytest.mark.parametrize("wanted", [None, 0, 2, 3])
async def test_outlook_is_what_a_promotion_then_comes_to(wanted):
    """Its epoch and its k, and who is asked and counts; until then no node has changed."""
    members, peers = make_cluster(4)
    silence(peers, [3])
    members[0].replica.save(incarnation="its life")
    members[2].hold(put(1), put(2))
    before, wish = state_of(members), PromotionRequest(write_quorum=wanted)
    outlook = await preview(members[1].responder, peers, wish)
    assert state_of(members) == before
    assert {type(question) for _, question in peers.asked} == {Probe}
    promotion = await promote(members[1].responder, peers, wish)
    assert (outlook.refusal, outlook.leads_already) == ("", False)
    assert (outlook.epoch, outlook.write_quorum) == (
        promotion.result.epoch,
        promotion.result.write_quorum,
    )
    assert set(outlook.seal_quorum.voters) == set(promotion.result.sealed)
    assert outlook.seal_quorum.missing == (url_of(3),)
    assert outlook.nodes[url_of(2)].max_seq == promotion.result.entries == 2


@pytest.mark.parametrize("silent", [(0, 2), (0, 2, 3), (0, 3)])
@pytest.mark.parametrize("force", [False, True])
async def test_refusal_is_told_in_the_words_of_the_promotion(silent, *, force):
    """Force takes the refusal away, and not the reason: that is what it goes on without."""
    members, peers = make_cluster(4)
    silence(peers, silent)
    outlook = await preview(members[1].responder, peers, PromotionRequest(force=force))
    assert outlook.seal_quorum.reason
    assert not outlook.seal_quorum.is_old_leader_here
    if force:
        assert outlook.refusal == ""
        return
    with pytest.raises(NotEnoughSurvivorsError) as refused:
        await promote(members[1].responder, peers, PromotionRequest())
    assert outlook.refusal == refused.value.message
    assert outlook.seal_quorum.reason in outlook.refusal
    assert list(outlook.seal_quorum.missing) == refused.value.details["missing"]


async def test_what_no_count_of_nodes_explains_is_the_error_of_the_promotion():
    """There is nothing to tell beside it."""
    members, peers = make_cluster(4)
    with pytest.raises(MalformedError, match=r"write_quorum=4 is invalid.*number of followers, 3"):
        await preview(members[1].responder, peers, PromotionRequest(write_quorum=4))
    members[1].replica.save(cluster_id="", base=None, promise=None)
    silence(peers, range(4))
    with pytest.raises(NobodyHoldsDataError, match="Start a node that has the cluster's data"):
        await preview(members[1].responder, peers, PromotionRequest())
