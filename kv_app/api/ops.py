"""The endpoints that every node serves: health, readiness, and its data."""

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Annotated

from fastapi import APIRouter, Depends, Query, Request
from fastapi.responses import StreamingResponse

from kv_app.api.access import check_token
from kv_app.api.answers import document_errors, encode_json, in_turns
from kv_app.api.schemas import (
    DigestAnswer,
    HealthAnswer,
    ReadyAnswer,
)
from kv_app.core.bootstrap import Condition
from kv_app.errors import (
    InternalError,
    MalformedError,
    NotReadyError,
    UnauthorizedError,
)
from kv_app.replica.state import BUCKETS, State
from kv_app.roles.node import Node

# A dump is built in chunks of this size, each after the client has read the previous one.
DUMP_KEYS_PER_CHUNK = 1000
DUMP_CHARS_PER_CHUNK = 1 << 18
DIGEST_KEYS_PER_TURN = 1000
_Bucket = Annotated[
    int | None,
    Query(ge=0, lt=BUCKETS, description=("Also return the version of each key in this bucket.")),
]


async def _one_bucket(request: Request, bucket: _Bucket = None) -> int | None:
    """Returns the requested bucket; rejects two values, of which FastAPI would ignore one."""
    if len(set(request.query_params.getlist("bucket"))) > 1:
        raise MalformedError("The parameter bucket has more than one value. Specify one bucket.")
    return bucket


BucketNumber = Annotated[int | None, Depends(_one_bucket)]


def router(node: Node) -> APIRouter:
    routes = APIRouter(tags=["operations"], responses=document_errors(InternalError))

    # Some load balancers send OPTIONS; HAProxy does by default.
    @routes.options("/health", include_in_schema=False)
    @routes.get("/health")
    async def health() -> HealthAnswer:
        """Returns the node's name and role. The status is 200 as long as the process is running."""
        return HealthAnswer(
            role=node.role,
            node_id=node.settings.node_id,
            epoch=node.epoch,
            start_id=node.settings.start_id,
            durable=node.replica.storage is not None,
        )

    @routes.options("/ready", include_in_schema=False)
    @routes.get("/ready", responses=document_errors(NotReadyError))
    async def ready() -> ReadyAnswer:
        """Returns 200 if this node is a leader that accepts writes, or a caught-up follower."""
        check_ready(node)
        return ReadyAnswer(role=node.role)

    @routes.get(
        "/dump",
        response_model=dict[str, str],
        response_class=StreamingResponse,
        responses={
            200: {"content": {"application/json": {}}, "description": "All keys and their values."},
            **document_errors(UnauthorizedError),
        },
    )
    async def dump(request: Request) -> StreamingResponse:
        """Streams all keys and values that are readable on this node."""
        check_token(node.settings.cluster_token, request.headers.raw)
        return StreamingResponse(in_turns(dump_json(node.state)), media_type="application/json")

    @routes.get(
        "/digest",
        response_model=DigestAnswer,
        response_class=StreamingResponse,
        responses={
            200: {
                "content": {"application/json": {}},
                "description": ("The digests, all computed at the same moment."),
            },
            **document_errors(MalformedError, UnauthorizedError),
        },
    )
    async def digest(request: Request, bucket: BucketNumber) -> StreamingResponse:
        """Returns digests of this node's data, for comparison with other replicas."""
        check_token(node.settings.cluster_token, request.headers.raw)
        while not node.state.prepare_digests(DIGEST_KEYS_PER_TURN):  # noqa: ASYNC110  it does work
            await asyncio.sleep(0)
        return StreamingResponse(in_turns(digest_json(node, bucket)), media_type="application/json")

    return routes


def check_ready(node: Node) -> None:
    """Raises NotReadyError if a node is not ready for its role."""
    decision = node.readiness()
    if decision.condition is not Condition.OPEN:
        raise NotReadyError(
            f"The {node.role} is not ready: {decision.reason}.", reason=str(decision.condition)
        )


def dump_json(state: State) -> Iterator[bytes]:
    """Yields all keys that have a value as one JSON object ``{key: value}``, in parts."""
    chunks = state.bucket_chunks(DUMP_KEYS_PER_CHUNK, DUMP_CHARS_PER_CHUNK)
    return _members(
        {key: version.value for key, version in part.items() if version.value is not None}
        for _, part, _ in chunks
    )


def digest_json(node: Node, bucket: int | None) -> Iterator[bytes]:
    """Yields a ``DigestAnswer`` as JSON in parts, all as of the time of the first part."""
    epoch, contiguous, max_seq = node.position()
    state = node.state
    held = state.bucket(bucket).items() if bucket is not None else ()
    head = {
        "node_id": node.settings.node_id,
        "role": node.role,
        "epoch": epoch,
        "contiguous": contiguous,
        "max_seq": max_seq,
        "keys": state.keys,
        "buckets": [f"{digest:016x}" for digest in state.digests()],
    }
    yield encode_json(head)[:-1]
    if bucket is not None:
        yield b',"versions":'
        live = ((key, (v.epoch, v.seq)) for key, v in held if v.value is not None)
        yield from _members(iter(lambda: dict(islice(live, DUMP_KEYS_PER_CHUNK)), {}))
    yield b"}"


def _members(parts: Iterator[dict[str, object]]) -> Iterator[bytes]:
    """Yields one JSON object with the members of all ``parts``."""
    yield b"{"
    separator = b""
    for part in parts:
        if part:
            yield separator + encode_json(part)[1:-1]
            separator = b","
    yield b"}"
