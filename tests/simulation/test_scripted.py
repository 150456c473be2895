"""Scenarios in which a simpler protocol loses a write, resurrects one, or has two leaders.

Each runs the real code in a simulated cluster. The invariants of random runs are also checked here,
at each epoch opening, at each acknowledgment and at the end.
"""

import asyncio

import pytest

from kv_app.errors import (
    NotAttemptedError,
    NotConfirmedError,
    NotEnoughSurvivorsError,
    OutbidError,
    OutcomeUnknownError,
    StoreError,
)
from kv_app.failover.outcome import PromotionResult
from tests.simulation.scripted import play


def test_write_is_there_after_a_promotion():
    """The simplest case: the leader dies, another one is promoted, the old one comes back."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "before")
        sim.host(0).crash(wiped=False)
        promotion = await sim.promote(1)
        assert isinstance(promotion, PromotionResult)
        assert promotion.epoch == 2
        await sim.put(sim.node(1), "b", "after")
        sim.host(0).start()
        await sim.ready()
        assert sim.node(0).leader is None
        assert sim.node(0).state.values() == {"a": "before", "b": "after"}

    play(script, followers=3, write_quorum=2)


def test_leader_that_restarts_leads_a_new_epoch_by_itself():
    """No operator is needed, and clients find the leader again."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.host(0).crash(wiped=False)
        sim.host(0).start()
        await sim.ready()
        assert sim.leader is sim.node(0).leader
        assert sim.leader.epoch == 2
        await sim.put(sim.node(0), "a", "2")

    play(script, followers=3, write_quorum=2)


def test_all_restart_and_writes_go_on_by_themselves():
    """After a power failure, the last leader becomes the leader again."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.host(0).crash(wiped=False)
        assert isinstance(await sim.promote(2), PromotionResult)
        await sim.put(sim.node(2), "a", "2")
        for host in sim.hosts:
            host.crash(wiped=False)
        for host in sim.hosts:
            host.start()
        await sim.ready()
        assert sim.leader is sim.node(2).leader
        await sim.put(sim.node(2), "a", "3")

    play(script, followers=3, write_quorum=2)


def test_leader_in_memory_that_restarts_brings_its_data_back_from_others():
    """It has lost its data and does not count toward a quorum, but it can still be the leader."""

    async def script(sim):
        for number in range(20):
            await sim.put(sim.node(0), "abc"[number % 3], f"v{number}", f"i{number}")
        sim.host(0).crash(wiped=False)
        sim.host(0).start()
        await sim.ready()
        assert sim.leader is sim.node(0).leader
        assert sim.node(0).state.values() == {"a": "v18", "b": "v19", "c": "v17"}
        assert sim.leader.writes.append(1, "b", "v19", "i19").entry.epoch == 1

    play(script, followers=3, write_quorum=2, is_durable=False)


def test_entry_that_only_a_follower_has_does_not_meet_another_at_its_position():
    """A leader that restarted in its old epoch would assign the position twice."""

    async def script(sim):
        sim.part(0, 1)  # the leader, and one follower
        record = sim.append(sim.node(0), "a", "only there", "i1")
        await sim.pause(0.5)
        assert sim.node(1).replica.held.holds(record.entry.seq)
        sim.host(0).disk.durable.values = {
            key: value
            for key, value in sim.host(0).disk.durable.values.items()
            if not (key.startswith(b"L") and key.endswith(bytes([record.entry.seq])))
        }
        sim.host(0).crash(wiped=False)
        sim.mend()
        sim.host(0).start()
        await sim.ready()
        assert sim.leader.epoch == 2
        await sim.put(sim.node(0), "b", "next")

    play(script, followers=3, write_quorum=2)


def test_two_promotions_at_once_make_one_leader():
    """An epoch belongs to one attempt."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.host(0).crash(wiped=False)
        await asyncio.gather(*(sim.promote(number) for number in (1, 2, 3)))
        for _ in range(20):
            if sim.cluster.leader() is not None:
                break
            await sim.promote(1)
        await sim.until(lambda: sim.cluster.leader() is not None)
        openings = [
            opening.epoch for opening in sim.cluster.history_of(sim.node(1).replica).openings
        ]
        assert len(openings) == len(set(openings))

    for seed in range(5):
        play(script, followers=3, write_quorum=2, seed=seed)


