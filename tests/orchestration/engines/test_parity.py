"""Comparing replicas: the pure comparison, and the wait for a common position."""

from zlib import crc32

import httpx
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.engines.interface.replica_check import (
    MAX_NAMED_KEYS,
    SETTLE_TIMEOUT_S,
    Parity,
    compare,
)
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.digests import check_parity
from orchestration.system.polling import POLL_S

CONTENTS = st.dictionaries(st.text(max_size=3), st.text(max_size=2), max_size=8)
LEADER, KNOWN, REACHED = "http://leader", "http://inside", "http://outside"


@given(leader=CONTENTS, follower=CONTENTS)
def test_compare_names_exactly_the_keys_that_differ(leader, follower):
    """Compared with a naive model that checks every key of both replicas."""
    missing_or_other = {k for k in leader if k not in follower or follower[k] != leader[k]}
    extra = {k for k in follower if k not in leader}
    replica = compare("u", leader, follower)
    assert replica.status == ("match" if leader == follower else "mismatch")
    assert set(replica.mismatch_keys or ()) == missing_or_other
    assert set(replica.extra_keys or ()) == extra


def test_compare_of_very_different_replicas_names_a_bounded_number_of_keys():
    """A report stays readable, and still tells how many there are."""
    replica = compare("u", {f"k{i}": "v" for i in range(1_000)}, {})
    assert len(replica.mismatch_keys) == MAX_NAMED_KEYS
    assert "1,000 missing or different keys" in replica.detail


Version = tuple[str, int, int]


def bucket_of(key):
    """One of a few buckets, so that keys meet in one."""
    return crc32(key.encode()) % 4


def digest_of(versions, bucket):
    """The response to ``/digest`` of a node that holds these versions."""
    parts = [sorted((k, v) for k, v in versions.items() if bucket_of(k) == n) for n in range(4)]
    body: dict[str, object] = {
        "node_id": "n",
        "max_seq": max((seq for _, _, seq in versions.values()), default=0),
        "buckets": [f"{crc32(repr(part).encode()):016x}" for part in parts],
    }
    if bucket is not None:
        body["versions"] = {key: [epoch, seq] for key, (_, epoch, seq) in parts[int(bucket)]}
    return body


class FakeStore:
    """A leader and one follower that have digests too; it notes what it is asked.

    Args:
        leader: value, epoch and sequence number per key.
        follower: the same.
        is_reachable: whether the follower can be asked directly; its leader always reaches it.
    """

    def __init__(self, leader, follower, *, is_reachable=True):
        self.nodes = {LEADER: leader, REACHED: follower}
        self.is_reachable = is_reachable
        self.asked: list[str] = []

    def answer(self, request):
        """Respond as the node at the request's URL."""
        node, path = f"http://{request.url.host}", request.url.path
        self.asked.append(f"{node}{path}")
        if node == REACHED and not self.is_reachable:
            raise httpx.ConnectError("nobody listens", request=request)
        bucket = request.url.params.get("bucket")
        contents = {key: value for key, (value, _, _) in self.nodes[REACHED].items()}
        match path:
            case "/admin/links":
                body = at(9)
            case "/admin/digests":
                body = {KNOWN: digest_of(self.nodes[REACHED], bucket)}
            case "/admin/replica-status":
                body = {"followers": {KNOWN: contents}}
            case "/digest":
                body = digest_of(self.nodes[node], bucket)
            case _:
                body = {key: value for key, (value, _, _) in self.nodes[node].items()}
        return httpx.Response(200, json=body)

    def check(self):
        with NodeClient(transport=httpx.MockTransport(self.answer)) as control:
            [replica] = check_parity(control, LEADER, {KNOWN: REACHED}).replicas
        return replica

    @property
    def has_moved_values(self):
        return any(path.endswith(("/dump", "/replica-status")) for path in self.asked)


class FakeCluster:
    """A leader and one follower that have no digests, behind a transport.

    It answers ``positions`` one by one.
    """

    def __init__(self, positions, leader, follower, relayed=None):
        self.positions = positions
        self.leader = leader
        self.follower = follower
        self.relayed = relayed
        self.slept_s = 0.0

    def control(self):
        return NodeClient(transport=httpx.MockTransport(self.answer))

    def answer(self, request):
        """Respond as the node at the request's URL."""
        url = str(request.url)
        if url == f"{LEADER}/admin/links":
            remaining = self.positions
            body = remaining.pop(0) if len(remaining) > 1 else remaining[0]
            return httpx.Response(200, json=body)
        if url == f"{LEADER}/dump":
            return httpx.Response(200, json=self.leader)
        if url == f"{REACHED}/dump" and self.follower is not None:
            return httpx.Response(200, json=self.follower)
        if url == f"{LEADER}/admin/replica-status":
            relayed = {"error": {"code": "unreachable"}} if self.relayed is None else self.relayed
            return httpx.Response(200, json={"followers": {KNOWN: relayed}})
        raise httpx.ConnectError("nobody listens", request=request)

    def sleep(self, seconds):
        self.slept_s += seconds

    def clock(self):
        return self.slept_s


