"""The ASGI application of one node."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import Any, Final, override

from fastapi import FastAPI, HTTPException
from fastapi.openapi.utils import get_openapi
from starlette.types import Message, Receive, Scope, Send

from kv_app import __version__
from kv_app.api import admin, batch, docs, failover, keys, metrics, ops, replication
from kv_app.api.access import NODES_ONLY, Callers
from kv_app.api.answers import error_response, install_error_handlers, served_as
from kv_app.api.requests import PREFIX, declared_as_json
from kv_app.errors import (
    NotAttemptedError,
    OutcomeUnknownError,
    StorageError,
    StoreError,
    UnauthorizedError,
)
from kv_app.replication.timer import ask_for_short_ticks
from kv_app.roles.node import Node
from kv_app.server.direct_calls import DirectCalls
from kv_app.settings import Settings

_READS: Final = frozenset({"GET", "HEAD"})
_NOT_STARTED: Final = (
    "The node has not started, because the application's lifespan did not run. In a test, use "
    "`with TestClient(app) as client:`."
)
# Swagger UI shows the endpoints in this order.
_TAGS: Final = [
    {"name": "keys", "description": "Write to the leader, and read from any node."},
    {"name": "admin", "description": "The write quorum, link delays and replicas. Leader only."},
    {"name": "operations", "description": "The health, data and metrics of this node."},
    {"name": "failover", "description": "The status, promotion and faults of this node."},
]


class NodeApp(FastAPI):
    """The ASGI application. It serves the key endpoints itself, and passes the rest to FastAPI.

    FastAPI's middleware and router cost more than an entire replicated write: a leader handled
    8,000 writes/s with them, and 15,000 or more without them.
    """

    def __init__(self, node: Node, max_body_bytes: int, **options: Any) -> None:
        super().__init__(**options)
        self.node = node
        self._callers = Callers(node.settings)
        self.direct_calls = DirectCalls(node, self._callers)
        self._keys = keys.KeyEndpoint(node)
        self._batches = batch.BatchEndpoint(node)
        self._max_body_bytes = max_body_bytes

    @override
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answers one request, WebSocket or lifespan."""
        if scope["type"] == "lifespan":
            await super().__call__(scope, receive, send)
            return
        try:
            self._callers.check(scope)
            if not self.node.has_started:
                raise NotAttemptedError(_NOT_STARTED, reason="forming")
            if self.node.isolation.concerns(scope):
                await self.node.isolation.ignore(receive)
                return
        except StoreError as error:
            await error_response(error)(scope, receive, send)
            return
        if scope["type"] != "http":
            await super().__call__(scope, receive, send)
        elif scope["path"].startswith(PREFIX):
            await self._keys(scope, receive, send)
        elif scope["path"] == batch.PATH:
            await self._batches(scope, receive, send)
        else:
            method, headers = scope["method"], scope["headers"]
            if not scope["path"].startswith(NODES_ONLY):
                headers = declared_as_json(headers)
            await self._answer(
                {**scope, "method": served_as(method), "headers": headers},
                _limit_body(receive, self._max_body_bytes),
                _Answer(send, has_body=method != "HEAD"),
            )

    async def _answer(self, scope: Scope, receive: Receive, answer: _Answer) -> None:
        """Passes a request to FastAPI; responds with an error if the node stops meanwhile.

        Otherwise uvicorn would respond as if the node had a bug, and not in the API's error format.
        """
        try:
            await super().__call__(scope, receive, answer)
        except asyncio.CancelledError:
            if not self.node.is_draining:
                raise
            if not answer.has_begun:
                error = _shutdown_error(scope["method"], scope["path"])
                await error_response(error)(scope, receive, answer)


def _shutdown_error(method: str, path: str) -> StoreError:
    """Returns the error for a request that was still in progress when the node stopped."""
    call = f"The node shut down during {method} {path}"
    if method in _READS:
        return NotAttemptedError(f"{call}. Send the request to another node.", reason="draining")
    return OutcomeUnknownError(
        f"{call}. The request may still take effect, so check GET /admin/status on another node "
        "before you repeat it."
    )