def test_promotion_with_one_too_few_is_refused_and_names_who_is_missing():
    """The dead followers may be the ones that acknowledged a write."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        for number in (0, 4, 5):
            sim.host(number).crash(wiped=False)
        refused = await sim.promote(1)  # k=2: 4 of 5 followers are needed, 3 are there
        assert isinstance(refused, NotEnoughSurvivorsError)
        missing = refused.details["missing"]
        assert set(missing) == {sim.hosts[number].url for number in (0, 4, 5)}
        assert sim.node(1).replica.promised == 1  # nothing was promised
        sim.host(4).start()
        assert isinstance(await sim.promote(1), PromotionResult)

    play(script, followers=5, write_quorum=2)


def test_old_leader_with_its_data_stands_for_all_followers():
    """It holds every write that it acknowledged, whichever other nodes are down."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        for number in (1, 2):
            sim.host(number).crash(wiped=False)
        assert isinstance(await sim.promote(3), PromotionResult)  # the leader lives, and is sealed

    play(script, followers=5, write_quorum=1)


def test_paused_leader_acknowledges_nothing_after_it_was_replaced():
    """It was not notified. Its writes block and its linearizable reads fail, then it follows."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        old = sim.node(0)
        sim.part(0)
        assert isinstance(await sim.promote(1), PromotionResult)
        await sim.put(sim.node(1), "a", "2")
        assert old.leader is not None
        assert old.leader.is_open
        with pytest.raises((OutcomeUnknownError, NotAttemptedError)):
            await sim.put(old, "a", "lost")
        with pytest.raises((NotConfirmedError, NotAttemptedError)):
            await old.require_leader().voters.confirm()
        sim.mend()
        await sim.ready()
        assert old.leader is None
        assert old.state.values() == {"a": "2"}

    play(script, followers=3, write_quorum=2)


def test_superseded_leader_that_sees_no_new_one_leads_again():
    """The node that superseded it is down, and left only promises."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.cluster.network.slow_s = {(sim.hosts[1].url, sim.hosts[3].url): 0.9}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(0).leader is None)
        sim.host(1).crash(wiped=False)  # one of those that it has to seal has not answered yet
        attempt.cancel()
        sim.cluster.network.slow_s = {}
        await sim.until(lambda: sim.cluster.leader() is not None)
        assert sim.leader is sim.node(0).leader
        assert sim.leader.epoch > 2
        sim.host(1).start()
        await sim.ready()

    play(script, followers=3, write_quorum=2)


def test_superseded_leader_that_has_followed_the_new_one_is_a_follower_like_any_other():
    """An operator or a watcher chooses the leader after that one."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        assert isinstance(await sim.promote(1), PromotionResult)
        await sim.until(lambda: sim.node(0).replica.base_epoch == 2)
        sim.host(1).crash(wiped=False)
        await sim.pause(20.0)
        assert sim.cluster.leader() is None
        assert sim.node(0).replica.promised == 2
        assert isinstance(await sim.promote(2), PromotionResult)
        sim.host(1).start()
        await sim.ready()

    play(script, followers=3, write_quorum=2)


def test_leader_superseded_by_an_epoch_that_never_opens_leads_again():
    """Only it received the base of that epoch, so it has not followed another leader."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.cluster.network.closed = {sim.hosts[number].url for number in (2, 3, 4)}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(0).replica.base_epoch == 2)
        sim.host(1).crash(wiped=True)
        attempt.cancel()
        sim.cluster.network.closed = set()
        await sim.until(lambda: sim.cluster.leader() is not None)
        assert sim.leader is sim.node(0).leader
        sim.host(1).start()
        await sim.ready()

    play(script, followers=4, write_quorum=2)


