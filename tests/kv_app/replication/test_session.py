"""One channel on the follower's side: its hello, its messages, its answers and its end."""

import asyncio
import time

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.core.bootstrap import Condition
from kv_app.core.messages import (
    CLOSE_PROTOCOL,
    CLOSE_REPLACED,
    CLOSE_SILENT,
    Ack,
    Base,
    Delayed,
    Heartbeat,
    LeaderMessage,
    Lost,
    Refusal,
    SeqRange,
    SnapshotBegin,
    SnapshotEnd,
    Welcome,
)
from kv_app.replication import session
from tests.kv_app.support.disks import Syncs, opened
from tests.kv_app.support.fake_leader import (
    Channel,
    base,
    entries,
    following,
    hello,
    make_follower,
    put,
    run,
)
from tests.kv_app.support.fakes import encode, until

# --- the beginning and the end ----------------------------------------------------------------


async def test_channel_replaced_before_its_welcome_was_sent_ends_like_any_other():
    """A leader that does not read is replaced too; nothing is raised into the server."""
    follower = make_follower()
    first = Channel(follower)
    first.follower.is_congested = True
    first.say(hello())
    await until(lambda: follower.has_leader)
    await following(follower)
    assert await first.ended() == CLOSE_REPLACED


@pytest.mark.parametrize(
    "message",
    [
        Heartbeat(0, 0),
        entries(put(1)),
        SnapshotBegin(0, 0),
        SnapshotEnd(b""),
        Base(base(), "life"),
        Lost(),
    ],
)
async def test_channel_without_a_hello_is_closed(message):
    """Nothing is taken from who has not said who he is."""
    follower = make_follower()
    channel = Channel(follower)
    assert "must be a hello" in await channel.refused(message)
    assert channel.close_code == CLOSE_PROTOCOL
    assert follower.is_empty


async def test_channel_that_says_nothing_is_closed(monkeypatch):
    """An open connection alone holds no place for ever."""
    monkeypatch.setattr(session, "HELLO_TIMEOUT_S", 0.01)
    channel = Channel(make_follower())
    assert (await channel.heard()).reason == "the hello message did not arrive in time"
    assert await channel.ended() == CLOSE_PROTOCOL


async def test_channel_closed_before_the_hello_is_no_fault_of_the_server():
    """A peer that connects and leaves ends its channel and nothing else."""
    follower = make_follower()
    channel = Channel(follower)
    channel.hang_up()
    await channel.ended()
    assert follower.is_empty


@pytest.mark.parametrize("epoch", [0, -1, 2**62 + 1])
async def test_hello_of_an_epoch_that_cannot_be_is_refused(epoch):
    """It would be promised for good."""
    follower = make_follower()
    channel = Channel(follower)
    reason = await channel.refused(hello(epoch=epoch))
    assert "epochs start at 1" in reason or "cannot be decoded" in reason
    assert follower.replica.promised == 0


async def test_second_hello_on_a_channel_is_refused():
    """A channel has one leader and one epoch."""
    channel = await following(make_follower())
    assert "second hello" in await channel.refused(hello())
    assert channel.close_code == CLOSE_PROTOCOL


async def test_heartbeat_is_answered_by_an_empty_acknowledgment():
    """Both ends know that the other one lives."""
    channel = await following(make_follower())
    assert await channel.ask(Heartbeat(10, 5)) == Ack([])


async def test_leader_that_is_silent_too_long_is_dropped():
    """The place becomes free for the leader's next channel."""
    follower = make_follower(heartbeat_timeout_s=0.02)
    channel = await following(follower)
    assert "sent nothing for 0.02 s" in (await channel.heard()).reason
    assert await channel.ended() == CLOSE_SILENT
    assert follower.readiness().condition is Condition.NO_LEADER


async def test_follower_that_stood_still_reads_before_it_takes_its_leader_for_silent():
    """What the leader sent meanwhile waits to be read."""
    follower = make_follower(heartbeat_timeout_s=0.4)
    channel = await following(follower)
    time.sleep(1.0)  # noqa: ASYNC251  the whole node stands still, its loop too
    await asyncio.sleep(0.01)  # its timers have run
    assert await channel.ask(Heartbeat(0, 0)) == Ack([])
    assert channel.close_code is None
    await channel.leave()


