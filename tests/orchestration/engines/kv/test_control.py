"""Control calls: what is known after one that failed."""

import json
import socket
import threading
import traceback

import httpx
import pytest

from orchestration.engines.kv.client import LOOK_TIMEOUT_S, Health, NodeClient
from orchestration.errors import ClusterError, NotNowError, OutcomeUnknownError, RefusedError


def refusal(status, *, is_definite):
    """A node's response to a request that it refuses."""
    error = {"code": "some", "message": "Not this.", "definite": is_definite}
    return httpx.Response(status, json={"error": error})


def of_a_put(answer):
    """Return the error of a write that gets this response."""
    control = NodeClient(transport=httpx.MockTransport(lambda _: answer()))
    with pytest.raises(ClusterError) as told:
        control.put("http://n", "a", "1", timeout_s=1)
    return told.value


@pytest.mark.parametrize(
    ("status", "is_definite", "kind"),
    [
        (403, True, RefusedError),
        (413, True, RefusedError),
        (429, True, NotNowError),
        (503, True, NotNowError),
        (500, False, OutcomeUnknownError),
        (504, False, OutcomeUnknownError),
    ],
)
def test_error_of_a_write_says_whether_it_may_happen_yet(status, kind, *, is_definite):
    """And whether the same call may succeed in a moment."""
    error = of_a_put(lambda: refusal(status, is_definite=is_definite))
    assert type(error) is kind
    assert "http://n/kv/a returned HTTP" in str(error)


@pytest.mark.parametrize(("status", "kind"), [(404, RefusedError), (504, OutcomeUnknownError)])
def test_error_of_a_proxy_says_no_more_than_it_knows(status, kind):
    """A gateway that gave up does not know what became of the write."""
    assert type(of_a_put(lambda: httpx.Response(status, text="<html>"))) is kind


@pytest.mark.parametrize(
    ("failure", "kind"),
    [
        (httpx.ConnectError("refused"), ClusterError),
        (httpx.ConnectTimeout("late"), ClusterError),
        (httpx.ReadTimeout("late"), OutcomeUnknownError),
        (httpx.RemoteProtocolError("gone"), OutcomeUnknownError),
    ],
)
def test_write_that_was_sent_and_not_answered_may_happen_yet(failure, kind):
    """One that did not reach the node does not."""

    def fail():
        raise failure

    assert type(of_a_put(fail)) is kind


def test_question_that_was_not_answered_leaves_nothing_behind():
    """It changes nothing, whether it was sent or not, whatever came back."""

    def fail(_):
        raise httpx.ReadTimeout("late")

    for answer in (fail, lambda _: refusal(500, is_definite=False)):
        control = NodeClient(transport=httpx.MockTransport(answer))
        with pytest.raises(ClusterError) as told:
            control.status("http://n")
        assert not isinstance(told.value, OutcomeUnknownError)


@pytest.mark.parametrize("url", ["http://h:80a", "http://xn--a:80", "http://a..b:80"])
def test_what_cannot_be_asked_is_reported_in_a_message(url):
    """A URL that a node has for another one may be such."""
    with NodeClient() as control, pytest.raises(ClusterError, match="is not a valid URL"):
        control.status(url)


@pytest.mark.parametrize("status", [500, 503])
def test_read_has_no_outcome_that_could_be_unknown(status):
    """A node that responds with an error is reachable."""
    answer = refusal(status, is_definite=False)
    control = NodeClient(transport=httpx.MockTransport(lambda _: answer))
    with pytest.raises(RefusedError):
        control.status("http://n")


def test_many_nodes_are_asked_at_the_same_time():
    """A frozen node delays no other; each node gets a result, with a short timeout."""
    urls = [f"http://n{number}" for number in range(4)]
    together = threading.Barrier(len(urls), timeout=10)

    def answer(request):
        together.wait()
        assert request.extensions["timeout"]["read"] == LOOK_TIMEOUT_S
        if request.url.host == "n3":
            raise httpx.ReadTimeout("late", request=request)
        return httpx.Response(200, json={"node_id": request.url.host})

    healths = NodeClient(transport=httpx.MockTransport(answer)).healths(urls)
    assert list(healths) == urls
    assert isinstance(healths.pop(urls[3]), ClusterError)
    assert [health.node_id for health in healths.values() if isinstance(health, Health)] == [
        "n0",
        "n1",
        "n2",
    ]
    assert NodeClient().healths([]) == {}


