"""PUT, GET and DELETE of one key: the hot path, as a plain ASGI endpoint.

FastAPI's validation and serialization would cost more than the write itself. The functions at the
end of this module are never called: they only describe these endpoints to OpenAPI.
"""

import logging
from collections.abc import Callable
from typing import Annotated, Final, Literal, NamedTuple

from fastapi import APIRouter, Header, Path, Query
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from kv_app.api.answers import document_errors, encode_json, error_response, send_ok
from kv_app.api.bodies import ReadBody, WriteBody
from kv_app.api.requests import (
    ACKNOWLEDGED,
    AFTER_PATTERN,
    check_key,
    check_value,
    decode_value,
    idempotency_key_of,
    key_of,
    read_body,
    read_options,
)
from kv_app.api.schemas import PutRequest, ReadAnswer, WriteAnswer
from kv_app.core.bounds import MAX_IDEMPOTENCY_KEY_BYTES
from kv_app.core.log import LogRecord
from kv_app.core.messages import Operation
from kv_app.errors import (
    IdempotencyConflictError,
    InternalError,
    MalformedError,
    MethodNotAllowedError,
    NotAttemptedError,
    NotConfirmedError,
    NotFoundError,
    NotLeaderError,
    OutcomeUnknownError,
    PositionNotReachedError,
    StoreError,
    TooLargeError,
    TooManyInFlightError,
)
from kv_app.roles.node import Node
from kv_app.roles.write_path import WritePath

logger = logging.getLogger("kv_app.api")


_READS: Final = frozenset({"GET", "HEAD"})
_WRITES: Final = frozenset({"PUT", "DELETE"})


class KeyEndpoint:
    """The ASGI application for ``/kv/{key}``."""

    def __init__(self, node: Node) -> None:
        self._node = node

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        method = scope["method"]
        try:
            if method in _WRITES:
                body = await self._write(scope, receive)
            else:
                if scope["query_string"]:
                    await self._wait(method, scope)
                body = self.read(scope)
        except StoreError as error:
            await refusal(self._node, error, is_write=method in _WRITES)(scope, receive, send)
        except Exception:
            logger.exception("A %s request for a key failed.", method)
            bug = bug_error(f"The {method} request")
            await refusal(self._node, bug, is_write=method in _WRITES)(scope, receive, send)
        else:
            await send_ok(send, body)

    async def _wait(self, method: str, scope: Scope) -> None:
        """Waits until the node can answer a read with ``after`` or ``consistency``."""
        if method not in _READS:
            return
        position, is_linearizable = read_options(scope["query_string"])
        key = key_of(scope)
        check_key(key, self._node.settings.max_key_bytes)
        if position is not None:
            await self._node.wait_reached(key, position)
        if is_linearizable:
            leader = self._node.require_leader()
            await leader.voters.confirm()
            if self._node.leader is not leader:  # superseded meanwhile
                raise NotConfirmedError(
                    "This node is no longer the leader. Send the read to the current leader."
                )

    def read(self, scope: Scope) -> bytes:
        """Returns the JSON of a key's value.

        Raises:
            StoreError: The key has no value, or the request is invalid.
        """
        method = scope["method"]
        if method not in _READS:
            raise MethodNotAllowedError(
                f"{method} is not allowed on a key. See /docs for the API.",
                allow="GET, HEAD, PUT, DELETE",
            )
        key = key_of(scope)
        check_key(key, self._node.settings.max_key_bytes)
        version = self._node.read(key)
        if version is None:
            raise NotFoundError(f"The key {key!r} does not exist.")
        if version.value is None:
            raise NotFoundError(
                f"The key {key!r} was deleted.", epoch=version.epoch, seq=version.seq
            )
        return encode_json(ReadBody(key, version.value, version.epoch, version.seq))

    async def _write(self, scope: Scope, receive: Receive) -> bytes:
        node, settings = self._node, self._node.settings
        leader = node.require_leader()  # before a long body is read for nothing
        check_key(key_of(scope), settings.max_key_bytes)
        await leader.formed(settings.request_timeout_s)
        appended = self.append(scope, await read_body(receive, settings.max_body_bytes))
        if not appended.record.committed:
            await appended.writes.wait_committed(appended.record)
        return appended.answer()

    def append(self, scope: Scope, body: bytes) -> Appended:
        """Appends the write of a request to the log.

        Raises:
            StoreError: The write was not appended.
        """
        node, settings = self._node, self._node.settings
        writes = node.require_leader().writes
        key = key_of(scope)
        check_key(key, settings.max_key_bytes)
        operation, value = Operation.DELETE, None
        if scope["method"] == "PUT":
            operation, value = Operation.PUT, decode_value(body)
            check_value(value, settings.max_value_bytes)
        record = writes.append(operation, key, value, idempotency_key_of(scope))

        def answer() -> bytes:
            node.outcomes[ACKNOWLEDGED] += 1
            entry = record.entry
            return encode_json(WriteBody(key, value, entry.epoch, entry.seq, record.ack_count))

        return Appended(writes, record, answer)


