"""Comparing two runs: pairing, verdicts, refusals and wording."""

import math
import re
from copy import replace
from typing import Any

import msgspec
import pytest

from orchestration.analysis.changes import Calibrated
from orchestration.analysis.stats import STATISTICS, describe_ms, merge_histograms
from orchestration.decide.compare.command import exit_code
from orchestration.decide.compare.metrics import (
    FIGURES,
    SHAPES,
    SPREAD,
    TAIL,
    trials_by_configuration,
)
from orchestration.decide.compare.noise import NoiseFloor, read_noise_floor
from orchestration.decide.compare.results import Comparison, compare
from orchestration.latency.records.run import UnreadableRunError, read_run, response_histogram
from orchestration.latency.results.validity import RATE
from orchestration.runs.folder import to_json
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.simulated_custom import Request


@pytest.fixture
def make(tmp_path):
    """Return a function that writes rows as a run of a name and reads them again."""

    def write(name, rows, **manifest):
        folder = tmp_path / "writes" / name
        return read_run(simulated.write_run(folder, rows, run=f"writes/{name}", **manifest))

    return write


def changed(rows, k, **changes):
    """Return the rows, with some fields of those at one k replaced."""
    return [row | (changes if row["k"] == k else {}) for row in rows]


def scaled(rows, factor):
    """Return the rows of a store that is slower by a factor."""
    return [simulated.scaled(row, factor) for row in rows]


def verdicts(comparison, k):
    """Return the verdict of each metric at a k."""
    (cell,) = [cell for cell in comparison.configurations if cell.k == k]
    return {name: figure.verdict for name, figure in cell.figures.items()}


def test_floor_of_another_machine_of_the_same_type_is_not_its_own():
    """Processor, cores and memory are alike of two virtual machines; their ids are not."""
    machine = {"cpu": "c", "cores": 2, "memory_gib": 8.0, "machine_id": "a1", "cpu_quota": None}
    floor = NoiseFloor(created_at="", machine=machine, seed=1, runs=[], conditions={}, deviation={})
    assert floor.is_of(machine)
    assert not floor.is_of(machine | {"machine_id": "b2"})
    assert not floor.is_of(machine | {"cpu_quota": 0.5})
    unnamed = machine | {"machine_id": None}
    assert replace(floor, machine=unnamed).is_of(unnamed)  # as far as anybody can tell


def test_slower_store_is_called_slower_and_the_other_way_round(make):
    """Latencies a third higher are slower, a third lower faster, the rate is as it was."""
    rows = simulated.sweep([2, 3], trials=5)
    base, new = make("base", rows), make("new", scaled(simulated.sweep([2, 3], 5, seed=2), 1.33))
    latencies = dict.fromkeys(STATISTICS, "slower")
    others = dict.fromkeys((*SHAPES, RATE), "within noise")
    assert verdicts(compare(base, new), 3) == latencies | others
    assert set(verdicts(compare(new, base), 3).values()) == {"faster", "within noise"}
    assert compare(base, new).has_regression
    assert not compare(new, base).has_regression


def test_rate_that_falls_is_lower_and_a_regression(make):
    """A rate has its own words: less is worse."""
    rows = simulated.sweep([1], trials=5)
    base, new = make("base", rows), make("new", changed(rows, 1, achieved_rate=50.0))
    assert verdicts(compare(base, new), 1)[RATE] == "lower"
    assert compare(base, new).has_regression
    assert verdicts(compare(new, base), 1)[RATE] == "higher"
    assert not compare(new, base).has_regression


def test_change_can_be_checked_by_hand(make):
    """Base and new are the percentiles of all requests, and the change is their ratio."""
    base, new = make("base", simulated.sweep([1])), make("new", simulated.sweep([1], seed=2))
    histograms = [[response_histogram(r.operations["write"]) for r in x.rows] for x in (base, new)]
    old, later = (describe_ms(merge_histograms(parts))["p95"] for parts in histograms)
    p95 = compare(base, new).configurations[0].figures["p95"]
    assert (p95.base, p95.new) == pytest.approx((old, later))
    assert p95.estimate == pytest.approx(100 * (later / old - 1))


def noisy(make, name, factors):
    rows = simulated.sweep([1], len(factors), delay_ms=(50.0, 60.0))
    return make(name, map(simulated.scaled, rows, factors, strict=True))


