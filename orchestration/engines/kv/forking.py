"""The fork servers that start nodes. A node's imports take most of a second of CPU time."""

import sys
import threading
from collections.abc import Mapping

from orchestration.system.forking import ForkServer

CAN_FORK = sys.platform == "linux"  # only Linux terminates the nodes along with their server
PRELOAD = ("kv_app.main",)


class _ThreadServers(threading.local):
    """Each thread has its own servers, because a child exits with the thread that started it."""

    def __init__(self) -> None:
        self.by_python_path: dict[str | None, ForkServer] = {}


_servers = _ThreadServers()


def fork_server_for(environment: Mapping[str, str]) -> ForkServer:
    """Return the server for the copy of the store that this environment's PYTHONPATH selects."""
    return _servers.by_python_path.setdefault(
        environment.get("PYTHONPATH"), ForkServer(PRELOAD, environment)
    )