class Appended(NamedTuple):
    """A write that is in the log.

    Attributes:
        writes: Waits for its commit.
        record: Its record in the log.
        answer: Called after the commit: counts the outcome, and returns the client's JSON.
    """

    writes: WritePath
    record: LogRecord
    answer: Callable[[], bytes]


def bug_error(call: str) -> InternalError:
    """Returns the error for a request that failed with an unexpected exception."""
    return InternalError(f"{call} failed with an internal error. See the node's log.")


def refusal(node: Node, error: StoreError, *, is_write: bool) -> Response:
    """Returns an error response; for a write, with the acknowledgments and the required k."""
    if not is_write:
        return error_response(error)
    node.outcomes[error.code] += 1
    required = node.leader.write_quorum if node.leader is not None else None
    return error_response(error, follower_acks=0, required=required)


# --- the calls, as OpenAPI describes them -------------------------------------------------------

documented: Final = APIRouter(tags=["keys"])

KeyPath = Annotated[
    str,
    Path(
        description=(
            "Everything after `/kv/` in the path. A key is non-empty UTF-8 text, and may contain "
            "slashes."
        ),
        openapi_examples={"greeting": {"value": "greeting"}},
    ),
]
IdempotencyKey = Annotated[
    str | None,
    Header(
        description=(
            "A unique ID for this write, in printable ASCII. A retry with the same ID is not "
            "applied again, as long as the cluster still remembers the ID (see "
            "`IDEMPOTENCY_KEYS`)."
        ),
        min_length=1,
        max_length=MAX_IDEMPOTENCY_KEY_BYTES,
        pattern="^[ -~]+$",
    ),
]
After = Annotated[
    str | None,
    Query(
        description=(
            "The `EPOCH.SEQ` from the response to a write. The read waits until this node has "
            "that write or a newer one."
        ),
        pattern=AFTER_PATTERN,
    ),
]
Consistency = Annotated[
    Literal["linearizable"] | None,
    Query(
        description=(
            "Requests a linearizable read, which only the leader serves. The value is at "
            "least as new as every write that was acknowledged, and every linearizable read "
            "that completed, before this read began. The leader first asks its followers to "
            "confirm that it is still the leader."
        )
    ),
]
_WRITE_FAILURES: Final = (
    MalformedError,
    NotLeaderError,
    TooLargeError,
    IdempotencyConflictError,
    TooManyInFlightError,
    InternalError,
    NotAttemptedError,
    OutcomeUnknownError,
)
WRITE_ERRORS: Final = document_errors(*_WRITE_FAILURES)
WRITE_OUTCOMES: Final = (ACKNOWLEDGED, *(error.code for error in _WRITE_FAILURES))


@documented.put("/kv/{key}", responses=WRITE_ERRORS)
def put(key: KeyPath, body: PutRequest, idempotency_key: IdempotencyKey = None) -> WriteAnswer:
    """Writes a value, and responds once k followers have acknowledged the write."""
    raise NotImplementedError


@documented.get(
    "/kv/{key}",
    responses=document_errors(
        MalformedError,
        NotLeaderError,
        NotFoundError,
        NotConfirmedError,
        PositionNotReachedError,
        TooLargeError,
        TooManyInFlightError,
        InternalError,
        NotAttemptedError,
    ),
)
def get(key: KeyPath, after: After = None, consistency: Consistency = None) -> ReadAnswer:
    """Reads a key.

    The leader returns the newest committed value. A follower returns the newest value that it has
    received, which may be stale or not yet committed.
    """
    raise NotImplementedError


@documented.delete("/kv/{key}", responses=WRITE_ERRORS)
def delete(key: KeyPath, idempotency_key: IdempotencyKey = None) -> WriteAnswer:
    """Deletes a key, and responds once k followers have acknowledged the write.

    Deleting a key that does not exist also succeeds.
    """
    raise NotImplementedError