def test_versions_fall_back_to_the_newest_settled_one_beneath():
    """Entries that the new epoch dropped also disappear from the old leader's followers."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "settled")
        await sim.pause(3.0)
        sim.part(0, 1)
        lost = sim.append(sim.node(0), "a", "lost", "i-lost")
        await sim.pause(0.3)
        assert sim.node(1).state.values() == {"a": "lost"}  # shown, and not committed
        assert isinstance(await sim.promote(2), PromotionResult)
        sim.mend()
        await sim.ready()
        for number in range(4):
            assert sim.node(number).state.values() == {"a": "settled"}
        again = await sim.put(sim.node(2), "a", "lost", "i-lost")
        assert again.entry.epoch == 2
        assert again.entry.seq != lost.entry.seq or again.entry.epoch != lost.entry.epoch

    play(script, followers=3, write_quorum=2)


def test_retry_of_an_unknown_write_finds_it_in_the_new_epoch():
    """The write is applied once, whichever client retries it."""

    async def script(sim):
        sim.part(0, 1)
        first = sim.append(sim.node(0), "a", "maybe", "i1")
        await sim.pause(0.3)
        sim.host(0).crash(wiped=False)
        sim.mend()
        assert isinstance(await sim.promote(1), PromotionResult)
        again = await sim.put(sim.node(1), "a", "maybe", "i1")
        assert again.entry == first.entry

    play(script, followers=3, write_quorum=2)


def test_seal_answers_with_what_a_sync_has_still_to_cover():
    """The follower may still acknowledge these entries, so it must report them."""

    async def script(sim):
        old = sim.node(0)
        jobs = [asyncio.create_task(sim.put(old, "a", f"v{number}")) for number in range(30)]
        await asyncio.sleep(0.002)
        await sim.promote(1)
        await asyncio.gather(*jobs, return_exceptions=True)
        sim.mend()
        await sim.ready()

    for seed in range(10):
        play(script, followers=3, write_quorum=1, seed=seed)


@pytest.mark.parametrize("is_durable", [True, False])
def test_sealed_follower_that_loses_its_data_is_asked_again(*, is_durable):
    """It has forgotten its promise, and might acknowledge for the old leader again."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        # While one answers late, another one that was sealed loses its data.
        sim.cluster.network.slow_s = {(sim.hosts[1].url, sim.hosts[3].url): 0.9}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(2).replica.promised == 2)
        sim.host(2).crash(wiped=True)
        sim.host(2).start()
        refused = await attempt
        assert isinstance(refused, OutbidError)
        assert f"{sim.hosts[2].url} did not confirm the promise" in str(refused)
        assert sim.node(1).replica.base_epoch == 1
        await sim.until(lambda: sim.cluster.leader() is not None)

    play(script, followers=5, write_quorum=3, is_durable=is_durable)


def test_leader_that_lost_its_data_does_not_count_for_its_own_epoch():
    """It may have forgotten a promise, so two other nodes must hold the base."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.host(0).crash(wiped=True)
        sim.cluster.network.closed = {sim.hosts[2].url}  # it is sealed, and does not get the base
        sim.host(0).start()
        await sim.until(lambda: sim.node(1).replica.base_epoch == 2)
        await sim.pause(1.0)
        assert sim.cluster.leader() is None
        sim.cluster.network.closed = set()
        await sim.ready()
        assert sim.node(0).state.values() == {"a": "1"}

    play(script, followers=2, write_quorum=1, is_durable=False)


def test_epoch_opens_on_a_majority_of_the_electors_however_small_k_is():
    """Otherwise two epochs could open with no node in common."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.host(0).crash(wiped=False)
        # Two are sealed, and do not get the base: two of five hold it, and k is 1.
        sim.cluster.network.closed = {sim.hosts[3].url, sim.hosts[4].url}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(2).replica.base_epoch == 2)
        await sim.pause(1.0)
        assert sim.cluster.leader() is None
        sim.cluster.network.closed = {sim.hosts[4].url}
        assert isinstance(await attempt, PromotionResult)
        sim.cluster.network.closed = set()
        sim.host(0).start()
        await sim.ready()

    play(script, followers=4, write_quorum=1)


