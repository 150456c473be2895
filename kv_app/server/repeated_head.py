"""Reads key requests without the parser if their connection has sent the same head before. Pure.

A client sends the same headers with each request. Parsing them again took a quarter of the leader's
time per write, so they are only compared with the previous ones. The key and the length of the body
may differ.
"""

import re
from typing import Any, Final

from kv_app.api.requests import PREFIX

# A longer head is parsed each time.
MAX_REPEATED_BYTES: Final = 1024
# After this many heads, a connection keeps no new ones: its client does not repeat them.
MAX_HEADS: Final = 16
# The first bytes of a request, which identify its method.
_METHOD_BYTES: Final = 4
MAX_LENGTH_DIGITS: Final = 9
_END: Final = b"\r\n\r\n"
_LENGTH: Final = re.compile(rb"\r\ncontent-length: ([0-9]+)\r\n", re.IGNORECASE)
# Keys that mean the same with and without URL decoding.
_PLAIN_KEY: Final = re.compile(rb"[A-Za-z0-9._~:/-]+")


class RepeatedHeads:
    """The newest head of each method on one connection."""

    def __init__(self) -> None:
        self._heads: dict[bytes, RepeatedHead] = {}
        self._left = MAX_HEADS

    def keep(self, data: bytes, scope: dict[str, Any]) -> None:
        """Keeps the head of a request, if later requests can be compared with it.

        Args:
            data: The bytes that were read.
            scope: The ASGI scope that the parser made of them.
        """
        if self._left and b"idempotency-key" not in dict(scope["headers"]):
            self._left -= 1
            if (head := RepeatedHead.of(data, scope)) is not None:
                self._heads[data[:_METHOD_BYTES]] = head

    def read(self, data: bytes) -> tuple[dict[str, Any], bytes, bytes] | None:
        """Reads a request that repeats a known head.

        Returns:
            The scope of the earlier request, and the path and body of this one. None if the head is
            new, or ``data`` is not exactly one request.
        """
        head = self._heads.get(data[:_METHOD_BYTES])
        path_and_body = head.read(data) if head is not None else None
        return (
            (head.scope, *path_and_body) if head is not None and path_and_body is not None else None
        )


class RepeatedHead:
    """The head of a request, without its key and the length of its body.

    Attributes:
        scope: The ASGI scope of that request.

    Args:
        scope: The same.
        before: The bytes after the path, up to the digits of the ``Content-Length``.
        after: The bytes after these digits; None if the request has no body.
    """

    def __init__(self, scope: dict[str, Any], before: bytes, after: bytes | None) -> None:
        self.scope = scope
        self._start = f"{scope['method']} {PREFIX}".encode()
        self._before, self._after = before, after

    @classmethod
    def of(cls, data: bytes, scope: dict[str, Any]) -> RepeatedHead | None:
        """Returns the head of a request, or None if later requests cannot be compared with it.

        Args:
            data: The bytes that were read: perhaps more or less than the request.
            scope: The ASGI scope of the request.
        """
        start = len(scope["method"]) + 1 + len(scope["raw_path"])
        end = data.find(_END, start, start + MAX_REPEATED_BYTES)
        if end < 0:
            return None
        head = data[start : end + len(_END)]
        length = _LENGTH.search(head)
        if length is None:
            repeated = cls(scope, head, None)
        else:
            repeated = cls(scope, head[: length.start(1)], head[length.end(1) :])
        return repeated if repeated.read(data) is not None else None

    def read(self, data: bytes) -> tuple[bytes, bytes] | None:
        """Returns the path and the body of a request with this head.

        Returns:
            None if ``data`` is not exactly one such request.
        """
        start = self._start
        path_end = data.find(b" ", len(start))
        if not (data.startswith(start) and data.startswith(self._before, path_end)):
            return None
        body_at, size = path_end + len(self._before), 0
        if self._after is not None:
            digits_end = data.find(b"\r", body_at, body_at + MAX_LENGTH_DIGITS + 1)
            digits = data[body_at:digits_end]
            if not (digits.isdigit() and data.startswith(self._after, digits_end)):
                return None
            body_at, size = digits_end + len(self._after), int(digits)
        if len(data) - body_at != size or not _PLAIN_KEY.fullmatch(data, len(start), path_end):
            return None
        return data[start.index(b"/") : path_end], data[body_at:]
