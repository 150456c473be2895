"""Two ASGI applications with which the part ``speed`` compares the built-in store.

The naive store reads ``FOLLOWERS`` (comma-separated URLs) and ``QUORUM`` from the environment.
"""

import asyncio
import itertools
import os

import httpx
from fastapi import FastAPI
from pydantic import BaseModel
from starlette.types import Receive, Scope, Send

HEADERS = [(b"content-type", b"application/json"), (b"content-length", b"2")]


async def empty_server(scope: Scope, receive: Receive, send: Send) -> None:
    """Read the request and respond with ``{}``, to measure the cost of the web server alone."""
    if scope["type"] == "http":
        await receive()
        await send({"type": "http.response.start", "status": 200, "headers": HEADERS})
        await send({"type": "http.response.body", "body": b"{}"})


class Body(BaseModel):
    value: str


naive_store = FastAPI()
_followers = os.environ.get("FOLLOWERS", "").replace(",", " ").split()
_write_quorum = int(os.environ.get("QUORUM", "0"))
_client = httpx.AsyncClient(timeout=30, trust_env=False)
_data: dict[str, str] = {}
# The event loop keeps only weak references to tasks, and slow followers outlive their request.
_replications: set[asyncio.Task[httpx.Response]] = set()


@naive_store.put("/kv/{key}")
async def put(key: str, body: Body) -> dict[str, int]:
    """Store a value, send one HTTP request to each follower, and wait for the quorum."""
    _data[key] = body.value
    tasks = [
        asyncio.create_task(_client.put(f"{url}/kv/{key}", json=body.model_dump()))
        for url in _followers
    ]
    _replications.update(tasks)
    for task in tasks:
        task.add_done_callback(_replications.discard)
    for response in itertools.islice(asyncio.as_completed(tasks), _write_quorum):
        (await response).raise_for_status()
    return {"acks": _write_quorum}
