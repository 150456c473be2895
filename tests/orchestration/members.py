"""A mock cluster of six nodes that report their status, inside their network and from outside."""

import dataclasses
import json
from collections.abc import Callable, Mapping
from copy import replace
from types import MappingProxyType
from typing import Any

import httpx

from kv_app.api.schemas import NodeOutlook, PromotionOutlook
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.inspection import Member, NodeStatus

MEMBERS = tuple(Member(f"n{number}", f"http://n{number}") for number in range(6))
# Those that were not heard when the cluster was made have no name in it.
NAMELESS = tuple(Member("", member.url) for member in MEMBERS)


def status(number: int, *, floor: int = 3, **changes: object) -> NodeStatus:
    """A follower of a cluster with five of them, whose first leader is n0."""
    node = NodeStatus(
        url=f"http://n{number}",
        member_url=f"http://n{number}",
        incarnation=f"i{number}",
        node_id=f"n{number}",
        role="follower",
        epoch=1,
        base_epoch=1,
        base_leader="n0",
        founders={},
        leader_url="http://n0",
        is_led=False,
        is_open=False,
        isolated=False,
        contiguous=10 + number,
        max_seq=20,
        holes=1,
        write_quorum=floor,
        floor=floor,
        wanted=floor,
        config_epoch=0,
        config_seq=0,
        members=MEMBERS,
    )
    return replace(node, **changes)


def outlook(asked: int, *numbers: int, **changes: object) -> dict[str, Any]:
    """What a node answers to a dry run of its promotion; it would do, unless `changes` say else.

    Args:
        asked: the node.
        numbers: those that answer it.
        changes: to members of its answer.
    """
    nodes = [
        NodeOutlook(
            node_id=f"n{number}",
            url=f"http://n{number}",
            epoch=1,
            base_epoch=1,
            is_voter=True,
            is_leading=number == 0,
            contiguous=10 + number,
            max_seq=20,
            holes=1,
        )
        for number in numbers
    ]
    answer = PromotionOutlook(
        epoch=2,
        leader=f"n{asked}",
        leads_already=False,
        refusal="",
        reason="",
        write_quorum=2,
        followers=5,
        electors=5,
        majority=3,
        answering=sum(number > 0 for number in numbers),
        required=3,
        survivors=sum(number > 0 for number in numbers),
        is_old_leader_here=0 in numbers,
        missing=[member.url for number, member in enumerate(MEMBERS) if number not in numbers],
        nodes=nodes,
    )
    return {**answer.model_dump(), **changes}


def published(*numbers: int) -> list[str]:
    """The URLs of some nodes from outside of their network."""
    return [f"http://published:{8000 + number}" for number in numbers]


def refuse(_: httpx.Request) -> httpx.Response:
    """The response of a node that refuses a promotion."""
    return httpx.Response(409, json={"error": {"message": "Not you."}})


def outside(
    *numbers: int,
    calls: list[httpx.Request] | None = None,
    answer_call: Callable[[httpx.Request], httpx.Response] = refuse,
    each: Mapping[int, Mapping[str, object]] = MappingProxyType({}),
    foreseen: Mapping[str, object] = MappingProxyType({}),
    inside: tuple[int, ...] | None = None,
    **changes: object,
) -> NodeClient:
    """Reaches some nodes at published ports only: their names mean nothing here.

    Args:
        numbers: those that run.
        calls: receives what is asked of them beside where they stand, and beside dry runs.
        answer_call: answers that; refuses everything by default.
        each: changes to where some of them stand, by their numbers.
        foreseen: changes to what they say that a promotion would do.
        inside: those that answer them; the same that run here by default.
        changes: changes to where all of them stand.
    """

    def answer(request: httpx.Request) -> httpx.Response:
        number = (request.url.port or 0) - 8000
        if request.url.host != "published" or number not in numbers:
            raise httpx.ConnectError("no such host")
        asked = json.loads(request.content or "{}")
        if asked.get("dry_run"):
            k = {} if asked["write_quorum"] is None else {"write_quorum": asked["write_quorum"]}
            heard = numbers if inside is None else inside
            return httpx.Response(200, json=outlook(number, *heard, **{**k, **foreseen}))
        if request.url.path != "/admin/status":
            assert calls is not None, request.url
            calls.append(request)
            return answer_call(request)
        stands = status(number, **{**changes, **each.get(number, {})})
        return httpx.Response(200, json=dataclasses.asdict(stands))

    return NodeClient(transport=httpx.MockTransport(answer))