@pytest.mark.parametrize(
    ("old", "later", "margin", "code"),
    [
        ([1, 1, 1, 1, 1], [1, 1, 1, 1, 9], None, 2),  # NEW's own noise
        ([0.7, 1.3], [1.0, 1.9], None, 2),
        ([0.7, 1.3], [1.0, 1.9], 60.0, 0),
        ([0.8, 1.0, 1.2], [0.9, 1.1, 1.3], None, 0),
        ([1, 1, 1, 1, 9], [1, 1, 1, 1, 1], None, 0),
    ],
)
def test_large_increase_never_passes_however_noisy_the_runs_are(make, old, later, margin, code):
    comparison = compare(noisy(make, "base", old), noisy(make, "new", later), margin_percent=margin)
    assert exit_code(comparison) == code
    assert comparison.sentence.startswith("NEW may be worse: the mean latency at k=1") == bool(code)


def test_reads_of_a_built_in_workload_are_compared_too(make):
    def with_reads(name, cost_ms):
        rows = simulated.sweep([1], 5)
        reads = [simulated.trial(0, row["block"], cost_ms=cost_ms) for row in rows]
        for index, read in enumerate(reads):
            operations = rows[index]["operations"] | {"read": read["operations"]["write"]}
            rows[index] = rows[index] | {"operations": operations}
        return make(name, rows)

    comparison = compare(with_reads("base", 1.0), with_reads("new", 50.0))
    assert exit_code(comparison) == 99
    assert "of `read`" in comparison.sentence


@pytest.mark.parametrize(
    ("old", "later", "code"),
    [
        (Request(1, 7), Request(1, 6), 0),  # only BASE has a median, by chance
        (Request(1, 1), None, 0),
        (Request(1, 1), Request(2, 1), 0),
        (Request(1, 1), Request(100, 1), 2),
        (Request(1, 50), None, 2),
        (None, Request(1, 0, errors_per_k=("http_500",) * 5), 2),
        (Request(1, 0, errors_per_k=("http_404",) * 5),) * 2 + (0,),
    ],
)
def test_rare_request_fails_a_gate_only_for_a_reason(make, old, later, code):
    def run_with(name, request):
        requests = {"GET /": Request(1, 2_000)} | ({"POST /rare": request} if request else {})
        return make(name, simulated_custom.sweep(requests, [1]))

    assert exit_code(compare(run_with("base", old), run_with("new", later))) == code


def test_large_increase_of_one_request_is_not_excused_by_the_noise_between_trials(make):
    def run_with(name, works_ms):
        mixes = ({"GET /": Request(0), "POST /pay": Request(0, 15, ms)} for ms in works_ms)
        return make(name, [simulated_custom.trial(1, *pair) for pair in enumerate(mixes)])

    assert exit_code(compare(run_with("base", (9, 11)), run_with("new", (14, 17)))) == 2


def test_value_that_is_too_high_is_a_ceiling_for_new(make):
    rows = simulated.sweep([1], 5, delay_ms=(50.0, 60.0))
    late = {"receive_delay_ms": {"p99": 30.0}}
    latency = {"mean": 52.0, "p50": 52.0, "p95": 55.0, "p99": 300.0, "max": 310.0}
    slow_tail = simulated.sweep([1], 5, delay_ms=(50.0, 60.0), response_ms=latency)
    comparison = compare(make("base", [row | late for row in rows]), make("new", slow_tail))
    assert [row.name for row in comparison.rows if row.metric.verdict == "slower"] == ["p99"]


def test_large_fall_of_a_noisy_throughput_does_not_pass(make):
    rows = simulated.sweep([1], 2)
    slower = [row | {"achieved_rate": rate} for row, rate in zip(rows, (30.0, 90.0), strict=True)]
    comparison = compare(make("base", rows), make("new", slower))
    assert exit_code(comparison) == 2
    assert "throughput at k=1 fell" in comparison.sentence


