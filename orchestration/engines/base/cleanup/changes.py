"""Changes to a user's cluster, and the one cleanup that undoes them.

Invariant: before anything changes, a `Record` has been saved, and the statements that undo it have
been printed, unless Quorumeter started the cluster. A setting is written only while it has a value
that the record expects. The record is removed last, after everything else has been undone and read
back. So a run either leaves the cluster as it found it, or it fails and leaves a record from which
a later run can finish.

If the engine has a `RecordStore`, the record is in the cluster. The local journal's copy is then
never used to restore a setting, because it is stale after a repair from another machine.

The next run cleans up after a killed one, except in these cases, where it stops and prints what
is left:

- The engine has no `RecordStore`, and the run has another URL or state folder.
- The record was removed from the cluster, but the local journal still has its copy.
- The cluster cannot be measured, for example because no replica is connected.
- The user's own command changed k, and the server does not show the original k.
- After a failover, the former leader is unreachable, or no address names it.
- On PostgreSQL, the record is in another database, or the role may not drop the schema.

A run that loses its claim while it is suspended stops without changing a setting. If someone else
changes k, the new value is kept: a sweep or ``saturate`` stops, and ``web`` stops setting k.
"""

import os
import secrets
import socket
import textwrap
from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from copy import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import ClassVar

from orchestration.engines.base.cleanup import journal, journal_migration
from orchestration.engines.base.cleanup.quorum_command import QuorumCommand
from orchestration.engines.base.cleanup.record import RENEW_S, Record, RecordStore, repeating
from orchestration.engines.base.cluster import BaseCluster
from orchestration.engines.interface.capabilities import ShowsQuorum
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.engines.interface.status import Leftover
from orchestration.errors import CleanupError, ClusterError, InUseError
from orchestration.system.polling import holds_within, with_retries
from orchestration.text import series


