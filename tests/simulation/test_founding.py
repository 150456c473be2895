"""A cluster forms even if a node fails while it is forming."""

import asyncio

import pytest

from tests.simulation.scripted import play


@pytest.mark.parametrize("is_durable", [True, False])
@pytest.mark.parametrize("followers", range(1, 6))
def test_leader_lost_while_the_cluster_is_made_comes_back_by_itself(followers, *, is_durable):
    """Too few nodes hold the base, but the others know that they have lost no data."""

    async def script(sim):
        await sim.moment(lambda: sim.node(0).leader and sim.node(0).leader.base)
        await asyncio.sleep(0.0015)  # some have it by then
        sim.host(0).crash(wiped=False)
        await sim.pause(0.5)
        sim.host(0).start()
        await sim.ready()
        await sim.put(sim.node(0), "a", "1")

    for seed in range(3):
        play(script, followers, 1, is_durable=is_durable, seed=seed, is_formed=False)


@pytest.mark.parametrize("followers", range(1, 6))
def test_follower_that_was_heard_and_is_another_one_now_stops_no_cluster(followers):
    """It lost its data between its welcome and the base, or before the others responded."""

    async def script(sim):
        for number in range(2, followers + 1):
            sim.host(number).crash(wiped=False)
        await sim.pause(1.0)
        sim.host(1).crash(wiped=False)
        for number in range(2, followers):
            sim.host(number).start()
        await sim.pause(1.0)
        for number in {1, followers}:
            sim.host(number).start()
        await sim.ready()
        await sim.put(sim.node(0), "a", "1")

    play(script, followers, 1, is_durable=False, is_formed=False)


@pytest.mark.parametrize("followers", range(1, 6))
def test_follower_lost_between_its_founding_and_its_base_stops_no_cluster(followers):
    """The base was sent to an earlier incarnation. It is admitted since all others are up."""

    async def script(sim):
        await sim.moment(lambda: sim.node(0).leader and sim.node(0).leader.base)
        for number in range(1, followers + 1):
            sim.host(number).crash(wiped=False)
            sim.host(number).start()
        await sim.ready()
        await sim.put(sim.node(0), "a", "1")

    for seed in range(3):
        play(script, followers, 1, is_durable=False, seed=seed, is_formed=False)


def test_followers_that_learned_of_a_cluster_that_is_gone_make_a_new_one():
    """They hold no data from it and would have new identities, so they are notified first."""

    async def script(sim):
        for number in (1, 2, 3):
            sim.host(number).crash(wiped=False)
        await sim.pause(0.3)
        for number in (1, 2):
            sim.host(number).start()
        await sim.pause(2.0)  # they are learners now: too few confirm the leader
        sim.host(0).crash(wiped=False)
        sim.host(0).start()
        await sim.until(lambda: sim.cluster.leader() is not None)
        sim.host(3).start()
        await sim.ready()
        await sim.put(sim.node(0), "a", "1")

    play(script, 3, 2, is_durable=False)