def test_acknowledgments_commit_nothing_of_a_base_before_its_epoch_opens():
    """If the epoch never opens, another may begin without the entries that this one adopted."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.part(0, 1, 2)
        unknown = sim.append(sim.node(0), "b", "2").entry.seq  # two hold it, and k is 3
        await sim.until(lambda: sim.node(2).replica.held.holds(unknown))
        sim.host(0).crash(wiped=False)
        sim.mend()
        sim.cluster.network.closed = {sim.hosts[3].url, sim.hosts[4].url}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(2).replica.base_epoch == 2)
        await sim.pause(3.0)  # heartbeats tell what is committed
        candidate = sim.node(1).pending_leader
        assert candidate is not None
        assert candidate.stable_seq < unknown
        assert sim.node(2).replica.settled_seq < unknown
        sim.cluster.network.closed = set()
        assert isinstance(await attempt, PromotionResult)
        assert candidate.stable_seq == candidate.log.last_seq
        assert candidate.writes.tracker.uncommitted == 0
        sim.host(0).start()
        await sim.ready()

    play(script, followers=4, write_quorum=3)


def test_who_forgot_its_promise_and_acknowledges_again_is_not_merged_from_memory():
    """A sealed node loses its data and rejoins the old leader while others respond late.

    Its response to the seal is then void, because it acknowledges writes for the old leader.
    """

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        for number in (0, 4, 5):
            sim.cut(1, number)
        # The probe's response is late too. Both arrive within their timeouts.
        sim.cluster.network.slow_s = {(sim.hosts[1].url, sim.hosts[3].url): 0.9}
        sim.cut(0, 2)  # the old leader does not hear of the promise
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(2).replica.promised == 2)
        sim.host(2).crash(wiped=True)
        sim.host(2).start()
        sim.join(0, 2)
        await sim.until(lambda: sim.node(2).replica.base_epoch == 1, 0.8)
        jobs = [asyncio.create_task(sim.put(sim.node(0), "b", f"v{n}")) for n in range(5)]
        assert sim.node(3).replica.promised == 1
        sim.cut(0, 3)  # so that others have to acknowledge
        await attempt
        await asyncio.gather(*jobs, return_exceptions=True)
        sim.mend()
        await sim.until(lambda: sim.cluster.leader() is not None)

    play(script, followers=5, write_quorum=3, is_durable=False)


def test_wiped_follower_does_not_count_before_others_confirm_the_leader():
    """A leader that does not know it was replaced must not make the follower a voter."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        sim.part(0, 5)  # the leader, and one follower
        assert isinstance(await sim.promote(1), PromotionResult)
        sim.host(5).crash(wiped=True)
        sim.host(5).start()
        await sim.pause(3.0)
        old = sim.node(0).leader
        assert old is not None
        assert not old.links[4].counts
        assert sim.node(5).replica.base_epoch == 0
        sim.mend()
        await sim.ready()

    play(script, followers=5, write_quorum=2)


def test_lowering_waits_until_enough_know_of_it():
    """A promotion that relies on the old floor would miss writes that are on fewer nodes."""

    async def script(sim):
        sim.part(0, 1)  # one follower is left to the leader
        old = sim.node(0).leader
        assert old is not None
        with pytest.raises(StoreError):
            await old.quorum_changes.change(1)
        with pytest.raises(StoreError):
            await sim.put(sim.node(0), "a", "on one follower only")
        assert isinstance(await sim.promote(2), PromotionResult)
        sim.mend()
        await sim.ready()

    play(script, followers=5, write_quorum=3)


