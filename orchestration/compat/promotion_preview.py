"""Previews a promotion for nodes of the first released version, which cannot do that themselves."""

from orchestration.engines.kv.promotion import ClusterView, PromotionPreview, find


def preview_first_version(view: ClusterView, quorum: int | None) -> PromotionPreview:
    """Compute what nodes of the first version would do, since they cannot preview a promotion.

    A majority of the electors must be reachable, and so must the old leader or n - f + 1 followers.
    """
    newest = max(node.base_epoch for node in view.nodes.values())
    ahead = [node for node in view.nodes.values() if node.base_epoch == newest]
    best = max(ahead, key=lambda node: (node.contiguous, node.max_seq))
    # A founder that never lost its data is a voter, even if it has not received a base yet.
    voters = {
        url: node
        for url, node in view.nodes.items()
        if node.base_epoch > 0 or best.founders.get(node.member_url) == node.incarnation
    }
    config = max(ahead, key=lambda n: n.config_seq if n.config_epoch == newest else 0)
    floor, wanted = config.floor or 0, config.wanted if quorum is None else quorum
    followers = len(best.members) - 1
    electors = best.members if len(best.members) % 2 else best.members[1:]
    majority = len(electors) // 2 + 1
    answering = sum(find(member, voters) is not None for member in electors)
    is_here = any(node.node_id == best.base_leader for node in ahead)
    survivors = sum(node.node_id != best.base_leader for node in voters.values())
    required = followers - floor + 1
    reason = ""
    if answering < majority:
        reason = (
            f"too few voting nodes are reachable with their data ({answering} of "
            f"{len(electors)}, {majority} required)"
        )
    elif not is_here and floor == 0:
        reason = (
            "with k=0 the old leader may have acknowledged writes that no follower received, and "
            "its data is not available"
        )
    elif not is_here and survivors < required:
        reason = (
            f"too few followers are reachable with their data ({survivors} of {followers}, "
            f"{required} required)"
        )
    return PromotionPreview(
        reason=reason,
        followers=followers,
        electors=len(electors),
        majority=majority,
        answering=answering,
        required=required,
        survivors=survivors,
        is_old_leader_here=is_here,
        missing=tuple(
            member.node_id or member.url for member in best.members if find(member, voters) is None
        ),
        others=len(voters) - 1,
        next_quorum=min(wanted or 0, len(voters) - 1),
    )
