"""Simulates Locust's users on an application whose true downtime is known."""

import heapq
import math
from collections import Counter
from dataclasses import dataclass

from orchestration.failover.drill.analysis.kinds import Kinds
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.analysis.recovery import Recovery
from orchestration.failover.drill.analysis.task_exceptions import attribute_exceptions
from orchestration.failover.drill.live.application import (
    BASELINE_NS,
    BASELINE_REQUESTS,
    LONGEST_BASELINE_NS,
)
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Response, Waiting
from tests.orchestration.failover.drill.scripted import ns

LATENCY_S = 0.02
SETTLE_S = 10
TICK = -1


@dataclass(frozen=True)
class Page:
    """How one kind of request behaves.

    Attributes:
        extra_s: for how long it stays down after the database has resumed.
        every: after that, one in this many requests keeps failing.
        share: after that, this share of the requests keeps failing, at random.
    """

    name: str
    weight: int = 1
    needs_database: bool = True
    extra_s: float = 0.0
    every: int = 0
    share: float = 0.0


@dataclass(frozen=True)
class Application:
    """``symptom`` is how a failure shows; see `_respond`."""

    pages: tuple[Page, ...]
    users: int = 10
    think_s: tuple[float, float] = (1, 5)
    symptom: str = "error"
    outage_s: float = 10.0
    timeout_s: float = 300.0
    gives_up: bool = False


class Drill:
    """Runs the users until the drill stops waiting, and keeps the truth beside the result."""

    def __init__(self, app, random):
        self.app, self._random = app, random
        self.failures, self._sent_pages, self._turns = 0, set(), Counter()
        self._start_s = self._resumed_s = math.inf
        self._lines, self._in_flight, self._running = [], {}, app.users
        self._queue = [(0.0, user) for user in range(TICK, app.users)]
        self._run()

    @property
    def true_downtime_s(self):
        """The longest time for which any share of a page that the users sent did not work."""
        return max(
            (
                math.inf if page.every or page.share else self.app.outage_s + page.extra_s
                for page in self._sent_pages
                if page.needs_database
            ),
            default=0.0,
        )

    def _run(self):
        now_s = 0
        while not self._has_baseline(now_s):
            now_s += 1
            self._advance(now_s)
        trigger_ns = ns(now_s)
        self._start_s = now_s + self._random.uniform(0.1, 3)
        self._resumed_s = self._start_s + self.app.outage_s
        outages = [Outage([(ns(self._start_s), ns(self._resumed_s))], "old")]
        now_s = self._resumed_s + SETTLE_S
        deadline_s, read = now_s + self.app.timeout_s, 0
        self._advance(now_s)
        recovery = Recovery(Kinds(self._lines), outages, trigger_ns, SETTLE_S)
        while True:
            for line in attribute_exceptions(self._lines[read:]):
                recovery.add(line)
            if now_s >= deadline_s or not recovery.is_worth_waiting():
                break
            now_s, read = now_s + 1, len(self._lines)
            self._advance(now_s)
        self.result, self.waited_s = recovery.result(), now_s - self._resumed_s

    def _has_baseline(self, now_s):
        responses = sum(isinstance(line, Response) for line in self._lines)
        return ns(now_s) >= (BASELINE_NS if responses >= BASELINE_REQUESTS else LONGEST_BASELINE_NS)

    def _advance(self, until_s):
        while self._queue[0][0] <= until_s:
            at_s, user = heapq.heappop(self._queue)
            if user == TICK:
                since_ns = {
                    name: ns(sent_s) for name, sent_s, _ in reversed(self._in_flight.values())
                }
                stopped = self.app.users - self._running
                self._lines.append(Waiting(ns(at_s), since_ns, self._running, stopped))
                next_s = at_s + 0.5
            elif user in self._in_flight:
                next_s = self._respond(user, at_s)
            else:
                next_s = self._send(user, at_s)
            heapq.heappush(self._queue, (next_s, user))

    def _send(self, user, at_s):
        """Return when the response arrives."""
        (page,) = self._random.choices(self.app.pages, [page.weight for page in self.app.pages])
        if at_s > 1 + LATENCY_S:  # a drill takes what is sent only at the start for a login
            self._sent_pages.add(page)
        works_s = self._works_from(page, at_s)
        end_s, has_failed = at_s + LATENCY_S, works_s > at_s
        if self.app.symptom == "retry":
            end_s, has_failed = works_s + LATENCY_S, False
        elif self.app.symptom == "timeout":
            end_s, has_failed = min(works_s, at_s + 5) + LATENCY_S, works_s > at_s + 5
        self._in_flight[user] = page.name.format(self._random.randrange(10**6)), at_s, has_failed
        return end_s

    def _works_from(self, page, at_s):
        if not page.needs_database or at_s < self._start_s:
            return at_s
        if at_s < self._resumed_s + page.extra_s:
            return self._resumed_s + page.extra_s
        self._turns[page] += 1
        is_its_turn = page.every and self._turns[page] % page.every == 0
        return math.inf if is_its_turn or self._random.random() < page.share else at_s

    def _respond(self, user, at_s):
        """Return when the user sends its next request."""
        name, sent_s, has_failed = self._in_flight.pop(user)
        symptom = self.app.symptom if has_failed else "none"
        error = "http_500" if symptom in {"error", "timeout", "error and exception"} else ""
        redirect = "/login" if symptom == "redirect" else ""
        self._lines.append(Response(name, ns(sent_s), ns(at_s), error, user, redirect))
        if symptom in {"exception", "error and exception"}:
            self._lines.append(Response(TASK_EXCEPTIONS, ns(at_s), ns(at_s), "KeyError", user))
        self.failures += has_failed
        if has_failed and self.app.gives_up:
            self._running -= 1
            return math.inf
        return at_s + self._random.uniform(*self.app.think_s)


VISIBLE_SYMPTOMS = ("error", "timeout", "retry", "exception", "error and exception", "redirect")


def random_pages(random, *, is_healthy):
    for number, letter in enumerate("abcde"[: random.randint(1, 5)]):
        path, weight = f"/{letter}" + random.choice(["", "/{}"]), random.randint(1, 5)
        if number and random.random() < 0.3:
            yield Page(f"GET {path}", weight, needs_database=False)
            continue
        defects = [{}, {"extra_s": random.uniform(0, 20)}]
        if not is_healthy:
            defects += [{}, {"extra_s": math.inf}, {"every": random.randint(2, 5)}]
        yield Page(f"{random.choice(['GET', 'POST'])} {path}", weight, **random.choice(defects))


def any_application(random):
    longest_s = random.choice([0, 0.5, 2, 5, 10, random.uniform(0, 10)])
    return Application(
        (*random_pages(random, is_healthy=random.random() < 0.3),),
        users=random.randint(1, 2 + round(5 * longest_s)),
        think_s=(random.uniform(0, longest_s), longest_s),
        symptom=random.choice([*VISIBLE_SYMPTOMS, "masked"]),
        outage_s=random.uniform(1, 20),
        timeout_s=random.choice([1, 15, 60]) if longest_s else 1,
        gives_up=random.random() < 0.1,
    )


def ordinary_application(random):
    """A healthy one, with 10 users that wait 1 to 5 s."""
    return Application(
        (*random_pages(random, is_healthy=True),),
        symptom=random.choice(VISIBLE_SYMPTOMS),
        outage_s=random.uniform(2, 30),
    )
