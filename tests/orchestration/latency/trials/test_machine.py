"""How `MachineWatch` interprets the system's counters."""

import math
import os
import sys
import time
from copy import replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.latency.records.run import MachineUse
from orchestration.latency.trials import machine
from orchestration.latency.trials.machine import MachineWatch
from orchestration.latency.trials.row import empty_result
from orchestration.load.contract.results import OperationResult
from orchestration.system.counters import Counters

S = 1_000_000_000
LEADER, FOLLOWERS, LOCUST, HELPER = 10, (11, 12), 20, 21


class Ran(NamedTuple):
    """What a process does each second, in seconds."""

    runs: float
    waits: float


class System:
    """A machine of two cores on a clock of its own, which counts as Linux does."""

    def __init__(self, monkeypatch, **shares):
        self.now_ns = 100 * S
        self.processes = {
            LEADER: Ran(0.3, 0.1),
            FOLLOWERS[0]: Ran(0.1, 0.2),
            FOLLOWERS[1]: Ran(0.1, 0.4),
            LOCUST: Ran(0.2, 0.05),
        }
        self.shares = {"busy": 0.8, "stolen": 0.0, "throttled": 0.0} | shares
        monkeypatch.setattr(time, "perf_counter_ns", lambda: self.now_ns)
        monkeypatch.setattr(machine, "_ran_ns", lambda pid: self.count(pid).runs * self.now_ns)
        monkeypatch.setattr(machine, "_turns", self.turns)
        monkeypatch.setattr(machine, "wake_up_ns", lambda: 20_000.0)
        monkeypatch.setattr(machine, "_core_times", self.core_times)
        monkeypatch.setattr(
            machine, "_throttled_ns", lambda _: self.shares["throttled"] * self.now_ns
        )

    def count(self, pid):
        """A process's counts, unless it has ended."""
        if pid not in self.processes:
            raise ProcessLookupError(pid)
        return self.processes[pid]

    def turns(self, schedstat):
        """As its file in /proc tells: 1,000 a second, each 20 µs longer than the others' work."""
        pid = int(schedstat.parent.name)
        woken = 0.0 if pid in {LOCUST, HELPER} else 0.02
        return (self.count(pid).waits + woken) * self.now_ns, self.now_ns / 1e6

    def core_times(self):
        """In use, stolen and all, in seconds of two cores."""
        every = 2 * self.now_ns / S
        return self.shares["busy"] * every, self.shares["stolen"] * every, every

    def watched(self):
        """What a watch of all says of 3 s with 600 requests."""
        return self.watched_by(MachineWatch(LEADER, FOLLOWERS))

    def watched_by(self, watch):
        for _ in range(20):
            watch.sample([LOCUST])
            self.now_ns += S // 4
        return watch.use(trial(start_s=101.1, measured_s=3.0))


def trial(start_s, measured_s):
    """A trial of 600 writes with this window."""
    writes = {"write": OperationResult(ok=600, errors={}, histograms={})}
    window: dict[str, Any] = {"window_start_ns": round(start_s * S), "measured_s": measured_s}
    return replace(empty_result(), operations=writes, **window)


def test_use_is_that_of_the_measured_window(monkeypatch):
    """Fractions of the window's time, and CPU time per request."""
    use = System(monkeypatch).watched()
    assert msgspec.structs.asdict(use) == pytest.approx(
        {
            "busy": 0.8,
            "crowded": None,
            "others_before": None,
            "leader_wait": 0.1,
            "followers_wait": 0.3,
            "leader_run": 0.3,
            "followers_run": 0.1,
            "leader_turns": 1_000,
            "followers_turns": 1_000,
            "generator_wait": 0.05,
            "stolen": 0.0,
            "throttled": 0.0,
            "store_cpu_us": 0.5 * 3e6 / 600,
            "generator_cpu_us": 0.2 * 3e6 / 600,
        }
    )


def test_time_before_and_after_the_window_does_not_count(monkeypatch):
    """A generator that starts, and a machine that is busy then, say nothing about the trial."""
    system = System(monkeypatch)
    counters = Counters(lambda: [max(0, min(system.now_ns, 104 * S) - 102 * S)], 1)
    for _ in range(25):
        counters.sample()
        system.now_ns += S // 4
    assert counters.speeds(102 * S, 104 * S) == [1.0]
    assert counters.speeds(100 * S, 102 * S) == [0.0]
    assert counters.speeds(101 * S, 105 * S) == [0.5]


