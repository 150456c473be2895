"""Result files: what is written comes back, merged results equal the whole, tails wait."""

import json
import math
from dataclasses import fields

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.load.contract.behavior import Behavior
from orchestration.load.contract.histogram import LatencyCounts, decode_histogram
from orchestration.load.contract.results import (
    MAX_REQUEST_NAMES,
    OTHER_REQUESTS,
    QUANTITIES,
    OperationResult,
    ResultsError,
    TimelineRow,
    TimelineTail,
    TimelineWriter,
    TrialResult,
    merged_row,
    read_process,
    read_trial,
    write_process,
)
from orchestration.load.contract.silences import Silence
from orchestration.load.contract.tasks import Tasks

latencies_ns = st.lists(st.integers(min_value=0, max_value=3_600_000_000_000), max_size=60)


def histogram_of(values_ns):
    histogram = LatencyCounts()
    for value_ns in values_ns:
        histogram.add(value_ns)
    return histogram


def operation_of(values_ns, errors):
    """An operation whose three latencies are all the same."""
    histograms = {name: histogram_of(values_ns) for name in QUANTITIES}
    return OperationResult(ok=len(values_ns), errors=errors, histograms=histograms)


def trial_of(operations, *, offered=10, ended_early=False):
    return TrialResult(
        operations=operations,
        offered=offered,
        dropped=1,
        unfinished=2,
        measured_s=2.0,
        generator_cpu_share=0.25,
        ok_in_window=sum(operation.ok for operation in operations.values()),
        ended_early=ended_early,
    )


def shape(histogram):
    return dict(histogram.items())


@given(latencies_ns)
def test_histogram_decoded_from_its_text_is_the_same(values_ns):
    """Nothing is lost on the way through base64, empty histograms included."""
    histogram = histogram_of(values_ns)
    decoded = decode_histogram(histogram.encode())
    assert shape(decoded) == shape(histogram)


@settings(max_examples=50)
@given(st.lists(latencies_ns, min_size=1, max_size=4))
def test_merged_parts_equal_the_whole(parts):
    """No result depends on how many processes recorded the values."""
    merged = TrialResult.merged(trial_of({"write": operation_of(part, {})}) for part in parts)
    whole = histogram_of([value_ns for part in parts for value_ns in part])
    for name in QUANTITIES:
        assert shape(merged.operations["write"].histograms[name]) == shape(whole)


def test_merged_counts_add_up_and_extremes_are_kept():
    """Counts add up; the window is one, the CPU share the busiest process's."""
    first = trial_of({"write": operation_of([1, 2], {"timeout": 1})}, offered=10)
    second = trial_of(
        {"write": operation_of([3], {"timeout": 2, "draining": 1}), "read": operation_of([4], {})},
        offered=11,
        ended_early=True,
    )
    merged = TrialResult.merged([first, second])
    assert merged.operations["write"].ok == 3
    assert merged.operations["write"].errors == {"timeout": 3, "draining": 1}
    assert merged.operations["read"].ok == 1
    assert (merged.offered, merged.dropped, merged.unfinished) == (21, 2, 4)
    assert (merged.measured_s, merged.generator_cpu_share) == (2.0, 0.25)
    assert merged.ended_early
    assert merged.completed == 8
    assert merged.offered_rate_per_s == 10.5
    assert merged.ok_rate_per_s == 2.0


def test_rates_of_an_empty_window_are_zero():
    """A run that was stopped in its warm-up has no rate, and no division by zero."""
    empty = TrialResult.merged([])
    assert (empty.offered_rate_per_s, empty.ok_rate_per_s) == (0, 0)


def test_written_results_of_two_processes_are_read_as_one(tmp_path):
    """What processes write is what the orchestrator reads, merged."""
    parts = [
        trial_of({"write": operation_of([5_000, 7_000_000], {"timeout": 1})}),
        trial_of({"write": operation_of([9_000_000_000], {})}),
    ]
    for index, part in enumerate(parts):
        write_process(tmp_path, index, part.to_json())
    read, merged = read_trial(tmp_path, 2), TrialResult.merged(parts)
    assert read.operations["write"].errors == {"timeout": 1}
    assert read.offered == merged.offered
    for name in QUANTITIES:
        assert shape(read.operations["write"].histograms[name]) == shape(
            merged.operations["write"].histograms[name]
        )


