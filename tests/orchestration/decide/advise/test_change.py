"""The memo as a change request: from the first run's setting, to one that was tested."""

import json
import re

import pytest

from tests.orchestration.decide.advise.folders import SHOP, URL
from tests.orchestration.decide.advise.sweeps import sweep as synthetic_sweep
from tests.orchestration.failover.rehearsal.simulated import STUCK

TIMEOUT = "rpl_semi_sync_master_timeout"
DEFAULT, FOREVER = "10000", "4294967295"
BYPASSED = {"stamp": "invalid", "reason_code": "quorum_bypassed", "reason_values": {"writes": 40}}


def mariadb(k, timeout=DEFAULT):
    switch = "ON" if k else "OFF"
    settings = {
        "version": "10.11.19-MariaDB",
        "rpl_semi_sync_master_enabled": switch,
        "Rpl_semi_sync_master_status": switch,
        TIMEOUT: timeout,
    }
    return {"cluster_id": "7", "manager": "", "followers": 2, "quorum": k, "settings": settings}


def as_mariadb(folder):
    manifest = folder / "manifest.json"
    text = manifest.read_text("utf-8").replace(URL, "mysql://app@db.example/shop")
    manifest.write_text(text.replace('"postgres"', '"mariadb"'), "utf-8")


@pytest.fixture
def staging(reports):
    class Staging:
        def sweep(self, k=0, timeout=DEFAULT, quorums=(0, 1)):
            synthetic_sweep(reports.root, mariadb(k, timeout), quorums, engine="mariadb")
            as_mariadb(reports.root / "sweep/01")

        def drill(self, k, timeout=DEFAULT, **incident):
            revealed = mariadb(k, timeout)
            name = reports.drill(revealed.pop("quorum"), **incident, **revealed)
            as_mariadb(reports.root / name)
            return name

    return Staging()


def change_trials(folder, k, changes):
    path = folder / "trials.jsonl"
    trials = [json.loads(line) for line in path.read_text().splitlines()]
    changed = [trial | changes if trial["k"] == k else trial for trial in trials]
    path.write_text("".join(f"{json.dumps(trial)}\n" for trial in changed))


def test_loss_after_the_timeout_stands_until_blocking_is_drilled(staging, answer):
    staging.sweep()
    staging.drill(0, down_s=5, lost_s=1)
    staging.drill(1, down_s=14, lost_s=3)
    first = answer()
    assert (first.code, first.advice["chosen"]) == (2, {"mariadb": 1})
    assert FOREVER in first.memo["Change"]
    assert "quorumeter drill" in first.memo.answer

    staging.drill(1, FOREVER, down_s=17)
    final = answer()
    assert (final.code, final.skipped) == (0, set())
    assert final.memo.title == "Turn on semi-synchronous replication (k=1)."
    assert final.memo.comparison["data loss"] == [
        "1 of 1 failover lost data: 20 test writes, spanning 0.95 s",
        "1 failover lost no test writes",
    ]
    assert final.memo.comparison["downtime"] == ["5.05 s", "17.1 s"]
    assert final.memo["Change"] == first.memo["Change"]
    assert FOREVER in final.memo["Verify"]
    assert final.memo.results["With other settings"].startswith(
        f"At k=1 with `{TIMEOUT} = {DEFAULT}`, 1 of 1 failover lost data: 60 test writes"
    )
    assert re.findall(rf"{TIMEOUT} = (\d+)", final.memo["Drills"]) == [DEFAULT, FOREVER]


@pytest.mark.parametrize(("down_s", "is_explained"), [(17, True), (3, False)])
def test_downtime_that_replaces_a_loss_is_explained(staging, answer, down_s, is_explained):
    staging.sweep()
    staging.drill(0, down_s=3, lost_s=2)
    staging.drill(1, FOREVER, down_s=down_s)
    explanation = answer().memo.results.get("Downtime", "")
    assert ("succeed for 1.95 s, and then lost them" in explanation) is is_explained


def test_drill_with_a_fallback_does_not_vouch_for_blocking(staging, answer):
    staging.sweep(1)
    staging.drill(1, down_s=5)
    assert answer("--require", "downtime<10s").code == 2
    memo = answer().memo
    assert not memo.title.startswith("Keep")
    assert memo.comparison["downtime"] == ["5.05 s", "not drilled"]


def test_continuing_is_recommended_only_if_a_limit_permits_a_loss(staging, answer):
    staging.sweep()
    staging.drill(0, down_s=5, lost_s=3)
    staging.drill(1, FOREVER, down_s=40)
    staging.drill(1, down_s=12, lost_s=0.5)
    assert answer("--require", "downtime<20s").code == 99

    tolerant = answer("--require", "downtime<20s and rpo<2s")
    assert (tolerant.code, tolerant.advice["chosen"]) == (0, {"mariadb": 1})
    assert "This memo recommends continuing" in tolerant.memo["Block or continue"]
    assert FOREVER not in tolerant.memo["Change"]
    assert FOREVER in tolerant.memo["Block or continue"]
    assert (
        "This memo recommends blocking" in answer("--require", "rpo<2s").memo["Block or continue"]
    )