@given(
    st.lists(st.integers(1, 10 * S), min_size=2, max_size=20),
    st.floats(0, 1),
    st.floats(0, 1),
    st.floats(0, 3),
)
def test_steady_growth_is_measured_regardless_of_sample_times(gaps_ns, start, end, speed):
    """This holds for uneven samples, and wherever the window lies between them."""
    moments_ns = np.cumsum(gaps_ns).tolist()
    counters = Counters(lambda: [speed * now_ns], 1)
    for now_ns in moments_ns:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "perf_counter_ns", lambda now_ns=now_ns: now_ns)
            counters.sample()
    first, last = sorted(
        round(moments_ns[0] + part * (moments_ns[-1] - moments_ns[0])) for part in (start, end)
    )
    (measured,) = counters.speeds(first, last)
    # Of a window of a few ns a float of billions of them is not exact.
    assert math.isnan(measured) if first == last else abs(measured - speed) * (last - first) < 1e-3


def test_a_window_with_too_few_samples_is_unknown(monkeypatch):
    """Samples must cover more than half of the window."""
    system = System(monkeypatch)
    watch = MachineWatch(LEADER, FOLLOWERS)
    assert watch.use(trial(100, 1)) == MachineUse()
    for _ in range(5):
        watch.sample([LOCUST])
        system.now_ns += S // 4
    assert watch.use(trial(100, 1.9)).busy == pytest.approx(0.8)
    assert watch.use(trial(100, 2.1)) == MachineUse()
    assert watch.use(trial(0, 1.0)) == MachineUse()


def test_remote_nodes_have_no_metrics(monkeypatch):
    """The generator and the machine have metrics, which say nothing about the store."""
    use = System(monkeypatch).watched_by(MachineWatch(None, ()))
    assert (use.leader_wait, use.followers_wait, use.store_cpu_us) == (None, None, None)
    assert (use.generator_wait, use.busy) == (pytest.approx(0.05), pytest.approx(0.8))


def test_use_of_the_cores_replaces_waits_that_the_system_does_not_report(monkeypatch):
    system = System(monkeypatch)
    assert system.watched().crowded is None
    system = System(monkeypatch)
    monkeypatch.setattr(machine, "_turns", lambda _: (math.nan, math.nan))
    monkeypatch.setattr("psutil.cpu_count", lambda: 2)
    assert system.watched().crowded == pytest.approx(0.8 * 0.8)


def test_a_helper_that_has_ended_is_left_out(monkeypatch):
    """Locust starts some before its load begins."""
    system = System(monkeypatch)
    system.processes[HELPER] = Ran(1.0, 1.0)
    watch = MachineWatch(LEADER, FOLLOWERS)
    watch.sample([LOCUST, HELPER])
    del system.processes[HELPER]
    assert system.watched_by(watch).generator_wait == pytest.approx(0.05)


def test_stolen_and_throttled_time_count_as_contention(monkeypatch):
    """The hypervisor stops a running process; a CPU limit stops any runnable one."""
    stolen = System(monkeypatch, stolen=0.2).watched()
    assert (stolen.stolen, stolen.leader_wait) == pytest.approx((0.2, 0.1 + 0.3 * 0.2 / 0.8))
    limited = System(monkeypatch, throttled=0.35).watched()
    assert (limited.throttled, limited.leader_wait) == pytest.approx((0.35, 0.35))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
def test_counters_match_what_the_process_measures():
    """The counters are read from where Linux has them."""
    before_ns = time.process_time_ns()
    ran_ns = machine._ran_ns(os.getpid())
    assert before_ns <= ran_ns <= time.process_time_ns()
    schedstat = Path("/proc/self/schedstat")
    _, *before = map(int, schedstat.read_text("utf-8").split())
    waited_ns, turns = machine._turns(schedstat)
    _, *after = map(int, schedstat.read_text("utf-8").split())
    assert before[0] <= waited_ns <= after[0]
    assert 0 < before[1] <= turns <= after[1]
    in_use, _, every = machine._core_times()
    assert 0 < in_use <= every


def test_limits_are_read_in_both_versions_of_control_groups(tmp_path):
    """One counts in µs, the other in ns; without a file nothing is known."""
    first, second = tmp_path / "1", tmp_path / "2"
    first.write_text("nr_periods 3\nthrottled_time 7000\n")
    second.write_text("usage_usec 5\nnr_throttled 1\nthrottled_usec 2\n")
    assert machine._throttled_ns([first, second]) == 9_000
    with pytest.raises(OSError, match="no control group"):
        machine._throttled_ns([])


def test_other_programs_exclude_the_processes_that_the_tool_has_started(monkeypatch):
    """Of 75% CPU use, an application that warms up has 25%."""
    system = System(monkeypatch, busy=0.75)
    monkeypatch.setattr(machine, "cpu_times_s", lambda _: {LEADER: 0.5 * system.now_ns / S})
    monkeypatch.setattr(time, "sleep", lambda _: setattr(system, "now_ns", system.now_ns + S))
    assert machine.measure_other_programs() == pytest.approx(0.5)
