"""Decides whether a node of the built-in store can be promoted, and explains the decision."""

from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from typing import Any

from orchestration.engines.base import failover_wording as wording
from orchestration.engines.interface.administration import (
    FailoverPlan,
    FailoverRequest,
    FailoverResult,
    LeaderMissing,
    LeaderPresent,
    NodeTable,
    NothingToDo,
    Proposal,
    Refusal,
)
from orchestration.engines.kv import KV, promotion
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.inspection import (
    ClusterView,
    NodeStatus,
    has_channel,
    name_of,
    named,
)
from orchestration.engines.kv.promotion import PromotionPreview
from orchestration.errors import UsageError
from orchestration.system.terminal import one_line
from orchestration.text import count, ms, series


def plan(control: NodeClient, view: ClusterView, request: FailoverRequest) -> FailoverPlan:
    target = _target(view, request.target)
    force = request.is_forced
    preview = promotion.preview(control, view, target, request.quorum, force=force)
    nodes = node_table(view, target)
    document = {**asdict(view), **asdict(preview)}
    if target is not None and target is view.leader:
        reason = (
            f"Node {target.node_id} is already the leader (epoch {target.epoch}), so there is "
            "nothing to do. To make another node the leader, name it with --to."
        )
        return FailoverPlan(nodes=nodes, decision=NothingToDo(reason), document=document)
    obstacle = _obstacle(view, preview, target, is_chosen=request.target is not None, force=force)
    return FailoverPlan(
        nodes=nodes,
        decision=Refusal(obstacle)
        if obstacle or target is None
        else _proposal(control, view, preview, target, request),
        explanation=_explain(view, preview),
        document=document,
    )


def check_leader(control: NodeClient, view: ClusterView) -> LeaderPresent | LeaderMissing:
    if (leader := view.leader) is not None:
        description = f"Current leader: {leader.node_id} (epoch {leader.epoch})."
        return LeaderPresent(leader.node_id, description)
    if view.led is not None:
        return LeaderPresent("", _who_leads(view, view.led))
    problem = _how_cut_off(view, view.cut_off) if view.cut_off else "No leader is available."
    return LeaderMissing(problem, partial(_propose_candidate, control, view, problem))


def _propose_candidate(control: NodeClient, view: ClusterView, problem: str) -> Refusal | Proposal:
    target = view.candidate
    preview = promotion.preview(control, view, target, None, force=False)
    if target is not None and preview.unseen_leader:
        return Refusal(f"{_other_leader(view, preview, target)} {_how_to_see_all(view)}")
    if preview.reason or target is None:
        advice = f" {_how_to_see_all(view)}" if view.inside else ""
        return Refusal(f"{problem} Cannot fail over safely: {preview.reason}.{advice}")
    return _proposal(control, view, preview, target, FailoverRequest())


def _proposal(
    control: NodeClient,
    view: ClusterView,
    preview: PromotionPreview,
    target: NodeStatus,
    request: FailoverRequest,
) -> Proposal:
    leader = view.leader or view.cut_off
    question = wording.question(
        KV, f"{target.node_id} ({target.url})", leader.node_id if leader else None
    )
    return Proposal(
        target=target.node_id,
        question=f"{_other_leader(view, preview, target)} {question}".lstrip(),
        risk=preview.reason,
        execute=lambda: _result(
            promotion.promote(control, target, request.quorum, force=request.is_forced)
        ),
    )


def _result(answer: Mapping[str, Any]) -> FailoverResult:
    """Describe the return value of `promotion.promote`."""
    details = [f"Its log has {count(answer['entries'], 'entry')}."]
    if filled := answer["holes_filled"]:
        details.append(f"It skipped {count(filled, 'entry')} that no reachable node had.")
    details.append(f"The promotion took {ms(answer['open_ms'])}.")
    if (write_ms := answer["first_write_ms"]) is not None:
        details.append(f"A test write was acknowledged {ms(write_ms)} after the promotion began.")
    leader = one_line(answer["leader"])
    return FailoverResult(
        leader=leader,
        headline=f"New leader: {leader} (epoch {answer['epoch']}, k={answer['write_quorum']}).",
        details=details,
        document=answer,
        accepts_writes=write_ms is not None,
        write_problem=answer["write_problem"],
        data_loss=one_line(answer["may_have_lost"] or ""),
    )


def node_table(view: ClusterView, target: NodeStatus | None) -> NodeTable:
    rows = []
    for url, node in view.nodes.items():
        if node.is_open:
            role = "leader"
        elif not node.base_epoch:
            role = "learner"
        else:
            role = node.role
        numbers = (node.epoch, node.base_epoch, node.contiguous, node.max_seq, node.holes)
        rows.append((node.node_id, url, role, *map(str, numbers)))
    for url in view.silent:
        name = name_of(url, view.nodes)
        rows.append(("?" if name == one_line(url) else name, url, "unreachable", *[""] * 5))
    return NodeTable(
        headings=("node", "url", "role", "epoch", "log epoch", "position", "newest", "gaps"),
        rows=rows,
        legend=NODE_LEGEND,
        candidate=target.node_id if target else "",
    )