def test_protection_is_denied_if_commits_did_not_wait(staging, reports, answer):
    staging.sweep(1, timeout="10")
    change_trials(reports.root / "sweep/01", 1, BYPASSED)
    code, advice, memo, _ = answer()
    assert (code, advice["chosen"], advice["options"][1]["protection"]) == (2, {}, "unknown")
    assert memo.title.startswith("Writes are not protected")
    assert re.search(r"acknowledged \d+ writes without waiting", memo.results["Data loss"])
    assert not re.search("(Writes|Commits) wait for", memo.answer)
    assert FOREVER in memo["Change"]


@pytest.mark.parametrize(("quorums", "is_observed"), [((0, 1), True), ((1,), False)])
def test_setting_without_evidence_is_still_recommended(staging, answer, quorums, is_observed):
    staging.sweep(1, FOREVER, quorums)
    found = answer("--require", "p50<1s")
    assert (found.code, found.advice["chosen"]) == (0, {"mariadb": 1})
    assert ("no run observed them waiting" in found.memo.results["Benefit"]) is not is_observed


@pytest.mark.parametrize(("require", "has_spare"), [("lost=0", True), ("further_losses>=1", False)])
def test_title_says_if_there_is_no_spare(reports, answer, require, has_spare):
    reports.sweep()
    reports.drill(2)
    reports.drill(1)
    memo = answer("--require", require).memo
    assert ("so losing one" not in memo.title) is has_spare
    assert ("until the server is replaced" not in memo.answer) is has_spare


def test_each_mark_has_one_meaning_and_its_figure(staging, reports, answer):
    staging.sweep()
    change_trials(reports.root / "sweep/01", 1, {"stamp": "machine-bound", "reason": "busy"})
    memo = answer().memo
    text = "\n".join([memo.answer, *memo.sections.values()])
    assert re.search(r"\+[\d.]+\\\* ms", memo.results["Cost"])
    assert len({*re.findall(r"\\\* (This [^.]+)", text)}) == 1


def test_memo_links_to_the_reports_of_its_runs(reports, answer):
    sweep, drill = reports.sweep(), reports.drill(1)
    (reports.root / drill / "report.html").touch()
    runs = answer().memo["Runs"]
    assert f"| [{drill}](../{drill}/report.html) |" in runs
    assert f"| {sweep} |" in runs


def test_loss_while_blocking_is_no_reason_to_continue(staging, answer):
    staging.sweep()
    staging.drill(1, FOREVER, lost_s=2)
    staging.drill(1)
    found = answer("--require", "rpo<1s")
    assert (found.code, found.advice["chosen"]) == (2, {})


def estimate_with(reports, *, commits_wait, **cluster):
    name = reports.estimate(quorum=1, **cluster)
    manifest = json.loads((reports.root / name / "manifest.json").read_text())
    return reports.edit(name, estimate=manifest["estimate"] | {"commits_wait": commits_wait})


def test_only_an_estimate_of_the_same_cluster_denies_protection(reports, answer):
    elsewhere = {"url": "postgresql://app@billing.example/shop", "cluster_id": "9"}
    other = estimate_with(reports, commits_wait=False, **elsewhere)
    reports.sweep()
    found = answer()
    assert (found.code, found.k) == (0, 1)
    assert f"{other}, of another cluster: Commits do not wait" in found.memo.answer

    own = estimate_with(reports, commits_wait=False)
    estimate_with(reports, commits_wait=True, **elsewhere)
    reports.sweep()
    found = answer()
    assert (found.code, found.k) == (2, None)
    assert f"{own}: Commits do not wait" in found.memo.results["Data loss"]


def test_sweep_that_failed_before_its_first_trial_is_inconclusive(reports, answer):
    reports.drill(1)
    name = reports.edit(reports.sweep(), status="failed")
    (reports.root / name / "trials.jsonl").write_text("")
    assert answer("--require", "lost=0").code == 2


def test_title_names_the_failure_that_gives_99(reports, answer):
    reports.sweep()
    reports.drill(1, down_s=2, app_down_s=1_000)
    found = answer("--require", "app_downtime<30s")
    assert found.code == 99
    assert found.memo.title == "Fix the application first: it does not survive a failover at k=1."
    assert "**application not recovered**" in found.memo.answer


def test_memo_says_how_to_leave_out_a_drill_from_before_a_fix(reports, answer):
    sweep = reports.sweep()
    reports.drill(1, down_s=2, app_down_s=1_000)
    fixed = reports.drill(1, down_s=2, app_down_s=2)
    assert "pass their folders" in answer().memo.answer
    assert answer(sweep, fixed).code == 0


def test_memo_warns_of_a_failed_rehearsal_that_an_estimate_displaced(reports, answer):
    reports.sweep(SHOP, url="")
    reports.estimate()
    failed = reports.rehearsal({"crash": STUCK})
    assert f"{failed} failed" in answer().memo.answer
    reports.rehearsal()
    assert " failed, but" not in answer().memo.answer


def test_file_of_mere_limits_fits_any_sweep(reports, answer):
    sweep = reports.sweep()
    (reports.root / "limits.toml").write_text('require = ["mean < 1s"]')
    found = answer("--scenario", "limits.toml")
    assert (found.code, found.k, found.advice["runs"]) == (0, 1, [sweep])
