"""Several engines on one page: what is compared, in which words, and what is not significant."""

import json
import re
from copy import replace
from types import SimpleNamespace

import msgspec
import pytest

from orchestration.analysis.links import same_links
from orchestration.config.request import SweepRequest
from orchestration.decide import compare_engines as engines_results
from orchestration.decide.compare_engines import (
    EnginesOptions,
    compare,
    compare_engines,
    document,
    is_resolved,
)
from orchestration.engines.etcd import ETCD
from orchestration.engines.interface import registry
from orchestration.engines.interface.engine import Program
from orchestration.errors import UsageError
from orchestration.latency.records.run import TrialRow
from tests.orchestration.decide.compare.answers import assert_short
from tests.orchestration.report import simulated
from tests.orchestration.requests import sweep_request


def slowed(run, by):
    """The same run on a store that takes longer by a factor."""
    scaled = (simulated.scaled(msgspec.to_builtins(row), by) for row in run.rows)
    rows = [msgspec.convert(row, TrialRow) for row in scaled]
    return replace(run, rows=rows)


def test_added_latencies_are_computed_within_an_engine(make_run):
    """Each k against the engine's own smallest k, whatever another engine takes."""
    quick = make_run(simulated.sweep(), engine="valkey")
    comparison = compare_engines([quick, slowed(quick, 3.0)])
    by_engine = [measured for measured in comparison.measured if measured.configuration.k == 1]
    prices = [
        measured.configuration.cost_ms.p50
        for measured in by_engine
        if measured.configuration.cost_ms
    ]
    assert len(prices) == 2
    assert prices[1] == pytest.approx(3.0 * (prices[0] or 0.0), rel=0.001)


def test_what_an_acknowledgment_means_is_the_engines(make_run):
    """And of our own store, wherever it ran."""
    runs = [make_run(simulated.sweep(), engine=name) for name in ("local", "postgres")]
    by_engine = {measured.engine: measured for measured in compare_engines(runs).measured}
    assert [*by_engine] == ["kv", "postgres"]
    assert "remote_write" in by_engine["postgres"].meaning
    assert "the follower has the write in memory" in by_engine["kv"].meaning
    assert [*compare_engines(runs).promises] == ["local", "postgres"]


def test_difference_within_that_of_the_clients_is_not_resolved(make_run):
    """A client library that takes long is in every response time."""
    run = make_run(simulated.sweep(), engine="valkey")
    quick = next(
        measured for measured in compare_engines([run]).measured if measured.configuration.k == 3
    )
    other = next(
        measured
        for measured in compare_engines([slowed(run, 2.0)]).measured
        if measured.configuration.k == 3
    )
    apart_ms = (other.configuration.response_ms.p50 or 0.0) - (
        quick.configuration.response_ms.p50 or 0.0
    )
    alike = [replace(measured, client_ms=0.1) for measured in (quick, other)]
    assert is_resolved(*alike)
    assert not is_resolved(alike[0], replace(other, client_ms=0.1 + apart_ms))
    assert not is_resolved(alike[0], replace(other, client_ms=None))


def test_order_names_all_engines_from_the_quickest_on(make_run):
    """With a sign that says whether that is known."""
    quick = make_run(simulated.sweep(), engine="valkey")
    slow = slowed(make_run(simulated.sweep(), engine="redis"), 2.0)
    comparison = compare_engines([slow, quick])
    ranking = engines_results.order_in_words(
        comparison.orders[3],
        [measured for measured in comparison.measured if measured.configuration.k == 3],
        1,
    )
    assert ranking.startswith("valkey ")
    assert " redis " in ranking
    assert engines_results.sentence(comparison).count("k=1") == 1


def test_sentence_names_the_step_that_was_measured(make_run):
    comparison = compare_engines([make_run(simulated.sweep([0, 3]), engine="valkey")])
    assert "0 to 3" in engines_results.sentence(comparison)


