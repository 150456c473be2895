"""Decides the status of a trial, which says whether its results are valid. Pure.

A stall or a few errors of the store are a result, so the trial is ``ok``. Any other status means
that the load generator, the machine, the schedule or the data were not as planned.
"""

import math
from typing import Final

from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import MachineUse, TrialLatency, TrialRow, TrialStatus
from orchestration.latency.trials.delivery import find_missed_rate, find_overload
from orchestration.latency.trials.evidence import Evidence, error_limit, has_many_errors
from orchestration.load.contract.behavior import commonest_error

# At most this share of a reported latency may be due to the load generator or to a busy machine.
FOREIGN_SHARE: Final = 0.2
BUSY_CPU_SHARE: Final = 0.95
# A load generator that sends 1% of its requests this late has not offered the planned load: it has
# sent bursts. That distorts the latency even if the lag itself is a small part of it.
LONGEST_SEND_LAG_MS: Final = 50.0
# With fewer samples, the p99 of the send delay is that of a single request.
SEND_LAG_SAMPLES: Final = 100
# After a stall of the store, the flood of responses delays the load generator. If the service time
# is this many times the lag, the stall is the result, and the trial must not be discarded.
STALL_RATIO: Final = 10.0
# The event loop is probed every 10 ms, so with this mean lag it is held up for this share of time.
BLOCKED_LAG_MS: Final = 10.0
BLOCKED_SHARE: Final = 0.5
# If more requests wait for a connection, that wait is part of the p99.
QUEUED_SHARE: Final = 0.01
# The wait is the load generator's if even a store without a queue would keep this share of the
# connections busy. Otherwise the store has stalled or is overloaded, which is a result.
NEEDED_CONNECTIONS_SHARE: Final = 0.5
# An estimate of CPU contention from the use of the cores is rough, so it has an absolute limit too.
LONGEST_ESTIMATED_WAIT_MS: Final = 2.0
# Like `NEEDED_CONNECTIONS_SHARE`, for the users of scheduled tasks. It is lower, because the time
# of a task without a queue is only a rough estimate.
NEEDED_USERS_SHARE: Final = 0.25
# The last requests of a task reach their rate only after its pauses. That may take this share of
# the measured period.
RAMP_SHARE: Final = 0.05


def audit(evidence: Evidence) -> tuple[TrialStatus, Reason | None]:
    """Return the status of a trial, and the reason unless it is ``ok``.

    The first rule that applies decides. A lagging load generator comes before errors and a missed
    rate, because it can cause both. CPU contention and bursts come last: they make latencies
    invalid, but a missed rate is still a result. So are the errors of an application that misses
    the rate of its tasks.
    """
    rules = (
        _find_failed_start,
        _find_invalid,
        _find_miscount,
        _find_connections,
        _find_users,
        _find_generator,
        find_overload,
        _find_errors,
        find_missed_rate,
        _find_machine,
        _find_bursts,
    )
    for rule in rules:
        if finding := rule(evidence):
            return finding
    return "ok", None


def generator_share(trial: Evidence | TrialRow, name: str) -> float:
    """The share of a statistic, such as "p99", that the load generator has added; 0 to 1."""
    response_ms = getattr(trial.response_ms, name)
    late_ms = generator_ms(
        response_ms, getattr(trial.service_ms, name), getattr(trial.receive_delay_ms, name)
    )
    return min(max(late_ms / response_ms, 0.0), 1.0) if response_ms else 0.0


def generator_ms(
    response_ms: float | None, service_ms: float | None, receive_delay_ms: float | None
) -> float:
    """What the load generator has added by sending requests and reading answers late, if known."""
    if response_ms is None or service_ms is None:
        return 0.0
    return response_ms - service_ms + (receive_delay_ms or 0.0)


def core_wait_share(evidence: Evidence) -> float | None:
    """Estimate the share of the mean service time that nodes waited for a core; None if unknown.

    It is the lower of two upper bounds:

    - A node with work either runs or waits for a core. If nodes with work wait for 30% of the time,
      writes wait for 30% of the time that they spend at nodes, and not on links. That time is at
      most as long as in a queue with random arrivals (M/M/1): what is longer is due to a disk, say,
      or to a node that was stopped.
    - For a write, a node has to get a core only once or twice, and waits as long as on average. A
      leader gets one most often for acknowledgments beyond the k-th: writes do not wait for these.

    In 95% of 300 simulated loads on two cores, the estimate is on the correct side of 20%.

    The second bound does not hold for a user's own workload. Instead, the time that nodes waited is
    compared with the time for which requests were open.

    If the system does not report waits, nodes with work wait whenever all cores are in use.
    """
    machine, service_ms = evidence.machine, evidence.service_ms.mean
    if not service_ms:
        return None
    elsewhere_ms = evidence.link_wait_ms + (evidence.receive_delay_ms.mean or 0.0)
    at_nodes = max(1 - elsewhere_ms / service_ms, 0.0)
    if machine.crowded is not None:
        return at_nodes * machine.crowded
    # How often the leader has to get a core for a write: to append it, and with k > 0 to commit it.
    turns = 2 if evidence.k else 1
    nodes = [(machine.leader_wait, machine.leader_run, machine.leader_turns, turns)]
    if evidence.k:  # with k=0 a write does not wait for followers
        nodes.append((machine.followers_wait, machine.followers_run, machine.followers_turns, 1))
    if any(wait is None or run is None for wait, run, _, _ in nodes):
        return None
    waited = sum(wait or 0.0 for wait, _, _, _ in nodes)
    ran = sum(run or 0.0 for _, run, _, _ in nodes)
    if not waited:
        return 0.0
    if evidence.is_custom:
        # A node's wait is recorded up to 1, although its threads together may wait for longer.
        is_capped = any((wait or 0.0) >= 1 for wait, _, _, _ in nodes)
        return waited / max(waited + ran, 0.0 if is_capped else evidence.usually_open)
    has_work = waited + ran
    if has_work < 1 and evidence.usually_open:
        at_nodes = min(at_nodes, has_work / (1 - has_work) / evidence.usually_open)
    turns_ms = sum(_turns_wait_ms(*node) for node in nodes)
    return min(at_nodes * waited / has_work, turns_ms / service_ms)


