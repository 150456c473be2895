"""Access to a node: programs and its own pages are allowed, and all other pages are refused."""

import base64
from typing import Any

import pytest

from kv_app.api.access import Callers
from kv_app.core.calls import Probe
from kv_app.errors import ForeignOriginError, MalformedError, StoreError, UnknownHostError
from kv_app.replication.peers import CALL_PATH, MEDIA_TYPE, SNAPSHOT_PATH
from kv_app.server.app import create_app
from kv_app.settings import Settings
from tests.kv_app.support.fakes import encode, run
from tests.kv_app.support.nodes import error_of, serving, serving_follower, started

EVIL = "http://evil.example"
OWN = "127.0.0.1:8000"
SECRET = "secret"
# Pages of another site, of another port of this machine, of a sandboxed frame or a file, and of a
# site that looks like the node.
FOREIGN_ORIGINS = [
    EVIL,
    "http://localhost:9999",
    "http://127.0.0.1:8001",
    "https://127.0.0.1",
    "null",
    "file://",
    "",
    f"http://{OWN}.evil.example",
    f"http://evil.example/{OWN}",
    OWN,
]
CALLS = [
    ("GET", "/kv/a"),
    ("PUT", "/kv/a"),
    ("DELETE", "/kv/a"),
    ("POST", "/kv"),
    ("GET", "/dump"),
    ("GET", "/digest"),
    ("GET", "/health"),
    ("GET", "/ready"),
    ("GET", "/metrics"),
    ("GET", "/docs"),
    ("GET", "/openapi.json"),
    ("GET", "/admin/status"),
    ("GET", "/admin/replica-status"),
    ("POST", "/admin/quorum"),
    ("POST", "/admin/promote"),
    ("POST", CALL_PATH),
    ("POST", SNAPSHOT_PATH),
    ("GET", "/nothing"),
]


def scope_of(*headers, path="/kv/a", version="1.1"):
    raw = [(name.encode(), value.encode()) for name, value in headers]
    return {"type": "http", "path": path, "http_version": version, "headers": raw}


def refused(settings, scope):
    """Why a node refuses a request by its headers; None if it does not."""
    try:
        Callers(settings).check(scope)
    except StoreError as error:
        return type(error)
    return None


# --- pages of another origin ------------------------------------------------------------------


@pytest.mark.parametrize("origin", FOREIGN_ORIGINS)
@pytest.mark.parametrize("token", [None, SECRET])
def test_page_of_another_origin_is_refused_with_and_without_a_token(origin, token):
    """Also where the page knows the token: a page that does is no page of the operator."""
    scope = scope_of(("host", OWN), ("origin", origin), ("authorization", f"Bearer {SECRET}"))
    assert refused(Settings(cluster_token=token), scope) is ForeignOriginError


async def test_every_call_refuses_a_foreign_page_and_does_nothing():
    """Keys, administration, data and what nodes ask: the answer is the same."""
    async with serving() as client:
        for method, path in CALLS:
            answer = await client.request(method, path, json={}, headers={"Origin": EVIL})
            assert error_of(answer, "foreign_origin")
        put = await client.put("/kv/a", json={"value": "1"}, headers={"Origin": EVIL})
        error_of(put, "foreign_origin")
        error_of(await client.get("/kv/a"), "not_found")


@pytest.mark.parametrize(
    ("host", "origin"),
    [
        (OWN, f"http://{OWN}"),
        (OWN, f"https://{OWN}"),
        ("localhost:8000", "http://localhost:8000"),
        ("LOCALHOST:8000", "http://localhost:8000"),
        ("[::1]:8000", "http://[::1]:8000"),
    ],
)
def test_page_of_the_node_itself_may_call_its_api_and_not_its_channel(host, origin):
    """Whatever a node serves may use it; nodes are no pages, so their calls are not for these."""
    headers = ("host", host), ("origin", origin)
    assert refused(Settings(), scope_of(*headers)) is None
    for path in ("/replication", CALL_PATH, SNAPSHOT_PATH):
        assert refused(Settings(), scope_of(*headers, path=path)) is ForeignOriginError