def _explain(view: ClusterView, preview: PromotionPreview) -> list[str]:
    """Return which nodes a promotion requires, and what the new write quorum guarantees."""
    lines = _requirements(preview) if preview.electors else []
    if view.cut_off is not None:
        effect = "It cannot acknowledge writes."
        if not view.cut_off.write_quorum:
            effect = "With k=0 it may still acknowledge writes, which a failover will lose."
        lines.append(f"{_how_cut_off(view, view.cut_off)} {effect}")
    if not preview.reason:
        lines.append(wording.quorum_afterward(KV, preview.followers, preview.next_quorum))
    return lines


def _target(view: ClusterView, to: str | None) -> NodeStatus | None:
    if to is None:
        return view.leader or view.candidate
    target = named(to, view.nodes)
    if target is None:
        known = ", ".join(f"{node.node_id} ({url})" for url, node in view.nodes.items())
        raise UsageError(f"--to {to} does not match a reachable node. Reachable nodes: {known}.")
    return target


def _obstacle(
    view: ClusterView,
    preview: PromotionPreview,
    target: NodeStatus | None,
    *,
    is_chosen: bool,
    force: bool,
) -> str:
    """Return why the node cannot be promoted and what to do instead, or "" if it can."""
    if target is None:
        return (
            "Cannot fail over, because no reachable node has data. Start a node that has the "
            "cluster's data, or start a new cluster."
        )
    if target.isolated:
        return (
            f"Cannot promote {target.node_id}, because it is isolated from all other nodes. Choose "
            f"another node with --to, or run quorumeter node reconnect {target.node_id}."
        )
    leads = _other_leader(view, preview, target)
    if leads and not is_chosen:
        # --force does not help: this leader may be healthy, so the user has to name the new one.
        return f"{leads} Nothing was changed. To replace that leader, name the new one with --to."
    if target is view.cut_off and not force:
        return (
            f"Node {target.node_id} is already the leader, but it is partitioned from its "
            "followers. Choose another node with --to."
        )
    if not preview.reason or force:
        return ""
    advice = _how_to_see_all(view) if view.inside else _how_to_restore(preview)
    if not (view.inside or leads or view.leader):
        advice += (
            f" If the data cannot be recovered, pass --force to promote {target.node_id} and "
            "accept the risk of data loss."
        )
    return f"Cannot fail over safely: {preview.reason}.\n{advice}"


def _how_to_restore(preview: PromotionPreview) -> str:
    nodes = "node" if len(preview.missing) == 1 else "nodes"
    names = f" ({', '.join(preview.missing)})" if preview.missing else ""
    return (
        f"Reconnect the missing {nodes}{names}, and run this command again. Restarting a node "
        "recovers its data only if it was started with DATA_DIR, which stores the data on disk."
    )


def _how_to_see_all(view: ClusterView) -> str:
    return (
        f"{series(view.inside or view.silent)} may be reachable only from the cluster's own "
        "network. Pass each node with --node, using a URL that works from this machine, such as a "
        "published port."
    )


def _who_leads(view: ClusterView, follower: NodeStatus) -> str:
    waiting = named(follower.leader_url or "", view.nodes)
    if waiting is not None:
        return (
            f"{waiting.node_id} is becoming the leader, and is waiting for the other nodes to "
            "receive its log."
        )
    leader = f"The leader ({follower.leader_url})" if follower.leader_url else "The leader"
    return f"{leader} is unreachable from this machine, but is connected to {follower.node_id}."


def _other_leader(view: ClusterView, preview: PromotionPreview, target: NodeStatus) -> str:
    """Describe a leader that only other nodes can see; return "" if there is none."""
    if view.led is not None:
        return _who_leads(view, view.led)
    if not preview.unseen_leader:
        return ""
    return (
        f"The leader ({preview.unseen_leader}) is unreachable from this machine, but "
        f"{target.node_id} can reach it."
    )


def _how_cut_off(view: ClusterView, leader: NodeStatus) -> str:
    why = "is not connected to any reachable follower"
    if leader.isolated:
        why = "is isolated from all other nodes"
    elif has_channel(leader, view.nodes):
        why = "is out of date, because most reachable nodes have moved to a newer epoch"
    return f"The leader ({leader.node_id}, epoch {leader.epoch}) {why}."


NODE_LEGEND = (
    "The epoch increases with each failover. A lower log epoch means that the node has not caught "
    "up with the latest failover. A node has all log entries up to its position. Newest is its "
    "highest entry, and gaps counts the entries that it is missing below that."
)


def _requirements(preview: PromotionPreview) -> list[str]:
    reachable = f"{preview.answering} of {preview.electors}"
    label = "Reachable nodes"
    # With an even number of nodes, the first leader does not count toward the majority.
    if preview.electors == preview.followers:
        label += ", not counting the first leader"
    lines = [
        "A safe failover requires a majority of the nodes, and a copy of every acknowledged write.",
        f"{label}: {reachable} ({preview.majority} required).",
    ]
    if preview.is_old_leader_here:
        return [*lines, "The old leader is reachable and has its data."]
    return [
        *lines,
        wording.reachable_followers(KV, preview.survivors, preview.followers, preview.required),
        "The old leader's data is not available.",
    ]