def at(contiguous, *, last=9, stable=9, connected=True):
    """The leader's account of its one follower."""
    link = {
        "node_id": "f",
        "epoch": 1,
        "contiguous": contiguous,
        "max_seq": contiguous,
        "holes": 0,
        "connected": connected,
        "learner": False,
        "detail": "",
    }
    return {"epoch": 1, "last_seq": last, "stable_seq": stable, "links": {KNOWN: link}}


def check(cluster):
    """The JSON form of a check of ``cluster``."""
    with cluster.control() as control:
        comparison = check_parity(
            control, LEADER, {KNOWN: REACHED}, clock=cluster.clock, sleep=cluster.sleep
        )
    return dict(msgspec.json.decode(msgspec.json.encode(comparison)))


def test_replicas_that_hold_the_same_match():
    """Equal contents at a common position match, under the URL that was asked."""
    comparison = check(FakeCluster([at(9)], {"a": "1"}, {"a": "1"}))
    replicas = [{"url": REACHED, "status": "match"}]
    assert comparison == {
        "status": "match",
        "replicas": replicas,
        "key_count": 1,
        "connected": None,
    }


def test_a_follower_that_lags_is_waited_for():
    """Nothing is compared before the follower has what the leader has."""
    cluster = FakeCluster([at(3), at(7), at(9)], {"a": "1"}, {"a": "1"})
    assert check(cluster)["status"] == "match"
    assert cluster.slept_s > 0


def test_followers_that_catch_up_are_waited_for_however_long_it_takes():
    """An overload may leave a minute's backlog, which does not make the trial invalid."""
    polls = round((SETTLE_TIMEOUT_S - 1) / POLL_S)
    slow = [at(seq, stable=seq) for seq in range(3, 9) for _ in range(polls)]
    cluster = FakeCluster([*slow, at(9)], {"a": "1"}, {"a": "1"})
    assert check(cluster)["status"] == "match"
    assert cluster.slept_s > 5 * SETTLE_TIMEOUT_S


def test_replicas_under_writes_that_do_not_end_are_not_waited_for_without_end():
    """The follower advances as its leader does, so that it is always as far behind."""
    cluster = FakeCluster(
        [at(seq - 1 - seq % 3, last=seq, stable=seq) for seq in range(9, 3_000)], {}, {}
    )
    assert check(cluster)["status"] == "error"
    assert cluster.slept_s < 2 * SETTLE_TIMEOUT_S


def test_an_awaited_follower_is_reported_once_and_not_at_once():
    """Most checks wait for no more than a moment, which is not worth a line."""
    said: list[tuple[float, str]] = []
    cluster = FakeCluster([at(3)] * 100 + [at(9)], {"a": "1"}, {"a": "1"})
    with cluster.control() as control:
        check_parity(
            control,
            LEADER,
            {KNOWN: REACHED},
            say=lambda text: said.append((cluster.slept_s, text)),
            clock=cluster.clock,
            sleep=cluster.sleep,
        )
    [(said_s, text)] = said
    assert 1 <= said_s < 1.1
    assert text.startswith(f"Waiting for these followers to catch up: {KNOWN} ")


def test_a_difference_is_a_mismatch_that_names_its_keys():
    """A lost, a wrong and an extra key are told apart."""
    cluster = FakeCluster([at(9)], {"a": "1", "b": "2"}, {"a": "0", "c": "3"})
    [replica] = check(cluster)["replicas"]
    assert replica["status"] == "mismatch"
    assert replica["mismatch_keys"] == ["a", "b"]
    assert replica["extra_keys"] == ["c"]


@pytest.mark.parametrize(
    ("relayed", "status"),
    [({"error": "1"}, "match"), ({"error": "2"}, "mismatch"), (None, "error")],
)
def test_a_follower_out_of_reach_is_asked_through_its_leader(relayed, status):
    """Containers have names that only the leader can look up; also a key may be named "error"."""
    comparison = check(FakeCluster([at(9)], {"error": "1"}, None, relayed))
    assert comparison["replicas"][0]["status"] == status


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: FakeCluster([at(5)], {}, {}), "position 5 of 9"),
        (lambda: FakeCluster([at(9, connected=False)], {}, {}), "not connected"),
        (lambda: FakeCluster([at(9)], {}, None), "did not respond"),
        (lambda: FakeCluster([at(9, stable=7)], {}, {}), "2 uncommitted entries"),
    ],
)
def test_what_cannot_be_compared_is_an_error_with_its_reason(make, words):
    """Permanently lagging, partitioned, down, or not final: each is reported in bounded time."""
    cluster = make()
    [replica] = check(cluster)["replicas"]
    assert replica["status"] == "error"
    assert words in replica["detail"]
    assert cluster.slept_s < 60