@pytest.mark.parametrize("token", [None, SECRET])
@pytest.mark.parametrize(
    "headers",
    [
        [("host", OWN), ("origin", EVIL)],
        [("host", OWN), ("origin", f"http://{OWN}")],
        [("host", "evil.example")],
    ],
)
def test_channel_of_a_page_is_refused_before_it_is_open(headers, token):
    """A WebSocket asks no permission of the server's for a foreign page; its head names the page.

    With a token the name does not count, but the page has no token.
    """

    async def main():
        app = create_app(Settings(cluster_token=token))
        sent: list[Any] = []

        events = iter(("websocket.connect", "websocket.disconnect"))

        async def receive():
            return {"type": next(events)}

        async def send(event):
            sent.append(event)

        scope = {**scope_of(*headers, path="/replication"), "type": "websocket"}
        async with started(app):
            await app(scope, receive, send)
        assert sent[0]["type"] in {"websocket.http.response.start", "websocket.close"}
        assert sent[0].get("status", 403) in {403, 421}

    run(main)


@pytest.mark.parametrize(
    "kind",
    [None, "", "text/plain", "application/x-www-form-urlencoded", "multipart/form-data"],
)
@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "/kv/a", '{"value": "1"}'),
        ("POST", "/kv", '{"operations": [{"op": "delete", "key": "a"}]}'),
        ("POST", "/admin/quorum", '{"write_quorum": 0}'),
        ("POST", "/admin/delays", '{"min_delay_ms": 0, "max_delay_ms": 1}'),
        ("POST", "/admin/promote", '{"dry_run": true}'),
        ("POST", "/admin/isolation", '{"isolated": false}'),
    ],
)
async def test_body_of_any_content_type_is_json_unless_a_foreign_page_sends_it(
    method, path, body, kind
):
    """``curl -d`` declares a form, as a web page can. Only the page sends an ``Origin``."""
    headers = {} if kind is None else {"Content-Type": kind}
    async with serving() as client:
        response = await client.request(method, path, content=body, headers=headers)
        assert response.status_code == 200
        for origin in (EVIL, "null"):
            of_page = {**headers, "Origin": origin}
            response = await client.request(method, path, content=body, headers=of_page)
            error_of(response, "foreign_origin")


async def test_real_form_is_told_that_it_is_not_json():
    async with serving() as client:
        response = await client.post("/admin/quorum", data={"write_quorum": "0"})
        assert "is not valid JSON" in error_of(response, "malformed")["message"]


@pytest.mark.parametrize("path", [CALL_PATH, SNAPSHOT_PATH])
async def test_question_of_a_node_has_to_say_what_it_is(path):
    """A form may hold the bytes of a question; it cannot have their media type unasked."""
    async with serving_follower() as client:
        for kind in ("", "text/plain", "application/json", "application/x-www-form-urlencoded"):
            headers = {"content-type": kind} if kind else {}
            answer = await client.post(path, content=encode(Probe()), headers=headers)
            assert MEDIA_TYPE in error_of(answer, "malformed")["message"]


# --- names that are made to point at the node -------------------------------------------------


@pytest.mark.parametrize(
    "host",
    [
        "localhost",
        "localhost:8001",
        "LocalHost:1",
        "127.0.0.1",
        "127.0.0.1:8001",
        "127.9.9.9:80",
        "[::1]",
        "[::1]:8001",
        "10.1.2.3:8000",
        "[fd00::9]:9203",
        "127.1:8000",
        "leader:8000",
        "leader:80",
        "leader.:8000",  # the same name, written in full
        "store.example",
        "Other.Example:443",
        "kv-0.kv.svc.cluster.local:8000",
    ],
)
def test_addresses_and_names_of_the_node_are_known_at_any_port(host):
    """Ports are published under other numbers; an address is nobody's name."""
    settings = Settings(
        advertise_url="http://leader:8000",
        allowed_hosts=("store.example", "other.example", ".svc.cluster.local"),
    )
    assert refused(settings, scope_of(("host", host))) is None