def test_every_field_of_a_process_result_round_trips(tmp_path):
    """Across processes, counts add up; generator and window metrics take the worst value."""
    first = TrialResult(
        operations={"write": operation_of([5_000], {})},
        offered=11,
        dropped=2,
        unfinished=3,
        measured_s=4.0,
        generator_cpu_share=0.5,
        ended_early=True,
        recorded=6,
        written=5,
        ok_in_window=7,
        open_at_start=8,
        open_at_end=9,
        generator_lag_ms=10.0,
        generator_mean_lag_ms=2.0,
        window_start_ns=12,
        pause_ms=13.0,
        has_arrival_times=True,
        sent_arrivals=((1, 9, 2),),
        queued=3,
        connections=4,
        fastest_ms={"write": 2.0},
        backlogs={"write": (1, 2)},
        tasks=Tasks(users=3, due={"A": 4}, queued=1, busy_share=0.5, pause_s=0.1),
        behavior=Behavior(start_errors={"login": {"http_429": 1}}, has_state=True),
    )
    second = TrialResult(
        operations={},
        offered=100,
        dropped=200,
        unfinished=300,
        measured_s=3.0,
        generator_cpu_share=0.75,
        ended_early=False,
        recorded=600,
        written=500,
        ok_in_window=700,
        open_at_start=800,
        open_at_end=900,
        generator_lag_ms=1.0,
        generator_mean_lag_ms=0.5,
        window_start_ns=1_200,
        sent_arrivals=((0, 4, 2), (6, 10, 2)),
        queued=30,
        connections=40,
        fastest_ms={"write": 5.0},
        silences={"write": Silence(9.0, 8.0)},
        backlogs={"write": (10, 20)},
        tasks=Tasks(users=30, due={"A": 40, "B": 5}, queued=10, busy_share=0.25, pause_s=0.2),
        behavior=Behavior(start_errors={"login": {"http_429": 2}}),
    )
    paths = [
        write_process(tmp_path, index, part.to_json()) for index, part in enumerate([first, second])
    ]
    assert sorted(tmp_path.iterdir()) == paths  # and nothing half-written beside them
    for path, written in zip(paths, (first, second), strict=True):
        assert figures(read_process(path)) == figures(written)
    merged = read_trial(tmp_path, 2)
    sent = ((0, 4, 2), (1, 9, 2), (6, 10, 2))
    counts, late = [606, 505, 707, 808, 909], [10.0, 12, 13.0, False]
    queues = [33, 44, {"write": 2.0}, {"write": Silence(9.0, 8.0)}, {"write": (11, 22)}]
    queues.append(Tasks(users=33, due={"A": 44, "B": 5}, queued=11, busy_share=0.5, pause_s=0.2))
    queues.append(Behavior(start_errors={"login": {"http_429": 3}}, has_state=True))
    assert figures(merged) == [111, 202, 303, 4.0, 0.75, True, *counts, *late, sent, 2.0, *queues]


def figures(result):
    return [getattr(result, name.name) for name in fields(result) if name.name != "operations"]


def test_a_result_of_another_version_is_refused_with_both_numbers(tmp_path):
    """Fields of one version may mean something else in another."""
    path = write_process(tmp_path, 0, trial_of({}).to_json())
    document = json.loads(path.read_text(encoding="utf-8"))
    path.write_text(json.dumps(document | {"schema": 1}), encoding="utf-8")
    with pytest.raises(ResultsError, match=r"schema 1, but .* reads schema 2"):
        read_process(path)


@pytest.mark.parametrize("text", [None, "", "{}", '{"schema": 99}', "[1]"])
def test_a_missing_or_damaged_result_is_refused_by_name(tmp_path, text):
    path = tmp_path / "process-0.json"
    if text is not None:
        path.write_text(text, encoding="utf-8")
    with pytest.raises(ResultsError, match=r"process-0\.json"):
        read_process(path)


