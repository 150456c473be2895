"""Reads the key, value, headers and query of a request, and checks their limits."""

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qsl, unquote_to_bytes

import msgspec
from starlette.types import Receive, Scope

from kv_app.api.bodies import PutBody
from kv_app.core.bounds import MAX_IDEMPOTENCY_KEY_BYTES
from kv_app.core.membership import Position
from kv_app.core.messages import DECODE_ERRORS
from kv_app.errors import MalformedError, TooLargeError

# The outcome of a committed write, as ``/metrics`` counts it.
ACKNOWLEDGED = "acknowledged"
PREFIX: Final = "/kv/"
# Both numbers fit into 64 bits.
AFTER_PATTERN: Final = r"^([1-9][0-9]{0,17})\.([1-9][0-9]{0,17})$"
_AFTER: Final = re.compile(AFTER_PATTERN, re.ASCII)
# Headers that change the meaning of a write (RFC 9110, 8.4, 13.1 and 14.5). If the node ignored
# them, it would write something other than what the client intends.
_CHANGES_MEANING: Final = frozenset({
    b"content-encoding", b"content-range",
    b"if-match", b"if-none-match", b"if-modified-since", b"if-unmodified-since",
})  # fmt: skip
_decode_put: Final = msgspec.json.Decoder(PutBody).decode


def key_of(scope: Scope) -> str:
    """Returns the key of a request: its decoded path after ``/kv/``.

    Raises:
        MalformedError: The key is not UTF-8.
    """
    raw: bytes = scope.get("raw_path") or b""
    if b"%" not in raw:
        return str(scope["path"])[len(PREFIX) :]
    # Not from ``path``: in it, the server replaces bytes that are not UTF-8, and two keys could
    # become one. A % without two hexadecimal digits stands for itself.
    try:
        return unquote_to_bytes(raw).decode()[len(PREFIX) :]
    except UnicodeDecodeError:
        raise MalformedError(
            "The key in the path is not valid UTF-8. Encode the key as UTF-8, then percent-encode "
            "it."
        ) from None


def read_options(query: bytes) -> tuple[Position | None, bool]:
    """Returns the position of ``after=EPOCH.SEQ``, and whether ``consistency=linearizable`` is set.

    Raises:
        MalformedError: A parameter is unknown, invalid or given twice. If the node ignored it, the
            client would get less than it asked for, and not notice.
    """
    options = parse_qsl(query.decode("latin-1"), keep_blank_values=True)
    position, is_linearizable = None, False
    for name, text in options:
        if name == "consistency":
            if text != "linearizable" or is_linearizable:
                raise MalformedError(
                    "The parameter consistency must appear once, with the value linearizable. "
                    "Omit it for an ordinary read."
                )
            is_linearizable = True
            continue
        if name != "after":
            raise MalformedError(
                f"The parameter {name[:80]!r} is unknown. A read accepts only after=EPOCH.SEQ and "
                "consistency=linearizable."
            )
        match = _AFTER.fullmatch(text)
        if match is None or position is not None:
            raise MalformedError(
                "The parameter after must appear once, with the EPOCH.SEQ of a write, such as "
                "after=1.42."
            )
        position = int(match[1]), int(match[2])
    return position, is_linearizable


async def read_body(receive: Receive, max_bytes: int) -> bytes:
    """Reads a request's body.

    Raises:
        TooLargeError: The body exceeds the limit; the rest is not read.
        MalformedError: The client disconnected before the end.
    """
    message = await receive()
    body: bytes = message.get("body", b"")
    if message.get("more_body"):
        parts, size = [body], len(body)
        while message.get("more_body") and size <= max_bytes:
            message = await receive()
            parts.append(message.get("body", b""))
            size += len(parts[-1])
        body = b"".join(parts)
    if len(body) > max_bytes:
        raise TooLargeError(
            f"The request body is larger than {max_bytes} bytes. Send a smaller body, or increase "
            "MAX_BODY_BYTES.",
            limit="MAX_BODY_BYTES",
        )
    if message["type"] == "http.disconnect":
        raise MalformedError("The client disconnected before the request was complete.")
    return body


def decode_value(body: bytes) -> str:
    """Returns the value in the body of a put.

    If ``value`` appears twice, the last one is used. Other fields are ignored.

    Raises:
        MalformedError: The body is not ``{"value": "…"}``.
    """
    try:
        return _decode_put(body).value
    except DECODE_ERRORS as error:
        raise MalformedError(
            f'The request body is invalid: {error}. It must have the form {{"value": "…"}}.'
        ) from None


def idempotency_key_of(scope: Scope) -> str | None:
    """Returns the ``Idempotency-Key`` of a write, None if it has none.

    Raises:
        MalformedError: The key is invalid, or there are two that differ; or another header changes
            the meaning of the write, such as ``If-Match``.
    """
    idempotency_key: str | None = None
    for name, value in scope["headers"]:
        if name == b"idempotency-key":
            key = checked_idempotency_key(value.decode("latin-1"))
            if idempotency_key is not None and idempotency_key != key:
                raise MalformedError(
                    "The request has two different Idempotency-Key headers. Send only one."
                )
            idempotency_key = key
        elif name in _CHANGES_MEANING and value.lower() != b"identity":
            header = name.decode().title()
            raise MalformedError(f"The header {header} is not supported on a write. Remove it.")
    return idempotency_key


def checked_idempotency_key(text: str) -> str:
    """Returns an idempotency key; raises MalformedError if it is invalid."""
    if not 0 < len(text) <= MAX_IDEMPOTENCY_KEY_BYTES or not (
        text.isascii() and text.isprintable()
    ):
        raise MalformedError(
            f"Idempotency-Key must be 1 to {MAX_IDEMPOTENCY_KEY_BYTES} printable ASCII characters."
        )
    return text


def declared_as_json(headers: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Returns the headers of a client's request with JSON as their ``Content-Type``.

    A client's body is always JSON, but ``curl -d`` declares a form, which FastAPI would not parse.
    Real forms on other sites' pages are refused earlier, by their ``Origin``.
    """
    others = [(name, value) for name, value in headers if name != b"content-type"]
    return [*others, (b"content-type", b"application/json")]


def media_type_of(headers: Iterable[tuple[bytes, bytes]]) -> str:
    """Returns the ``Content-Type`` of a request without its parameters; empty if it has none."""
    kind = next((value for name, value in headers if name == b"content-type"), b"")
    return kind.partition(b";")[0].strip().lower().decode("latin-1")


def check_key(key: str, max_bytes: int) -> None:
    """Checks that a key is not empty, and not longer than ``MAX_KEY_BYTES``."""
    if not key:
        raise MalformedError("The key must not be empty.")
    # A character has at most 4 bytes in UTF-8, so most texts need not be encoded to be counted.
    if len(key) * 4 > max_bytes and (size := len(key.encode())) > max_bytes:
        raise _too_large("key", size, max_bytes, "MAX_KEY_BYTES")


def check_value(value: str, max_bytes: int) -> None:
    """Checks that a value is not longer than ``MAX_VALUE_BYTES``."""
    if len(value) * 4 > max_bytes and (size := len(value.encode())) > max_bytes:
        raise _too_large("value", size, max_bytes, "MAX_VALUE_BYTES")


def _too_large(noun: str, size: int, max_bytes: int, limit: str) -> TooLargeError:
    return TooLargeError(
        f"The {noun} has {size} bytes, but the limit is {max_bytes}. Use a shorter {noun}, or "
        f"increase {limit}.",
        limit=limit,
    )
