"""A proxy that gives a Redis server a known capacity: ``pacer.py PORT TARGET_PORT WRITES_PER_S``.

The SET commands of all connections wait in one queue, which is served at a constant rate.
"""

import asyncio
import sys

PORT, TARGET_PORT, WRITES_PER_S = map(int, sys.argv[1:])
SET = b"\r\nSET\r\n"


class Side(asyncio.Protocol):
    """Passes what it receives to the other side of its connection."""

    free_at_s = 0.0

    def __init__(self, other=None):
        self.other = other

    def connection_made(self, transport):
        self.transport = transport
        if self.other is None:
            transport.pause_reading()
            self.connecting = asyncio.create_task(self.connect())

    async def connect(self):
        loop = asyncio.get_running_loop()
        _, self.other = await loop.create_connection(lambda: Side(self), "127.0.0.1", TARGET_PORT)
        self.transport.resume_reading()

    def data_received(self, data):
        loop = asyncio.get_running_loop()
        if writes := data.count(SET):
            Side.free_at_s = max(Side.free_at_s, loop.time()) + writes / WRITES_PER_S
            loop.call_at(Side.free_at_s, self.send, data)
        else:
            self.send(data)

    def send(self, data):
        if not self.other.transport.is_closing():
            self.other.transport.write(data)

    def connection_lost(self, _):
        if self.other:
            self.other.transport.close()


async def main():
    server = await asyncio.get_running_loop().create_server(Side, port=PORT, backlog=4_096)
    await server.serve_forever()


asyncio.run(main())
