"""The uncorrected latency: what clients that wait for each answer would measure.

Such clients have one request at a time, and send none while they wait (coordinated omission). If a
store stalls for a second at 100 requests/s, two of them measure two slow requests, and an open loop
measures 100. Reports show both latencies, so that readers do not confuse them.
"""

import math
import statistics
from bisect import bisect_left
from collections.abc import Iterable

from orchestration.load.sending.client import NS_PER_S, Exchange

# How many service times determine the number of clients.
LEARNED_FROM = 30


class WaitingClients:
    """As many clients that wait for their answers as a rate needs while the store does not stall.

    By Little's law these are rate x mean service time, and one more: at 1,000 requests/s of 2 ms
    each 3 clients. A request that is due while 3 others are open would not have been sent.
    """

    def __init__(self, rate_per_s: float) -> None:
        self._rate_per_s = rate_per_s
        self._service_ns: list[int] = []
        self._sent: list[tuple[Exchange, int]] = []
        self.number = 0  # of these clients; 0 until enough requests have ended

    def sent(self, exchange: Exchange, in_flight: int) -> None:
        """Notes a request, and how many others were in flight or had an unread answer."""
        self._sent.append((exchange, in_flight))

    def judge(self, read: Iterable[Exchange]) -> None:
        """Sets `is_uncorrected` of all requests since the last call: whether a client was free.

        Args:
            read: all requests whose answers were read since the last call.
        """
        ends_ns = sorted(exchange.end_ns for exchange in read)
        for exchange, in_flight in self._sent:
            answered = bisect_left(ends_ns, exchange.start_ns)
            exchange.is_uncorrected = in_flight - answered < self.number
        self._sent.clear()

    def learn(self, ended: Iterable[Exchange]) -> None:
        """Computes the number of clients from the first answers."""
        if self.number:
            return
        self._service_ns += [exchange.end_ns - exchange.start_ns for exchange in ended]
        if len(self._service_ns) >= LEARNED_FROM:
            busy = self._rate_per_s * statistics.fmean(self._service_ns) / NS_PER_S
            self.number = 1 + math.ceil(busy)
