"""A stall is told from an overload, on the requests of a simulated server."""

from copy import replace

import numpy as np
import pytest

from orchestration.config.request import to_scenario
from orchestration.config.scenario import plan
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import ClusterInfo
from orchestration.latency.records.run import MachineUse
from orchestration.latency.sweep.schedule import is_distorted
from orchestration.latency.trials.row import trial_row
from orchestration.latency.trials.watch import Observations
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import TrialResult
from orchestration.load.measuring.recorder import Recorder
from orchestration.load.sending.client import Exchange, Request
from tests.orchestration.requests import sweep_request

DUE_S = np.arange(1_300) / 260  # 1 s of warm-up, and 4 s
IDLE = MachineUse(leader_wait=0.0, leader_run=0.1, followers_wait=0.0, followers_run=0.1)


def result_of(end_s, *, due_s=DUE_S, sent_s=None, names=("write",)):
    recorder = Recorder(LoadPlan(warmup_s=1, duration_s=4), 0)
    sent_s = due_s if sent_s is None else sent_s
    for index in np.argsort(end_s, kind="stable"):
        exchange = Exchange(Request(names[index % len(names)], None), round(1e9 * due_s[index]))
        exchange.start_ns, exchange.end_ns = round(1e9 * sent_s[index]), round(1e9 * end_s[index])
        recorder.take([exchange])
    return recorder.result()


def row_of(*results, machine=IDLE):
    scenario = to_scenario(sweep_request(quorums="0", processes=len(results)), fresh_seed=1)
    observed = Observations(Parity("match"), machine)
    result = TrialResult.merged(results)
    return trial_row(scenario, plan(scenario)[0], result, ClusterInfo("memory"), observed, "")


def held(times_s, start_s, length_s):
    return np.where(
        (start_s <= times_s) & (times_s < start_s + length_s), start_s + length_s, times_s
    )


@pytest.mark.parametrize(
    ("start_s", "length_s"),
    [(2.0, 1.0), (4.3, 1.0), (4.7, 0.3), (3.5, 3.0), (2.2, 4.0), (0.5, 1.0), (1.2, 4.5)],
)
@pytest.mark.parametrize("latency_s", [0.002, 0.08])
def test_stall_is_a_result_wherever_it_lies(start_s, length_s, latency_s):
    row = row_of(result_of(held(DUE_S + latency_s, start_s, length_s)))
    assert (row.status, is_distorted(row)) == ("ok", False)
    assert row.stall_ms == pytest.approx(1_000 * length_s, abs=5)


def test_stall_has_its_full_length_if_the_newest_request_is_answered_first():
    end_s = DUE_S + 0.002
    is_held = held(end_s, 2.0, 1.0) > end_s
    end_s[is_held] = 3.0 + (3.0 - end_s[is_held]) / 100
    assert round(row_of(result_of(end_s)).stall_ms, -2) == 1_000


def test_requests_that_a_stall_left_unsent_make_a_lower_bound_but_no_overload():
    """pgbench has few clients, and does not send its backlog."""
    due_s = DUE_S[DUE_S < 4.05]
    sent = result_of(held(due_s + 0.002, 4.0, 2.0), due_s=due_s)
    unsent = DUE_S.size - due_s.size
    row = row_of(replace(sent, offered=sent.offered + unsent, unfinished=unsent))
    assert (row.status, row.reason_code, is_distorted(row)) == ("invalid", "unanswered", False)
    assert "stall" in row.cause.remedy


def test_stall_of_the_writes_shows_although_reads_continue():
    end_s = DUE_S + 0.002
    end_s[::2] = held(end_s[::2], 4.2, 1.0)
    row = row_of(result_of(end_s, names=("write", "read")))
    assert (row.status, round(row.stall_ms, -2)) == ("ok", 1_000)


def test_stall_shows_in_several_processes():
    end_s = held(DUE_S + 0.002, 4.2, 1.0)
    row = row_of(*(result_of(end_s[first::2], due_s=DUE_S[first::2]) for first in (0, 1)))
    assert (row.status, round(row.stall_ms, -2)) == ("ok", 1_000)


@pytest.mark.parametrize("capacity_per_s", [230, 130, 3])
def test_overload_is_no_stall(capacity_per_s):
    row = row_of(result_of((1 + np.arange(DUE_S.size)) / capacity_per_s))
    assert (row.status, row.stall_ms) == ("saturated", 0)


def test_stall_does_not_excuse_an_overload():
    end_s = (1 + np.arange(DUE_S.size)) / 230
    row = row_of(result_of(np.where(end_s > 2, end_s + 1.5, end_s)))
    assert row.status == "saturated"


def test_request_that_is_always_slow_is_no_stall():
    """One user sends 20 fast requests, and then one with five commits over a long link."""
    names = ("read",) * 20 + ("write",)
    end_s = np.cumsum(([0.003] * 20 + [0.506]) * 8)
    assert row_of(result_of(end_s, due_s=np.r_[0, end_s[:-1]], names=names)).stall_ms == 0


def test_stall_shows_although_each_name_is_rare():
    due_s = np.arange(50) / 10
    result = result_of(held(due_s + 0.01, 2.0, 1.0), due_s=due_s, names=tuple("abcdefghij"))
    assert round(row_of(result).stall_ms, -2) == 1_000


def test_long_link_is_no_stall_even_if_responses_come_in_waves():
    due_s = np.repeat(np.arange(12) * 0.4, 32)
    assert row_of(result_of(due_s + 0.4, due_s=due_s)).stall_ms == 0


def test_one_slow_request_at_a_low_rate_is_no_stall():
    due_s = np.arange(10) / 2
    assert row_of(result_of(due_s + np.where(due_s == 3, 0.45, 0.01), due_s=due_s)).stall_ms == 0


def test_pause_of_the_load_generator_is_no_stall_and_is_repeated():
    sent_s = held(DUE_S, 2.0, 1.0)
    row = row_of(result_of(held(sent_s + 0.005, 2.0, 1.0), sent_s=sent_s))
    assert (row.status, row.stall_ms, is_distorted(row)) == ("generator-bound", 0, True)


def test_stall_that_fills_the_cores_is_not_discarded():
    busy = MachineUse(leader_wait=0.5, leader_run=0.55, followers_wait=0.0, followers_run=0.03)
    row = row_of(result_of(held(DUE_S + 0.002, 2.0, 1.0)), machine=busy)
    assert (row.status, is_distorted(row)) == ("machine-bound", False)
    assert is_distorted(row_of(result_of(DUE_S + 0.002), machine=busy))


@pytest.mark.parametrize(("length_s", "is_stall"), [(0.9, False), (1.5, True)])
def test_the_seed_workload_may_be_silent_for_as_long_as_its_links_take(length_s, is_stall):
    scenario = to_scenario(sweep_request(quorums="1", total_requests=1_300), fresh_seed=1)
    result = result_of(held(DUE_S + 0.001, 2.0, length_s))
    cluster, observed = ClusterInfo("memory", (0, 1_000)), Observations(Parity("match"), IDLE)
    row = trial_row(scenario, plan(scenario)[0], result, cluster, observed, "")
    assert bool(row.stall_ms) == is_stall