def test_a_damaged_histogram_is_refused_by_the_name_of_its_file(tmp_path):
    """As after a disk that was full."""
    result = trial_of({"write": operation_of([1], {})}).to_json()
    histograms = result["operations"]["write"]["histograms"]
    histograms["response"] = histograms["response"][:-8]
    path = write_process(tmp_path, 0, result)
    with pytest.raises(ResultsError, match=r"process-0\.json"):
        read_process(path)


def row(t_s, **changes):
    plain = TimelineRow(t_s, 100, 98, 97, 1, 2, 5, 1.5, 2.5, 3.5, response_p95_ms=2.0)
    return plain._replace(**changes)


def test_tail_sees_rows_as_they_are_appended(tmp_path):
    """Each row is readable at once, and read only once."""
    path = tmp_path / "timeline-0.csv"
    tail = TimelineTail(path)
    assert tail.new_rows() == []
    writer = TimelineWriter(path)
    assert tail.new_rows() == []
    writer.append(row(1.0))
    assert tail.new_rows() == [row(1.0)]
    writer.append(row(2.0))
    writer.append(row(3.0))
    assert tail.new_rows() == [row(2.0), row(3.0)]
    writer.close()
    assert tail.new_rows() == []


@settings(deadline=None)
@given(cut=st.integers(min_value=0, max_value=200))
def test_tail_waits_for_the_end_of_a_half_written_line(tmp_path_factory, cut):
    """Wherever a write is cut in two, every row comes out once and whole."""
    folder = tmp_path_factory.mktemp("tail")
    writer = TimelineWriter(folder / "whole.csv")
    rows = [row(1.0), row(2.0, offered=12345)]
    for each in rows:
        writer.append(each)
    writer.close()
    data = (folder / "whole.csv").read_bytes()
    path = folder / "growing.csv"
    tail = TimelineTail(path)
    path.write_bytes(data[:cut])
    seen = tail.new_rows()
    path.write_bytes(data)
    assert seen + tail.new_rows() == rows


def test_merged_row_adds_counts_and_shows_the_worst_tail():
    """One line for all processes: counts add up, p99 and maximum are the worst."""
    merged = merged_row(
        [row(1.0, ok=30, response_p50_ms=1.0), row(1.1, ok=10, response_p50_ms=5.0)]
    )
    assert (merged.t_s, merged.offered, merged.ok, merged.in_flight) == (1.1, 200, 40, 10)
    assert merged.response_p50_ms == 2.0
    assert (merged.completed, merged.errors, merged.dropped) == (196, 2, 4)
    assert (merged.response_p99_ms, merged.response_max_ms) == (2.5, 3.5)


def test_merged_row_of_seconds_without_a_success_has_no_latency():
    """A store that never responds must not look like the fastest."""
    quiet = row(1.0, ok=0, response_p50_ms=0.0)
    assert math.isnan(merged_row([quiet, quiet]).response_p50_ms)
    assert merged_row([quiet, row(1.0, ok=3, response_p50_ms=7.0)]).response_p50_ms == 7.0
    assert merged_row([quiet, row(1.0, ok=1, response_p50_ms=4.0)]).response_p50_ms == 4.0


def test_merging_pools_the_rarest_request_names():
    def process(counts):
        histograms = {name: LatencyCounts() for name in QUANTITIES}
        operations = {name: OperationResult(ok, {}, histograms) for name, ok in counts.items()}
        return TrialResult(
            operations=operations,
            offered=0,
            dropped=0,
            unfinished=0,
            measured_s=1,
            ended_early=False,
        )

    items = {f"GET /item/{number}": 1 for number in range(MAX_REQUEST_NAMES + 2)}
    merged = TrialResult.merged([process(items), process({"POST /cart": 2, OTHER_REQUESTS: 4})])
    assert len(merged.operations) == MAX_REQUEST_NAMES + 1
    assert (merged.operations["POST /cart"].ok, merged.operations[OTHER_REQUESTS].ok) == (2, 7)


def test_result_is_stored_although_a_virus_scanner_has_it_open(tmp_path, windows):
    partial = tmp_path / "process-0.partial"
    partial.touch()
    windows.open(partial, closes_after=3)
    path = write_process(tmp_path, 0, trial_of({}).to_json())
    assert read_process(path) == trial_of({})
