"""The recorder: exact to 0.1%, warm-up left out, every arrival accounted for."""

import heapq
import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.analysis.stats import describe_ms, percentiles_ns
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.plan import NS_PER_S, LoadPlan
from orchestration.load.contract.results import read_trial, write_process
from orchestration.load.measuring.recorder import Recorder
from orchestration.load.measuring.waiting import LEARNED_FROM, WaitingClients
from orchestration.load.sending.client import NS_PER_MS, Exchange, Request

PERCENTS = (1, 25, 50, 90, 95, 99, 99.9, 100)
START_NS = 5_000 * NS_PER_S
latencies_ns = st.lists(
    st.integers(min_value=0, max_value=3_000_000_000_000), min_size=1, max_size=200
)


@settings(deadline=None)
@given(latencies_ns)
def test_percentiles_are_the_exact_ones_to_a_thousandth(values_ns):
    """Both the live percentiles and the histogram's agree with sorting all values."""
    counts = LatencyCounts()
    for value_ns in values_ns:
        counts.add(value_ns)
    ordered = sorted(values_ns)
    recorded_ns = dict(zip(PERCENTS, counts.upper_percentiles_ns(PERCENTS), strict=True))
    for percent, live_ns in zip(PERCENTS, counts.percentiles_ns(PERCENTS), strict=True):
        rank = max(math.floor(len(ordered) * percent / 100 + 0.5), 1)
        exact_ns = ordered[rank - 1]
        assert recorded_ns[percent] == pytest.approx(exact_ns, rel=1e-3)
        # Rounded half to even there: the neighbour is as good.
        neighbours_ns = ordered[max(rank - 2, 0) : rank + 1]
        assert any(live_ns == pytest.approx(value, rel=1e-3) for value in neighbours_ns)


def test_percentiles_of_nothing_are_zero():
    """A second without a success has a row all the same."""
    assert LatencyCounts().percentiles_ns((50, 100)) == [0, 0]


def sample(offset_ms, *, late_ms=0.5, service_ms=2.0, error=None, operation="write"):
    """A request that was due `offset_ms` after the start, and has ended."""
    exchange = Exchange(Request(operation, None), START_NS + round(offset_ms * NS_PER_MS))
    exchange.start_ns = exchange.intended_ns + round(late_ms * NS_PER_MS)
    exchange.end_ns = exchange.start_ns + round(service_ms * NS_PER_MS)
    exchange.error = error
    return exchange


def test_requests_due_in_the_warm_up_are_not_measured():
    """The intended start decides: one that ends after the warm-up still belongs to it."""
    recorder = Recorder(LoadPlan(warmup_s=1, duration_s=1), START_NS)
    recorder.take([sample(999.9, service_ms=500)])
    recorder.take([sample(1000)])
    result = recorder.result()
    assert (result.offered, result.operations["write"].ok) == (1, 1)
    assert result.measured_s == 1.0
    assert not result.ended_early


def test_every_success_that_wrote_is_counted_for_the_store_to_confirm():
    """Those of the warm-up too, whichever operation it was; reads and failures are left out."""
    recorder = Recorder(LoadPlan(warmup_s=1, duration_s=1), START_NS)
    for offset_ms in (10, 1_010):
        for operation in ("write", "read_modify_write", "delete", "read", "scan"):
            recorder.take([sample(offset_ms, operation=operation)])
        recorder.take([sample(offset_ms, error="timeout")])
        recorder.take_second(START_NS, in_flight=0)
    recorder.take([sample(1_020)])
    assert recorder.result().written == 7


def test_response_counts_from_the_intended_start():
    """Response = send delay + service, each in a histogram of its own."""
    recorder = Recorder(LoadPlan(warmup_s=0, duration_s=1), START_NS)
    recorder.take([sample(10, late_ms=30, service_ms=2)])
    histograms = recorder.result().operations["write"].histograms
    found_ms = {
        name: histogram.upper_percentiles_ns([50])[0] / NS_PER_MS
        for name, histogram in histograms.items()
        if histogram.total
    }
    assert found_ms == pytest.approx({"response": 32, "service": 2, "send_delay": 30}, rel=1e-3)


