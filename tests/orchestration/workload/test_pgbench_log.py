"""The reader of pgbench's logs, against a model of pgbench that knows the true times."""

import math
from collections import Counter
from copy import replace
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.workload.pgbench_log import LogPlan, LogRecorder, Transaction, parse_line

S = 1_000_000
EPOCH_US = 1_700_000_000 * S
PLAN = LogPlan(
    names=("a.sql", "b.sql"),
    threads=1,
    rate_per_s=100.0,
    warmup_us=S // 2,
    duration_us=2 * S,
    stop_us=EPOCH_US + 1_000 * S,
)


class Modeled(NamedTuple):
    """A transaction; ``delay_us`` is how late pgbench sent it once it had a client."""

    client: int
    script: int
    due_us: int
    waited_us: int
    delay_us: int
    end_us: int
    failure: str

    @property
    def line(self):
        elapsed = self.failure or self.end_us - self.due_us
        lag = 0 if self.failure else self.waited_us + self.delay_us
        return f"{self.client} 1 {elapsed} {self.script} {self.end_us // S} {self.end_us % S} {lag}"

    @property
    def known_due_us(self):
        return self.end_us if self.failure else self.due_us


def simulate(steps, clients):
    """One thread's log. The client that has been free longest takes the next scheduled time."""
    free_us, due_us, log = dict.fromkeys(clients, 0), EPOCH_US, []
    for gap_us, delay_us, service_us, script, failure in steps:
        due_us += gap_us
        client = min(free_us, key=free_us.get)
        waited_us = max(free_us[client] - due_us, 0)
        free_us[client] = due_us + waited_us + delay_us + service_us
        log.append(Modeled(client, script, due_us, waited_us, delay_us, free_us[client], failure))
    return sorted(log, key=lambda transaction: transaction.end_us)


def parsed(log):
    return [parse_line(transaction.line, has_rate=True) for transaction in log]


def recorded(transactions, **changes):
    recorder = LogRecorder(replace(PLAN, **changes))
    recorder.add(0, transactions)
    return recorder


def extremes_us(histogram):
    (least_ns,), (most_ns,) = histogram.percentiles_ns([0]), histogram.upper_percentiles_ns([100])
    return least_ns / 1_000, most_ns / 1_000


