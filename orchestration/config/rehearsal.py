"""The faults of a rehearsal, and the cluster that they need. Does no I/O."""

from collections.abc import Collection, Mapping
from copy import replace
from typing import Final, Literal

from orchestration.config.cluster import ClusterRequest
from orchestration.config.fault_names import find_own_name, shown_name
from orchestration.engines.interface import registry
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import UsageError, bad_value
from orchestration.text import count, series

Fault = Literal["crash", "read-only", "dead-host", "switchover", "one-standby", "no-quorum"]
MEANINGS: Final[Mapping[Fault, str]] = {
    "crash": "The primary is killed, which closes its connections, and a standby is promoted.",
    "read-only": "Like crash, but the address first leads to a read-only standby, as with stale "
    "DNS. Those connections stay open.",
    "dead-host": "Like crash, but the primary's host goes silent, so that no connection is closed. "
    "Requires Linux.",
    "switchover": "The primary becomes read-only and keeps its connections, and a standby is "
    "promoted. Only on MySQL and MariaDB.",
    "one-standby": "The first standby is frozen.",
    "no-quorum": "So many standbys are frozen that fewer than k remain.",
}
CRASHES: Final[tuple[Fault, ...]] = ("crash", "read-only", "dead-host")
FAILOVERS: Final[tuple[Fault, ...]] = (*CRASHES, "switchover")
# The quantities of --require that only a rehearsal measures.
WRITE_QUANTITIES: Final = ("app_lost", "app_duplicates")
# An agent such as Patroni would make its own decisions during a fault.
ENGINES: Final = tuple(
    name for name, engine in registry.ENGINES.items() if engine.has_sql and not engine.agent_of
)


def parse_faults(text: str, name: str) -> tuple[Fault, ...]:
    faults: list[Fault] = []
    for part in text.split(","):
        fault = find_own_name(part.strip(), MEANINGS)
        if fault is None:
            choices = series(map(shown_name, MEANINGS))
            raise bad_value(name, text, f"one or more of {choices}, separated by commas")
        if fault not in faults:
            faults.append(fault)
    return tuple(faults)


def _followers_needed(k: int) -> int:
    """After a promotion, k followers must remain, and at least one as the read-only server."""
    return max(k, 1) + 1


def for_application(request: ClusterRequest, other_quorums: Collection[int] = ()) -> ClusterRequest:
    """Fill in the cluster of a rehearsal, so that all runs of an application describe one cluster.

    Args:
        other_quorums: values of k besides the request's, for which it must have enough followers.
    """
    if request.attach_url is not None:
        return request
    request = replace(request, engine=request.engine or ENGINES[0])
    if not request.selected_engine.has_sql:
        return request
    if request.followers is None and len(request.links or ()) <= 1:
        largest = max((*request.named_quorums, *other_quorums), default=1)
        request = replace(request, followers=_followers_needed(largest))
    return replace(request, quorums="0,1") if request.quorums is None else request


def choose_cluster(request: ClusterRequest, k: int, faults: Collection[Fault]) -> ClusterSpec:
    """Return a cluster that can still commit after each of the faults."""
    request = replace(request, engine=request.engine or ENGINES[0], quorums=str(k))
    engine = request.selected_engine
    if engine.name not in ENGINES:
        raise UsageError(
            f"A rehearsal does not support {engine.display_name}. Choose {series(ENGINES, 'or')} "
            "with --engine, or pass the URL of your own cluster instead of --app."
        )
    needed = _followers_needed(k)
    spec = for_application(request).to_spec()
    request.select_quorums(spec)
    if not spec.followers or (spec.followers < needed and set(faults) & set(FAILOVERS)):
        raise UsageError(
            f"A rehearsal with k={k} requires {count(needed, engine.follower_noun)}, because one "
            "of them is promoted. Raise --followers, or pass --faults silent-follower,no-quorum."
        )
    return spec


def choose_faults(spec: ClusterSpec, wanted: tuple[Fault, ...] | None) -> tuple[Fault, ...]:
    """The default is all faults that the engine has."""
    engine = find(spec.engine)
    if engine.has_online_demotion:
        return wanted or (*MEANINGS,)
    if wanted and "switchover" in wanted:
        raise UsageError(
            f"{engine.display_name} has no fault switchover, because a {engine.leader_noun} closes "
            "its connections when it is demoted. Use the fault read-only instead."
        )
    return wanted or tuple(fault for fault in MEANINGS if fault != "switchover")


def cluster_for(fault: Fault, spec: ClusterSpec) -> ClusterSpec:
    """Keep a fallback to asynchronous replication from ending ``no-quorum``, unless it was set."""
    if fault != "no-quorum":
        return spec
    engine = find(spec.engine)
    return replace(
        spec, settings={**engine.parse_settings(engine.without_fallback), **spec.settings}
    )
