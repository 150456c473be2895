"""A group of clients that use one node and record all their operations.

Each client has one operation in flight. If the outcome is unknown, the operation may still take
effect later, so the client continues under a new name, as Jepsen's clients do. If the store has
idempotency keys, such a write is retried after a failover. It is recorded as one write that
lasted from the first request to the last response.
"""

import itertools
import os
from collections.abc import Callable
from functools import partial
from heapq import heappop, heappush
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import gevent
import msgspec

from orchestration.load.contract.clients import ONCE, ONCE_SHARE, READ_SHARE, ClientsPlan, LossCheck
from orchestration.load.drivers.base import UNDER_ACKNOWLEDGED, Committed, DriverError, Read, Write
from orchestration.load.sending.client import NS_PER_MS, NS_PER_S, Client, Exchange, Request, now_ns
from orchestration.load.sending.sockets import open_client

# How long a client waits after an error.
PAUSE_NS = 20 * NS_PER_MS
# How often to check for requests.
POLL_NS = 2 * NS_PER_MS
READERS = 32
# How long writes with an unknown outcome are retried after the load has stopped.
SETTLE_LIMIT_NS = 15 * NS_PER_S


class _SentWrite(NamedTuple):
    """A write, which may be sent more than once."""

    process: str
    key: str
    value: str
    node: str
    start_ns: int


class Group:
    def __init__(self, plan: ClientsPlan) -> None:
        self.is_over = False
        self._plan = plan
        self._history = HistoryWriter(plan.history)
        self._random = Random(f"{plan.seed}/{plan.group}")  # noqa: S311 - keys, no secrets
        self._value_numbers = itertools.count()
        self._client_numbers = itertools.count()
        self._interval_ns = round(plan.clients / plan.rate_per_s * NS_PER_S)
        self._client: Client | None = None
        self._node = self._url = ""
        # Actions by time. The number breaks ties, since functions cannot be compared.
        self._due: list[tuple[int, int, Callable[[], None]]] = []
        self._action_numbers = itertools.count()
        self._acknowledged: dict[str, str] = {}
        self._unknown: list[_SentWrite] = []
        self._resolving: set[_SentWrite] = set()
        self._survived = self._vanished = 0
        self._newest: tuple[int, ...] = ()
        self._is_ending = False
        self._on_ack: Callable[[int], None] | None = None

    # --- the loop -------------------------------------------------------------------------------

    def turn(self) -> None:
        """Runs due actions and handles answers; returns after `POLL_NS` at the latest."""
        at_ns = now_ns()
        while self._due and self._due[0][0] <= at_ns:
            heappop(self._due)[2]()
        if self.is_over:
            return
        until_ns = min(at_ns + POLL_NS, self._due[0][0] if self._due else at_ns + POLL_NS)
        client = self._client
        if client is None:
            gevent.sleep(max(until_ns - now_ns(), 0) / NS_PER_S)
            return
        client.wait_for_answers(until_ns)
        ended, client.finished = client.finished, []
        for exchange in ended:
            exchange.user(exchange.outcome)

    def _schedule(self, at_ns: int, action: Callable[[], None]) -> None:
        heappush(self._due, (at_ns, next(self._action_numbers), action))

    def _send(self, operation: Any, then: Callable[[Any], None]) -> None:
        """Sends an operation, and calls `then` with its outcome."""
        if self._client is None:
            refused = DriverError("no_leader", definite=True)
            self._schedule(now_ns(), lambda: then(refused))
        else:
            self._client.send(Exchange(Request("", operation), now_ns(), user=then))

    # --- clients --------------------------------------------------------------------------------

    def _new_name(self) -> str:
        return f"{self._plan.group}{next(self._client_numbers)}"

    def _send_next(self, name: str) -> None:
        """Sends the next operation of a client."""
        if self._is_ending:
            return
        tag = self._plan.tag
        draw = self._random.random()
        value = f"{tag}{self._plan.group}-{next(self._value_numbers)}"
        key = f"{ONCE}{value}"
        start_ns = now_ns()
        if draw >= ONCE_SHARE:
            key = f"key-{tag}{self._random.randrange(self._plan.keys)}"
            if self._random.random() < READ_SHARE:
                self._read(name, key, lambda outcome: self._schedule_next(name, start_ns, outcome))
                return
        write = _SentWrite(name, key, value, self._node, start_ns)
        self._send(self._operation(write), lambda outcome: self._on_written(write, outcome))

    def _operation(self, write: _SentWrite) -> Write:
        return Write(write.key, write.value, write.value if self._plan.is_idempotent else None)

    def _on_written(self, write: _SentWrite, outcome: Any) -> None:
        name = write.process
        if isinstance(outcome, Committed):
            self._record(write, "ok", outcome.position)
        elif isinstance(outcome, DriverError) and outcome.definite:
            self._record(write, "failed")
        else:
            name = self._new_name()
            if self._plan.is_idempotent:
                self._unknown.append(write)
            else:
                code = getattr(outcome, "code", "")
                self._record(write, code if code == UNDER_ACKNOWLEDGED else "unknown")
        self._schedule_next(name, write.start_ns, outcome)

    def _schedule_next(self, name: str, start_ns: int, outcome: Any) -> None:
        """Schedules a client's next operation, after a pause if the last one has failed."""
        free_ns = now_ns()
        if isinstance(outcome, Exception):
            free_ns += PAUSE_NS
        next_ns = max(free_ns, start_ns + self._interval_ns)
        self._schedule(next_ns, partial(self._send_next, name))

    def _record(
        self, write: _SentWrite, outcome: str, position: tuple[int, ...] | None = None
    ) -> None:
        end_ns = now_ns()
        if outcome == "ok":
            if self._on_ack is not None:
                self._on_ack(end_ns)
                self._on_ack = None
            if write.key.startswith(ONCE):
                self._acknowledged[write.key] = write.value
        if position is not None:
            self._newest = max(self._newest, position)
        self._history.add(
            process=write.process,
            kind="write",
            outcome=outcome,
            start_ns=write.start_ns,
            end_ns=end_ns,
            key=write.key,
            value=write.value,
            position=position,
            node=write.node,
        )

    def _read(self, name: str, key: str, then: Callable[[Any], None]) -> None:
        """Sends a read, records its answer, and calls `then` with the outcome."""
        start_ns = now_ns()
        node = self._node

        def on_read(outcome: Any) -> None:
            if not isinstance(outcome, Exception):
                self._history.add(
                    process=name,
                    kind="read",
                    outcome="ok",
                    start_ns=start_ns,
                    end_ns=now_ns(),
                    key=key,
                    value=outcome,
                    node=node,
                )
            then(outcome)

        self._send(Read(key, linearizable=self._plan.is_linearizable), on_read)

    # --- requests -------------------------------------------------------------------------------

    def move(self, url: str, node: str) -> None:
        """All clients use another node, once it accepts writes; the first call starts the load."""
        clients = 0 if self._node else self._plan.clients
        for number in range(clients):
            at_ns = now_ns() + number * self._interval_ns // clients
            self._schedule(at_ns, partial(self._send_next, self._new_name()))
        client, self._client = self._client, None
        self._node, self._url = node, url
        if client is not None:
            self._close(client)
        before = self._newest
        self._connect(url, lambda: self._resolve(before))

    def _close(self, client: Client) -> None:
        """Closes the connections; the outcomes of requests in flight are unknown."""
        for exchange in client.unfinished():
            exchange.user(DriverError("given_up", definite=False))
        client.close()

    def _connect(self, url: str, then: Callable[[], None]) -> None:
        if url != self._url:  # replaced by a later `move`
            return
        try:
            client = open_client(self._plan.engine, url, os.environ.get("CLUSTER_TOKEN"))
        except ValueError as error:
            raise SystemExit(str(error)) from error
        try:
            client.prepare(self._plan.write_quorum)
        except DriverError, ValueError:
            client.close()
            self._schedule(now_ns() + PAUSE_NS, lambda: self._connect(url, then))
        else:
            self._client = client
            then()

    def _resolve(self, before: tuple[int, ...]) -> None:
        """Retries the writes whose outcome is unknown.

        Args:
            before: the newest position that was acknowledged before the failover. If a retried
                write has a position of that epoch or an older one, the first request had survived.
        """
        unknown, self._unknown = self._unknown, []
        self._resolving |= set(unknown)
        for write in unknown:
            self._send_again(write, before)

    def _send_again(self, write: _SentWrite, before: tuple[int, ...]) -> None:
        def on_written(outcome: Any) -> None:
            if isinstance(outcome, Committed):
                self._resolving.discard(write)
                if outcome.position is not None and before:
                    is_old = outcome.position[0] <= before[0]
                    self._survived += is_old
                    self._vanished += not is_old
                self._record(write, "ok", outcome.position)
            elif self._client is None:
                self._resolving.discard(write)
                self._unknown.append(write)
            else:
                self._schedule(now_ns() + PAUSE_NS, lambda: self._send_again(write, before))

        self._send(self._operation(write), on_written)

    def await_ack(self, reply: Callable[[int | None], None], limit_s: float) -> None:
        """Replies with the time of the next acknowledgment, or with None after the limit."""

        def give_up() -> None:
            if self._on_ack is reply:
                self._on_ack = None
                reply(None)

        self._on_ack = reply
        self._schedule(now_ns() + round(limit_s * NS_PER_S), give_up)

    def check_writes(self, reply: Callable[[LossCheck], None]) -> None:
        """Reads the `ONCE` keys whose writes were acknowledged since the last check."""
        unread = list(self._acknowledged.items())
        self._acknowledged = {}
        count = len(unread)
        lost = []
        in_flight = 0

        def on_read(key: str, value: str, name: str, outcome: Any) -> None:
            nonlocal in_flight
            in_flight -= 1
            if isinstance(outcome, Exception):
                unread.append((key, value))
                self._schedule(now_ns() + PAUSE_NS, lambda: read_next(name))
                return
            if outcome != value:
                lost.append(key)
            read_next(name)

        def read_next(name: str) -> None:
            nonlocal in_flight
            if unread:
                in_flight += 1
                key, value = unread.pop()
                self._read(name, key, partial(on_read, key, value, name))
            elif not in_flight:
                in_flight = -1  # so that only one reader replies
                reply(self._loss_check(count, lost))

        for _ in range(min(READERS, count) or 1):
            read_next(self._new_name())

    def end(self, reply: Callable[[LossCheck], None]) -> None:
        """Stops the load, resolves unknown writes, and replies with the last `LossCheck`."""
        self._is_ending = True
        deadline_ns = now_ns() + SETTLE_LIMIT_NS

        def close(check: LossCheck) -> None:
            if self._client is not None:
                self._close(self._client)
            for write in (*self._unknown, *self._resolving):
                self._record(write, "unknown")
            self._history.close()
            self.is_over = True
            reply(check)

        def settle() -> None:
            client = self._client
            is_late = now_ns() > deadline_ns
            if client is not None and not client.in_flight and self._unknown and not is_late:
                self._resolve(())
            if (client is not None and not client.in_flight and not self._resolving) or is_late:
                self.check_writes(close)
            else:
                self._schedule(now_ns() + PAUSE_NS, settle)

        settle()

    def _loss_check(self, read: int, lost: list[str]) -> LossCheck:
        check = LossCheck(
            read=read,
            lost=tuple(lost),
            survived=self._survived,
            vanished=self._vanished,
            unsure=len(self._unknown) + len(self._resolving),
        )
        self._survived = self._vanished = 0
        return check


LINES_PER_FLUSH = 1_000

_encode = msgspec.json.Encoder().encode


class HistoryWriter:
    """Writes the history of a group, in the format of docs/guides/histories.md."""

    def __init__(self, path: str) -> None:
        self._file = Path(path).open("wb")  # noqa: SIM115 - `close` does
        self._lines: list[bytes] = []

    def add(self, **fields: Any) -> None:
        """Adds an operation, without fields that are None."""
        line = {name: value for name, value in fields.items() if value is not None}
        self._lines.append(_encode(line))
        if len(self._lines) >= LINES_PER_FLUSH:
            self.flush()

    def flush(self) -> None:
        if self._lines:
            self._file.write(b"\n".join(self._lines) + b"\n")
            self._file.flush()
            self._lines.clear()

    def close(self) -> None:
        self.flush()
        self._file.close()
