"""HTTP/1.1 without I/O, for the clients that speak it."""

from abc import abstractmethod
from collections import deque
from collections.abc import Callable
from typing import Any, ClassVar, NamedTuple
from urllib.parse import urlsplit

import httptools

from orchestration.load.contract.passwords import has_password
from orchestration.load.drivers.base import (
    DriverError,
    WireProtocol,
)

HTTP_OK = 200
_BODY_LENGTHS = frozenset({b"content-length", b"transfer-encoding"})
# The headers of successful answers that were parsed before, with the length of the body. Most
# answers repeat one of them, and looking it up takes a tenth of the time of parsing.
_KNOWN_HEADS: dict[bytes, int] = {}
_MAX_KNOWN_HEADS = 1000


class Encoded(NamedTuple):
    operation: Any
    request: bytes


class HttpConnection:
    """Matches answers to operations; the parser calls the methods that begin with `on_`.

    ``request`` and ``outcome`` are the methods of `HttpProtocol`.
    """

    def __init__(
        self, request: Callable[[Any], bytes], outcome: Callable[[Any, int, bytes], Any]
    ) -> None:
        self.is_open = True
        self._request, self._outcome = request, outcome
        self._asked: deque[Any] = deque()
        self._answers: list[tuple[int, bytes]] = []
        self._parser = httptools.HttpResponseParser(self)
        self._body = b""
        self._has_begun = self._has_head = self._has_length = False

    def send(self, operation: Any) -> bytes:
        if type(operation) is Encoded:
            operation, data = operation
        else:
            data = self._request(operation)
        self._asked.append(operation)
        return data

    def receive(self, data: bytes) -> list[Any]:
        is_only_answer = not self._has_begun and len(self._asked) == 1
        head, _, body = data.partition(b"\r\n\r\n")
        if is_only_answer and _KNOWN_HEADS.get(head) == len(body):
            return [self._outcome(self._asked.popleft(), HTTP_OK, body)]
        answers = self._parse(data)
        if answers is None or len(answers) > len(self._asked):
            # Answers can no longer be matched to operations.
            self.is_open = False
            outcomes: list[Any] = [DriverError("bad_reply", definite=False) for _ in self._asked]
            self._asked.clear()
            return outcomes
        if is_only_answer and self.is_open and answers == [(HTTP_OK, body)]:
            if len(_KNOWN_HEADS) >= _MAX_KNOWN_HEADS:
                _KNOWN_HEADS.clear()
            _KNOWN_HEADS[head] = len(body)
        return [self._outcome(self._asked.popleft(), status, body) for status, body in answers]

    def _parse(self, data: bytes) -> list[tuple[int, bytes]] | None:
        """The status and body of each answer that these bytes complete; None if one is invalid."""
        if data:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserError, httptools.HttpParserUpgrade:
                return None
        else:
            self._end()
            if self._has_begun:
                return None
        answers, self._answers = self._answers, []
        return answers

    def on_message_begin(self) -> None:
        self._has_begun = True

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() in _BODY_LENGTHS:
            self._has_length = True

    def on_headers_complete(self) -> None:
        self._has_head = True

    def on_body(self, data: bytes) -> None:
        self._body += data

    def on_message_complete(self) -> None:
        """Keeps the answer, unless it is an interim one (1xx)."""
        status = self._parser.get_status_code()
        if status >= HTTP_OK:
            self._answers.append((status, self._body))
            self._has_begun = False
            if not self._parser.should_keep_alive():
                self.is_open = False
        self._body, self._has_head, self._has_length = b"", False, False

    def _end(self) -> None:
        """The end of the connection also ends an answer without a length."""
        self.is_open = False
        if self._has_head and not self._has_length:
            self.on_message_complete()


class HttpProtocol(WireProtocol):
    """A node at a URL like http://host:port."""

    example: ClassVar[str]
    default_port: ClassVar[int]
    authorization: ClassVar[str] = "{}"

    def __init__(self, target: str, token: str | None = None) -> None:
        if has_password(target):
            raise ValueError(
                f"The URL contains a password. Use the form {self.example}, without it"
            )
        parts = urlsplit(target)
        if parts.scheme != "http" or not parts.hostname:
            raise ValueError(f"{target!r} is not a valid node URL. Use the form {self.example}")
        self.address = (parts.hostname, parts.port or self.default_port)
        self._target = target
        self._prefix = parts.path.rstrip("/")
        login = f"Authorization: {self.authorization.format(token)}\r\n" if token else ""
        self._head = f" HTTP/1.1\r\nHost: {parts.netloc}\r\n{login}"

    def connection(self) -> HttpConnection:
        return HttpConnection(self.request, self.outcome)

    def ready(self, operation: Any) -> Encoded:
        return Encoded(operation, self.request(operation))

    @abstractmethod
    def request(self, operation: Any) -> bytes: ...

    @staticmethod
    @abstractmethod
    def outcome(operation: Any, status: int, body: bytes) -> Any:
        """The result of an operation or its DriverError, from the answer's status and body."""
