"""Decides whether a load was delivered, and whether the cluster kept up with it. Pure.

`find_overload` and `find_missed_rate` decide that for a trial's status. Every other module asks
`has_kept_up`, because a status can hide the answer.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from orchestration.latency.records.reasons import Code, Reason, Value
from orchestration.latency.records.run import TrialRow, TrialStatus
from orchestration.latency.trials.evidence import Backlog, Evidence, has_many_errors

# If a smaller fraction of the planned requests has completed, the load fell behind schedule.
ACCOUNTED_SHARE: Final = 0.95
# By Little's law, rate x response time requests are open on average. If this many times more are
# open at the end of a trial, the backlog was growing.
BACKLOG_RATIO: Final = 1.2
# A few more open requests are noise: at low rates the average is below one.
LEAST_BACKLOG: Final = 10
# The number of open requests varies like a Poisson count. This many standard deviations are noise.
BACKLOG_DEVIATIONS: Final = 2.0
# A backlog of this many seconds of tasks can be a burst, or a brief pause of the application.
BRIEF_BACKLOG_S: Final = 0.5
# In a long trial, it may also grow by this share of the tasks.
TASK_GROWTH_SHARE: Final = 0.03
# Several trials together show a smaller growth. Each starts without a queue, however, so its
# backlog also grows a little just below the limit.
POOLED_GROWTH_SHARE: Final = 0.02
POOLED_DEVIATIONS: Final = 3.0
# The users of a closed loop have not sent their load if lag took more of their time.
LOST_SHARE: Final = 0.05
# On a hot row, p95 falls by about this many times the lag per request, which evens out the queue.
QUEUE_PER_LAG: Final = 4.0
# Requests waited in the load generator, so fewer than planned were at the cluster at once.
HELD_BACK: Final = frozenset({Code.CONNECTION_LIMIT, Code.FEW_USERS})


def has_kept_up(row: TrialRow) -> bool:
    """Whether the requests were answered at the rate at which they were due.

    A ``generator-bound`` or ``invalid`` trial has kept up only if no request was dropped or left
    unfinished, at most 1% failed, and the backlog grew by at most 5% of the scheduled requests.
    """
    if row.status in {"ok", "machine-bound", "saturated"}:
        return row.status != "saturated"
    # The audit ended before its rules on the rate, so apply their limits without allowances.
    growth = 0 if row.users else row.open_at_end - row.open_at_start
    has_errors = has_many_errors(sum(row.errors.values()), row.samples, row.permitted_errors)
    is_complete = not (has_errors or row.dropped or row.unfinished)
    return is_complete and growth <= (1 - ACCOUNTED_SHARE) * row.offered


def was_delivered(trials: Sequence[TrialRow]) -> bool:
    """Whether the cluster had the whole planned load. With less, its latency could be too low.

    The cluster must have kept up, and the load generator must have had enough connections and
    users. In a closed loop, lag must have taken less than `LOST_SHARE` of the users' time.
    """
    if any(row.cause.code in HELD_BACK or not has_kept_up(row) for row in trials):
        return False
    if trials[0].rate:
        return not has_growing_backlog(trials)
    return all(_lost_share(row) < LOST_SHARE for row in trials)


def unmeasured_lag_ms(row: TrialRow) -> float:
    """How long a user of a closed loop was held up between two requests, on average.

    Without that, it would have spent up to that much longer in a queue of the cluster.
    """
    if row.rate:
        return 0.0
    # An ordinary locustfile's users pause by design, but wake up as late as they read responses.
    return row.pause_ms or row.receive_delay_ms.mean or 0.0


def missing_queue_ms(row: TrialRow) -> float:
    """How much longer a request could have queued if no user of a closed loop had been held up."""
    return 0.0 if row.rate else QUEUE_PER_LAG * _lost_ms(row)


def _lost_ms(row: TrialRow) -> float:
    return unmeasured_lag_ms(row) + (row.receive_delay_ms.mean or 0.0)


def _lost_share(row: TrialRow) -> float:
    if row.cause.code == Code.GENERATOR_CPU:
        return 1.0
    return _lost_ms(row) / 1_000 * (row.achieved_rate or 0.0) / (row.users or 1)


def has_growing_backlog(trials: Sequence[TrialRow]) -> bool:
    """Whether all trials together show an overload that is too small for any one of them."""
    # A trial that ends in a stall has a backlog at any load.
    steady = [row for row in trials if row.rate and not row.stall_ms]
    return any(
        backlog.growth
        > max(POOLED_GROWTH_SHARE * backlog.requests, POOLED_DEVIATIONS * backlog.deviation)
        for backlog in _backlogs(steady)
    )


def _backlogs(trials: Sequence[TrialRow]) -> Iterator[Backlog]:
    """Yield the sums over the trials, for all requests and for each name."""
    yield Backlog(
        sum(row.open_at_start for row in trials),
        sum(row.open_at_end for row in trials),
        sum(row.offered for row in trials),
    )
    for name in {name for row in trials for name in row.backlogs}:
        ends = [row.backlogs[name] for row in trials if name in row.backlogs]
        requests = sum(row.operations[name].ok for row in trials if name in row.operations)
        yield Backlog(sum(start for start, _ in ends), sum(end for _, end in ends), requests)


def find_overload(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether an application fell behind its tasks. Reads can hide that, so each name counts.

    It did if a task was dropped, if many requests failed as in an overload, or if a backlog grew.
    A backlog counts only if both of these hold:

    - Apart from stalls, it grew by more than `TASK_GROWTH_SHARE` of its arrivals, and by more than
      `BACKLOG_DEVIATIONS` standard deviations.
    - At the end, it exceeds `BACKLOG_RATIO` times the requests that would be in flight without a
      queue, plus `LEAST_BACKLOG` requests or `BRIEF_BACKLOG_S` of arrivals, whichever is more.
    """
    if (tasks := evidence.tasks) is None:
        return None
    if evidence.dropped:
        values = {"dropped": evidence.dropped, "due": tasks.total}
        return "saturated", Reason(Code.TASKS_DROPPED, values)
    hanging = evidence.offered - evidence.completed  # another rule reports those
    for backlog in evidence.backlogs:
        # A task has one request open at a time, however many it sends.
        arrivals = min(backlog.requests, tasks.total)
        growth = backlog.growth - hanging - arrivals * evidence.stalled / evidence.offered
        noise = max(TASK_GROWTH_SHARE * arrivals, BACKLOG_DEVIATIONS * backlog.deviation)
        brief = max(LEAST_BACKLOG, arrivals * BRIEF_BACKLOG_S / evidence.measured_s)
        if growth > noise and backlog.at_end > BACKLOG_RATIO * backlog.unloaded + brief:
            values = {"open": backlog.at_end, "growth": backlog.growth}
            return "saturated", Reason(Code.BACKLOG, values)
    if has_many_errors(tasks.overload_errors, evidence.samples, evidence.permitted_errors):
        values = {"failed": tasks.overload_errors, "completed": evidence.completed}
        return "saturated", Reason(Code.OVERLOAD_ERRORS, values)
    return None


