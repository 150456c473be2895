"""Which followers count for a leader, and whether they still follow it."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence

from kv_app.core.bootstrap import Condition
from kv_app.core.membership import BaseRecord, confirmations_of, has_majority
from kv_app.core.messages import Welcome
from kv_app.core.new_epoch import is_founder
from kv_app.core.quorum import QuorumTracker
from kv_app.errors import ChannelError, NotConfirmedError, TooManyInFlightError
from kv_app.replica.replica import Replica
from kv_app.replication.link import Link
from kv_app.roles.leader_view import LeaderView


class Voters:
    """Decides which followers count, and asks them to confirm that the leader is current."""

    def __init__(
        self,
        leader: LeaderView,
        replica: Replica,
        tracker: QuorumTracker,
        *,
        own_url: str,
        is_blank: bool,
        needed: Sequence[str] | None,
    ) -> None:
        """Begins with the leader as the only voter.

        Args:
            leader: The leader whose voters these are.
            replica: The data of the leader's node.
            tracker: Counts the followers' acknowledgments.
            own_url: The leader's URL in the list of members.
            is_blank: True if the leader held no base before, because it had lost its data. It then
                does not count toward the majority that opens the epoch.
            needed: The URLs of the nodes that have to hold the base before the epoch opens; if not
                given, any majority of the electors is enough.
        """
        self._leader = leader
        self._replica = replica
        self._tracker = tracker
        self._own_url = own_url
        self._urls = set() if is_blank else {own_url}
        self._needed = frozenset(needed) if needed is not None else None
        self._confirmations = ReadIndex(self._ask_all, replica.settings.max_in_flight)
        # The leadership check whose replies a learner has to wait for, by the index of its link.
        self._admissions: dict[int, int] = {}

    # --- opening ------------------------------------------------------------------------------

    def add(self, link: Link) -> None:
        """Notes that a follower holds the base."""
        self._urls.add(link.url)

    def may_open(self, base: BaseRecord) -> bool:
        """Returns whether enough nodes hold the base (rule 16): a majority of the electors.

        After a forced promotion there may be no majority left. The sealed nodes, which are in
        ``needed``, are then enough.
        """
        if self._needed is not None:
            return self._needed <= self._urls | {self._own_url}
        return has_majority(base.config.members, self._urls)

    # --- what the links report ----------------------------------------------------------------

    def on_welcome(self, link: Link, welcome: Welcome) -> None:
        """Notes what a follower holds, and refuses one that has the name of another node.

        Two nodes with one name could not be told apart, and acknowledgments count once per node.

        Raises:
            ChannelError: Another node has that name; the message says which.
        """
        for other in self._leader.links:
            if other is not link and other.is_welcome and other.progress.node_id == welcome.node_id:
                raise ChannelError(
                    f"this follower and {other.url} have the same NODE_ID {welcome.node_id!r}, "
                    "which must be unique"
                )
        if welcome.node_id == self._replica.settings.node_id:
            raise ChannelError(
                f"this node and its leader have the same NODE_ID {welcome.node_id!r}, which must "
                "be unique"
            )
        self._forget(welcome.node_id)
        cluster_id = self._replica.hard_state.cluster_id
        holds_any = bool(welcome.cluster_id or welcome.contiguous or welcome.above)
        link.progress.has_data = holds_any and welcome.cluster_id != cluster_id

    def _forget(self, node_id: str) -> None:
        """Retracts a node's acknowledgments, because its new welcome reports what it holds.

        It may have lost entries in a restart, or have acknowledged them on the link of another URL.
        """
        for link in self._leader.links:
            if link.progress.node_id == node_id:
                self._tracker.forget(link.index)
                self._confirmations.forget(link.index)

    def on_connected(self, link: Link) -> None:
        """Starts a leadership check if a learner is waiting for the base.

        The answer of each follower that connects may be the one that the learner needs.
        """
        leader = self._leader
        is_forming = leader.base is not None and leader.decision.condition is Condition.FORMING
        may_ask = leader.is_open or is_forming
        if may_ask and any(other.progress.is_learner for other in leader.links):
            number = self._confirmations.begin()
            if link.progress.is_learner and not link.progress.is_older_voter:
                self._admissions[link.index] = number

    def may_admit(self, link: Link) -> bool:
        """Returns whether a caught-up learner may be given the base, and count (rule 22).

        A learner has lost its data, and perhaps a promise to a newer epoch. So other followers have
        to confirm first that no newer epoch had begun when the learner connected. Before the first
        epoch opens there are no voters, and all followers have to confirm it. A founder has lost
        nothing, and gets the base at once.
        """
        leader = self._leader
        if leader.base is not None and is_founder(leader.base, link.url, link.progress.incarnation):
            return True
        number = self._admissions.get(link.index)
        if number is None:
            return False
        followers, confirmations = len(leader.links), self._confirmations
        if confirmations.all(number) == followers:
            return True
        needed = confirmations_of(self._leader.quorums.floor, followers)
        return leader.is_open and confirmations.voters(number) >= needed

    def on_confirmed(self, link: Link, number: int) -> None:
        """Counts a follower's reply to a leadership check; learners may be waiting for it."""
        self._confirmations.note(link.index, number, is_voter=not link.progress.is_learner)
        for other in self._leader.links:
            if other.progress.is_learner:
                other.offer_base()

    # --- confirming the leader ----------------------------------------------------------------

    async def confirm(self) -> None:
        """Waits until followers confirm that no newer epoch had begun before this call (rule 26).

        Raises:
            NotConfirmedError: Too few followers confirmed it in time, or f is 0.
            TooManyInFlightError: Too many reads are already waiting for confirmation.
        """
        leader, request_timeout_s = self._leader, self._replica.settings.request_timeout_s
        await leader.formed(request_timeout_s)
        followers, floor = len(leader.links), leader.quorums.floor
        if not leader.is_open:
            raise NotConfirmedError(f"This node is not an active leader: {leader.decision.reason}.")
        if floor == 0 < followers:
            raise NotConfirmedError(
                "A linearizable read is not possible with k=0, because no follower can confirm "
                "that this node is still the leader. Increase the write quorum, or omit "
                "consistency=linearizable."
            )
        needed = confirmations_of(floor, followers)
        if not await self._confirmations.wait(needed, request_timeout_s):
            raise NotConfirmedError(
                "Too few followers confirmed in time that this node is still the leader "
                f"({needed} required). Restore the missing followers, or check which node is the "
                "leader."
            )

    def _ask_all(self, number: int) -> None:
        for link in self._leader.links:
            link.ask(number)

    def end(self) -> None:
        """Fails all reads that await confirmation: this node has stepped down, or is stopping."""
        self._confirmations.end()


