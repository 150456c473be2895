"""Every kind of doubt about a figure, through every command that reads a sweep."""

import ast
import json
import re
from pathlib import Path
from typing import get_args

import pytest

import orchestration
from orchestration.cli.main import run
from orchestration.latency.records.run import TrialStatus, read_run
from orchestration.latency.results.figure import NOT_MEASURED, Origin
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.marks import ORIGINS
from orchestration.latency.results.validity import Because, refusal
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.simulated_custom import Request

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("no_charts")]

PACKAGE = Path(orchestration.__file__).parent
TOOLS = ("cluster", "decide", "failover", "latency")
# They compute the figures, and the rest of the tools reads them.
BELOW_COMMANDS = ("measuring", "records", "results", "trials")
# Every latency is far below it, so only a doubt keeps it from passing.
LIMIT = "p99<10s"
DELAY_MS = (50.0, 60.0)


def failing(row, failed):
    errors = {"timeout": failed}
    write = row["operations"]["write"] | {"errors": errors}
    return row | {"errors": errors, "operations": {"write": write}}


def lagging(row):
    quick = simulated.trial(0, row["block"], n=2)
    write = row["operations"]["write"]
    service = quick["operations"]["write"]["histograms"]["service"]
    write = write | {"histograms": write["histograms"] | {"service": service}}
    return row | {"service_ms": quick["service_ms"], "operations": {"write": write}}


def of_reads(row):
    reads = {"operation": "read", "operations": {"read": row["operations"]["write"]}}
    return row | reads if row["block"] else row


# What each doubt does to a trial at k=1.
OF_STATUS = {
    status: lambda row, status=status: row | {"stamp": status, "reason": "as planted"}
    for status in get_args(TrialStatus)
    if status != "ok"
}
OF_REFUSAL = {
    "operations": of_reads,
    "samples": lambda row: simulated.trial(
        1, row["block"], n=2, delay_ms=DELAY_MS, writes=100, achieved_rate=99.8
    ),
    "absent": lambda row: row | {"response_ms": {}, "operations": {"write": {"ok": 1_000}}},
    "failures": lambda row: failing(row, 30),
    "generator": lagging,
}
DOUBTS = OF_STATUS | OF_REFUSAL
UPPER_BOUNDS = ("machine-bound", "generator-bound", "generator")


class Commands:
    """Runs each command on a sweep of k=0 and k=1, and returns its exit code and its output."""

    def __init__(self, root, capsys):
        self.root, self._capsys = root, capsys

    def write(self, name, change=None, **scenario):
        rows = simulated.sweep([0, 1], n=2, delay_ms=DELAY_MS)
        rows = [change(row) if change and row["k"] else row for row in rows]
        return simulated.write_run(
            self.root / name / "writes" / "20250601T120000Z",
            rows,
            followers=2,
            planned_trials=len(rows),
            scenario={"workload": "writes", "thresholds": [f"{LIMIT} at k=1"], **scenario},
        )

    def run(self, *words):
        code = run([str(word) for word in words])
        printed = self._capsys.readouterr()
        return code, " ".join(f"{printed.out} {printed.err}".split())

    def all_on(self, folder, base=None):
        base, out = base or self.write("base"), ("--out", self.root / "out")
        return {
            "sweep": self.run("report", folder),
            "compare": self.run("compare", base, folder, "--fail-on-regression"),
            "engines": self.run("compare-engines", base, folder, *out),
            "advise": self.run("advise", folder, "--require", LIMIT, *out),
        }

    def stored(self, path):
        return json.loads((self.root / "out" / path).read_text("utf-8"))


