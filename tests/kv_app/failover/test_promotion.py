"""One attempt to begin an epoch: whom it asks, in which order, and when it ends in vain."""

import asyncio
import secrets
from copy import replace

import msgspec
import pytest

from kv_app.core.calls import CheckPromise, Fetch, Probe, Rejected, Seal, Sealed
from kv_app.core.membership import Member, Promise
from kv_app.core.messages import Operation, SnapshotBegin, SnapshotChunk
from kv_app.errors import NotEnoughSurvivorsError, OutbidError
from kv_app.failover import promotion
from kv_app.failover.outcome import PromotionRequest
from kv_app.failover.promotion import promote
from kv_app.replica.snapshot import _chain
from kv_app.replication.peers import PeerError
from tests.kv_app.support.fake_leader import put
from tests.kv_app.support.fake_peers import CLUSTER_ID, base_of, make_cluster, url_of
from tests.kv_app.support.fakes import encode


async def outbid(member, epoch=9):
    """Has a member promise a newer epoch to another attempt."""
    seal = Seal(CLUSTER_ID, Promise(epoch, "another", "attempt"))
    assert isinstance(await member.responder.seal(seal), Sealed)


async def test_all_that_the_sealed_hold_is_the_log_of_the_next_epoch():
    """The highest epoch that was heard is outbid, and every voter asked again before the merge."""
    members, peers = make_cluster(4)
    members[1].hold(put(1), put(2))
    members[2].hold(put(1), put(3))
    await outbid(members[3], 6)
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert (promotion.base.epoch, promotion.promise.epoch, promotion.base.position) == (7, 7, 3)
    assert members[1].held == [(1, 1), (1, 2), (1, 3)]
    others = {url_of(number) for number in (0, 2, 3)}
    assert set(peers.asked_for(CheckPromise)) == others
    assert peers.asked_for(Fetch) == [url_of(2)]
    assert all(member.replica.hard_state.promise == promotion.promise for member in members)


async def test_nodes_that_answer_too_late_once_are_asked_again():
    """On a busy machine a refusal would send the operator off to force it."""
    members, peers = make_cluster(4)

    async def before(url, _question):
        if peers.asked_for(Probe).count(url) == 1:
            raise PeerError(f"{url} did not answer within 1 s")

    peers.before = before
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert promotion.base.epoch == 2


async def test_node_that_has_promised_newer_itself_has_nobody_else_promise():
    """An attempt that its own node does not agree to would only disturb who leads."""
    members, peers = make_cluster(4)

    async def before(_url, question):
        if isinstance(question, Probe) and members[1].promised == 1:
            await outbid(members[1])

    peers.before = before
    with pytest.raises(OutbidError) as refused:
        await promote(members[1].responder, peers, PromotionRequest())
    assert refused.value.details["promised"] == 9
    assert [member.promised for member in members] == [1, 9, 1, 1]


async def test_blank_node_that_is_given_a_base_while_it_probes_keeps_it():
    """It counts for another cluster by then, and its attempt is over."""
    members, peers = make_cluster(4)
    members[0].replica.save(incarnation="its life")  # the old leader, with what it led with
    blank = members[1]
    blank.replica.save(cluster_id="", base=None, promise=None)

    async def before(_url, question):
        if isinstance(question, Probe) and not blank.held:
            base, promise = base_of(1, 4), Promise(1, "n9", "first")
            blank.replica.save(cluster_id="c9", base=base, promise=promise)
            blank.hold(put(1))

    peers.before = before
    with pytest.raises(OutbidError, match="the data of another cluster"):
        await promote(
            blank.responder, peers, PromotionRequest(tuple(url_of(number) for number in (0, 2, 3)))
        )
    assert (blank.replica.base_epoch, blank.held) == (1, [(1, 1)])
    assert blank.replica.held.holds(1)


async def test_who_was_sealed_has_promised_even_if_they_were_too_few():
    """They may have been relied on by then: a promise is taken back by no failure."""
    members, peers = make_cluster(4)

    async def before(url, question):
        if isinstance(question, Seal) and url in {url_of(0), url_of(3)}:
            raise PeerError("it died after the probe")

    peers.before = before
    with pytest.raises(NotEnoughSurvivorsError, match="have stopped following the old leader"):
        await promote(members[1].responder, peers, PromotionRequest())
    assert [member.promised for member in members] == [1, 2, 2, 1]
    late = Seal(CLUSTER_ID, Promise(2, "another", "attempt"))
    for number in (1, 2):
        assert isinstance(await members[number].responder.seal(late), Rejected)


async def test_voter_that_loses_its_data_after_it_was_sealed_ends_the_attempt():
    """What it answered is worth nothing then: it may acknowledge for the old leader again."""
    members, peers = make_cluster(4)
    members[1].hold(put(1))

    async def before(url, question):
        if isinstance(question, CheckPromise) and url == url_of(2):
            members[2].replica.save(incarnation=secrets.token_hex(8))

    peers.before = before
    with pytest.raises(OutbidError, match=f"{url_of(2)} did not confirm the promise"):
        await promote(members[1].responder, peers, PromotionRequest())
    assert (members[1].replica.base_epoch, members[1].held) == (1, [(1, 1)])