def contention_strain(trial: Evidence | TrialRow, share: float) -> float:
    """How near a trial with this `core_wait_share` is to its limits; it is valid up to 1.

    The absolute limit applies only if the cores were crowded. Otherwise the time may be a disk's.
    """
    crowding = (trial.machine.crowded or 0.0) / FOREIGN_SHARE
    waiting = share * (trial.service_ms.mean or 0.0) / LONGEST_ESTIMATED_WAIT_MS
    return max(share / FOREIGN_SHARE, min(crowding, waiting))


def _turns_wait_ms(
    wait: float | None, run: float | None, turns_per_s: float | None, count: int
) -> float:
    """How long a write waits if a node has to get a core `count` times; infinite if unknown.

    A write that arrives while the node has other work waits for that, too.
    """
    idle_share = 1 - (wait or 0.0) - (run or 0.0)
    if not turns_per_s or idle_share <= 0:
        return math.inf
    return 1_000 * count * (wait or 0.0) / turns_per_s / idle_share


def usually_open(rate_per_s: float, response_s: float, window_s: float) -> float:
    """How many requests are in flight on average, by Little's law.

    The law holds for a steady load. If response times are longer than the window, a queue has grown
    in it, and the law would explain any queue. So they are capped at the window's length.
    """
    return rate_per_s * min(response_s, window_s)


def excessive_send_lag(
    send_delay_ms: TrialLatency, samples: int, link_wait_ms: float
) -> Reason | None:
    """Return a reason if the p99 scheduling lag was too long.

    The limit is `LONGEST_SEND_LAG_MS`, or `FOREIGN_SHARE` of the mean wait for the links if that is
    more.
    """
    lag_ms = send_delay_ms.p99 or 0.0
    limit_ms = max(LONGEST_SEND_LAG_MS, FOREIGN_SHARE * link_wait_ms)
    if samples < SEND_LAG_SAMPLES or lag_ms <= limit_ms:
        return None
    return Reason(Code.SEND_LAG, {"lag_ms": lag_ms, "limit_ms": limit_ms})