def test_name_in_another_script_is_known_as_clients_send_it():
    """What connects to a name that is not ASCII sends its ASCII form; the leader does too."""
    settings = Settings(advertise_url="http://b\u00fccher:8000")
    assert refused(settings, scope_of(("host", "xn--bcher-kva:8000"))) is None


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "evil.example:8000",
        "localhost.evil.example",
        "localhost:8000.evil.example",
        "127.0.0.1.evil.example",
        "[evil.example]",
        "[::1].evil.example@",
        "leader.evil.example:8000",
        "",
        ":8000",
        "é",
    ],
)
def test_name_that_is_none_of_the_nodes_is_refused_without_a_token(host):
    """Such a name was made to point here; with a token its page can do nothing that counts."""
    settings = Settings(advertise_url="http://leader:8000")
    assert refused(settings, scope_of(("host", host))) is UnknownHostError
    assert refused(Settings(cluster_token=SECRET), scope_of(("host", host))) is None


def test_names_that_an_operator_lists_are_held_to_with_a_token_too():
    """An explicit list of names excludes all others."""
    settings = Settings(cluster_token=SECRET, allowed_hosts=("store.example", ".cluster.local"))
    assert refused(settings, scope_of(("host", "store.example"))) is None
    for host in ("evil.example", "below.store.example", "cluster.local", "evil-cluster.local"):
        assert refused(settings, scope_of(("host", host))) is UnknownHostError


async def test_every_call_but_two_refuses_a_name_that_was_made_to_point_here():
    """The page behind it is of the node's own origin, so that the browser would let it read."""
    headers = {"Host": "evil.example:8000"}
    async with serving() as client:
        for method, path in CALLS:
            if path in {"/health", "/ready"}:
                continue
            answer = await client.request(method, path, json={}, headers=headers)
            assert "ALLOWED_HOSTS" in error_of(answer, "unknown_host")["message"]
        own = {**headers, "Origin": "http://evil.example:8000"}
        error_of(await client.put("/kv/a", json={"value": "1"}, headers=own), "unknown_host")
        error_of(await client.get("/kv/a"), "not_found")


@pytest.mark.parametrize("path", ["/health", "/ready"])
@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS"])
async def test_health_checker_may_ask_by_any_name_and_a_foreign_page_may_not(path, method):
    """Balancers check by their own name for a group of nodes; neither call has any data."""
    async with serving(allowed_hosts=("store.example",)) as client:
        for host in ("kv_nodes", "", "evil.example:8000"):
            assert (await client.request(method, path, headers={"Host": host})).status_code == 200
        headers = {"Host": "evil.example", "Origin": EVIL + ":1"}
        assert (await client.request(method, path, headers=headers)).status_code == 403


def test_refusal_shows_a_long_name_in_short():
    """What is sent back is short, whatever came."""
    for headers in (
        [("host", "x" * 60_000)],
        [("host", OWN), ("origin", "http://" + "x" * 60_000)],
    ):
        with pytest.raises((UnknownHostError, ForeignOriginError)) as error:
            Callers(Settings()).check(scope_of(*headers))
        assert len(error.value.message) < 300


# --- what HTTP itself wants -------------------------------------------------------------------


@pytest.mark.parametrize("token", [None, SECRET])
def test_request_of_http_1_1_names_one_host(token):
    """None or two are malformed (RFC 9112, 3.2); HTTP/1.0 has no need of any."""
    settings = Settings(cluster_token=token)
    twice = ("host", OWN), ("host", OWN)
    assert refused(settings, scope_of()) is MalformedError
    assert refused(settings, scope_of(*twice)) is MalformedError
    assert refused(settings, scope_of(*twice, version="1.0")) is MalformedError
    assert refused(settings, scope_of(version="1.0")) is None


async def test_programs_are_let_in_as_before():
    """A client that sends no Origin and calls the node by an address passes."""
    async with serving() as client:
        assert (await client.put("/kv/a", json={"value": "1"})).status_code == 200
        basic = {"Authorization": "Basic " + base64.b64encode(b"a:b").decode()}
        assert (await client.get("/health", headers=basic)).status_code == 200
