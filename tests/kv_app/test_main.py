"""How a node listens."""

import asyncio
import socket
import sys

import pytest

from kv_app.main import listen
from kv_app.settings import Settings

if sys.platform == "win32":
    new_event_loop = asyncio.new_event_loop
else:
    from uvloop import new_event_loop

CLIENTS = 80  # macOS queues at most 128 connections, and allows 256 open files


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot share a listener's queue")
def test_many_new_clients_are_let_in_within_a_few_turns():
    """A node under load has long turns: whoever came last would wait for seconds."""
    arrived = 0

    class Door(asyncio.Protocol):
        def connection_made(self, transport):
            nonlocal arrived
            arrived += 1
            transport.close()

    async def count_turns():
        loop, turns = asyncio.get_running_loop(), 0
        listeners = listen(Settings(host="127.0.0.1", port=0))
        servers = [
            await loop.create_server(Door, sock=listener, backlog=CLIENTS) for listener in listeners
        ]
        address = listeners[0].getsockname()
        clients = [socket.create_connection(address) for _ in range(CLIENTS)]
        while arrived < CLIENTS:
            await asyncio.sleep(0)
            turns += 1
        for client in clients:
            client.close()
        for server in servers:
            server.close()
        return turns

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(count_turns()) < CLIENTS / 4
