"""The node's responses: JSON over plain ASGI, and one format for all errors."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from http import HTTPStatus
from typing import Any, Final

import msgspec
from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.responses import Response
from starlette.routing import BaseRoute, Match
from starlette.types import Send
from uvicorn.protocols.http.httptools_impl import STATUS_LINE

from kv_app.api.schemas import ErrorBody
from kv_app.errors import (
    InternalError,
    MalformedError,
    MethodNotAllowedError,
    StoreError,
    TooLargeError,
    UnauthorizedError,
    UnknownPathError,
)

_METHODS: Final = ("DELETE", "GET", "HEAD", "OPTIONS", "POST", "PUT")
_JSON_HEADER = (b"content-type", b"application/json")
# A reference: from a model, FastAPI would build a validator for each error of each call.
_ERROR_CONTENT: Final = {
    "application/json": {"schema": {"$ref": f"#/components/schemas/{ErrorBody.__name__}"}}
}
encode_json: Final = msgspec.json.Encoder().encode

Headers = Iterable[tuple[bytes, bytes]]


def without_keep_alive(headers: Headers) -> list[tuple[bytes, bytes]]:
    """Returns the headers of a response after which the connection is closed.

    Some clients, such as ``ab -k``, trust ``Keep-Alive`` more than ``Connection: close``.
    """
    return [header for header in headers if header[0] != b"keep-alive"]


def encode_response(status: int, headers: Headers, body: bytes, *, is_last: bool = False) -> bytes:
    """Returns a complete HTTP/1.1 response, with the bytes that uvicorn would send in parts.

    Args:
        status: Its status.
        headers: All headers but ``Connection``.
        body: Its body.
        is_last: True if the connection is closed after it.
    """
    parts = [STATUS_LINE[status]]
    for name, value in without_keep_alive(headers) if is_last else headers:
        parts += (name, b": ", value, b"\r\n")
    parts += (b"connection: close\r\n\r\n" if is_last else b"\r\n", body)
    return b"".join(parts)


class OkAnswers:
    """Builds complete JSON responses with status 200; joins their shared headers only once."""

    def __init__(self) -> None:
        self._headers: Headers = ()
        self._head = b""

    def make(self, headers: Headers, body: bytes, *, is_last: bool) -> bytes:
        """Returns a response.

        Args:
            headers: The server's headers for all responses; a new list whenever they change.
            body: JSON.
            is_last: True if the connection is closed after it.
        """
        if is_last:
            length = (b"content-length", b"%d" % len(body))
            return encode_response(200, [*headers, _JSON_HEADER, length], body, is_last=True)
        if headers is not self._headers:
            self._headers, self._head = (
                headers,
                encode_response(200, [*headers, _JSON_HEADER], b"")[:-2],
            )
        return b"".join((self._head, b"content-length: %d\r\n\r\n" % len(body), body))


async def send_ok(send: Send, body: bytes) -> None:
    """Sends a JSON response with status 200."""
    headers = [_JSON_HEADER, (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body})


async def in_turns(parts: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Yields the parts of a long response, and lets other tasks run after each.

    The server itself waits only for a client that reads slowly. And Starlette would run a plain
    generator in a thread, although it reads the event loop's data.
    """
    for part in parts:
        yield part
        await asyncio.sleep(0)


def error_response(error: StoreError, **defaults: object) -> Response:
    """Returns an error as a response; see ``StoreError.to_body`` for ``defaults``."""
    body, headers = encode_json(error.to_body(**defaults)), _headers_of(error)
    return Response(body, error.http_status, headers, media_type="application/json")


def encode_final_error(error: StoreError) -> bytes:
    """Returns an error as a complete HTTP/1.1 response, after which the connection is closed."""
    response = error_response(error)
    return encode_response(
        response.status_code, response.raw_headers, bytes(response.body), is_last=True
    )


def _headers_of(error: StoreError) -> dict[str, str]:
    """Returns the headers that HTTP requires with an error (RFC 9110, 11.6.1 and 15.5.6)."""
    match error:
        case UnauthorizedError():
            return {"WWW-Authenticate": "Bearer"}
        case MethodNotAllowedError():
            return {"Allow": str(error.details["allow"])}
    return {}


def document_errors(*errors: type[StoreError]) -> dict[int | str, dict[str, Any]]:
    """Returns the OpenAPI description of a route's errors, by status."""
    documented: dict[int | str, dict[str, Any]] = {}
    for error in errors:
        first_line = (error.__doc__ or "").partition("\n")[0]  # ``python -OO`` drops docstrings
        text = f"`{error.code}`: {first_line}"
        if error.http_status in documented:
            text = f"{documented[error.http_status]['description']} {text}"
        documented[error.http_status] = {"description": text, "content": _ERROR_CONTENT}
    return documented


def install_error_handlers(app: FastAPI) -> None:
    """Makes FastAPI return all errors in the API's format."""
    app.add_exception_handler(StoreError, _on_error)
    app.add_exception_handler(RequestValidationError, _on_error)
    app.add_exception_handler(HTTPException, _on_error)
    app.add_exception_handler(Exception, _on_error)


async def _on_error(request: Request, error: Exception) -> Response:
    return error_response(_as_store_error(request, error))


def _as_store_error(request: Request, error: Exception) -> StoreError:
    if isinstance(error, StoreError):
        return error
    if isinstance(error, HTTPException):
        return _as_known_status(error, request)
    if isinstance(error, RequestValidationError):
        first = error.errors()[0]
        if first["type"] == "json_invalid":
            return MalformedError(
                f"The request body is not valid JSON: {first['ctx']['error']}. See /docs for an "
                "example."
            )
        place = ".".join(str(part) for part in first["loc"])
        return MalformedError(f"{place}: {first['msg']}.")
    message = (
        f"{request.method} {request.url.path} failed with an internal error. See the node's log."
    )
    return InternalError(message)


def _as_known_status(error: HTTPException, request: Request) -> StoreError:
    method, path = request.method, request.url.path
    match error.status_code:
        case HTTPStatus.NOT_FOUND:
            return UnknownPathError(f"The path {path} does not exist. See /docs for the API.")
        case HTTPStatus.METHOD_NOT_ALLOWED:
            message = f"{method} is not allowed on {path}. See /docs for the API."
            return MethodNotAllowedError(message, allow=", ".join(_allowed(request)))
        case HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            message = (
                "The request body is too large. Send a smaller body, or increase MAX_BODY_BYTES."
            )
            return TooLargeError(message, limit="MAX_BODY_BYTES")
    return MalformedError(f"The request is invalid: {error.detail}.")


def _allowed(request: Request) -> list[str]:
    """Returns the methods that a path accepts. FastAPI would name only those of one route."""
    routes: list[BaseRoute] = request.app.routes
    return [
        method
        for method in _METHODS
        if any(
            route.matches({**request.scope, "method": served_as(method)})[0] is Match.FULL
            for route in routes
        )
    ]


def served_as(method: str) -> str:
    """Returns GET for a HEAD, which gets the same response without the body."""
    return "GET" if method == "HEAD" else method
