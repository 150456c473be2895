"""What `advise` takes from rehearsals, and what it must not."""

import json
import re
import tempfile
from copy import replace
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.decide.advise.choice.decision import decide
from orchestration.engines.interface.registry import find
from orchestration.failover.rehearsal.summary import FaultResult
from orchestration.latency.records.run import read_run
from orchestration.system import silence
from tests.orchestration.decide.advise.folders import FAULTS, PASSES, SHOP, Reports
from tests.orchestration.decide.advise.joined import subject_of
from tests.orchestration.decide.advise.rehearsed import (
    CRASH,
    NO_QUORUM,
    OTHER_WORKLOAD,
    STUCK,
    advice_on,
    advice_on_runs,
    rehearsal_of,
)
from tests.orchestration.engines.runbooks.memos import memo_of
from tests.orchestration.failover.rehearsal import simulated
from tests.orchestration.failover.rehearsal.simulated import Behavior, storing


@pytest.fixture(scope="module", params=["", "postgresql://app@db.example/shop"])
def sweep(request, tmp_path_factory):
    reports = Reports(tmp_path_factory.mktemp("reports"))
    return read_run(reports.root / reports.sweep(url=request.param))


def test_new_risk_is_measured_but_the_downtime_is_not(sweep):
    lines = memo_of(advice_on(sweep, [CRASH, NO_QUORUM])).results
    assert "reads stopped after 1.25 s" in lines["New risk"]
    assert "Downtime" not in lines
    assert advice_on(sweep, [CRASH], require="outage<60s").chosen is None


def test_loss_in_a_rehearsal_rules_out_its_k(sweep):
    losing = FaultResult(fault="crash", outcome="recovered", lost=3)
    advice = advice_on(sweep, [losing])
    assert (advice.options[1].answer, decide(advice).exit_code != 0) == ("missed", True)


def test_wrong_writes_of_the_application_are_a_warning(sweep):
    wrong = FaultResult(fault="crash", outcome="recovered", app_lost=110, app_duplicates=3)
    (warning,) = advice_on(sweep, [wrong]).warnings
    assert warning.endswith("lost 110 acknowledged writes and stored 3 writes twice.")


@pytest.mark.parametrize(
    ("result", "news"),
    [
        (STUCK, "failed"),
        (replace(CRASH, outcome="exited"), "failed"),
        (replace(CRASH, app_lost=1), "failed"),
        (replace(CRASH, app_duplicates=1), "failed"),
        (replace(CRASH, outcome="inconclusive", app_lost=1), "failed"),
        (replace(CRASH, outcome="inconclusive"), "was inconclusive"),
    ],
)
def test_rehearsal_that_did_not_pass_is_no_success(sweep, result, news):
    advice = advice_on(sweep, [result])
    assert decide(advice).exit_code == (99 if news == "failed" else 2)
    assert any("rehearsal/0" in warning for warning in advice.warnings)
    (unpassed,) = advice.unpassed_rehearsals
    assert (unpassed.run, unpassed.has_failed) == ("rehearsal/0", news == "failed")


def test_loss_at_k_0_is_no_failure(sweep):
    run = replace(rehearsal_of(0, [replace(CRASH, lost=3)], sweep.manifest.custom), k=0)
    assert decide(advice_on_runs(sweep, [run])) == decide(advice_on(sweep))


# --- which results count --------------------------------------------------------------------------

RESULTS = {
    "met": CRASH,
    "missed": STUCK,
    "unknown": replace(CRASH, outcome="inconclusive"),
    "not tested": replace(CRASH, outcome="not-tested"),
}
DIFFERENCES = [{}, {}, {"k": 2}, {"app": "./other"}, {"workload": OTHER_WORKLOAD}]


@cache
def shop():
    with tempfile.TemporaryDirectory() as folder:
        reports = Reports(Path(folder))
        return read_run(reports.root / reports.sweep(SHOP, url=""))


@given(
    st.lists(
        st.tuples(st.sampled_from([*RESULTS]), st.integers(4, 6), st.sampled_from(DIFFERENCES)),
        max_size=5,
    )
)
def test_result_counts_unless_a_newer_one_lasted_at_least_as_long(newest_first):
    runs, own = [], []
    for number, (name, fault_s, other) in enumerate(newest_first):
        run = rehearsal_of(number, [RESULTS[name]], shop().manifest.custom)
        runs.append(replace(run, fault_s=fault_s, **other))
        if not other and name != "not tested":
            own.append(runs[-1])
    expected = [
        run for age, run in enumerate(own) if all(new.fault_s < run.fault_s for new in own[:age])
    ]
    assert [run for run in subject_of([*runs, shop()]).rehearsals if run.k == 1] == expected


@pytest.fixture
def survival(reports, answer):
    """Return the exit code, and whether the shop survives a failover."""
    reports.of_scenario(reports.sweep(SHOP, url=""), "shop.toml")

    def survival(*arguments, require=()):
        Path("shop.toml").write_text(f"require = {json.dumps([*require])}" if require else "")
        result = answer("--scenario", "shop.toml", *arguments)
        return result.code, result.advice["answers"]["postgres"]["failover"]["answer"]

    return survival


