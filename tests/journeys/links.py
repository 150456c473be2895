"""Slow replication links that can fail. They share no code with Quorumeter's relay."""

import queue
import re
import socket
import threading
import time
from contextlib import contextmanager, suppress

HOST = "127.0.0.1"
# Far above the noise of a busy machine.
ROUND_TRIP_S = 0.04
CUT_S = 1.5


class Links:
    """TCP forwarders on loopback; use it with `contextlib.closing`."""

    def __init__(self):
        self._listeners = []
        self._connections = set()
        self._is_open = threading.Event()
        self._is_open.set()

    def to(self, target_port, port=0, marker=b""):
        """Returns a port that leads to `target_port`.

        Where clients and replicas share the port, `marker` is a pattern that only a replica's first
        message matches. Other connections are neither delayed nor cut.
        """
        listener = socket.create_server((HOST, port))
        self._listeners.append(listener)
        _in_background(self._accept, listener, target_port, marker)
        return listener.getsockname()[1]

    @contextmanager
    def held(self):
        """Delivers nothing until the block ends."""
        self._is_open.clear()
        try:
            yield
        finally:
            self._is_open.set()

    @contextmanager
    def cut(self):
        """Loses all that is sent from `CUT_S` before the block until its end, and disconnects."""
        with self.held():
            time.sleep(CUT_S)
            yield
            _shut_down(*self._connections)

    def close(self):
        _shut_down(*self._listeners, *self._connections)
        for listener in self._listeners:
            listener.close()

    def _accept(self, listener, target_port, marker):
        with suppress(OSError):
            while True:
                _in_background(self._serve, listener.accept()[0], target_port, marker)

    def _serve(self, client, target_port, marker):
        with suppress(OSError), client, socket.create_connection((HOST, target_port)) as server:
            if marker and not re.search(marker, client.recv(2**16, socket.MSG_PEEK)):
                replies = _in_background(_copy, server, client)
                _copy(client, server)
                replies.join()
                return
            self._connections.update((client, server))
            threads = []
            for source, target in ((client, server), (server, client)):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                in_flight = queue.SimpleQueue()
                threads.append(_in_background(_receive, source, in_flight))
                threads.append(_in_background(self._deliver, in_flight, target))
            for thread in threads:
                thread.join()
            self._connections.difference_update((client, server))

    def _deliver(self, in_flight, target):
        with suppress(OSError):
            for due_s, data in iter(in_flight.get, None):
                time.sleep(max(0.0, due_s - time.monotonic()))
                self._is_open.wait()
                target.sendall(data)
        _shut_down(target)


def _copy(source, target):
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(2**16):
            target.sendall(data)
    _shut_down(target)


def _receive(source, in_flight):
    with suppress(OSError):
        while data := source.recv(2**16):
            in_flight.put((time.monotonic() + ROUND_TRIP_S / 2, data))
    in_flight.put(None)


def _shut_down(*sockets):
    for end in sockets:
        with suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def _in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread
