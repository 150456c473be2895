"""Offers load: open loop by a schedule, closed loop one request after the other.

The open loop follows wrk2: a request is due when the schedule says so, whether or not earlier
ones have been answered, and its response time counts from then.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.measuring.waiting import WaitingClients
from orchestration.load.sending.client import (
    NS_PER_MS,
    NS_PER_S,
    Client,
    Exchange,
    Request,
    now_ns,
)

if TYPE_CHECKING:
    from orchestration.load.measuring.recorder import Recorder


# This long after the schedule's end every request has been answered, or timed out.
DRAIN_LIMIT_NS = round((CLIENT_TIMEOUT_S + 1) * NS_PER_S)
# Requests are created and recorded 16 at a time, so that this code is in the CPU's caches for 15
# of them. Larger batches would delay the requests that are due meanwhile.
BATCH = 16
# A batch ends early once it is 20 ms ahead: its requests could not choose keys inserted meanwhile.
AHEAD_NS = 20 * NS_PER_MS
# How long a new user of the closed loop may have to wait for its first request.
JOIN_NS = 10 * NS_PER_MS


class OpenLoop:
    """Sends requests when they are due, at most `in_flight_limit` at a time."""

    def __init__(
        self, client: Client, recorder: Recorder, clients: WaitingClients, in_flight_limit: int
    ) -> None:
        self._client = client
        self._recorder = recorder
        self._clients = clients
        self.in_flight_limit = in_flight_limit
        self._judged = 0
        self.due = 0  # how many requests have been due so far
        self.dropped: list[int] = []  # those that were not sent, by their number from 0

    def run(
        self, start_ns: int, offsets_ns: Iterator[int], next_request: Callable[[], Request]
    ) -> None:
        """Follows the schedule to its end, then waits for requests in flight, with a limit."""
        client = self._client
        for exchange in self._make_ahead(start_ns, offsets_ns, next_request):
            client.sleep_until(exchange.intended_ns)
            self.due += 1
            if client.in_flight >= self.in_flight_limit:
                client.read_answers()
            if (in_flight := client.in_flight) < self.in_flight_limit:
                read = len(client.finished)
                client.send(exchange)
                self._judge(read)
                self._clients.sent(exchange, in_flight)
            else:
                self._recorder.drop(exchange.intended_ns)
                self.dropped.append(self.due - 1)
            if len(client.finished) >= BATCH:
                self.record()
        deadline_ns = now_ns() + DRAIN_LIMIT_NS
        while client.in_flight and now_ns() < deadline_ns:
            client.sleep_until(now_ns() + NS_PER_MS)

    def record(self) -> None:
        """Passes ended requests on to the recorder."""
        finished = self._client.finished
        self._judge(len(finished))
        self._clients.learn(finished)
        self._recorder.take(self._client.requests_in(finished))
        finished.clear()
        self._judged = 0

    def _judge(self, read: int) -> None:
        """Has `WaitingClients` classify the earlier requests, using the first `read` responses."""
        if read > self._judged:
            self._clients.judge(self._client.finished[self._judged : read])
            self._judged = read

    def _make_ahead(
        self, start_ns: int, offsets_ns: Iterator[int], next_request: Callable[[], Request]
    ) -> Iterator[Exchange]:
        """Makes requests shortly before they are due, so that response times do not include it."""
        batch: list[Exchange] = []
        for offset_ns in offsets_ns:
            exchange = Exchange(next_request(), start_ns + offset_ns)
            self._client.make_ready(exchange)
            batch.append(exchange)
            if len(batch) >= BATCH or batch[-1].intended_ns > now_ns() + AHEAD_NS:
                yield from batch
                batch.clear()
        yield from batch


class User:
    __slots__ = ("is_leaving", "last_end_ns", "next_request")

    def __init__(self, next_request: Callable[[], Request]) -> None:
        self.next_request = next_request
        self.is_leaving = False
        self.last_end_ns = 0


class ClosedLoop:
    """Sends each user's next request when its last one was answered.

    Args:
        client: carries the requests.
        recorder: counts them.
        end_ns: when no further request starts, if there is a limit.
        requests: how many to send, if there is a limit.
    """

    def __init__(
        self, client: Client, recorder: Recorder, *, end_ns: int | None, requests: int | None
    ) -> None:
        self._client = client
        self._recorder = recorder
        self._end_ns = end_ns
        self._requests_left = requests
        self._new_users: list[User] = []
        self._pauses = self._paused_ns = 0

    @property
    def is_done(self) -> bool:
        """Whether no further request will be sent."""
        is_late = self._end_ns is not None and now_ns() >= self._end_ns
        return is_late or self._requests_left == 0

    @property
    def pause_ms(self) -> float | None:
        """The mean time between an answer and the same user's next request."""
        return self._paused_ns / self._pauses / NS_PER_MS if self._pauses else None

    def join(self, next_request: Callable[[], Request]) -> User:
        """Adds a user; to remove it, set its `is_leaving`."""
        user = User(next_request)
        self._new_users.append(user)
        return user

    def run(self) -> None:
        """Sends until the loop `is_done`, or has no users left."""
        client = self._client
        while True:
            new, self._new_users = self._new_users, []
            for user in new:
                self._send(user)
            if not client.in_flight and not client.finished:
                return
            client.wait_for_answers(now_ns() + JOIN_NS)
            ended, client.finished = client.finished, []
            try:
                for exchange in ended:
                    exchange.user.last_end_ns = exchange.end_ns
                    self._send(exchange.user)
            finally:  # also if the scenario fails
                self._recorder.take(client.requests_in(ended))

    def _send(self, user: User) -> None:
        if user.is_leaving or self.is_done:
            return
        request = user.next_request()
        at_ns = now_ns()
        if self._requests_left is not None:
            self._requests_left -= 1
        if user.last_end_ns:
            self._pauses += 1
            self._paused_ns += at_ns - user.last_end_ns
        self._client.send(Exchange(request, at_ns, is_uncorrected=True, user=user))
