"""Bounds the downtime of one kind of request, by the rule in `recovery.py`; pure.

In this example, ``.`` is a success, and ``x`` is *trouble*: a request that failed or hung::

    .  .  .  x  x  x  x  .  .  x  .  .  .  .  .
             |--------|                           a run: the lower bound
          |-----------------------|               an episode: the upper bound
                                  |-----------|   a streak, which must confirm the recovery

The last ``x`` is a *relapse*. It shows that requests can succeed while others still fail, as in a
pool with one bad connection, so a longer streak is needed. A response that may or may not have
worked counts as trouble for the episode and the streak, but ends a run. Trouble after a full
recovery starts a new episode.

A recovery is confirmed if there was no trouble for ``--settle``, and the streak since the outage is
long enough. The first matching rule gives its length:

1. A request that users send only at startup may never be sent again. It needs one success if it
   was in trouble, and otherwise none.
2. After a relapse, the streak needs `FULL_STREAK` successes, or `STREAK_FACTOR` times the mean
   number of successes before a relapse if that is more.
3. If errors were ignored because the baseline has them too, it needs `FULL_STREAK` successes.
4. Otherwise, it needs `MIN_STREAK` successes.

Besides the bounds, a result has the *observed* downtime. For a frequent request, that is the time
between the successes before and after a run. For a rare request, it is the run itself, because most
of the time between two successes would only be the wait for the next request.

A streak can miss a random failure: `FULL_STREAK` successes in a row have a probability of 4% if a
tenth of the requests fail.
"""

from collections import deque
from copy import copy
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestration.failover.drill.analysis.baseline import MIN_GAP_NS, Baseline
from orchestration.failover.drill.analysis.kinds import is_write
from orchestration.failover.drill.records import NS_PER_S, rounded_s
from orchestration.failover.drill.summary import RequestResult, RequestState
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Response

# The application may notice the start or the end of an outage this long before the drill does.
LEAD_NS: Final = NS_PER_S
HANG_NS: Final = NS_PER_S
# The shortest streak that confirms a recovery, and the streak that the drill waits for. If a
# quarter of the requests fail at random, the latter has a probability of 0.02%.
MIN_STREAK: Final = 5
FULL_STREAK: Final = 30
# A streak this many times the mean streak between relapses has a probability of about 0.1%.
STREAK_FACTOR: Final = 7
# How long the drill waits for a full streak, and for a request that is no longer sent.
PATIENCE_NS: Final = 60 * NS_PER_S
SHARE_WINDOW: Final = 200
# More usual errors than this can hide a partial failure.
MAX_USUAL_SHARE: Final = 0.1


class Fault(NamedTuple):
    """An outage of the database, or the instant from which the user's fault may take effect."""

    start_ns: int
    end_ns: int


@dataclass(slots=True)
class _Run:
    """``sent_ns`` is when its latest request was sent."""

    start_ns: int
    end_ns: int
    sent_ns: int


@dataclass(slots=True)
class _Episode:
    """The time in which requests may have been in trouble.

    Attributes:
        doubt_ns: the end of its last trouble or unknown response.
        outcomes: begins once requests have worked after the fault, and is true for trouble.
    """

    start_ns: int
    doubt_ns: int = 0
    trouble_ns: int = 0
    trouble_sent_ns: int = 0
    relapses: int = 0
    successes_before_relapses: int = 0
    outcomes: deque[bool] = field(default_factory=lambda: deque(maxlen=SHARE_WINDOW))


