"""The three answers with which an application's memo begins, and the limits of rehearsals."""

import copy
import zipfile
from copy import replace
from pathlib import Path

import pytest

from orchestration import shell
from orchestration.decide.advise.choice.decision import Status, decide
from orchestration.errors import ExitCode
from orchestration.failover.rehearsal.records import CheckedWrites
from orchestration.failover.rehearsal.results import read as read_rehearsal
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise.folders import FAULTS, SHOP, Reports
from tests.orchestration.decide.advise.rehearsed import (
    CRASH,
    NO_QUORUM,
    OTHER_WORKLOAD,
    STUCK,
    advice_on,
    advice_on_runs,
    rehearsal_of,
)
from tests.orchestration.decide.advise.sweeps import BACKLOG, scheduled
from tests.orchestration.engines.runbooks.memos import memo_of
from tests.orchestration.failover.rehearsal.simulated import Behavior, save, storing
from tests.orchestration.report import simulated_custom

QUESTIONS = ["Cost", "Carries the load", "Survives a failover"]
ORDERS = CheckedWrites(request="POST /cart", acknowledged=48, met_fault=5, lost=0, duplicates=0)
STORED = replace(CRASH, writes=[ORDERS], app_lost=0, app_duplicates=0)
DOUBLED = replace(STORED, writes=[replace(ORDERS, duplicates=3)], app_duplicates=3)
NOT_RETRIED = replace(STORED, untested_retries=[ORDERS.request], app_duplicates=None)
UNCLEAR = replace(STORED, outcome="inconclusive")
OTHERS = [replace(STORED, fault=fault) for fault in FAULTS[1:]]
UNCHECKED = [replace(CRASH, fault=fault) for fault in FAULTS[1:]]


@pytest.fixture(scope="module")
def sweep(tmp_path_factory):
    reports = Reports(tmp_path_factory.mktemp("reports"))
    run = read_run(reports.root / scheduled(reports, 20, custom=SHOP))
    run.rows[:] = [row for row in run.rows if row.k < 2]
    return run


def survival(advice):
    return advice.answers.failover


def test_memo_says_yes_and_nothing_contradicts_it(sweep):
    advice = advice_on(sweep, [STORED, *OTHERS])
    memo = memo_of(advice)
    assert [*memo.results][:3] == QUESTIONS
    assert memo.results["Carries the load"].startswith("Yes, at the sweep's 20 tasks/s")
    assert memo.results["Survives a failover"] == (
        "Yes. In a local rehearsal, it recovered from crash, read-only, dead-host, silent-follower "
        "and no-quorum. Checked writes: all 240 stored."
    )
    assert survival(advice).checked_writes == 240
    assert decide(advice).status is not Status.UNTESTED
    assert "were not tested" not in memo.answer
    assert "quorumeter drill" in memo.answer


@pytest.mark.parametrize(
    ("newest_first", "expected", "words"),
    [
        ([], "unknown", "`quorumeter rehearse --engine postgres -f "),
        ([[CRASH, *UNCHECKED]], "met", "Yes, but its writes were not checked."),
        ([[NOT_RETRIED, *OTHERS]], "met", "240 found; retries not tested"),
        ([[STORED, *UNCHECKED]], "met", "others not checked"),
        ([OTHERS], "unknown", "Not rehearsed: crash"),
        ([[STORED]], "unknown", "Not rehearsed: read-only, dead-host, silent-follower and"),
        ([[UNCLEAR, *OTHERS]], "unknown", "quorumeter rehearse"),
        ([[UNCLEAR], [STORED, *OTHERS]], "unknown", "had no clear result in crash"),
        ([[STUCK, NO_QUORUM]], "missed", "failed in crash, and recovered from no-quorum"),
        ([[DOUBLED]], "missed", "failed in crash"),
        ([[STORED], [DOUBLED, *OTHERS]], "met", "all 240 stored"),
        ([[STUCK], [STORED]], "missed", "failed in crash."),
    ],
)
def test_survival_is_what_the_rehearsals_observed(sweep, newest_first, expected, words):
    failover = survival(advice_on(sweep, *newest_first))
    assert failover.answer == expected
    assert words in failover.text


