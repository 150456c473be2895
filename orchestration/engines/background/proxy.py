"""`ClusterProxy`: a cluster that a supervisor runs, as other processes see it."""

import inspect
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, get_type_hints

import msgspec

from orchestration.engines.background.messages import (
    MAX_REPLY_BYTES,
    METHODS,
    Call,
    Failure,
    Reply,
    read_record,
)
from orchestration.engines.base.state import StateFile
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import known
from orchestration.engines.interface.replica_check import Parity, abandon_if_unwanted
from orchestration.engines.interface.status import ClusterInfo, Node, Quorum
from orchestration.errors import ClusterError, OutcomeUnknownError
from orchestration.json_lines import Channel, ChannelError
from orchestration.system import processes
from orchestration.system.network import HOST
from orchestration.system.polling import POLL_S

CONNECT_TIMEOUT_S = 5.0
# Longer than an election or the copy of a node's data.
CALL_TIMEOUT_S = 120.0
_TIMEOUTS_S = {
    "status": 30.0,
    "start": 600.0,
    "stop": 600.0,
    "compare": 600.0,
    "confirm_quorum": 30.0,
    "pin_quorum": 10.0,
}


class ClusterProxy(Cluster):
    """Has the same capabilities as the real cluster, and can be used from several threads.

    ``start`` borrows the cluster, and ``stop`` returns it. The supervisor then restores k and the
    data, and does so as well if this process is killed.
    """

    def __init__(self, state: StateFile) -> None:
        self._state = state
        self._record = read_record(state)
        self.spec = self._record.spec
        self.client_variables = getattr(known(self.spec.engine), "client_variables", ())
        self._lease: Channel[Reply] | None = None
        self._check_supervisor()
        for name in self._record.methods:
            if name in METHODS and not hasattr(self, name):
                setattr(self, name, partial(self._call, name))

    # The properties come from the state file, so that they work while the supervisor is busy.

    @property
    def leader_url(self) -> str:
        return read_record(self._state).leader_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        return read_record(self._state).follower_urls

    @property
    def nodes(self) -> Sequence[Node]:
        return read_record(self._state).nodes

    def start(self) -> None:
        channel = self._connect()
        try:
            self._exchange(channel, "start", {})
        except BaseException:
            channel.close()
            raise
        self._lease = channel

    def stop(self) -> None:
        if self._lease is not None:
            with self._lease as channel:
                self._lease = None
                self._exchange(channel, "stop", {})

    def quorum(self) -> Quorum:
        quorum: Quorum = self._call("quorum")
        return quorum

    def info(self) -> ClusterInfo:
        info: ClusterInfo = self._call("info")
        return info

    def check(self) -> None:
        self._call("check")

    def contents(self, url: str) -> Mapping[str, str]:
        return dict(self._call("contents", url))

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        del say
        parity: Parity = self._call("compare")
        return parity

    def _call(self, method: str, /, *positional: object, **named: object) -> Any:
        arguments = inspect.signature(METHODS[method]).bind(self, *positional, **named).arguments
        del arguments["self"]
        # The supervisor has another working directory.
        arguments |= {
            name: str(value.absolute())
            for name, value in arguments.items()
            if isinstance(value, Path)
        }
        with self._connect() as channel:
            value = self._exchange(channel, method, arguments)
        return msgspec.convert(value, get_type_hints(METHODS[method])["return"], str_keys=True)

    def _check_supervisor(self) -> None:
        # Another program may have its port by now, and must not receive the token.
        if processes.find_own(self._record.supervisor) is None:
            raise ClusterError(
                "The supervisor process of the background cluster has exited. Run quorumeter down "
                "to clean up, or quorumeter up to start a new cluster."
            )
        if not self._record.port:
            raise ClusterError("The background cluster is still starting. Try again in a moment.")

    def _connect(self) -> Channel[Reply]:
        self._check_supervisor()
        try:
            connection = socket.create_connection((HOST, self._record.port), CONNECT_TIMEOUT_S)
        except OSError as error:
            raise ClusterError(self._unreachable(error)) from error
        connection.settimeout(None)
        return Channel.over_socket(connection, Reply, MAX_REPLY_BYTES)

    def _exchange(self, channel: Channel[Reply], method: str, arguments: dict[str, Any]) -> Any:
        timeout_s = _TIMEOUTS_S.get(method, CALL_TIMEOUT_S)
        try:
            channel.send(Call(self._record.token, method, arguments, time.time() + timeout_s))
            is_check = method == "compare"
            reply = _await_check(channel, timeout_s) if is_check else channel.receive(timeout_s)
        except TimeoutError:
            raise OutcomeUnknownError(
                f"The background cluster did not respond within {timeout_s:.0f} s. If a node is "
                "frozen, thaw it with quorumeter node. Otherwise, run quorumeter down."
            ) from None
        except ChannelError as error:
            raise OutcomeUnknownError(self._unreachable(error)) from error
        if isinstance(reply, Failure):
            raise reply.to_error()
        return reply.value

    def _unreachable(self, error: Exception) -> str:
        return (
            f"The connection to the supervisor of the background cluster failed: {error}. Its log "
            f"is in {self._state.log_dir}. Run quorumeter down to clean up."
        )


def _await_check(channel: Channel[Reply], timeout_s: float) -> Reply:
    """The supervisor abandons a replica check too, once its connection is closed."""
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        with suppress(TimeoutError):
            return channel.receive(POLL_S)
        abandon_if_unwanted()
    raise TimeoutError
