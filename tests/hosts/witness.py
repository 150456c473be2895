"""An independent log of which host acknowledged writes, and when."""

import itertools
import threading
import time
from contextlib import contextmanager, suppress
from typing import NamedTuple

from tests.cluster.drill.drills import wait_for
from tests.hosts.network import DATABASES

PAUSE_S = 0.05


class Write(NamedTuple):
    number: int
    acknowledged_s: float


class Log(dict):
    """By host, its acknowledged writes."""

    def wait_for_writes(self, host, duration_s):
        """Wait until a host has acknowledged as many more writes as fit into this time."""
        wanted = len(self[host]) + duration_s / PAUSE_S
        wait_for(lambda: len(self[host]) >= wanted, f"writes on {host}")

    def gap_s(self):
        """The longest time in which no host acknowledged a write."""
        times_s = sorted(write.acknowledged_s for log in self.values() for write in log)
        return max(later - earlier for earlier, later in itertools.pairwise(times_s))

    def overlap_s(self, old, new):
        return max(self[old][-1].acknowledged_s - self[new][0].acknowledged_s, 0)

    def lost_span_s(self, host, stored):
        times_s = [write.acknowledged_s for write in self[host] if write.number not in stored]
        return times_s[-1] - times_s[0] if times_s else 0


@contextmanager
def writing(database):
    log = Log({host: [] for host in DATABASES})
    numbers, stop = itertools.count(1), threading.Event()

    def keep_writing(host):
        while not stop.wait(2 * PAUSE_S):
            with suppress(Exception), database.connect(host) as write:
                while not stop.wait(PAUSE_S):
                    with suppress(*database.read_only_errors):
                        write(number := next(numbers))
                        log[host].append(Write(number, time.time()))

    threads = [threading.Thread(target=keep_writing, args=[host]) for host in DATABASES]
    for thread in threads:
        thread.start()
    try:
        log.wait_for_writes("db1", 0.5)
        yield log
    finally:
        stop.set()
        for thread in threads:
            thread.join()
