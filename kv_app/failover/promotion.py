"""One attempt to begin a new epoch, in four steps.

1. Probe: ask all nodes for their state. No node promises anything yet (rule 6).
2. Seal: the nodes promise to reject older epochs, and report what they hold (rules 7, 8).
3. Check: ask the sealed nodes again whether they still keep the promise (rule 12).
4. Merge: copy missing entries, and replace this node's log by the merged one (rules 13 to 15).

The leader then opens the epoch (``roles/opening.py``). The decisions are in ``core/new_epoch.py``,
the I/O is here.
"""

import asyncio
import logging
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from kv_app.addresses import recorded_url
from kv_app.core.bounds import shown
from kv_app.core.calls import (
    CheckPromise,
    Fetch,
    Fetched,
    FetchSnapshot,
    PromiseHolds,
    Rejected,
    Seal,
    Sealed,
)
from kv_app.core.membership import BaseRecord, Config, Promise
from kv_app.core.messages import (
    DECODE_ERRORS,
    Entry,
    LeaderMessage,
    Operation,
    SeqRange,
    SnapshotBegin,
)
from kv_app.core.new_epoch import (
    MergePlan,
    SealQuorum,
    Shortfall,
    check_seal_quorum,
    next_config,
    plan_merge,
)
from kv_app.core.peer_checks import check_fetched
from kv_app.errors import OutbidError, ProtocolViolationError
from kv_app.failover.outcome import NewEpoch, PromotionRequest, PromotionResult
from kv_app.failover.responder import Responder
from kv_app.failover.survey import NOTHING_CHANGED, Survey, require, take_survey, too_few
from kv_app.failover.unlogged import is_ahead_of_log, log_unlogged, stage_own_state
from kv_app.replica.rebase import rebase
from kv_app.replica.snapshot import SnapshotReader
from kv_app.replica.staging import StagedLog
from kv_app.replication.peers import PeerError, Peers, ask, ask_all

logger = logging.getLogger("kv_app.failover.promotion")

# A seal waits this long for all nodes, even if enough have responded: the fewer nodes are sealed,
# the lower the new epoch's k may have to be.
SEAL_TIMEOUT_S: Final = 2.0

_NODES_WAIT: Final = (
    "The reachable nodes have stopped following the old leader, and are waiting for a new one."
)


class OtherLeaderError(Exception):
    """A self-promotion was abandoned: another node is the leader, or has begun a newer epoch."""


async def promote(node: Responder, peers: Peers, request: PromotionRequest) -> NewEpoch:
    """Merges the logs of the nodes into one: the base of a new epoch, which this node will lead.

    Args:
        node: This node's responder. The node asks itself the same questions as the others.
        peers: Asks the other nodes.
        request: The nodes to contact, the k to use, and other options.

    Raises:
        NotEnoughSurvivorsError: The reachable nodes may be missing an acknowledged write.
        OutbidError: A node has promised a newer epoch, or did not send its entries.
        OtherLeaderError: The node is promoting itself, and another node is the leader.
        StorageError: The disk failed.
    """
    attempt = _Attempt(node, peers, request)
    seals = await attempt.seal(await attempt.probe())
    await attempt.check(seals)
    return await attempt.merge(seals)


@dataclass(frozen=True, slots=True)
class _Seals:
    """The answers of the sealed nodes.

    Attributes:
        promise: The promise that they gave.
        cluster_id: The cluster whose data they hold.
        own_url: This node's URL in the list of members.
        nodes: The answers by URL, with this node's own.
        seal_quorum: Whether these nodes are enough for a promotion.
        base: The newest base that any of them holds.
        config: The newest configuration of that base's epoch.
    """

    promise: Promise
    cluster_id: str
    own_url: str
    nodes: Mapping[str, Sealed]
    seal_quorum: SealQuorum
    base: BaseRecord
    config: Config


