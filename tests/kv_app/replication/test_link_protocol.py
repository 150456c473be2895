"""Followers that break the protocol, or do not follow: nothing that they say counts."""

from copy import replace

import pytest

from kv_app.core.log import HeldPositions
from kv_app.core.messages import (
    CLOSE_PROTOCOL,
    CLOSE_REFUSED,
    Ack,
    BaseHeld,
    CaughtUp,
    Confirmed,
    Refusal,
    SeqRange,
)
from kv_app.replication import progress
from tests.kv_app.support.fakes import run, until, welcome
from tests.kv_app.support.writes import put_all


async def check_broken(make_network, say, code, part, *, silent=False):
    """Holds a link to closing on what a follower says, counting nothing, and trying again."""
    network = make_network(1)
    network[1].is_silent = silent
    leader = network.make_leader(write_quorum=0 if silent else 1)
    leader.start()
    await until(lambda: network[1].clients and network[1].client.frames)
    if not silent:
        await until(lambda: leader.links[0].counts)
        put_all(leader, 1, 3)
        await network[1].client.has_sent(3)
    client = network[1].client
    if isinstance(say, bytes):
        client.say_bytes(say)
    else:
        client.say(say)
    assert client.close_code == code
    await until(lambda: part in leader.links[0].detail)
    assert leader.links[0].detail.isprintable()
    assert len(leader.links[0].detail) < 700
    assert leader.links[0].progress.held.max_seq == 0
    assert leader.stable_seq == 0
    network[1].is_silent = False
    await until(lambda: leader.links[0].is_connected and network[1].client is not client)
    await leader.stop()


def replaced(**fields):
    """Returns the welcome of an empty follower with some fields changed."""
    return replace(welcome(), **fields)


@pytest.mark.parametrize(
    ("say", "part"),
    [
        (Ack([SeqRange(1, 4)]), "range 1 to 4 is out of order"),
        (Ack([SeqRange(4, 4)]), "range 4 to 4 is out of order"),
        (Ack([SeqRange(0, 1)]), "Expected `int` >= 1"),
        (Ack([SeqRange(2, 1)]), "range 2 to 1 is out of order"),
        (Ack([SeqRange(1, 2**62)]), "range 1 to"),
        (CaughtUp(4), "range 1 to 4 is out of order"),
        (Ack([SeqRange(1, 2), SeqRange(2, 3)]), "range 2 to 3 is out of order"),
        (Ack([SeqRange(3, 3), SeqRange(1, 1)]), "range 1 to 1 is out of order"),
        (Ack([SeqRange(1, 3)] * 20_000), "range 1 to 3 is out of order"),
        (Confirmed(1 << 61), f"confirmed leadership check {1 << 61}, but"),
        (welcome(), "a second welcome"),
        (BaseHeld(2), "base of epoch 2, which was not sent"),
        (b"", "violated the protocol"),
        (b"\xc1", "violated the protocol"),
        (b"\x92\x04\xa1\xff", "violated the protocol"),
        (b"\x93\x02\x90" + b"\x91" * 100_000, "violated the protocol"),
    ],
)
def test_follower_that_breaks_the_protocol_is_dropped_and_counts_for_nothing(
    say, part, make_network
):
    """An acknowledgment of what was never written, and garbage, end the channel, not the link."""
    run(lambda: check_broken(make_network, say, CLOSE_PROTOCOL, part))