@dataclass(slots=True)
class _Gaps:
    """The longest times without a success.

    Attributes:
        least_ns: the longest run.
        around_run_ns: the longest time between the successes before and after a run.
        most_ns: the longest episode, or time from a fault to the next success.
        silence: the two consecutive successes that were furthest apart.
        unproven_since_ns: since when the request may be down; None once it has succeeded.
    """

    least_ns: int = 0
    around_run_ns: int = 0
    most_ns: int = 0
    unproven_since_ns: int | None = None
    success_ns: int = 0
    run: _Run | None = None
    silence: tuple[int, int] = (0, 0)

    def suspect(self, since_ns: int) -> None:
        if self.unproven_since_ns is None or since_ns < self.unproven_since_ns:
            self.unproven_since_ns = since_ns

    def add_trouble(self, start_ns: int, end_ns: int, usual_ns: int) -> None:
        # A request may have met the fault at any moment of its usual duration.
        from_ns = max(min(start_ns + usual_ns, end_ns), self.success_ns)
        until_ns = max(end_ns - usual_ns, start_ns)
        run = self.run or _Run(from_ns, until_ns, start_ns)
        self.run = _Run(
            min(run.start_ns, from_ns), max(run.end_ns, until_ns), max(run.sent_ns, start_ns)
        )
        self.least_ns = max(self.least_ns, self.run.end_ns - self.run.start_ns)
        self.around_run_ns = max(self.around_run_ns, end_ns - self.success_ns)
        # Blocked requests are released in any order, so a later one may have ended the run already.
        before_ns, after_ns = self.silence
        if 0 <= end_ns - after_ns < HANG_NS:
            hung_ns = min(until_ns, after_ns) - max(start_ns + usual_ns, before_ns)
            if hung_ns > HANG_NS:
                self.least_ns = max(self.least_ns, hung_ns)
                self.around_run_ns = max(self.around_run_ns, after_ns - before_ns)

    def add_success(self, at_ns: int) -> None:
        before_ns, after_ns = self.silence
        if at_ns - self.success_ns > after_ns - before_ns:
            self.silence = (self.success_ns, at_ns)
        if self.run:
            self.around_run_ns = max(self.around_run_ns, at_ns - self.success_ns)
        if self.unproven_since_ns is not None:
            self.most_ns = max(self.most_ns, at_ns - self.unproven_since_ns)
        self.success_ns, self.run, self.unproven_since_ns = at_ns, None, None


@dataclass(slots=True)
class _Errors:
    """Counts errors. A usual one counts only while it is clearly more common than before."""

    counted: int = 0
    ignored: int = 0
    _responses: int = 0
    _has_new_error: bool = False
    until_ns: int | None = None
    _recent: deque[bool] = field(default_factory=lambda: deque(maxlen=FULL_STREAK))
    _ignored_in_a_row: deque[Response] = field(default_factory=lambda: deque(maxlen=FULL_STREAK))

    def add(self, response: Response, baseline: Baseline, fault: Fault) -> list[Response]:
        """Return the failures that count from now on, which can include earlier ones."""
        is_usual = response.error in baseline.errors
        self._recent.append(is_usual)
        self._responses += 1
        if not response.error:
            self._ignored_in_a_row.clear()
            return []
        failures = [response]
        if is_usual:
            if sum(self._recent) <= baseline.most_errors_in(FULL_STREAK):
                self.ignored += 1
                self._ignored_in_a_row.append(response)
                return []
            failures = [*self._ignored_in_a_row, response]
            self.ignored -= len(self._ignored_in_a_row)
            self._ignored_in_a_row.clear()
        else:
            self._has_new_error = True
        self.counted += len(failures)
        self.until_ns = max(self.until_ns or 0, response.end_ns - fault.start_ns)
        return failures

    @property
    def are_ambiguous(self) -> bool:
        """Whether usual errors are common, and nothing shows that the fault causes other ones."""
        return not self._has_new_error and self.ignored > MAX_USUAL_SHARE * self._responses


