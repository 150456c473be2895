"""Each outcome of a sweep has the badge and the exit code of its row in the manual."""

import re
from copy import replace
from pathlib import Path

import pytest

from orchestration.cli.main import run as quorumeter
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep import report
from orchestration.latency.sweep.cautions import REASONS, badge
from orchestration.latency.sweep.files import suite
from orchestration.latency.sweep.outcome import CONCLUSIONS, Status
from orchestration.latency.sweep.results import exit_code, summarise
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions, report_run
from tests.orchestration.latency.sweep.troubled import TROUBLES, Story, run_of
from tests.orchestration.report import simulated

MANUAL = Path(__file__).parents[4] / "docs" / "reference" / "measurement.md"
RECORDED = Path(__file__).parents[2] / "across_tools" / "recorded"
STORIES = {
    Status.REPLICAS_DIFFER: Story(at_k1="differs"),
    Status.FOLLOWER_MISSING: Story(at_k1="behind"),
    Status.REQUESTS_FAILED: Story("tasks", at_k1="failing"),
    Status.NO_RESULT: Story(at_k0="invalid"),
    Status.NO_WAIT: Story("no commits"),
    Status.OVERLOAD: Story("tasks", at_k1="overload"),
    Status.BACKLOG: Story("tasks", at_k1="backlog"),
    Status.FULL_MACHINE: Story("tasks", at_k1="full"),
    Status.OWN_CHECK: Story("users", at_k1="own check"),
    Status.TOO_FEW_REQUESTS: Story("few writes"),
    Status.NOISY: Story("noisy writes"),
    Status.INVALID_TRIAL: Story(at_k1="invalid"),
    Status.MARKED: Story(at_k1="undelivered"),
    Status.BUSY_MACHINE: Story("busy clients"),
    Status.VALID: Story(),
}


def tables_of_manual():
    """Return the exit code of each outcome, and the outcome of each reason."""
    section = MANUAL.read_text("utf-8").partition("## Outcomes")[2].partition("\n## ")[0]
    rows = re.findall(r"(?m)^\| ([a-z]+) \| (.+?) \| (.+?) \|$", section)
    codes = {outcome: int(last) for outcome, _, last in rows if last.isdigit()}
    return codes, {reason: outcome for outcome, reason, last in rows if not last.isdigit()}


def test_manual_lists_the_reasons_in_the_order_of_the_rules():
    rows = [
        (REASONS[status].format(where="k=1", follower="follower"), CONCLUSIONS[status])
        for status in Status
        if status is not Status.VALID
    ]
    assert [*tables_of_manual()[1].items()] == rows


@pytest.mark.parametrize(("status", "story"), STORIES.items())
def test_outcome_has_the_exit_code_of_its_row(status, story):
    summary = summarise(run_of(story))
    assert summary.outcome.status is status
    codes, outcomes = tables_of_manual()
    outcome, _, reason = badge(summary.outcome).text.removesuffix(")").partition(" (")
    assert outcome == summary.conclusion == outcomes.get(reason, "valid")
    assert exit_code(summary) == codes[outcome]


def test_failed_requests_begin_the_headline():
    summary = summarise(run_of(Story("tasks", at_k1="one request fails")))
    failure = "At k=1, 12 of 12 `POST /pay` requests failed"
    assert summary.title == f"{failure}, so this run is inconclusive"
    assert summary.headline.count("failed") == 1


def test_interruption_does_not_hide_an_overload():
    summary = summarise(run_of(Story("tasks", at_k1="overload", status="interrupted")))
    assert badge(summary.outcome)[1:] == (
        "overload (rate not sustained at k=1), incomplete (interrupted)",
        "bad",
    )


def test_mismatch_without_a_wait_says_once_that_nothing_is_guaranteed():
    run = run_of(Story("no commits"))
    differing = run_of(Story("no commits", at_k1="differs")).rows[-1]
    assert summarise(replace(run, set_aside=[differing])).headline == (
        "The replicas have different data, so this run gives no guarantee. "
        "The workload does not seem to wait for the quorum."
    )


def test_cost_of_the_headlines_request_is_a_result():
    """The reads dilute the cost of all requests together, which the marks then hide."""
    summary = summarise(read_run(RECORDED / "mostly-reads"))
    assert "raises the mean latency of `PUT /kv/order`" in summary.headline
    assert not summary.configurations[-1].shown_cost_ms.is_conclusive
    assert (summary.verdict, exit_code(summary), summary.next_command) == ("valid", 0, None)


