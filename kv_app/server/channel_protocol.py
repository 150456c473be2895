"""The follower's end of a channel: uvicorn does the handshake, then ``Channel`` takes over.

Until its hello is accepted, a channel may send only a few bytes, and if there are too many such
channels, the oldest is closed. A leader says hello at once.
"""

import asyncio
from typing import Any, Final, override

from uvicorn.config import Config
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol
from uvicorn.server import ServerState
from websockets.http11 import Request

from kv_app.api.replication import HAND_OVER
from kv_app.core.messages import CLOSE_NORMAL
from kv_app.replication.channel import Channel, Listener
from kv_app.server.connections import ConnectionGuard

# The longest valid hello is shorter.
MAX_HELLO_BYTES: Final = 16 * 1024


class ChannelProtocol(WebSocketsSansIOProtocol):
    """The handshake of a channel. Uvicorn knows the connection by this object until it ends."""

    def __init__(
        self,
        guard: ConnectionGuard,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._guard = guard
        self._channel: FollowerChannel | None = None
        self.conn.max_message_size = MAX_HELLO_BYTES

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._guard.admit_channel(self)

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self._guard.release_channel(self)
        super().connection_lost(exc)

    def abort(self) -> None:
        """Closes the connection at once, to make room for others."""
        self.transport.abort()

    @override
    def shutdown(self) -> None:
        """Closes the connection because the node is stopping."""
        if self._channel is None:
            super().shutdown()
        else:
            self._channel.close(CLOSE_NORMAL, "this node is shutting down")
            self.transport.close()

    @override
    def handle_connect(self, event: Request) -> None:
        """Asks the application if the channel may be opened, and lets it take the connection."""
        super().handle_connect(event)
        if not self.close_sent:
            self.scope[HAND_OVER] = self._hand_over  # type: ignore[typeddict-unknown-key]

    @override
    def handle_handshake_exception(self) -> None:
        """Leaves an unreadable handshake to ``NodeProtocol``, which responds in the API's format.

        Newer versions of uvicorn would respond here with plain text.
        """

    def _hand_over(self, listener: Listener) -> FollowerChannel:
        """Returns the open channel, whose messages go to ``listener`` from now on."""
        self._channel = FollowerChannel(self, listener)
        return self._channel

    def keep(self) -> int:
        """Tells the guard that the hello is accepted; returns the limit for longer messages."""
        self._guard.keep_channel(self)
        return self.config.ws_max_size


class FollowerChannel(Channel):
    """An open channel that a leader has asked for."""

    def __init__(self, handshake: ChannelProtocol, listener: Listener) -> None:
        super().__init__(handshake.transport, listener, MAX_HELLO_BYTES, is_leader=False)
        self._handshake = handshake

    def trust(self) -> None:
        """Accepts messages longer than a hello from now on."""
        self._frames.max_bytes = self._handshake.keep()

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._handshake.connection_lost(exc)  # which tells the server