def test_first_sentence_gives_the_range_of_many_engines(make_run):
    run = make_run(simulated.sweep([0, 3]), engine="valkey")
    sentence = engines_results.sentence(compare_engines([slowed(run, by) for by in (2, 1, 3)]))
    least, most = map(float, re.findall(r"(\S+) ms", sentence))
    assert most == pytest.approx(3 * least, rel=0.01)


def test_answer_is_short(make_run):
    runs = [make_run(simulated.sweep([0, 1, 2]), engine=name) for name in registry.ENGINES]
    assert_short(document(compare_engines(runs)))


def test_doubtful_latency_is_shown_but_not_ranked(make_run):
    rows = simulated.sweep([0, 1], stamp="machine-bound")
    runs = [make_run(rows, engine="redis"), make_run(simulated.sweep([0, 1]), engine="valkey")]
    comparison = compare_engines(runs)
    page = document(comparison)
    (warning,), (doubtful, valid) = page.warnings, page.table.rows
    assert doubtful[1:] == tuple(text + warning.mark for text in valid[1:])
    assert not any(comparison.orders.values())
    assert page.judgements[-1].tone == "doubtful"
    assert "ms on redis" not in page.sentence
    assert [bar.fill for bar in page.chart.draw().axes[0].patches] == [False, False, True, True]


def test_remedy_names_no_option_that_only_a_sweep_has(make_run):
    cause = {"reason_code": "cpu_contention", "reason_values": {"share": 0.5}}  # it suggests --pin
    rows = [row | cause for row in simulated.sweep([0, 1], stamp="machine-bound")]
    (warning,) = document(compare_engines([make_run(rows, engine="redis")])).warnings
    assert warning.remedy == "For a remedy, see the report of that engine's sweep."


def test_two_runs_of_an_engine_stand_apart(make_run):
    """Each gets a unique name, and the warning that their loads differ comes first."""
    run = make_run(simulated.sweep(), engine="valkey")
    other = replace(run, rows=[replace(row, rate=7.0) for row in run.rows])
    comparison = compare_engines([run, other, run])
    assert [*dict.fromkeys(measured.engine for measured in comparison.measured)] == [
        "valkey", "valkey (2)", "valkey (3)",
    ]  # fmt: skip
    (warning,) = document(comparison).warnings
    assert "7 per second on valkey (2)" in warning.cause
    assert not document(compare_engines([run, run])).warnings


@pytest.mark.parametrize(
    ("delay_ms", "manifest", "condition"),
    [
        ((0.0, 5.0), {}, "link delay"),
        ((0.0, 100.0), {"scenario": {"workload": "mixed"}}, "workload"),
        ((0.0, 100.0), {"machine": {"machine_id": "another"}}, "machine ID"),
    ],
)
def test_runs_under_other_conditions_are_not_comparable(make_run, delay_ms, manifest, condition):
    first = make_run(simulated.sweep([0, 1]), engine="valkey")
    other = make_run(simulated.sweep([0, 1], delay_ms=delay_ms), engine="redis", **manifest)
    comparison = compare_engines([first, other])
    (warning,) = comparison.warnings
    assert warning.startswith(f"The runs are not comparable, because they differ in {condition}: ")
    assert document(comparison).judgements[-1].tone == "doubtful"


def test_settings_of_the_workload_are_compared_where_runs_have_them(make_run):
    small, large, old = (
        make_run(simulated.sweep([0, 1]), engine="valkey", scenario=scenario)
        for scenario in ({"value_bytes": [9, 9]}, {"value_bytes": [9_000, 9_000]}, {})
    )
    assert not compare_engines([small, old]).warnings
    assert compare_engines([small, large]).differences == [
        "value size: 9 bytes on valkey, 9,000 bytes on valkey (2)"
    ]


