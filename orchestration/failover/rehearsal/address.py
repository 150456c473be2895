"""The stable address of a rehearsal: a TCP proxy that can change its server, or go silent.

Unlike the relay between servers, it keeps connections open when it is redirected. One thread moves
all data, so that nothing can slip through after a connection has gone silent.
"""

import asyncio
import re
import socket
import struct
import sys
import threading
from collections.abc import Coroutine
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final, Self

from orchestration.failover.rehearsal.commits import Commits
from orchestration.system import silence
from orchestration.system.network import HOST

CHUNK_BYTES: Final = 64 * 1024
# 400 is more than a local server accepts. On Windows, the event loop fails with more than 512
# sockets, and each connection has two.
MAX_CONNECTIONS: Final = 240 if sys.platform == "win32" else 400
# Longer than a delayed acknowledgment. We would otherwise resend data, which is a sign of life.
DRAIN_S: Final = 0.25
REAP_EVERY_S: Final = 0.5
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)


@dataclass(slots=True, eq=False)
class _Connection:
    """An exchange is a request and its response. A connection that is cut gets no responses."""

    client: asyncio.StreamWriter
    server_port: int | None
    is_silent: bool
    exchanges: int = 0
    awaits_response: bool = False
    is_cut: bool = False
    is_rejected: bool = False
    is_listening: bool = False

    @property
    def client_port(self) -> int:
        return int(self.client.get_extra_info("peername")[1])