STEP = st.tuples(
    st.integers(0, S // 2),
    st.integers(0, 2_000),
    st.integers(1, S),
    st.integers(0, 1),
    st.sampled_from(["", "", "", "deadlock", "serialization"]),
)


@settings(max_examples=30, deadline=None)
@given(st.lists(st.lists(STEP, min_size=1, max_size=20), min_size=1, max_size=3), st.integers(1, 3))
def test_result_and_timeline_match_the_model(threads, clients):
    logs = [
        simulate(steps, range(index * clients, (index + 1) * clients))
        for index, steps in enumerate(threads)
    ]
    recorder = LogRecorder(replace(PLAN, threads=len(logs)))
    for index, log in enumerate(logs):
        recorder.add(index, parsed(log))
    result, timeline = recorder.result(), recorder.timeline()

    everything = [transaction for log in logs for transaction in log]
    start_us = min(transaction.known_due_us for transaction in everything)
    window = range(start_us + PLAN.warmup_us, start_us + PLAN.warmup_us + PLAN.duration_us)
    measured = [transaction for transaction in everything if transaction.known_due_us in window]
    assert (result.offered, result.completed) == (len(measured), len(measured))
    assert (result.recorded, result.measured_s, result.unfinished) == (len(everything), 2.0, 0)
    assert result.ok_in_window == sum(t.end_us in window and not t.failure for t in everything)
    assert result.open_at_end == sum(t.known_due_us < window.stop <= t.end_us for t in everything)
    assert result.open_at_start == sum(
        t.known_due_us < window.start <= t.end_us for t in everything
    )
    assert set(result.operations) == {PLAN.names[transaction.script] for transaction in measured}
    for name, operation in result.operations.items():
        own = [transaction for transaction in measured if PLAN.names[transaction.script] == name]
        successes = [transaction for transaction in own if not transaction.failure]
        assert operation.errors == Counter(t.failure for t in own if t.failure)
        assert operation.ok == len(successes)
        expected_us = {
            "response": [t.end_us - t.due_us for t in successes],
            "service": [t.end_us - t.due_us - t.delay_us for t in successes],
            "send_delay": [t.delay_us for t in successes],
        }
        for quantity, values_us in expected_us.items() if successes else ():
            assert extremes_us(operation.histograms[quantity]) == pytest.approx(
                (min(values_us), max(values_us)), rel=2e-3
            )
    assert [row.t_s for row in timeline] == [1, 2, 3]
    for row in timeline:
        until_us = start_us + round(row.t_s) * S
        ended = [t for t in everything if until_us - S <= t.end_us < until_us]
        assert (row.completed, row.errors) == (len(ended), sum(bool(t.failure) for t in ended))
        assert row.in_flight == sum(t.known_due_us < until_us <= t.end_us for t in everything)
        slowest_us = max((t.end_us - t.due_us for t in ended if not t.failure), default=math.nan)
        assert row.response_max_ms == pytest.approx(slowest_us / 1_000, rel=2e-3, nan_ok=True)


def test_seconds_are_reported_once_every_log_has_passed_them():
    steps = [(S // 10, 0, 1_000, 0, "")] * 30
    first, second = parsed(simulate(steps, [0])), parsed(simulate(steps, [1]))
    recorder = LogRecorder(replace(PLAN, threads=2))
    recorder.add(0, first)
    assert recorder.new_rows() == []
    recorder.add(1, second[:15])
    live = recorder.new_rows()
    assert [(row.t_s, row.ok) for row in live] == [(1, 20)]
    assert recorder.new_rows() == []
    recorder.add(1, second[15:])
    live += recorder.new_rows()
    assert live == recorder.timeline()[:2]


def test_backlog_that_pgbench_never_sent_counts_as_unfinished():
    # The server completes 50 of 100 transactions per second, and pgbench stops after 3 s.
    stop_us = EPOCH_US + 3 * S
    log = simulate([(S // 100, 0, S // 50, 0, "")] * 150, [0])
    result = recorded(parsed(log), stop_us=stop_us).result()
    assert result.offered == pytest.approx(200, abs=1)
    assert result.unfinished == pytest.approx(100, abs=1)
    assert result.open_at_end == pytest.approx(125, abs=2)
    assert result.ok_rate_per_s == 50
    assert result.operations["a.sql"].histograms["send_delay"].upper_percentiles_ns([100])[0] == 0


def test_stall_until_the_end_leaves_a_backlog():
    log = simulate([(0, 0, 10, 0, ""), (S, 0, 3 * S, 0, ""), (0, 0, 3 * S, 0, "")], [0, 1])
    result = recorded(parsed(log), stop_us=EPOCH_US + 3 * S).result()
    assert (result.completed, result.unfinished) == (2, 150)


def test_there_is_no_backlog_while_a_client_is_free():
    log = simulate([(0, 0, 10, 0, ""), (S, 0, 3 * S, 0, "")], [0, 1])
    result = recorded(parsed(log), stop_us=EPOCH_US + 3 * S).result()
    assert (result.offered, result.unfinished) == (1, 0)


def test_window_ends_when_pgbench_stops():
    log = simulate([(0, 0, 10, 0, "")], [0])
    assert recorded(parsed(log), stop_us=EPOCH_US + 2 * S).result().measured_s == 1.5


def test_skipped_transactions_are_dropped():
    log = simulate([(0, 0, 10, 0, ""), (S, 0, 0, 0, "skipped")], [0])
    result = recorded(parsed(log)).result()
    assert (result.offered, result.dropped, result.completed, result.sent) == (1, 1, 0, 1)


def test_closed_loop_has_pauses_and_no_lag():
    # The last column is the number of retries, which must not be taken for a lag.
    lines = [f"0 {n} 2000 0 1700000000 {2_500 * n} 7" for n in range(1, 5)]
    transactions = [parse_line(line, has_rate=False) for line in lines]
    result = recorded(transactions, rate_per_s=None, warmup_us=0).result()
    histograms = result.operations["a.sql"].histograms
    assert result.pause_ms == 0.5
    assert histograms["send_delay"].upper_percentiles_ns([100])[0] == 0
    assert extremes_us(histograms["uncorrected"]) == pytest.approx((2_000, 2_000), rel=2e-3)


def test_empty_logs_give_an_empty_result():
    recorder = recorded([])
    assert (recorder.result().offered, recorder.result().measured_s) == (0, 0)
    assert recorder.timeline() == []


def test_columns_are_those_of_pgbench():
    assert parse_line("3 12 7946 1 100 767820 224", has_rate=True) == Transaction(
        client=3, script=1, due_us=100_759_874, start_us=100_760_098, end_us=100_767_820
    )


@pytest.mark.parametrize("line", ["", "0 1 20 0 100", "0 1 20 0 100 5", "0 1 2.5 0 100 5 1"])
def test_other_formats_are_refused(line):
    with pytest.raises(ValueError, match=r"unpack|invalid literal"):
        parse_line(line, has_rate=True)