def test_links_are_compared_one_by_one(make_run):
    run = make_run(simulated.sweep([0, 1]), engine="valkey")

    def differences(links):
        other = replace(run, rows=[replace(row, links=links) for row in run.rows])
        return compare_engines([run, other]).differences

    assert not differences(same_links(2, (0.0, 100.0)))
    assert differences((*same_links(1, (0.0, 0.0)), *same_links(1, (100.0, 100.0)))) == [
        "link delay of follower 1: 0 to 100 ms on valkey, 0 ms on valkey (2)"
    ]


def test_all_loads_of_a_search_are_named(make_run):
    run = make_run(simulated.sweep([1]), engine="valkey")
    search = replace(run, rows=[*run.rows, *(replace(row, rate=7.0) for row in run.rows)])
    assert compare_engines([search]).loads == ["100 requests/s", "7 requests/s"]
    assert "several loads" in compare_engines([search]).warnings[0]


@pytest.mark.usefixtures("no_charts")
def test_run_without_trials_is_named(tmp_path, capsys):
    folders = [
        simulated.write_run(tmp_path / "full", simulated.sweep([0, 1]), engine="valkey"),
        simulated.write_run(tmp_path / "empty", [], engine="redis", run="writes/empty"),
    ]
    compare(folders, tmp_path / "out", is_quiet=True, is_json=True)
    (warning,) = json.loads(capsys.readouterr().out)["warnings"]
    assert "writes/empty (redis) is left out" in warning


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize("file", ["trials.jsonl", "set_aside.jsonl"])
def test_replicas_that_differ_are_a_violation(tmp_path, capsys, file):
    """Also after a discarded trial, since later trials can overwrite the keys."""
    folder = simulated.write_run(tmp_path / "run", simulated.sweep(), engine="valkey")
    row = simulated.trial(1, 3)
    row["parity"]["status"] = "mismatch"
    with (folder / file).open("a", encoding="utf-8") as rows:
        rows.write(f"{json.dumps(row)}\n")
    assert compare([folder], tmp_path / "out", is_quiet=True, is_json=True) == 1
    out, err = capsys.readouterr()
    assert json.loads(out)["warnings"] == ["The replicas differ on valkey."]
    assert "valkey has the outcome violated (the replicas differ)" in err


@pytest.mark.usefixtures("no_charts")
def test_comparison_with_a_skipped_k_is_inconclusive(tmp_path, capsys):
    skipped = {"skipped_quorums": [5], "planned_trials": 99}
    folder = simulated.write_run(tmp_path / "run", simulated.sweep(), engine="valkey", **skipped)
    assert compare([folder], tmp_path / "out", is_quiet=True, is_json=True) == 2
    assert "It skipped k=5" in capsys.readouterr().out


@pytest.mark.usefixtures("no_charts")
def test_comparison_without_valid_results_is_inconclusive(tmp_path, capsys):
    rows = simulated.sweep(stamp="machine-bound")
    folder = simulated.write_run(tmp_path / "run", rows, engine="valkey")
    assert compare([folder], tmp_path / "out", is_quiet=True, is_json=True) == 2
    assert "valid" in capsys.readouterr().err


def test_interrupted_run_is_named(make_run):
    rows = simulated.sweep(trials=2)
    run = make_run(rows, engine="valkey", status="interrupted", planned_trials=18)
    (warning,) = compare_engines([run]).warnings
    assert warning == "valkey: The run was interrupted after 12 of 18 trials."


def test_page_is_written_with_its_chart(tmp_path, capsys):
    """The results are also written as JSON."""
    folders = [
        simulated.write_run(tmp_path / name / "run", simulated.sweep(), engine=name)
        for name in ("valkey", "redis")
    ]
    assert compare(folders, tmp_path / "out", is_quiet=True, is_json=True) == 0
    page = tmp_path / "out" / "engines"
    assert {"report.html", "report.md", "engines.png", "engines.json"} <= {
        path.name for path in page.iterdir()
    }
    assert json.loads(capsys.readouterr().out) == json.loads((page / "engines.json").read_bytes())


