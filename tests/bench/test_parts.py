"""Every part that a released version documented still runs a measurement."""

import io
import re
from pathlib import Path

import pytest
from rich.console import Console

from orchestration.engines.interface.registry import ENGINES
from tests.bench import __main__ as main
from tests.bench import against, peers, recorder, turns
from tests.bench.part import Bench
from tests.bench.tree import Tree
from tests.docs.pages import ROOT, table_after

# Each part, and words that stand above or before its results.
RELEASED_PARTS = {
    "start": "Startup",
    "speed": "In memory",
    "durability": "sync",
    "etcd": "relative to etcd",
    "redis": "relative to Redis",
    "reads": "Entries replicated per second",
    "failover": "Time from promotion",
    "storage": "Commit latency",
    "damage": "corrupted copies",
    "theory": "Expected range",
    "generator": "Writes to a leader",
    "links": "postgres",
    "drivers": "Load generator's p50",
    "recorder": "Largest error",
    "histories": "Peak memory",
    "saturate": "relative to wrk",
    "growth": "connections",
}
# The full sizes take minutes for each part.
SMALL = {
    "damage.ATTEMPTS": 2,
    "drivers.ENGINES": {"kv": ENGINES["kv"]},
    "drivers.WRITE_QUORUMS": (1,),
    "failover.FEW_KEYS": 10,
    "failover.MANY_KEYS": 100,
    "growth.AXES": {
        "followers": (1, 2),
        "value_bytes": (16, 256),
        "connections": (1, 4),
        "keys": (100, 1_000),
    },
    "growth.CHART": Path("growth.png"),
    "histories.OPERATIONS": 1_000,
    "predictions.DELAYED_ENGINES": ("postgres",),
    "predictions.DURATION_FACTOR": 1,
    "recorder.ACCURACY_SAMPLES": 200_000,
    "recorder.MEMORY_SAMPLES": recorder.CHUNK,
    "saturate.CONNECTIONS": (16,),
    "saturate.FOLLOWERS": 1,
    "saturate.WRITE_QUORUMS": (1,),
    # wrk meets its limit even on a busy machine, and the search ends at once.
    "saturate.MAX_P99_MS": 60_000,
    "saturate.SLO": "p99 < 1us",
    "storage.COMMITS": 10,
    "storage.SPIN_S": 0.1,
    "turns.LONGEST_REST_S": 0,
}


def run_part(name, folder):
    """Run one round of a part, and return its output."""
    output = io.StringIO()
    main.run_parts({name: main.PARTS[name]}, Bench(Console(file=output, width=200), folder, 1, 1))
    return output.getvalue()


@pytest.mark.parametrize("name", RELEASED_PARTS)
def test_released_part_prints_its_measurements(
    name, tmp_path, monkeypatch, require_server, require_program
):
    assert main.make_parser().parse_args(["--parts", name]).parts == [name]
    for program in main.PARTS[name].programs:
        require_program(program)
    for engine in main.PARTS[name].engines:
        require_server(engine)
    for constant, value in SMALL.items():
        monkeypatch.setattr(f"tests.bench.{constant}", value)
    monkeypatch.chdir(tmp_path)  # `growth` writes a chart
    _heading, *results = run_part(name, tmp_path).splitlines()
    assert re.search(rf"{RELEASED_PARTS[name]}.*\d", "\n".join(results), re.DOTALL)


@pytest.mark.parametrize("names", ["nosuch", "etcd,nosuch", "", "etcd,", "ETCD", "etcd redis"])
def test_unknown_part_is_an_error(names, capsys):
    with pytest.raises(SystemExit) as stopped:
        main.make_parser().parse_args(["--parts", names])
    assert stopped.value.code == 2
    assert "Choose from: start, speed" in " ".join(capsys.readouterr().err.split())


@pytest.mark.smoke
def test_documentation_lists_every_part():
    rows = table_after(ROOT / "docs" / "store" / "benchmarks.md", "Parts")
    assert [name.strip("`") for row in rows for name in row[0].split(", ")] == list(main.PARTS)


@pytest.mark.parametrize("name", ["etcd", "redis", "links"])
def test_missing_server_is_an_error_only_for_a_requested_part(name, monkeypatch):
    monkeypatch.setattr(main, "why_unavailable", lambda engine: f"Install {engine}.")
    output = io.StringIO()
    console = Console(file=output)
    with pytest.raises(SystemExit, match=f"Cannot run the part {name}. Install "):
        main.select_parts(["start", name], console)
    assert list(main.select_parts(None, console)) == [
        part for part in main.PARTS if part not in {"etcd", "redis", "links"}
    ]
    assert f"Skipping the part {name}." in output.getvalue()


def test_start_reports_both_times(tmp_path):
    output = run_part("start", tmp_path)
    assert re.search(r"Startup\D+\d+\.\d\d", output)
    assert re.search(r"Shutdown\D+\d+\.\d\d", output)


def test_peers_prints_a_ratio_for_each_peer(tmp_path, monkeypatch, require_server, require_program):
    require_server("postgres")
    require_program("wrk")
    monkeypatch.setattr(peers, "CLIENTS", (16,))
    monkeypatch.setattr(turns, "LONGEST_REST_S", 0)
    output = run_part("peers", tmp_path)
    # Beside other tests, a peer can get so little CPU time that the ratio has any size.
    assert re.search(r"relative to bare libpq .*: [\d,]+\.\d\d\. Target .* 0\.9", output)
    for name in ("pgbench", "wrk"):
        assert re.search(rf"relative to {name} .*: [\d,]+\.\d\d\.\n", output)
    for name, target in (("Locust with psycopg", 4), ("FastHttpUser", 7)):
        assert re.search(rf"CPU second relative to {name} .*\d\. Target .* {target}\)", output)


def test_against_measures_the_load_generator_of_each_tree(tmp_path, require_server):
    require_server("postgres")
    trees = [Tree("old", (ROOT,)), Tree("new", (ROOT,))]
    figures = against.measure_round(Bench(Console(), tmp_path, 1, 1), trees, ["peers"])
    for tree in trees:
        assert figures[tree].keys() == {"kv_generator_us", "postgres_generator_us"}
        assert figures[tree].keys() <= against.FIGURES.keys()


def test_against_refuses_a_part_that_it_cannot_compare(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["bench", "--against", "HEAD", "--parts", "peers,damage"])
    with pytest.raises(SystemExit):
        main.parse_options()
    assert "compares only the parts speed, etcd and peers" in capsys.readouterr().err


@pytest.mark.parametrize(("factor", "verdict"), [(1, "met"), (1.01, "missed")])
def test_recorder_detects_wrong_percentiles(factor, verdict, tmp_path, monkeypatch):
    add = recorder.LatencyCounts.add
    monkeypatch.setattr(recorder.LatencyCounts, "add", lambda self, ns: add(self, int(ns * factor)))
    monkeypatch.setattr(recorder, "ACCURACY_SAMPLES", 200_000)
    monkeypatch.setattr(recorder, "MEMORY_SAMPLES", recorder.CHUNK)
    assert re.search(rf"Largest error.*: {verdict}\.", run_part("recorder", tmp_path))
