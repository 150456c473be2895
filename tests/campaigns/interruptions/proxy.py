"""A TCP proxy that numbers its clients' statements, and can close connections or go silent."""

import re
import socket
import threading
from collections import Counter
from contextlib import suppress

from orchestration.system.network import HOST

CHANGES = re.compile(
    rb"ALTER SYSTEM (RE)?SET|SELECT pg_reload_conf|COMMENT ON SCHEMA|SET GLOBAL rpl|REPLACE INTO"
    rb"|CREATE (SCHEMA|TABLE|DATABASE)|DROP (TABLE IF|DATABASE)"
    rb"|\x02(create|drop)\x00|\nDEL\r|/kv/deleterange"
    rb"|POST /admin/\w+|POST /kv |PUT /kv/quorumeter-run"
)
# Of the load's many writes, only the first counts as a changing statement.
WRITES = re.compile(
    rb"INSERT INTO \S*(kv|drill)|\x02(update|insert)\x00|\nSET\r.*key-|SETBIT|/kv/put|PUT /kv/",
    re.DOTALL,
)
WRITE, OTHER = "write", "other"


class Proxy:
    """Attributes:
    seen: each statement so far, as its kind and its number among that kind.
    hook: receives such a pair, and functions that forward the statement and close its connection.
    """

    def __init__(self):
        self._listeners, self._sockets = {}, set()
        self._lock = threading.Lock()
        self.reset()

    def reset(self, hook=lambda _statement, forward, _close: forward()):
        _shut_down(*self._sockets)
        self.seen, self._counts, self.hook, self.is_silent = [], Counter(), hook, False

    def url_for(self, url):
        port = int(re.search(rf"{HOST}:(\d+)", url)[1])
        if port not in self._listeners:
            self._listeners[port] = socket.create_server((HOST, 0))
            _in_thread(self._accept, port)
        return url.replace(f":{port}", f":{self._listeners[port].getsockname()[1]}")

    def close(self):
        _shut_down(*self._listeners.values(), *self._sockets)
        for listener in self._listeners.values():
            listener.close()

    def _accept(self, port):
        with suppress(OSError):
            while True:
                _in_thread(self._serve, self._listeners[port].accept()[0], port)

    def _serve(self, client, port):
        with suppress(OSError), client, socket.create_connection((HOST, port)) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._sockets.add(client)
            replies = _in_thread(self._return_replies, server, client)
            try:
                while data := _read_statement(client):
                    if not self.is_silent:
                        self.hook(
                            self._number(data),
                            lambda data=data: server.sendall(data),
                            lambda: _shut_down(client),
                        )
            finally:
                self._sockets.discard(client)
                _shut_down(server)
                replies.join()

    def _return_replies(self, server, client):
        with suppress(OSError):
            while data := server.recv(1 << 16):
                if not self.is_silent:
                    client.sendall(data)
        if not self.is_silent:
            _shut_down(client)

    def _number(self, data):
        kind = WRITE if WRITES.search(data) else OTHER
        if change := CHANGES.search(data):
            kind = change[0].strip(b"\0\2\r\n ").decode()
        with self._lock:
            self._counts[kind] += 1
            self.seen.append(statement := (kind, self._counts[kind]))
        return statement


def _read_statement(client):
    """Clients send a statement in one piece, except for the body of an HTTP request."""
    data = client.recv(1 << 16)
    if data.endswith(b"\r\n\r\n") and re.search(rb"(?i)content-length: [1-9]", data):
        data += client.recv(1 << 16)
    return data


def _in_thread(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _shut_down(*sockets):
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