@pytest.mark.parametrize("is_quiet", [False, True])
def test_duration_is_announced_before_the_first_sweep(tmp_path, monkeypatch, capsys, *, is_quiet):
    notes = []

    def sweep_all(*_, **__):
        notes.append(capsys.readouterr().err)
        return [], 0

    monkeypatch.setattr(engines_results, "sweep_all", sweep_all)
    order = EnginesOptions(request=SweepRequest(), engines=("kv",), seed=1, out=tmp_path)
    engines_results.run(order, is_quiet=is_quiet, is_json=False)
    assert notes[0].startswith("Measuring 1 engine will take about ") != is_quiet


def test_quiet_comparison_is_checked_before_the_first_sweep(tmp_path, monkeypatch):
    monkeypatch.setattr(engines_results, "sweep_all", lambda *_, **__: ([], 0))
    request = sweep_request(quorums="0-3")
    order = EnginesOptions(request=request, engines=("kv",), seed=1, out=tmp_path)
    with pytest.raises(UsageError, match="--k"):
        engines_results.run(order, is_quiet=True, is_json=False)


def test_list_of_delays_gives_the_number_of_followers(tmp_path):
    request = sweep_request(links=same_links(3, (0.0, 5.0)))
    order = EnginesOptions(request=request, engines=("kv",), seed=1, out=tmp_path)
    assert order.sweep_of("kv").cluster.to_spec().followers == 3


def test_each_engine_gets_the_sweep_that_it_can_have(tmp_path):
    """Sizes instead of k, no more than the k that it knows, delays only where links have them."""
    order = EnginesOptions(
        request=sweep_request(links=same_links(1, (0.0, 5.0))),
        engines=("kv",),
        seed=1,
        out=tmp_path,
    )
    every = {name: order.sweep_of(name).cluster for name in registry.ENGINES}
    assert {name: request.sizes for name, request in every.items() if request.sizes} == {
        "etcd": "1,3",
        "nats": "1,3",
    }
    assert every["mariadb"].quorums == "0-1"
    assert every["postgres"].quorums == "0-2"
    assert every["postgres"].links == same_links(1, (0.0, 5.0))
    assert every["etcd"].links == every["postgres"].links
    assert order.sweep_of("kv").seed == 1


def test_engine_that_cannot_start_here_is_refused_if_it_was_named(tmp_path, monkeypatch):
    """With the way to get it; without a name it is left out."""
    nowhere = Program("no-such-server", package="its-package")
    missing = replace(ETCD, program=nowhere)
    monkeypatch.setitem(registry.ENGINES, "etcd", missing)
    named = EnginesOptions(request=SweepRequest(), engines=("etcd",), seed=1, out=tmp_path)
    with pytest.raises(UsageError, match=r"Cannot start etcd on this machine\. .*its-package"):
        named.sweeps()
    assert "etcd" not in replace(named, engines=None).sweeps()


def test_changed_workload_file_is_named(make_run):
    first, second = (
        make_run(
            simulated.sweep([0, 1]),
            engine="postgres",
            scenario={"custom": {"kind": "pgbench", "path": "/srv/order.sql", "digest": digest}},
        )
        for digest in ("a" * 64, "b" * 64)
    )
    (warning,) = compare_engines([first, second]).warnings
    assert "contents of the workload file" in warning


def test_number_of_followers_is_named_also_in_the_headline(make_run):
    runs = [make_run(simulated.sweep([0, 1], n=n), followers=n) for n in (1, 3)]
    page = document(compare_engines(runs))
    (warning,) = page.warnings
    assert "number of followers: 1 on kv, 3 on kv (2)" in warning.cause
    assert "different conditions" in page.sentence


