"""A write-only workload, to measure write latency and throughput.

    locust -f locustfiles/writes.py

Without `--host`, the load goes to the leader of Docker Compose, http://127.0.0.1:8000.

By default this is an open loop. Requests are sent at `--rate` even if the database stalls, so a
stall shows in the latency of every request that was scheduled during it.

`--rate 0` selects a closed loop, in which each user sends requests back to back. So do several
`--users` without a rate. A closed loop measures throughput, but understates the effect of stalls.
"""

from orchestration.load.user import KvUser, Request


class Writes(KvUser):
    """Writes new values to random keys."""

    unused_options = frozenset({"read_from", "read_share", "workload"})

    def next_request(self) -> Request:
        """Return a write."""
        return self.write()
