"""Probes the nodes of a cluster, and decides whether enough are reachable for a promotion.

No node promises or changes anything here, so a dry run uses the same code.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from kv_app.addresses import own_url, recorded_url
from kv_app.core.calls import Probe, Probed
from kv_app.core.membership import BaseRecord, Config, Member, named_url
from kv_app.core.new_epoch import SealQuorum, Shortfall, check_seal_quorum, next_config
from kv_app.errors import MalformedError, NotEnoughSurvivorsError, OutbidError
from kv_app.failover.outcome import Outlook, PromotionRequest
from kv_app.failover.responder import Responder
from kv_app.replication.peers import Peers, ask_all

# A survey waits this long for all nodes, even if enough have answered; later answers do not count.
PROBE_TIMEOUT_S: Final = 1.0

NOTHING_CHANGED: Final = "Nothing was changed."


class NobodyHoldsDataError(NotEnoughSurvivorsError):
    """No reachable node holds the data of any cluster."""


@dataclass(frozen=True, slots=True)
class Survey:
    """The state of the nodes, before any has promised anything.

    Attributes:
        cluster_id: The cluster whose data they hold.
        members: All nodes of that cluster.
        own_url: This node's URL in the list of members.
        nodes: The answers by URL, with this node's own.
        seal_quorum: Whether these nodes are enough for a promotion.
    """

    cluster_id: str
    members: tuple[Member, ...]
    own_url: str
    nodes: Mapping[str, Probed]
    seal_quorum: SealQuorum

    @property
    def promised(self) -> int:
        """The newest epoch that any of them has promised."""
        return max(node.promised for node in self.nodes.values())


async def preview(node: Responder, peers: Peers, request: PromotionRequest) -> Outlook:
    """Returns what ``promote`` would do now; raises the errors of ``take_survey``."""
    survey = await take_survey(node, peers, request)
    seal_quorum = survey.seal_quorum
    k, refusal = 0, ""
    try:
        require(seal_quorum, NOTHING_CHANGED, force=request.force)
    except NotEnoughSurvivorsError as error:
        refusal = error.message
    if seal_quorum.config is not None:
        others = seal_quorum.count_other_voters(survey.own_url)
        k = next_config(seal_quorum.config, others, request.write_quorum).write_quorum
    return Outlook(
        epoch=survey.promised + 1,
        write_quorum=k,
        leads_already=False,
        refusal=refusal,
        seal_quorum=seal_quorum,
        nodes=survey.nodes,
    )


async def take_survey(node: Responder, peers: Peers, request: PromotionRequest) -> Survey:
    """Asks all nodes for their state.

    Raises:
        NobodyHoldsDataError: No reachable node knows the members of the cluster.
        OutbidError: This node cannot tell to which cluster it belongs, or which member it is.
    """
    own, settings = node.probed(), node.replica.settings
    config, cluster_id = own.config, own.cluster_id
    urls = [member.url for member in config.members] if config else [*settings.follower_urls]
    named = named_url(config.members, settings.node_id) if config else None
    others = [url for url in dict.fromkeys(request.urls or urls) if url != named]
    answers = await ask_all(peers, others, Probe(), PROBE_TIMEOUT_S)
    probed = {url: answer for url, answer in answers.items() if isinstance(answer, Probed)}
    if own.base is None:
        cluster_id = _learned_cluster(probed, settings.advertise_url) or cluster_id
        config = next((answer.config for answer in probed.values() if answer.config), None)
    if config is None:
        raise NobodyHoldsDataError(
            "No reachable node knows the members of the cluster. Start a node that has the "
            "cluster's data.",
            reason=Shortfall.NO_DATA,
            required=1,
            sealed=0,
            missing=list(urls),
        )
    _check_wanted(request.write_quorum, config)
    probed = {recorded_url(config.members, url): answer for url, answer in probed.items()}
    member_url = own_url(config.members, settings.node_id, settings.advertise_url)
    # A node without a cluster id may be a founder that has no base yet, so it may count as a voter.
    nodes = {
        url: answer
        for url, answer in _without_own(settings.node_id, probed, member_url).items()
        if answer.cluster_id in {"", cluster_id}
    } | {member_url: own}
    return Survey(
        cluster_id, config.members, member_url, nodes, check_seal_quorum(config.members, nodes)
    )


def _check_wanted(wanted: int | None, config: Config) -> None:
    followers = len(config.members) - 1
    if wanted is not None and not 0 <= wanted <= followers:
        raise MalformedError(
            f"write_quorum={wanted} is invalid. It must be between 0 and the number of followers, "
            f"{followers}."
        )


def _without_own(node_id: str, probed: Mapping[str, Probed], member_url: str) -> dict[str, Probed]:
    """Omits this node's own response, since it may have probed itself at another URL."""
    occupant = probed.get(member_url)
    if occupant is not None and occupant.node_id != node_id:
        raise OutbidError(
            f"This node expects to be at {member_url}, but {occupant.node_id!r} responds there. "
            "Set this node's ADVERTISE_URL to the URL that the other nodes use for it."
        )
    return {url: answer for url, answer in probed.items() if answer.node_id != node_id}


def _learned_cluster(probed: Mapping[str, Probed], url: str) -> str:
    """Returns the id of the cluster whose data the other nodes hold; empty if they hold none."""
    clusters = {node.cluster_id for node in probed.values() if node.base is not None}
    if not clusters:
        return ""
    if len(clusters) > 1:
        raise OutbidError(
            f"The reachable nodes belong to {len(clusters)} clusters, and this node has no data "
            "to tell which is its own. List only the nodes of one cluster in members."
        )
    for node in probed.values():
        members = node.config.members if node.config is not None else ()
        if members and recorded_url(members, url) not in {member.url for member in members}:
            raise OutbidError(
                f"{url} is not a member of the cluster that the other nodes belong to. Start this "
                "node with the ADVERTISE_URL of a member."
            )
    return clusters.pop()


def require(seal_quorum: SealQuorum, so_far: str, *, force: bool) -> tuple[BaseRecord, Config]:
    """Returns the base and the configuration that a new epoch continues (rules 11 and 18).

    Args:
        seal_quorum: Whether the reachable nodes are enough.
        so_far: What the promotion has done so far, for the error's message.
        force: True to promote even if they are not enough.

    Raises:
        NotEnoughSurvivorsError: They are not enough.
    """
    base, config = seal_quorum.base, seal_quorum.config
    missing = ", ".join(seal_quorum.missing) or "the old leader's data"
    refusal = f"Cannot promote this node safely: {seal_quorum.reason}. {so_far} Restore {missing}"
    if base is None or config is None:
        raise too_few(seal_quorum, Shortfall.NO_DATA, f"{refusal}.")
    if seal_quorum.shortfall is not None and not force:
        advice = "or use force to promote it anyway and accept the risk of data loss"
        raise too_few(seal_quorum, seal_quorum.shortfall, f"{refusal}, {advice}.")
    return base, config


def too_few(seal_quorum: SealQuorum, reason: Shortfall, message: str) -> NotEnoughSurvivorsError:
    """Returns the error for a promotion with too few nodes, which names the missing ones."""
    return NotEnoughSurvivorsError(
        message,
        reason=reason,
        required=seal_quorum.required,
        sealed=len(seal_quorum.voters),
        missing=list(seal_quorum.missing),
    )
