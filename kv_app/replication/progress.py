"""Which entries a follower has, as far as its leader knows. Pure."""

from collections.abc import Sequence

from kv_app.core.log import HeldPositions
from kv_app.core.membership import BaseRecord
from kv_app.core.messages import SeqRange, Welcome
from kv_app.core.peer_checks import check_ranges
from kv_app.errors import ProtocolViolationError


class Progress:
    """The state of one follower, from its own messages.

    Attributes:
        node_id: Its name; None before its first welcome.
        incarnation: Its incarnation at its last welcome.
        held: The positions that it holds.
        is_durable: True if it acknowledges only what is on its disk; None before its first welcome.
        is_learner: True if it does not hold the base of this epoch yet, and so does not count.
        is_older_voter: True if it holds the base of an older epoch instead.
        is_base_sent: True if the base was sent to it since its last welcome.
        has_data: True if it holds another cluster's entries, False if it is empty or holds this
            cluster's. None if that is unknown: it has not answered yet, or has disconnected before
            the cluster was formed.
        truncate_to: Its entries above this position belong to another epoch, and have to be
            replaced; None if there are none.
    """

    def __init__(self) -> None:
        self.node_id: str | None = None
        self.incarnation = ""
        self.held = HeldPositions()
        self.is_durable: bool | None = None
        self.is_learner = False
        self.is_older_voter = False
        self.is_base_sent = False
        self.has_data: bool | None = None
        self.truncate_to: int | None = None
        # The follower gets the base once it holds everything up to here.
        self._catch_up_target = 0

    def introduced(self, welcome: Welcome) -> None:
        """Notes the follower's name, before the leader decides whether it may follow."""
        self.node_id, self.incarnation = welcome.node_id, welcome.incarnation
        self.is_base_sent = False

    def welcomed(
        self, welcome: Welcome, epoch: int, base: BaseRecord | None, last_seq: int
    ) -> None:
        """Resets the progress to the positions in a follower's welcome.

        Args:
            welcome: What the follower reported when it connected.
            epoch: The leader's epoch.
            base: The base of the epoch; None before the cluster is formed.
            last_seq: The leader's newest position.

        Raises:
            ProtocolViolationError: No follower can hold these positions.
        """
        if max(welcome.epoch, welcome.base_epoch) > epoch:
            raise ProtocolViolationError(
                f"it accepted epoch {epoch}, but has the log of a later epoch"
            )
        self.held, self.truncate_to = HeldPositions(), None
        if welcome.epoch == epoch or not welcome.epoch:
            contiguous = [SeqRange(1, welcome.contiguous)] if welcome.contiguous else []
            self.acknowledged([*contiguous, *welcome.above], last_seq)
        elif base is not None:
            self.truncate_to = common_prefix(welcome, base)
            self.held = HeldPositions(self.truncate_to)
        self.is_durable = welcome.is_durable
        self.is_learner = welcome.base_epoch != epoch
        self.is_older_voter = self.is_learner and welcome.base_epoch > 0
        if self.is_older_voter and self.truncate_to is None:  # it holds a base without entries
            self.truncate_to = 0
        self._catch_up_target = last_seq
        if self.is_older_voter and base is not None:
            self._catch_up_target = base.position

    def acknowledged(self, ranges: Sequence[SeqRange], last_seq: int) -> None:
        """Adds positions that the follower holds.

        Raises:
            ProtocolViolationError: The ranges do not ascend, or exceed ``last_seq``, the end of the
                leader's log.
        """
        check_ranges(ranges, above=0, upto=last_seq)
        for span in ranges:
            self.held.add_range(span.first, span.last)

    @property
    def lacks_base_only(self) -> bool:
        """True while a learner has caught up, and the base was not sent to it yet."""
        return (
            self.is_learner
            and not self.is_base_sent
            and self.held.contiguous >= self._catch_up_target
        )

    def installed_base(self) -> None:
        """Notes that the follower holds the base of this epoch, and so is a voter."""
        self.is_learner = self.is_older_voter = False

    def held_above(self, seq: int) -> list[SeqRange]:
        """Returns the positions that the follower holds above ``seq``, as ascending ranges."""
        first = seq + 1
        held = [SeqRange(1, self.held.contiguous), *self.held.ranges_above()]
        return [SeqRange(max(first, span.first), span.last) for span in held if span.last >= first]


def common_prefix(welcome: Welcome, base: BaseRecord) -> int:
    """Returns the position up to which a follower's log of an older epoch agrees with a base.

    The follower knows that these entries are committed, so every later base has them. If there has
    been a forced promotion since, no entries are sure to agree (rule 23).
    """
    if welcome.base_epoch == 0 or base.forced > welcome.base_epoch:
        return 0
    return max(0, min(welcome.settled, base.position))