class _Attempt:
    """One attempt: each step takes the result of the step before it."""

    def __init__(self, node: Responder, peers: Peers, request: PromotionRequest) -> None:
        self._node = node
        self._peers = peers
        self._request = request
        self._replica = node.replica

    # --- probe ----------------------------------------------------------------------------------

    async def probe(self) -> Survey:
        """Probes the nodes; raises an error if too few are reachable, unless forced.

        A seal makes the old leader step down even if the promotion fails afterward, so an attempt
        that cannot succeed must stop before sealing.
        """
        survey = await take_survey(self._node, self._peers, self._request)
        if not (survey.seal_quorum.is_sufficient or self._request.force):
            # A busy node may have responded too late, so ask once more.
            survey = await take_survey(self._node, self._peers, self._request)
        if self._request.is_own:
            _check_not_led(survey)
        require(survey.seal_quorum, NOTHING_CHANGED, force=self._request.force)
        return survey

    # --- seal -----------------------------------------------------------------------------------

    async def seal(self, survey: Survey) -> _Seals:
        """Asks all members for their promise, the old leader too, and learns what they hold."""
        replica = self._replica
        attempt = secrets.token_hex(8)
        promise = Promise(survey.promised + 1, replica.settings.node_id, attempt)
        seal = Seal(survey.cluster_id, promise)
        is_other = replica.hard_state.cluster_id != survey.cluster_id
        if replica.hard_state.base is None and is_other and not replica.is_empty:
            replica.forget_all()  # it was a learner of a cluster that no longer exists
        # This node promises first: if it has promised a newer epoch meanwhile, it must not make
        # others promise this one (rule 7).
        own = await self._node.seal(seal)
        if isinstance(own, Rejected):
            raise _outbid(own)
        urls = self._request.urls or [member.url for member in survey.members]
        asked = dict.fromkeys(recorded_url(survey.members, url) for url in urls)
        others = [url for url in asked if url != survey.own_url]
        answers = await ask_all(self._peers, others, seal, SEAL_TIMEOUT_S)
        # By name, so that a node that answers at two URLs counts once.
        names, nodes = {own.node_id}, {survey.own_url: own}
        for url, answer in answers.items():
            if isinstance(answer, Rejected) and answer.promised >= promise.epoch:
                raise _outbid(answer)
            if (
                isinstance(answer, Sealed)
                and answer.node_id not in names
                and _is_older(answer, promise)
            ):
                names.add(answer.node_id)
                nodes[url] = answer
        seal_quorum = check_seal_quorum(survey.members, nodes)
        base, config = require(seal_quorum, _NODES_WAIT, force=self._request.force)
        return _Seals(promise, survey.cluster_id, survey.own_url, nodes, seal_quorum, base, config)

    # --- check ----------------------------------------------------------------------------------

    async def check(self, seals: _Seals) -> None:
        """Asks the sealed voters whether they still keep their promise.

        A node that lost its data after it was sealed has lost the promise too. It may have followed
        the old leader again, and acknowledged writes that are not in its answer (rule 12).
        """
        voters = [url for url in seals.seal_quorum.voters if url != seals.own_url]

        async def keeps_promise(url: str) -> bool:
            question = CheckPromise(seals.promise, seals.nodes[url].incarnation)
            return isinstance(await ask(self._peers, url, question, SEAL_TIMEOUT_S), PromiseHolds)

        answers = await asyncio.gather(*(keeps_promise(url) for url in voters))
        lost = [url for url, holds in zip(voters, answers, strict=True) if not holds]
        if lost:
            raise OutbidError(
                f"{', '.join(lost)} did not confirm the promise to join the new epoch. Try again."
            )
        self._check_own(seals.promise)

    def _check_own(self, promise: Promise) -> None:
        if self._replica.hard_state.promise != promise:
            raise OutbidError(
                "This node promised a newer epoch during the promotion. Check which node is the "
                "leader."
            )

    # --- merge ----------------------------------------------------------------------------------

    async def merge(self, seals: _Seals) -> NewEpoch:
        """Replaces this node's log by the union of the sealed nodes' logs."""
        promise, epoch = seals.promise, seals.base.epoch
        # Only logs that began with the newest base are merged: others may have a different entry at
        # the same seq.
        sources = {
            url: sealed
            for url, sealed in seals.nodes.items()
            if sealed.base is not None and sealed.base.epoch == epoch
        }
        staged = self._stage(seals.base)
        merged = plan_merge(sources, staged.held)
        self._check_holes(seals.seal_quorum, merged)
        check_promise = partial(self._check_own, promise)
        await Fetcher(self._peers, promise, check_promise).fetch(sources, merged, staged)
        check_promise()
        is_forced = not seals.seal_quorum.is_sufficient
        keeps_own_state = staged.snapshot is None and self._has_usable_log(seals.base)
        if is_forced and keeps_own_state and is_ahead_of_log(self._replica):
            await stage_own_state(self._replica, staged, check_promise)
        # A log has no holes, so a no-op fills each position that no sealed node holds. Unless the
        # promotion is forced, no acknowledged write was there: a sealed node would hold it.
        staged.take(
            Entry(promise.epoch, seq, int(Operation.NOOP), "", None, None)
            for span in merged.noops
            for seq in range(span.first, span.last + 1)
        )
        if staged.held.contiguous < merged.position:
            # A node that restarted meanwhile may know of fewer commits: its snapshot ends earlier.
            raise OutbidError(
                "A node sent fewer entries than it had reported, so the merged log is complete "
                f"only up to position {staged.held.contiguous} of {merged.position}. Try again."
            )
        position = merged.position
        if is_forced:
            position += log_unlogged(staged, promise.epoch)
        base = self._base(seals, position)
        # There is no ``await`` since the last ``check_promise``, so the promise still holds.
        rebase(self._replica, staged, base, promise, merged.stable, cluster_id=seals.cluster_id)
        is_blank = seals.own_url not in seals.seal_quorum.voters
        return NewEpoch(base, promise, is_blank, _result(seals, base, merged))

    def _check_holes(self, seal_quorum: SealQuorum, merged: MergePlan) -> None:
        """Checks that the merged log does not need more than LOG_ENTRIES no-ops.

        A leader's log holds at most that many uncommitted entries, so no more can be missing. But a
        faulty node may report any position as its newest, and each no-op uses memory.
        """
        limit = self._replica.settings.log_entries
        if merged.holes > limit:
            raise too_few(
                seal_quorum,
                Shortfall.TOO_MANY_HOLES,
                f"The reachable nodes are missing {merged.holes} of {merged.position} entries, "
                f"which exceeds the limit of LOG_ENTRIES={limit}. Restore "
                f"{', '.join(seal_quorum.missing) or 'the data'}, or increase LOG_ENTRIES.",
            )

    def _has_usable_log(self, newest: BaseRecord) -> bool:
        """A forced epoch may be missing any entry of an older log, even a committed one."""
        own = self._replica.hard_state.base
        return own is not None and own.epoch >= newest.forced

    def _stage(self, newest: BaseRecord) -> StagedLog:
        """Begins the merged log with those of this node's entries that belong to it."""
        replica = self._replica
        if not self._has_usable_log(newest):
            return replica.stage(0)
        # Committed entries are the same in every later epoch. Those above may differ, unless this
        # node's log began with the same base.
        staged = replica.stage(replica.settled_seq)
        if replica.base_epoch == newest.epoch:
            staged.take(replica.log.above(replica.settled_seq))
        return staged

    def _base(self, seals: _Seals, position: int) -> BaseRecord:
        epoch, hard_state = seals.promise.epoch, self._replica.hard_state
        others = seals.seal_quorum.count_other_voters(seals.own_url)
        return BaseRecord(
            epoch,
            hard_state.node_id,
            hard_state.incarnation,
            next_config(seals.config, others, self._request.write_quorum),
            position,
            seals.base.forced if seals.seal_quorum.is_sufficient else epoch,
            seals.base.founders,
        )


