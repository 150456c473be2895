"""How the processes of a trial shared the machine during its measured window.

Linux counts how long a process ran, and how long it was ready to run but waited for a core
(``/proc/PID/schedstat``, see Documentation/scheduler/sched-stats.rst of the kernel). The wait is
that of the first thread, in which nodes and Locust do their work. Other systems report only
CPU time, from which `_crowded_share` estimates the wait.
"""

import functools
import math
import os
import socket
import statistics
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Self

import psutil

from orchestration.engines.base.local_target import server_pids
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.latency.records.run import MachineUse
from orchestration.load.contract.results import TrialResult
from orchestration.system.counters import UNREADABLE, Counters, cpu_times_s
from orchestration.system.machine import control_files

NS_PER_S: Final = 1e9
# Systems count CPU time in steps of 10 ms or more.
OTHERS_WATCHED_S: Final = 0.25


class MachineWatch:
    """Watches the processes of a trial on this machine, and the machine itself."""

    def __init__(
        self, leader: int | None, followers: Iterable[int], *, has_one_thread: bool = True
    ) -> None:
        of_node = _process_counters if has_one_thread else _tree_counters
        self._leader = [] if leader is None else [of_node(leader)]
        self._followers = [of_node(pid) for pid in followers]
        self._load: dict[int, Counters] = {}
        self._cores = Counters(_core_times, 3)
        self._wake_up_ns = wake_up_ns()
        groups = control_files("cpu", "cpu.stat")
        self._throttled = Counters(lambda: [_throttled_ns(groups)], 1)

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        pids = {node.url: server.pid for node in cluster.nodes if (server := node.server)}
        leader = pids.pop(cluster.leader_url, None)
        has_one_thread = all(node.has_one_thread for node in cluster.nodes)
        return cls(leader, pids.values(), has_one_thread=has_one_thread)

    @classmethod
    def of_attached(cls, cluster: Cluster, engine: Engine) -> Self:
        """Watch the servers of an existing cluster that can be found on this machine."""
        followers = list(cluster.follower_urls.values())
        pids = server_pids([cluster.leader_url, *followers], engine)
        # The contention of some followers says nothing about the others.
        are_all_found = all(url in pids for url in followers)
        return cls(
            pids.get(cluster.leader_url),
            [pids[url] for url in followers] if are_all_found else [],
            has_one_thread=engine.has_one_thread,
        )

    def sample(self, load_processes: Iterable[int]) -> None:
        """Take a sample, in about 15 µs per thread."""
        for pid in load_processes:
            if pid not in self._load:
                self._load[pid] = _process_counters(pid)
        processes = (*self._leader, *self._followers, *self._load.values())
        for counters in (*processes, self._cores, self._throttled):
            counters.sample()

    def use(self, result: TrialResult) -> MachineUse:
        """Use of the machine in a trial's measured window; all None if unknown."""
        start_ns = result.window_start_ns
        length_ns = round(result.measured_s * NS_PER_S)
        if not start_ns or not length_ns:
            return MachineUse()
        window = (start_ns, start_ns + length_ns)
        in_use, stolen, total = self._cores.speeds(*window)
        (throttled,) = self._throttled.speeds(*window)
        leader, followers, load = (
            [_Share(*process.speeds(*window)) for process in processes]
            for processes in (self._leader, self._followers, self._load.values())
        )
        # Locust starts helper processes, which have exited when the window begins.
        load = [process for process in load if not math.isnan(process.ran)]
        # If the hypervisor takes a core, the running process stops, and Linux counts no wait.
        stolen_per_ran = _ratio(stolen, in_use) or 0.0
        waits = [
            [process.contention_share(stolen_per_ran, throttled, woken_ns) for process in processes]
            for processes, woken_ns in (
                (leader, self._wake_up_ns),
                (followers, self._wake_up_ns),
                # Answers also wait while the load generator's core wakes up.
                (load, 0.0),
            )
        ]
        per_request_us = length_ns / 1_000 / max(result.completed, 1)
        busy = _ratio(in_use, total)
        lacks_waits = any(math.isnan(node.waited) and not math.isnan(node.ran) for node in leader)
        return MachineUse(
            busy=busy,
            crowded=_crowded_share(busy) if lacks_waits and busy is not None else None,
            leader_wait=_nan_to_none(max(waits[0], default=math.nan)),
            followers_wait=_ratio(sum(waits[1]), len(followers)),
            leader_run=_nan_to_none(max((process.ran for process in leader), default=math.nan)),
            followers_run=_ratio(sum(process.ran for process in followers), len(followers)),
            leader_turns=_nan_to_none(
                NS_PER_S * max((process.turns for process in leader), default=math.nan)
            ),
            followers_turns=_ratio(
                NS_PER_S * sum(process.turns for process in followers), len(followers)
            ),
            generator_wait=_nan_to_none(max(waits[2], default=math.nan)),
            stolen=_ratio(stolen, total),
            throttled=_nan_to_none(min(throttled, 1.0)),
            store_cpu_us=_cpu_us([*leader, *followers] if leader else [], per_request_us),
            generator_cpu_us=_cpu_us(load, per_request_us),
        )


