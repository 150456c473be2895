"""Fault injection that partitions a node from all other nodes, but not from clients."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Iterable
from typing import Final
from weakref import WeakSet

from starlette.types import Receive, Scope

from kv_app.core.calls import Answer, FetchSnapshot, Question
from kv_app.errors import NotAttemptedError
from kv_app.replication.channel import Channel
from kv_app.replication.peers import NODE_HEADER, PeerError, Peers
from kv_app.replication.reconnecting import Reconnecting

logger = logging.getLogger("kv_app")

_NODE_HEADER: Final = NODE_HEADER.lower().encode()
_DISCONNECT_EVENTS: Final = frozenset({"http.disconnect", "websocket.disconnect"})


class Isolation(Peers):
    """Forwards calls to other nodes, unless this node is isolated from them.

    Isolation looks like an unplugged cable: channels stay open but silent, and calls between this
    node and others get no response. A leader therefore accepts writes until it notices the silence.
    Restarting the node ends the isolation.

    Args:
        peers: Reaches the other nodes.
    """

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._ended = asyncio.Event()
        self._ended.set()
        self._links: tuple[Reconnecting, ...] = ()
        self._channels: WeakSet[Channel] = WeakSet()

    @property
    def is_on(self) -> bool:
        return not self._ended.is_set()

    def watch(self, channel: Channel) -> None:
        """Adds a channel that another node has opened."""
        self._channels.add(channel)
        if self.is_on:  # the isolation began during the handshake
            channel.mute()

    def begin(self, links: Iterable[Reconnecting]) -> None:
        """Isolates the node, with its own ``links`` to others; does nothing if it is isolated."""
        if self.is_on:
            return
        logger.warning(
            "This node is now isolated from all other nodes, by POST /admin/isolation or SIGUSR1."
        )
        self._ended.clear()
        self._links = tuple(links)
        for link in self._links:
            link.mute()
        for channel in self._channels:
            channel.mute()

    def end(self) -> None:
        """Lets the node reach the others again, over new channels."""
        if not self.is_on:
            return
        logger.warning("POST /admin/isolation has reconnected this node to the other nodes.")
        self._ended.set()
        links, self._links = self._links, ()
        for link in links:
            link.unmute()
        for channel in self._channels:
            channel.unmute()

    def check(self) -> None:
        """Raises NotAttemptedError if the node is isolated."""
        if self.is_on:
            raise NotAttemptedError(
                "This node is isolated by fault injection. Reconnect it with POST "
                "/admin/isolation.",
                reason="isolated",
            )

    def concerns(self, scope: Scope) -> bool:
        """Returns whether a request comes from another node while this node is isolated."""
        return self.is_on and any(name == _NODE_HEADER for name, _ in scope["headers"])

    async def ignore(self, receive: Receive) -> None:
        """Leaves a request unanswered; returns when the other node has disconnected.

        Raises:
            NotAttemptedError: The isolation ended first.
        """
        disconnected = asyncio.create_task(_wait_for_disconnect(receive))
        ended = asyncio.create_task(self._ended.wait())
        try:
            await asyncio.wait({disconnected, ended}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (disconnected, ended):
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task
        if not disconnected.done() or disconnected.cancelled():
            raise NotAttemptedError("This node was isolated when the request arrived. Try again.")

    async def call(self, url: str, question: Question, timeout_s: float) -> Answer:
        if self.is_on:
            await asyncio.sleep(timeout_s)
            raise PeerError(f"{url} did not respond within {timeout_s:g} s")
        return await self._peers.call(url, question, timeout_s)

    async def fetch_snapshot(self, url: str, question: FetchSnapshot) -> AsyncIterator[bytes]:
        async for message in self._peers.fetch_snapshot(url, question):
            if self.is_on:
                raise PeerError(f"{url} stopped responding")
            yield message


async def _wait_for_disconnect(receive: Receive) -> None:
    while (await receive())["type"] not in _DISCONNECT_EVENTS:
        pass
