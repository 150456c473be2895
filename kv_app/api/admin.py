"""The ``/admin`` endpoints that only the leader serves: k, link delays, and all replicas."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Annotated, Any, ClassVar, Final, override

import msgspec
from fastapi import APIRouter, Body, Path
from fastapi.responses import StreamingResponse
from pydantic import ValidationError
from starlette.convertors import Convertor, register_url_convertor

from kv_app.addresses import base_url
from kv_app.api.access import token_dependency
from kv_app.api.answers import document_errors, encode_json, in_turns
from kv_app.api.ops import BucketNumber, dump_json
from kv_app.api.schemas import (
    DelaysAnswer,
    DelaysRequest,
    DigestAnswer,
    ErrorBody,
    LinkDelays,
    LinkRequest,
    LinksAnswer,
    LinkState,
    LinkStatus,
    QuorumAnswer,
    QuorumRequest,
    ReplicaStatusAnswer,
    WaitsAnswer,
)
from kv_app.core.delays import MAX_DELAY_LIMIT_MS, DelayModel, LinkDelay
from kv_app.core.messages import DECODE_ERRORS
from kv_app.errors import (
    ChangeUnderWayError,
    InternalError,
    MalformedError,
    NotAttemptedError,
    NotLeaderError,
    OutcomeUnknownError,
    TooLargeError,
    UnauthorizedError,
)
from kv_app.histogram import NS_PER_MS
from kv_app.replication.link import Link
from kv_app.replication.peers import HttpPeers, PeerAnswerTooLongError, PeerError, PeerStatusError
from kv_app.roles.leader import Leader
from kv_app.roles.node import Node

# If a follower's dump or digest takes longer, the response has an error in its place.
FOLLOWER_ANSWER_TIMEOUT_S = 5.0
# The largest dump or digest that a leader accepts from a follower. It holds the response in memory
# and validates it in one step, which blocks other requests.
MAX_FOLLOWER_ANSWER_BYTES = 16 * 1024 * 1024


class _NameConvertor(Convertor[str]):
    """Matches the rest of a path as a name; Starlette's own convertor stops at a newline."""

    regex: ClassVar[str] = "(?s:.*)"

    @override
    def convert(self, value: str) -> str:
        return value

    @override
    def to_string(self, value: str) -> str:
        return value


register_url_convertor("name", _NameConvertor())
NodeName = Annotated[
    str,
    Path(
        description="The follower's `NODE_ID`, as shown by `/admin/links`.",
        openapi_examples={"follower1": {"value": "follower1"}},
    ),
]
_decode_dump: Final = msgspec.json.Decoder(dict[str, str]).decode
_ERRORS = document_errors(MalformedError, UnauthorizedError, NotLeaderError, InternalError)
_BODY_ERRORS = document_errors(TooLargeError)
_FOLLOWERS_ERRORS = document_errors(NotAttemptedError)
_QUORUM_ERRORS = document_errors(
    TooLargeError, ChangeUnderWayError, NotAttemptedError, OutcomeUnknownError
)


def router(node: Node) -> APIRouter:
    routes = APIRouter(
        prefix="/admin",
        tags=["admin"],
        dependencies=[token_dependency(node.settings)],
        responses=_ERRORS,
    )
    _add_settings(routes, node)
    _add_followers(routes, node)
    return routes


