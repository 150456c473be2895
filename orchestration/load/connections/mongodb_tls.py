"""Applies `tls_errors` to PyMongo, which accepts no TLS context but reports closed connections."""

import ssl

from pymongo.monitoring import ConnectionPoolListener, ServerHeartbeatListener

from orchestration.load.connections.mongodb import options_of
from orchestration.load.connections.tls_errors import clear_errors


class ErrorIsolation(ConnectionPoolListener, ServerHeartbeatListener):
    """PyMongo calls a listener in the thread in which the connection has failed."""

    def __init__(self) -> None:
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def _clear(self, event: object) -> None:
        del event
        clear_errors(self._context)

    def _ignore(self, event: object) -> None:
        """The base classes raise an error for each event that is not handled."""

    connection_closed = _clear
    failed = _clear  # with gevent, heartbeats share the thread of the requests

    started = succeeded = _ignore
    pool_created = pool_ready = pool_cleared = pool_closed = _ignore
    connection_created = connection_ready = _ignore
    connection_check_out_started = connection_check_out_failed = _ignore
    connection_checked_out = connection_checked_in = _ignore


def tls_listeners(url: str) -> list[ErrorIsolation]:
    """Return the ``event_listeners`` for a client. Without TLS, requests are spared their cost."""
    options = options_of(url.partition("?")[2])
    has_tls_option = any(name.startswith(("tls", "ssl")) for name in options)
    if has_tls_option or url.partition("://")[0].endswith("+srv"):  # which implies TLS
        return [ErrorIsolation()]
    return []