def _check_not_led(survey: Survey) -> None:
    """Checks that no other node is the leader, or has begun a newer epoch than this node's."""
    own = survey.nodes[survey.own_url]
    for url, node in survey.nodes.items():
        if node.is_leading and node.promised >= own.promised and url != survey.own_url:
            raise OtherLeaderError(f"{url} is the leader of epoch {node.promised}.")
        if node.base is not None and own.base is not None and node.base.epoch > own.base.epoch:
            raise OtherLeaderError(f"{node.base.leader_id} has started epoch {node.base.epoch}.")


def _is_older(sealed: Sealed, promise: Promise) -> bool:
    """Returns whether a node's base is older than the epoch that it has just promised."""
    return sealed.base is None or sealed.base.epoch < promise.epoch


def _outbid(rejected: Rejected) -> OutbidError:
    return OutbidError(
        f"A node rejected the new epoch: {shown(rejected.reason)}. Check which node is the "
        "leader, or try again.",
        promised=rejected.promised,
    )


def _result(seals: _Seals, base: BaseRecord, merged: MergePlan) -> PromotionResult:
    """Returns the result of an attempt; if it was forced, warns of writes that may be lost."""
    seal_quorum, lost = seals.seal_quorum, ""
    if not seal_quorum.is_sufficient:
        missing = ", ".join(seal_quorum.missing) or "the old leader's data"
        lost = (
            f"The promotion was forced without {missing}. Acknowledged writes after log position "
            f"{merged.stable} may be lost."
        )
        if merged.holes:
            lost += f" The merged log is missing {merged.holes} of its {merged.position} entries."
        logger.warning("%s", lost)
    return PromotionResult(
        epoch=base.epoch,
        sealed=seal_quorum.voters,
        write_quorum=base.config.write_quorum,
        required=seal_quorum.required,
        holes_filled=merged.holes,
        entries=base.position,
        may_have_lost=lost,
    )