@pytest.mark.parametrize(
    ("say", "code", "part"),
    [
        (Ack([]), CLOSE_PROTOCOL, "before the welcome"),
        (BaseHeld(1), CLOSE_PROTOCOL, "base of epoch 1, which was not sent"),
        (Refusal("not you", 0, ""), CLOSE_REFUSED, "the follower refused the channel: not you"),
        (
            Refusal("of another", 1, "another"),
            CLOSE_REFUSED,
            "the follower refused the channel: of another",
        ),
        (Refusal("of none", 1, ""), CLOSE_REFUSED, "the follower refused the channel: of none"),
        (welcome("", 0, SeqRange(2, 2)), CLOSE_REFUSED, "earlier leader"),
        (welcome("", 0, SeqRange(1, 2)), CLOSE_PROTOCOL, "range 1 to 2 is out of order"),
        (welcome("", 1, SeqRange(2, 2)), CLOSE_PROTOCOL, "range 2 to 2 is out of order"),
        (welcome("", 0, SeqRange(5, 4)), CLOSE_PROTOCOL, "range 5 to 4 is out of order"),
        (welcome("", 0, SeqRange(5, 6), SeqRange(6, 7)), CLOSE_PROTOCOL, "range 6 to 7"),
        (welcome("", 0, SeqRange(8, 9), SeqRange(2, 3)), CLOSE_PROTOCOL, "range 2 to 3"),
        (replaced(settled=1), CLOSE_PROTOCOL, "position 1 is beyond the contiguous position 0"),
        (replaced(settled=1 << 63), CLOSE_PROTOCOL, "Expected `int` <="),
        (replaced(contiguous=-1), CLOSE_PROTOCOL, "Expected `int` >= 0"),
        (replaced(epoch=2), CLOSE_PROTOCOL, "has the log of a later epoch"),
        (replaced(base_epoch=2), CLOSE_PROTOCOL, "has the log of a later epoch"),
        (replaced(node_id=""), CLOSE_PROTOCOL, "Expected `str` of length >= 1"),
        (replaced(node_id="n" * 129), CLOSE_PROTOCOL, "Expected `str` of length <= 128"),
        (replaced(node_id="f1\n2026 CRITICAL"), CLOSE_PROTOCOL, "matching regex"),
        (replaced(start_id="\x1b[2J"), CLOSE_PROTOCOL, "matching regex"),
        (replaced(incarnation="\u202e"), CLOSE_PROTOCOL, "matching regex"),
        (Refusal("\x1b[2J\n" + "no" * 10_000, 0, ""), CLOSE_REFUSED, "channel: \\x1b[2J\\nnono"),
        (welcome("other", 5), CLOSE_REFUSED, "earlier leader"),
    ],
)
def test_follower_that_does_not_follow_is_dropped_with_its_reason(say, code, part, make_network):
    """Before it was welcome nothing counts, and the detail tells why."""
    run(lambda: check_broken(make_network, say, code, part, silent=True))


@pytest.mark.parametrize(("is_its_own", "ends"), [(True, True), (False, False)])
async def test_only_a_node_of_its_cluster_tells_a_leader_that_its_epoch_is_over(
    is_its_own,
    ends,
    make_network,
):
    """The epochs of another cluster, at whose port a follower once was, say nothing about its own.

    Else writes would fail without any fault in this cluster.
    """
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    superseded: list[int] = []
    leader._on_superseded = superseded.append
    cluster_id = network[1].leads_on if is_its_own else "another"
    network[1].client.say(Refusal("in a newer epoch", 1 << 61, cluster_id))
    assert superseded == ([1 << 61] if ends else [])
    assert not leader.links[0].detail.startswith("not connected")
    await leader.stop()


class BoundedPositions(HeldPositions):
    """Refuses to count a range out that would fill the memory."""

    def add_range(self, first, last):
        """Adds a range of a size that a test may have."""
        if last - first > 1000:
            raise MemoryError(f"{first} to {last}")
        super().add_range(first, last)


@pytest.mark.parametrize(
    ("contiguous", "above"),
    [
        (4, []),
        (0, [SeqRange(4, 4)]),
        (0, [SeqRange(2, 2**62)]),
        (-1, []),
        (0, [SeqRange(-5, -5)]),
        (0, [SeqRange(3, 2)]),
    ],
)
async def test_welcome_with_positions_that_cannot_be_is_refused(
    contiguous, above, make_network, monkeypatch
):
    """A follower holds what the log has, in ranges that go up: others are not even counted out."""
    monkeypatch.setattr(progress, "HeldPositions", BoundedPositions)
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0)
    put_all(leader, 1, 3)
    first = network[1].client
    network[1].keep(contiguous, above)
    first.close(1000, "again")
    await until(lambda: network[1].client is not first and network[1].client.close_code)
    assert network[1].client.close_code == CLOSE_PROTOCOL
    assert not leader.links[0].is_connected
    await leader.stop()