def _find_failed_start(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """A user whose login failed may skip its writes, or be redirected, without a further error."""
    if not evidence.start_errors:
        return None
    name, error = commonest_error(evidence.start_errors)
    failed = evidence.start_errors[name][error]
    return "invalid", Reason(Code.START_FAILED, {"name": name, "error": error, "failed": failed})


def _find_invalid(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether the load or the data is unusable.

    That is so if the load ended early, no request succeeded, a follower differs although it has
    caught up, the leader's data could not be compared, or writes bypassed their quorum.
    """
    if evidence.has_ended_early:
        return "invalid", Reason(
            Code.ENDED_EARLY,
            {"cause": "quit"} if evidence.is_custom else {},
        )
    if evidence.samples == 0:
        return "invalid", Reason(Code.NO_SUCCESS, {} if evidence.offered else {"cause": "idle"})
    if evidence.parity == "mismatch":
        return "invalid", Reason(Code.REPLICAS_DIFFER)
    if evidence.parity == "error" and not evidence.lacks_followers:
        return "invalid", Reason(Code.REPLICAS_UNCHECKED)
    if evidence.unconfirmed:
        return "invalid", Reason(Code.QUORUM_BYPASSED, {"writes": evidence.unconfirmed})
    return None


def _find_miscount(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether the leader counted fewer writes than it acknowledged, or more than were sent.

    A user's own workload is not checked, because its requests may write any number of times.
    """
    stored, written, sent = evidence.stored, evidence.written, evidence.sent
    if stored is None:
        return None
    if stored < written:
        return "invalid", Reason(Code.WRITES_MISSING, {"stored": stored, "written": written})
    if sent is not None and stored > sent:
        return "invalid", Reason(Code.OTHER_WRITER, {"stored": stored, "sent": sent})
    return None


def _find_generator(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether the load generator was the limit, in one of three ways.

    - One of its processes used more than `BUSY_CPU_SHARE` of a core.
    - In a closed loop, the gaps between requests took more than `FOREIGN_SHARE` of the clients'
      time. This does not apply to an ordinary locustfile, whose users may pause by design.
    - It added more than `FOREIGN_SHARE` to every statistic that has enough samples. If it added
      that much only to some, the trial is ``ok`` and those statistics are marked.
    """
    if (share := evidence.generator_cpu_share) > BUSY_CPU_SHARE:
        return "generator-bound", Reason(Code.GENERATOR_CPU, {"share": share})
    pause_ms = evidence.pause_ms or 0.0
    mean_ms = evidence.response_ms.mean or 0.0
    if pause_ms > FOREIGN_SHARE * (pause_ms + mean_ms) and not evidence.has_think_time:
        share = pause_ms / (pause_ms + mean_ms)
        return "generator-bound", Reason(Code.CLIENT_PAUSES, {"pause_ms": pause_ms, "share": share})
    shares = [
        generator_share(evidence, name)
        for name, needed in SAMPLES_NEEDED.items()
        if evidence.headline_ok >= needed
    ]
    if shares and min(shares) > FOREIGN_SHARE:
        cause = {"cause": "blocking"} if _is_loop_blocked(evidence) else {}
        return "generator-bound", Reason(Code.LAG_SHARE, {"share": min(shares), **cause})
    return None


def _find_connections(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether requests waited for connections that the load would need even without a queue.

    That need is the rate times the fastest response, or times the predicted latency if that is
    longer.
    """
    queued, completed, connections = evidence.queued, evidence.completed, evidence.connections
    if queued <= QUEUED_SHARE * completed:
        return None
    if evidence.needed_connections < NEEDED_CONNECTIONS_SHARE * connections:
        return None
    values = {"queued": queued, "completed": completed, "connections": connections}
    cause = {"cause": "clients"} if evidence.is_pgbench else {}
    return "generator-bound", Reason(Code.CONNECTION_LIMIT, {**values, **cause})


def _find_users(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether scheduled tasks were held back by their own number of users, or by their pauses."""
    if (tasks := evidence.tasks) is None:
        return None
    if tasks.queued > QUEUED_SHARE * tasks.total and tasks.busy_share >= NEEDED_USERS_SHARE:
        values = {"queued": tasks.queued, "due": tasks.total, "users": tasks.users}
        return "generator-bound", Reason(Code.FEW_USERS, values)
    if tasks.pause_s > evidence.warmup_s + RAMP_SHARE * evidence.measured_s:
        return "invalid", Reason(Code.SHORT_WARMUP, {"pause_ms": 1_000 * tasks.pause_s})
    return None


def _is_loop_blocked(evidence: Evidence) -> bool:
    """Whether an ordinary locustfile held up the event loop longer than a lack of CPU explains."""
    machine = evidence.machine
    shares = (
        evidence.generator_cpu_share,
        machine.generator_wait,
        machine.throttled,
        machine.stolen,
    )
    is_late = (evidence.receive_delay_ms.mean or 0.0) > BLOCKED_LAG_MS
    return evidence.has_think_time and is_late and sum(filter(None, shares)) < BLOCKED_SHARE


def _find_errors(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    failed = evidence.completed - evidence.samples
    if not has_many_errors(failed, evidence.samples, evidence.permitted_errors):
        return None
    limit = error_limit(evidence.permitted_errors)
    values = {"failed": failed, "completed": evidence.completed, "limit": limit}
    cause = {"cause": "conflicts"} if evidence.is_pgbench else {}
    return "invalid", Reason(Code.MANY_ERRORS, {**values, **cause})


def _find_machine(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    share = core_wait_share(evidence)
    if share is None or contention_strain(evidence, share) <= 1:
        return None
    return "machine-bound", Reason(_contention_code(evidence.machine), {"share": share})


def _contention_code(machine: MachineUse) -> Code:
    """Return what mainly kept the nodes from running."""
    waited = max(machine.leader_wait or 0.0, machine.followers_wait or 0.0, machine.crowded or 0.0)
    if 2 * (machine.throttled or 0.0) > waited:
        return Code.CPU_THROTTLED
    if 2 * (machine.stolen or 0.0) > waited:
        return Code.CPU_STOLEN
    return Code.CPU_CONTENTION


def _find_bursts(evidence: Evidence) -> tuple[TrialStatus, Reason] | None:
    """Whether the p99 scheduling lag was excessive. After a stall, the trial only gets a note."""
    if (evidence.service_ms.p99 or 0.0) > STALL_RATIO * (evidence.send_delay_ms.p99 or 0.0):
        return None
    reason = excessive_send_lag(evidence.send_delay_ms, evidence.headline_ok, evidence.link_wait_ms)
    return None if reason is None else ("generator-bound", reason)
