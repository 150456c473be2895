"""HTTP on one connection: uvicorn's protocol, with limits, and with errors in the API's format.

Uvicorn limits neither the size of a request's head, nor the time in which a request has to arrive,
nor the number of requests that it parses ahead; and it answers an invalid request with plain text.
This file adds the limits and the errors, before the application sees the request.
"""

import asyncio
from typing import Any, Final, override

import httptools
from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from kv_app.api.answers import encode_final_error, without_keep_alive
from kv_app.errors import MalformedError, StoreError
from kv_app.replication.channel import send_without_delay
from kv_app.server.connections import (
    ANSWER_STALL_TIMEOUT_S,
    LINGER_S,
    ConnectionGuard,
)
from kv_app.server.direct_calls import DirectCall, DirectCalls
from kv_app.server.repeated_head import RepeatedHeads
from kv_app.server.request_limits import (
    MAX_HEAD_BYTES,
    check_announced_size,
    check_head,
    check_pipeline,
    framing_of,
    head_too_large,
    opens_websocket,
    too_slow,
    unreadable,
)

# The path of calls between nodes, other than the replication channel.
NODE_CALLS: Final = b"/replication/"
# What uvicorn sees when it passes a request on; the application gets the real headers, from the
# scope. Newer versions of uvicorn refuse a request without a Host header, and end the connection
# after an ignored upgrade with a body. The node serves both, as its direct responses do.
_PLAIN_HEADERS: Final = [(b"host", b"")]


