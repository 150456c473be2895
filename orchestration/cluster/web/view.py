"""What the live page knows about a cluster: its state at one moment, and its failovers."""

from dataclasses import dataclass, field

from orchestration.analysis.guarantees import QuorumSetting
from orchestration.analysis.links import Link
from orchestration.engines.interface.status import NodeState


@dataclass(slots=True)
class Card:
    """A node on the page.

    Attributes:
        lag: how far its log is behind the leader's, in the engine's unit.
        share: how often it was among the first k followers to acknowledge a write.
        link: its link to the current leader, if the link's delays are known.
    """

    name: str
    state: NodeState
    leads: bool = False
    zone: str = ""
    lag: int | None = None
    share: float | None = None
    link: Link | None = None
    actions: list[str] = field(default_factory=list)


@dataclass(slots=True)
class View:
    """The cluster at one moment. Without a leader, k and the delays are the last known ones.

    Attributes:
        load_url: the address of the leader at which the load has that k.
        delays: in the syntax of ``--delay``; empty if no delays are injected.
        waits: for each k from 0, the median wait in ms, and the zone that it usually waits for.
        catch_up_ms: the mean catch-up time by k; None unless all followers keep up.
        choices: the values that a click may set, by action.
        epoch: the leader's epoch; 0 if the engine does not report one.
        committed: the leader's committed log position; 0 if positions do not count writes.
    """

    cards: list[Card] = field(default_factory=list)
    leader_url: str = ""
    load_url: str = ""
    k: int = 0
    quorum_setting: QuorumSetting | None = None
    delays: str = ""
    delay_model: str = "independent"
    longest_delay_ms: float | None = None
    waits: list[tuple[float | None, str]] = field(default_factory=list)
    catch_up_ms: dict[int, float | None] = field(default_factory=dict)
    choices: dict[str, list[str]] = field(default_factory=dict)
    epoch: int = 0
    committed: int = 0

    @property
    def leader(self) -> Card | None:
        return next((card for card in self.cards if card.leads), None)

    @property
    def reachable(self) -> list[Card]:
        """The followers whose acknowledgments reach the leader."""
        if self.leader is None or self.leader.state != NodeState.UP:
            return []
        return [card for card in self.cards if card.state == NodeState.UP and not card.leads]


@dataclass(frozen=True, slots=True, kw_only=True)
class Failover:
    """A promotion that was requested on the page.

    Attributes:
        leader: the name of the promoted node.
        is_forced: whether no reachable node was guaranteed to have every acknowledged write.
        kept: the last log position that survived; None if positions do not count writes.
        lowered_k: the new k, if it is lower than that of the old leader.
    """

    leader: str
    is_forced: bool
    epoch: int = 0
    kept: int | None = None
    lowered_k: int | None = None
