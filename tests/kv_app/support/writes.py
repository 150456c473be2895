"""Writes of a leader that is called without a server."""

import asyncio
from typing import Any

import pytest

from kv_app.core.log import LogRecord
from kv_app.core.messages import Operation
from kv_app.errors import NotAttemptedError, OutcomeUnknownError
from kv_app.roles.leader import Leader


def put(
    leader: Leader, key: str = "k", value: str = "v", idempotency_key: str | None = None
) -> LogRecord:
    return leader.writes.append(Operation.PUT, key, value, idempotency_key)


def put_all(leader: Leader, first: int, last: int) -> None:
    """Appends puts at these positions, each of a key of its own."""
    for seq in range(first, last + 1):
        assert put(leader, f"k{seq}", f"v{seq}").entry.seq == seq


def wait(leader: Leader, record: LogRecord) -> asyncio.Task[None]:
    return asyncio.create_task(leader.writes.wait_committed(record))


async def expect_unknown(waiting: asyncio.Task[None]) -> OutcomeUnknownError:
    with pytest.raises(OutcomeUnknownError) as unknown:
        await waiting
    return unknown.value


def refused(leader: Leader) -> dict[str, Any]:
    """Tries a write that must not be attempted, and returns the error's details."""
    last_seq = leader.log.last_seq
    with pytest.raises(NotAttemptedError) as refusal:
        put(leader)
    assert leader.log.last_seq == last_seq
    return {**refusal.value.details, "message": refusal.value.message}