@pytest.mark.parametrize("trials", [3, 12])
def test_without_calibration_a_floor_is_assumed_and_that_is_said(make, trials):
    """No run knows what a restart changes, however long it is: a note says it once."""
    base = make("base", simulated.sweep([1], trials))
    new = make("new", simulated.sweep([1], trials, seed=2))
    comparison = compare(base, new, margin_percent=5)
    assert {figure.floor_source for figure in comparison.metrics} == {"assumed"}
    assert all((figure.floor_percent or 0) > 9.99 for figure in comparison.metrics)
    smallest = comparison.configurations[0].figures["mean"].floor_percent
    (note,) = comparison.notes
    assert f"could confirm is {smallest:.1f}%" in note
    assert "quorumeter calibrate" in note


def floor(**deviation):
    """Return a noise floor of ten runs that was measured at k=0, and of the mean at k=1."""
    return NoiseFloor(
        created_at="2025-06-01T12:00:00.000Z",
        machine={"cpu": "Simulated CPU @ 2.0 GHz", "cores": 2, "memory_gib": 8.0},
        seed=1,
        runs=[f"writes/{number}" for number in range(10)],
        conditions={"trials": 3, "acks": ["memory"]},
        deviation={0: deviation, 1: {"mean": 0.0}},
    )


def test_calibrated_floor_stands_in_for_every_k(make):
    """The k that was calibrated has its own, the others the highest; what lacks has the default."""
    always = dict.fromkeys(STATISTICS, 5.0)
    calm = simulated.sweep([0, 1, 5], response_ms=always, service_ms=always)
    comparison = compare(make("base", calm), make("new", calm), floor(mean=0.03, p50=0.02))
    floors = {
        (cell.k, name): (figure.floor_percent, figure.floor_source)
        for cell, _, _, name, figure in comparison.rows
    }
    of_mean, of_p50 = (Calibrated(size, 10, 3).floor_percent((3, 3)) for size in (0.03, 0.02))
    assert floors[0, "mean"] == floors[5, "mean"] == (of_mean, "calibrated")
    assert floors[1, "mean"] == (1.0, "least")
    assert floors[5, "p50"] == (of_p50, "calibrated")
    assert floors[1, "p50"] == floors[0, "p99"] == (pytest.approx(10.0), "assumed")


def test_floor_of_memory_is_none_of_fsync(make):
    """Cells on disk keep the assumed floor, with a note; those in memory have the calibrated."""
    rows = [row | {"ack": ack} for ack in ("memory", "fsync") for row in simulated.sweep([1])]
    comparison = compare(make("base", rows), make("new", rows), floor(), margin_percent=5)
    sources = {
        (cell.ack, name): figure.floor_source for cell, _, _, name, figure in comparison.rows
    }
    assert (sources["memory", "mean"], sources["fsync", "mean"]) == ("trials", "assumed")
    assert any("quorumeter calibrate" in note for note in comparison.notes)


@pytest.mark.parametrize("conditions", [{}, {"trials": 0, "acks": ["memory"]}, {"trials": 3}])
def test_noise_floor_of_unknown_trials_or_acks_is_refused(tmp_path, conditions):
    """Whether it may be used depends on them."""
    path = tmp_path / "noise_floor.json"
    path.write_bytes(to_json(replace(floor(), conditions=conditions)))
    with pytest.raises(UnreadableRunError, match="Run quorumeter calibrate again"):
        read_noise_floor(path)


def test_noise_floor_is_read_as_it_was_written(tmp_path):
    """The file holds all of it, and knows its machine by its hardware."""
    path = tmp_path / "noise_floor.json"
    path.write_bytes(to_json(floor(mean=0.3)))
    assert read_noise_floor(path) == floor(mean=0.3)
    assert floor().is_of({**floor().machine, "kernel": "newer"})
    assert not floor().is_of({**floor().machine, "cores": 4})


@pytest.mark.parametrize("content", [None, b"", b"{}", b'{"schema": 1}', b"[1"])
def test_file_that_is_no_noise_floor_says_what_to_do(tmp_path, content):
    """None, an empty one, one that lacks fields, a torn one."""
    path = tmp_path / "noise_floor.json"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(UnreadableRunError, match="calibrate"):
        read_noise_floor(path)


