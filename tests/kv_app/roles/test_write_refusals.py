"""Writes that a leader refuses without trying: nothing is appended, and a reason is given."""

import pytest

from kv_app.core.bootstrap import Condition
from kv_app.core.messages import Operation
from kv_app.errors import (
    TooManyInFlightError,
)
from tests.kv_app.support.fakes import until
from tests.kv_app.support.writes import expect_unknown, put, refused, wait


async def test_write_before_enough_followers_were_heard_is_not_attempted(make_network):
    """A new leader first hears that nobody holds older data; then it opens, and stays open."""
    network = make_network(3)
    network[2].is_reachable = network[3].is_reachable = False
    leader = await network.start_leader(write_quorum=1)
    assert refused(leader)["reason"] == "forming"
    assert leader.readiness().condition is Condition.FORMING
    network[2].is_reachable = True
    await until(lambda: leader.readiness().condition is Condition.OPEN)
    put(leader)
    network[1].is_reachable = False
    network[1].client.close(1000, "gone")
    await until(lambda: not leader.links[0].is_connected)
    put(leader)
    await leader.stop()


async def test_write_with_too_few_followers_is_not_attempted(make_network):
    """It fails at once and definitely, and says how many there are."""
    network = make_network(3)
    network[3].is_reachable = False
    leader = await network.start_leader(write_quorum=3)
    await until(lambda: leader.links[2].detail == "nobody listens there")
    assert refused(leader)["reason"] == "forming"  # it has to hear k followers to begin with
    leader.quorum_changes.begin(2)
    await until(lambda: leader.readiness().condition is Condition.OPEN)
    put(leader)
    leader.quorum_changes.begin(3)
    details = refused(leader)
    assert details["reason"] == "too_few_followers"
    assert "is 3, but the number of available followers is 2 of 3" in details["message"]
    assert details["message"].endswith("Restore the missing followers, or lower the write quorum.")
    assert "available followers is 2 of 3" in leader.readiness().reason
    await leader.stop()


async def test_write_that_a_lower_quorum_cannot_help_is_not_told_to_lower_it(make_network):
    """With f=2, two of three followers have to hear of a lowering: with one it would wait."""
    network = make_network(3)
    leader = await network.start_leader(write_quorum=2)
    put(leader)
    for number in (2, 3):
        network[number].is_reachable = False
        network[number].client.close(1000, "gone")
    await until(lambda: sum(link.counts for link in leader.links) == 1)
    message = refused(leader)["message"]
    assert message.endswith("is 1 of 3. Restore the missing followers.")
    await leader.stop()


async def test_quorum_beyond_the_followers_is_refused_on_every_write(make_network):
    """Such a leader runs, and a change of k opens it."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=3)
    assert "number of followers (2)" in refused(leader)["message"]
    leader.quorum_changes.begin(2)
    await until(lambda: leader.readiness().condition is Condition.OPEN)
    put(leader)
    await leader.stop()


async def test_write_while_the_node_stops_is_not_attempted(make_network):
    """New ones are refused, those that wait go on, and a stop answers them as unknown."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    first, second = put(leader), put(leader)
    waiting = [wait(leader, first), wait(leader, second)]
    await until(lambda: network[1].client.seqs == [1, 2])
    leader.drain()
    assert refused(leader)["reason"] == "draining"
    network[1].client.acknowledge(1)
    await waiting[0]
    await leader.stop()
    assert (await expect_unknown(waiting[1])).details["seq"] == 2
    assert refused(leader)["reason"] == "draining"


async def test_writes_in_flight_are_bounded(make_network):
    """Past MAX_IN_FLIGHT a write is refused with the setting's name, until one has committed."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, max_in_flight=3)
    for _ in range(3):
        put(leader)
    with pytest.raises(TooManyInFlightError) as refusal:
        put(leader)
    assert refusal.value.details == {"limit": "MAX_IN_FLIGHT"}
    assert leader.log.last_seq == 3
    await until(lambda: network[1].client.seqs == [1, 2, 3])
    network[1].client.acknowledge(2)
    put(leader)
    await leader.stop()


async def test_log_behind_a_write_that_waits_is_bounded(make_network):
    """However many commit behind one that waits, the log keeps LOG_ENTRIES and then refuses."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, log_entries=4)
    for _ in range(2):
        put(leader)
    await until(lambda: network[1].client.seqs == [1, 2])
    network[1].client.acknowledge(1, 2)
    for seq in range(3, 7):
        put(leader)
        await network[1].client.has_sent(seq)
        if seq > 3:
            network[1].client.acknowledge(seq)
        assert len(leader.log) <= 4
    with pytest.raises(TooManyInFlightError) as refusal:
        put(leader)
    assert refusal.value.details == {"limit": "LOG_ENTRIES"}
    network[1].client.acknowledge(3)
    put(leader)
    assert len(leader.log) == 4
    await leader.stop()


async def test_refusal_of_a_full_log_names_the_setting_that_is_full(make_network):
    """A few large values fill it by their bytes: more entries would not help."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, log_bytes=1 << 20)
    for _ in range(2):
        leader.writes.append(Operation.PUT, "key", "v" * 300_000, None)
    with pytest.raises(TooManyInFlightError, match="or increase LOG_BYTES") as refusal:
        put(leader)
    assert refusal.value.details == {"limit": "LOG_BYTES"}
    await leader.stop()
