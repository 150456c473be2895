"""The process that owns a background cluster, and answers the calls of `ClusterProxy`.

Every call runs in the main thread, one at a time: the clusters' connections are not thread-safe,
and a server ends with the thread that started it.
"""

import hmac
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from copy import replace
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple, get_type_hints

import msgspec

from orchestration.engines.background.messages import (
    METHODS,
    Call,
    Failure,
    Launch,
    Reply,
    Success,
    read_record,
)
from orchestration.engines.base.local import LocalCluster
from orchestration.engines.base.operations import change_keys
from orchestration.engines.base.startup import new_cluster, running_cluster
from orchestration.engines.base.state import StateFile
from orchestration.engines.interface.capabilities import ElectsLeader, SetsQuorum
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import CheckAbandonedError, Parity, abandoned_if
from orchestration.engines.interface.status import NodeState
from orchestration.errors import ClusterError, QuorumeterError
from orchestration.json_lines import Channel, ChannelError
from orchestration.system import processes
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.network import HOST

MAX_CONNECTIONS = 64
FIRST_CALL_TIMEOUT_S = 10.0
IDLE_S = 0.25


class _Lease(NamedTuple):
    """The connection of the command that has borrowed the cluster, and the state to restore."""

    holder: object
    k: int
    contents: Mapping[str, str]


class Supervisor:
    def __init__(self, launch: Launch, guard: SignalGuard) -> None:
        self._state, self._guard = StateFile(Path(launch.state_folder)), guard
        self._record = read_record(self._state)
        self._engine = find(self._record.spec.engine)
        self._context = ClusterContext(
            log_dir=self._state.log_dir,
            data_dir=Path(launch.data_dir) if launch.data_dir else None,
            secret=launch.secret,
            cores=launch.cores,
            delay_seed=launch.delay_seed,
            initial_quorum=launch.initial_quorum,
            node_variables=launch.node_variables,
            may_fail=launch.may_fail,
            held=self._recording_processes,
            say=_log,
        )
        self._cluster = new_cluster(self._engine, self._record.spec, self._context)
        self._tasks: SimpleQueue[tuple[Callable[[], object], Future[Reply]]] = SimpleQueue()
        self._connections = threading.BoundedSemaphore(MAX_CONNECTIONS)
        self._lease: _Lease | None = None
        self._is_lease_abandoned = False

    def run(self, on_ready: Callable[[], None]) -> None:
        """Start the cluster, and serve calls until a stop signal arrives."""
        with (
            running_cluster(self._cluster, self._context) as cluster,
            socket.create_server((HOST, 0)) as server,
        ):
            if self._context.initial_quorum is not None and isinstance(cluster, SetsQuorum):
                cluster.set_quorum(self._context.initial_quorum)
            methods = tuple(name for name in METHODS if hasattr(cluster, name))
            self._record_cluster(port=server.getsockname()[1], methods=methods)
            threading.Thread(target=self._accept, args=(server,), daemon=True).start()
            on_ready()
            while True:
                self._run_next_task()

    def _run_next_task(self) -> None:
        _reap_children()
        if self._is_lease_abandoned and not self._frozen_node():
            _reply_of(self._restore)
        try:
            task, future = self._tasks.get(timeout=IDLE_S)
        except Empty:
            return
        reply = _reply_of(task)
        self._record_cluster()
        future.set_result(reply)

    # --- the state file -------------------------------------------------------------------------

    @contextmanager
    def _recording_processes(self) -> Iterator[None]:
        """The context's ``held``, which surrounds the start of every process."""
        with self._guard.held():
            yield
            self._update_record(processes=processes.descendants())

    def _record_cluster(self, **changes: Any) -> None:
        self._update_record(
            leader_url=self._cluster.leader_url,
            follower_urls=dict(self._cluster.follower_urls),
            nodes=tuple(self._cluster.nodes),
            **changes,
        )

    def _update_record(self, **changes: Any) -> None:
        record = replace(self._record, **changes)
        if record != self._record:
            self._record = record
            self._state.write_json(record)

    # --- connections, each in its own thread ----------------------------------------------------

    def _accept(self, server: socket.socket) -> None:
        while self._connections.acquire() and server.fileno() >= 0:
            try:
                connection, _ = server.accept()
            except OSError:
                self._connections.release()
                time.sleep(IDLE_S)
            else:
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        channel: Channel[Call] = Channel.over_socket(connection, Call)
        token = self._record.token.encode()
        is_borrower = False
        with channel, suppress(ChannelError, TimeoutError):
            call = channel.receive(FIRST_CALL_TIMEOUT_S)
            while hmac.compare_digest(call.token.encode(), token):
                is_borrower |= call.method == "start"
                channel.send(self._submit(partial(self._execute, call, channel)).result())
                call = channel.receive()
        if is_borrower:
            self._submit(partial(self._abandon, channel))
        self._connections.release()

    def _submit(self, task: Callable[[], object]) -> Future[Reply]:
        future: Future[Reply] = Future()
        self._tasks.put((task, future))
        return future

    # --- calls ----------------------------------------------------------------------------------

    def _execute(self, call: Call, connection: Channel[Call]) -> object:
        if time.time() > call.expires_at:
            raise ClusterError("The call expired while the supervisor was busy.")
        if call.method == "stop" and (name := self._frozen_node()):
            raise ClusterError(
                f"The background cluster will be restored once {name} is no longer frozen. Run "
                f"`quorumeter node thaw {name}`."
            )
        reads_quorum = call.method in {"start", "status"} and self._lease is None
        if reads_quorum and isinstance(self._cluster, LocalCluster):
            self._cluster.adopt_quorum()
        if call.method == "start":
            self._lend(connection)
            return None
        if call.method == "stop":
            self._restore()
            return None
        if call.method == "compare":
            return self._compare(connection)
        hints = get_type_hints(METHODS[call.method])
        arguments = {
            name: msgspec.convert(
                call.arguments[name], hints[name], dec_hook=lambda _, path: Path(path)
            )
            for name in call.arguments
        }
        # Plugins may name their parameters differently, so only keywords are passed by name.
        positional = METHODS[call.method].__code__.co_argcount - 1
        names = [*arguments][:positional]
        values = [arguments.pop(name) for name in names]
        return getattr(self._cluster, call.method)(*values, **arguments)

    def _compare(self, connection: Channel[Call]) -> Parity:
        """A replica check can take minutes, and all other calls wait for it."""
        try:
            with abandoned_if(partial(_is_closed, connection)):
                return self._cluster.compare()
        except CheckAbandonedError:
            raise ClusterError("A replica check was abandoned, because its caller left.") from None

    def _frozen_node(self) -> str:
        """Return the name of the first frozen node, or ""."""
        nodes = self._cluster.nodes
        return next((node.node_id for node in nodes if node.process_state == NodeState.FROZEN), "")

    def _lend(self, connection: object) -> None:
        if self._is_lease_abandoned:
            self._restore()
        if self._lease is not None:
            raise ClusterError(
                "Another quorumeter command is using this cluster. Wait for it to finish, then "
                "try again."
            )
        self._lease = _Lease(connection, self._cluster.quorum().k, self._leader_contents())

    def _abandon(self, connection: object) -> None:
        self._is_lease_abandoned |= self._lease is not None and self._lease.holder is connection

    def _restore(self) -> None:
        """End the lease, and restore the data and k."""
        lease, self._lease, self._is_lease_abandoned = self._lease, None, False
        if lease is None:
            return
        try:
            try:
                self._restore_contents(lease.contents)
            finally:
                self._set_quorum(lease.k)
        except ClusterError as error:
            raise ClusterError(
                f"The data of the background cluster, or its k={lease.k}, could not be restored. "
                f"{error}"
            ) from error

    def _restore_contents(self, wanted: Mapping[str, str]) -> None:
        present = self._leader_contents()
        changes = {
            key: wanted.get(key)
            for key in {*present, *wanted}
            if present.get(key) != wanted.get(key)
        }
        if changes:
            self._set_quorum(0)  # faster, and possible while followers are down
            url = self._cluster.leader_url
            change_keys(self._engine, url, self._context.secret, changes, k=0)

    def _leader_contents(self) -> Mapping[str, str]:
        if isinstance(self._cluster, ElectsLeader):
            self._cluster.find_leader()
        return self._cluster.contents(self._cluster.leader_url)

    def _set_quorum(self, k: int) -> None:
        quorum = self._cluster.quorum()
        is_changeable = self._engine.axis == "k" and not quorum.is_fixed
        if is_changeable and k != quorum.k and isinstance(self._cluster, SetsQuorum):
            if not isinstance(self._cluster, ElectsLeader):
                self._cluster.check()  # a failover needs the k with which the leader failed
            self._cluster.set_quorum(k)