def test_headline_keeps_unequal_steps_apart(make_run):
    runs = [make_run(simulated.sweep(ks)) for ks in ([0, 1], [0, 4])]
    assert re.fullmatch(
        r"Waiting for one replica \(k=1\) increases median latency by \S+ ms on kv\. "
        r"Raising k from 0 to 4 increases median latency by \S+ ms on kv \(2\)\.",
        engines_results.sentence(compare_engines(runs)),
    )


def test_headline_names_unequal_acknowledgment_levels(make_run):
    rows = simulated.sweep([0, 1])
    runs = [make_run(rows, engine="valkey"), make_run(rows, engine="etcd", ack="fsync")]
    sentence = engines_results.sentence(compare_engines(runs))
    assert "on valkey (memory)" in sentence
    assert "on etcd (fsync)" in sentence


def test_table_and_chart_name_unequal_acknowledgment_levels(make_run):
    rows = simulated.sweep([0, 1])
    runs = [make_run(rows, engine="valkey"), make_run(rows, engine="postgres", ack="fsync")]
    comparison = compare_engines(runs)
    page = engines_results.document(comparison)
    (axes,) = engines_results.draw_engines(comparison, "").axes
    labels = ["valkey (memory)", "postgres (fsync)"]
    assert "The acknowledgment levels differ." in page.sentence
    assert [*page.table.columns[0].texts] == labels
    assert [label.get_text() for label in axes.get_yticklabels()] == labels


def test_headline_denies_an_effect_only_for_the_step_that_it_tested(make_run):
    """A near follower makes k=1 free, while k=2 waits for a far one."""
    rows = [*simulated.sweep([0, 1], delay_ms=(0.0, 0.0)), *simulated.sweep([2])]
    sentence = engines_results.sentence(compare_engines([make_run(rows)]))
    assert "raising k from 0 to 1" in sentence


def planned(tmp_path, capsys, engines, **options):
    """Return the scenarios of a dry run, and what it says about them."""
    request = sweep_request(**options)
    options = EnginesOptions(request=request, engines=engines, seed=1, out=tmp_path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(engines_results, "availability", lambda _: SimpleNamespace(why_not=""))
        engines_results.dry_run(options, is_json=True)
    out, err = capsys.readouterr()
    return json.loads(out)["scenarios"], " ".join(err.split())


@pytest.mark.usefixtures("as_if_installed")
@pytest.mark.parametrize(
    ("engine", "options", "quorums", "named"),
    [
        ("nats", {}, [0, 1], ""),
        ("nats", {"followers": 4, "quorums": "2"}, [2], ""),
        ("etcd", {"followers": 4, "quorums": "all"}, [0, 1, 2], ""),
        ("etcd", {"followers": 4, "quorums": "2-3"}, [2], "--k 2-3"),
        ("etcd", {"quorums": "2"}, [0, 1], "--k 2"),
        ("etcd", {"followers": 3}, [0, 1], "3 followers"),
        ("nats", {"followers": 6}, [0, 1, 2], "6 followers"),
        ("etcd", {"links": same_links(2, (5.0, 5.0))}, [0, 1], "--delay"),
    ],
)
def test_option_is_applied_or_named(tmp_path, capsys, engine, options, quorums, named):
    scenarios, said = planned(tmp_path, capsys, (engine,), **options)
    assert scenarios[engine]["quorums"] == quorums
    assert named in said if named else engine not in said


@pytest.mark.usefixtures("as_if_installed")
def test_engines_get_one_delay_model(tmp_path, capsys):
    links = same_links(1, (0.0, 20.0))
    scenarios, said = planned(tmp_path, capsys, ("kv", "postgres"), links=links)
    assert {scenario["delay_model"] for scenario in scenarios.values()} == {"fifo"}
    assert "fifo" in said
    scenarios, said = planned(tmp_path, capsys, ("kv",), links=links)
    assert scenarios["kv"]["delay_model"] == "independent"
    assert "fifo" not in said
