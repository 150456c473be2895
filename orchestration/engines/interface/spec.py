"""`ClusterSpec`: the one description of the cluster under test.

`config.cluster` builds it from options and scenario files, `Engine.check` validates it,
`lifecycle.open_cluster` starts it, and every manifest stores it.
"""

from collections.abc import Mapping
from copy import replace
from dataclasses import dataclass, field
from typing import ClassVar, Final, Literal, get_args

import msgspec

from orchestration.analysis.links import (
    Link,
    links_per_follower,
    range_of,
    same_links,
)

Place = Literal["local", "compose", "attached"]
"""The name of a kind of location, as in ``--in`` and in the keys of `Engine.places`."""

Ack = Literal["memory", "fsync", "apply", "waitaof", "majority", ""]
"""When nodes acknowledge a write; "" if the cluster's own settings decide."""

DelayModel = Literal["independent", "fifo"]
"""With independent delays a write can overtake another one on its link; with fifo it cannot."""

DELAY_MODELS: Final[tuple[DelayModel, ...]] = get_args(DelayModel)
NO_DELAY_MS: Final = (0.0, 0.0)


class Local(msgspec.Struct, frozen=True, tag_field="place", tag="local"):
    """Nodes that run as processes of this machine.

    Attributes:
        port: the leader's port. The followers get the ports after it; None means any free ports.
    """

    place: ClassVar[Place] = "local"

    port: int | None = None


class Compose(msgspec.Struct, frozen=True, tag_field="place", tag="compose"):
    """Nodes that run in containers.

    Attributes:
        project: Docker Compose's project name, which must be unique on this machine.
    """

    place: ClassVar[Place] = "compose"

    project: str = "quorumeter"


class Attached(msgspec.Struct, frozen=True, tag_field="place", tag="attached"):
    """An existing cluster, which Quorumeter neither starts nor stops.

    Attributes:
        url: the address of the cluster, without a password.
        follower_urls: the URLs at which this machine reaches the followers.
        replica_names: the followers that count toward k; if empty, all that can be promoted.
        quorum_command: the user's shell command that sets k; if empty, Quorumeter sets it.
    """

    place: ClassVar[Place] = "attached"

    url: str
    follower_urls: tuple[str, ...] = ()
    replica_names: tuple[str, ...] = ()
    quorum_command: str = ""


Location = Local | Compose | Attached


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """A cluster under test. The write quorum is not part of it, because runs vary k.

    Engines have their names in the registry, and their settings in `Engine.settings`.

    Attributes:
        engine: the name of the engine. It is ``kv`` for the built-in store, for which the
            manifest's own field ``engine`` holds the location.
        location: where the nodes run.
        followers: their number, n.
        ack: the acknowledgment level, or empty if the cluster's own settings decide.
        settings: the values of ``--set``, by name.
        links: the injected delays and the zones: one link for all followers, or one for each. If it
            is empty, an existing cluster keeps its delays, and a new one has none.
        delay_model: how delays are drawn; None if the cluster's own settings decide.
    """

    engine: str
    location: Location = Local()  # noqa: RUF009 - it is frozen
    followers: int = 0
    ack: Ack = ""
    settings: Mapping[str, str] = field(default_factory=dict, hash=False)
    links: tuple[Link, ...] = ()
    delay_model: DelayModel | None = None

    @property
    def place(self) -> Place:
        return self.location.place

    @property
    def attached(self) -> Attached | None:
        """The location, if this is an existing cluster."""
        return self.location if isinstance(self.location, Attached) else None

    @property
    def delay_ms(self) -> tuple[float, float] | None:
        """The shortest and the longest delay of any link; None without links."""
        return range_of(self.links) if self.links else None

    @property
    def custom_links(self) -> tuple[Link, ...]:
        """The links, unless they are fully described by `delay_ms`."""
        return () if self.links == same_links(1, self.delay_ms or NO_DELAY_MS) else self.links

    @property
    def link_per_follower(self) -> tuple[Link, ...]:
        return links_per_follower(self.links or same_links(1, NO_DELAY_MS), self.followers)

    @property
    def has_delays(self) -> bool:
        return max(self.delay_ms or NO_DELAY_MS) > 0

    @property
    def assignments(self) -> tuple[str, ...]:
        """The settings as ``--set`` takes them, such as "synchronous_standbys=FIRST"."""
        return tuple(f"{name}={value}" for name, value in self.settings.items())

    def with_followers(self, followers: int) -> ClusterSpec:
        """Return the spec of a cluster with only the first so many followers."""
        return replace(self, followers=followers, links=self.links[: max(followers, 1)])