def measure_other_programs() -> float | None:
    """Return the share of all cores that programs use which this process did not start.

    Call it while there is no load, because the user's application may be such a program.
    """
    try:
        own = [psutil.Process(), *psutil.Process().children(recursive=True)]
        own_before_s = cpu_times_s(own)
        in_use_before_s, _, total_before_s = _core_times()
        time.sleep(OTHERS_WATCHED_S)
        in_use_s, _, total_s = _core_times()
        own_after_s = cpu_times_s(own)
    except UNREADABLE:
        return None
    own_s = sum(spent_s - own_before_s.get(each, spent_s) for each, spent_s in own_after_s.items())
    return _ratio(max(in_use_s - in_use_before_s - own_s, 0.0), total_s - total_before_s)


class _Share(NamedTuple):
    """What a process did per ns: time on a core, time waiting for one, and how often it got one."""

    ran: float
    waited: float
    turns: float

    def contention_share(self, stolen: float, throttled: float, wake_up_ns: float) -> float:
        """The share of the time in which the process had work but no core.

        Args:
            stolen: how long the hypervisor took cores, per ns that processes ran.
            throttled: the share of the time in which a CPU limit stopped the control group.
            wake_up_ns: how long an idle core takes to wake up, which is not counted.
        """
        waited = max(self.waited - wake_up_ns * self.turns, 0.0) + stolen * self.ran
        return min(waited if math.isnan(throttled) else max(waited, throttled), 1.0)


def _crowded_share(busy: float) -> float:
    """Estimate for how much of the time all cores were in use, as if they were independent.

    At 50% CPU use, that is 25% with two cores, and 0.4% with eight.
    """
    return min(busy, 1.0) ** (psutil.cpu_count() or 1)


def _cpu_us(processes: Sequence[_Share], per_request_us: float) -> float | None:
    return (
        _nan_to_none(sum(process.ran for process in processes) * per_request_us)
        if processes
        else None
    )


def _ratio(amount: float, total: float) -> float | None:
    return _nan_to_none(amount / total) if total else None


def _nan_to_none(value: float) -> float | None:
    return None if math.isnan(value) else value


def _process_counters(pid: int) -> Counters:
    schedstat = Path(f"/proc/{pid}/schedstat")
    return Counters(lambda: (_ran_ns(pid), *_turns(schedstat)), 3)


def _tree_counters(pid: int) -> Counters:
    """Counters of all threads of a process and its children: no request can have waited longer."""
    return Counters(ProcessTree(pid).sample, 3)


def _ran_ns(pid: int) -> float:
    """CPU time of all threads of a process."""
    if sys.platform != "linux":
        times = psutil.Process(pid).cpu_times()
        return float(times.user + times.system) * NS_PER_S
    # The clock of a process, as clock_getcpuclockid(3) has it. psutil counts in steps of 10 ms,
    # and a follower needs less for a hundred writes.
    return time.clock_gettime_ns(~pid << 3 | 2)


@functools.cache
def _has_schedstat() -> bool:
    """Some Linux kernels and sandboxes lack it too."""
    return sys.platform == "linux" and Path("/proc/self/schedstat").exists()


def _turns(schedstat: Path) -> tuple[float, float]:
    """How long a process was ready to run without a core, in ns, and how often (Linux)."""
    return read_turns(schedstat) if _has_schedstat() else (math.nan, math.nan)


def _core_times() -> tuple[float, float, float]:
    """Time of all cores together: in use, stolen by the hypervisor, total."""
    times = psutil.cpu_times()._asdict()
    # Linux includes the time of guests in that of users (proc_stat(5)).
    # Windows includes that of interrupts in that of the system.
    included = ("guest", "guest_nice", "interrupt", "dpc")
    total = sum(spent for name, spent in times.items() if name not in included)
    stolen = times.get("steal", 0.0)
    return total - times["idle"] - times.get("iowait", 0.0) - stolen, stolen, total


