"""Relates the runs on existing clusters to each other; pure.

The *history* of an existing cluster is every run on it, whether or not its results are used.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from orchestration.decide.advise.sources.stored import Origin, StoredRun
from orchestration.engines.interface.identity import Identity, Relation
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.runs.engines import recorded_engine


def is_same_engine(first: Origin, second: Origin) -> bool:
    """A sweep of Valkey at a ``redis://`` address is stored as Redis, but a drill asks it."""
    if first.engine == second.engine:
        return True
    probe = recorded_engine(first.engine).probe
    is_related = bool(probe) and probe == recorded_engine(second.engine).probe
    return is_related and bool(first.url and second.url)


def relations_to(first: StoredRun, runs: Iterable[StoredRun]) -> dict[StoredRun, Relation]:
    """Return whether each run is of the existing cluster of ``first``, also by way of others."""
    relations = dict.fromkeys(runs, Relation.OTHER)
    # Most runs have the same identity, so there are few to compare.
    by_identity = defaultdict[Identity, list[StoredRun]](list)
    for run in relations:
        if run.origin.url and is_same_engine(run.origin, first.origin):
            by_identity[run.origin.identity].append(run)
    linked = [first.origin.identity]
    others = [identity for identity in by_identity if identity not in linked]
    while same := [other for other in others if _relation(other, linked) is Relation.SAME]:
        linked.append(same[0])
        others.remove(same[0])
    for identity, its_runs in by_identity.items():
        relations |= dict.fromkeys(its_runs, _relation(identity, linked))
    return relations


def _relation(identity: Identity, linked: Iterable[Identity]) -> Relation:
    relations = {identity.relation_to(other) for other in linked}
    if Relation.OTHER in relations:
        return Relation.OTHER
    return Relation.SAME if Relation.SAME in relations else Relation.UNKNOWN


def is_outdated(run: StoredRun, newest: Origin) -> bool:
    """Whether a service has gained or lost its visible standby, as with its high availability."""
    origin = run.origin
    if not service_named(origin.readings[0].manager) or origin.hides_k == newest.hides_k:
        return False
    # A sweep above k=0 shows that the user has a way to change k.
    return not (origin.hides_k and run.has_swept_quorum)


def quorum_in_force(history: Sequence[Origin], followers: int) -> int | None:
    """Return the k that the owner has chosen, as the newest runs saw it.

    A failover or a missing follower can lower k for a while. So the highest k counts that was read
    since the last run that began with every follower.
    """
    quorums: list[int] = []
    for origin in sorted(history, key=lambda origin: origin.timestamp, reverse=True):
        read = (_quorum_in(reading, origin.engine, followers) for reading in origin.readings)
        quorums += [k for k in read if k is not None]
        connected = origin.readings[0].followers
        if quorums and (connected is None or connected >= followers):
            break
    return max(quorums, default=None)


def first_quorum(history: Sequence[Origin], followers: int) -> int | None:
    """Return the k at which the runs began."""
    for origin in sorted(history, key=lambda origin: origin.timestamp):
        if (k := _quorum_in(origin.readings[0], origin.engine, followers)) is not None:
            return k
    return None


def _quorum_in(reading: Revealed, engine_name: str, followers: int) -> int | None:
    engine = recorded_engine(engine_name)
    policy = Policy(
        engine=engine,
        k=1,
        followers=followers,
        ack=next(iter(engine.acks), ""),
        readings=(reading,),
    )
    configured = runbook_of(policy).configured_k
    return reading.quorum if configured is None else configured