@pytest.mark.parametrize(
    "other", [{"k": 2}, {"k": 0}, {"app": "./x"}, {"workload": OTHER_WORKLOAD}]
)
def test_pass_under_other_conditions_decides_nothing(sweep, other):
    run = replace(rehearsal_of(0, [STORED, *OTHERS], sweep.manifest.custom), **other)
    advice = advice_on_runs(sweep, [run], "app_lost=0")
    assert survival(advice).answer == "unknown"
    assert advice.chosen is None
    if "k" in other:
        assert f"It was rehearsed only at k={run.k}." in survival(advice).text


@pytest.mark.parametrize(("successes", "is_named"), [((40, 12, 7), True), ((40, 31, 30), False)])
def test_yes_names_the_request_that_was_confirmed_least_often(sweep, tmp_path, successes, is_named):
    (crash,) = read_rehearsal(save(tmp_path, {"crash": Behavior()})).faults
    kinds = crash.drill.application.kinds
    kinds[:] = [replace(kinds[0], name=f"POST /{times}", streak=times) for times in successes]
    line = memo_of(advice_on(sweep, [crash, *OTHERS])).results["Survives a failover"]
    assert line.startswith("Yes")
    assert ("could still fail" in line) == is_named
    assert (
        "`POST /7` was sent only 7 times after its last error, so up to 35%" in line
    ) == is_named


def test_memo_has_the_cost_of_the_slowest_request_and_the_users_rate(reports, answer):
    """A checkout takes 3.2 ms and commits five times, each of which waits for 4 ms."""
    reports.of_scenario(scheduled(reports, 20), "shop.toml")
    Path("shop.toml").write_text("load.rate = 90")
    result = answer("--scenario=shop.toml", "--writes-per-s=15")
    assert (result.code, result.k) == (0, 1)
    lines = result.memo.results
    assert lines["Cost"].startswith(
        "`POST /checkout` +20.0 ms on average (23.2 ms in total) at 20 tasks/s"
    )
    assert lines["Carries the load"].startswith("Yes, at your 15 tasks/s (about 30.0 requests/s")


def test_newer_rehearsal_at_another_k_does_not_replace_a_pass(sweep):
    older = rehearsal_of(1, [STORED, *OTHERS], sweep.manifest.custom)
    advice = advice_on_runs(sweep, [replace(older, run="rehearsal/2", k=2), older])
    assert survival(advice).answer == "met"
    assert older.run in advice.runs


@pytest.mark.parametrize(
    ("result", "limit", "exit_code"),
    [
        (STORED, "app_lost=0 and app_duplicates=0", ExitCode.OK),
        (DOUBLED, "app_duplicates=0", ExitCode.BREACHED),
        (DOUBLED, "app_duplicates<4", ExitCode.OK),
        (NOT_RETRIED, "app_duplicates=0", ExitCode.UNKNOWN),
        (CRASH, "app_lost=0", ExitCode.UNKNOWN),
        (UNCLEAR, "app_lost=0", ExitCode.UNKNOWN),
        (replace(STORED, fault="no-quorum"), "app_lost=0", ExitCode.UNKNOWN),
        (STORED, "app_downtime<1m", ExitCode.UNKNOWN),
        (STORED, "app_errors<1000", ExitCode.UNKNOWN),
    ],
)
def test_limits_of_rehearse(sweep, result, limit, exit_code):
    advice = advice_on(sweep, [result], require=limit)
    assert decide(advice).exit_code is exit_code
    assert advice.chosen != 0