def _throttled_ns(groups: Sequence[Path]) -> float:
    """How long a CPU limit stopped these control groups."""
    if not groups:
        raise OSError("there are no control groups")
    total = 0
    for path in groups:
        counts = dict(line.split() for line in path.read_text(encoding="ascii").splitlines())
        # Version 2 of control groups counts in µs, version 1 in ns.
        total += 1_000 * int(counts.get("throttled_usec", 0)) + int(counts.get("throttled_time", 0))
    return total


class ProcessTree:
    """All threads of a process and its descendants, such as those of a PostgreSQL server."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        # By thread. Threads that have ended keep their last counts, so that sums only grow.
        self._seen: dict[str, tuple[float, float, float]] = {}

    def sample(self) -> tuple[float, float, float]:
        """Their time on cores and waiting for one, in ns, and how often they got one, added up."""
        if not _has_schedstat():
            return _ran_ns(self._pid), math.nan, math.nan
        for pid, thread in _threads(self._pid):
            with suppress(OSError, ValueError):  # the thread has ended
                ran, waited, turns = _read_counters(f"/proc/{pid}/task/{thread}/schedstat")
                self._seen[thread] = (ran, waited, turns)
        seen = self._seen.values()
        return (
            sum(ran for ran, _, _ in seen),
            sum(waited for _, waited, _ in seen),
            sum(turns for _, _, turns in seen),
        )


def _threads(pid: int) -> Iterator[tuple[int, str]]:
    """The threads of a process and of those that the first threads have forked, see proc(5)."""
    pids = [pid]
    for member in pids:  # children are appended meanwhile
        try:
            threads = os.listdir(f"/proc/{member}/task")  # noqa: PTH208 - see `_read_counters`
        except OSError:
            if member == pid:
                raise
            continue
        yield from ((member, thread) for thread in threads)
        with suppress(OSError):
            pids += map(int, Path(f"/proc/{member}/task/{member}/children").read_bytes().split())


def _read_counters(schedstat: str | Path) -> Iterator[int]:
    """Return three numbers of up to 20 digits.

    A MongoDB server has over a hundred threads. With `Path` and file objects, sampling them would
    take enough CPU time to distort the trial.
    """
    descriptor = os.open(schedstat, os.O_RDONLY)
    try:
        return map(int, os.read(descriptor, 64).split())
    finally:
        os.close(descriptor)


# --------------------------------------------------------------------------------------------------
# How long an idle core takes to wake up.
#
# An idle core sleeps, and a virtual one has been handed back to the host. So a process waits some
# ten µs after it has received a message, even if no other process runs. Fewer clients would not
# change that, so it is subtracted from the time for which nodes waited for a core.

WAKE_UP_MESSAGES: Final = 50
PAUSE_S: Final = 0.002
# No idle core takes longer: a process that waits longer waits for other processes.
LONGEST_WAKE_UP_NS: Final = 100_000


class Turns(NamedTuple):
    """How long Linux kept a thread waiting for a core, and how often it got one."""

    waited_ns: int
    turns: int


def read_turns(schedstat: Path) -> Turns:
    """Read the counters of a thread; those of a process are its first thread's."""
    _, waited_ns, turns = _read_counters(schedstat)
    return Turns(waited_ns, turns)


@functools.cache
def wake_up_ns() -> float:
    """How long a thread that receives a message waits for an idle core; 0 if unknown.

    Measured once, in a tenth of a second, before the first load. It is the lower quartile, which
    changes little if other programs run meanwhile.
    """
    waits_ns: list[int] = []
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        # Over TCP, as between nodes.
        socket.create_connection(server.getsockname()) as ours,
        server.accept()[0] as theirs,
    ):
        reader = threading.Thread(target=_read, args=(theirs, waits_ns), daemon=True)
        reader.start()
        for _ in range(WAKE_UP_MESSAGES):
            time.sleep(PAUSE_S)
            ours.send(b".")
        ours.shutdown(socket.SHUT_WR)
        reader.join()
    # A message that is read on its sender's core has waited for no other core.
    woken_ns = [waited_ns for waited_ns in waits_ns if waited_ns]
    if len(woken_ns) <= 1:
        return 0.0
    # The default method extrapolates from two values, possibly to a negative time.
    return min(statistics.quantiles(woken_ns, method="inclusive")[0], LONGEST_WAKE_UP_NS)


def _read(messages: socket.socket, waits_ns: list[int]) -> None:
    """Read all messages, and note how long the thread waited for a core before each."""
    schedstat = Path(f"/proc/self/task/{threading.get_native_id()}/schedstat")
    try:
        before = read_turns(schedstat)
        while messages.recv(1):
            now = read_turns(schedstat)
            waits_ns.append(now.waited_ns - before.waited_ns)
            before = now
    except OSError:
        while messages.recv(1):
            pass
