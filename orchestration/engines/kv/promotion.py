"""Previews a promotion, or promotes a node and tests it with a write."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from orchestration import shell
from orchestration.engines.kv.client import UNREADABLE, NodeClient, as_record
from orchestration.engines.kv.inspection import (
    ClusterView,
    Member,
    NodeStatus,
    find,
    name_of,
)
from orchestration.errors import ClusterError, NotNowError, OutcomeUnknownError, RefusedError
from orchestration.system.terminal import one_line

# The key of the test write; no workload uses it.
PROBE_KEY = "quorumeter/failover"
WRITE_TIMEOUT_S = 10.0
WRITE_RETRY_S = 0.2


@dataclass(frozen=True, slots=True)
class PromotionPreview:
    """What a promotion would do now, according to the node that would be promoted.

    `PromotionOutlook` in ``kv_app/api/schemas.py`` explains the other fields.

    Attributes:
        missing: Names of the nodes that are unreachable or have no data.
        others: How many voters would follow the new leader.
        next_quorum: The k with which the new epoch would begin.
        unseen_leader: The URL of a leader that this node can reach, but we cannot. Empty if we can
            reach a majority, since `ClusterView.led` then shows whether that leader has followers.
    """

    reason: str
    followers: int = 0
    electors: int = 0
    majority: int = 0
    answering: int = 0
    required: int = 0
    survivors: int = 0
    is_old_leader_here: bool = False
    missing: tuple[str, ...] = ()
    others: int = 0
    next_quorum: int = 0
    unseen_leader: str = ""


def preview(
    control: NodeClient,
    view: ClusterView,
    target: NodeStatus | None,
    quorum: int | None,
    *,
    force: bool,
) -> PromotionPreview:
    """Ask a node what its promotion would do; no node changes anything.

    Raises:
        ClusterError: The node is unreachable, or rejects the request.
    """
    if target is None:
        other = "" if view.cut_off is None else "other "
        return PromotionPreview(f"no {other}reachable node has data")
    if target.isolated:
        return PromotionPreview(f"{target.node_id} is isolated from all other nodes")
    body = control.preview_promotion(target.url, write_quorum=quorum, force=force)
    try:
        return _read_preview(body, view)
    except UNREADABLE as error:
        raise RefusedError(
            f"{target.url} did not return a valid preview of the promotion."
        ) from error


def _read_preview(body: Mapping[str, Any], view: ClusterView) -> PromotionPreview:
    voters = [node["node_id"] for node in body["nodes"] if node["is_voter"]]
    derived = {
        "missing": [name_of(url, view.nodes) for url in body["missing"]],
        "others": sum(name != body["leader"] for name in voters),
        "next_quorum": body["write_quorum"],
        "unseen_leader": _unseen_leader(body, view),
    }
    return as_record(PromotionPreview, {**body, **derived})


def _unseen_leader(body: Mapping[str, Any], view: ClusterView) -> str:
    """See `PromotionPreview.unseen_leader`."""
    if len(view.nodes) >= body["majority"]:
        return ""
    newest = max(node["epoch"] for node in body["nodes"])
    for node in body["nodes"]:
        is_seen = find(Member(node["node_id"], node["url"]), view.nodes) is not None
        if node["is_leading"] and node["epoch"] == newest and not is_seen:
            return one_line(node["url"])
    return ""


def promote(
    control: NodeClient, target: NodeStatus, quorum: int | None, *, force: bool
) -> dict[str, Any]:
    """Promote a node and test it with a write; return its response, and how long both took.

    ``first_write_ms`` is None if the write was not acknowledged. ``write_problem`` says why, or
    that the test key could not be deleted; else it is empty.

    Raises:
        OutcomeUnknownError: the node may still become the leader.
        ClusterError: the node was not promoted.
    """
    began_s = time.perf_counter()
    try:
        response = control.promote(target.url, write_quorum=quorum, force=force)
    except OutcomeUnknownError as error:
        raise OutcomeUnknownError(
            f"{_sentence(error)} {target.node_id} may still become the leader. Check with:\n"
            f"  quorumeter status --attach {shell.quote(target.url)}"
        ) from error
    open_s = time.perf_counter()
    written_s, problem = _write_once(control, target, str(response["epoch"]))
    return {
        **response,
        "open_ms": round(1000 * (open_s - began_s), 1),
        "first_write_ms": None if written_s is None else round(1000 * (written_s - began_s), 1),
        "write_problem": problem,
    }


def _write_once(control: NodeClient, leader: NodeStatus, value: str) -> tuple[float | None, str]:
    """Write the test key and delete it; return when the write was acknowledged, and what failed."""
    url = leader.url
    try:
        _retry(lambda left_s: control.put(url, PROBE_KEY, value, timeout_s=left_s))
    except ClusterError as error:
        is_definite = not isinstance(error, OutcomeUnknownError)
        left = "" if is_definite else f" The test key {PROBE_KEY} may still be in the store."
        name = leader.node_id
        return None, (
            f"{name} is the leader, but did not acknowledge a test write: {_sentence(error)}{left}"
        )
    written_s = time.perf_counter()
    try:
        _retry(lambda left_s: control.delete(url, PROBE_KEY, timeout_s=left_s))
    except ClusterError as error:
        still = "may still be" if isinstance(error, OutcomeUnknownError) else "is still"
        return written_s, f"The test key {PROBE_KEY} {still} in the store: {_sentence(error)}"
    return written_s, ""


def _retry(write: Callable[[float], object]) -> None:
    """Retry a write until the leader accepts it, for at most `WRITE_TIMEOUT_S`.

    Just after a promotion, fewer than k followers may be connected.

    Raises:
        ClusterError: the error of the last attempt.
    """
    ends_s = time.perf_counter() + WRITE_TIMEOUT_S
    while True:
        try:
            write(max(ends_s - time.perf_counter(), WRITE_RETRY_S))
        except NotNowError:
            if time.perf_counter() + WRITE_RETRY_S >= ends_s:
                raise
            time.sleep(WRITE_RETRY_S)
        else:
            return


def _sentence(error: ClusterError) -> str:
    return f"{str(error).rstrip('.')}."
