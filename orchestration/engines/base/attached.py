"""Existing clusters, which a command uses and then leaves as it found them.

Invariant: a setting is in the cleanup journal before it is changed, and all writes go into a place
that did not exist before. So either `stop` or a later command can undo a run.
"""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import ClassVar, NamedTuple

from orchestration.engines.base import journal
from orchestration.engines.base import released_journal as released
from orchestration.engines.base.cluster import BaseCluster
from orchestration.engines.base.derived_status import observe
from orchestration.engines.base.quorum_command import (
    ClientQuorumCommand,
    QuorumCommand,
    ServerQuorumCommand,
    refuse_unrestored,
)
from orchestration.engines.interface.capabilities import (
    CountsClientWaits,
    ShowsQuorum,
    positions_of,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.replica_check import (
    SETTLE_TIMEOUT_S,
    Parity,
    ReplicaParity,
    compare_positions,
    nothing_compared,
)
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.interface.status import (
    ClusterInfo,
    ClusterStatus,
    Positions,
    Quorum,
)
from orchestration.errors import ClusterError, UsageError, bad_value
from orchestration.text import count, plural


class Replica(NamedTuple):
    """A replica of an existing deployment.

    Attributes:
        why_unfit: why it cannot be used in a failover, as a clause; empty if it can.
    """

    name: str
    why_unfit: str = ""


class AttachedCluster(BaseCluster):
    """The deployment at ``location.url``.

    All writes go into a place of our own (a schema, or keys with a prefix), which must not exist
    before. `start` checks all privileges before the first write, and records settings on disk
    before they change. If this process is killed, the next command restores them. `stop` undoes
    each change even if others cannot be undone.
    """

    settings_of_k: ClassVar[int] = 1
    """How many of the first entries of `setting` are settings of the server."""

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        assert isinstance(spec.location, Attached)  # noqa: S101 - see `create_cluster`
        super().__init__(engine, spec, context)
        self.location = spec.location
        # What `setting` returned, from `start` until it is restored.
        self._original_setting: dict[str, str] | None = None
        self._last_status: ClusterStatus | None = None
        self._counted: list[str] | None = None
        self._quorum_command: QuorumCommand | None = None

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

    def revealed(self) -> Revealed:
        return Revealed(followers=self.quorum().followers)

    def identify(self) -> Engine:
        """The engine that answers there, if several have the same kind of URL."""
        return self.engine

    def examine(self) -> None:
        """Check privileges and space for the planned writes and their removal; change nothing.

        Raises:
            ClusterError: Something is missing; the message says what to do.
        """

    def only_quorums(self) -> tuple[int, ...]:
        """The values of k that the level of ``--ack`` has here; empty if it has all."""
        return ()

    def why_fixed(self) -> str:
        """Why k cannot be changed, as a clause; "" if it can."""
        return ""

    def setting(self) -> Mapping[str, str]:
        """The server's setting for k with its present value, then any others that `restore` needs.

        Empty if the server has no such setting, or we may not change it.
        """
        return {}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Restore what `setting` returned. Keep a change that is recognizably the owner's."""

    def by_hand(self, setting: Mapping[str, str]) -> str:
        """The commands with which the owner can clean up and restore the setting."""
        del setting
        return f"remove {self.place}"

    @cached_property
    def journal_key(self) -> str:
        """What identifies this cluster in the cleanup journal.

        It is the leader's URL, because a setting is changed on one server.
        """
        return released.key_in_use(self.location.url, self.leader_url, journal.recorded_settings)

    def cleanup_steps(self, setting: Mapping[str, str]) -> list[Callable[[], None]]:
        """Return the steps that undo a run. Each is tried even if an earlier one fails.

        Raises:
            ClusterError: No step can succeed.
        """
        self.check()  # if the server hangs, wait for it only once
        if not setting:
            return [self._remove_place]
        # The setting comes first, because commits that wait for a follower lock the place.
        return [partial(self.restore, setting), self._remove_place]

    def describe_recovery(self, setting: Mapping[str, str]) -> str:
        """Report what was cleaned up after a killed run."""
        del setting
        return (
            f"An earlier run on {self.leader_url} did not finish its cleanup. Removed {self.place}."
        )

    # --- the methods of `Cluster` ---------------------------------------------------------------

    @property
    def leader_url(self) -> str:
        return self.location.url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return {url: url for url in self.location.follower_urls}

    def refuse_for(self, reason: str) -> None:
        """Raise `ClusterError`, unless the reason is empty."""
        if reason:
            raise ClusterError(f"Cannot measure {self.leader_url}: {reason}.")

    def is_quorum_fixed(self) -> bool:
        return not self.location.quorum_command and bool(self.why_fixed())

    def may_edit_setting(self) -> bool:
        """Whether Quorumeter changes the server's setting for k itself."""
        return not self.location.quorum_command and not self.quorum().is_fixed

    def how_to_vary(self) -> str:
        """Return the ways to compare several k if a manager owns the setting; otherwise ""."""
        if not self.revealed().manager:
            return ""
        return (
            "To compare several k, pass --set-quorum with a command that makes the manager change "
            "k, or use `quorumeter estimate`, which changes nothing."
        )

    def counted(self) -> list[str]:
        """The names of the replicas that count toward k. They do not change after `start`.

        Raises:
            UsageError: ``location.replica_names`` has a name that no replica has.
        """
        if self._counted is not None:
            return self._counted
        replicas = self.replicas() or []
        wanted = self.location.replica_names
        names = [replica.name for replica in replicas]
        if unknown := [name for name in wanted if name not in names]:
            noun = self.engine.follower_noun
            raise UsageError(
                f"--replica {unknown[0]}: no {noun} with this name is connected. Choose from: "
                f"{', '.join(names)}."
                if names
                else f"--replica cannot be used, because {self.leader_url} reports no "
                f"{plural(noun)} by name. Omit the option."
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
        writes = "It also creates" if self.context.changes_other_data else "It writes only to"
        load = (
            f"This run sends load to {self.leader_url}. {writes} {self.place}, which it removes "
            "afterward."
        )
        parts = [
            load,
            *self._describe_replicas(quorum),
            *self.caveats(),
            self._describe_quorum_change(quorum),
        ]
        return " ".join(filter(None, parts))

    def _describe_replicas(self, quorum: Quorum) -> list[str]:
        counted = self.counted()
        nouns = plural(self.engine.follower_noun).capitalize()
        sentences = [f"{nouns} that count toward k: {', '.join(counted) or quorum.followers}."]
        for name, why_unfit in self.replicas() or ():
            if why_unfit and name in counted:
                sentences.append(f"{name} counts although {why_unfit}.")
            elif why_unfit:
                sentences.append(
                    f"{name} is excluded because {why_unfit}. Use --replica to include it."
                )
        if not quorum.followers:
            sentences.append(
                "If a managed service replicates this server in a way that clients cannot see, the "
                "results for k=0 include that replication."
            )
        return sentences

    def _describe_quorum_change(self, quorum: Quorum) -> str:
        """Say what the run does to k. Raise if another run's change is still in effect."""
        if quorum.is_fixed:
            why = self.why_fixed()
            stays = f"The write quorum stays at k={quorum.k} because {why}. {self.how_to_vary()}"
            return stays.rstrip() if why else ""
        # After a killed run the server may still have our value. The journal has the owner's.
        owners_settings = self._noted() or self.setting()
        changed = list(owners_settings.items())[: self.settings_of_k]
        to_restore = " and ".join(f"{name} = {value!r}" for name, value in changed)
        method = ""
        if (command := self.location.quorum_command) and isinstance(self, ShowsQuorum):
            refuse_unrestored(self, self.journal_key)
            to_restore = f"k={self.configured_quorum()}"
            method = f" It sets each k by running: {command}"
        elif command and isinstance(self, CountsClientWaits):
            original = self.engine.client_setting(self.declared_quorum(), self.spec.ack)
            return (
                f"The run reconfigures your application, and ends with the URL's setting "
                f"({original}). At k=0, its writes wait for no {self.engine.follower_noun}. The "
                f"run sets each k by running: {command}"
            )
        elif not to_restore:
            return ""
        noun = self.engine.follower_noun
        return (
            "The run changes the write quorum for all clients of this cluster. At k=0, their "
            f"commits wait for no {noun}. If fewer than k {plural(noun)} are connected, "
            f"{self.engine.manual.too_few}. Afterward, the run restores {to_restore}.{method}"
        )

    def start(self) -> None:
        """Check everything, record what will be restored, and only then write.

        Raises:
            ClusterError: The deployment cannot be measured, or the place exists already.
        """
        self._clean_up_after_a_kill()
        self.quorum()
        self._counted = self.counted()
        self.examine()
        if self.has_place():
            raise ClusterError(
                f"Cannot start: {self.leader_url} already contains {self.place}, and there is "
                "no record of an earlier run with this URL. If you do not need that data, "
                f"remove it with: {self.by_hand({})}"
            )
        if (command := self.location.quorum_command) and isinstance(self, ShowsQuorum):
            refuse_unrestored(self, self.journal_key)
            self._quorum_command = ServerQuorumCommand(
                command, self, self.context, self.journal_key
            )
        elif command and isinstance(self, CountsClientWaits):
            self._quorum_command = ClientQuorumCommand(
                command, self, self.context, self.journal_key
            )
        self._record_setting(dict(self.setting()))
        self.make_place()

    def stop(self) -> None:
        """Remove what was written, and restore the setting.

        Raises:
            ClusterError: Something is left; the message says what to do.
        """
        command, self._quorum_command = self._quorum_command, None
        problems = []
        try:
            if command:  # first, because a manager can be reachable when this server is not
                command.restore()
        except ClusterError as problem:
            problems.append(str(problem))
        try:
            if self._original_setting is not None:
                self._leave(self._original_setting)
                self._original_setting = None
        except ClusterError as problem:
            problems.append(str(problem))
        if problems:
            raise ClusterError("\n".join(problems))
        self._counted = None

    def set_quorum(self, k: int) -> None:
        """Refuse a k that the deployment cannot have, and run the user's command, if any."""
        quorum = self.quorum()
        if quorum.is_fixed and k != quorum.k:
            raise bad_value("k", k, f"{quorum.k}, because k cannot be changed on this cluster")
        if not quorum.is_fixed and k > quorum.followers:
            noun = self.engine.follower_noun
            raise ClusterError(
                f"Cannot set k={k}, because writes would block: {self.leader_url} now has "
                f"only {count(quorum.followers, f'connected {noun}')} counting toward k. "
                f"Reconnect the other {plural(noun)}, then resume the run."
            )
        if self._quorum_command:
            self._quorum_command.set(k)

    def check_quorum_unchanged(self) -> None:
        """Raise `ClusterError` if a manager has changed k since `set_quorum`."""
        if self._quorum_command:
            self._quorum_command.check_unchanged()

    def status(self) -> ClusterStatus:
        self._last_status = observe(self, self._last_status)
        return self._last_status

    def info(self) -> ClusterInfo:
        counted = self.counted()
        can_acknowledge = () if self.engine.takes_names else self.replicas() or ()
        return ClusterInfo(
            self.ack(),
            None,
            version=self.engine.name,
            follower_names=(*counted,),
            left_out_names=tuple(name for name, _ in can_acknowledge if name not in counted),
        )

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Compare the followers' contents if their URLs are known, else their positions."""
        if not self.location.follower_urls:
            # With a time limit: in a busy deployment, followers may catch up for hours.
            hint = "pass its URL with --follower to compare its data"
            return compare_positions(self, timeout_s=SETTLE_TIMEOUT_S, hint=hint)
        try:
            # Other clients keep writing, so followers only have to reach the current position.
            wanted = self._positions().leader
            parity = super().compare(say)
            positions = [follower.position for follower in self._positions().followers]
        except ClusterError as problem:
            return nothing_compared({"": self.leader_url}, problem)
        is_late = any(position is None or position < wanted for position in positions)
        return Parity.of(map(_as_late, parity.replicas), parity.key_count) if is_late else parity

    def _positions(self) -> Positions:
        return positions_of(self) or Positions(0, ())

    # --- leaving no trace -----------------------------------------------------------------------

    def _record_setting(self, setting: dict[str, str]) -> None:
        journal.record_settings(self.journal_key, setting)
        self._original_setting = setting

    def _clean_up_after_a_kill(self) -> None:
        if (setting := self._noted()) is not None:
            self._leave(setting)
            self.context.say(self.describe_recovery(setting))

    def _noted(self) -> dict[str, str] | None:
        """The setting to restore, also after a killed run; None if nothing was changed."""
        return journal.recorded_settings(self.journal_key)

    def _leave(self, setting: Mapping[str, str]) -> None:
        """Undo each change, even if others cannot be undone; the journal entry then remains."""
        problems = []
        try:
            steps = self.cleanup_steps(setting)
        except ClusterError as problem:
            problems = [str(problem)]
            steps = []
        for step in steps:
            try:
                step()
            except ClusterError as problem:
                problems.append(str(problem))
        if problems:
            reasons = "; ".join(problem.rstrip(". \n") for problem in problems)
            raise ClusterError(
                f"Cleanup of {self.leader_url} failed: {reasons}. The next command that "
                "attaches to this URL will retry. To clean up manually, run: "
                f"{self.by_hand(setting)}"
            )
        journal.forget_settings(self.journal_key)

    def _remove_place(self) -> None:
        if self.has_place():
            self.remove_place()


def _as_late(replica: ReplicaParity) -> ReplicaParity:
    """Turn a mismatch into an error: a lagging follower may still receive the missing writes."""
    if replica.status != "mismatch":
        return replica
    return ReplicaParity(
        replica.url, "error", detail=f"{replica.detail}, possibly because a follower is lagging"
    )