def _add_settings(routes: APIRouter, node: Node) -> None:
    """Adds the routes for the write quorum and the link delays."""
    # A fixed example would have to be k=0 to suit every cluster, and one click would then turn off
    # the wait for followers.
    example_k = min(node.settings.initial_write_quorum, len(node.settings.follower_urls))

    @routes.get("/quorum")
    async def quorum() -> QuorumAnswer:
        """Returns the current write quorum k."""
        return _quorum(node.require_leader())

    @routes.post("/quorum", responses=_QUORUM_ERRORS)
    async def set_quorum(
        request: Annotated[QuorumRequest, Body(examples=[{"write_quorum": example_k}])],
    ) -> QuorumAnswer:
        """Changes the write quorum k, and responds once the change can no longer be lost.

        A higher k takes effect immediately. A k below `floor` (see `/admin/status`) takes effect
        once enough followers have acknowledged the change.
        """
        leader = node.require_leader()
        await leader.quorum_changes.change(request.write_quorum)
        return _quorum(leader)

    @routes.get("/waits")
    async def waits() -> WaitsAnswer:
        """Returns the latency that each k would add compared with k=0, whatever the current k."""
        leader = node.require_leader()
        writes, ks = leader.writes, range(1, len(leader.links) + 1)
        return WaitsAnswer(
            waits={
                k: [[middle_ns / NS_PER_MS, count] for middle_ns, count in histogram.middles()]
                for k, histogram in writes.ack_waits_ns.items()
            },
            ranks={
                link.url: [writes.ack_ranks[link.index, k] for k in ks] for link in leader.links
            },
        )

    @routes.get("/delays", response_model_exclude_none=True)
    async def delays() -> DelaysAnswer:
        """Returns the current link delays."""
        return _delays(node.require_leader())

    @routes.post("/delays", response_model_exclude_none=True, responses=_BODY_ERRORS)
    async def set_delays(request: DelaysRequest) -> DelaysAnswer:
        """Changes the link delays for subsequent writes.

        The delay model is fixed by `DELAY_MODEL` when the node starts. A `delay_model` field in the
        request is ignored, and the response shows the model in use.
        """
        leader = node.require_leader()
        leader.delays = _delays_from(request, leader.delays)
        return _delays(leader)


def _add_followers(routes: APIRouter, node: Node) -> None:
    """Adds the routes that report on the followers, or disable their links."""
    peers = HttpPeers(node.settings.cluster_token, FOLLOWER_ANSWER_TIMEOUT_S)

    @routes.get("/links")
    async def links() -> LinksAnswer:
        """Returns each follower's log position and connection state."""
        return _links(node.require_leader())

    @routes.post("/links/{node_id:name}", responses=_BODY_ERRORS)
    async def set_link(node_id: NodeName, request: LinkRequest) -> LinkStatus:
        """Disables or restores the link to one follower, for fault injection."""
        leader = node.require_leader()
        link = switch_link(leader.links, node_id, is_up=request.state is LinkState.UP)
        return status_of(link, leader.epoch)

    @routes.get(
        "/replica-status",
        response_model=ReplicaStatusAnswer,
        response_class=StreamingResponse,
        responses={
            200: {
                "content": {"application/json": {}},
                "description": ("The log positions and data of all replicas."),
            },
            **_FOLLOWERS_ERRORS,
        },
    )
    async def replica_status() -> StreamingResponse:
        """Streams the log positions and data of all replicas."""
        leader = node.require_leader()
        node.isolation.check()
        return StreamingResponse(_replica_status_json(leader, peers), media_type="application/json")

    @routes.get(
        "/digests",
        response_model=dict[str, DigestAnswer | ErrorBody],
        response_model_exclude_unset=True,
        responses=_FOLLOWERS_ERRORS,
    )
    async def digests(bucket: BucketNumber) -> Mapping[str, DigestAnswer | dict[str, Any]]:
        """Returns each follower's digests, or an error for a follower that is unreachable."""
        leader = node.require_leader()
        node.isolation.check()
        path = "/digest" if bucket is None else f"/digest?bucket={bucket}"
        return await _ask_all(leader, peers, path, DigestAnswer.model_validate_json)


def _quorum(leader: Leader) -> QuorumAnswer:
    return QuorumAnswer(write_quorum=leader.write_quorum, followers=len(leader.links))


def _delays(leader: Leader) -> DelaysAnswer:
    return DelaysAnswer(
        min_delay_ms=leader.delays.link.min_ms,
        max_delay_ms=leader.delays.link.max_ms,
        delay_model=leader.delays.kind,
        links={
            url: LinkDelays(delay_ms=[[*point] for point in delay.points], ack_ms=delay.ack_ms)
            for url, delay in leader.delays.links.items()
        }
        or None,
    )


def _links(leader: Leader) -> LinksAnswer:
    return LinksAnswer(
        epoch=leader.epoch,
        last_seq=leader.log.last_seq,
        stable_seq=leader.stable_seq,
        links={link.url: status_of(link, leader.epoch) for link in leader.links},
    )