class StableAddress:
    """Listens at `port` while it is entered.

    Args:
        subscription, read_only_error: as in `Engine`.

    Attributes:
        has_cut: whether a response has been dropped.
        accepted: how many connections clients have opened.
        received_bytes: how much they have sent.
    """

    def __init__(
        self, server_port: int, subscription: bytes = b"", read_only_error: bytes = b""
    ) -> None:
        self.accepted = self.received_bytes = 0
        self.has_cut = False
        self._cut_after: int | None = None
        self._commits: Commits | None = None
        self._subscription = re.compile(subscription) if subscription else None
        self._read_only_error = read_only_error
        self._server_port: int | None = server_port
        self._is_silent = False
        self._connections: set[_Connection] = set()
        self._listener = socket.create_server((HOST, 0))
        self.port: int = self._listener.getsockname()[1]
        self._loop = asyncio.SelectorEventLoop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._tasks: set[asyncio.Task[None]] = set()

    def __enter__(self) -> Self:
        self._thread.start()
        self._server = self._call(
            asyncio.start_server(self._accept, sock=self._listener, backlog=MAX_CONNECTIONS)
        )
        return self

    def __exit__(self, *_: object) -> None:
        self._call(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def lead_to(self, server_port: int | None) -> None:
        """Send new connections to this server. With None, close them, as a load balancer does."""
        self._call(self._lead_to(server_port))

    def disconnect(self) -> None:
        self._call(self._disconnect())

    def go_silent(self) -> None:
        """Never respond on the open connections again, nor to new ones until `lead_to`."""
        self._call(self._go_silent())

    def cut_commits(self, commits: Commits | None) -> None:
        """Drop the response to each commit that this object picks; None cancels that."""
        self._call(self._cut_commits(commits))

    def cut_next_response(self, after_exchanges: int | None) -> None:
        """Drop one response, on a connection that has had so many exchanges; None cancels that.

        Its client then waits for a query that the server has executed, as it may in a real crash.
        """
        self._call(self._cut_next_response(after_exchanges))

    def has_listener(self) -> bool:
        """Whether a connection to the current server has asked for notifications."""
        return any(
            connection.is_listening and not self._is_stranded(connection)
            for connection in self._call(self._list_open())
        )

    def total_connections(self) -> int:
        return self.accepted

    def client_ids(self) -> set[int]:
        return {connection.client_port for connection in self._call(self._list_open())}

    def open_connections(self) -> int:
        return len(self._call(self._list_open()))

    def stranded_connections(self) -> int:
        """Return how many connections clients keep open to a former server."""
        return sum(map(self._is_stranded, self._call(self._list_open())))

    def kept_connections(self) -> int:
        """Return how many of those have had a write rejected, or have missed a response."""
        stranded = filter(self._is_stranded, self._call(self._list_open()))
        return sum(connection.is_rejected or connection.is_cut for connection in stranded)

    def _is_stranded(self, connection: _Connection) -> bool:
        return connection.is_silent or connection.server_port != self._server_port

    def _call[T](self, work: Coroutine[None, None, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    # --- in the proxy's thread ------------------------------------------------------------------

    def _start(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.add(task := self._loop.create_task(work))
        task.add_done_callback(self._tasks.discard)

    def _accept(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.accepted += 1
        if len(self._connections) >= MAX_CONNECTIONS or not client.get_extra_info("peername"):
            client.close()
            return
        # asyncio sets this only for sockets that it has created.
        with suppress(OSError):
            client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connections.add(connection := _Connection(client, self._server_port, self._is_silent))
        self._start(self._serve(connection, reader))

    async def _serve(self, connection: _Connection, requests: asyncio.StreamReader) -> None:
        if connection.server_port is not None:
            with suppress(OSError):
                responses, server = await asyncio.open_connection(HOST, connection.server_port)
                self._start(self._forward_requests(connection, requests, server))
                while (data := await responses.read(CHUNK_BYTES)) and not connection.is_silent:
                    self._note_response(connection, data)
                    if not connection.is_cut:
                        connection.client.write(data)
                        await connection.client.drain()
        if not connection.is_silent:
            self._connections.discard(connection)
            connection.client.close()

    async def _forward_requests(
        self, connection: _Connection, requests: asyncio.StreamReader, server: asyncio.StreamWriter
    ) -> None:
        with suppress(OSError), closing(server):
            while (data := await requests.read(CHUNK_BYTES)) and not connection.is_silent:
                self._note_request(connection, data)
                server.write(data)
                await server.drain()

    def _note_request(self, connection: _Connection, data: bytes) -> None:
        self.received_bytes += len(data)
        connection.awaits_response = True
        if self._commits:
            self._commits.note_request(connection, data)
        for statement in self._subscription.finditer(data) if self._subscription else ():
            connection.is_listening = not statement[1]

    def _note_response(self, connection: _Connection, data: bytes) -> None:
        if self._commits and self._commits.is_picked(connection, data):
            connection.is_cut = self.has_cut = True
        if self._read_only_error and self._read_only_error in data:
            connection.is_rejected = True
        if not connection.awaits_response:
            return
        if self._cut_after is not None and connection.exchanges >= self._cut_after:
            connection.is_cut = self.has_cut = True
            self._cut_after = None
        connection.awaits_response = False
        connection.exchanges += 1

    async def _cut_commits(self, commits: Commits | None) -> None:
        self._commits = commits

    async def _cut_next_response(self, after_exchanges: int | None) -> None:
        self._cut_after = None if self.has_cut else after_exchanges

    async def _lead_to(self, server_port: int | None) -> None:
        if self._is_silent:
            silence.set_silent(self._listener, is_on=False)
        self._server_port, self._is_silent = server_port, False

    async def _go_silent(self) -> None:
        self._server_port, self._is_silent = None, True
        silence.set_silent(self._listener, is_on=True)
        for connection in self._connections:
            connection.is_silent = True
        self._start(self._drop_segments())

    async def _drop_segments(self) -> None:
        await asyncio.sleep(DRAIN_S)
        for connection in self._silent():
            with suppress(OSError):  # its client has just reset it
                sock = connection.client.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                silence.set_silent(sock, is_on=True)
        await self._reap()

    def _silent(self) -> set[_Connection]:
        return {connection for connection in self._connections if connection.is_silent}

    async def _reap(self) -> None:
        """Remove silent sockets without a client, which would drop a new client of that port."""
        missed_before: set[_Connection] = set()
        while silent := self._silent():
            clients = await asyncio.to_thread(silence.clients_of, self.port)
            missed = {connection for connection in silent if connection.client_port not in clients}
            for connection in missed & missed_before:  # one reading can skip a socket
                self._connections.discard(connection)
                connection.client.transport.abort()
            missed_before = missed
            await asyncio.sleep(REAP_EVERY_S)

    async def _list_open(self) -> list[_Connection]:
        clients = {}
        if self._silent():
            clients = await asyncio.to_thread(silence.clients_of, self.port)
        return [
            connection
            for connection in self._connections
            if not connection.is_silent or clients.get(connection.client_port)
        ]

    async def _disconnect(self) -> None:
        for connection in self._connections:
            connection.client.transport.abort()

    async def _close(self) -> None:
        self._server.close()
        await self._disconnect()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