@pytest.mark.parametrize(
    ("position", "data", "state", "keys"),
    [
        (at(5), {"b": "2"}, "behind", ("a", "b")),
        (at(5, connected=False), {}, "behind", ("a",)),
        (at(5), {"a": "1"}, "behind", ()),
        (at(5, stable=5, connected=False), {}, "behind", ("a",)),
        (at(5, stable=5, connected=False), None, "unreachable", ()),
        (at(9, connected=False), {"a": "1"}, "unreachable", ()),
        (at(5, connected=False), None, "unreachable", ()),
        (at(9), {}, "mismatch", ("a",)),
    ],
)
def test_every_follower_that_can_be_read_is_compared(position, data, state, keys):
    [replica] = msgspec.convert(check(FakeCluster([position], {"a": "1"}, data)), Parity).replicas
    assert (replica.state, replica.named_keys) == (state, keys)
    assert replica.status == ("mismatch" if state == "mismatch" else "error")
    assert replica.differing_keys == (None if data is None else len(keys))


def test_data_that_is_too_large_to_fetch_does_not_hide_a_mismatch():
    class Large(FakeStore):
        def answer(self, request):
            if request.url.path == "/admin/replica-status":
                return httpx.Response(200, json={"followers": {KNOWN: {"error": {}}}})
            return super().answer(request)

    store = Large({"a": ("1", 1, 9)}, {"a": ("2", 1, 9)}, is_reachable=False)
    assert store.check().status == "mismatch"


def test_a_leader_that_is_down_is_an_error_of_every_replica():
    """A dead leader yields a result, not an exception."""

    def refuse(request):
        raise httpx.ConnectError("refused", request=request)

    with NodeClient(transport=httpx.MockTransport(refuse)) as control:
        comparison = check_parity(control, LEADER, {KNOWN: REACHED, "http://x": "http://y"})
    assert [replica.status for replica in comparison.replicas] == ["error", "error"]


VERSIONS = st.dictionaries(
    st.text(max_size=2),
    st.tuples(st.text(max_size=1), st.integers(1, 2), st.integers(1, 3)),
    max_size=6,
)


# A client for each example: on a busy machine one takes its time.
@settings(deadline=None, max_examples=50)
@given(leader=VERSIONS, follower=VERSIONS, is_reachable=st.booleans())
def test_replicas_with_digests_are_compared_by_keys_values_and_versions(
    leader, follower, *, is_reachable
):
    """Against an obvious model; directly or through the leader, the result is the same."""
    # What else it holds says that a follower is at the leader's position.
    leader, follower = leader | {"last": ("", 2, 9)}, follower | {"last": ("", 2, 9)}
    store = FakeStore(leader, follower, is_reachable=is_reachable)
    replica = store.check()
    assert replica.status == ("match" if leader == follower else "mismatch")
    assert set(replica.extra_keys or ()) == follower.keys() - leader.keys()
    differing = {k for k in leader if k not in follower or follower[k][0] != leader[k][0]}
    if not differing and not replica.extra_keys:
        differing = {k for k in leader if follower[k] != leader[k]}
    assert set(replica.mismatch_keys or ()) == differing
    if leader == follower:
        assert not store.has_moved_values


@pytest.mark.parametrize("is_reachable", [True, False])
def test_lost_write_that_changed_no_value_is_found(*, is_reachable):
    """A lost write is named by the versions of its bucket; a node out of reach is tried once."""
    leader = {"a": ("1", 1, 9), "b": ("2", 1, 8), "c": ("3", 1, 2)}
    store = FakeStore(leader, leader | {"b": ("2", 1, 7)}, is_reachable=is_reachable)
    replica = store.check()
    assert (replica.status, replica.mismatch_keys, replica.extra_keys) == ("mismatch", ("b",), ())
    assert is_reachable or store.asked.count(f"{REACHED}/digest") == 1


@pytest.mark.parametrize(
    "body",
    [{}, {"max_seq": "x"}, {"max_seq": 1, "buckets": 5}, {"buckets": ["0"], "max_seq": None}],
)
def test_store_whose_digest_is_something_else_is_compared_by_its_contents(body):
    """Another store may use the path for something else."""
    cluster = FakeCluster([at(9)], {"a": "1"}, {"a": "2"})

    def answer(request):
        if request.url.path == "/digest":
            return httpx.Response(200, json=body)
        return cluster.answer(request)

    with NodeClient(transport=httpx.MockTransport(answer)) as control:
        [replica] = check_parity(control, LEADER, {KNOWN: REACHED}).replicas
    assert (replica.status, replica.mismatch_keys) == ("mismatch", ("a",))


def test_another_value_at_the_same_version_is_found():
    """The versions are equal, the digests are not: then the values are looked at."""
    leader = {"a": ("1", 1, 9), "b": ("2", 1, 8)}
    store = FakeStore(leader, leader | {"b": ("wrong", 1, 8)})
    assert store.check().mismatch_keys == ("b",)
    assert store.has_moved_values


def test_digests_of_two_positions_are_not_compared():
    """Concurrent writes prove neither that the replicas differ nor that they are equal."""
    replica = FakeStore({"a": ("1", 1, 9)}, {"a": ("2", 1, 10)}).check()
    assert replica.status == "error"
    assert "10" in replica.detail
    assert "Stop all writes" in replica.detail