async def test_node_that_restarts_and_hands_over_less_than_was_planned_ends_the_attempt():
    """What it forgot to be committed would be a hole in the base, and closed as nobody's later."""
    members, peers = make_cluster(4)
    restarted = members[2].replica
    restarted.finish_snapshot(2)
    restarted.take([put(3)])

    async def before(url, question):
        if isinstance(question, CheckPromise) and url == url_of(2):
            restarted.settled_seq = 1  # a start finds what was checkpointed, and entries above

    peers.before = before
    with pytest.raises(OutbidError, match="complete only up to position 1 of 3"):
        await promote(members[1].responder, peers, PromotionRequest())
    assert (members[1].replica.base_epoch, members[1].held) == (1, [])


async def test_promise_to_a_newer_epoch_ends_an_attempt_and_leaves_its_log_alone():
    """The newer one may have relied on what this node answered."""
    members, peers = make_cluster(4)
    members[1].hold(put(1))
    members[2].hold(put(2))

    async def before(_url, question):
        if isinstance(question, Fetch):
            await outbid(members[1])

    peers.before = before
    with pytest.raises(OutbidError, match="promised a newer epoch during the promotion"):
        await promote(members[1].responder, peers, PromotionRequest())
    assert members[1].promised == 9
    assert (members[1].replica.base_epoch, members[1].held) == (1, [(1, 1)])


async def test_entries_beside_the_newest_base_are_nobodys_any_more():
    """What a log of an older base has at a position, the newest epoch began without."""
    members, peers = make_cluster(4)
    members[3].hold(put(1, "old"), put(2, "old"), put(3, "old"))
    for number in (1, 2):
        members[number].begin(base_of(5, 4, position=1))
        members[number].hold(put(1, "old"))
    members[2].hold(put(2, "new", epoch=5))
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert promotion.base.position == 2
    assert members[1].held == [(1, 1), (5, 2)]


async def test_position_that_nobody_holds_becomes_a_no_op_of_the_new_epoch():
    """One of the old epoch would be taken for the entry that an older node may still have there."""
    members, peers = make_cluster(4)
    members[1].hold(put(1), put(3))
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert (promotion.base.epoch, promotion.result.holes_filled) == (2, 1)
    assert members[1].held == [(1, 1), (2, 2), (1, 3)]
    filled = members[1].replica.log.get(2)
    assert filled is not None
    assert filled.operation == Operation.NOOP


def advertise(member, url):
    """Tells a member's node that others reach it elsewhere than they do."""
    settings = member.replica.settings
    member.replica.settings = replace(settings, advertise_url=url)


async def test_node_that_advertises_the_old_leaders_url_still_seals_the_old_leader():
    """By its name it knows which member it is: else the cluster would lose the other for good."""
    members, peers = make_cluster(3)
    advertise(members[1], url_of(0))
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert set(promotion.result.sealed) == {url_of(0), url_of(1), url_of(2)}
    assert all(member.replica.hard_state.promise == promotion.promise for member in members)
    assert url_of(1) not in {url for url, _ in peers.asked}


def without_names(members):
    """Lets a cluster have been made before the names of its followers were known."""
    for member in members:
        record = base_of(1, len(members))
        some = tuple(Member("", member.url) for member in record.config.members)
        config = replace(record.config, members=some)
        member.begin(replace(record, config=config))


async def test_node_whose_url_is_another_ones_leads_nothing_before_it_has_its_own():
    """Where no name is known the URL decides, and whoever answers there."""
    members, peers = make_cluster(3)
    without_names(members)
    advertise(members[1], url_of(0))
    with pytest.raises(OutbidError) as refused:
        await promote(members[1].responder, peers, PromotionRequest())
    assert str(refused.value) == (
        f"This node expects to be at {url_of(0)}, but 'n0' responds there. Set this node's "
        "ADVERTISE_URL to the URL that the other nodes use for it."
    )
    assert [member.promised for member in members] == [1, 1, 1]
    advertise(members[1], url_of(1))
    promotion = await promote(members[1].responder, peers, PromotionRequest())
    assert set(promotion.result.sealed) == {url_of(0), url_of(1), url_of(2)}


async def test_snapshot_that_never_ends_is_given_up_after_a_time(monkeypatch):
    """However often a byte of it comes: the attempt ends, and another one may be made."""
    monkeypatch.setattr(promotion, "SNAPSHOT_TIMEOUT_S", 0.01)
    members, peers = make_cluster(4)
    members[2].replica.finish_snapshot(2)

    async def endless(_url, _question):
        yield encode(SnapshotBegin(2, 0))
        digest, nothing = b"", msgspec.msgpack.encode({})
        while True:  # a bucket whose last chunk never comes
            await asyncio.sleep(0)
            digest = _chain(digest, 0, nothing, ends_bucket=False)
            yield encode(
                SnapshotChunk(0, ends_bucket=False, versions=msgspec.Raw(nothing), digest=digest)
            )

    monkeypatch.setattr(peers, "fetch_snapshot", endless)
    with pytest.raises(OutbidError, match=r"did not send its snapshot within 0.01 s"):
        await promote(members[1].responder, peers, PromotionRequest())
