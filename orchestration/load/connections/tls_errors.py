"""Keeps the failure of one TLS connection from failing the others of its thread.

A recent OpenSSL records a failed write in an error queue of the thread, which Python does not clear
(https://github.com/python/cpython/issues/148594). A read that has to wait on any other connection
then raises that error. So the crash of one server would make the healthy ones seem unreachable.

httpx needs no help: after a failed write it reads from the same connection, which clears the queue.
"""

import ssl


def clear_errors(context: ssl.SSLContext) -> None:
    """Clear this thread's error queue, using any client context."""
    # Python has no function for this, but clears the queue for each new TLS object.
    context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="unused")


def isolate_errors(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make the context's sockets clear the error queue when they are closed."""

    # The base class depends on whether gevent has patched the standard library.
    class Socket(context.sslsocket_class):  # type: ignore[name-defined,misc]
        def close(self) -> None:
            super().close()
            clear_errors(context)

    context.sslsocket_class = Socket
    return context
