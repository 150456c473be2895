"""The YCSB core workloads, to measure the cost of a write quorum for common operation mixes.

    locust -f locustfiles/ycsb.py --workload ycsb-b

| workload | operations | key distribution |
| :-- | :-- | :-- |
| ycsb-a | 50% reads, 50% writes | zipfian |
| ycsb-b | 95% reads, 5% writes | zipfian |
| ycsb-c | reads only | zipfian |
| ycsb-d | 95% reads, 5% inserts | latest |
| ycsb-e | 95% scans of up to 100 keys, 5% inserts | zipfian |
| ycsb-f | 50% reads, 50% read-modify-writes | zipfian |

All `--record-count` keys are loaded before the test starts, unless they already exist. The built-in
store has no range reads, so a scan is a series of single-key reads.
"""

from typing import ClassVar

from orchestration.load.user import KvUser, Request


class Ycsb(KvUser):
    """Runs the YCSB workload that `--workload` selects."""

    needs_records = True
    # YCSB's records: 10 fields of 100 bytes.
    option_defaults: ClassVar[dict[str, str]] = {"value_bytes": "1000"}

    def next_request(self) -> Request:
        """Return an operation of the workload, chosen at random."""
        return self.next_of_mix()