@pytest.mark.parametrize("schema", [2, 4])
def test_noise_floor_of_another_schema_is_refused(tmp_path, schema):
    """Its numbers mean something else: up to 2 they were the largest differences of two runs."""
    path = tmp_path / "noise_floor.json"
    path.write_bytes(to_json(replace(floor(), schema=schema)))
    with pytest.raises(UnreadableRunError, match=f"schema {schema}.*calibrate again"):
        read_noise_floor(path)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"stamp": "saturated", "reason": "9 dropped"}, "NEW has the status saturated (9 dropped)"),
        (
            {"stamp": "invalid"},
            "NEW has the status invalid (a trial was rejected without a recorded reason)",
        ),
        (
            {"response_ms": {}, "achieved_rate": None, "operations": {"write": {"ok": 1_000}}},
            "NEW has no valid mean (one trial did not record it)",
        ),
    ],
)
def test_invalid_configuration_is_unknown_with_the_reason(make, changes, reason):
    """None of its metrics is compared, and a CI gate learns that the result is unknown."""
    rows = simulated.sweep([0, 1], trials=4)
    base, new = make("base", rows), make("new", changed(rows, 1, **changes))
    comparison = compare(base, new)
    assert set(verdicts(comparison, 1).values()) == {"unknown"}
    assert comparison.configurations[1].figures["mean"].reason == reason
    assert comparison.configurations[1].figures["mean"].base is not None
    assert comparison.has_uncompared_metrics
    assert "unknown" not in verdicts(comparison, 0).values()


def test_percentile_of_too_few_writes_is_unknown_and_no_gap_of_new(make):
    """With 40 writes per trial there is no p99 in either run; that is no loss."""
    base = make("base", simulated.sweep([1], writes=40))
    new = make("new", simulated.sweep([1], writes=40, seed=2))
    figure = compare(base, new).configurations[0].figures["p99"]
    assert figure.verdict == "unknown"
    assert re.fullmatch(r"BASE and NEW have no valid p99 \(.*1,000 .* 120\b.*\)", figure.reason)
    assert not compare(base, new).has_uncompared_metrics


def test_one_trial_is_quoted_but_not_judged(make):
    """Its mean is known, but a change has no interval."""
    base, new = make("base", simulated.sweep([1], 1)), make("new", simulated.sweep([1], 5))
    figure = compare(base, new).configurations[0].figures["mean"]
    assert figure.base is not None
    assert (figure.verdict, figure.change_percent) == ("unknown", None)
    assert figure.reason == "BASE has only one trial (a confidence interval requires 2)"
    assert compare(base, new).has_uncompared_metrics


def test_configurations_of_only_one_run_are_listed(make):
    """What cannot be paired is not lost; one that NEW lacks leaves a gate open."""
    base, new = make("base", simulated.sweep([0, 1])), make("new", simulated.sweep([1, 2]))
    comparison = compare(base, new)
    assert [cell.k for cell in comparison.configurations] == [1]
    assert [cell.k for cell in comparison.only_in_base] == [0]
    assert [cell.k for cell in comparison.only_in_new] == [2]
    assert comparison.has_uncompared_metrics
    assert not compare(new, make("both", simulated.sweep([1, 2, 3]))).has_uncompared_metrics


def test_rows_without_an_ack_take_that_of_their_manifest(make):
    """An old run in memory is paired with the memory configurations of one that measured both."""
    rows = simulated.sweep([1])
    both = [row | {"ack": ack} for ack in ("memory", "fsync") for row in rows]
    comparison = compare(make("base", rows, ack="memory"), make("new", both, ack="mixed"))
    assert [(cell.ack, cell.k) for cell in comparison.configurations] == [("memory", 1)]
    assert [cell.ack for cell in comparison.only_in_new] == ["fsync"]
    assert "acknowledgment level: memory in BASE, fsync and memory in NEW" in comparison.differences


def test_blocks_are_taken_in_their_order(make):
    """A run that was resumed has late rows of early blocks: they are sorted by time."""
    rows = simulated.sweep([1, 3], trials=8)
    cells = trials_by_configuration(make("run", rows[::2] + rows[1::2]))
    assert [[row.block for row in trials] for trials in cells.values()] == [list(range(8))] * 2