class NodeProtocol(HttpToolsProtocol):
    """One connection of a client.

    A connection is *reading* while a request arrives, and before its first request. A refused
    request ends the connection: the node answers earlier requests, then sends the refusal, and
    drops what the client still sends.

    Attributes:
        cycle: The newest request that was passed on or answered directly, with its response.
    """

    cycle: RequestResponseCycle | DirectCall | None  # type: ignore[assignment]  # None at first
    scope: Any

    def __init__(
        self,
        guard: ConnectionGuard,
        calls: DirectCalls | None,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._guard = guard
        self._calls = calls
        # The body so far, of a request that may be answered directly; None for any other request.
        self._direct_body: bytearray | None = None
        self._heads = RepeatedHeads()
        self._is_guest = False
        self._is_reading = True
        # When the node began to wait for this client, by the guard's clock: up to one of its
        # intervals too early.
        self._since_s = 0.0
        # Bytes received since the end of a request, or since a part of a body.
        self._framing_bytes = 0
        # Bytes received since the current request began, including the entire read in which it
        # began.
        self._request_bytes = 0
        # Bytes of this connection that the guard counts as an incomplete request.
        self._held_bytes = 0
        # The request that is being answered, if others wait behind it on this connection.
        self._answering: RequestResponseCycle | DirectCall | None = None
        # The request whose Content-Length was checked.
        self._measured: object = None
        # True while the parser treats the current request as an upgrade to another protocol, which
        # the node does not support.
        self._ignores_upgrade = False
        self._is_refused = False
        self._has_ended = False
        self._refusal = b""
        self._unsent_bytes = 0
        self._stalled_since_s = 0.0

    # --- what asyncio calls -------------------------------------------------------------------

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        send_without_delay(transport)
        self._is_guest = self._guard.admit(self, self.loop)
        self._since_s = self._guard.now_s

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self._guard.release(self)
        self._release_bytes()
        if self._answering is not None:  # uvicorn notifies only the newest request
            self._answering.disconnected = True
            self._answering.message_event.set()
        super().connection_lost(exc)

    @override
    def data_received(self, data: bytes) -> None:  # type: ignore[override]
        """Parses the bytes; the parser calls the methods below."""
        if self._is_refused or self._answer_repeated(data):
            return
        is_rest = self._is_reading and self._request_bytes > 0
        self._request_bytes = len(data) + (self._request_bytes if is_rest else 0)
        self._framing_bytes += len(data)
        after_upgrade = None
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            after_upgrade = data[upgrade.args[0] :]
        except httptools.HttpParserError as error:
            self.refuse(unreadable(error))
        else:
            if self._direct_body is not None:  # incomplete, so the application has to read it
                self._pass_on(self._direct_body)
            if self._is_reading:
                self._check_unfinished(len(data))
            elif not is_rest and isinstance(self.cycle, DirectCall):
                self._heads.keep(data, self.scope)
        if after_upgrade is not None:  # outside of the ``except``: see ``unreadable``
            self._on_upgrade(after_upgrade)

    # --- what the parser calls ----------------------------------------------------------------

    @override
    def on_message_begin(self) -> None:
        self._is_reading = True
        self._since_s = self._guard.now_s
        super().on_message_begin()

    @override
    def on_headers_complete(self) -> None:
        """A request's head is complete: checks it, and passes it on or prepares a direct answer."""
        if self._ignores_upgrade:  # the head that ``_on_upgrade`` has made for the new parser
            self._ignores_upgrade = False
            return
        is_upgrade = self.parser.should_upgrade()
        if is_upgrade and not (
            opens_websocket(self.parser.get_method(), self.headers) and self.ws_protocol_class
        ):
            is_upgrade, self._ignores_upgrade = False, True
        if is_upgrade:
            if self.cycle is not None and not self.cycle.response_complete:
                raise MalformedError(
                    "An earlier request on this connection is still in progress. Wait for its "
                    "response, or open the WebSocket on another connection."
                )
            self._guard.check_channels()
        elif self._is_guest:
            self._check_guest()
        self._check_head()
        if is_upgrade:
            super().on_headers_complete()
            return
        if self._may_answer_directly():
            self._direct_body = bytearray()
        else:
            self._pass_on(b"")
        self.headers = []  # for trailers, which follow the body and do not count as headers

    def _may_answer_directly(self) -> bool:
        """Returns whether a request's head allows a direct response, without the application."""
        cycle, parser = self.cycle, self.parser
        return (
            self._calls is not None
            and (cycle is None or cycle.response_complete)
            and not (self.pipeline or self.expect_100_continue or self._ignores_upgrade)
            and self._calls.takes(parser.get_method(), self.url)
            and parser.should_keep_alive()
            and parser.get_http_version() == "1.1"
            and not self.flow.write_paused
        )

    def _pass_on(self, body: bytes | bytearray) -> None:
        """Passes a request to the application, with the part of its body that has arrived."""
        self._direct_body = None
        headers, self.headers = self.headers, _PLAIN_HEADERS
        super().on_headers_complete()
        self.headers = headers
        self._drop_keep_alive()
        if body:
            super().on_body(bytes(body))

    @override
    def on_body(self, body: bytes) -> None:
        self._framing_bytes = 0
        if self._direct_body is None:
            super().on_body(body)
        else:
            self._direct_body += body

    @override
    def on_message_complete(self) -> None:
        if self._ignores_upgrade:  # the body is still to come, and needs a new parser
            return
        self._is_reading = False
        self._framing_bytes = 0
        if self._held_bytes:
            self._release_bytes()
        if self._direct_body is None:
            super().on_message_complete()
            return
        self.scope["method"], self.scope["query_string"] = self.parser.get_method().decode(), b""
        if not self._answer_directly(self.scope, self.url, bytes(self._direct_body)):
            self._pass_on(self._direct_body)
            super().on_message_complete()

    # --- answering without the application ----------------------------------------------------

    def _answer_directly(self, scope: Any, url: bytes, body: bytes) -> bool:
        """Answers a complete request; returns False if only the application can."""
        if self._calls is None or len(body) > self._guard.max_body_bytes:
            return False
        scope["path"], scope["raw_path"] = url.decode(), url
        call = self._calls.begin(self, scope, body)
        if call is None:
            return False
        self._direct_body, self.cycle = None, call
        return True

    def _answer_repeated(self, data: bytes) -> bool:
        """Answers a request with the same head as an earlier one; False if it needs the parser."""
        cycle = self.cycle
        if cycle is None or not cycle.response_complete or self._is_reading:
            return False
        request = None if self.flow.write_paused else self._heads.read(data)
        if request is not None:
            self._since_s = self._guard.now_s
        return request is not None and self._answer_directly(*request)

    def answer(self, data: bytes, *, is_last: bool) -> None:
        """Sends a complete response, and proceeds to the next request."""
        if not self.transport.is_closing():
            self.transport.write(data)
            if is_last:
                self.transport.close()
        self.on_response_complete()

    # --- other protocols ----------------------------------------------------------------------

    def _on_upgrade(self, rest: bytes) -> None:
        """The parser stopped after a head that asks for another protocol, and before ``rest``.

        Either a WebSocket begins, or the node ignores the upgrade (RFC 9110, 7.8). Then a new
        parser reads the request's body, and what follows it.
        """
        if not self._ignores_upgrade:
            self.handle_websocket_upgrade()
            return
        saved = self.url, self.scope, self.expect_100_continue, self._since_s
        self.parser = httptools.HttpRequestParser(self)
        self.parser.feed_data(framing_of(self.scope["headers"]))
        self.url, self.scope, self.expect_100_continue, self._since_s = saved
        self._framing_bytes -= len(rest)
        self.data_received(rest)

    # --- limits -------------------------------------------------------------------------------

    def _check_head(self) -> None:
        """Checks a request's head, and how many earlier requests wait for their answers."""
        if self.pipeline:
            check_pipeline(len(self.pipeline))
        elif self.cycle is not None and not self.cycle.response_complete:
            self._answering = self.cycle
        check_head(self.url, self.headers, self._request_bytes)

    def _check_guest(self) -> None:
        if self.url.startswith(NODE_CALLS):
            # The connection stays a guest, and is served even if clients use all slots, because a
            # promotion candidate must get its responses.
            return
        if not self._guard.welcome(self):
            raise self._guard.too_many()
        self._is_guest = False

    def _check_unfinished(self, size: int) -> None:
        """Checks a request that is still incomplete after ``size`` more bytes."""
        cycle = self.cycle
        try:
            if self._framing_bytes > MAX_HEAD_BYTES:
                raise head_too_large()
            self._guard.hold(size)
            self._held_bytes += size
            if cycle is None or cycle is self._measured or cycle.scope is not self.scope:
                return
            self._measured = cycle
            check_announced_size(cycle.scope["headers"], self._guard.max_body_bytes)
        except StoreError as error:
            self.refuse(error)

    def _release_bytes(self) -> None:
        """Notifies the guard that this connection no longer holds an incomplete request."""
        self._guard.release_bytes(self._held_bytes)
        self._held_bytes = 0

    def check(self, now_s: float) -> None:
        """Closes the connection if its client has kept the node waiting for too long."""
        self._check_stall(now_s)
        waited_s = now_s - self._since_s - self._guard.interval_s
        if self._has_ended:
            if waited_s > LINGER_S:
                self.transport.abort()
        elif self._is_refused:
            return
        elif self._is_reading:
            if self.flow.read_paused:  # the node does not read, so the client is not to blame
                self._since_s = now_s
            elif waited_s > self._guard.read_timeout_s:
                self.refuse(too_slow(self._guard.read_timeout_s))
        elif self.cycle is None or not self.cycle.response_complete:
            self._since_s = now_s
        elif waited_s > self._guard.keep_alive_s:
            self.transport.close()

    def _check_stall(self, now_s: float) -> None:
        unsent_bytes = self.transport.get_write_buffer_size()
        if unsent_bytes == 0 or unsent_bytes != self._unsent_bytes:
            self._unsent_bytes, self._stalled_since_s = unsent_bytes, now_s
        elif now_s - self._stalled_since_s > ANSWER_STALL_TIMEOUT_S:
            self.transport.abort()

    # --- the end ------------------------------------------------------------------------------

    def refuse_unfinished(self, error: StoreError) -> None:
        """Refuses the incomplete request, if there is one, and closes without waiting."""
        if self._is_reading and not self._is_refused:
            self.refuse(error)
            if self._has_ended:
                self.transport.close()

    def refuse(self, error: StoreError) -> None:
        """Responds to the current request with an error, after earlier ones; then closes."""
        self._is_refused = True
        self._direct_body = None
        self._refusal = encode_final_error(error)
        self._release_bytes()
        if not self._is_answer_due():
            self._end()

    def _is_answer_due(self) -> bool:
        """Withdraws the refused request; returns whether another response is due first."""
        cycle = self.cycle
        if cycle is None:
            return False
        if not self._is_reading or cycle.scope is not self.scope:  # the application never saw it
            return not cycle.response_complete
        if cycle.response_started:
            self._refusal = b""
            return not cycle.response_complete
        cycle.disconnected = True
        cycle.waiting_for_100_continue = False  # "100 Continue" must not follow the refusal
        cycle.message_event.set()
        if self.pipeline and self.pipeline[0][0] is cycle:
            self.pipeline.popleft()
            return True
        return False

    @override
    def on_response_complete(self) -> None:
        """A response was sent: proceeds to the next pipelined request.

        Uvicorn's method would also set a timer for the idle connection, which takes a fifth as long
        as parsing a request. Here the guard ends idle connections.
        """
        self.server_state.total_requests += 1
        if self.transport.is_closing():
            return
        self.flow.resume_reading()
        if self.pipeline:
            self._answering, app = self.pipeline.pop()
            self._start_asgi_task(self._answering, app)
        elif self._is_refused:
            self._end()

    def _end(self) -> None:
        """Sends the refusal, and gives the client time to read it.

        If the node closed the connection at once, with bytes of the client unread, that would reset
        it, and the client might never see the refusal.
        """
        if self.transport.is_closing():
            return
        self._has_ended = True
        self.transport.write(self._refusal)
        if self._is_guest or not self.transport.can_write_eof():
            self.transport.close()
            return
        self.transport.write_eof()
        self._since_s = self._guard.now_s
        self.flow.resume_reading()

    @override
    def shutdown(self) -> None:
        """Closes the connection once its requests are answered, because the server is stopping."""
        if self._has_ended:
            self.transport.close()
        else:
            super().shutdown()
            self._drop_keep_alive()

    def _drop_keep_alive(self) -> None:
        """Removes ``Keep-Alive`` from the newest response if the connection closes after it."""
        cycle = self.cycle
        if isinstance(cycle, RequestResponseCycle) and not cycle.keep_alive:
            cycle.default_headers = without_keep_alive(cycle.default_headers)

    @override
    def handle_websocket_upgrade(self) -> None:
        """Hands the connection over to ``ChannelProtocol``."""
        self._guard.release(self)
        super().handle_websocket_upgrade()
        if not getattr(self.transport.get_protocol(), "handshake_initiated", True):
            # The WebSocket library has rejected the head, and uvicorn would wait forever.
            error = MalformedError(
                "The WebSocket handshake is invalid. Send it with fewer headers and without a body."
            )
            self.transport.write(encode_final_error(error))
            self.transport.close()
