"""A mix of reads and writes, to measure whether the write quorum also slows down reads.

    locust -f locustfiles/mixed.py --read-share 0.95

`--read-from followers` distributes reads across the followers. A follower may return stale data.
This workload measures only the latency of reads, not their staleness.
"""

from orchestration.load.user import KvUser, Request


class Mixed(KvUser):
    """Reads and writes the same keys. `--read-share` is the fraction of reads."""

    def next_request(self) -> Request:
        """Return a read or a write, chosen at random."""
        return self.read() if self.next_is_read() else self.write()
