"""The JSON of the key endpoints, decoded and encoded by msgspec. No logic.

``schemas`` describes the same JSON to OpenAPI. Its models would take longer than the write itself.
"""

from typing import ClassVar

import msgspec


class PutBody(msgspec.Struct):
    """Body of ``PUT /kv/{key}``."""

    value: str


class BatchPut(
    msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True, tag_field="op", tag="put"
):
    """An operation of a batch: a put."""

    key: str
    value: str


class BatchDelete(
    msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True, tag_field="op", tag="delete"
):
    """An operation of a batch: a delete, which has no value."""

    key: str
    value: ClassVar[None] = None


BatchOperation = BatchPut | BatchDelete


class BatchBody(msgspec.Struct, forbid_unknown_fields=True):
    """Body of ``POST /kv``."""

    operations: list[BatchOperation]


class WriteBody(msgspec.Struct, gc=False):
    """Response to a committed write."""

    key: str
    value: str | None
    epoch: int
    seq: int
    follower_acks: int
    quorum_met: bool = True


class BatchResults(msgspec.Struct):
    """Response to a committed batch: one result per operation, in the same order."""

    results: list[WriteBody]


class ReadBody(msgspec.Struct, gc=False):
    """Response to ``GET /kv/{key}``."""

    key: str
    value: str
    epoch: int
    seq: int
