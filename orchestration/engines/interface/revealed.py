"""What an existing cluster reveals about itself, by which `advise` matches runs with each other."""

import msgspec


class Revealed(msgspec.Struct, frozen=True, kw_only=True):
    """Each field keeps its default if the server does not reveal it.

    Attributes:
        cluster_id: the same on every member, through any address, and after a failover.
        manager: the program that manages replication, such as "patroni".
        quorum: the k that was in effect for the run's writes when it started.
        followers: how many were connected then.
        member_ids: globally unique identifiers of its present and past members or replication
            histories. Two readings that share one are of the same cluster.
        settings: the replication settings in the engine's own words, before the run changed any.
            Only the engine's runbook interprets them.
    """

    cluster_id: str = ""
    manager: str = ""
    quorum: int | None = None
    followers: int | None = None
    member_ids: tuple[str, ...] = ()
    settings: dict[str, str] = {}