class RestoredCluster(BaseCluster):
    """The part of `AttachedCluster` that changes the cluster and restores it.

    Attributes:
        record: that of this run, or of the earlier run that is being cleaned up.
    """

    settings_of_k: ClassVar[int] = 1
    """How many of the first entries of `setting` are settings of the server."""
    restore_condition: ClassVar[str] = "unless you have set k since"
    _quorum_command: QuorumCommand | None = None

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        assert isinstance(spec.location, Attached)  # noqa: S101 - see `create_cluster`
        super().__init__(engine, spec, context)
        self.location = spec.location
        self.record: Record | None = None
        self._run_name = secrets.token_hex(4)
        self._claim = ExitStack()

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
        """Remove what we wrote, the record last, and the place if nothing else is in it."""

    def record_store(self) -> RecordStore | None:
        """An engine needs one if a run changes the server's settings."""
        return None

    def setting(self) -> Mapping[str, str]:
        """The server's setting for k with its present value, then any others that `restore` needs.

        Empty if the server has no such setting, or the run does not change it.
        """
        return {}

    def in_force(self) -> Mapping[str, str]:
        """The settings that must stay the same during a run, except within `changing`."""
        return {}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Restore what `setting` returned where `Record.is_ours`, and read it back."""

    def by_hand(self, setting: Mapping[str, str]) -> str:
        """The commands with which the owner can restore the setting and clean up, one per line."""
        del setting
        return f"remove {self.place}"

    def unrecorded_change(self) -> str:
        """Describe a value that is recognizably ours although the place has no record."""
        copy = self._record_in_journal()
        if copy and any(copy.is_ours(*setting) for setting in self.in_force().items()):
            return (
                f"The cluster has {_listed(self.in_force())}, as an earlier run left it, but that "
                f"run's record is gone. To keep this value, delete "
                f"{journal.path_of(self.journal_key)}. To restore the original, run:"
                f"{self.steps(copy)}"
            )
        return ""

    def remove_own_data(self) -> None:
        """Remove what can be told from the data of a run that has taken over."""

    @cached_property
    def journal_key(self) -> str:
        """What identifies this cluster in the cleanup journal."""
        return journal_migration.key_in_use(
            self.location.url, self.leader_url, journal.recorded_settings
        )

    def reconnect(self) -> None:
        """Replace the connections, and find the leader again if the address allows that."""

    def cleanup_steps(self, setting: Mapping[str, str]) -> list[Callable[[], None]]:
        """Return the steps that restore settings. Each is tried even if an earlier one fails."""
        return [partial(self.restore, setting)] if setting else []

    def describe_recovery(self, setting: Mapping[str, str]) -> str:
        """Report what was cleaned up after a killed run."""
        now = (
            f" The {self.engine.leader_noun} now has {_listed(self.in_force() or self.setting())}."
            if setting
            else ""
        )
        return (
            f"An earlier run on this cluster did not finish its cleanup. Removed {self.place}.{now}"
        )

    # --- other runs -------------------------------------------------------------------------------

    def leftover(self) -> Leftover | None:
        """Return what another run has changed and not undone. Nothing is written."""
        try:
            record = self.stored_record()
            if not (record and record.original) and (change := self.unrecorded_change()):
                return Leftover(change)
            if record is None:
                return None
            is_alive = self._is_alive(record, may_write=False)
        except InUseError:
            return Leftover("A Quorumeter run on this machine is using the cluster.", is_live=True)
        return Leftover(self._describe_leftover(record, is_alive=is_alive), is_live=bool(is_alive))

    def stored_record(self) -> Record | None:
        """Return the record of a run that has not finished its cleanup."""
        settings = journal.recorded_settings(self.journal_key)
        if record := self._record_in_cluster():
            return record
        if settings or (settings is not None and self.has_place()):
            return Record(run="", original=settings)
        return None

    @contextmanager
    def taking_over(self) -> Iterator[None]:
        """Clean up after an earlier run. Unless the block fails, keep others away until `stop`."""
        with ExitStack() as claim:
            self._claim_cluster(claim)
            record = self.stored_record()
            if not (record and record.original) and (change := self.unrecorded_change()):
                raise ClusterError(change)
            if record:
                self._repair(record)
            yield
            self._claim = claim.pop_all()

    def _claim_cluster(self, claim: ExitStack) -> None:
        record, store = self.stored_record(), self._store
        is_alive = self._is_alive(record, may_write=True) if record else False
        if record and is_alive is None:
            raise ClusterError(self._describe_leftover(record, is_alive=None))
        if store and not is_alive:
            # A server needs a moment to notice that the previous run has closed its connection.
            is_alive = not holds_within(RENEW_S, store.claim) and not store.claim()
            claim.enter_context(repeating(store.claim, at_end=store.release))
        if is_alive:
            origin = f" ({record.origin})" if record and record.origin else ""
            raise InUseError(
                f"Another quorumeter command is using this cluster{origin}. Wait for it to "
                "finish, then try again."
            )

    def _is_alive(self, record: Record, *, may_write: bool) -> bool | None:
        # For a run of this machine's journal, `stored_record` has checked the process.
        copy = self._record_in_journal()
        if self._store is None or not record.run or (copy and copy.run == record.run):
            return False
        return self._store.is_claimed(may_write=may_write)

    def _repair(self, record: Record) -> None:
        if isinstance(self, ShowsQuorum):
            k = self.configured_quorum()
            if record.command_k not in {None, k}:  # only the user can run the command
                raise CleanupError(
                    f"An earlier run did not finish its cleanup, and the server shows k={k}. "
                    f"{self._describe_remains(record)}"
                )
        with self.context.held():
            self.record = record
            try:
                self._clean_up(record)
                self.context.say(self.describe_recovery(record.original))
            finally:
                self.record = None

    # --- making changes ---------------------------------------------------------------------------

    def begin(self) -> None:
        """Record the owner's settings, and create the place."""
        server, server_id = self._store.server() if self._store else ("", "")
        command = self._quorum_command
        original = dict(self.setting())
        in_force = {} if command else self.in_force()
        since = f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC"
        record = Record(
            run=self._run_name,
            origin=f"process {os.getpid()} on {socket.gethostname()}, started {since}",
            server=server,
            server_id=server_id,
            original=original,
            expected={name: [original.get(name, value)] for name, value in in_force.items()}
            or None,
            command_k=command.original if command and isinstance(self, ShowsQuorum) else None,
        )
        self._announce(record)
        self._save_in_journal(record)
        with self.context.held():
            if self._store:
                self._store.fence()
            self.make_place()
            self._save(record)

    @contextmanager
    def changing(self, wanted: Mapping[str, str]) -> Iterator[None]:
        """Record these values of `in_force`, which the block then writes."""
        self.check_quorum_unchanged()
        before = (self.record.expected if self.record else None) or {}
        # If a signal cut a statement short, that could take effect after the cleanup.
        with self.context.held():
            self.expect({name: sorted({*before.get(name, ()), wanted[name]}) for name in wanted})
            yield
            self.expect({name: [value] for name, value in wanted.items()})

    def expect(self, values: Mapping[str, list[str]]) -> None:
        if self.record and self.record.expected is not None:
            expected = {**self.record.expected, **values}
            if expected != self.record.expected:
                self._save(replace(self.record, expected=expected))

    def add_original(self, name: str, value: str) -> None:
        """Record a further setting of the owner, which `begin` could not foresee."""
        if self.record:
            record = replace(self.record, original=self.record.original | {name: value})
            self._announce_addition(self.record, record)
            self._save(record)

    def check_quorum_unchanged(self) -> None:
        """Raise `ClusterError` if someone else has changed k, or the leader stays unreachable."""
        if (record := self.record) is None:
            return

        def look() -> tuple[bool, Mapping[str, str]]:
            self.check()
            stored = self._record_in_cluster() if self._store else record
            return stored is None or stored.run != record.run, self.in_force()

        try:
            is_superseded, in_force = with_retries(look)
        except ClusterError as problem:
            raise ClusterError(
                f"The run cannot continue because the {self.engine.leader_noun} is unreachable "
                f"({_clause(problem)})."
            ) from problem
        if is_superseded:
            raise ClusterError(
                "The record of this run is no longer in the cluster. Someone has removed it, or "
                "another run has taken over while this one was suspended. Start the command again."
            )
        if not all(record.is_expected(name, value) for name, value in in_force.items()):
            raise ClusterError(
                "The write quorum was changed outside this run, and the cluster now has "
                f"{_listed(in_force)}. That change is kept, and any trial in progress is "
                "discarded. Check the cluster, then start the command again."
            )
        if self._quorum_command:
            self._quorum_command.check_unchanged()

    def check_trial(self) -> None:
        """Raise `ClusterError` unless the trial that has just ended had the k that was set."""
        self.check_quorum_unchanged()
        if self._quorum_command:
            self._quorum_command.check_trial()

    def _announce(self, record: Record) -> None:
        if self.context.is_background:
            return
        self.context.say(f"If this run is killed, undo its changes with:{self.steps(record)}")
        if not record.server:
            keep = " Skip a setting that you have changed since." if record.original else ""
            self.context.say(f"{self._after_failover}{keep}")

    def _announce_addition(self, before: Record, record: Record) -> None:
        known = self.steps(before).splitlines()
        added = [line for line in self.steps(record).splitlines() if line not in known]
        if added and not self.context.is_background:
            self.context.say("\n".join(["If this run is killed, also run:", *added]))

    @property
    def _after_failover(self) -> str:
        return f"After a failover, use the address of the new {self.engine.leader_noun}."

    def _save(self, record: Record) -> None:
        self._save_in_journal(record)
        if self._store:
            self._store.fence()
            self._store.write(record.text)

    def _save_in_journal(self, record: Record) -> None:
        self.record = record
        if self._store is None:
            journal.record_settings(self.journal_key, record.original)
        else:
            with suppress(OSError):  # such as a read-only home folder
                journal.record_settings(self.journal_key, {}, record=record.text)

    # --- the cleanup ------------------------------------------------------------------------------

    def stop(self) -> None:
        """Restore the settings, and remove what was written.

        Raises:
            CleanupError: Something may be left; the message says what to do.
        """
        with self._claim:
            self._restore_with_command()
            if self.record:
                self._clean_up(replace(self.record, command_k=None))
                self.record = None

    def _restore_with_command(self) -> None:
        """A manager can be reachable when the leader is not."""
        command, self._quorum_command = self._quorum_command, None
        if command is None:
            return
        with suppress(ClusterError):
            self.reconnect()
            if self._store and self.record and self._store.server()[1] != self.record.server_id:
                command.note_failover()
        try:
            command.restore()
        except ClusterError as problem:
            raise CleanupError(
                f"{problem}\nThen remove {self.place} with:{self.steps()}"
            ) from problem

    def _clean_up(self, record: Record) -> None:
        try:
            with_retries(partial(self._undo, record))
        except ClusterError as problem:
            raise CleanupError(
                f"Cleanup of {self.leader_url} failed: {_clause(problem)}. "
                f"{self._describe_remains(record)}"
            ) from problem
        journal.forget_settings(self.journal_key)

    def _undo(self, record: Record) -> None:
        self.reconnect()
        self.check()  # if the server is silent, wait for it only once
        if (stored := self._record_in_cluster()) and stored.run != record.run:
            self.remove_own_data()
            return
        if self._store:
            self._store.fence()
        problems = []
        for step in self.cleanup_steps(record.original):
            try:
                step()
            except ClusterError as problem:
                problems.append(_clause(problem))
        if problems:
            raise ClusterError("; ".join(problems))
        if self.has_place():
            self.remove_place()
            if self.has_place():
                raise ClusterError(
                    f"another client has added something to {self.place}. If you need it, move it "
                    "elsewhere before you clean up"
                )

    @cached_property
    def _store(self) -> RecordStore | None:
        return self.record_store()

    def _record_in_journal(self) -> Record | None:
        return Record.parse(journal.recorded_text(self.journal_key))

    def _record_in_cluster(self) -> Record | None:
        return Record.parse(self._store.read()) if self._store else None

    # --- text -------------------------------------------------------------------------------------

    def steps(self, record: Record | None = None) -> str:
        """Return `by_hand` as the end of a message, on lines of its own."""
        steps = self.by_hand(record.original if record else {})
        if record and record.server:  # SQL, whose two parts a failover sends to different servers
            removal = self.by_hand({})
            if restoring := steps.removesuffix(removal):
                restoring = f"-- Only on {record.server}, {self.restore_condition}:\n{restoring}"
            steps = f"{restoring}-- Only on the current {self.engine.leader_noun}:\n{removal}"
        return "\n" + textwrap.indent(steps, "  ")

    def left_to_restore(self, record: Record, /) -> dict[str, str]:
        """Return `Record.original` without what is known to be restored, or set by the owner."""
        settled = {*(record.expected or ())} - {*record.changed}
        with suppress(ClusterError):
            if record.changed and self._store and self._store.server()[1] == record.server_id:
                now = self.in_force()
                settled |= {name for name in now if not record.is_expected(name, now[name])}
        return {name: value for name, value in record.original.items() if name not in settled}

    def describe_original(self, setting: Mapping[str, str]) -> str:
        return _listed(dict([*setting.items()][: self.settings_of_k]))

    def former_leader_error(self, record: Record) -> ClusterError:
        noun = self.engine.leader_noun
        return ClusterError(
            f"the former {noun} {record.server} is unreachable or not in the address. Name it with "
            f"--follower, or clean up manually. Skip its part only if that server no longer exists"
        )

    def _describe_leftover(self, record: Record, *, is_alive: bool | None) -> str:
        run = f"A Quorumeter run ({record.origin})" if record.origin else "A Quorumeter run"
        if is_alive:
            return f"{run} is using the cluster."
        state = "is in progress, or ended" if is_alive is None else "ended"
        return f"{run} {state} without its cleanup. {self._describe_remains(record)}"

    def _describe_remains(self, record: Record) -> str:
        sentences = [f"The cluster may still contain {self.place}."]
        rest = replace(record, original=self.left_to_restore(record))
        if record.changed and rest.original:
            sentences.append(
                f"The settings of {record.server or 'the cluster'} may still be changed; before "
                f"the run it had {self.describe_original(record.original)}."
            )
        if not record.server:
            sentences.append(self._after_failover)
        if (k := record.command_k) is None:
            sentences.append("The next sweep on this cluster retries the cleanup.")
        else:
            sentences.append(
                f"Before the run it had k={k}. To restore that, first run your --set-quorum "
                f"command with QUORUMETER_K={k} and QUORUMETER_ORIGINAL_K={k}."
            )
        return f"{' '.join(sentences)} To clean up manually, run:{self.steps(rest)}"


def _listed(settings: Mapping[str, str]) -> str:
    return series([f"{name} = {value!r}" for name, value in settings.items()])


def _clause(problem: ClusterError) -> str:
    return " ".join(str(problem).split()).rstrip(".")