def test_errors_count_by_code_and_stay_out_of_the_latencies():
    """A quick refusal must not make the store look quick."""
    recorder = Recorder(LoadPlan(warmup_s=0, duration_s=1), START_NS)
    recorder.take([sample(1)])
    recorder.take([sample(2, error="outcome_unknown")])
    recorder.take([sample(3, error="outcome_unknown")])
    write = recorder.result().operations["write"]
    assert (write.ok, write.errors) == (1, {"outcome_unknown": 2})
    assert write.histograms["response"].total == 1


def test_every_arrival_is_completed_dropped_or_unfinished():
    """Nothing that was offered disappears."""
    recorder = Recorder(LoadPlan(warmup_s=0, duration_s=1), START_NS)
    recorder.take([sample(1)])
    recorder.drop(sample(4).intended_ns)
    row, _ = recorder.take_second(START_NS + NS_PER_S, in_flight=2)
    assert (row.offered, row.completed, row.dropped, row.in_flight) == (4, 1, 1, 2)
    result = recorder.result(
        unfinished=[sample(2), sample(3)],
        stopped_ns=START_NS + NS_PER_S // 2,
    )
    assert (result.offered, result.completed, result.dropped, result.unfinished) == (4, 1, 1, 2)
    assert result.ended_early
    assert result.measured_s == 0.5


def test_rows_hold_only_their_own_second_warm_up_included():
    """A timeline shows everything, each request once."""
    recorder = Recorder(LoadPlan(warmup_s=1, duration_s=1), START_NS)
    recorder.take([sample(100, service_ms=4)])
    first, ended = recorder.take_second(START_NS + NS_PER_S, in_flight=0)
    second, _ = recorder.take_second(START_NS + 2 * NS_PER_S, in_flight=0)
    assert (first.t_s, first.ok, second.t_s, second.ok) == (1.0, 1, 2.0, 0)
    assert first.response_max_ms == pytest.approx(4.5, rel=1e-3)
    assert math.isnan(second.response_p99_ms)
    assert ended["write"].response.percentiles_ns((50,)) == [pytest.approx(4.5e6, rel=1e-3)]


def test_a_run_that_ends_by_count_has_measured_up_to_its_last_reply():
    """The seed's workload has no planned duration; its rate comes from the time it took."""
    recorder = Recorder(LoadPlan(rate_per_s=0, warmup_s=0, total_requests=2), START_NS)
    recorder.take([sample(0, late_ms=0, service_ms=10)])
    recorder.take([sample(10, late_ms=0, service_ms=15)])
    result = recorder.result()
    assert result.measured_s == pytest.approx(0.025)
    assert result.ok_rate_per_s == pytest.approx(80)
    assert not result.ended_early


def test_stopping_a_run_without_an_end_is_not_early():
    """Duration 0 means until stopped."""
    recorder = Recorder(LoadPlan(warmup_s=0), START_NS)
    result = recorder.result(stopped_ns=START_NS + 3 * NS_PER_S)
    assert (result.ended_early, result.measured_s) == (False, 3.0)


@pytest.mark.extended
def test_percentiles_of_a_million_latencies_are_exact_however_many_workers(tmp_path):
    """Up to p99.99 within a thousandth, and four processes' results merged are those of one."""
    exponents = np.random.default_rng(4).uniform(np.log(50e3), np.log(5e9), 1_000_000)
    latencies_ns = np.exp(exponents).astype(np.int64)
    plan = LoadPlan(rate_per_s=0, warmup_s=0, duration_s=1)
    for folder, workers in (("one", 1), ("four", 4)):
        (tmp_path / folder).mkdir()
        for index in range(workers):
            recorder = Recorder(plan, START_NS)
            done = sample(0, late_ms=0)
            for latency_ns in latencies_ns[index::workers].tolist():
                done.end_ns = START_NS + latency_ns
                recorder.take([done])
            result = recorder.result()
            write_process(tmp_path / folder, index, result.to_json())
    single, merged = (
        read_trial(tmp_path / folder, workers).operations["write"].histograms["response"]
        for folder, workers in (("one", 1), ("four", 4))
    )
    assert single.items() == merged.items()
    levels = (1, 50, 90, 99, 99.9, 99.99)
    exact = np.percentile(latencies_ns, levels, method="inverted_cdf")
    assert percentiles_ns(single, levels) == pytest.approx(exact.tolist(), rel=1e-3)


