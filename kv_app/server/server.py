"""The server of a node's process: uvicorn with our options, limits and shutdown."""

import asyncio
import functools
import logging
import math
import os
import socket
import sys
from copy import replace
from typing import override

import uvicorn
from uvicorn.config import STARTUP_FAILURE
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from kv_app.core.bounds import MAX_VALUE_LIMIT_BYTES
from kv_app.errors import NotAttemptedError, SettingsError
from kv_app.roles.node import Node
from kv_app.server.app import NodeApp
from kv_app.server.channel_protocol import ChannelProtocol
from kv_app.server.connections import RESERVED_CONNECTIONS, ConnectionGuard
from kv_app.server.http_protocol import NodeProtocol
from kv_app.settings import Settings

if sys.platform != "win32":  # Windows has no limit of open files
    import resource

logger = logging.getLogger("kv_app")

BACKLOG = 2048
# When a node stops, waiting writes have this long to commit before they get an unknown outcome.
LAST_COMMITS_S = 0.5
# Clients have this long, from the same moment, to receive their responses.
GRACEFUL_STOP_S = 1
# A frame of a channel holds a batch of entries, or one entry with the longest value.
MAX_FRAME_BYTES = 2 * MAX_VALUE_LIMIT_BYTES


class NodeServer(uvicorn.Server):
    """A server that answers all waiting requests when it stops.

    Uvicorn alone would cancel them after a while, and answer as if the node had a bug.
    """

    def __init__(self, config: uvicorn.Config, node: Node, guard: ConnectionGuard) -> None:
        super().__init__(config)
        self._node = node
        node.connections = self.server_state.connections
        self._guard = guard

    @override
    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        self._node.drain()
        asyncio.get_running_loop().call_later(LAST_COMMITS_S, self._answer_all)
        await super().shutdown(sockets)

    def _answer_all(self) -> None:
        """Answers requests that wait for a quorum, and refuses incomplete ones."""
        self._node.end_waits()
        self._guard.refuse_unfinished(
            NotAttemptedError(
                "The node shut down before it had received the whole request. Send the request to "
                "the next leader.",
                reason="draining",
            )
        )


def server_config(app: NodeApp, guard: ConnectionGuard) -> uvicorn.Config:
    """Returns uvicorn's options: no access log on the hot path, and a limit for every size."""
    return uvicorn.Config(
        app,
        # Uvicorn only calls this. Its annotation asks for a class.
        http=functools.partial(NodeProtocol, guard, app.direct_calls),  # type: ignore[arg-type]
        log_config=None,
        log_level="warning",
        access_log=False,
        server_header=False,
        headers=[_keep_alive(app.node.settings)],
        proxy_headers=False,
        ws=functools.partial(ChannelProtocol, guard),  # type: ignore[arg-type]  # as above
        ws_max_size=MAX_FRAME_BYTES,
        ws_per_message_deflate=False,
        ws_ping_interval=None,  # the channel has heartbeats of its own
        timeout_graceful_shutdown=GRACEFUL_STOP_S,
        backlog=BACKLOG,
    )


def make_guard(settings: Settings) -> ConnectionGuard:
    return ConnectionGuard(
        max_connections=fit_connections(settings.max_connections, RESERVED_CONNECTIONS),
        max_body_bytes=settings.max_body_bytes,
        read_timeout_s=settings.request_read_timeout_s,
        keep_alive_s=settings.keep_alive_s,
    )


def _keep_alive(settings: Settings) -> tuple[str, str]:
    """Returns the header that tells clients how long they may keep an idle connection."""
    return "keep-alive", f"timeout={settings.keep_alive_s}"


# --------------------------------------------------------------------------------------------------
# How many files and connections the process may have open at once.

# Descriptors for the files of the store, the links to followers, and calls to other nodes.
OWN_DESCRIPTORS = 512
MIN_CONNECTIONS = 16