# --------------------------------------------------------------------------------------------------
# Copies the entries of the merged log that the promoted node is missing.

FETCH_TIMEOUT_S: Final = 10.0
# For an entire snapshot. With only a timeout per part, a slow node could delay a promotion
# indefinitely.
SNAPSHOT_TIMEOUT_S: Final = 600.0

_decode_message: Final = msgspec.msgpack.Decoder(LeaderMessage).decode


class Fetcher:
    """Copies entries and snapshots from sealed nodes.

    Args:
        peers: Asks these nodes.
        promise: The promise that they gave.
        check_promise: Raises an error if this node has promised a newer epoch meanwhile.
    """

    def __init__(self, peers: Peers, promise: Promise, check_promise: Callable[[], None]) -> None:
        self._peers = peers
        self._promise = promise
        self._check_promise = check_promise

    async def fetch(
        self, sources: Mapping[str, Sealed], plan: MergePlan, staged: StagedLog
    ) -> None:
        """Copies what the plan names from the sealed nodes, ``sources``, to ``staged``.

        Raises:
            OutbidError: A node did not send what it had reported.
        """
        if plan.snapshot_from is not None:
            await self._fetch_snapshot(plan.snapshot_from, sources[plan.snapshot_from], staged)
        for url, ranges in plan.fetches.items():
            await self._fetch_entries(url, sources[url], ranges, staged)

    async def _fetch_entries(
        self, url: str, source: Sealed, ranges: list[SeqRange], staged: StagedLog
    ) -> None:
        while ranges:
            question = Fetch(self._promise, source.incarnation, ranges)
            answer = await ask(self._peers, url, question, FETCH_TIMEOUT_S)
            if not isinstance(answer, Fetched) or not answer.entries:
                raise OutbidError(f"{url} did not send its log entries. Try again.")
            try:
                check_fetched(answer.entries, ranges, _epoch_of(source))
            except ProtocolViolationError as error:
                raise OutbidError(f"{url} sent invalid log entries: {error}. Try again.") from error
            staged.take(answer.entries)
            last = answer.entries[-1].seq
            ranges = [
                SeqRange(max(span.first, last + 1), span.last)
                for span in ranges
                if span.last > last
            ]

    async def _fetch_snapshot(self, url: str, source: Sealed, staged: StagedLog) -> None:
        """Copies the committed state of another node, which replaces this node's."""
        question = FetchSnapshot(self._promise, source.incarnation)
        reader: SnapshotReader | None = None
        try:
            async with asyncio.timeout(SNAPSHOT_TIMEOUT_S):
                async for frame in self._peers.fetch_snapshot(url, question):
                    # Otherwise, if this node has promised a newer epoch, that epoch's leader stages
                    # its data at the same place on the disk.
                    self._check_promise()
                    message = _decode_message(frame)
                    if reader is None:
                        reader = _begin_snapshot(message, source)
                        staged.begin_snapshot()
                    else:
                        reader.install(message, staged)
        except TimeoutError as error:
            raise OutbidError(
                f"{url} did not send its snapshot within {SNAPSHOT_TIMEOUT_S:g} s. Try again."
            ) from error
        except (PeerError, ProtocolViolationError, *DECODE_ERRORS) as error:
            raise OutbidError(f"{url} failed to send its snapshot: {error}. Try again.") from error
        if reader is None or not reader.has_ended:
            raise OutbidError(f"{url} did not send a complete snapshot. Try again.")


def _epoch_of(source: Sealed) -> int:
    """Returns the epoch with whose base a node's log began."""
    return source.base.epoch if source.base is not None else 0


def _begin_snapshot(message: LeaderMessage, source: Sealed) -> SnapshotReader:
    if not isinstance(message, SnapshotBegin) or message.stable_seq > source.settled:
        raise ProtocolViolationError("the first message is not the start of a valid snapshot")
    return SnapshotReader(message, _epoch_of(source))