def test_stored_rehearsal_decides_data_loss_and_can_be_repeated(sweep, tmp_path):
    with zipfile.ZipFile(Path(__file__).parents[3] / "compat/f8e61800/rehearsal.zip") as archive:
        archive.extractall(tmp_path)
    run = read_rehearsal(next(tmp_path.rglob("manifest.json")).parent)
    run = replace(run, app="./shop", workload=sweep.manifest.custom)
    advice = advice_on_runs(sweep, [run], "lost=0 and rpo<1s")
    assert advice.chosen == 1
    assert shell.join(run.command) in memo_of(advice)["How to repeat"]
    assert "--app" in run.command


@pytest.mark.parametrize(("partly_stored", "chosen"), [(2, 1), (1, None)])
def test_partly_stored_writes_fail_the_application_but_not_the_quorum(
    sweep, tmp_path, partly_stored, chosen
):
    found = {"stored_in": ["feed", "orders"], "partly_missing_in": ["feed"]}
    behavior = storing(lost=2, found=found | {"partly_stored": partly_stored})
    run = read_rehearsal(save(tmp_path / "run", {"crash": behavior}))
    run = replace(run, app="./shop", workload=sweep.manifest.custom)
    advice = advice_on_runs(sweep, [run], "lost=0")
    assert (advice.chosen, survival(advice).answer) == (chosen, "missed")
    assert "stored in `orders` but missing from `feed`" in survival(advice).text
    assert ("of 200 lost" in survival(advice).text) == (chosen is None)


@pytest.mark.parametrize(("limit", "expected"), [("rpo<1s", "missed"), ("rpo<9s", "met")])
def test_rpo_is_the_span_that_a_drill_lost(reports, answer, limit, expected):
    reports.drill(0, lost_s=2)
    assert answer("--require", limit).advice["options"][0]["answers"] == [expected]


@pytest.mark.parametrize(
    ("behind", "option", "expected", "said_once"),
    [
        ({1: BACKLOG}, "--require=mean<1ms", "missed", "the sweep at 20 tasks/s"),
        ({}, "--writes-per-s=30", "unknown", "--rate 30"),
        ({}, "--require=further_losses>=5", "met", "the sweep's 20 tasks/s"),
    ],
)
def test_answers_are_on_k_1_if_no_quorum_is_recommended(
    reports, answer, behind, option, expected, said_once
):
    scheduled(reports, 20, behind)
    result = answer(option)
    assert [*result.memo.results][:3] == [f"{question} at k=1" for question in QUESTIONS]
    assert result.advice["answers"]["postgres"]["load"]["answer"] == expected
    assert result.memo.answer.count(said_once) == 1


@pytest.mark.parametrize(
    ("light_ms", "cost"),
    [
        ({}, "Not known"),
        ({"POST /cart": 203.0, "GET /products": 103.0}, "`POST /cart` +200 ms and `GET /products`"),
        ({"POST /cart": 103.0}, "`POST /cart` +100 ms without a queue"),
    ],
)
def test_cost_in_an_overload_comes_only_from_a_light_load(reports, answer, light_ms, cost):
    queued_ms = {"POST /cart": 900.0, "POST /checkout": 4_000.0}
    scheduled(reports, 20, {1: BACKLOG | {"fastest_ms": queued_ms, "unqueued_ms": light_ms}})
    assert answer("--require=mean<1ms").memo.results["Cost at k=1"].startswith(cost)


@pytest.mark.parametrize(
    ("limit", "exit_code", "words"),
    [
        ("app_downtime<1s", 99, "`app_downtime<1s` was not met (measured: "),
        ("app_downtime<1m", 0, "It met `app_downtime<1m` there."),
    ],
)
def test_rehearsal_decides_a_limit_of_the_scenario(reports, answer, limit, exit_code, words):
    reports.of_scenario(scheduled(reports, 20, custom=SHOP), "shop.toml")
    reports.rehearsal()
    Path("shop.toml").write_text(f'require = ["{limit}"]')
    result = answer("--scenario=shop.toml")
    assert (result.code, words in result.memo.answer) == (exit_code, True)


