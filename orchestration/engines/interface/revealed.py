"""What an existing cluster reveals about itself, by which `advise` matches runs with each other."""

import msgspec


class Revealed(msgspec.Struct, frozen=True, kw_only=True):
    """Each field keeps its default if the server does not reveal it.

    Attributes:
        cluster_id: an identifier that all members share, through any address and after a failover:
            PostgreSQL's system identifier, MongoDB's replica set ID, or the built-in store's
            cluster ID.
        manager: the program that manages replication: ``patroni``, ``cloudnativepg``,
            ``pg_auto_failover``, ``stolon``, ``rds``, ``cloudsql``, ``alloydb`` or ``azure``. The
            last four can hide their replication, and ``quorum`` is then None.
        quorum, followers: the k that was in effect for the run's writes, and the number of
            connected followers.
        member_ids: globally unique identifiers of its present and past members or replication
            histories. Runs that share one are of the same cluster.
        settings: the replication settings under the engine's own names, before the run changed any.
            Only the engine's own code interprets them.
    """

    cluster_id: str = ""
    manager: str = ""
    quorum: int | None = None
    followers: int | None = None
    member_ids: tuple[str, ...] = ()
    settings: dict[str, str] = {}
