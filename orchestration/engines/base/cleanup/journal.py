"""The cleanup journal: what a command has to undo, saved in case the command is killed.

Nodes normally exit with the process that started them, but not if they are frozen, and on some
systems not at all. An existing cluster keeps its partitions and its changed settings. `recover`
undoes the faults before every command. Settings are restored by the next run on the same cluster
(see `changes`), because that can require a password. A user's own command is only shown, and never
run from here. `abandoned_tables` lists what drills left.
"""

import hashlib
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from copy import replace
from pathlib import Path
from typing import Annotated

import filelock
import msgspec
import psutil

from orchestration.engines.base.cleanup import journal_migration
from orchestration.engines.base.state import make_folder, replace_file, state_folder
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.status import Node
from orchestration.errors import InUseError, QuorumeterError
from orchestration.input_files import STATE, read_bytes
from orchestration.system import processes
from orchestration.system.processes import ProcessMark
from orchestration.text import count


class DrillTable(msgspec.Struct, frozen=True, kw_only=True):
    """The table of a drill, which has to be checked against the run in ``folder``, and removed.

    Attributes:
        place: see `Probe`, as for ``by_hand``.
        folder: empty until the table has been created.
        password_source: how to pass the password again; empty if the drill used none. The path of
            a password file is not stored, because it may later hold another database's password.
        was_tried: whether a later command has already tried to finish the drill.
    """

    engine: str
    url: str
    table: Annotated[str, msgspec.Meta(pattern=r"\A\w+\Z")]
    place: str
    by_hand: str
    folder: str
    password_source: str = ""
    was_tried: bool = False


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """One file of the journal.

    Attributes:
        owner: the process that undoes the changes itself, unless it is killed.
        settings: the original settings of an existing cluster, in its engine's own terms.
        nodes: the processes to stop.
        partitioned: by name, the URLs of the nodes that may have to be reconnected.
        engine: the engine of these nodes.
        reminder: what the next command prints, if only the user can restore the settings.
        record: the text of its `Record`.
    """

    owner: ProcessMark
    settings: dict[str, str] | None = None
    nodes: list[ProcessMark] = []
    partitioned: dict[str, str] = {}
    engine: str = ""
    reminder: str = ""
    record: str = ""


def record_settings(
    cluster: str, settings: Mapping[str, str], reminder: str = "", record: str = ""
) -> None:
    """Save a cluster's settings before any of them is changed."""
    owner = processes.mark(os.getpid())
    _write(
        path_of(cluster),
        Entry(owner=owner, settings=dict(settings), reminder=reminder, record=record),
    )


def recorded_settings(cluster: str) -> dict[str, str] | None:
    """Return the settings that have yet to be restored; None if there are none.

    Raises:
        InUseError: Another process is still using the cluster.
    """
    entry = _read(path_of(cluster)) or _read(
        journal_migration.settings_path(state_folder(), cluster)
    )
    if entry is not None and processes.is_another(entry.owner):
        raise InUseError(
            f"Another quorumeter command (process {entry.owner.pid}) is using this cluster. "
            "Wait for it to finish, then try again."
        )
    return None if entry is None else entry.settings


def recorded_text(cluster: str) -> str:
    entry = _read(path_of(cluster))
    return entry.record if entry else ""


def forget_settings(cluster: str) -> None:
    for path in (path_of(cluster), journal_migration.settings_path(state_folder(), cluster)):
        with suppress(OSError):
            path.unlink()


def record_nodes(engine: str, nodes: Iterable[Node]) -> None:
    """Save the nodes into which this process injects faults, replacing those saved before."""
    entry = Entry(owner=processes.mark(os.getpid()), engine=engine)
    for node in nodes:
        if node.process is None:
            entry.partitioned[node.node_id] = node.url
        else:
            entry.nodes.append(node.process)
            if node.pid_file is not None and (server := node.server):
                entry.nodes.append(server)
    _write(path_of(f"process {os.getpid()}"), entry)


def forget_nodes() -> None:
    with suppress(OSError):  # it must not hide why `record_nodes` failed
        path_of(f"process {os.getpid()}").unlink()


