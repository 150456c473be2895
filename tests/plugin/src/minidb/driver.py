"""The load generator's client of minidb. It only encodes requests and decodes replies."""

import json
from collections import deque
from collections.abc import Callable
from typing import Any

from orchestration.load.drivers.base import (
    Committed,
    Delete,
    DriverError,
    Read,
    UnderAcknowledgedError,
    WireProtocol,
    Write,
    parse_target,
)


class MiniConnection:
    def __init__(self) -> None:
        self.is_open = True
        self._pending: deque[Write | Read | Delete] = deque()
        self._partial_line = b""

    def send(self, operation: Write | Read | Delete) -> bytes:
        self._pending.append(operation)
        request = {
            "op": "read" if isinstance(operation, Read) else "write",
            "key": operation.key,
            "value": operation.value if isinstance(operation, Write) else None,
        }
        return json.dumps(request).encode() + b"\n"

    def receive(self, data: bytes) -> list[Any]:
        self.is_open = bool(data)
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        return [_outcome(self._pending.popleft(), json.loads(line)) for line in lines]


def _outcome(operation: Write | Read | Delete, reply: dict[str, Any]) -> object:
    if reply.get("error") == "timeout":  # the origin keeps the write
        return UnderAcknowledgedError()
    if "error" in reply:
        return DriverError(reply["error"], definite=True)
    return reply["value"] if isinstance(operation, Read) else Committed(reply["acks"], None)


class MiniProtocol(WireProtocol):
    def __init__(self, target: str, _token: str | None = None) -> None:
        _, self.address = parse_target(target, {"minidb"}, "minidb://127.0.0.1:7000")

    def connection(self) -> MiniConnection:
        return MiniConnection()

    def prepare(self, ask: Callable[[Any], Any], write_quorum: int | None) -> None:
        """There is nothing to prepare, because the cluster has already set k on the origin."""

    def followers(self, _ask: Callable[[Any], Any]) -> list[str]:
        """Mirrors do not serve reads."""
        return []


CLIENT = MiniProtocol
