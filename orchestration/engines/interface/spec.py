"""`ClusterSpec`: the one description of the cluster under test.

`config.cluster` builds it from options and scenario files, `Engine.check` validates it,
`lifecycle.open_cluster` starts it, and every manifest stores it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, Final, Literal, NamedTuple, Self, get_args

import msgspec

from orchestration.analysis.links import (
    Link,
    leaders_zone,
    links_per_follower,
    range_of,
    same_links,
)
from orchestration.text import exact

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


class Difference(NamedTuple):
    """A field in which two specs differ, the option that sets it, and both values as text."""

    field: str
    option: str
    ours: str
    theirs: str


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

    def with_followers(self, followers: int) -> Self:
        """Return the spec of a cluster with only the first so many followers."""
        return replace(self, followers=followers, links=self.links[: max(followers, 1)])

    def differences(self, other: "ClusterSpec") -> list[Difference]:
        """Return the fields that make the results of two clusters incomparable.

        The location is not compared, so that a local cluster can stand in for an existing one. A
        value that either spec leaves open is unknown, and therefore not a difference.
        """
        fields = [
            Difference("engine", "--engine", self.engine, other.engine),
            Difference(
                "number of followers", "--followers", str(self.followers), str(other.followers)
            ),
            Difference("acknowledgment level", "--ack", self.ack, other.ack),
            *(
                Difference(f"setting {name}", "--set", value, other.settings.get(name, ""))
                for name, value in self.settings.items()
            ),
        ]
        if self.links and other.links and self.followers == other.followers:
            fields += self._link_fields(other)
        return [field for field in fields if field.ours and field.theirs not in {"", field.ours}]

    def _link_fields(self, other: "ClusterSpec") -> Iterator[Difference]:
        ours, theirs = self.link_per_follower, other.link_per_follower
        delays = [
            (_delay_text(our), _delay_text(their)) for our, their in zip(ours, theirs, strict=False)
        ]
        yield from _first_difference("link delay", delays)
        zones = [
            (our.zone or "none", their.zone or "none")
            for our, their in zip(ours, theirs, strict=False)
        ]
        yield from _first_difference("zone", zones)
        if all(our == their for our, their in zones):
            our_zone = leaders_zone(ours)[0] or "none"
            their_zone = leaders_zone(theirs)[0] or "none"
            yield Difference("leader's zone", "--leader-zone", our_zone, their_zone)
        if self.has_delays and other.has_delays:
            yield Difference(
                "delay model", "--delay-model", self.delay_model or "", other.delay_model or ""
            )


def _first_difference(name: str, pairs: list[tuple[str, str]]) -> list[Difference]:
    """Compare a value per follower, and name the first follower unless all differ alike."""
    return [
        Difference(f"{name} of follower {number}" if len({*pairs}) > 1 else name, "--delay", *pair)
        for number, pair in enumerate(pairs, 1)
        if pair[0] != pair[1]
    ][:1]


def _delay_text(link: Link) -> str:
    """Return "1 to 3 ms", followed by whatever else sets the link's delays apart."""
    (_, shortest_ms), *between, (_, longest_ms) = link.delay_ms
    text = f"{exact(shortest_ms)} to {exact(longest_ms)} ms"
    if quantiles := [f"p{exact(100 * share)} {exact(ms)}" for share, ms in between]:
        text += f" ({', '.join(quantiles)})"
    if link.ack_ms:
        text += f" plus {exact(link.ack_ms)} ms per acknowledgment"
    return text
