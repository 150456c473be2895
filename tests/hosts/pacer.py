"""A proxy that gives a Redis server a known capacity: ``pacer.py PORT TARGET_PORT WRITES_PER_S``.

The SET commands of all connections wait in one queue, which is served at a constant rate.

During a backlog, the load generator opens a connection for each request. asyncio would take longer
to accept one than the interval between two writes, and would thereby lower the capacity.
"""

import select
import socket
import sys
import time
from collections import deque
from contextlib import suppress

PORT, TARGET_PORT, WRITES_PER_S = map(int, sys.argv[1:])
SET = b"\r\nSET\r\n"


class Pacer:
    def __init__(self):
        self.listener = socket.create_server(("", PORT), backlog=4_096)
        self.listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # clients inherit it
        self.poller = select.epoll()
        self.poller.register(self.listener, select.EPOLLIN)
        self.routes = {}  # by file descriptor: its socket, and the other side
        self.queue = deque()
        self.free_at_s = 0.0

    def serve(self):
        while True:
            wait_s = max(0.0, self.queue[0][0] - time.monotonic()) if self.queue else None
            ready = [fd for fd, _ in self.poller.poll(wait_s)]
            for fd in ready:
                if fd in self.routes:
                    self.receive(*self.routes[fd])
            # Last, because a new socket can get the descriptor of one that has just been closed.
            if self.listener.fileno() in ready:
                self.accept()
            while self.queue and self.queue[0][0] <= time.monotonic():
                _, target, data = self.queue.popleft()
                send(target, data)

    def accept(self):
        client, _ = self.listener.accept()
        server = socket.socket()
        server.connect(("127.0.0.1", TARGET_PORT))
        for source, target in ((client, server), (server, client)):
            self.routes[source.fileno()] = source, target
            self.poller.register(source, select.EPOLLIN)

    def receive(self, source, target):
        data = b""
        with suppress(ConnectionError):
            data = source.recv(65_536)
        if not data:
            for side in (source, target):
                del self.routes[side.fileno()]
                side.close()
        elif writes := data.count(SET):
            self.free_at_s = max(self.free_at_s, time.monotonic()) + writes / WRITES_PER_S
            self.queue.append((self.free_at_s, target, data))
        else:
            send(target, data)


def send(target, data):
    with suppress(OSError):  # the connection has been closed meanwhile
        target.sendall(data)


Pacer().serve()
