"""Tests of the accuracy harness: the recording store and the checks on its results."""

import json
import time
from contextlib import closing
from copy import replace
from http.client import HTTPConnection

import numpy as np
import pytest

from orchestration.latency.records.run import MachineUse
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.plan import MIN_VALUE_BYTES, NS_PER_S, LoadPlan, Share
from orchestration.load.contract.results import QUANTITIES, OperationResult, TrialResult
from orchestration.load.contract.workload import arrival_offsets_ns, value_maker
from tests.truth.__main__ import finding_of, true_times
from tests.truth.conditions import CLIENTS, RATES_PER_S, Stall, draw
from tests.truth.instrument import load_plan_of, row_of
from tests.truth.judging import Figure, Finding, missed_goals, percentile
from tests.truth.store import COMPILERS, Notes, build, run_store

NS_PER_MS = 1_000_000
START_NS = 5 * NS_PER_S
RIGHT, WRONG = Figure(10.2, 10.0, 10.0, is_quoted=True), Figure(10.4, 10.0, 10.0, is_quoted=True)


def histogram_of(values):
    """The values as the load generator reports them."""
    histogram = LatencyCounts()
    for value in values.tolist():
        histogram.add(value)
    return histogram


def simulated(number, factor):
    """What comes of a condition whose store and generator are punctual.

    Args:
        number: of the condition.
        factor: by which the recorder makes latencies longer.
    """
    condition = draw(7, number)
    plan = load_plan_of(condition)
    if plan.is_open_loop:
        due_ns = START_NS + np.fromiter(arrival_offsets_ns(plan, Share()), np.int64)
    else:
        due_ns = START_NS + np.arange(
            0, plan.end_ns or 0, round(NS_PER_S / condition.expected_per_s)
        )
    numbers = np.arange(due_ns.size)
    answered_ns = due_ns + np.resize(condition.answer_times_ns(), due_ns.size)
    window_start_ns = START_NS + plan.warmup_ns
    is_measured = due_ns >= window_start_ns
    latencies = histogram_of((factor * (answered_ns - due_ns)[is_measured]).astype(int))
    measured = int(is_measured.sum())
    histograms = dict.fromkeys(QUANTITIES, latencies) | {"send_delay": LatencyCounts()}
    result = TrialResult(
        operations={"write": OperationResult(ok=measured, errors={}, histograms=histograms)},
        offered=measured,
        dropped=0,
        unfinished=0,
        measured_s=condition.duration_s,
        generator_cpu_share=0.1,
        ended_early=False,
        ok_in_window=measured,
        window_start_ns=window_start_ns,
    )
    notes = Notes(np.zeros_like(numbers), numbers, due_ns, answered_ns)
    return finding_of(
        condition, row_of(condition, result, MachineUse()), true_times(condition, result, notes)
    )


def judged(*figures, hogs=0.0):
    condition = draw(7, 1 if hogs else 0)
    by_name = {str(index): each for index, each in enumerate(figures)}
    return Finding(condition, by_name, "ok", counted=1_000, answered=1_000)


def test_finding_is_printed_with_its_status():
    assert "; ok" in str(judged())


def test_recorder_that_adds_a_twentieth_is_found_out():
    """The same conditions pass with the recorder as it is."""
    numbers = range(0, 16, 2)
    assert missed_goals([simulated(number, 1.0) for number in numbers]) == []
    (missed,) = missed_goals([simulated(number, 1.05) for number in numbers])
    assert "quotes are false" in missed


def test_tool_that_withholds_what_is_right_misses_its_goals():
    """Otherwise reporting nothing would score best. The tool may withhold more under CPU load."""
    withheld = RIGHT._replace(is_quoted=False)
    sound = [judged(RIGHT, RIGHT, RIGHT)] * 80
    assert missed_goals(sound + [judged(withheld, withheld, withheld, hogs=1.0)] * 20) == []
    (missed,) = missed_goals(sound + [judged(withheld, withheld, withheld)] * 20)
    assert missed == "240 of 300 right figures without hogs are quoted, 95% have to be."
    assert missed_goals([judged(withheld)] * 2) == ["Nothing is quoted at all."]


def test_one_false_quote_in_a_hundred_is_let_pass():
    """A short run may have one, and a condition that is run alone may have none."""
    assert missed_goals([judged(RIGHT, RIGHT, RIGHT)] * 9 + [judged(RIGHT, RIGHT, WRONG)]) == []
    assert missed_goals([judged(RIGHT)] * 198 + [judged(WRONG)] * 2) == []
    assert missed_goals([judged(RIGHT)] * 197 + [judged(WRONG)] * 3)
    assert missed_goals([judged(WRONG)])


def test_quote_is_held_against_a_tenth_of_a_millisecond_or_three_percent():
    """The larger of the two, on either side."""
    for true_ms, allowed_ms in ((1.0, 0.1), (100.0, 3.0)):
        for sign in (-1, 1):
            near, far = (true_ms + sign * share * allowed_ms for share in (0.99, 1.01))
            assert Figure(near, true_ms, true_ms, is_quoted=True).is_right
            assert not Figure(far, true_ms, true_ms, is_quoted=True).is_right


