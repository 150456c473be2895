"""Checks of a leader's hello before a node follows that leader. Pure."""

from collections.abc import Collection

from kv_app.core.membership import HardState, Promise, allows
from kv_app.core.messages import PROTOCOL_VERSION, Hello
from kv_app.errors import ChannelError, SupersededError


def check_hello(hello: Hello) -> None:
    """Checks a leader's protocol version and epoch.

    Raises:
        ChannelError: The version differs from this node's, or the epoch is 0.
    """
    if hello.protocol != PROTOCOL_VERSION:
        raise ChannelError(
            f"this node uses protocol version {PROTOCOL_VERSION}, not {hello.protocol}"
        )
    if hello.epoch < 1:
        raise ChannelError(f"epoch {hello.epoch} is invalid, because epochs start at 1")


def check_is_another(hello: Hello, node_id: str, url: str) -> None:
    """Checks that a leader's name and URL differ from this node's.

    Raises:
        ChannelError: They share a name or a URL.
    """
    shared = ""
    if hello.leader_id == node_id:
        shared = f"NODE_ID {hello.leader_id!r}"
    elif hello.leader_url == url:
        shared = f"ADVERTISE_URL {hello.leader_url}"
    if shared:
        raise ChannelError(f"this node and its leader have the same {shared}, which must be unique")


def check_outranks(
    hello: Hello, hard_state: HardState, follower_urls: Collection[str], *, is_forming: bool
) -> None:
    """Checks that a leader, or a candidate, has to step down for another leader.

    Args:
        hello: The other leader's hello.
        hard_state: This node's persistent metadata.
        follower_urls: The ``FOLLOWER_URLS`` of this node.
        is_forming: True if this node is still forming a new cluster.

    Raises:
        ChannelError: This node remains the leader.
    """
    promised = hard_state.promise.epoch if hard_state.promise is not None else 0
    if is_forming and hello.is_formed:
        # The other leader already has a cluster. This node is empty, and cannot know whether it
        # belongs to that cluster, so it trusts only a leader that its own settings name.
        if hello.leader_url not in follower_urls:
            raise ChannelError(
                f"this node is forming a cluster, and {hello.leader_url} is not in its "
                "FOLLOWER_URLS"
            )
        return
    if not hello.is_formed and hard_state.base is not None:
        raise SupersededError(
            f"this node is the leader of an existing cluster, in epoch {promised}",
            promised,
            hard_state.cluster_id,
        )
    if hello.cluster_id != hard_state.cluster_id or is_forming:
        raise ChannelError("this node is a leader, not a follower")
    if not allows(hard_state.promise, promise_of(hello)):
        raise superseded(hello, promised)


def promise_of(hello: Hello) -> Promise:
    """Returns the promise that a leader asks for with its hello."""
    return Promise(hello.epoch, hello.leader_id, hello.attempt)


def superseded(hello: Hello, promised: int) -> SupersededError:
    """Returns the error for a leader of this cluster whose epoch this node has not promised."""
    if promised == hello.epoch:
        why = f"this node has promised epoch {hello.epoch} to another promotion attempt"
    else:
        why = f"epoch {hello.epoch} has ended, and this node is in epoch {promised}"
    return SupersededError(why, promised, hello.cluster_id)
