"""A small fixed workload: 100 writes to 10 keys, from 10 concurrent clients.

    locust -f locustfiles/seed_workload.py --headless

To change these numbers, pass `--total-requests`, `--record-count` and `--users`, or set the
environment variables `TOTAL_WRITES`, `KEY_COUNT` and `WRITE_CONCURRENCY`.

This is a closed loop: each client waits for a response before it sends its next write. The mean
latency therefore omits the time that requests would have spent queued behind a slow write.
"""

import os
from typing import ClassVar

from orchestration.load.user import KvUser, Request

CONCURRENCY = os.environ.get("WRITE_CONCURRENCY", "10")


class SeedWorkload(KvUser):
    """Sends a fixed number of writes, back to back."""

    closed_loop_only = True
    # The values are strings, so that they are validated like command-line options.
    option_defaults: ClassVar[dict[str, str]] = {
        "rate": "0",
        "warmup": "0",
        "total_requests": os.environ.get("TOTAL_WRITES", "100"),
        "record_count": os.environ.get("KEY_COUNT", "10"),
        "num_users": CONCURRENCY,
        "spawn_rate": CONCURRENCY,
    }

    def next_request(self) -> Request:
        """Return a write."""
        return self.write()