def test_no_says_what_was_carried(reports, answer):
    scheduled(reports, 20, {k: BACKLOG | {"achieved_rate": 18.0} for k in (1, 2)})
    line = answer("--writes-per-s=20").memo.results["Carries the load at k=1"]
    assert "It completed 18.0 requests/s" in line
    assert line.endswith("At k=0, it carries that load.")


def test_users_rate_is_stated_once(reports, answer):
    scheduled(reports, 20)
    assert answer("--writes-per-s=15").memo.answer.count("15 tasks/s") == 1


def test_closed_loop_does_not_show_that_a_load_is_carried(reports, answer):
    reports.sweep(row={"offered_rate": 6.3, "achieved_rate": 6.3})
    line = answer().memo.results["Carries the load"]
    assert line.startswith("Not known.")
    assert "6.30 requests/s" in line


def test_drill_without_the_application_can_only_say_no(reports, answer):
    reports.sweep()
    for lost_s, expected in ((0, "unknown"), (2, "missed")):
        reports.drill(1, lost_s=lost_s)
        assert answer().advice["answers"]["postgres"]["failover"]["answer"] == expected


@pytest.mark.parametrize(
    ("drills", "expected", "words"),
    [
        ([{}], "unknown", "Not known for every kind of fault. It recovered in a drill"),
        ([{"k": 0}], "unknown", "Not known."),
        ([{"successor": "same"}], "unknown", "Not known."),
        ([{}, {"successor": "none"}], "unknown", "Not known. A drill ended before it had"),
        ([{}, {"app_down_s": 99}, {}], "missed", "No. It did not recover in a drill."),
    ],
)
def test_survival_is_what_the_drills_observed(reports, answer, drills, expected, words):
    reports.sweep()
    for drill in drills:
        reports.drill(**{"k": 1, "down_s": 4, "app_down_s": 7} | drill)
    result = answer()
    assert result.advice["answers"]["postgres"]["failover"]["answer"] == expected
    assert result.memo.results["Survives a failover"].startswith(words)


def test_drill_suffices_on_an_engine_without_rehearsals(reports, answer, monkeypatch):
    monkeypatch.setattr("orchestration.decide.advise.sources.rehearsals.ENGINES", ())
    reports.sweep()
    assert answer().memo.results["Survives a failover"].startswith("Not known.")
    reports.drill(1, 4, app_down_s=7)
    assert answer().memo.results["Survives a failover"].startswith("Yes, but its writes were not")


@pytest.mark.parametrize(
    ("limit", "expected"),
    [
        ("app_errors<=90", "met"),
        ("app_errors<90", "missed"),
        ("app_downtime<10s", "met"),
        ("app_downtime<8s", "missed"),
        ("downtime<5s", "met"),
        ("downtime<3500ms", "missed"),
    ],
)
def test_limit_is_tested_on_the_worst_drill_of_its_k(reports, answer, limit, expected):
    """Ten requests fail per second."""
    reports.sweep()
    for k, down_s, app_down_s in ((0, 12, 15), (1, 2, 5), (1, 4, 9), (1, 3, 6)):
        reports.drill(k, down_s, app_down_s=app_down_s)
    result = answer("--require", limit)
    assert [option["answers"][0] for option in result.advice["options"][:2]] == ["missed", expected]
    if expected == "met":
        assert (result.code, result.k) == (0, 1)
        _, after = result.memo.comparison["downtime"]
        assert "2.05 to 4.05 s" in after
        assert "4.89 to 9.11 s" in result.memo.answer


def test_rehearsal_is_suggested_with_the_scenario_of_the_sweep(sweep):
    run = copy.deepcopy(sweep)
    run.manifest.command[:] = ["quorumeter", "sweep", "--scenario", "shop.toml"]
    assert "`quorumeter rehearse --scenario shop.toml --k 1`" in survival(advice_on(run)).text


def test_workload_in_sql_is_no_application(reports, answer):
    reports.sweep(simulated_custom.SQL)
    assert answer().advice["answers"] == {}