@pytest.fixture
def commands(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Commands(tmp_path, capsys)


def test_every_doubt_and_every_origin_has_a_case():
    assert {"stamp", *OF_REFUSAL} == {*get_args(Because)}
    assert {"measured", *ORIGINS} == {*get_args(Origin)}


def command_sources():
    """Yield each file of a command, with the name of the command's folder or module."""
    for tool in TOOLS:
        for path in (PACKAGE / tool).rglob("*.py"):
            command = path.relative_to(PACKAGE / tool).parts[0].removesuffix(".py")
            if command not in BELOW_COMMANDS:
                yield command, path


def test_every_command_that_judges_latencies_is_tested(commands):
    """`saturate` and `calibrate` read only the runs that they make, and have their own tests."""
    readers = {
        command.removeprefix("compare_")
        for command, path in command_sources()
        if any(
            name in path.read_text("utf-8")
            for name in ("configurations_of", "reported_conf", "values_of(")
        )
    }
    results = commands.all_on(commands.write("new"))
    assert readers - {"saturate", "calibrate"} == results.keys()
    assert {code for code, _ in results.values()} == {0}
    assert commands.stored("advice/advice.json")["options"][1]["answers"][0] == "met"


@pytest.mark.parametrize("doubt", UPPER_BOUNDS)
def test_upper_bound_passes_and_is_marked_everywhere(commands, doubt):
    results = commands.all_on(commands.write("new", DOUBTS[doubt]))
    assert [results[name][0] for name in ("sweep", "compare", "advise")] == [0, 0, 0]
    assert commands.stored("advice/advice.json")["options"][1]["answers"][0] == "met"
    engines = commands.stored("engines/engines.json")
    assert engines["measured"][-1]["cell"]["response_ms"]["p99"] is None
    for name, (_, text) in results.items():
        assert " * " in text, name


@pytest.mark.parametrize("doubt", [doubt for doubt in DOUBTS if doubt not in UPPER_BOUNDS])
def test_unbounded_figure_passes_nothing_and_is_marked_everywhere(commands, doubt):
    folder = commands.write("new", DOUBTS[doubt])
    trials = [row for row in read_run(folder).rows if row.k]
    assert refusal(trials, "p99").because == ("stamp" if doubt in OF_STATUS else doubt)
    results = commands.all_on(folder)

    is_breached = doubt == "saturated"
    assert results["sweep"][0] == (99 if is_breached else 2)
    assert results["compare"][0] == 2
    answer = commands.stored("advice/advice.json")["options"][1]["answers"][0]
    assert answer == ("missed" if is_breached else "unknown")
    engines = commands.stored("engines/engines.json")
    assert engines["measured"][-1]["cell"]["response_ms"]["p99"] is None
    if median := latency_figure(trials, "p50"):
        assert median.is_valid == (doubt == "samples")
        for name, (_, text) in results.items():
            assert median.is_valid or f" {median.mark} " in text, name


@pytest.mark.parametrize(
    ("change", "news"),
    [
        (lambda row: failing(row, 1), "3 timeout at k=1"),
        (lambda row: row | {"stall_ms": 1_500.0}, "stalled at k=1, for up to 1.50 s"),
    ],
    ids=["failures", "stall"],
)
def test_incident_that_invalidates_nothing_is_still_reported_everywhere(commands, change, news):
    for name, (code, text) in commands.all_on(commands.write("new", change)).items():
        assert (code, news in text) == (0, True), name


def test_doubt_about_p99_is_not_laid_to_the_medians_of_engines(commands):
    folder = commands.write("new", lambda row: row | {"receive_delay_ms": {"p99": 30.0}})
    assert (
        "* kv (2) (p99): the measured latency is an upper bound"
        in commands.all_on(folder)["engines"][1]
    )


def test_difference_that_a_busy_machine_made_is_marked_everywhere(commands):
    closed = {"rate": None, "users": 16, "n": 2, "delay_ms": (0.0, 1.0)}
    rows = [simulated.trial(k, b, cost_ms=5.0 + 2 * k, **closed) for b in range(3) for k in (0, 1)]
    folder = simulated.write_run(commands.root / "writes" / "20250601T120000Z", rows, followers=2)
    results = commands.all_on(folder, folder)
    assert "reflect a busy machine" in results["sweep"][1]
    assert "reflects a busy machine" in results["engines"][1]
    assert "increases median latency" not in results["engines"][1]
    assert re.search(r"\+2\.\d\?", results["advise"][1])
    assert commands.run("advise", folder)[0] == 2


def test_workload_that_did_not_wait_is_doubted_everywhere(commands):
    rows = simulated_custom.sweep({"GET /": Request(commits=0)}, is_log_unchanged=True)
    folder = simulated_custom.write_run(commands.root / "shop" / "20250601T120000Z", rows)
    results = commands.all_on(folder, folder) | {"advise": commands.run("advise", folder)}
    for name, (_, text) in results.items():
        assert "does not seem to wait for the quorum" in text, name


def test_handful_of_requests_meets_no_requirement(commands):
    rows = simulated.sweep([0, 1], n=2, writes=2)
    folder = simulated.write_run(commands.root / "writes" / "20250601T120000Z", rows, followers=2)
    code, text = commands.run("advise", folder, "--require", "mean<10s")
    assert (code, "too few samples" in text) == (2, True)
    assert commands.run("compare", folder, folder, "--fail-on-regression")[0] == 2


def test_derived_figures_are_not_shown_as_measured_anywhere(commands):
    for name, (_, text) in commands.all_on(commands.write("new", is_quick=True)).items():
        assert f"{NOT_MEASURED} {ORIGINS['derived']}" in text, name
        assert f"{NOT_MEASURED}5" in text or f"{NOT_MEASURED}+5" in text, name


@pytest.mark.parametrize(("succeeded", "failed"), [(50, 5), (0, 5)], ids=["often", "always"])
def test_rare_request_that_fails_at_one_k_is_named_everywhere(commands, succeeded, failed):
    def write(name, pay):
        usual = {"GET /": Request(commits=1, per_trial=2_000), "POST /pay": Request(3, 50)}
        rows = simulated_custom.sweep(usual, [0]) + simulated_custom.sweep(usual | pay, [1])
        return simulated_custom.write_run(commands.root / name / "shop" / "20250601T120000Z", rows)

    pay = Request(3, succeeded, errors_per_k=("http_500",) * failed)
    results = commands.all_on(write("new", {"POST /pay": pay}), write("base", {}))
    for name, (_, text) in results.items():
        assert '"POST /pay" failed at k=1 (15 http_500)' in text, name
    assert f"15 of {3 * (succeeded + failed)} `POST /pay` requests failed" in results["sweep"][1]
    assert results["compare"][0] == 2
    code, memo = commands.run("advise", commands.root / "new" / "shop" / "20250601T120000Z")
    assert code == 2
    assert "(k=1). In the sweep at this k, 15 of" in memo


def test_commands_read_figures_and_not_bare_numbers():
    """The bare numbers of a configuration are for other programs. A trial has only those."""
    found = set()
    for _, path in command_sources():
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if not isinstance(node, ast.Attribute):
                continue
            owner = ast.unparse(node.value)
            is_cost = owner.endswith("cost_ms") and not owner.endswith("shown_cost_ms")
            if (is_cost and node.attr != "against") or (
                node.attr == "response_ms" and "configuration" in owner
            ):
                found.add(path.relative_to(PACKAGE).as_posix())
    assert found == {"latency/sweep/files.py"}  # which writes them