def test_floor_rises_only_when_all_before_is_on_as_many():
    """A promotion with n - f + 1 followers would miss what was acknowledged by fewer."""

    async def script(sim):
        for number in (2, 3):
            sim.cut(0, number)
        await sim.pause(3.0)
        await sim.put(sim.node(0), "a", "on one")  # k=1, held by 1 only
        leader = sim.node(0).leader
        assert leader is not None
        with pytest.raises(StoreError):
            await leader.quorum_changes.change(3)
        assert (leader.write_quorum, leader.quorum_changes.now.floor) == (3, 1)
        sim.mend()
        await sim.until(lambda: leader.quorum_changes.now.floor == 3)
        await sim.put(sim.node(0), "a", "on three")

    play(script, followers=3, write_quorum=1)


def test_purged_deletion_is_not_undone_by_an_old_put():
    """An older put on a node that was down is no longer part of any merge."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "old")
        sim.host(3).crash(wiped=False)
        await sim.put(sim.node(0), "a", None)
        for number in range(20):
            await sim.put(sim.node(0), "b", f"v{number}")
        await sim.pause(2.0)
        sim.host(0).crash(wiped=False)
        sim.host(3).start()
        assert isinstance(await sim.promote(3), PromotionResult)
        assert sim.node(3).state.values() == {"b": "v19"}

    play(script, followers=3, write_quorum=2, log_entries=4)


def test_batch_is_merged_whole():
    """It is one entry: all its changes or none."""

    async def script(sim):
        await sim.batch(sim.node(0), {"a": "1", "b": "1", "c": "1"})
        sim.part(0, 1)
        leader = sim.node(0).leader
        assert leader is not None
        jobs = asyncio.create_task(sim.batch(sim.node(0), {"a": "2", "b": "2", "c": "2"}))
        await sim.pause(0.3)
        await sim.promote(2)
        await asyncio.gather(jobs, return_exceptions=True)
        sim.mend()
        await sim.ready()
        for node in sim.cluster.nodes():
            assert len(set(node.state.values().values())) == 1

    play(script, followers=3, write_quorum=2)


def test_by_force_a_cluster_goes_on_with_what_is_left():
    """Writes that only the dead nodes had are lost, and the result reports this."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "everywhere")
        await sim.pause(2.0)
        for number in (0, 1, 2):
            sim.host(number).crash(wiped=True)
        assert isinstance(await sim.promote(3), NotEnoughSurvivorsError)
        promotion = await sim.promote(3, force=True)
        assert isinstance(promotion, PromotionResult)
        assert "n0" in promotion.may_have_lost
        assert promotion.write_quorum == 0
        await sim.put(sim.node(3), "a", "goes on")
        for number in (0, 1, 2):
            sim.host(number).start()
        await sim.ready()
        assert sim.leader.write_quorum == 2  # as it was wanted

    play(script, followers=3, write_quorum=2)


@pytest.mark.parametrize("log_entries", [1000, 2])
def test_after_a_forced_epoch_what_was_lost_is_kept_aside_by_who_comes_back(log_entries):
    """Its settled entries are no longer settled: new entries or a snapshot replace them all."""

    async def script(sim):
        for _ in range(5):
            await sim.put(sim.node(0), "a", "kept", "i-kept")
        await sim.pause(3.0)
        sim.part(0, 1)
        lost = await sim.put(sim.node(0), "b", "lost", "i-lost")
        await sim.put(sim.node(0), "c", "lost too")
        await sim.pause(1.0)
        assert sim.node(1).replica.settled_seq >= lost.entry.seq
        sim.give_up("b", "c")
        assert isinstance(await sim.promote(2, force=True), PromotionResult)
        sim.mend()
        await sim.ready()
        await sim.put(sim.node(2), "a", "after")
        await sim.pause()
        for node in sim.cluster.nodes():
            assert node.state.values() == {"a": "after"}
            assert node.replica.idempotency.find("i-lost") is None
        for name in ("n0", "n1"):
            dropped = [entry.value for entry in sim.cluster.quarantined[name]]
            assert dropped == ["lost", "lost too"]

    play(script, followers=2, write_quorum=1, log_entries=log_entries)
