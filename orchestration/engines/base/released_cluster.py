"""`Cluster` and `ClusterOrder` as version 0.2.0 released them.

It adapts in both directions: a released program can start today's engines, and today's commands
can run a released engine.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol, Self

from orchestration.analysis.links import Link, links_per_follower, same_links
from orchestration.engines.base.derived_status import observe
from orchestration.engines.base.local import ElectingCluster, LocalCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import Parity, compare_contents
from orchestration.engines.interface.spec import (
    Ack,
    Attached,
    ClusterSpec,
    Compose,
    DelayModel,
    Local,
    Location,
    Place,
)
from orchestration.engines.interface.status import ClusterInfo as Facts
from orchestration.engines.interface.status import (
    ClusterStatus,
    Node,
    Positions,
    Promotion,
    Quorum,
    Written,
)
from orchestration.errors import ClusterError


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOrder:
    """A `ClusterSpec` and a `ClusterContext` in one value."""

    engine: str = ""
    place: Place
    followers: int = 0
    name: str = ""
    log_dir: Path | None = None
    data_dir: Path | None = None
    ack: Ack = ""
    delay_ms: tuple[float, float] | None = None
    links: tuple[Link, ...] = ()
    delay_model: DelayModel | None = None
    delay_seed: int | None = None
    write_quorum: int | None = None
    port: int | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    secret: str = field(default="", repr=False)
    cores: tuple[int, ...] = ()
    attach_url: str = ""
    reached_urls: tuple[str, ...] = ()
    replica_names: tuple[str, ...] = ()
    may_fail: bool = False
    tag: str = ""
    planned_bytes: int = 0
    variables: Mapping[str, str] = field(default_factory=dict)
    held: Callable[[], AbstractContextManager[None]] = nullcontext
    say: Callable[[str], None] = lambda _: None

    @property
    def each_link(self) -> tuple[Link, ...]:
        """The link to each follower."""
        links = self.links or same_links(1, self.delay_ms or (0.0, 0.0))
        return links_per_follower(links, self.followers)

    @classmethod
    def of(cls, spec: ClusterSpec, context: ClusterContext) -> Self:
        location = spec.location
        attached = spec.attached or Attached("")
        return cls(
            engine=spec.engine,
            place=spec.place,
            followers=spec.followers,
            name=location.project if isinstance(location, Compose) else "",
            port=location.port if isinstance(location, Local) else None,
            attach_url=attached.url,
            reached_urls=attached.follower_urls,
            replica_names=attached.replica_names,
            ack=spec.ack,
            delay_ms=spec.delay_ms,
            links=spec.custom_links,
            delay_model=spec.delay_model,
            settings=spec.settings,
            **{old: getattr(context, new) for old, new in _CONTEXT_FIELDS.items()},
        )

    def spec(self, engine: str) -> ClusterSpec:
        locations: dict[Place, Location] = {
            "local": Local(self.port),
            "compose": Compose(self.name),
            "attached": Attached(self.attach_url, self.reached_urls, self.replica_names),
        }
        links = self.links
        if not links and self.delay_ms:
            links = same_links(1, self.delay_ms)
        return ClusterSpec(
            engine=engine,
            location=locations[self.place],
            followers=self.followers,
            ack=self.ack,
            settings=self.settings,
            links=links,
            delay_model=self.delay_model,
        )

    def context(self) -> ClusterContext:
        return ClusterContext(**{new: getattr(self, old) for old, new in _CONTEXT_FIELDS.items()})


_UNCHANGED = ("log_dir", "data_dir", "secret", "cores", "delay_seed", "may_fail", "planned_bytes")
_CONTEXT_FIELDS: Final = {name: name for name in (*_UNCHANGED, "held", "say")} | {
    "write_quorum": "initial_quorum",
    "variables": "node_variables",
    "tag": "key_tag",
}


class Cluster(Protocol):
    """The interface in which every capability was an optional method with a default."""

    @property
    def leader_url(self) -> str: ...

    @property
    def follower_urls(self) -> Mapping[str, str]: ...

    @property
    def nodes(self) -> Sequence[Node]:
        return ()

    def start(self) -> None: ...

    def stop(self) -> None: ...

    def set_quorum(self, k: int) -> None: ...

    def quorum(self) -> Quorum: ...

    def facts(self) -> Facts: ...

    def check(self) -> None: ...

    def contents(self, url: str) -> Mapping[str, str]: ...

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        return compare_contents(self, say)

    def warning(self) -> str:
        return ""

    def waits(self) -> Counter[tuple[int, float]]:
        return Counter()

    def positions(self) -> Positions | None:
        return None

    def written(self) -> Written | None:
        return None

    def unconfirmed(self) -> int | None:
        return None

    def chunks(self) -> Sequence[int] | None:
        return None

    def find_leader(self) -> None:
        return

    def promote(self, rule: str) -> str:
        """Return the URL of the new leader."""
        raise ClusterError(f"This cluster does not support the promotion rule {rule}.")

    def restart(self, node_id: str) -> None:
        raise ClusterError(f"Cannot restart {node_id}, because Quorumeter did not start it.")

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        del is_on
        raise ClusterError(
            f"Cannot isolate {node_id}, because this cluster does not support network partitions."
        )

    def is_whole(self) -> bool:
        return False


# Their signatures are the same in both interfaces.
_SHARED_METHODS: Final = (
    *("start", "stop", "set_quorum", "quorum", "check", "contents", "compare", "warning", "waits"),
    *("positions", "written", "unconfirmed", "chunks", "find_leader", "restart", "isolate"),
    "is_whole",
)


class _Adapter(Cluster):
    """Forwards to another cluster, and has the released defaults for what that one lacks."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        # As attributes, because a check for a protocol ignores __getattr__ from Python 3.12 on.
        vars(self).update(
            {name: getattr(cluster, name) for name in _SHARED_METHODS if hasattr(cluster, name)}
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    @property
    def leader_url(self) -> str:
        return str(self._cluster.leader_url)

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return dict(self._cluster.follower_urls)

    @property
    def nodes(self) -> Sequence[Node]:
        return tuple(getattr(self._cluster, "nodes", ()))


class _WithReleasedInterface(_Adapter):
    def facts(self) -> Facts:
        info: Facts = self._cluster.info()
        return info

    def promote(self, rule: str) -> str:
        if not hasattr(self._cluster, "promote"):
            return super().promote(rule)
        return str(self._cluster.promote(rule).leader_url)


class _WithCurrentInterface(_Adapter):
    _refused_rule = ""

    _status: ClusterStatus | None = None

    def status(self) -> ClusterStatus:
        # Ask the base class, since an old plugin's own `status` may mean something else.
        for base in (ElectingCluster, LocalCluster):
            if isinstance(self._cluster, base):
                return base.status(self._cluster)
        with suppress(ClusterError):
            self.find_leader()
        self._status = observe(self, self._status)
        return self._status

    def info(self) -> Facts:
        facts: Facts = self._cluster.facts()
        return facts

    def promote(self, rule: str) -> Promotion:  # type: ignore[override] # that is what it adapts
        """A promotion counts as forced if another rule was refused just before."""
        refused, self._refused_rule = self._refused_rule, self._refused_rule or rule
        url = self._cluster.promote(rule)
        self._refused_rule = ""
        return Promotion(url, is_forced=refused not in {"", rule})


def with_released_interface(cluster: object) -> Cluster:
    if isinstance(cluster, _WithCurrentInterface):
        released: Cluster = cluster._cluster  # noqa: SLF001 - of this module
        return released
    return _WithReleasedInterface(cluster)  # type: ignore[abstract] # see _Adapter.__init__


def with_current_interface(released: Cluster) -> Any:
    return _WithCurrentInterface(released)  # type: ignore[abstract] # see _Adapter.__init__
