"""Keeps requests coming while Locust's users wait for their responses.

Real clients keep arriving during a stall, and so fill an application's pool. Locust's users would
each wait in one write, after which nobody would try a read. So a waiting user gets copies, like a
customer who opens further tabs. They share its session, since a new login might be blocked too.
"""
# mypy: disable-error-code="no-untyped-call"

import copy
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

from gevent.pool import Group
from locust import User

from orchestration.load.measuring.observer import in_flight

MAX_COPIES = 100
# A FastHttpUser has 10 connections, so further copies would wait in the client.
MAX_COPIES_PER_USER = 9
MAX_COPIES_PER_S = 25


class SteadyDemand:
    """Starts copies of users while fewer requests are sent than at the usual rate."""

    def __init__(self, usual_per_s: float, sent: int) -> None:
        self._usual_per_s, self._sent_before = usual_per_s, sent
        self._start_s = time.monotonic()
        self._copies = Group()
        self._copies_of = Counter[Any]()

    def keep_up(self, greenlets: Iterable[Any], sent: int) -> None:
        """Take the greenlets of Locust's own users, and the number of requests sent so far."""
        elapsed_s = time.monotonic() - self._start_s
        missing = self._usual_per_s * elapsed_s - (sent - self._sent_before)
        allowed = min(MAX_COPIES, MAX_COPIES_PER_S * elapsed_s) - self._copies_of.total()
        # A user with a loop of its own could not be stopped again.
        waiting = [
            greenlet
            for greenlet in greenlets
            if greenlet in in_flight and type(greenlet.args[0]).run is User.run
        ]
        for _ in range(int(min(missing, allowed))):
            greenlet = min(waiting, key=self._copies_of.__getitem__, default=None)
            if greenlet is None or self._copies_of[greenlet] >= MAX_COPIES_PER_USER:
                return
            self._copies_of[greenlet] += 1
            user = copy.copy(greenlet.args[0])
            user.on_start = user.on_stop = lambda: None
            user.start(self._copies)

    def end(self) -> None:
        """Let each copy finish its task."""
        for greenlet in [*self._copies]:
            if not greenlet.dead:
                greenlet.args[0].stop()
