"""Existing clusters: which replicas count, what their owner is told, and how a run starts."""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from orchestration.engines.base.cleanup.changes import RestoredCluster
from orchestration.engines.base.cleanup.quorum_command import (
    ClientQuorumCommand,
    ServerQuorumCommand,
    refuse_unrestored,
)
from orchestration.engines.base.derived_status import observe
from orchestration.engines.interface.capabilities import (
    CountsClientWaits,
    ShowsQuorum,
    positions_of,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.replica_check import (
    SETTLE_TIMEOUT_S,
    Parity,
    as_behind,
    compare_positions,
    late_followers,
    nothing_compared,
)
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Relation, Role, Server, relate
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterInfo, ClusterStatus, Positions, Quorum
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.errors import (
    CleanupError,
    ClusterError,
    TooFewFollowersError,
    UsageError,
    bad_value,
)
from orchestration.text import count, plural, series


class Replica(NamedTuple):
    """A replica of an existing deployment.

    Attributes:
        why_unfit: why it cannot be used in a failover, as a clause; empty if it can.
    """

    name: str
    why_unfit: str = ""


class AttachedCluster(RestoredCluster):
    """The deployment at ``location.url``.

    All writes go into a place of our own (a schema, or keys with a prefix), which must not exist
    before. `start` checks all privileges before the first write.

    Attributes:
        key_prefix: what the load must put before its keys, unless its driver has a place for them.
    """

    key_prefix = ""

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)
        self._last_status: ClusterStatus | None = None
        self._counted: list[str] | None = None
        self._followers_at_start = 0

    # --- what an engine defines ------------------------------------------------------------------

    @abstractmethod
    def quorum(self) -> Quorum:
        """The write quorum in force, how many followers there are, and whether k can be changed.

        Raises:
            ClusterError: This server cannot be measured; it is a follower, for example.
        """

    @abstractmethod
    def ack(self) -> str:
        """When nodes acknowledge a write: a key of `Engine.all_acks`, or "unknown"."""

    def replicas(self) -> list[Replica] | None:
        """The connected replicas; None if the leader does not know them by name."""
        return None

    def server_at(self, url: str) -> Server:
        """What the server at a URL says about itself."""
        return Server(name=url, node=repr(self.server_id(url)))

    def server_id(self, url: str) -> object:
        """The node for the default `server_at`: equal for two URLs only if they have one server."""
        return url

    def absent_followers(self) -> Mapping[str, str]:
        """The followers that the setting for k lists in vain, each with a clause that says so."""
        return {}

    def connected_followers(self) -> int:
        """How many followers are connected, whether or not they count toward k."""
        replicas = self.replicas()
        return self.quorum().followers if replicas is None else len(replicas)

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

    def promoted_with_place(self) -> list[str]:
        """The other servers that the user has named, if they accept writes and have the place."""
        return []

    def only_quorums(self) -> tuple[int, ...]:
        """The values of k that the run can have here; empty if it can have all."""
        return ()

    def why_fixed(self) -> str:
        """Why the setting for k cannot be changed, as a clause; "" if it can."""
        return ""

    def has_private_k0(self) -> bool:
        """Whether commits wait for followers, and k=0 exempts only the load's sessions."""
        return False

    @property
    def load_url(self) -> str:
        """The leader's address for a load that is to have the k of the last `set_quorum`."""
        return self.leader_url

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

    def hidden_quorum(self) -> HiddenQuorum | None:
        """Unless this is None, `quorum` counts only the followers that the leader shows."""
        return self.engine.hidden_quorum(self.revealed())

    def how_to_vary(self) -> str:
        """Return the ways to compare several k if a manager owns the setting; otherwise ""."""
        manager = self.revealed().manager
        if service := service_named(manager):
            return (
                f"To see what {service.setting} costs, run a sweep with each of its values, and "
                "pass both runs to `quorumeter compare`."
            )
        if not manager:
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

    @property
    def is_in_run(self) -> bool:
        """A run gets the positions of the `counted` replicas. Other commands get those of all."""
        return self._counted is not None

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
        if hidden := self.hidden_quorum():
            included = "The results include any replication that the server does not show."
            sentences = [hidden.describe(self.engine.follower_noun), included]
        for name, why_unfit in self.replicas() or ():
            if why_unfit and name in counted:
                sentences.append(f"{name} counts although {why_unfit}.")
            elif why_unfit:
                sentences.append(
                    f"{name} is excluded because {why_unfit}. Use --replica to include it."
                )
        return sentences

    def _describe_quorum_change(self, quorum: Quorum) -> str:
        """Say what the run does to k. Raise if another run's change is still in effect."""
        if quorum.is_fixed and self.hidden_quorum():
            return self.how_to_vary()
        if quorum.is_fixed:
            why = self.why_fixed()
            stays = f"The write quorum stays at k={quorum.k} because {why}. {self.how_to_vary()}"
            return stays.rstrip() if why else ""
        to_restore = self.describe_original(self.setting())
        if to_restore and (record := self.stored_record()) and record.changed:
            to_restore = self.describe_original(record.original)  # the server has a run's value
        method = ""
        if (command := self.location.quorum_command) and isinstance(self, ShowsQuorum):
            refuse_unrestored(self, self.journal_key)
            to_restore = f"k={self.configured_quorum()}"
            method = f" It sets each k by running:\n  {command}"
        elif command and isinstance(self, CountsClientWaits):
            original = self.engine.client_setting(self.declared_quorum(), self.spec.ack)
            return (
                f"The run reconfigures your application, and ends with the URL's setting "
                f"({original}). At k=0, its writes wait for no {self.engine.follower_noun}. The "
                f"run sets each k by running:\n  {command}"
            )
        elif not to_restore:
            return ""
        noun = self.engine.follower_noun
        at_0 = "" if self.has_private_k0() else f"At k=0, their commits wait for no {noun}. "
        return (
            "The run changes the write quorum for all clients of this cluster. "
            f"{at_0}If fewer than k {plural(noun)} are connected, "
            f"{self.engine.manual.too_few}. Afterward, the run restores {to_restore}.{method}"
        )

    def start(self) -> None:
        """Check everything, record what will be restored, and only then write.

        Raises:
            ClusterError: The deployment cannot be measured, or the place exists already.
        """
        # First, because not even a cleanup may write to a follower.
        self._followers_at_start = self.quorum().followers
        with self.taking_over():
            self._prepare()
        self.begin()

    def _prepare(self) -> None:
        self._counted = self.counted()
        self.examine()
        if self.has_place():
            check = ""
            if isinstance(self, ShowsQuorum):
                check = f" Check that k={self.configured_quorum()} is the value that you want."
            raise ClusterError(
                f"Cannot start: {self.leader_url} already contains {self.place}, and there is "
                f"no record of an earlier run. A run may be in progress or have been killed.{check}"
                f" If you do not need that data, remove it with:{self.steps()}"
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

    def stop(self) -> None:
        has_written = self.record is not None
        super().stop()
        if has_written and self._has_lost_follower():
            self._report_copies()
        self._counted = None

    def _has_lost_follower(self) -> bool:
        with suppress(ClusterError):
            return self.quorum().followers < self._followers_at_start
        return True

    def _report_copies(self) -> None:
        """The removal does not reach a follower that was promoted while the leader kept running."""
        if promoted := self.promoted_with_place():
            raise CleanupError(
                f"{series(promoted)} was promoted during the run, and still has {self.place}. To "
                f"clean up manually, run:{self.steps()}"
            )
        self.context.say(
            f"A {self.engine.follower_noun} is no longer connected to {self.leader_url}. If it has "
            f"been promoted, it may keep {self.place}. In that case, run there:{self.steps()}"
        )

    def set_quorum(self, k: int) -> None:
        """Refuse a k that the deployment cannot have, and run the user's command, if any."""
        self.check_quorum_unchanged()
        quorum = self.quorum()
        if quorum.is_fixed and k != quorum.k:
            raise bad_value("k", k, f"{quorum.k}, because k cannot be changed on this cluster")
        if not quorum.is_fixed and k > quorum.followers:
            noun = self.engine.follower_noun
            raise TooFewFollowersError(
                f"Cannot set k={k}, because writes would block: {self.leader_url} now has "
                f"only {count(quorum.followers, f'connected {noun}')} counting toward k. "
                f"Reconnect the other {plural(noun)}, then resume the run."
            )
        if self._quorum_command:
            self._quorum_command.set(k)

    def status(self) -> ClusterStatus:
        connected = 0
        if not self.is_in_run:
            with suppress(ClusterError):  # `observe` reports it
                connected = self.connected_followers()
        self._last_status = observe(self, self._last_status, connected=connected)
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
        if self.location.follower_urls and (parity := self._compare_contents(say)).replicas:
            return parity
        # With a time limit: in a busy deployment, followers may catch up for hours.
        hint = "to compare its data, pass its URL to `sweep --follower`"
        return self._of_distinct_followers(
            compare_positions(self, timeout_s=SETTLE_TIMEOUT_S, hint=hint)
        )

    def _compare_contents(self, say: Callable[[str], None]) -> Parity:
        try:
            # Other clients keep writing, so followers only have to reach the current position.
            wanted = self._positions().leader
            parity = self._of_distinct_followers(super().compare(say))
            is_late = bool(late_followers(self._positions(), wanted))
        except ClusterError as problem:
            return nothing_compared({"": self.leader_url}, problem)
        return Parity.of(map(as_behind, parity.replicas), parity.key_count) if is_late else parity

    def distinct_followers(self, urls: Iterable[str]) -> list[str]:
        """Leave out leaders, further addresses of one server, and servers that are unknown."""
        seen, distinct = [self._server_if_reachable(self.leader_url)], []
        for url in urls:
            server = self._server_if_reachable(url)
            is_another = all(relate(other, server) is Relation.OTHER_NODE for other in seen)
            if is_another and server.role is not Role.LEADER:
                seen.append(server)
                distinct.append(url)
        return distinct

    def _server_if_reachable(self, url: str) -> Server:
        with suppress(ClusterError):
            return self.server_at(url)
        return Server()

    def _of_distinct_followers(self, parity: Parity) -> Parity:
        matching = {replica.url for replica in parity.replicas if replica.status == "match"}
        if not matching or not self.location.follower_urls:
            return parity
        named = [url for url in self.follower_urls.values() if url in matching]
        repeated = {*named} - {*self.distinct_followers(named)}
        others = (replica for replica in parity.replicas if replica.url not in repeated)
        return Parity.of(others, parity.key_count)

    def _positions(self) -> Positions:
        return positions_of(self) or Positions(0, ())