async def test_follower_that_waits_for_its_disk_does_not_take_its_leader_for_silent(
    folder, monkeypatch
):
    """It is itself that reads nothing."""
    monkeypatch.setattr("kv_app.roles.follower.MAX_UNSYNCED_BYTES", 0)
    with opened(folder, node_id="f1") as storage:
        syncs = Syncs(storage, monkeypatch)
        follower = make_follower(storage, heartbeat_timeout_s=0.25)
        channel = await following(follower)
        syncs.hold()
        channel.say(entries(put(1)))
        channel.say(Heartbeat(1, 0))
        await until(lambda: follower.is_behind)
        await asyncio.sleep(0.75)  # several time-outs
        assert channel.close_code is None
        assert await channel.heard() == Ack([])  # once, for the entry that it has applied
        syncs.release()
        assert await channel.heard() == Ack([SeqRange(1, 1)])
        assert await channel.heard() == Ack([])
        await channel.leave()
        await follower.stop()


async def test_follower_takes_no_more_while_its_leader_does_not_read():
    """Its answers would fill the memory."""
    channel = await following(make_follower())
    channel.follower.is_congested = True
    for _ in range(10):
        channel.say(Heartbeat(0, 0))
    assert await channel.heard() == Ack([])
    await asyncio.sleep(0.01)
    assert channel.heard_count == 2  # the welcome too
    channel.follower.relieve()
    for _ in range(9):
        assert await channel.heard() == Ack([])
    await channel.leave()


async def test_leader_that_reads_nothing_for_too_long_is_dropped():
    """The follower reads nothing of it either then, and must not wait for ever."""
    follower = make_follower(heartbeat_timeout_s=0.02)
    channel = await following(follower)
    channel.follower.is_congested = True
    channel.say(Heartbeat(0, 0))
    assert await channel.ended() == CLOSE_SILENT
    assert follower.readiness().condition is Condition.NO_LEADER


def test_log_tells_whom_a_node_follows_and_for_how_long(caplog):
    """An operator reads there which leader a follower had, and when."""

    async def check():
        channel = await following(make_follower())
        await channel.leave()

    with caplog.at_level("INFO"):
        run(check)
    begun, ended = caplog.messages
    assert begun == "This node is following leader at http://leader:8000."
    assert ended == "The replication channel from leader is closed."


async def test_what_comes_right_behind_a_hello_waits_for_the_welcome():
    """Until then the node may still be writing down what an older channel brought."""
    channel = Channel(make_follower())
    channel.say(hello())
    channel.say(Heartbeat(0, 0))
    assert isinstance(await channel.heard(), Welcome)
    assert await channel.heard() == Ack([])
    await channel.leave()


async def test_bug_of_this_node_ends_the_channel_with_a_reason(monkeypatch):
    """Without an end the heartbeats would go on, and the leader wait for what never comes."""
    follower = make_follower()
    channel = await following(follower)
    monkeypatch.setattr(follower, "take", lambda *_: 1 // 0)
    assert "internal error" in await channel.refused(entries(put(1)))
    assert follower.readiness().condition is Condition.NO_LEADER


async def test_server_that_stops_cancels_a_channel():
    """A cancellation that the follower did not ask for is passed on."""
    follower = make_follower()
    channel = await following(follower)
    channel.served.cancel()
    with pytest.raises(asyncio.CancelledError):
        await channel.served
    assert follower.readiness().condition is Condition.NO_LEADER


# --- bytes that are no message ----------------------------------------------------------------


def is_message(payload):
    """Tells whether a leader could have sent this."""
    try:
        msgspec.msgpack.decode(payload, type=LeaderMessage)
    except ValueError, RecursionError:
        return False
    return True


async def check_refused(payload, *, is_following):
    """Sends bytes that are no message, and holds the follower to its promise."""
    follower = make_follower()
    if is_following:
        channel = await following(follower)
        await channel.ask(entries(put(1)))
    else:
        channel = Channel(follower)
    before = (
        follower.replica.state.values(),
        follower.replica.held.contiguous,
        follower.replica.held.max_seq,
    )
    channel.say_bytes(payload)
    assert isinstance(await channel.heard(), Refusal)
    assert await channel.ended() == CLOSE_PROTOCOL
    assert (
        follower.replica.state.values(),
        follower.replica.held.contiguous,
        follower.replica.held.max_seq,
    ) == before


plain_values = st.recursive(
    st.none() | st.integers(min_value=-(2**63), max_value=2**64 - 1) | st.text() | st.binary(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=12,
)
tagged = st.builds(
    lambda tag, rest: encode([tag, *rest]),
    st.integers(min_value=0, max_value=10),
    st.lists(plain_values, max_size=7),
)
cut_messages = st.builds(
    lambda payload, at, other: payload[: at % len(payload)] + other,
    st.sampled_from([encode(hello()), encode(entries(put(2))), encode(SnapshotEnd(b"digest"))]),
    st.integers(min_value=0, max_value=200),
    st.binary(max_size=3),
)


@given(
    payload=st.one_of(st.binary(max_size=60), tagged, cut_messages).filter(
        lambda payload: not is_message(payload)
    ),
    is_following=st.booleans(),
)
def test_bytes_that_are_no_message_end_the_channel_and_change_nothing(payload, *, is_following):
    """Garbage of any kind is answered by a refusal; nothing is raised, nothing is applied."""
    asyncio.run(check_refused(payload, is_following=is_following))


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\x91" * 100_000,
        b"\x93\x03\x01\x02" + b"\x91" * 100_000,
        b"\x94\x03\x01\x02" + b"\x91" * 100_000,
        b"\x92\x04\x81\xa2\xff\xfe\x93\xc0\x01\x01",
        b"\xdd\xff\xff\xff\xff",
        b"\x93\x02\xdd\xff\xff\xff\xff",
        b"\x95\x05\x00\xc3\xdf\xff\xff\xff\xff",
    ],
    ids=["empty", "deep", "long", "deep field", "no UTF-8", "huge", "huge batch", "huge chunk"],
)
def test_bytes_made_to_break_the_decoder_end_the_channel(payload):
    """Nesting without end, text that is no UTF-8, and lengths that are lies are refused too."""
    asyncio.run(check_refused(payload, is_following=True))