@pytest.mark.parametrize(
    ("rows", "manifest", "difference"),
    [
        ({"followers": 3}, {}, "number of followers: 5 in BASE, 3 in NEW"),
        ({"delay_ms": [0, 22]}, {}, "link delay: 0 to 100 ms in BASE, 0 to 22 ms in NEW"),
        ({"delay_model": "fifo"}, {}, "delay model: independent in BASE, fifo in NEW"),
        ({"duration_s": 8.0}, {}, "trial duration: 10 s in BASE, 8 s in NEW"),
        ({"operation": "read"}, {}, "operation: write in BASE, read in NEW"),
        ({}, {"ack": "fsync"}, "acknowledgment level: memory in BASE, fsync in NEW"),
        ({}, {"scenario": {"workload": "mixed"}}, "workload: writes in BASE, mixed in NEW"),
        ({}, {"machine": {"cores": 4}}, "cores: 2 in BASE, 4 in NEW"),
        ({}, {"versions": {"locust": "2.1"}}, "locust: 2.0 in BASE, 2.1 in NEW"),
    ],
)
def test_runs_that_are_not_alike_are_distinguished(make, rows, manifest, difference):
    """Each condition that must be equal is named with both its values, and nothing else is."""
    trials = simulated.sweep([1], trials=2)
    base = make("base", trials, versions={"locust": "2.0", "quorumeter": "1"})
    plain = {"versions": {"locust": "2.0", "quorumeter": "2"}, "seed": 99}
    new = make("new", [row | rows for row in trials], **(plain | manifest))
    assert compare(base, new).differences == [difference]


def differences_of(make, base, new):
    """Return how two runs with these scenarios differ."""
    rows = simulated.sweep([1])
    return compare(make("base", rows, scenario=base), make("new", rows, scenario=new)).differences


def test_settings_of_one_side_alone_are_no_difference(make):
    """An older version did not record them; seeds and names may differ."""
    settings = {"total_requests": 10**6, "seed": 1, "trials": 3, "name": "a", "processes": 2}
    other = {"total_requests": 10**6 + 1, "seed": 2, "trials": 5, "name": "b", "is_quick": True}
    assert differences_of(make, settings, other) == [
        "requests per trial: 1,000,000 in BASE, 1,000,001 in NEW"
    ]


def test_link_delay_is_listed_before_the_length_of_trials(make):
    """A page folds all notes but the first."""
    base, new = (
        make(str(n), simulated.sweep([1], warmup_s=n, duration_s=n, delay_ms=(0, n)))
        for n in (1, 2)
    )
    assert compare(base, new).differences[0].startswith("link delay")


@pytest.mark.parametrize(("ids", "known"), [("aa", True), ("a-", False), ("--", False)])
def test_machines_without_an_id_are_not_taken_for_one(make, ids, *, known):
    """Two containers of one image are alike in all that a run notes, on whatever hosts they ran."""
    base, new = (
        make(
            str(number),
            simulated.sweep([1], seed=number),
            machine={"cpu": "c", "machine_id": None if id_ == "-" else id_},
        )
        for number, id_ in enumerate(ids)
    )
    notes = [note for note in compare(base, new).notes if "machine ID" in note]
    assert len(notes) == (not known)


def test_run_against_itself_says_so(make):
    """A typing mistake would otherwise look like a store without any change."""
    base = make("base", simulated.sweep([1]))
    assert "BASE and NEW are the same run." in compare(base, base).notes


@pytest.mark.parametrize("ks", [[], [1], [1, 2], [2]])
def test_sentence_says_if_a_regression_may_be_hidden(make, ks):
    rows = simulated.sweep(ks, trials=5)
    comparison = compare(make("base", rows), make("new", changed(rows, 1, stamp="invalid")))
    assert ("inconclusive" in comparison.sentence) == (ks != [2])


def test_sentence_names_the_largest_change_for_the_worse(make):
    """What got worse comes first, latency before rate."""
    rows = simulated.sweep([1, 3], trials=5)
    worse = scaled([r for r in rows if r["k"] == 3], 1.5)
    better = scaled([r for r in rows if r["k"] == 1], 0.5)
    base, new = make("base", rows), make("new", [*better, *worse])
    headline = compare(base, new).sentence
    assert re.findall(r"\b\d+(?:\.\d)?", headline) == ["3", "50.0", "14", "4", "4"]
    assert re.match(r"The \w+ latency at k=1 is 100% higher in NEW", compare(new, base).sentence)


