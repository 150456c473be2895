"""Every part that a released version documented still runs a measurement."""

import io
import re

import pytest
from rich.console import Console

from tests.bench import __main__ as main
from tests.bench import peers, recorder, turns
from tests.bench.part import Bench
from tests.docs.pages import ROOT, table_after

RELEASED_PARTS = (
    *("start", "speed", "durability", "etcd", "redis", "reads", "failover", "storage", "damage"),
    *("theory", "generator", "links", "drivers", "recorder", "histories", "saturate", "growth"),
)


def run_part(name, folder):
    """Run one round of a part, and return its output."""
    output = io.StringIO()
    main.run_parts({name: main.PARTS[name]}, Bench(Console(file=output, width=200), folder, 1, 1))
    return output.getvalue()


@pytest.mark.parametrize("name", RELEASED_PARTS)
def test_released_part_resolves_to_its_own_measurement(name):
    assert main.make_parser().parse_args(["--parts", name]).parts == [name]
    assert main.PARTS[name].measure.__name__ == f"measure_{name}"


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


@pytest.mark.parametrize(("factor", "verdict"), [(1, "met"), (1.01, "missed")])
def test_recorder_detects_wrong_percentiles(factor, verdict, tmp_path, monkeypatch):
    add = recorder.LatencyCounts.add
    monkeypatch.setattr(recorder.LatencyCounts, "add", lambda self, ns: add(self, int(ns * factor)))
    monkeypatch.setattr(recorder, "ACCURACY_SAMPLES", 200_000)
    monkeypatch.setattr(recorder, "MEMORY_SAMPLES", recorder.CHUNK)
    assert re.search(rf"Largest error.*: {verdict}\.", run_part("recorder", tmp_path))