# --------------------------------------------------------------------------------------------------
# Leadership checks, as in Raft's ReadIndex (Ongaro's thesis, section 6.4). A leader that was paused
# cannot know by itself that another node has replaced it.


class ReadIndex:
    """Rounds of leadership checks with all followers, and the reads that wait for the replies.

    Reads that arrive in the same iteration of the event loop share a round. A follower's reply to a
    round also answers all earlier rounds.
    """

    def __init__(self, ask: Callable[[int], None], limit: int) -> None:
        """Begins before the first round.

        Args:
            ask: Sends the question of a round to all followers.
            limit: How many reads may wait: ``MAX_IN_FLIGHT``.
        """
        self._voters: dict[int, int] = {}
        self._learners: dict[int, int] = {}
        self._ask = ask
        self._loop = asyncio.get_running_loop()
        self._round = 0
        self._is_due = False
        self._limit = limit
        # The waiting reads by the number of answers that they need, each with its round, ascending.
        self._waits: dict[int, OrderedDict[asyncio.Future[bool], int]] = {}

    def begin(self) -> int:
        """Returns the number of a round whose questions are sent after this call.

        Answers to earlier questions do not count: a newer epoch may have begun since (rule 26).
        """
        if not self._is_due:
            self._is_due = True
            self._round += 1
            self._loop.call_soon(self._send)
        return self._round

    def _send(self) -> None:
        self._is_due = False
        self._ask(self._round)

    def note(self, follower: int, number: int, *, is_voter: bool) -> None:
        """Notes a follower's answer, and answers the reads that have enough of them now."""
        answers = self._voters if is_voter else self._learners
        answers[follower] = max(number, answers.get(follower, 0))
        for needed, waits in self._waits.items():
            answered = self._answered_by(needed)
            while waits and next(iter(waits.values())) <= answered:
                wait, _ = waits.popitem(last=False)
                if not wait.done():
                    wait.set_result(True)

    def _answered_by(self, needed: int) -> int:
        """Returns the newest round that at least ``needed`` voters have answered; 0 if none."""
        newest = sorted(self._voters.values(), reverse=True)
        return newest[needed - 1] if needed <= len(newest) else 0

    def forget(self, follower: int) -> None:
        """Forgets a follower's answers: it may have lost its data since, with its promise."""
        self._voters.pop(follower, None)
        self._learners.pop(follower, None)

    def voters(self, number: int) -> int:
        """Returns how many voters have answered a round, or a later one."""
        return sum(answered >= number for answered in self._voters.values())

    def all(self, number: int) -> int:
        """Returns how many followers have answered a round, or a later one; learners count too."""
        learners = self._learners.items()
        return self.voters(number) + sum(
            answered >= number
            for follower, answered in learners
            if self._voters.get(follower, 0) < number
        )

    async def wait(self, needed: int, timeout_s: float) -> bool:
        """Waits until ``needed`` voters have answered a round that begins now.

        Returns:
            False if they did not answer in time, or all waits were ended.

        Raises:
            TooManyInFlightError: Too many reads are already waiting.
        """
        if needed <= 0:
            return True
        if sum(map(len, self._waits.values())) >= self._limit:
            raise TooManyInFlightError(
                f"Too many linearizable reads are waiting for confirmation ({self._limit} of "
                f"{self._limit}). Try again later, or increase MAX_IN_FLIGHT.",
                limit="MAX_IN_FLIGHT",
            )
        wait: asyncio.Future[bool] = self._loop.create_future()
        waits = self._waits.setdefault(needed, OrderedDict())
        waits[wait] = self.begin()
        try:
            async with asyncio.timeout(timeout_s):
                return await wait
        except TimeoutError:
            return False
        finally:
            waits.pop(wait, None)

    def end(self) -> None:
        """Ends all waits without success."""
        for waits in self._waits.values():
            for wait in waits:
                if not wait.done():
                    wait.set_result(False)
