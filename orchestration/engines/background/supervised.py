"""The default `Background`: a `supervisor` process runs the cluster, and commands call it."""

import os
import secrets
import shutil
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

import psutil

from orchestration.engines.background.base import Background, already_running, why_not_visible
from orchestration.engines.background.messages import Failure, Launch, Record, Reply, read_record
from orchestration.engines.background.proxy import ClusterProxy
from orchestration.engines.base import ownership
from orchestration.engines.base.administration import ClusterAdministration
from orchestration.engines.base.startup import running_cluster, without_client_variables
from orchestration.engines.base.state import StateFile
from orchestration.engines.interface.administration import Administration
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ClusterError
from orchestration.json_lines import Channel, ChannelError
from orchestration.system import processes
from orchestration.system.network import HOST
from orchestration.system.polling import holds_within
from orchestration.system.processes import ProcessMark
from orchestration.text import count

SUPERVISOR = "orchestration.engines.background.supervisor"
# For the supervisor to stop the nodes and delete their data. After that, it is killed.
STOP_TIMEOUT_S = 30.0


class SupervisedBackground(Background):
    @classmethod
    def start(
        cls, state: StateFile, spec: ClusterSpec, context: ClusterContext, owner: ProcessMark | None
    ) -> Self:
        background = cls(state, spec)
        log_path = state.log_dir / "supervisor.log"
        state.log_dir.mkdir(parents=True, exist_ok=True)
        try:
            with context.held():
                command = [sys.executable, "-m", SUPERVISOR]
                child = processes.spawn(
                    command, _environment(), log_path, outlives=owner is None, has_pipes=True
                )
                record = Record(
                    spec=spec,
                    place=processes.here(),
                    owner=owner,
                    supervisor=processes.mark(child.pid),
                    token=secrets.token_hex(16),
                )
                state.write_json(record)
            _launch(child, state, context, log_path)
        except BaseException:
            if state.path.exists():
                with context.held():
                    background.stop()
            raise
        return background

    @property
    def leader_url(self) -> str:
        return read_record(self.state).leader_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return read_record(self.state).follower_urls

    @property
    def owner(self) -> ProcessMark | None:
        return read_record(self.state).owner

    def is_running(self) -> bool:
        return processes.find_own(read_record(self.state).supervisor) is not None

    def attach(self, url: str) -> Cluster | None:
        record = read_record(self.state)
        urls = [record.leader_url, *record.follower_urls.values()] if record.port else []
        is_ours = _login_of(url) in map(_login_of, urls) and self.is_running()
        return ClusterProxy(self.state) if is_ours else None

    @contextmanager
    def connect(self, context: ClusterContext) -> Iterator[Cluster]:
        del context
        with without_client_variables(cluster := ClusterProxy(self.state)):
            yield cluster

    def borrow(self, context: ClusterContext) -> AbstractContextManager[Cluster]:
        return running_cluster(ClusterProxy(self.state), context)

    @contextmanager
    def administer(self) -> Iterator[Administration]:
        cluster = ClusterProxy(self.state)
        yield ClusterAdministration(self.spec, cluster, self.secret, self.state.locked)

    def forget_if_stopped(self) -> None:
        if self.is_running():
            raise already_running(self.leader_url)
        self.stop()

    def stop(self) -> str:
        record = read_record(self.state)
        running = sum(
            bool(node.process and processes.find_own(node.process)) for node in record.nodes
        )
        # Listed before anything exits, because children cannot be found without their parent.
        members = _processes_of(record)
        for process in members:
            with suppress(psutil.Error):
                process.resume()
        if supervisor := self._find_supervisor(record):
            with suppress(psutil.NoSuchProcess):
                supervisor.terminate()
                holds_within(STOP_TIMEOUT_S, lambda: not self.is_running())
            members += _processes_of(read_record(self.state))
        if left := processes.stop(processes.marks_of(members)):
            raise ClusterError(
                "Some processes of the background cluster did not exit (process IDs: "
                f"{', '.join(str(mark.pid) for mark in left)}). Stop them manually, then run "
                "quorumeter down again."
            )
        _remove_data_outside_state_folder(record.supervisor)
        self.state.remove()
        if supervisor is None:
            return "The supervisor had already exited. Removed what was left of its cluster."
        return f"Stopped {count(running, 'node')} of {self.spec.engine}, and deleted their data."

    def _find_supervisor(self, record: Record) -> psutil.Process | None:
        """Return None only if the supervisor has certainly exited."""
        try:
            supervisor = processes.find(record.supervisor)
            if supervisor is not None:
                supervisor.resume()
            doubt = "" if supervisor else why_not_visible(record.place)
        except psutil.NoSuchProcess:
            return None
        except psutil.AccessDenied:
            doubt = "it belongs to another user"
        if doubt:
            raise ClusterError(
                f"The background cluster may still be running: {doubt}. Run quorumeter down where "
                f"it was started, or delete {self.state.path} once it has exited."
            )
        return supervisor


def _environment() -> dict[str, str]:
    """Return this process's environment, with search paths that work in any working directory."""
    environment = dict(os.environ)
    for name in environment.keys() & {"PATH", "PYTHONPATH"}:
        folders = filter(None, environment[name].split(os.pathsep))
        environment[name] = os.pathsep.join(str(Path(folder).absolute()) for folder in folders)
    return environment


def _launch(
    child: processes.Child, state: StateFile, context: ClusterContext, log_path: Path
) -> None:
    """Have the supervisor start the cluster, and wait until it is ready."""
    launch = Launch(
        state_folder=str(state.path.parent.absolute()),
        data_dir=str(context.data_dir.absolute()) if context.data_dir else None,
        secret=context.secret,
        cores=context.cores,
        delay_seed=context.delay_seed,
        initial_quorum=context.initial_quorum,
        node_variables=dict(context.node_variables),
        may_fail=context.may_fail,
    )
    channel: Channel[Reply] = Channel.to_child(child, Reply)
    try:
        with channel:
            channel.send(launch)
            reply = channel.receive()
    except ChannelError as error:
        raise ClusterError(
            f"The supervisor process exited during startup. The last lines of {log_path}:\n"
            f"{processes.tail(log_path)}"
        ) from error
    if isinstance(reply, Failure):
        raise reply.to_error()


def _login_of(url: str) -> object:
    """Return what must be equal in two URLs of the same node, user and database."""
    try:
        parts = urlsplit(url)
        host = HOST if parts.hostname == "localhost" else parts.hostname
        return (parts.username, host, parts.port, parts.path.strip("/")) if parts.port else url
    except ValueError:
        return url


def _processes_of(record: Record) -> list[psutil.Process]:
    """Return the running processes of a cluster, including its supervisor."""
    if processes.here().boot != record.place.boot:
        return []  # after a reboot, an unrelated process can have the same mark
    marks = [record.supervisor, *record.processes]
    marks += filter(None, (mark for node in record.nodes for mark in (node.process, node.server)))
    members: list[psutil.Process] = []
    for process in filter(None, map(processes.find_own, marks)):
        with suppress(psutil.NoSuchProcess):
            members += processes.family(process)
    return list(dict.fromkeys(members))


def _remove_data_outside_state_folder(supervisor: ProcessMark) -> None:
    """Remove the folder that `ownership.make_home` creates if the servers run as another user."""
    with suppress(psutil.NoSuchProcess):
        if processes.mark(supervisor.pid) != supervisor:
            return  # the folder may belong to the process that has this pid now
    for folder in Path(ownership.OPEN_FOLDER).glob(f"{ownership.PREFIX}{supervisor.pid}-*"):
        shutil.rmtree(folder, ignore_errors=True)