def test_shorter_fault_does_not_erase_a_failure(reports, survival):
    reports.rehearsal({"crash": Behavior(exit_code=1)}, fault_s=15)
    reports.rehearsal()
    assert survival() == (99, "missed")
    reports.rehearsal({"crash": Behavior()}, fault_s=15)
    assert survival() == (0, "met")
    reports.rehearsal({"crash": Behavior(exit_code=1)}, fault_s=2)
    assert survival() == (99, "missed")


def test_yes_needs_every_default_fault(reports, survival):
    for fault in FAULTS:
        assert survival() == (0, "unknown")
        assert survival(require=["app_downtime<30s"]) == (2, "unknown")
        reports.rehearsal({fault: Behavior()})
    assert survival() == survival(require=["app_downtime<30s"]) == (0, "met")


@pytest.mark.parametrize("is_recorded", [True, False])
def test_yes_needs_no_fault_that_the_system_cannot_inject(
    reports, survival, monkeypatch, is_recorded
):
    """As on Windows and macOS, where no repeat could test ``dead-host``."""
    monkeypatch.setattr(silence, "is_supported", lambda: True)
    name = reports.rehearsal(PASSES | {"dead-host": None})
    assert survival() == (0, "unknown")
    if is_recorded:
        reports.edit(name, unsupported=["dead-host"])
    else:
        monkeypatch.setattr(silence, "is_supported", lambda: False)
    assert survival(require=["app_downtime<30s"]) == (0, "met")


@pytest.mark.parametrize("own_limit", ["", "app_downtime<1s", "app_downtime<60s"])
def test_only_the_present_limits_judge_a_rehearsal(reports, survival, own_limit):
    """The application was down for 5 s."""
    reports.rehearsal(require=own_limit)
    assert survival() == survival(require=["app_downtime<30s"]) == (0, "met")
    assert survival(require=["app_downtime<3s"]) == (99, "missed")
    assert survival("--require=app_downtime<3s") == (99, "missed")
    assert survival("--require=app_downtime<30s", require=["app_downtime<3s"])[1] == "met"


def test_present_limit_can_permit_duplicates(reports, survival):
    reports.rehearsal(PASSES | {"crash": storing(duplicates=2)}, "app_duplicates<5")
    assert survival() == (99, "missed")
    assert survival(require=["app_duplicates<5"])[1] != "missed"


def test_drills_overrule_the_databases_downtime_in_a_rehearsal(reports, survival):
    reports.rehearsal()
    assert survival(require=["downtime<4s"]) == (99, "missed")
    reports.drill(1, 2)
    assert survival(require=["downtime<4s"]) == (0, "met")


def test_failure_gives_99_also_if_no_k_is_recommended(reports, survival):
    assert survival("--writes-per-s=5000") == (2, "unknown")
    reports.rehearsal({"crash": Behavior(exit_code=1)})
    assert survival("--writes-per-s=5000") == (99, "missed")


def test_newest_result_counts_in_whichever_order_the_folders_are_named(reports, survival):
    older, newer = reports.rehearsal(), reports.rehearsal({"crash": Behavior(exit_code=1)})
    assert survival(newer, older, "sweep/10") == survival("sweep/10", older, newer)
    assert survival(newer, older, "sweep/10") == (99, "missed")
    assert survival(older, "sweep/10") == (0, "met")


def test_rehearsal_of_another_command_counts_only_if_it_is_named(reports, answer):
    sweep, other = reports.sweep(SHOP, url=""), reports.rehearsal(app="./fixed")
    assert "another `--app`" in answer().memo.results["Survives a failover"]
    named = answer(sweep, other)
    assert named.memo.results["Survives a failover"].startswith("Yes")
    assert f"{other} may not apply" in named.memo.answer


# --- cause and fix --------------------------------------------------------------------------------


def test_memo_has_the_cause_and_the_fix_of_the_rehearsals_report(reports, answer):
    reports.sweep(SHOP, url="")
    name = reports.rehearsal({"read-only": simulated.STUCK, "crash": Behavior(exit_code=1)})
    text = answer().memo.answer
    assert "4 connections stayed on the read-only server." in text
    assert find("postgres").read_only_remedy in text
    assert f"Its output is in `{name}/faults/crash/app.log`" in text


def test_row_that_is_missing_from_one_table_is_no_lost_write(reports, answer):
    reports.sweep(SHOP, url="")
    tables = {"stored_in": ["feed", "orders"], "tables": ["feed"], "partly_missing_in": ["feed"]}
    reports.rehearsal({"crash": storing(lost=2, found=tables | {"partly_stored": 2})})
    result = answer()
    line = result.memo.results["Survives a failover"]
    assert "2 of 200 stored in `orders` but missing from `feed`" in line
    assert "were stored in `orders`, but 2 lack rows in `feed`" in result.memo.answer
    assert not re.search(r"lost 2|2 of 200 lost", result.memo.answer)
