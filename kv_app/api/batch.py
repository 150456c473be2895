"""``POST /kv``: a batch of operations as one write, as a plain ASGI endpoint."""

import logging
from collections.abc import Sequence
from typing import Final

import msgspec
from starlette.types import Receive, Scope, Send

from kv_app.api.answers import encode_json, error_response, send_ok
from kv_app.api.bodies import BatchBody, BatchOperation, BatchResults, WriteBody
from kv_app.api.keys import WRITE_ERRORS, Appended, IdempotencyKey, bug_error, documented, refusal
from kv_app.api.requests import (
    ACKNOWLEDGED,
    check_key,
    check_value,
    idempotency_key_of,
    read_body,
)
from kv_app.api.schemas import BatchAnswer, BatchRequest
from kv_app.core.bounds import MAX_VALUE_LIMIT_BYTES
from kv_app.core.messages import DECODE_ERRORS, Change, Operation
from kv_app.errors import MalformedError, MethodNotAllowedError, StoreError, TooLargeError
from kv_app.roles.node import Node

logger = logging.getLogger("kv_app.api")

PATH: Final = "/kv"
# A batch is one entry, which must fit into a frame of the replication channel, as the longest value
# does. This limits its JSON, which is longer than the entry.
MAX_BATCH_BYTES: Final = MAX_VALUE_LIMIT_BYTES
_SHAPE: Final = '{"operations": [{"op": "put", "key": "…", "value": "…"}, …]}'
_decode: Final = msgspec.json.Decoder(BatchBody).decode


class BatchEndpoint:
    """The ASGI application for ``/kv``."""

    def __init__(self, node: Node) -> None:
        self._node = node

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        method, node = scope["method"], self._node
        if method != "POST":
            not_allowed = MethodNotAllowedError(
                f"{method} is not allowed on {PATH}. See /docs for the API.", allow="POST"
            )
            await error_response(not_allowed)(scope, receive, send)
            return
        try:
            body = await self._write(scope, receive)
        except StoreError as error:
            await refusal(node, error, is_write=True)(scope, receive, send)
        except Exception:
            logger.exception("%s %s failed.", method, PATH)
            await refusal(node, bug_error("The batch"), is_write=True)(scope, receive, send)
        else:
            await send_ok(send, body)

    async def _write(self, scope: Scope, receive: Receive) -> bytes:
        settings = self._node.settings
        leader = self._node.require_leader()  # before a long body is read for nothing
        await leader.formed(settings.request_timeout_s)
        appended = self.append(scope, await read_body(receive, settings.max_body_bytes))
        if not appended.record.committed:
            await appended.writes.wait_committed(appended.record)
        return appended.answer()

    def append(self, scope: Scope, body: bytes) -> Appended:
        """Appends the batch of a request to the log.

        Raises:
            StoreError: The batch was not appended.
        """
        node = self._node
        writes = node.require_leader().writes
        if len(body) > MAX_BATCH_BYTES:
            raise TooLargeError(
                f"The batch has {len(body)} bytes, but the limit is {MAX_BATCH_BYTES}. Split it "
                "into smaller batches.",
                limit="MAX_BATCH_BYTES",
            )
        operations = decode_operations(body)
        changes = self._changes(operations)
        record = writes.append(Operation.BATCH, "", None, idempotency_key_of(scope), changes)

        def answer() -> bytes:
            node.outcomes[ACKNOWLEDGED] += 1
            epoch, seq, acks = record.entry.epoch, record.entry.seq, record.ack_count
            return encode_json(
                BatchResults(
                    [
                        WriteBody(operation.key, operation.value, epoch, seq, acks)
                        for operation in operations
                    ]
                )
            )

        return Appended(writes, record, answer)

    def _changes(self, operations: Sequence[BatchOperation]) -> tuple[Change, ...]:
        """Returns the changes of a batch, one for each key: the last operation on a key wins.

        Raises:
            StoreError: An operation is invalid, or there are too many.
        """
        settings = self._node.settings
        limit = settings.max_batch_operations
        if len(operations) > limit:
            raise TooLargeError(
                f"The batch has {len(operations)} operations, but the limit is {limit}. Split it "
                "into smaller batches, or increase MAX_BATCH_OPERATIONS.",
                limit="MAX_BATCH_OPERATIONS",
            )
        changes: dict[str, str | None] = {}
        for number, operation in enumerate(operations):
            key, value = operation.key, operation.value
            try:
                check_key(key, settings.max_key_bytes)
                if value is not None:
                    check_value(value, settings.max_value_bytes)
            except StoreError as error:
                message = f"operations[{number}]: {error.message}"
                raise type(error)(message, **error.details) from None
            changes[key] = value
        return tuple([Change(key, value) for key, value in changes.items()])


def decode_operations(body: bytes) -> list[BatchOperation]:
    """Returns the operations in the body of a batch.

    Raises:
        MalformedError: The body is invalid, or has no operation.
    """
    try:
        operations: list[BatchOperation] = _decode(body).operations
    except DECODE_ERRORS as error:
        raise MalformedError(
            f"The request body is invalid: {error}. It must have the form {_SHAPE}."
        ) from None
    if not operations:
        raise MalformedError(
            f"The batch is empty. Send at least one operation, in the form {_SHAPE}."
        )
    return operations


@documented.post("/kv", responses=WRITE_ERRORS)
def batch(body: BatchRequest, idempotency_key: IdempotencyKey = None) -> BatchAnswer:
    """Changes several keys in one write, and responds once k followers have acknowledged it."""
    raise NotImplementedError