class Series:
    """The responses of one kind or name, in the order in which they ended.

    Attributes:
        is_recurring: whether it is also sent after users have started, unlike most logins.
        has_waited: whether a request waited for the database, and then succeeded.
        was_diverted: whether a request during an outage had an unusual redirect.
        is_suspicious: whether a write succeeded, unchecked, while the database took no writes.
    """

    def __init__(self, name: str, settle_ns: int) -> None:
        self.name, self._settle_ns = name, settle_ns
        self.baseline, self.errors = Baseline(), _Errors()
        self.is_recurring = self.has_waited = self.was_diverted = self.is_suspicious = False
        self._gaps = _Gaps()
        self._fault = Fault(0, 0)
        self._episode: _Episode | None = None
        self._streak = self._streak_start_ns = self._relapses = 0
        self._worked_ns = self._slowest_ns = 0
        self._last_error = self._unusual_redirect = ""
        self._unknown_responses = 0
        self._fastest_ns: int | None = None

    @property
    def usual_ns(self) -> int | None:
        """Its normal duration. Without a baseline, that of its fastest success has to do."""
        if self.baseline.successes or self.baseline.failures:
            return self.baseline.slowest_ns
        return self._fastest_ns

    def learn(self, response: Response) -> None:
        self.baseline.add(response)
        if not response.error:
            self._worked_ns, self._gaps.success_ns = response.start_ns, response.end_ns

    def enter(self, fault: Fault, *, may_be_down: bool) -> None:
        """Begin a fault. Only successes after its end can confirm a recovery."""
        if self._streak >= self._needed_streak():
            self._episode = None
        # A request that was not sent between two outages may well have worked then.
        if self._gaps.run and self._gaps.run.sent_ns <= self._fault.end_ns:
            self._gaps.run = None
        self._fault, self._streak = fault, 0
        if may_be_down:
            self._gaps.suspect(self._earliest_failure_ns())

    def add(self, response: Response) -> None:
        took_ns = response.end_ns - response.start_ns
        self._slowest_ns = max(self._slowest_ns, took_ns)
        if self._is_always_an_error(response):
            self._add_success(response)
            return
        for failure in self.errors.add(response, self.baseline, self._fault):
            self._add_trouble(failure)
            self._last_error = failure.error
        if response.error:
            return
        # Exceptions borrow the successes of all other kinds, which have their own usual durations.
        can_hang = self.name != TASK_EXCEPTIONS
        if can_hang and self.usual_ns is not None and is_hanging(took_ns, self.usual_ns):
            self._add_trouble(response)
            self._gaps.add_success(response.end_ns)
        else:
            self._fastest_ns = min(self._fastest_ns or took_ns, took_ns)
            self._add_success(response)

    def add_unknown(self, response: Response) -> None:
        """Take a response whose redirect is unlike those of the baseline."""
        self._unknown_responses += 1
        self._unusual_redirect = response.redirect
        self._slowest_ns = max(self._slowest_ns, response.end_ns - response.start_ns)
        is_in_outage = response.start_ns < self._fault.end_ns
        self.was_diverted = self.was_diverted or is_in_outage
        episode = self._extend_episode(response)
        if is_in_outage:  # an error page passes for a title until it is repeated
            episode.start_ns = min(episode.start_ns, self._fault.start_ns)
        self._gaps.run = None

    def _is_always_an_error(self, response: Response) -> bool:
        """For a missing icon, 404 is the normal response. A recurring write has to work."""
        is_normal = not self.baseline.successes and response.error in self.baseline.errors
        return is_normal and not (is_write(self.name) and self.is_recurring)

    def _earliest_failure_ns(self) -> int:
        return max(self._worked_ns, self._fault.start_ns - LEAD_NS)

    def _add_trouble(self, response: Response) -> None:
        episode = self._extend_episode(response)
        if episode.outcomes or episode.relapses:
            episode.outcomes.append(True)
        episode.trouble_ns = max(episode.trouble_ns, response.end_ns)
        episode.trouble_sent_ns = max(episode.trouble_sent_ns, response.start_ns)
        self._gaps.add_trouble(response.start_ns, response.end_ns, self.usual_ns or 0)

    def _extend_episode(self, response: Response) -> _Episode:
        if self._episode is None or self._is_proven(response.start_ns):
            self._episode = _Episode(self._earliest_failure_ns())
        episode = self._episode
        if self._streak and response.start_ns > self._streak_start_ns:
            episode.relapses += 1
            self._relapses += 1
            if episode.doubt_ns:
                episode.successes_before_relapses += self._streak
        episode.start_ns = min(episode.start_ns, response.start_ns)
        episode.doubt_ns = max(episode.doubt_ns, response.end_ns)
        self._streak = 0
        self._gaps.suspect(episode.start_ns)
        return episode

    def _add_success(self, response: Response) -> None:
        self._worked_ns = max(self._worked_ns, response.start_ns)
        # The first success after trouble ends the episode, even if a hanging request ended the run.
        if self._episode and self._gaps.success_ns <= self._episode.doubt_ns:
            self._gaps.suspect(self._episode.start_ns)
        self._gaps.add_success(response.end_ns)
        if response.start_ns < self._fault.end_ns:
            if not self._streak:
                self._gaps.suspect(self._earliest_failure_ns())
            return
        if not self._streak:
            self._streak_start_ns = response.end_ns
        self._streak += 1
        if self._episode:
            self._episode.outcomes.append(False)

    def _needed_streak(self) -> int:
        episode = self._episode
        if not self.is_recurring:
            return 1 if episode else 0
        if episode and episode.relapses:
            mean_streak = episode.successes_before_relapses / episode.relapses
            return max(FULL_STREAK, round(STREAK_FACTOR * mean_streak))
        if self.errors.ignored:
            return FULL_STREAK  # fewer responses cannot show that errors became more common
        return MIN_STREAK

    def _is_confirmed(self, now_ns: int) -> bool:
        is_quiet = not self._episode or now_ns - self._episode.doubt_ns >= self._settle_ns
        return is_quiet and self._streak >= self._needed_streak()

    def _is_proven(self, now_ns: int) -> bool:
        """Whether more successes would add little."""
        if not self._is_confirmed(now_ns):
            return False
        if not self.is_recurring:
            return True
        if self._episode and self._episode.relapses:
            return self._streak >= 2 * FULL_STREAK
        return self._streak >= FULL_STREAK or now_ns - self._streak_start_ns >= PATIENCE_NS

    def is_worth_waiting_for(self, now_ns: int) -> bool:
        if self._episode and self._is_failing(self._episode, now_ns):
            return True
        doubt_ns = self._episode.doubt_ns if self._episode and self.was_diverted else 0
        useful_ns = max(self._gaps.success_ns, self._fault.end_ns, doubt_ns)
        return not self._is_proven(now_ns) and now_ns - useful_ns < PATIENCE_NS

    def _is_failing(self, episode: _Episode, now_ns: int) -> bool:
        """Whether trouble continued into the second half of the time since the fault."""
        if self._is_confirmed(now_ns) or (self._streak and not episode.relapses):
            return False
        if episode.relapses and sum(episode.outcomes) <= 1:
            return False  # a single late error shows neither a recovery nor a failure
        is_late = episode.trouble_ns > (self._fault.end_ns + now_ns) / 2
        return is_late and episode.trouble_sent_ns > self._fault.end_ns

    def _state(self, now_ns: int) -> RequestState:
        if self._episode and self._is_failing(self._episode, now_ns):
            return "failing"
        if not self._is_confirmed(now_ns):
            return "unconfirmed"
        if self.is_suspicious and not (self.errors.counted or self.was_diverted):
            return "unchecked"
        if self.errors.are_ambiguous:
            return "ambiguous"
        return "working"

    def result(self, now_ns: int, baseline_end_ns: int, hung_ns: int | None) -> RequestResult:
        """``hung_ns`` is when the oldest request was sent that still hangs, if one does."""
        gaps = copy(self._gaps)
        state = self._state(now_ns)
        slowest_ns = self._slowest_ns
        failing_share = None
        if self._episode and state == "failing":
            outcomes = self._episode.outcomes
            failing_share = round(sum(outcomes) / len(outcomes), 3) if outcomes else 1.0
        if hung_ns is not None:
            gaps.add_trouble(hung_ns, now_ns, self.usual_ns or 0)
            slowest_ns = max(slowest_ns, now_ns - hung_ns)
            if state != "failing":
                state = "hanging"
        is_frequent = self.baseline.is_frequent(baseline_end_ns)
        downtime_ns = gaps.around_run_ns if is_frequent else gaps.least_ns
        # Nobody waits for a login between the starts of two users.
        is_awaited = self.is_recurring or self.errors.counted or self._unknown_responses
        most_ns = gaps.most_ns if is_awaited else 0
        until_ns = self.errors.until_ns
        return RequestResult(
            name=self.name,
            state=state,
            downtime_s=_downtime_s(downtime_ns),
            downtime_at_least_s=_downtime_s(gaps.least_ns),
            downtime_at_most_s=(
                _downtime_s(max(most_ns, downtime_ns)) if state == "working" else None
            ),
            is_recovered=hung_ns is None and (not self._episode or self._is_confirmed(now_ns)),
            failing_share=failing_share,
            baseline_requests=self.baseline.successes + self.baseline.failures,
            relapses=self._relapses,
            streak=self._streak,
            errors=self.errors.counted,
            last_error=self._last_error,
            unknown_responses=self._unknown_responses,
            unusual_redirect=self._unusual_redirect,
            errors_until_s=None if until_ns is None else rounded_s(until_ns),
            slowest_s=rounded_s(slowest_ns),
            is_frequent=is_frequent,
            usual_errors=sorted(self.baseline.errors),
        )


def is_hanging(waited_ns: int, usual_ns: int) -> bool:
    return waited_ns > max(usual_ns + HANG_NS, 2 * usual_ns)


def _downtime_s(gap_ns: int) -> float:
    return rounded_s(gap_ns) if gap_ns > MIN_GAP_NS else 0.0