def test_names_and_messages_of_a_node_are_one_line_without_orders():
    """Text from a foreign node cannot imitate our output or control the terminal."""
    body = {"node_id": "n\n2026 CRITICAL \x1b[2J", "role": "leader\t"}
    control = NodeClient(transport=httpx.MockTransport(lambda _: httpx.Response(200, json=body)))
    health = control.health("http://n")
    assert (health.node_id, health.role) == ("n\\n2026 CRITICAL \\x1b[2J", "leader\\t")
    error = of_a_put(lambda: httpx.Response(409, json={"error": {"message": "No\r\n\x1b[31m"}}))
    assert str(error).endswith("returned HTTP 409: No\\r\\n\\x1b[31m")


def why_not(call):
    """Return the error for an unusual response; empty if the response can still be parsed."""
    try:
        call("http://n")
    except ClusterError as problem:
        return str(problem)
    return ""


@pytest.mark.parametrize(
    "body",
    [
        "{}",
        '{"write_quorum": NaN, "followers": Infinity, "min_delay_ms": NaN, "max_delay_ms": 1}',
        '{"write_quorum": "many", "followers": [], "links": 5, "epoch": {}, "last_seq": 1e999}',
        '{"links": {"http://f": 5}, "min_delay_ms": 9, "max_delay_ms": 1, "epoch": "x"}',
        '{"followers": {"http://f": 5}, "http://f": 5, "epoch": NaN, "buckets": 5, "max_seq": 1}',
        "[" * 100_000,
        '{"a":' * 100_000,
        '{"a":' * 800 + "1" + "}" * 800,
        "[]",
        "",
        '"text"',
    ],
    ids=range(11),
)
def test_answer_of_anybody_else_is_reported_in_a_message(body):
    """Whatever listens at the URL: a number that is none, an object too deep, a list."""
    control = NodeClient(transport=httpx.MockTransport(lambda _: httpx.Response(200, text=body)))
    calls = [
        control.health,
        control.quorum,
        control.delays,
        control.positions,
        control.ack,
        control.digest,
        control.relayed_digests,
        control.relayed_dumps,
    ]
    told = [why for call in calls if (why := why_not(call))]
    assert len(told) >= 4  # some read no more than what happens to be there
    assert all("http://n" in why for why in told)


@pytest.mark.parametrize("token", ["hush\n", "hush\r", "hush "])
def test_token_that_cannot_be_sent_is_not_shown(token):
    with socket.create_server(("127.0.0.1", 0)) as server, NodeClient(token=token) as control:
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(RefusedError, match="CLUSTER_TOKEN") as told:
            control.set_quorum(url, 1)
    assert "hush" not in "".join(traceback.format_exception(told.value))


@pytest.mark.parametrize("token", ["hush\xe9", "hush\udce9"], ids=["accent", "undecodable"])
def test_token_that_is_not_ascii_is_a_wrong_token(token):
    transport = httpx.MockTransport(lambda _: refusal(401, is_definite=True))
    with pytest.raises(RefusedError, match="Set CLUSTER_TOKEN"):
        NodeClient(token=token, transport=transport).status("http://n")


@pytest.mark.parametrize("limit", [0, 1, 7])
def test_keys_are_deleted_within_the_batch_limit_of_the_node(limit):
    keys, deleted = [f"k{number}" for number in range(30)], []

    def answer(request):
        operations = json.loads(request.content)["operations"]
        if len(operations) > limit:
            return httpx.Response(413, json={"error": {"code": "too_large", "message": "Less."}})
        deleted.extend(operation["key"] for operation in operations)
        return httpx.Response(200, json={})

    control = NodeClient(transport=httpx.MockTransport(answer))
    assert bool(why_not(lambda url: control.delete_all(url, keys))) == (limit == 0)
    assert deleted == (keys if limit else [])


@pytest.mark.parametrize(("other", "ack"), [(None, "fsync"), (True, "fsync"), (False, "mixed")])
def test_follower_that_the_leader_has_never_seen_has_no_acknowledgment_level(other, ack):
    body = {"durable": True, "links": {"f1": {"durable": True}, "f2": {"durable": other}}}
    control = NodeClient(transport=httpx.MockTransport(lambda _: httpx.Response(200, json=body)))
    assert control.ack("http://n") == ack
