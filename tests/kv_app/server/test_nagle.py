"""With asyncio's own event loop, as on Windows, no message waits for Nagle's algorithm."""

import asyncio
import socket

import pytest

from kv_app.main import listen
from kv_app.replication.channel import connect
from kv_app.settings import Settings
from tests.kv_app.support.fake_transport import Server
from tests.kv_app.support.fakes import until


def sends_at_once(opened):
    return bool(opened.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))


async def test_accepted_connection_sends_at_once(monkeypatch):
    monkeypatch.setattr("kv_app.main.LISTENERS", 1)
    (listener,) = listen(Settings(host="127.0.0.1", port=0))
    node = Server()
    async with await asyncio.get_running_loop().create_server(node.make_protocol, sock=listener):
        with socket.create_connection(listener.getsockname()):
            await until(lambda: node.state.connections)
            (accepted,) = node.state.connections
            assert sends_at_once(accepted.transport.get_extra_info("socket"))
        await until(lambda: not node.state.connections)


async def test_channel_to_a_host_name_sends_at_once(monkeypatch):
    """Imitates the resolver of Windows, whose addresses name no protocol."""
    loop = asyncio.get_running_loop()
    create_connection = loop.create_connection
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as opened:
        opened.connect(silent.getsockname())
        monkeypatch.setattr(
            loop, "create_connection", lambda protocol, *_: create_connection(protocol, sock=opened)
        )
        connecting = asyncio.create_task(connect("ws://localhost:1", [], None, max_bytes=1_000))
        await until(lambda: sends_at_once(opened))
        connecting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await connecting
        await until(lambda: opened.fileno() < 0)