def find_missed_rate(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether requests were dropped, too few completed, or the backlog grew.

    The users of an ordinary locustfile may pause by design, so these rules do not apply to them.
    Their trial is ``invalid`` instead if an HTTP request never finished.
    """
    offered, completed = evidence.offered, evidence.completed
    if evidence.has_think_time:
        # A user that hangs sends nothing more, so one request can stand for much of the load.
        if completed < offered:
            return "invalid", Reason(Code.UNANSWERED, {"unfinished": offered - completed})
        return None  # without a schedule, such users may send their requests in waves
    if evidence.dropped:
        return "saturated", Reason(Code.DROPPED, {"dropped": evidence.dropped, "offered": offered})
    if completed < ACCOUNTED_SHARE * offered:
        return _unfinished(evidence)
    growth = evidence.open_at_end - evidence.open_at_start
    is_growing = evidence.open_at_end > BACKLOG_RATIO * evidence.usually_open + LEAST_BACKLOG
    # The backlog of a stall is no overload, even if the trial ends before the stall does.
    if is_growing and growth - evidence.stalled > (1 - ACCOUNTED_SHARE) * offered:
        return "saturated", Reason(Code.BACKLOG, {"open": evidence.open_at_end, "growth": growth})
    return None


def _unfinished(evidence: Evidence) -> tuple[TrialStatus, Reason]:
    offered, completed = evidence.offered, evidence.completed
    if completed + evidence.stalled >= ACCOUNTED_SHARE * offered:
        # When its time is up, pgbench drops the transactions that wait behind the stalled ones.
        values: dict[str, Value] = {"unfinished": offered - completed, "cause": "stall"}
        return "invalid", Reason(Code.UNANSWERED, values)
    return "saturated", Reason(Code.UNFINISHED, {"completed": completed, "offered": offered})