def test_figure_that_is_mostly_the_load_generators_lateness_must_not_be_quoted():
    """The value describes the requests but not the store, so the tool must withhold it."""
    late = Figure(10.0, 10.0, 7.5, is_quoted=True)
    assert missed_goals([judged(late)]) == ["1 of 1 quotes are false, 1% may be."]
    assert missed_goals([judged(late._replace(is_quoted=False))] * 9 + [judged(RIGHT)]) == []
    assert late._replace(service_ms=7.8).is_right  # as near to a fifth as can be told


def test_trial_that_comes_to_nothing_is_a_fault():
    """Otherwise the tool could fail whenever measuring is difficult."""
    failed = Figure(None, None, None, is_quoted=False)
    findings = [judged(RIGHT, RIGHT, RIGHT)] * 99 + [judged(failed, failed, failed)]
    assert missed_goals(findings) == ["1 of 100 trials came to nothing."]


def test_answer_that_was_not_counted_is_a_fault():
    """An open loop must count exactly. A closed loop may be off by one per client."""
    lost = replace(judged(RIGHT), counted=999)
    assert missed_goals([lost, judged(RIGHT)]) == ["1 of 2 trials have lost or doubled answers."]
    assert missed_goals([replace(lost, condition=replace(lost.condition, users=1))]) == []


def test_percentile_has_the_rank_of_histograms():
    """Both use the same definition, so any difference comes from the measurement."""
    values = np.random.default_rng(3).permutation(np.arange(1, 1_235))
    histogram = histogram_of(values)
    for level in (50.0, 95.0, 99.0):
        assert percentile(values, level) == histogram.upper_percentiles_ns([level])[0]


def test_only_requests_that_were_due_in_the_window_count():
    """From the schedule in an open loop, however late they were sent; else from their arrival."""
    first = np.zeros(4, np.int64)
    number = np.array([0, 1, 3, 2])  # the last two were sent in the wrong order
    arrived_ns = START_NS + np.array([100, 600, 1_700, 1_800]) * NS_PER_MS
    answered_ns = arrived_ns + 250 * NS_PER_MS
    notes = Notes(first, number, arrived_ns, answered_ns)
    window_start_ns = START_NS + NS_PER_S
    plan = LoadPlan(rate_per_s=2.0, warmup_s=1.0, duration_s=1.0)
    response_ms, service_ms = notes.times_ms(plan, window_start_ns)
    assert response_ms.tolist() == pytest.approx([450, 1_050])  # of numbers 3 and 2
    assert service_ms.tolist() == pytest.approx([250, 250])
    closed = LoadPlan(rate_per_s=0.0, warmup_s=1.0, duration_s=1.0)
    assert notes.times_ms(closed, window_start_ns).response.tolist() == pytest.approx([250, 250])


def test_conditions_are_as_various_as_promised():
    """Half are without hogs, half are closed loops; all last long enough for a p99."""
    conditions = [draw(1, number) for number in range(400)]
    assert conditions == [draw(1, number) for number in range(400)]
    assert sum(not each.hog_cores for each in conditions) == 200
    assert sum(each.users is None for each in conditions) == 200
    for each in conditions:
        low, high = RATES_PER_S
        assert 0.5 * low <= each.expected_per_s <= high * 1.001
        assert each.duration_s >= 3
        assert each.duration_s * each.expected_per_s >= 1_300
    clients = [each.users for each in conditions if each.users]
    assert (min(clients), max(clients)) == pytest.approx(CLIENTS, rel=0.1)
    assert min(each.value_bytes for each in conditions) < 2 * MIN_VALUE_BYTES
    for each in conditions[:20]:
        assert each.answer_times_ns().mean() == pytest.approx(each.mean_ms * 1e6, rel=0.02)


def test_store_notes_when_each_write_was_answered(tmp_path, require_program):
    """By the request's own number, on this clock; never early, and not while it stalls."""
    require_program(*COMPILERS)
    condition = replace(draw(7, 0), answers="uniform", mean_ms=5.0, stall=Stall(100.0, 60.0))
    next_value = value_maker(LoadPlan(value_bytes=(20_000, 20_000)), 17)
    measured_ns = []
    with (
        run_store(build(tmp_path), tmp_path, condition) as store,
        closing(HTTPConnection(store.url.removeprefix("http://"))) as writer,
        closing(HTTPConnection(store.url.removeprefix("http://"))) as other,
    ):
        for _ in range(20):
            body = json.dumps({"value": next_value()}, separators=(",", ":"))
            begun_ns = time.perf_counter_ns()
            writer.request("PUT", "/kv/key-1", body)
            other.request("GET", "/health")  # answered at once, which must not hasten the write
            assert json.loads(other.getresponse().read())["role"] == "leader"
            assert json.loads(writer.getresponse().read())["seq"] == 1
            measured_ns.append((begun_ns, time.perf_counter_ns()))
    notes, (begun_ns, ended_ns) = store.notes(), np.array(measured_ns).T
    assert notes.stream.tolist() == [17] * 20
    assert notes.number.tolist() == list(range(20))
    assert (begun_ns < notes.arrived_ns).all()
    assert (notes.answered_ns < ended_ns).all()
    due_ns = notes.arrived_ns + condition.answer_times_ns()[:20]
    into_period_ns = (due_ns - notes.arrived_ns[0]) % (100 * NS_PER_MS)
    due_ns += np.where(into_period_ns < 40 * NS_PER_MS, 0, 100 * NS_PER_MS - into_period_ns)
    assert (due_ns <= notes.answered_ns).all()
