"""Drills, estimates and rehearsals of the versions that introduced their formats."""

import json
import shutil
from pathlib import Path

import pytest

from tests.cluster.drill.in_process import quorumeter  # noqa: F401 - a fixture
from tests.cluster.drill.stock_postgres import running_chain
from tests.compat.summaries import assert_contains
from tests.orchestration.engines.runbooks.stock import SECRET

# ruff: noqa: F811 - pytest passes the imported fixture

RUN = "drill/20261227T064143Z"
STORED = Path(__file__).parent / "31069aee" / RUN
SUMMARY = json.loads((STORED / "summary.json").read_bytes())


@pytest.fixture
def folder(tmp_path):
    return shutil.copytree(STORED, tmp_path / RUN, ignore=shutil.ignore_patterns("summary.json"))


def assert_results_are_kept(folder):
    assert_contains(json.loads((folder / "summary.json").read_bytes()), SUMMARY)


@pytest.fixture
def reported(tmp_path, quorumeter):
    """Reports a zipped run again, and returns its old and its new summary."""

    def report(archive, code=0):
        shutil.unpack_archive(Path(__file__).parent / archive, tmp_path / "run")
        path = tmp_path / "run" / "summary.json"
        old = json.loads(path.read_bytes())
        result = quorumeter("report", path.parent)
        assert result.code == code, result.err
        assert (path.parent / "report.html").is_file()
        return old, json.loads(path.read_bytes())

    return report


@pytest.mark.parametrize("version", ["d3518381", "f160bd3e"])
def test_estimate_keeps_its_results(version, reported):
    old, new = reported(f"{version}/estimate.zip")
    assert_contains(new, old)


@pytest.mark.parametrize("version", ["28a35b7f", "f160bd3e"])
def test_rehearsal_keeps_its_results(version, reported):
    old, new = reported(f"{version}/rehearsal.zip", code=99)
    if version == "f160bd3e":  # its command relied on a former default
        old["command"] += ["--ack", "memory"]
    assert_contains(new, old)


def test_rehearsal_with_the_applications_writes_keeps_its_results(reported):
    """Its failovers interrupted no commit, so they do not show that retries are safe."""
    old, new = reported("f8e61800/rehearsal.zip", code=99)
    for fault in old["faults"]:
        if fault["fault"] in {"crash", "read-only", "dead-host"}:
            fault["app_duplicates"] = None
    assert_contains(new, old)


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize("version", ["e9b54c1c", "9aa7a834", "f160bd3e"])
def test_drill_with_server_identities_keeps_its_results(version, reported):
    old, new = reported(f"{version}/drill.zip")
    assert_contains(new, old)


def test_drill_without_server_identities_keeps_its_results(reported):
    old, new = reported("f8e61800/drill.zip")
    assert_contains(new, old)


def test_request_log_keeps_its_results_and_gains_an_interval(reported):
    old, new = reported("d3518381/drill.zip")
    assert_contains(new, old)
    app = new["application"]
    assert 2 < app["downtime_at_least_s"] <= app["downtime_s"] <= app["downtime_at_most_s"] < 3


@pytest.mark.parametrize("command", [["report"], ["drill", "--resume"]], ids=" ".join)
def test_finished_drill_is_reported_again(folder, quorumeter, command):
    assert quorumeter(*command, folder).code == 0
    assert_results_are_kept(folder)


def test_drill_without_its_final_check_is_finished(
    folder, quorumeter, require_server, tmp_path, monkeypatch
):
    require_server("postgres")
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    monkeypatch.setattr("orchestration.failover.drill.live.cleanup.SEARCH_LIMIT_S", 0)
    events = folder / "events.jsonl"
    events.write_bytes(b"".join(events.read_bytes().splitlines(keepends=True)[:-1]))
    table = json.loads((folder / "manifest.json").read_bytes())["plan"]["table"]
    writes = map(json.loads, (folder / "history.jsonl").read_bytes().splitlines())
    rows = ", ".join(f"({write['key']})" for write in writes if write["outcome"] == "ok")
    with running_chain(tmp_path, 0) as servers:
        servers.query(0, f"CREATE TABLE {table} (n bigint PRIMARY KEY)")
        servers.query(0, f"INSERT INTO {table} VALUES {rows}")  # noqa: S608
        assert quorumeter("drill", servers.url(0), "--resume", folder).code == 0
        assert not servers.has(0, table)
    assert_results_are_kept(folder)