def test_waiting_clients_miss_what_came_during_a_stall():
    """A one-second stall delays each client once; the other requests are never sent."""
    rate_per_s, count = 200, 2_000
    recorder = Recorder(LoadPlan(rate_per_s=rate_per_s, warmup_s=0, duration_s=10), START_NS)
    # The store answers in 2 ms, but for the fifth second, in which it answers nothing.
    arrivals = [
        sample(due_ms, late_ms=0, service_ms=6_000 - due_ms if 5_000 <= due_ms < 6_000 else 2)
        for due_ms in range(0, 1_000 * count // rate_per_s, 1_000 // rate_per_s)
    ]
    play(recorder, arrivals, rate_per_s)
    result = recorder.result()
    histograms = result.operations["write"].histograms
    assert describe_ms(histograms["response"])["p99"] == pytest.approx(900, rel=0.01)
    assert describe_ms(histograms["response"])["max"] == pytest.approx(1_000, rel=0.01)
    assert describe_ms(histograms["uncorrected"])["p99"] == pytest.approx(2, rel=0.01)


def test_uncorrected_latency_has_requests_for_which_a_waiting_client_was_free():
    """A response that was still unread when the request was sent has freed its client."""
    clients = WaitingClients(rate_per_s=1_000)
    clients.learn([sample(0, service_ms=1)] * LEARNED_FROM)
    assert clients.number == 2
    first, second, third, fourth = (sample(due_ms, service_ms=5) for due_ms in (0, 1, 2, 7))
    for in_flight, request in enumerate((first, second, third, fourth)):
        clients.sent(request, in_flight)
    clients.judge([first, second])
    assert [
        exchange for exchange in (first, second, third, fourth) if not exchange.is_uncorrected
    ] == [third]


def test_a_store_that_falls_behind_does_not_seem_to_keep_up():
    """Answers that come after the window are those of a backlog, and not achieved in it."""
    recorder = Recorder(LoadPlan(rate_per_s=1_000, warmup_s=1, duration_s=4), START_NS)
    # 1,000 requests come in a second, and 800 are answered.
    play(recorder, [sample(due_ms, late_ms=0, service_ms=due_ms / 4) for due_ms in range(5_000)])
    result = recorder.result()
    assert result.offered_rate_per_s == 1_000
    assert result.ok_rate_per_s == pytest.approx(800, rel=0.01)
    assert result.operations["write"].ok == 4_000
    assert (result.open_at_start, result.open_at_end) == pytest.approx((200, 1_000), abs=2)


def test_a_steady_store_achieves_its_rate_however_long_it_takes():
    """What was due before the window and ended in it makes up for what ends after it."""
    recorder = Recorder(LoadPlan(rate_per_s=1_000, warmup_s=1, duration_s=2), START_NS)
    play(recorder, [sample(due_ms, late_ms=0, service_ms=500) for due_ms in range(3_000)])
    result = recorder.result()
    assert result.ok_rate_per_s == pytest.approx(1_000, rel=0.01)
    assert (result.open_at_start, result.open_at_end) == pytest.approx((500, 500), abs=1)


def play(recorder, arrivals, rate_per_s=1.0):
    """Tells a recorder and waiting clients of arrivals and answers in the order of time."""
    clients = WaitingClients(rate_per_s)
    ends: list[tuple[int, int, Exchange]] = []

    def answer():
        ended = heapq.heappop(ends)[2]
        clients.learn([ended])
        recorder.take([ended])

    for index, arrival in enumerate(arrivals):
        while ends and ends[0][0] <= arrival.intended_ns:
            answer()
        arrival.is_uncorrected = len(ends) < clients.number
        heapq.heappush(ends, (arrival.end_ns, index, arrival))
    while ends:
        answer()