def _delays_from(request: DelaysRequest, current: DelayModel) -> DelayModel:
    low, high = request.min_delay_ms, request.max_delay_ms
    if not 0 <= low <= high <= MAX_DELAY_LIMIT_MS:
        raise MalformedError(
            f"The range min_delay_ms={low} to max_delay_ms={high} is invalid. It must satisfy 0 "
            f"<= min_delay_ms <= max_delay_ms <= {MAX_DELAY_LIMIT_MS:.0f}."
        )
    try:
        links = {
            base_url(url): LinkDelay.of(delay.delay_ms, delay.ack_ms)
            for url, delay in request.links.items()
        }
    except ValueError as error:
        raise MalformedError(f"The field links is invalid: {error}.") from None
    return DelayModel(LinkDelay.of([low, high]), current.seed, current.kind, links)


async def _replica_status_json(leader: Leader, peers: HttpPeers) -> AsyncIterator[bytes]:
    """Yields a ``ReplicaStatusAnswer`` as JSON in parts, one follower at a time.

    The positions are read first. Each replica's data is read later, at a different time.
    """
    head = _links(leader).model_dump(mode="json")
    head["positions"] = head.pop("links")
    yield encode_json(head)[:-1] + b',"leader":'
    async for part in in_turns(dump_json(leader.state)):
        yield part
    yield b',"followers":{'
    for number, link in enumerate(tuple(leader.links)):
        dump_by_url = {link.url: await _ask(peers, link.url, "/dump", _checked_dump)}
        yield (b"," if number else b"") + encode_json(dump_by_url)[1:-1]
    yield b"}}"


def _checked_dump(body: bytes) -> msgspec.Raw:
    """Returns a dump unchanged; raises an error if it is invalid."""
    _decode_dump(body)
    return msgspec.Raw(body)


async def _ask_all[Data](
    leader: Leader, peers: HttpPeers, path: str, decode: Callable[[bytes], Data]
) -> dict[str, Data | dict[str, Any]]:
    """Queries all followers concurrently; returns their responses, or errors, by URL."""
    urls = [link.url for link in leader.links]
    answers = await asyncio.gather(*(_ask(peers, url, path, decode) for url in urls))
    return dict(zip(urls, answers, strict=True))


async def _ask[Data](
    peers: HttpPeers, url: str, path: str, decode: Callable[[bytes], Data]
) -> Data | dict[str, Any]:
    try:
        return decode(
            await peers.get(url, path, FOLLOWER_ANSWER_TIMEOUT_S, MAX_FOLLOWER_ANSWER_BYTES)
        )
    except PeerAnswerTooLongError:
        why = (
            f"The response of {url} exceeds "
            f"MAX_FOLLOWER_ANSWER_BYTES={MAX_FOLLOWER_ANSWER_BYTES}. Send GET {path} to that node "
            "directly"
        )
    except PeerStatusError as error:
        why = f"{error} instead of its data"
    except PeerError as error:
        why = str(error)
    except DECODE_ERRORS as error:
        why = f"{url} returned an invalid dump: {error}"
    except ValidationError as error:
        why = f"{url} returned an invalid digest: {error.errors()[0]['msg']}"
    return {"error": {"code": "unreachable", "message": f"{why}.", "definite": True}}


def switch_link(links: Sequence[Link], node_id: str, *, is_up: bool) -> Link:
    """Disables or restores the link to a follower, and returns that link.

    Raises:
        MalformedError: No follower has reported this name to the leader.
    """
    for link in links:
        if link.progress.node_id == node_id:
            if is_up:
                link.restore()
            else:
                link.cut()
            return link
    follower_names = (
        ", ".join(link.progress.node_id for link in links if link.progress.node_id) or "none"
    )
    raise MalformedError(
        f"The leader has no follower named {node_id!r}. Known followers: {follower_names}."
    )


def status_of(link: Link, epoch: int) -> LinkStatus:
    """Returns the position of the follower on a link, in the epoch of its leader."""
    held = link.progress.held
    return LinkStatus(
        node_id=link.progress.node_id,
        epoch=epoch if held.max_seq else 0,
        contiguous=held.contiguous,
        max_seq=held.max_seq,
        holes=held.holes,
        connected=link.is_connected,
        learner=link.progress.is_learner or link.is_receiving_snapshot,
        durable=link.progress.is_durable,
        detail=link.detail,
    )
