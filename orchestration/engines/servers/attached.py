"""Existing deployments of other vendors' servers: used, then left as they were found."""

import json
from abc import abstractmethod
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import ClassVar, NamedTuple

from orchestration.engines.cluster import (
    SETTLE_TIMEOUT_S,
    Cluster,
    ClusterOrder,
    Facts,
    FollowerPosition,
    Parity,
    Positions,
    Quorum,
    ReplicaParity,
    behind,
    nothing_compared,
    wait_until,
)
from orchestration.engines.registry import Engine
from orchestration.engines.state import Before, forget_before, note_before, noted_before
from orchestration.errors import ClusterError, UsageError, bad_value


class Replica(NamedTuple):
    """A replica of an existing deployment.

    Attributes:
        why_unfit: why it is of no use in a failover, as a clause; empty if it is.
    """

    name: str
    why_unfit: str = ""


class AttachedServers(Cluster):
    """The deployment at ``order.attach_url``.

    All writes go into a place of our own (a schema, or keys with a prefix), which must not exist
    before. `start` checks all rights before the first write, and notes settings on disk before they
    change: if this process is killed, the next command restores them. `stop` undoes each change
    even if others cannot be undone.
    """

    settings_of_k: ClassVar[int] = 1
    """How many of the first entries of `setting` are settings of the server."""

    def __init__(self, engine: Engine, order: ClusterOrder) -> None:
        self.engine, self.order = engine, order
        self.secret = order.secret
        self._is_used = False
        self._counted: list[str] | None = None

    # --- what an engine defines ------------------------------------------------------------------

    @property
    @abstractmethod
    def place(self) -> str:
        """Where all writes go, such as "the schema quorumeter"."""

    @abstractmethod
    def has_place(self) -> bool:
        """Whether the place exists and holds anything."""

    @abstractmethod
    def make_place(self) -> None: ...

    @abstractmethod
    def remove_place(self) -> None:
        """Remove what we wrote, and the place if nothing else is in it."""

    @abstractmethod
    def quorum(self) -> Quorum:
        """The write quorum in force, how many followers there are, and whether k can be changed.

        Raises:
            ClusterError: This server cannot be measured; it is a follower, for example.
        """

    @abstractmethod
    def ack(self) -> str:
        """When nodes acknowledge a write: a key of `Engine.acks`, or "unknown"."""

    def replicas(self) -> list[Replica] | None:
        """The connected replicas; None if the leader does not know them by name."""
        return None

    def caveats(self) -> list[str]:
        """Sentences on what the results of this deployment do not show."""
        return []

    def identify(self) -> Engine:
        """The engine that answers there, if several have the same kind of URL."""
        return self.engine

    def examine(self) -> None:
        """Check rights and space for the planned writes, and for their removal; change nothing.

        Raises:
            ClusterError: Something is missing; the message says what to do.
        """

    def why_fixed(self) -> str:
        """Why k cannot be changed, as a clause; "" if it can."""
        return ""

    def setting(self) -> Mapping[str, str]:
        """The server's setting for k with its present value, then any others that `restore` needs.

        Empty if the server has no such setting, or we may not change it.
        """
        return {}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Restore what `setting` returned, unless the owner has changed it meanwhile."""

    def by_hand(self, setting: Mapping[str, str]) -> str:
        """The commands with which the owner can clean up and restore the setting."""
        del setting
        return f"remove {self.place}"

    # --- the methods of `Cluster` ---------------------------------------------------------------

    @property
    def leader_url(self) -> str:
        return self.order.attach_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return {url: url for url in self.order.reached_urls}

    def counted(self) -> list[str]:
        """The names of the replicas that count toward k. They do not change after `start`.

        Raises:
            UsageError: ``order.replica_names`` has a name that no replica has.
        """
        if self._counted is not None:
            return self._counted
        replicas, wanted = self.replicas() or [], self.order.replica_names
        names = [replica.name for replica in replicas]
        if unknown := [name for name in wanted if name not in names]:
            raise UsageError(
                f"--replica {unknown[0]}: no such replica is connected. Choose from "
                f"{', '.join(names)}."
                if names
                else f"--replica: {self.leader_url} has no replica that can be chosen by name. "
                "Omit the option."
            )
        if wanted:
            return [name for name in names if name in wanted]
        return [replica.name for replica in replicas if not replica.why_unfit]

    def warning(self) -> str:
        """What a run changes in the deployment, in a few sentences for its owner.

        Raises:
            ClusterError: The deployment cannot be measured; the message says what to do.
        """
        quorum = self.quorum()
        self.examine()
        load = (
            f"The load goes to {self.leader_url}, into {self.place}, which is removed afterwards."
        )
        parts = [load, *self._describe_replicas(quorum), *self.caveats(), self._changes(quorum)]
        return " ".join(filter(None, parts))

    def _describe_replicas(self, quorum: Quorum) -> list[str]:
        counted = self.counted()
        sentences = [f"Replicas that count toward k: {', '.join(counted) or quorum.followers}."]
        for name, why_unfit in self.replicas() or ():
            if why_unfit and name in counted:
                sentences.append(f"{name} counts although {why_unfit}.")
            elif why_unfit:
                sentences.append(f"{name} is left out because {why_unfit}; --replica includes it.")
        if not quorum.followers:
            sentences.append(
                "If a managed service replicates this server in a way that clients cannot see, the "
                "results for k=0 include that replication."
            )
        return sentences

    def _changes(self, quorum: Quorum) -> str:
        if quorum.is_fixed:
            why = self.why_fixed()
            return f"The write quorum stays at k={quorum.k}: {why}." if why else ""
        # After a killed run the server may still have our value: the owner's is in the note.
        changed = [*(self._noted() or self.setting()).items()][: self.settings_of_k]
        if not changed:
            return ""
        now = " and ".join(f"{name} = {value!r}" for name, value in changed)
        return (
            "The write quorum is changed meanwhile, also for all other clients: at k=0 their "
            "commits wait for no follower, and at a larger k they stop while fewer are connected. "
            f"Afterwards it is restored to {now}."
        )

    def start(self) -> None:
        """Check everything, note what will be restored, and only then write.

        Raises:
            ClusterError: The deployment cannot be measured, or the place exists already.
        """
        self._clean_up_after_a_kill()
        self.quorum()
        self._counted = self.counted()
        self.examine()
        if self.has_place():
            raise ClusterError(
                f"{self.leader_url} has {self.place} already, and no run with this URL has left it "
                f"there. If you do not need it: {self.by_hand({})}"
            )
        setting = self.setting()
        note_before(self.leader_url, Before(0, setting=json.dumps(dict(setting))))
        self._is_used = True
        self.make_place()

    def stop(self) -> None:
        """Remove what was written, and restore the setting.

        Raises:
            ClusterError: Something is left; the message says what to do.
        """
        if self._is_used:
            self._leave(self._noted() or {})
            self._is_used = False
        self._counted = None

    def set_quorum(self, k: int) -> None:
        """Refuse another k than the deployment's if that cannot be changed."""
        found = self.quorum()
        if found.is_fixed and k != found.k:
            raise bad_value("k", k, f"{found.k}, which the deployment has")
        if not found.is_fixed and k > found.followers:
            raise ClusterError(
                f"Cannot set k={k}, because writes would block: {self.leader_url} now has "
                f"{found.followers} of the replicas that count. Reconnect the others, then resume."
            )

    def facts(self) -> Facts:
        counted = self.counted()
        can_acknowledge = () if self.engine.takes_names else self.replicas() or ()
        return Facts(
            self.ack(),
            None,
            version=self.engine.name,
            follower_names=(*counted,),
            left_out_names=tuple(name for name, _ in can_acknowledge if name not in counted),
        )

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare the followers' contents if their URLs are known, else their positions."""
        try:
            # Other clients go on writing: followers only have to reach the present position.
            wanted = self._positions().leader
            if self.order.reached_urls:
                parity = super().compare(say)
                found = [_by_position(one, wanted) for one in self._positions().followers]
                lag = next((one.detail for one in found if one.status == "error"), "")
                return Parity.of(_unless_late(one, lag) for one in parity.replicas)
            # With a time limit: in a busy deployment, followers may catch up for hours.
            with suppress(ClusterError):
                wait_until(lambda: not behind(self.positions(), wanted), "", SETTLE_TIMEOUT_S)
            return Parity.of(_by_position(one, wanted) for one in self._positions().followers)
        except ClusterError as problem:
            return nothing_compared({"": self.leader_url}, problem)

    def _positions(self) -> Positions:
        return self.positions() or Positions(0, ())

    # --- leaving no trace -----------------------------------------------------------------------

    def _clean_up_after_a_kill(self) -> None:
        if (setting := self._noted()) is not None:
            self._leave(setting)
            self.order.say(
                f"An earlier run on {self.leader_url} was killed: removed {self.place}, which it "
                "had left."
            )

    def _noted(self) -> dict[str, str] | None:
        """The setting to restore, also after a killed run; None if nothing was changed."""
        before = noted_before(self.leader_url)
        return None if before is None else dict(json.loads(before.setting or "{}"))

    def _leave(self, setting: Mapping[str, str]) -> None:
        """Undo each change, even if others cannot be undone; then the note stays, too."""
        steps = [self._remove_place]
        if setting:  # first, since commits that wait for a follower lock the place
            steps.insert(0, lambda: self.restore(setting))
        problems = []
        try:
            self.check()  # if the server hangs, wait for it only once
        except ClusterError as problem:
            problems, steps = [str(problem)], []
        for step in steps:
            try:
                step()
            except ClusterError as problem:
                problems.append(str(problem))
        if problems:
            raise ClusterError(
                f"{self.leader_url} is not left as it was found ({'; '.join(problems)}). The next "
                f"command that attaches to this URL tries again. By hand: {self.by_hand(setting)}"
            )
        forget_before(self.leader_url)

    def _remove_place(self) -> None:
        if self.has_place():
            self.remove_place()


def _unless_late(replica: ReplicaParity, lag: str) -> ReplicaParity:
    """Turn a mismatch into an error if a follower lags: it may be only late."""
    if replica.status != "mismatch" or not lag:
        return replica
    return ReplicaParity(replica.url, "error", detail=f"{replica.detail}, and {lag}")


def _by_position(follower: FollowerPosition, leader: int) -> ReplicaParity:
    if follower.position is None:
        return ReplicaParity(follower.name, "error", detail="it has no connection to its leader")
    if follower.position < leader:
        return ReplicaParity(follower.name, "error", detail="it does not catch up")
    detail = "by its position; name it with --follower to have its contents compared"
    return ReplicaParity(follower.name, "match", detail=detail)
