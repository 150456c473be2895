"""Runs a node on an event loop that times its iterations (turns), and reports on SIGURG.

Run it as a file instead of ``python -m kv_app``. It uses asyncio's loop because uvloop has no hook
between iterations. That loop is slower, so turns take somewhat longer than in production. A turn's
cost is the loop thread's CPU time between two waits for sockets and timers. Wall time, which
includes CPU contention, is recorded too.

No client can fill the log fast enough. On SIGUSR2 a leader therefore starts writing to its own log,
as its HTTP handler does, and on the next SIGUSR2 it stops.

Environment: ``TURNS_FILE`` receives a line of JSON per SIGURG, covering the turns since the last.
``WRITES_FILE``, if set, receives a line when writing stops. ``WRITES_PER_S``, ``WRITES_KEYS`` (the
number of keys, named by ``KEY_FORMAT``) and ``WRITES_BYTES`` (per value) define the writes.
"""

import asyncio
import json
import os
import random
import selectors
import signal
import sys
import threading
import time
import traceback
from array import array
from collections import Counter
from pathlib import Path
from typing import Any

NS_PER_MS = 1_000_000
SAMPLE_S, SHOWN_FRAMES, SHOWN_PLACES = 0.005, 4, 3
KEY_FORMAT = "key {}"
# The leader's write interval and maximum batch, chosen so that its own writes keep turns short.
WRITE_EVERY_S, MOST_WRITES = 0.001, 100


class Turns:
    """The durations of loop iterations since the last report, and what the longest was doing."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()
        self._forget()
        self._is_on = False
        threading.Thread(target=self._look, daemon=True).start()

    def _forget(self) -> None:
        self._cpu_ns, self._wall_ns = array("q"), array("q")
        self._began = (time.thread_time_ns(), time.perf_counter_ns())
        self._longest_ns = 0
        self._where = ""
        self._seen: Counter[str] = Counter()

    def begin(self) -> None:
        """A turn begins: the wait is over."""
        if self._seen:
            self._seen = Counter()
        self._began = (time.thread_time_ns(), time.perf_counter_ns())
        self._is_on = True

    def end(self) -> None:
        self._is_on = False
        cpu_ns, wall_ns = self._began
        used_ns = time.thread_time_ns() - cpu_ns
        self._cpu_ns.append(used_ns)
        self._wall_ns.append(time.perf_counter_ns() - wall_ns)
        if used_ns > self._longest_ns:
            self._longest_ns = used_ns
            self._where = ", ".join(place for place, _ in self._seen.most_common(SHOWN_PLACES))

    def _look(self) -> None:
        """Periodically samples what the current turn is executing."""
        while True:
            time.sleep(SAMPLE_S)
            if self._is_on and (frame := sys._current_frames().get(self._thread)) is not None:
                stack = traceback.extract_stack(frame)[-SHOWN_FRAMES:]
                self._seen[" < ".join(caller.name for caller in reversed(stack))] += 1

    def take(self) -> dict[str, Any]:
        """Returns the statistics and resets them."""
        cpu_ns, wall_ns, where = sorted(self._cpu_ns), sorted(self._wall_ns), self._where
        self._forget()
        count = len(cpu_ns)
        if not count:
            return {"turns": 0, "cpu_max_ms": 0.0, "wall_p999_ms": 0.0, "wall_max_ms": 0.0}
        return {
            "where": where,
            "turns": count,
            "cpu_max_ms": cpu_ns[-1] / NS_PER_MS,
            "wall_p999_ms": wall_ns[min(count - 1, int(count * 0.999))] / NS_PER_MS,
            "wall_max_ms": wall_ns[-1] / NS_PER_MS,
        }


class TimedSelector(selectors.DefaultSelector):
    """Records when a turn's wait for I/O ends."""

    def __init__(self, turns: Turns) -> None:
        super().__init__()
        self._turns = turns

    def select(self, timeout: float | None = None) -> Any:
        events = super().select(timeout)
        self._turns.begin()
        return events


class TimedLoop(asyncio.SelectorEventLoop):
    """Times its turns."""

    def __init__(self, turns: Turns) -> None:
        super().__init__(TimedSelector(turns))
        self._turns = turns

    def _run_once(self) -> None:
        super()._run_once()
        self._turns.end()


class Writes:
    """A leader's own writes into its log, at a rate; those that are late are made up for."""

    def __init__(self, node: Any, path: Path, rate_per_s: float, keys: int, size: int) -> None:
        """Writes nothing yet.

        Args:
            node: A leader's.
            path: Takes what there was.
            rate_per_s: Entries per second.
            keys: How many keys are written, each as often as the others.
            size: Bytes of a value.
        """
        self._node, self._path, self._rate_per_s = node, path, rate_per_s
        self._keys, self._value = keys, "w" * size
        self._random = random.Random(keys)
        self._is_on = False
        self._began_s = self._held_up_s = self._longest_s = 0.0
        self._written = 0

    def toggle(self) -> None:
        """Starts writing, or stops and reports."""
        self._is_on = not self._is_on
        if self._is_on:
            self._began_s, self._written, self._longest_s = time.monotonic(), 0, 0.0
            self._held_up_s = self._began_s
            self._write()
            return
        seconds = time.monotonic() - self._began_s
        report = {"written": self._written, "seconds": seconds, "held_up_s": self._longest_s}
        with self._path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(report) + "\n")

    def _write(self) -> None:
        from kv_app.core.messages import Operation  # noqa: PLC0415
        from kv_app.errors import TooManyInFlightError  # noqa: PLC0415  not before its place

        if not self._is_on:
            return
        now_s = time.monotonic()
        due = int((now_s - self._began_s) * self._rate_per_s) - self._written
        for _ in range(min(due, MOST_WRITES)):
            key = KEY_FORMAT.format(self._random.randrange(self._keys))
            try:
                self._node.leader.writes.append(Operation.PUT, key, self._value, None)
            except TooManyInFlightError:  # a disk that hangs: tried again, as a client does
                self._longest_s = max(self._longest_s, now_s - self._held_up_s)
                break
            self._written += 1
            self._held_up_s = now_s
        asyncio.get_running_loop().call_later(WRITE_EVERY_S, self._write)


def main() -> None:
    """Runs the node."""
    sys.path.pop(0)  # this folder: what the node imports is not to be found here
    from kv_app import main as kv_app_main  # noqa: PLC0415  not before the line above
    from kv_app.server.server import server_config  # noqa: PLC0415  as above

    turns, path = Turns(), Path(os.environ.pop("TURNS_FILE"))
    writes_path = os.environ.pop("WRITES_FILE", "")
    numbers = [int(os.environ.pop(f"WRITES_{name}", "1")) for name in ("PER_S", "KEYS", "BYTES")]
    loop = TimedLoop(turns)

    def timed_config(app: Any, *arguments: Any) -> Any:
        if writes_path:
            writes = Writes(app.node, Path(writes_path), *numbers)
            loop.add_signal_handler(signal.SIGUSR2, writes.toggle)
        config = server_config(app, *arguments)
        config.get_loop_factory = lambda: lambda: loop
        return config

    def tell(*_: object) -> None:
        with path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(turns.take()) + "\n")

    kv_app_main.server_config = timed_config
    signal.signal(signal.SIGURG, tell)
    kv_app_main.main()


if __name__ == "__main__":
    main()