def fit_connections(wanted: int, reserved: int) -> int:
    """Raises the process's limit of open files if needed; returns how many clients may connect.

    If the system allows too few, the node accepts fewer connections, so that the store can still
    open its files.

    Args:
        wanted: MAX_CONNECTIONS.
        reserved: Connections that the node accepts in addition to those of clients.
    """
    needed = wanted + reserved + OWN_DESCRIPTORS
    allowed = _raise_limit(needed)
    if allowed >= needed:
        return wanted
    fitting = min(wanted, max(MIN_CONNECTIONS, allowed - reserved - OWN_DESCRIPTORS))
    logger.warning(
        "MAX_CONNECTIONS=%d requires %d open files, but the system allows %d. The node will "
        "accept at most %d connections. Increase the limit (ulimit -n), or lower MAX_CONNECTIONS.",
        wanted,
        needed,
        allowed,
        fitting,
    )
    return fitting


def _raise_limit(needed: int) -> int:
    """Tries to raise the limit of open files to ``needed``; returns the limit now in force."""
    if sys.platform == "win32":
        return needed
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return needed
    target = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    while target > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))
        except OSError, ValueError:  # macOS has a lower limit than it says
            target //= 2
        else:
            return target
    return soft


# --------------------------------------------------------------------------------------------------
# Settings of a node under ``uvicorn kv_app.main:app``: uvicorn's options say where it listens.

# Uvicorn's default for idle connections.
UVICORN_KEEP_ALIVE_S = 5


class WorkersError(SettingsError):
    """Uvicorn was configured to run several processes.

    Attributes:
        exit_code: Tells uvicorn's supervisor not to start other processes instead.
    """

    exit_code = STARTUP_FAILURE


def environment_under(config: uvicorn.Config | None) -> dict[str, str]:
    """Returns the process's environment, with uvicorn's options if it loads the application.

    Raises:
        SettingsError: Uvicorn would run several processes, or listen where no other node reaches
            this one.
    """
    if config is None:
        return dict(os.environ)
    if config.workers > 1:
        raise WorkersError(
            f"A node must run as a single process, because each of the {config.workers} workers "
            "would be a separate store on the same port. Remove --workers and WEB_CONCURRENCY."
        )
    if config.uds is not None or config.fd is not None:
        raise SettingsError(
            "A node cannot use --uds or --fd, because other nodes connect to it by host and port. "
            "Use --host and --port."
        )
    if config.is_ssl:
        raise SettingsError(
            "A node cannot use TLS, because nodes connect to each other over plain HTTP. Remove "
            "--ssl-keyfile and --ssl-certfile, and run the node on a trusted network."
        )
    overrides = {"HOST": config.host, "PORT": str(config.port)}
    if config.timeout_keep_alive != UVICORN_KEEP_ALIVE_S:
        overrides["KEEP_ALIVE_S"] = str(config.timeout_keep_alive)
    return {**os.environ, **overrides}


def use_node_protocol(config: uvicorn.Config, settings: Settings) -> None:
    """Makes uvicorn use the node's protocols, without a time limit for requests.

    Uvicorn's own protocol loses the body of a request that offers HTTP/2, as Java and curl do.
    Its WebSockets hide that a long message is arriving, so a slow leader would seem silent.
    """
    # Uvicorn loads the application twice, and chooses its protocol before the second time.
    if getattr(config, "http_protocol_class", None) is HttpToolsProtocol:
        guard = make_guard(replace(settings, request_read_timeout_s=math.inf))
        config.http_protocol_class = functools.partial(NodeProtocol, guard, None)  # type: ignore[assignment]
        if config.ws_protocol_class is not None:
            config.ws_protocol_class = functools.partial(ChannelProtocol, guard)  # type: ignore[assignment]
            config.ws_ping_interval = None  # uvicorn would not see the answers
        name, value = _keep_alive(settings)
        config.encoded_headers.append((name.encode(), value.encode()))


def loading_config() -> uvicorn.Config | None:
    """Returns the configuration of the uvicorn that is importing the application, if any.

    Uvicorn does not pass it on, so it is read from the stack. The command line would not do: there
    are other ways to configure uvicorn.
    """
    frame = sys._getframe()  # noqa: SLF001  as above
    while (caller := frame.f_back) is not None:
        frame = caller
        owner = frame.f_locals.get("self")
        if isinstance(owner, uvicorn.Config):
            return owner
    return None
