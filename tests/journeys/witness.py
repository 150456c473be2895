"""An application that logs its own writes, so that a memo can be checked without Quorumeter."""

import itertools
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from typing import NamedTuple

from tests.cluster.drill.drills import TIMEOUT_S, wait_for

PAUSE_S = 0.05
BLOCKED_S = 2.0
_numbers = itertools.count(1)


class Write(NamedTuple):
    number: int
    sent_s: float
    acknowledged_s: float


@contextmanager
def writing(deployment):
    """Yields a growing list of acknowledged writes, which has one at the start."""
    log, stop = [], threading.Event()

    def keep_writing():
        while not stop.wait(PAUSE_S):
            with suppress(Exception), deployment.connect() as write:
                while not stop.wait(PAUSE_S):
                    number, sent_s = next(_numbers), time.monotonic()
                    write(number)
                    log.append(Write(number, sent_s, time.monotonic()))

    write_once(deployment)  # shows the error, which the thread would swallow
    thread = threading.Thread(target=keep_writing, daemon=True)
    thread.start()
    try:
        wait_for(lambda: log, "the application's first write")
        yield log
    finally:
        stop.set()
        thread.join(TIMEOUT_S)


def write_once(deployment):
    with deployment.connect() as write:
        write(next(_numbers))


@contextmanager
def unacknowledged_write(deployment):
    """Asserts that a write blocks or fails, and yields its future."""
    pool = ThreadPoolExecutor(1)
    try:
        outcome = pool.submit(write_once, deployment)
        wait([outcome], BLOCKED_S)
        assert not outcome.done() or outcome.exception(), "the write was acknowledged"
        yield outcome
    finally:
        pool.shutdown(wait=False)


def median_latency_ms(deployment):
    with writing(deployment) as log:
        wait_for(lambda: len(log) >= 50, "50 writes")
    return 1_000 * statistics.median(write.acknowledged_s - write.sent_s for write in log)


def downtimes_s(log, faults_s):
    """The longest time without an acknowledgment from each fault to the next."""
    gaps = list(itertools.pairwise(write.acknowledged_s for write in log))
    return [
        max(end_s - start_s for start_s, end_s in gaps if fault_s < end_s <= next_fault_s)
        for fault_s, next_fault_s in itertools.pairwise([*faults_s, float("inf")])
    ]


def lost_time_s(log, stored):
    """For how long the cluster acknowledged writes that it no longer has."""
    return sum(
        write.acknowledged_s - previous.acknowledged_s
        for previous, write in itertools.pairwise(log)
        if write.number not in stored
    )