def test_junit_has_an_error_if_no_trial_has_one_but_no_mean_is_valid(tmp_path):
    write = simulated.trial(1)["operations"]["write"] | {"errors": {"timeout": 30}}
    rows = [simulated.trial(1, block, operations={"write": write}) for block in range(3)]
    run = read_run(simulated.write_run(tmp_path, rows, scenario={"quorums": [1]}))
    summary = summarise(run)
    assert exit_code(summary) == 2
    assert [case.fault for case in suite(run, summary).cases] == ["error"]


def test_too_few_connected_followers_are_a_warning(tmp_path):
    rows = [simulated.trial(2, writes=50, quorum_setting={"k": 2, "followers": ["s1"]})]
    run = read_run(simulated.write_run(tmp_path, rows))
    warnings = [*map(str, report.document(run, summarise(run)).warnings)]
    assert any("too few followers are connected" in text for text in warnings)


@pytest.mark.usefixtures("no_charts")
def test_strict_says_that_it_caused_the_exit_code(tmp_path, capsys):
    rows = [row | (TROUBLES["busy"] if row["k"] == 0 else {}) for row in simulated.sweep([0, 3])]
    folder = simulated.write_run(tmp_path, rows)
    assert quorumeter(["report", str(folder)]) == 0
    assert "--strict" not in capsys.readouterr().err
    assert report_run(folder, RunOutcome("complete"), OutputOptions(is_strict=True)) == 2
    assert "With --strict" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("story", "thresholds", "code", "strict_code"),
    [
        (Story(), [], 0, 0),
        (Story(at_k1="busy"), [], 0, 2),
        (Story(at_k1="overload"), [], 99, 99),
        (Story(at_k1="full"), [], 2, 2),
        (Story(at_k1="overload"), ["p99<1s at k=0", "p99<1s at k=2"], 99, 99),
        (Story("tasks", "invalid", "overload"), [], 99, 99),
        (Story("tasks", at_k1="failing"), ["p95<1s at k=0"], 2, 2),
        (Story("tasks", at_k1="rarely failing"), [], 2, 2),
        (Story("tasks", at_k1="rarely failing"), ["errors<1%"], 0, 0),
        (Story("tasks", at_k1="rarely failing"), ["errors<1% at k=0"], 2, 2),
        (Story("tasks", at_k1="rarely failing"), ["errors=0"], 99, 99),
        (Story("tasks", at_k1="one request fails"), ["errors<1%"], 2, 2),
        (Story("tasks", at_k1="mostly failing"), ["errors<1%"], 2, 2),
        (Story(), ["p99<1s"], 0, 0),
        (Story(), ["p99<1s", "p99<1s at k=2"], 2, 2),
        (Story(), ["p99<1s", "p99<1s at k=2", "p99<1ms"], 99, 99),
        (Story(at_k1="behind"), ["p99<1s"], 2, 2),
        (Story(at_k1="behind"), ["p99<1ms"], 99, 99),
        (Story(at_k1="differs"), ["p99<1us"], 1, 1),
    ],
)
def test_violation_goes_before_a_breach_and_that_before_a_doubt(
    story, thresholds, code, strict_code
):
    run = run_of(story)
    scenario = run.manifest.scenario | {"thresholds": thresholds}
    summary = summarise(replace(run, manifest=replace(run.manifest, scenario=scenario)))
    assert (exit_code(summary), exit_code(summary, is_strict=True)) == (code, strict_code)


@pytest.mark.parametrize(
    ("workload", "text"), [("users", "leaves most of that out"), ("tasks", "include that")]
)
def test_warning_says_whether_the_latencies_include_a_stall(workload, text):
    run = run_of(Story(workload, at_k1="stall"))
    warnings = map(str, report.document(run, summarise(run)).warnings)
    (warning,) = (each for each in warnings if "stalled" in each)
    assert text in warning


def test_doubt_about_the_wait_does_not_hide_a_backlog():
    summary = summarise(run_of(Story("no commits", at_k1="backlog")))
    assert summary.outcome.status is Status.NO_WAIT
    assert "k=1 may not sustain" in summary.headline