def test_sentence_counts_the_unclear_metrics(make):
    rows = simulated.sweep([1, 3], trials=5)
    slower = [simulated.scaled(row, 1.5 if row["k"] == 3 else 1.08) for row in rows]
    comparison = compare(make("base", rows), make("new", slower))
    unclear = [metric.verdict for metric in comparison.metrics].count("unclear")
    assert unclear > 1
    assert comparison.sentence.endswith(f"4 got worse, {unclear} are unclear and none improved.")


def test_sentence_of_a_rate_says_what_gets_done(make):
    """Less done is worse, more is better."""
    rows = simulated.sweep([1], trials=5)
    base, new = make("base", rows), make("new", changed(rows, 1, achieved_rate=49.9))
    less, more = compare(base, new).sentence, compare(new, base).sentence
    assert "50.0% lower" in less
    assert "100% higher" in more


def test_sentence_names_what_is_unclear(make):
    """More than noise but less than a restart may change: it does not claim that all is well."""
    rows = simulated.sweep([1], trials=3)
    base, new = make("base", rows), make("new", changed(rows, 1, achieved_rate=95.0))
    assert verdicts(compare(base, new), 1)[RATE] == "unclear"
    assert "although the throughput at k=1 is 4.8% lower" in compare(base, new).sentence


def uneven(make):
    """Return two runs with the same median at k=3, whose delays lie further apart in the second."""
    options: dict[str, Any] = {"trials": 4, "writes": 1_000, "cost_ms": 1.0}
    base = simulated.sweep([3], delay_ms=(10.0, 20.0), **options)
    return make("base", base), make("new", simulated.sweep([3], delay_ms=(0.0, 30.0), **options))


def test_longer_tail_at_the_same_median_is_a_regression(make):
    base, new = uneven(make)
    comparison = compare(base, new)
    assert comparison.has_regression
    assert verdicts(comparison, 3) | {"mean": "", "p95": ""} == {
        "mean": "",
        "p50": "within noise",
        "p95": "",
        "p99": "slower",
        TAIL: "wider",
        SPREAD: "wider",
        RATE: "within noise",
    }
    assert "p99" in comparison.sentence
    assert not compare(new, base).has_regression


@pytest.mark.parametrize(
    ("trials", "writes", "shapes"),
    [(3, 1_000, set()), (4, 249, {SPREAD}), (4, 24, set()), (4, 250, {SPREAD, TAIL})],
)
def test_shape_takes_four_trials_and_ten_samples_beyond_its_percentiles(
    make, trials, writes, shapes
):
    """Of either run; what has fewer is left out, and leaves no gap for a gate."""
    few = make("few", simulated.sweep([1], trials, writes=writes))
    many = make("many", simulated.sweep([1], 5, writes=1_000))
    for base, new in ((few, many), (many, few)):
        comparison = compare(base, new)
        assert comparison.configurations[0].figures.keys() & {SPREAD, TAIL} == shapes
        assert writes < 250 or not comparison.has_uncompared_metrics


def test_run_without_histograms_has_no_spread(make):
    """Its rows came from elsewhere: the metric is unknown, with a reason."""
    rows = simulated.sweep([1], trials=4, operations={"write": {"ok": 400}})
    figure = compare(make("base", rows), make("new", rows)).configurations[0].figures[SPREAD]
    assert (figure.verdict, figure.base) == ("unknown", None)
    assert figure.reason.startswith("BASE and NEW have no valid p50 (one trial did not record it)")


def test_margin_makes_known_metrics_unchanged(make):
    """Beside a calibration; without one no metric is, and a note says so."""
    rows = simulated.sweep([0], trials=4)
    base, new = make("base", rows), make("new", changed(rows, 0, achieved_rate=97.0))
    noise_floor = floor(**dict.fromkeys(FIGURES, 0.001))
    comparison = compare(base, new, noise_floor, margin_percent=60.0)
    assert set(verdicts(comparison, 0).values()) == {"no change"}
    assert "60%" in comparison.sentence
    assert comparison.margin_percent == 60.0
    assert not comparison.has_regression
    assert verdicts(compare(base, new, noise_floor, margin_percent=1.0), 0)[RATE] == "lower"
    assert set(verdicts(compare(base, new, noise_floor), 0).values()) == {"within noise", "lower"}
    blind = compare(base, new, margin_percent=60.0)
    assert "no change" not in verdicts(blind, 0).values()
    assert any("--margin" in note for note in blind.notes)