def _limit_body(receive: Receive, max_bytes: int) -> Receive:
    """Returns a ``receive`` that raises an error once a request's body is too long."""
    size = 0

    async def limited() -> Message:
        nonlocal size
        message = await receive()
        size += len(message.get("body", b""))
        if size > max_bytes:
            raise HTTPException(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        return message

    return limited


class _Answer:
    """A ``send`` that lets other requests run between two parts of a long response.

    If the client has disconnected, uvicorn's own ``send`` returns immediately. A dump would then be
    generated to its end, with no other request served meanwhile.

    The response to a ``HEAD`` ends with its headers. Uvicorn then reports that the client has
    disconnected, and the rest is not generated.
    """

    def __init__(self, send: Send, *, has_body: bool) -> None:
        self.has_begun = False
        self._has_body = has_body
        self._has_ended = False
        self._send = send

    async def __call__(self, message: Message) -> None:
        self.has_begun = True
        if not self._has_body and message["type"] == "http.response.body":
            if not self._has_ended:
                self._has_ended = True
                await self._send({**message, "body": b"", "more_body": False})
        else:
            await self._send(message)
        if message.get("more_body"):
            await asyncio.sleep(0)


def create_app(
    settings: Settings, on_start_failure: Callable[[StorageError], None] | None = None
) -> NodeApp:
    """Returns the ASGI application of a node, which starts and stops the node.

    Args:
        settings: The node's settings.
        on_start_failure: Called if the data on disk cannot be used; must exit the process. Without
            it, the server gets the error and shows a traceback.
    """
    node = Node(settings)

    @contextlib.asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        ask_for_short_ticks()
        try:
            node.start()
        except StorageError as error:
            if on_start_failure is not None:
                on_start_failure(error)
            raise
        yield
        await node.stop()

    app = NodeApp(
        node,
        settings.max_body_bytes,
        title="Quorumeter's key-value store",
        version=__version__,
        lifespan=lifespan,
        redirect_slashes=False,
        openapi_url=docs.OPENAPI_PATH,
        docs_url=None,
        redoc_url=None,
    )
    app.router.routes.extend(docs.routes())
    app.router.routes.extend(replication.routes(node))
    app.include_router(ops.router(node))
    app.include_router(metrics.router(node))
    app.include_router(admin.router(node))
    app.include_router(failover.router(node))
    install_error_handlers(app)
    app.openapi = lambda: _openapi(app)  # type: ignore[method-assign]
    return app


def _openapi(app: NodeApp) -> dict[str, Any]:
    """Returns the OpenAPI description of all endpoints, including those for keys."""
    if app.openapi_schema is None:
        document = get_openapi(
            title=app.title,
            version=app.version,
            description=(
                "A replicated key-value store with a write quorum that can be changed while "
                "it runs."
            ),
            tags=_TAGS,
            routes=[*keys.documented.routes, *app.routes],
        )
        _drop_framework_errors(document)
        if app.node.settings.cluster_token is not None:
            _declare_token(document)
        app.openapi_schema = document
    return app.openapi_schema


def _drop_framework_errors(document: dict[str, Any]) -> None:
    """Removes FastAPI's error 422 for bad input: this API answers with 400 `malformed`."""
    for operations in document["paths"].values():
        for operation in operations.values():
            if "HTTPValidationError" in str(operation["responses"].get("422")):
                del operation["responses"]["422"]
    for name in ("HTTPValidationError", "ValidationError"):
        document["components"]["schemas"].pop(name, None)


def _declare_token(document: dict[str, Any]) -> None:
    """Marks the endpoints that need the token, for generated clients and the "Authorize" button."""
    document["components"]["securitySchemes"] = {
        "token": {"type": "http", "scheme": "bearer", "description": "The node's `CLUSTER_TOKEN`."}
    }
    for operations in document["paths"].values():
        for operation in operations.values():
            if str(UnauthorizedError.http_status) in operation["responses"]:
                operation["security"] = [{"token": []}]
