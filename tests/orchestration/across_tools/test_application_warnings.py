"""What a run noticed about the user's application reaches its report and the memo."""

import json

import pytest

from orchestration.cli.main import run
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep import report
from orchestration.latency.sweep.results import summarise
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.runs.folder import to_json
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration import FORMAT
from tests.orchestration.decide.advise.folders import Reports
from tests.orchestration.decide.advise.sweeps import BACKLOG, scheduled
from tests.orchestration.latency.saturate.documents import document_of
from tests.orchestration.latency.sweep.custom_reports import reported
from tests.orchestration.report import simulated_custom, simulated_search
from tests.orchestration.report.simulated_custom import SHOP, Request

pytestmark = pytest.mark.usefixtures("no_charts")


def warnings_in(document):
    return " ".join(map(str, document.warnings))


@pytest.mark.parametrize(
    ("times_s", "warning"),
    [([3, 14], ""), ([16], "took up to 16 s"), ([3, 20, 41.2, 17], "took up to 42 s")],
)
def test_slowest_recovery_from_an_overload_is_a_warning(tmp_path, capsys, times_s, warning):
    recoveries = [{"k": 1, "rate": 20, "within_s": each, "failed_checks": 1} for each in times_s]
    sweep = tmp_path / scheduled(Reports(tmp_path), 20)
    manifest = sweep / "manifest.json"
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"recoveries": recoveries}))
    simulated_search.summary_of(tmp_path / "search", simulated_search.STORES, recoveries=recoveries)
    texts = [warnings_in(document_of(tmp_path / "search"))]
    for command in ("report", "advise"):
        assert run([command, str(sweep)]) == 0
        texts.append(" ".join(capsys.readouterr().out.split()))
    for text in texts:
        assert (f"After an overload, the application {warning}" in text) == bool(warning)


@pytest.mark.parametrize(("buyers_pace", "is_named"), [(1.0, True), (6.0, False)])
def test_class_that_plain_locust_would_run_less_often_is_named(tmp_path, buyers_pace, is_named):
    tasks = {
        "users": 20,
        "due": {"Reader": 600, "Buyer": 400},
        "plain_pace": {"Reader": 9.0, "Buyer": buyers_pace},
    }
    *_, document = reported(tmp_path, simulated_custom.sweep(rate=100.0, users=None, tasks=tasks))
    text = warnings_in(document)
    assert ("In Locust itself" in text) == is_named
    assert ("Buyer ran 40% of the tasks. In Locust itself, it would run 10%" in text) == is_named


@pytest.mark.parametrize("error", ["http_404", "http_500"])
def test_failures_count_as_requests_and_a_refusal_may_be_expected(tmp_path, error):
    requests = {"GET /key": Request(1, errors_per_k=(error,))}
    *_, document = reported(tmp_path, simulated_custom.sweep(requests))
    columns = {column.heading: column.texts for column in document.table.columns}
    assert columns["requests"] == ["3,000", "3,003", "3,006"]
    assert columns["failed"] == ["0", "3", "6"]
    assert f'"GET /key" failed at k=1, 2 (9 {error})' in warnings_in(document)
    assert ("catch_response=True" in warnings_in(document)) == (error == "http_404")


def test_too_many_request_names_are_a_warning(tmp_path):
    *_, document = reported(tmp_path, simulated_custom.sweep(SHOP | {OTHER_REQUESTS: Request(0)}))
    assert "Group them with Locust's `name=`" in warnings_in(document)


def test_a_k_that_lost_its_follower_gets_no_verdict_on_its_capacity(tmp_path, capsys):
    sweep = tmp_path / scheduled(Reports(tmp_path), 20, {1: BACKLOG})
    manifest = sweep / "manifest.json"
    for skipped in ([], [1]):
        values = json.loads(manifest.read_text()) | {"skipped_quorums": skipped}
        manifest.write_text(json.dumps(values))
        run(["report", str(sweep)])
        text = " ".join(capsys.readouterr().out.split())
        assert ("not sustain" in text) == ("rate that each k sustains" in text) == (not skipped)


def test_requests_that_were_turned_away_are_not_called_a_backlog(tmp_path, capsys):
    sweep = tmp_path / scheduled(Reports(tmp_path), 20)
    trials = [json.loads(line) for line in (sweep / "trials.jsonl").read_text().splitlines()]
    values = {"failed": 70, "completed": 100}
    trials[0] |= {"stamp": "saturated", "reason_code": "overload_errors", "reason_values": values}
    (sweep / "trials.jsonl").write_text("".join(f"{json.dumps(trial)}\n" for trial in trials))
    run(["report", str(sweep)])
    text = " ".join(capsys.readouterr().out.split())
    assert "may not sustain 20 tasks/s, because requests timed out or were turned away" in text


@pytest.mark.parametrize(
    ("stored_format", "groups"),
    [
        (FORMAT, ["/checkout2", "/step-1", "/api/*/users", "/bills/*.pdf"]),
        (None, ["/*", "/step-1", "/api/*.0/users", "/bills/*.pdf"]),  # up to version 0.9.0
    ],
)
def test_only_a_request_that_was_never_measured_is_named(tmp_path, stored_format, groups):
    paths = ["/checkout2", "/step-1", "/api/1.0/users", "/bills/7.pdf"]
    requests = {f"GET {path}": Request(1) for path in paths}
    sent = [f"GET {group}" for group in (*groups, "/step-2")]
    rows = simulated_custom.sweep(requests, behavior={"names": sent})
    folder = simulated_custom.write_run(tmp_path, rows)
    (folder / "manifest.json").write_bytes(
        to_json(read_manifest(folder) | {"format": stored_format})
    )
    stored = read_run(folder)
    document = report.document(stored, summarise(stored))
    assert "The users sent `GET /step-2`, but never" in warnings_in(document)