def test_json_is_what_was_found(make):
    """The file can be read back into the same comparison, with finite numbers only."""
    rows = changed(simulated.sweep(trials=2), 1, stamp="invalid")
    comparison = compare(
        make("base", rows), make("new", simulated.sweep(range(4), trials=2, seed=3))
    )
    assert msgspec.json.decode(to_json(comparison), type=Comparison) == comparison
    numbers = [end for f in comparison.metrics for end in f.change_percent or ()]
    assert numbers
    assert all(map(math.isfinite, numbers))


def test_negligible_increase_at_k0_decides_nothing_beside_the_cost_of_k(make):
    def run(name, ks, cost_ms):
        return make(name, simulated.sweep(ks, trials=5, cost_ms=cost_ms))

    comparison = compare(run("base", [0, 1], 0.2), run("new", [0, 1], 0.4))
    assert not comparison.has_regression
    assert not comparison.unconfirmed_increases
    assert comparison.sentence.startswith("No regression was found: the mean latency at k=1 went")
    assert compare(run("only", [0], 0.2), run("slower", [0], 0.4)).has_regression


@pytest.mark.parametrize(("share", "verdict"), [(0.0, "slower"), (0.19, "unclear")])
def test_increase_that_a_busier_machine_explains_is_not_confirmed(make, share, verdict):
    base = make("base", simulated.sweep([0], trials=9, cost_ms=10.0))
    new = make("new", simulated.sweep([0], trials=9, cost_ms=15.0, contention_share=share))
    metric = compare(base, new).configurations[0].figures["mean"]
    assert (metric.verdict, metric.is_large) == (verdict, True)


@pytest.mark.parametrize("stamp", ["ok", "machine-bound"])
def test_busy_machine_does_not_let_slower_links_pass(make, stamp):
    rows = simulated.sweep([0, 3], 9, delay_ms=(0.0, 122.0), contention_share=0.1, stamp=stamp)
    comparison = compare(make("base", simulated.sweep([0, 3], 9)), make("new", rows))
    assert comparison.has_regression or comparison.unconfirmed_increases


def test_costly_k_does_not_excuse_a_manifold_mean_at_k0(make):
    rows = simulated.sweep([0], cost_ms=6.0, stamp="machine-bound") + simulated.sweep([3])
    comparison = compare(make("base", simulated.sweep([0, 3])), make("new", rows))
    assert comparison.sentence.startswith("NEW may be worse: the mean latency at k=0 rose")


def test_lag_does_not_hide_a_lower_throughput(make):
    rows = simulated.sweep([1], rate=None, users=10)
    slower = changed(rows, 1, stamp="generator-bound", achieved_rate=50.0)
    assert compare(make("base", rows), make("new", slower)).has_uncompared_metrics


def test_busy_base_that_could_hide_a_regression_does_not_pass(make):
    busy = simulated.sweep([0], cost_ms=20.0, stamp="machine-bound", contention_share=0.5)
    comparison = compare(make("base", busy), make("new", simulated.sweep([0], cost_ms=20.0)))
    assert comparison.has_uncompared_metrics


@pytest.mark.parametrize("name", ["value_bytes", "record_count"])
def test_omitted_size_is_called_the_default(make, name):
    (difference,) = differences_of(make, {name: None}, {name: 100})
    assert "the default in BASE" in difference


def test_note_says_that_the_margin_skips_single_requests(make):
    run = make("base", simulated_custom.sweep(ks=[0]))
    comparison = compare(run, run, floor(**dict.fromkeys(FIGURES, 0.001)), margin_percent=50.0)
    assert any("--margin" in note for note in comparison.notes)


def test_local_and_existing_store_differ_only_in_their_deployment(make):
    base = make("base", simulated.sweep([1]))
    new = make("new", simulated.sweep([1], engine="attached"), engine="attached")
    assert compare(base, new).differences == ["deployment: local in BASE, attached in NEW"]


def test_command_of_the_application_is_not_shown(make):
    base, new = (
        make(word, simulated.sweep([1]), scenario={"custom": simulated_custom.LOCUSTFILE | app})
        for word in ("hunter2", "swordfish")
        for app in [{"app": f"DB_PASSWORD={word} ./serve {len(word)}"}]
    )
    assert compare(base, new).differences == ["application command"]
