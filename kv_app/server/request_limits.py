"""Checks of a request before the application sees it. Pure."""

from collections.abc import Iterable

from kv_app.errors import MalformedError, StoreError, TooLargeError

# For the request line and the headers, and for the bytes between two parts of a body.
MAX_HEAD_BYTES = 64 * 1024
# How many requests on one connection may wait for the responses to earlier ones.
MAX_PIPELINED_REQUESTS = 128
MAX_REASON_CHARS = 200
_FRAMING = frozenset({b"connection", b"content-length", b"transfer-encoding"})

type Headers = Iterable[tuple[bytes, bytes]]


def check_head(url: bytes, headers: Headers, received_bytes: int) -> None:
    """Checks a complete head.

    Args:
        url: The path and the query.
        headers: The name and value of each header.
        received_bytes: The size of the request so far, which bounds the size of the head.

    Raises:
        MalformedError: The URL has a fragment, which is not allowed (RFC 9112, 3.2).
        TooLargeError: The head exceeds ``MAX_HEAD_BYTES``.
    """
    if b"#" in url:
        raise MalformedError("The path must not contain #. Encode it as %23.")
    if received_bytes <= MAX_HEAD_BYTES:
        return
    if len(url) + sum(len(name) + len(value) + 4 for name, value in headers) > MAX_HEAD_BYTES:
        raise head_too_large()


def check_announced_size(headers: Headers, max_bytes: int) -> None:
    """Raises TooLargeError if the ``Content-Length``, which is a number, exceeds ``max_bytes``."""
    if next((int(value) for name, value in headers if name == b"content-length"), 0) > max_bytes:
        raise TooLargeError(
            f"The request body is larger than {max_bytes} bytes. Send a smaller body, or increase "
            "MAX_BODY_BYTES.",
            limit="MAX_BODY_BYTES",
        )


def opens_websocket(method: bytes, headers: Headers) -> bool:
    """Returns whether an upgrade request opens a WebSocket (RFC 6455, 4.2.1).

    Raises:
        MalformedError: The request is an invalid handshake of a WebSocket, or a ``CONNECT``.
    """
    by_name = dict(headers)
    is_websocket = by_name.get(b"upgrade", b"").lower() == b"websocket"
    if not is_websocket and method != b"CONNECT":
        return False
    is_handshake = (
        by_name.get(b"sec-websocket-version") == b"13" and b"sec-websocket-key" in by_name
    )
    if not (is_websocket and is_handshake and method == b"GET"):
        raise MalformedError(
            "The request is not a valid WebSocket handshake (RFC 6455). The node supports only "
            "HTTP/1.1 and WebSocket."
        )
    return True


def framing_of(headers: Headers) -> bytes:
    """Returns a head with only the headers on which reading the body and the connection depend."""
    lines = [b"%s: %s\r\n" % header for header in headers if header[0] in _FRAMING]
    return b"POST / HTTP/1.1\r\n%s\r\n" % b"".join(lines)


def check_pipeline(length: int) -> None:
    """Raises MalformedError if too many requests wait on a connection."""
    if length >= MAX_PIPELINED_REQUESTS:
        raise MalformedError(
            f"This connection has more than {MAX_PIPELINED_REQUESTS} pipelined requests. Wait for "
            "responses before you send more."
        )


def head_too_large() -> TooLargeError:
    return TooLargeError(
        f"The request line and headers are larger than {MAX_HEAD_BYTES} bytes. Send a shorter "
        "path or fewer headers.",
        limit="MAX_HEAD_BYTES",
    )


def too_slow(timeout_s: float) -> MalformedError:
    return MalformedError(
        f"The request did not arrive completely within {timeout_s:g} s. Send it without pauses, "
        "or increase REQUEST_READ_TIMEOUT_S."
    )


def unreadable(error: Exception) -> StoreError:
    """Returns the error for a request at which the parser stopped.

    If a callback of ours raised a ``StoreError``, that is the context of the parser's error.
    """
    why = error.__context__ or error
    if isinstance(why, StoreError):
        return why
    return MalformedError(f"The request is not valid HTTP/1.1: {str(why)[:MAX_REASON_CHARS]}.")
