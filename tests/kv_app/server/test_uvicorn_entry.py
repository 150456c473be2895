"""A node under ``uvicorn kv_app.main:app``: it knows where it listens, or refuses to start."""

import logging
from typing import Any, cast

import pytest
import uvicorn
from uvicorn.config import STARTUP_FAILURE
from uvicorn.server import ServerState

from kv_app.server.app import NodeApp
from kv_app.server.channel_protocol import ChannelProtocol
from tests.kv_app.support.fake_transport import CHANNEL, FakeTransport
from tests.kv_app.support.fakes import run, until
from tests.kv_app.support.nodes import started

TARGET = "kv_app.main:app"


def load(**options):
    """Loads the application as uvicorn does, and returns what its node is told."""
    app = uvicorn.Config(TARGET, log_config=None, **options).load_app()
    assert isinstance(app, NodeApp)
    return app.node.settings


@pytest.fixture(autouse=True)
def _own_environment(monkeypatch):
    """Nothing of the shell that runs the tests."""
    for name in (
        "HOST",
        "PORT",
        "ADVERTISE_URL",
        "CLUSTER_TOKEN",
        "WEB_CONCURRENCY",
        "KEEP_ALIVE_S",
    ):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(autouse=True)
def _restore_log_level():
    """Under uvicorn, loading the application sets it."""
    logger = logging.getLogger("kv_app")
    level = logger.level
    yield
    logger.setLevel(level)


def test_node_advertises_where_uvicorn_listens(monkeypatch):
    """Clients that a follower sends elsewhere have to find something there."""
    monkeypatch.setenv("PORT", "1")  # uvicorn does not read it
    assert load(port=8123).advertise_url == "http://127.0.0.1:8123"
    assert load(host="::1").advertise_url == "http://[::1]:8000"
    monkeypatch.setenv("ADVERTISE_URL", "http://node:80")
    assert load(port=8123).advertise_url == "http://node:80"


def test_option_for_idle_connections_is_heeded(monkeypatch):
    """As before the node had a setting for them."""
    monkeypatch.setenv("KEEP_ALIVE_S", "60")
    assert load().keep_alive_s == 60
    assert load(timeout_keep_alive=120).keep_alive_s == 120


def answer_to(request, **options):
    """Returns what a node under uvicorn answers on a new connection."""
    transport = FakeTransport()

    async def main():
        config = uvicorn.Config(TARGET, log_config=None, **options)
        config.load()
        make = cast("Any", config.http_protocol_class)
        protocol = make(config=config, server_state=ServerState(), app_state={})
        async with started(cast("Any", config.loaded_app)):
            protocol.connection_made(transport)
            protocol.data_received(request)
            await until(lambda: transport.sent)

    run(main)
    return transport.sent


def test_write_that_offers_http_2_is_answered_in_http_1():
    """Java's client and curl offer it, and uvicorn's own parser would lose the body."""
    put = (
        b"PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 14\r\nUpgrade: h2c\r\n"
        b"Connection: Upgrade, HTTP2-Settings\r\nHTTP2-Settings: AAEAAEAA\r\n\r\n"
        b'{"value": "1"}'
    )
    assert answer_to(put).startswith(b"HTTP/1.1 200 ")


def test_channels_use_the_nodes_own_protocol():
    """Uvicorn's would not show that a long message is arriving over a slow link."""
    config = uvicorn.Config(TARGET, log_config=None)
    config.load()
    assert cast("Any", config.ws_protocol_class).func is ChannelProtocol
    assert config.ws_ping_interval is None  # unanswered pings would close each channel


def test_uvicorn_that_is_to_open_no_websocket_ignores_the_wish_for_one():
    """As any offer of another protocol."""
    get = CHANNEL.replace(b"/replication", b"/health").replace(b"Host: x", b"Host: localhost")
    assert answer_to(get, ws="none").startswith(b"HTTP/1.1 200 ")


def refusal(capsys, code=64, **options):
    """Loads what has to end with one sentence, and returns that."""
    with pytest.raises(SystemExit) as ended:
        load(**options)
    assert ended.value.code == code
    [line] = capsys.readouterr().err.splitlines()
    assert isinstance(line, str)
    return line


def test_host_beyond_loopback_is_guarded_as_the_variable_is(monkeypatch, capsys):
    """Without a token a store is not shown to other machines by mistake."""
    message = refusal(capsys, host="0.0.0.0")  # noqa: S104
    assert message.startswith("kv_app: HOST=0.0.0.0 would let other machines reach")
    monkeypatch.setenv("CLUSTER_TOKEN", "secret")
    assert load(host="0.0.0.0").host == "0.0.0.0"  # noqa: S104


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({"uds": "/tmp/node"}, "--uds"),  # noqa: S108  nothing is made
        ({"fd": 3}, "--fd"),
        ({"ssl_certfile": "cert"}, "--ssl-certfile"),
    ],
)
def test_node_that_others_could_not_reach_is_refused(capsys, options, names):
    """It would advertise an address at which nobody answers them."""
    message = refusal(capsys, **options)
    assert message.startswith(("kv_app: A node cannot use --uds", "kv_app: A node cannot use TLS"))
    assert names in message


@pytest.mark.parametrize("how", ["option", "variable"])
def test_several_workers_are_refused(monkeypatch, capsys, how):
    """Each would be a store of its own behind one port; the supervisor is to start no others."""
    if how == "variable":
        monkeypatch.setenv("WEB_CONCURRENCY", "2")
    options = {"workers": 2} if how == "option" else {}
    assert refusal(capsys, STARTUP_FAILURE, **options) == (
        "kv_app: A node must run as a single process, because each of the 2 workers would be a "
        "separate store on the same port. Remove --workers and WEB_CONCURRENCY."
    )


def test_application_that_nobody_serves_goes_by_its_environment(monkeypatch):
    """A test, or a tool that reads its OpenAPI document."""
    from kv_app import main  # noqa: PLC0415  as such a tool does

    monkeypatch.setenv("PORT", "8200")
    assert isinstance(main.app, NodeApp)
    assert main.app.node.settings.advertise_url == "http://127.0.0.1:8200"


def test_application_is_listed_for_the_fastapi_command():
    """``fastapi dev kv_app/main.py`` searches ``dir`` of the module."""
    from kv_app import main  # noqa: PLC0415  as that command does

    assert "app" in dir(main)