# --- entries on their way ---------------------------------------------------------------------

SOON_NS = 20_000_000
HOUR_NS = 3_600_000_000_000


def delayed(*sent, is_fifo=False):
    """Returns entries with how long each is still on its way, as a leader sends them."""
    return Delayed([entry for entry, _ in sent], 0, [wait_ns for _, wait_ns in sent], is_fifo)


async def test_what_a_leader_sent_before_it_died_arrives():
    """The network does not ask whether the sender lives; the follower has no leader meanwhile."""
    follower = make_follower()
    channel = await following(follower)
    channel.say(delayed((put(1), SOON_NS)))
    await until(lambda: follower._session._wire)
    channel.hang_up()
    await until(lambda: not follower.has_leader)
    assert not follower.replica.held.holds(1)
    await channel.ended()
    assert follower.replica.held.holds(1)


@pytest.mark.parametrize("why", ["cut", "isolated", "promised", "another channel"])
async def test_what_is_on_its_way_is_lost_with_its_link(why):
    """Nor does anything of an older epoch arrive after a newer one was promised."""
    follower = make_follower()
    channel = await following(follower)
    channel.say(delayed((put(1), HOUR_NS)))
    await until(lambda: follower._session._wire)
    channel.hang_up()
    await until(lambda: not follower.has_leader)
    match why:
        case "cut":
            follower._session.on_message(encode(Lost()))
        case "isolated":
            follower._session.on_cut()
        case "promised":
            follower.release(2, "c1")
        case _:
            await following(follower)
    await channel.ended()
    assert not follower.replica.held.max_seq


@pytest.mark.parametrize(("is_fifo", "order"), [(False, [2, 1]), (True, [1, 2])])
async def test_entry_without_a_delay_overtakes_others_unless_the_link_is_fifo(is_fifo, order):
    """Also if it comes as a plain batch, once the delays were set to 0."""
    follower = make_follower()
    channel = await following(follower)
    channel.say(delayed((put(1), SOON_NS), is_fifo=is_fifo))
    channel.say(entries(put(2)))
    acknowledged: dict[int, None] = {}  # in their order
    while len(acknowledged) < 2:
        for span in (await channel.heard()).ranges:
            acknowledged |= dict.fromkeys(range(span.first, span.last + 1))
    assert list(acknowledged) == order


async def test_entries_without_a_delay_for_each_are_refused():
    """Nothing is guessed of a message that cannot be meant."""
    channel = await following(make_follower())
    message = Delayed([put(1), put(2)], 0, [1], is_fifo=False)
    assert "number of delays differs" in await channel.refused(message)
