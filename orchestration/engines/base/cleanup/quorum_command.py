"""Changes k with the user's own command, if a manager or the application owns the setting."""

import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from orchestration import shell
from orchestration.engines.base.cleanup import journal
from orchestration.engines.interface.capabilities import (
    CountsClientWaits,
    ShowsQuorum,
    quorum_setting_of,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.errors import ClusterError
from orchestration.system import user_command
from orchestration.system.polling import holds_within, poll, with_retries
from orchestration.text import count, exact

COMMAND_TIMEOUT_S = 120.0
EFFECT_TIMEOUT_S = 60.0
# Two cycles of Patroni, which looks at its cluster every 10 s by default.
MANAGER_CYCLE_S = 21.0
# A manager can pass through other lists of followers on its way to the final one.
STABLE_S: Final = 0.5
# A failure that takes this long is a timeout.
SILENT_S: Final = 4.0
_UNKNOWN: Final = -1
SHOWN_LINES: Final = 5
SHOWN_CHARACTERS: Final = 1_000
# The command inherits the manager's credentials as well as the database's, and may print them.


class QuorumCommand(ABC):
    """The command of ``--set-quorum``. Creating it records the k to restore in the journal.

    Args:
        key: identifies the cluster in the journal.
    """

    def __init__(self, command: str, original: int, context: ClusterContext, key: str) -> None:
        self._command, self.original, self._context, self._key = command, original, context, key
        self._by_hand = shell.with_variables(command, self._variables(self.original), Path.cwd())
        journal.record_settings(
            _journal_key(key),
            {"k": str(self.original), "by_hand": self._by_hand},
            reminder=f"A run on {key} ended before it restored k={self.original}. Unless you "
            f"have restored it since, run:\n  {self._by_hand}",
        )
        context.say(f"If this run is killed, restore k={original} with:\n  {self._by_hand}")

    @abstractmethod
    def set(self, k: int) -> None:
        """Put k into effect before a trial."""

    def check_unchanged(self) -> None:  # noqa: B027 - not every server shows it
        """Raise `ClusterError` if k is no longer the one that was set."""

    def check_trial(self) -> None:  # noqa: B027 - as above
        """Raise `ClusterError` if the load since `set` is known to have had another k."""

    def note_failover(self) -> None:  # noqa: B027 - as above
        """The new leader's k proves nothing about the command's effect."""

    @abstractmethod
    def restore(self) -> None:
        """Set the original k, or raise a `ClusterError` with the command to run."""

    def _variables(self, k: int) -> dict[str, str]:
        return {"QUORUMETER_K": str(k), "QUORUMETER_ORIGINAL_K": str(self.original)}

    def _run(self, k: int) -> str:
        """Run the command, and return its last lines as the end of an error message."""
        with tempfile.TemporaryFile("a+b") as output:
            child = user_command.start(self._command, self._variables(k), output)
            try:
                is_in_time = holds_within(
                    COMMAND_TIMEOUT_S,
                    lambda: (
                        child.poll() is not None
                        or user_command.size_of(output) > user_command.MAX_OUTPUT_BYTES
                    ),
                )
            finally:
                if (exit_code := child.poll()) is None:
                    user_command.stop(child)
            printed = user_command.end_of(output, [self._context.secret])
        text = printed.decode(errors="replace")[-SHOWN_CHARACTERS:]
        lines = text.strip().splitlines()[-SHOWN_LINES:]
        ending = "\n  ".join([" Its output ends with:", *lines]) + "\n" if lines else ""
        if exit_code == 0:
            return ending
        if exit_code is not None:
            problem = f"exited with code {exit_code}"
        elif is_in_time:
            problem = "was stopped because it printed too much"
        else:
            problem = f"was stopped because it ran longer than {exact(COMMAND_TIMEOUT_S)} s"
        raise ClusterError(f"The --set-quorum command for k={k} {problem}.{ending}")


class ServerQuorumCommand(QuorumCommand):
    """Changes a server through its manager. Only the server's setting proves that it has worked."""

    def __init__(
        self, command: str, cluster: ShowsQuorum, context: ClusterContext, key: str
    ) -> None:
        super().__init__(command, cluster.configured_quorum(), context, key)
        self._cluster, self._requested = cluster, self.original

    def set(self, k: int) -> None:
        """Return once the server shows k.

        Raises:
            ClusterError: The command failed, hung or had no effect.
        """
        self._set(k, lambda: with_retries(lambda: self._has_settled_unless_down(k)))

    def _set(self, k: int, has_settled: Callable[[], bool]) -> None:
        # After a failed command, the manager may still be about to apply another k.
        if k == self._requested == self._shown():
            return
        self._requested = _UNKNOWN
        output = self._run(k)
        if not poll(has_settled, EFFECT_TIMEOUT_S):
            raise ClusterError(
                f"The --set-quorum command succeeded for k={k}, but that k was not in effect "
                f"after {exact(EFFECT_TIMEOUT_S)} s. Check that it changes this cluster, and "
                f"that the manager can use enough followers.{output}"
            )
        self._requested = k

    def check_unchanged(self) -> None:
        if self._requested != _UNKNOWN and (shown := self._shown()) not in {None, self._requested}:
            raise ClusterError(
                f"The write quorum changed from k={self._requested} to k={shown} during a trial, "
                "which is therefore discarded. A manager may lower k when a follower fails. Check "
                "the cluster, then repeat or resume the run."
            )

    def restore(self) -> None:
        """Set the original k.

        Raises:
            ClusterError: The server does not show it; the message has the command to run.
        """
        k = self.original
        if self._is_overridden():
            self._context.say(
                "The write quorum was changed outside this run, and that change is kept. If the "
                f"manager made it, or to return to the original k={k}, run:\n  {self._by_hand}"
            )
            journal.forget_settings(_journal_key(self._key))
            return
        if self._requested != k:
            self._context.say(f"Restoring k={k} with the --set-quorum command.")
        try:
            # Without retries, since the run may have waited for a silent server already.
            self._set(k, lambda: self._has_settled_unless_down(k))
        except ClusterError as problem:
            if (shown := self._shown()) != k:
                now = "cannot report its k" if shown is None else f"shows k={shown}"
                raise ClusterError(
                    f"The original k={k} may not be in effect: the server {now}. {problem}\n"
                    f"To restore it, run:\n  {self._by_hand}"
                ) from problem
            self._context.say(
                f"The command failed, but the server shows the original k={k}. If the manager "
                f"still applies another k, run:\n  {self._by_hand}"
            )
        journal.forget_settings(_journal_key(self._key))

    def note_failover(self) -> None:
        self._requested = _UNKNOWN

    def _is_overridden(self) -> bool:
        """Whether someone else has changed k.

        While a follower is down, a manager lowers k but keeps the run's in its configuration. A
        lower k is therefore attributed to the manager if, within `MANAGER_CYCLE_S`, k changes again
        or too few followers are connected for the run's k. The cleanup then restores the original
        k. It keeps any other change.
        """
        requested, shown = self._requested, self._shown()
        if requested in {_UNKNOWN, shown} or shown is None or shown == self.original:
            return False

        def is_explained() -> bool:
            return self._shown() != shown or self._cluster.quorum().followers < requested

        return shown > requested or not holds_within(MANAGER_CYCLE_S, is_explained)

    def _shown(self) -> int | None:
        with suppress(ClusterError):
            return self._cluster.configured_quorum()
        return None

    def _has_settled_unless_down(self, k: int) -> bool:
        """The command may restart the server, so only a silent one is an error."""
        began_s = time.monotonic()
        try:
            return self._has_settled(k)
        except ClusterError:
            if time.monotonic() - began_s > SILENT_S:
                raise
        time.sleep(STABLE_S)
        return False

    def _has_settled(self, k: int) -> bool:
        setting = quorum_setting_of(self._cluster)
        time.sleep(STABLE_S)
        # While the original k is restored, its followers may be down.
        has_followers = not setting or len(setting.names) >= k or k == self.original
        is_stable = setting == quorum_setting_of(self._cluster)
        return has_followers and is_stable and self._cluster.configured_quorum() == k


class ClientQuorumCommand(QuorumCommand):
    """Changes an application. The server shows only whether some client waits, not with which k."""

    def __init__(
        self, command: str, cluster: CountsClientWaits, context: ClusterContext, key: str
    ) -> None:
        super().__init__(command, cluster.declared_quorum(), context, key)
        self._cluster = cluster
        self._applied: int | None = None
        self._waits_before = 0

    def set(self, k: int) -> None:
        self._apply(k)
        self._waits_before = self._cluster.client_waits()

    def check_trial(self) -> None:
        waits = self._cluster.client_waits() - self._waits_before
        if self._applied and not waits:
            raise ClusterError(
                f"No client waited for replication during a trial at k={self._applied}, which is "
                "therefore discarded. Check that the --set-quorum command reconfigures the "
                "application, and that the locustfile makes it write to this cluster."
            )
        if not self._applied and waits:
            self._context.say(
                f"Clients waited for replication {count(waits, 'time')} during a trial at k=0. If "
                "that was your application, the measured cost is too low."
            )

    def restore(self) -> None:
        k = self.original
        if self._applied != k:
            self._context.say(f"Restoring k={k} with the --set-quorum command.")
        try:
            self._apply(k)
        except ClusterError as problem:
            raise ClusterError(
                f"The application may not have its original k={k}. {problem}\n"
                f"To restore it, run:\n  {self._by_hand}"
            ) from problem
        journal.forget_settings(_journal_key(self._key))

    def _apply(self, k: int) -> None:
        if k != self._applied:
            self._applied = None  # a command that fails may still have had an effect
            self._run(k)
            self._applied = k


def refuse_unrestored(cluster: ShowsQuorum, key: str) -> None:
    """Refuse to take the k that a killed run has left for the owner's."""
    if left := journal.recorded_settings(_journal_key(key)):
        if (shown := cluster.configured_quorum()) != int(left["k"]):
            raise ClusterError(
                f"An earlier run did not restore k={left['k']}, and the server shows k={shown}. To "
                f"keep k={shown}, delete {journal.path_of(_journal_key(key))}. To restore "
                f"k={left['k']}, run:\n  {left['by_hand']}"
            )
        journal.forget_settings(_journal_key(key))


def _journal_key(key: str) -> str:
    return f"k of {key}"
