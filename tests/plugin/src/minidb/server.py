"""A node of minidb: a dictionary in memory, replicated with a write quorum.

Requests and replies are JSON objects, one per line. A mirror sends the request "replicate" to the
origin. It then receives a snapshot and every later write, and acknowledges each with its position.
"""

import argparse
import asyncio
import json
from contextlib import closing, suppress
from typing import Any

HOST = "127.0.0.1"
QUORUM_TIMEOUT_S = 2.0
RECONNECT_S = 0.05
MAX_LINE_BYTES = 64 * 2**20  # a snapshot is one line

Message = dict[str, Any]


def send(writer: asyncio.StreamWriter, message: Message) -> None:
    if not writer.is_closing():
        writer.write(json.dumps(message).encode() + b"\n")


class Node:
    def __init__(self) -> None:
        self.data: dict[str, str] = {}
        self.position = 0
        self.k = 0
        self.is_origin = True
        self.is_connected = False
        self.acknowledged: dict[asyncio.StreamWriter, int] = {}
        self.progress = asyncio.Condition()
        self.replication: asyncio.Task[None] | None = None

    def apply(self, key: str, value: str | None) -> None:
        self.position += 1
        if value is None:
            self.data.pop(key, None)
        else:
            self.data[key] = value

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, ValueError):
            async for line in reader:
                request = json.loads(line)
                if request["op"] == "replicate":
                    await self.feed_mirror(reader, writer)
                    return
                send(writer, await self.answer(request))

    async def answer(self, request: Message) -> Message:
        match request["op"]:
            case "write" | "read" if not self.is_origin:
                return {"error": "not_origin"}
            case "write":
                return await self.write(request["key"], request["value"])
            case "read":
                return await self.read(request["key"])
            case "dump":
                return self.data
            case "set_quorum":
                self.k = request["k"]
            case "promote":
                self.follow(None)
                self.is_origin, self.k = True, request["k"]
            case "follow":
                self.follow(request["port"])
        return {"position": self.position, "is_connected": self.is_connected}

    async def read(self, key: str) -> Message:
        """Write the value back before returning it, so that k mirrors have what was read."""
        value = self.data.get(key)
        return await self.write(key, value) | {"value": value}

    async def write(self, key: str, value: str | None) -> Message:
        self.apply(key, value)
        position = self.position
        for mirror in self.acknowledged:
            send(mirror, {"key": key, "value": value})

        def acks() -> int:
            return sum(reached >= position for reached in self.acknowledged.values())

        try:
            async with asyncio.timeout(QUORUM_TIMEOUT_S), self.progress:
                await self.progress.wait_for(lambda: acks() >= self.k)
        except TimeoutError:
            return {"error": "timeout"}
        return {"acks": acks()}

    async def feed_mirror(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self.is_origin:
            return
        send(writer, {"data": self.data, "position": self.position})
        self.acknowledged[writer] = 0
        try:
            async for line in reader:
                self.acknowledged[writer] = json.loads(line)["position"]
                async with self.progress:
                    self.progress.notify_all()
        finally:
            del self.acknowledged[writer]

    def follow(self, port: int | None) -> None:
        """Become a mirror of the origin at this port; with None, of no origin for now."""
        if self.replication is not None:
            self.replication.cancel()
        self.is_origin = self.is_connected = False
        self.replication = None if port is None else asyncio.create_task(self.replicate(port))

    async def replicate(self, port: int) -> None:
        while True:
            with suppress(OSError, ValueError):
                reader, writer = await asyncio.open_connection(HOST, port, limit=MAX_LINE_BYTES)
                with closing(writer):
                    send(writer, {"op": "replicate"})
                    async for line in reader:
                        self.receive(json.loads(line))
                        send(writer, {"position": self.position})
            self.is_connected = False
            await asyncio.sleep(RECONNECT_S)

    def receive(self, message: Message) -> None:
        if "data" in message:
            self.data, self.position = message["data"], message["position"]
            self.is_connected = True
        else:
            self.apply(message["key"], message["value"])


async def run(port: int, origin_port: int | None) -> None:
    node = Node()
    if origin_port is not None:
        node.follow(origin_port)
    server = await asyncio.start_server(node.serve, HOST, port, limit=MAX_LINE_BYTES)
    await server.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(description="Run a node of minidb.")
    parser.add_argument("--version", action="version", version="minidb 1.0.0")
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--origin", type=int, help="port of the node to replicate from")
    options = parser.parse_args()
    asyncio.run(run(options.port, options.origin))


if __name__ == "__main__":
    main()