def _is_closed(connection: Channel[Call]) -> bool:
    """A caller that waits for a reply sends nothing, so no call is lost here."""
    try:
        with suppress(TimeoutError):
            connection.receive(0)
    except ChannelError:
        return True
    return False


def _reap_children() -> None:
    """Collect nodes that other commands have killed, which wait until the process is gone."""
    if sys.platform != "win32":
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass


def _reply_of(task: Callable[[], object]) -> Reply:
    try:
        return Success(msgspec.to_builtins(task(), str_keys=True))
    except QuorumeterError as error:
        _log(str(error))
        return Failure.of(error)
    except Exception as error:  # noqa: BLE001 - one failed call must not stop the cluster
        _log(traceback.format_exc())
        return Failure.of(
            ClusterError(f"The supervisor of the background cluster had an error: {error!r}.")
        )


def _log(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def main() -> None:
    """Read a `Launch` from stdin, and write to stdout whether the cluster has started."""
    # `up` closes the pipe after the start, so later output of an engine goes to the log instead.
    pipe = os.fdopen(os.dup(1), "wb", buffering=0)
    os.dup2(2, 1)
    parent: Channel[Launch] = Channel(os.fdopen(os.dup(0), "rb", buffering=0), pipe, Launch)

    def report(reply: Reply) -> None:
        with suppress(ChannelError):  # if `up` was killed, `down` still finds the cluster
            parent.send(reply)

    with suppress(Interrupted, ChannelError):
        launch = parent.receive()
        is_owned = read_record(StateFile(Path(launch.state_folder))).owner is not None
        with SignalGuard(watch_parent=is_owned) as guard:
            report(_reply_of(lambda: Supervisor(launch, guard).run(lambda: report(Success()))))


if __name__ == "__main__":
    main()
