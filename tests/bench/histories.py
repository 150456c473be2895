"""Part ``histories``: how long `quorumeter check` takes for a long history, and how much memory.

A million operations of 200 clients on 1,000 keys, of which 300,000 are writes whose outcome nobody
knows; all else is correct.
"""

import json
import random
import statistics
import sys
import time
from heapq import heapreplace
from pathlib import Path

from tests.bench.part import Bench
from tests.bench.wrk import run_with_usage

OPERATIONS, CLIENTS, KEYS = 1_000_000, 200, 1_000
WRITES, UNKNOWN = 0.5, 0.6
GOAL_S, GOAL_GB = 10.0, 1.0
KB_PER_GB = 1_000_000 if sys.platform == "linux" else 1_000_000_000


def measure_histories(bench: Bench) -> None:
    """Generate one history, and check it once per round."""
    with bench.fresh_folder() as folder:
        path = folder / "history.jsonl"
        write_history(path, seed=1, operations=OPERATIONS)
        times_s, memory_gb = [], 0.0
        for _ in range(bench.rounds):
            began_s = time.monotonic()
            command = [sys.executable, "-m", "orchestration", "check", str(path), "--quiet"]
            _, usage = run_with_usage(command)
            times_s.append(time.monotonic() - began_s)
            memory_gb = max(memory_gb, usage.ru_maxrss / KB_PER_GB)
    bench.console.print(f"Checked a history of {OPERATIONS:,} operations.")
    bench.print_maximum(
        "Time, including reading the file (s)", statistics.median(times_s), GOAL_S, 1
    )
    bench.print_maximum("Peak memory (GB)", memory_gb, GOAL_GB)


def write_history(path: Path, seed: int, *, operations: int) -> None:
    """A correct history: each operation happens when it begins."""
    source = random.Random(seed)
    free = [(0, client) for client in range(CLIENTS)]
    names, values = list(range(CLIENTS)), [None] * KEYS
    planned = []
    for number in range(operations):
        at_ns, client = free[0]
        start_ns = at_ns + source.randrange(1_000, 50_000)
        end_ns = start_ns + source.randrange(50_000, 2_000_000)
        heapreplace(free, (end_ns, client))
        is_write = source.random() < WRITES
        is_unknown = is_write and source.random() < UNKNOWN
        planned.append((start_ns, end_ns, names[client], number, is_write, is_unknown))
        if is_unknown:
            names[client] = CLIENTS + number
    with path.open("w", encoding="ascii") as file:
        for start_ns, end_ns, process, number, is_write, is_unknown in sorted(planned):
            key = source.randrange(KEYS)
            if is_write and not (is_unknown and number % 2):
                values[key] = number
            line = {
                "process": process,
                "kind": "write" if is_write else "read",
                "outcome": "unknown" if is_unknown else "ok",
                "start_ns": start_ns,
                "end_ns": end_ns,
                "key": key,
                "value": number if is_write else values[key],
            }
            file.write(json.dumps(line) + "\n")