def record_table(table: DrillTable) -> None:
    # Unlike msgspec, json can store a path that is not valid UTF-8.
    replace_file(table_path(table.table), json.dumps(msgspec.structs.asdict(table)).encode())


def recorded_table(name: str) -> DrillTable | None:
    try:
        return msgspec.convert(json.loads(read_bytes(table_path(name), STATE)), DrillTable)
    except OSError, ValueError, RecursionError:
        return None


def forget_table(name: str) -> None:
    table_path(name).unlink(missing_ok=True)


def table_path(name: str) -> Path:
    return state_folder() / f"drill-{name}.json"


@contextmanager
def lock_table(name: str, timeout_s: float = 0) -> Iterator[bool]:
    """Yield whether this process got the table's lock, which is released if it is killed."""
    make_folder(state_folder())
    path = table_path(name).with_suffix(".lock")
    with ExitStack() as stack:
        try:
            stack.enter_context(filelock.FileLock(path, timeout=timeout_s))
        except filelock.Timeout:
            yield False
            return
        try:
            yield True
        finally:
            if not table_path(name).exists():  # then the lock has nothing left to protect
                with suppress(OSError):
                    path.unlink()


def abandoned_tables() -> Iterator[DrillTable]:
    """Yield the tables that no process is using. Each is locked until the next is requested."""
    for path in sorted(state_folder().glob("drill-*.json")):
        name = path.stem.removeprefix("drill-")
        with suppress(OSError), lock_table(name) as is_ours:
            if is_ours and (table := recorded_table(name)):
                yield table


def recover() -> list[str]:
    """Stop the nodes and heal the partitions that killed commands left behind; return messages."""
    messages: list[str] = []
    for path in [
        *state_folder().glob("cleanup-*.json"),
        *journal_migration.fault_paths(state_folder()),
    ]:
        entry = _read(path)
        if entry is None or processes.find_own(entry.owner):
            continue
        if entry.reminder:
            messages.append(entry.reminder)
            _write(path, replace(entry, reminder=""))
        if entry.settings is not None:
            continue
        if stopped := _stop(entry.nodes):
            messages.append(
                f"Stopped {count(stopped, 'node')} left behind by a chaos run that was killed."
            )
        unreachable = _reconnect(entry, messages)
        path.unlink(missing_ok=True)
        if unreachable:
            rest = path_of(f"process {entry.owner.pid} {entry.owner.started}")
            _write(rest, Entry(owner=entry.owner, partitioned=unreachable, engine=entry.engine))
            messages.append(f"If these nodes no longer exist, delete {rest}.")
    return messages


def _stop(marks: Iterable[ProcessMark]) -> int:
    """Stop the processes that are still running, and return their number."""
    running = []
    for mark in marks:
        if process := processes.find_own(mark):
            running.append(mark)
            with suppress(psutil.Error):
                process.resume()  # a frozen process cannot handle SIGTERM
    processes.stop(running)
    return len(running)


def _reconnect(entry: Entry, messages: list[str]) -> dict[str, str]:
    """Reconnect the nodes, and add to the messages. Return the nodes that did not respond."""
    unreachable = {}
    for name, url in entry.partitioned.items():
        try:
            if find(entry.engine).reconnect(url):
                messages.append(
                    f"Reconnected {name}, which was left partitioned by a chaos run that was "
                    "killed."
                )
        except QuorumeterError as problem:
            unreachable[name] = url
            messages.append(
                f"{name} may still be partitioned by a chaos run that was killed. It could not "
                f"be reconnected: {problem}"
            )
    return unreachable


def _read(path: Path) -> Entry | None:
    """Return None for a damaged entry too, because that must not block a cluster."""
    try:
        content = journal_migration.upgrade(path.name, read_bytes(path, STATE))
        return msgspec.convert(json.loads(content), Entry)
    except OSError, ValueError, RecursionError, msgspec.MsgspecError:
        return None


def _write(path: Path, entry: Entry) -> None:
    # See `record_table`: the command that restores k names the working directory.
    replace_file(path, json.dumps(msgspec.to_builtins(entry)).encode())


def path_of(subject: str) -> Path:
    digest = hashlib.sha256(subject.encode(errors="replace")).hexdigest()[:16]
    return state_folder() / f"cleanup-{digest}.json"
