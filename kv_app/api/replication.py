"""The endpoints for other nodes: the replication channel, and the requests of a promotion."""

import asyncio
from typing import Final

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import BaseRoute, Route, WebSocketRoute
from starlette.types import Message, Receive, Scope, Send

from kv_app.api.access import check_token
from kv_app.api.answers import error_response, in_turns
from kv_app.api.requests import media_type_of
from kv_app.core.calls import FetchSnapshot, Question
from kv_app.core.messages import CLOSE_REFUSED, DECODE_ERRORS, close_reason
from kv_app.errors import (
    MalformedError,
    MethodNotAllowedError,
    ProtocolViolationError,
    StoreError,
    UnauthorizedError,
)
from kv_app.replication.channel import Listener
from kv_app.replication.peers import CALL_PATH, MEDIA_TYPE, SNAPSHOT_PATH, framed
from kv_app.roles.node import Node

# Key in the scope of a WebSocket: a function of the node's own server that hands it over.
HAND_OVER: Final = "kv_app.hand_over"

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_question: Final = msgspec.msgpack.Decoder(Question).decode
_decode_fetch_snapshot: Final = msgspec.msgpack.Decoder(FetchSnapshot).decode


class ReplicationEndpoint:
    """The ASGI application for ``/replication``.

    The node's own server hands the connection over, so that its bytes go straight to the session.
    Under any other server, the messages pass through ASGI.
    """

    def __init__(self, node: Node) -> None:
        self._node = node

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serves one channel until it ends."""
        if (await receive())["type"] != "websocket.connect":
            return
        try:
            check_token(self._node.settings.cluster_token, scope["headers"])
        except UnauthorizedError:
            await send({"type": "websocket.close", "code": CLOSE_REFUSED})  # before accept: 403
            return
        await send({"type": "websocket.accept"})
        session = self._node.session()
        hand_over = scope.get(HAND_OVER)
        if hand_over is not None:
            taken_over = hand_over(session)
            self._node.isolation.watch(taken_over)
            await session.serve(taken_over)
            await receive()  # returns when the connection ends, so the leader can read the reason
            return
        channel = AsgiChannel(session, receive, send)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(channel.run())
            await session.serve(channel)


class AsgiChannel:
    """The follower's end of a channel, under a server other than the node's own.

    Attributes:
        is_congested: Always False, because a message is read only after the replies to the previous
            one are sent.
        last_received_s: Always 0, because the server passes on only complete messages.
        closed: Done when the channel has ended, with the reason.
    """

    def __init__(self, listener: Listener, receive: Receive, send: Send) -> None:
        self.is_congested = False
        self.last_received_s = 0.0
        self.closed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._listener = listener
        self._receive, self._send = receive, send
        self._unsent: asyncio.Queue[Message] = asyncio.Queue()
        self._may_read = asyncio.Event()
        self._may_read.set()

    def send(self, payload: bytes) -> None:
        """Sends one message; does nothing if the channel has ended."""
        if not self.closed.done():
            self._unsent.put_nowait({"type": "websocket.send", "bytes": payload})

    def close(self, code: int, reason: str) -> None:
        """Ends the channel with a reason; does nothing if it has ended."""
        if not self.closed.done():
            close_message = {
                "type": "websocket.close",
                "code": code,
                "reason": close_reason(reason),
            }
            self._unsent.put_nowait(close_message)
            self.closed.set_result(reason)
            self._may_read.set()

    def pause(self) -> None:
        """Reads no more messages until ``resume``."""
        self._may_read.clear()

    def resume(self) -> None:
        self._may_read.set()

    def trust(self) -> None:
        """Does nothing: other servers have one limit for all messages."""

    async def run(self) -> None:
        """Receives and sends messages until the connection has ended."""
        writing = asyncio.create_task(self._write())
        try:
            while (event := await self._receive())["type"] != "websocket.disconnect":
                if not self.closed.done():
                    self._listener.on_message(event.get("bytes") or b"")
                    await self._unsent.join()
                    await self._may_read.wait()
            await self._unsent.join()
        finally:
            writing.cancel()
            if not self.closed.done():
                self.closed.set_result("the leader closed the connection")

    async def _write(self) -> None:
        is_open = True
        while True:
            message = await self._unsent.get()
            if is_open:
                try:
                    await self._send(message)
                except OSError, RuntimeError:  # the leader has disconnected
                    is_open = False
            self._unsent.task_done()


class CallEndpoint:
    """The ASGI application for the requests of a promotion candidate."""

    def __init__(self, node: Node) -> None:
        self._node = node

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            if scope["method"] != "POST":
                raise MethodNotAllowedError("Only POST is allowed on this path.", allow="POST")
            check_token(self._node.settings.cluster_token, scope["headers"])
            if media_type_of(scope["headers"]) != MEDIA_TYPE:
                raise MalformedError(
                    "This path is reserved for other nodes, and requires Content-Type: "
                    f"{MEDIA_TYPE}."
                )
            body = await Request(scope, receive).body()
            answer = await self._answer(scope["path"], body)
        except ClientDisconnect:  # the caller's deadline has passed
            return
        except (*DECODE_ERRORS, ProtocolViolationError) as error:
            refused = MalformedError(f"The request from the other node is invalid: {error}.")
            await error_response(refused)(scope, receive, send)
        except StoreError as error:
            await error_response(error)(scope, receive, send)
        else:
            await answer(scope, receive, send)

    async def _answer(self, path: str, body: bytes) -> Response:
        if path == CALL_PATH:
            answer = await self._node.responder.answer(_decode_question(body))
            return Response(_encode(answer), media_type=MEDIA_TYPE)
        frames = self._node.responder.snapshot(_decode_fetch_snapshot(body))
        return StreamingResponse(in_turns(map(framed, frames)), media_type=MEDIA_TYPE)


def routes(node: Node) -> list[BaseRoute]:
    """Returns the routes of the replication channel and of the calls between nodes."""
    calls = CallEndpoint(node)
    return [
        WebSocketRoute("/replication", ReplicationEndpoint(node)),
        Route(CALL_PATH, calls),
        Route(SNAPSHOT_PATH, calls),
    ]
