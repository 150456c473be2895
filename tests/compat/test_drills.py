"""A drill that version 0.3.0 recorded during a restart of PostgreSQL."""

import json
import shutil
from pathlib import Path

import pytest

from tests.cluster.drill.in_process import quorumeter  # noqa: F401 - a fixture
from tests.cluster.drill.stock_postgres import running_chain
from tests.orchestration.engines.runbooks.stock import SECRET

# ruff: noqa: F811 - pytest passes the imported fixture

RUN = "drill/20261227T064143Z"
STORED = Path(__file__).parent / "31069aee" / RUN
SUMMARY = json.loads((STORED / "summary.json").read_bytes())


@pytest.fixture
def folder(tmp_path):
    return shutil.copytree(STORED, tmp_path / RUN, ignore=shutil.ignore_patterns("summary.json"))


def assert_results_are_kept(folder):
    summary = json.loads((folder / "summary.json").read_bytes())
    for name in SUMMARY.keys() - {"sentence", "outages"}:
        assert summary[name] == SUMMARY[name], name
    (outage,) = summary["outages"]
    assert outage.items() >= SUMMARY["outages"][0].items()


@pytest.mark.parametrize("command", [["report"], ["drill", "--resume"]], ids=" ".join)
def test_finished_drill_is_reported_again(folder, quorumeter, command):
    assert quorumeter(*command, folder).code == 0
    assert_results_are_kept(folder)


def test_drill_without_its_final_check_is_finished(
    folder, quorumeter, require_server, tmp_path, monkeypatch
):
    require_server("postgres")
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    monkeypatch.setattr("orchestration.commands.drill.cleanup.SEARCH_LIMIT_S", 0)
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
