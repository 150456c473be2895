"""The fast path for the key endpoints: the connection answers them itself, without ASGI.

Most of a leader's time per write went to ASGI: a task, a future, an event and ten calls per
request. Here a write is answered in the event loop iteration in which it commits. This path handles
only requests that arrived in one read and need not be refused; the application gets all others.
Both produce the same responses, byte for byte.
"""

import logging
from typing import Final, Protocol

from starlette.types import Scope
from uvicorn.server import ServerState

from kv_app.api.access import Callers
from kv_app.api.answers import OkAnswers, encode_response
from kv_app.api.batch import PATH, BatchEndpoint
from kv_app.api.keys import Appended, KeyEndpoint, bug_error, refusal
from kv_app.api.requests import PREFIX
from kv_app.errors import StoreError
from kv_app.roles.node import Node

logger = logging.getLogger("kv_app.api")

_KEYS: Final = PREFIX.encode()
_BATCHES: Final = PATH.encode()
_METHODS: Final = frozenset({b"PUT", b"GET", b"DELETE"})


class Connection(Protocol):
    """The connection that a request came on.

    Attributes:
        server_state: Provides the default headers of each response.
    """

    server_state: ServerState

    def answer(self, data: bytes, *, is_last: bool) -> None:
        """Sends a complete response, and proceeds to the next request."""


class DirectCalls:
    """Answers requests without the application, if the response would be the same."""

    def __init__(self, node: Node, callers: Callers) -> None:
        self._node = node
        self._callers = callers
        self._keys, self._batches = KeyEndpoint(node), BatchEndpoint(node)
        self._answers = OkAnswers()

    @staticmethod
    def takes(method: bytes, url: bytes) -> bool:
        """Returns whether a request with this request line may be answered here."""
        if url.startswith(_KEYS):
            return method in _METHODS and url.isascii() and b"?" not in url
        return url == _BATCHES and method == b"POST"

    def begin(self, connection: Connection, scope: Scope, body: bytes) -> DirectCall | None:
        """Answers a complete request, now or when its write commits.

        Returns:
            None if the application has to answer. Then nothing was done.
        """
        call = DirectCall(self._node, connection, self._answers)
        try:
            self._callers.check(scope)
            if scope["method"] == "GET":
                call.end(self._keys.read(scope))
                return call
            endpoint = self._batches if scope["method"] == "POST" else self._keys
            call.appended = appended = endpoint.append(scope, body)
        except StoreError:
            return None
        except Exception:
            method, path = scope["method"], scope["path"]
            if method == "GET":
                return None
            # The write may be in the log: if the application tried again, it could be there twice.
            logger.exception("%s %s failed.", method, PATH if path == PATH else "/kv/{key}")
            call.set_exception(bug_error("The batch" if path == PATH else f"The {method} request"))
            return call
        if appended.record.committed:
            call.set_result(None)
            return call
        try:
            appended.writes.notify_on_commit(appended.record, call)
        except StoreError as error:
            call.set_exception(error)
        return call


class _NoEvent:
    """An event that uvicorn sets, and for which nothing waits."""

    def set(self) -> None: ...


class DirectCall:
    """A request that is answered without the application, with the attributes that uvicorn needs.

    Attributes:
        appended: Its write.
        response_complete: True once it is answered.
        disconnected: True if the client has disconnected.
        keep_alive: False if the server is stopping, so the connection closes after the response.
    """

    scope = None
    response_started = waiting_for_100_continue = False
    message_event = _NoEvent()

    def __init__(self, node: Node, connection: Connection, answers: OkAnswers) -> None:
        self.appended: Appended
        self.response_complete = self.disconnected = False
        self.keep_alive = True
        self._node, self._connection, self._answers = node, connection, answers

    def done(self) -> bool:
        return self.response_complete

    def set_result(self, _result: None, /) -> None:
        """Answers that the write is committed."""
        self.end(self.appended.answer())

    def set_exception(self, error: StoreError, /) -> None:
        """Answers with an error: the outcome of the write is unknown."""
        self.response_complete = True
        response = refusal(self._node, error, is_write=True)
        headers = [*self._connection.server_state.default_headers, *response.raw_headers]
        is_last = not self.keep_alive
        answer = encode_response(
            response.status_code, headers, bytes(response.body), is_last=is_last
        )
        self._connection.answer(answer, is_last=is_last)

    def end(self, body: bytes) -> None:
        """Answers with status 200 and a body of JSON."""
        self.response_complete = True
        connection, is_last = self._connection, not self.keep_alive
        answer = self._answers.make(connection.server_state.default_headers, body, is_last=is_last)
        connection.answer(answer, is_last=is_last)
