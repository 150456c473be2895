"""The memo describes the change from today's setting, and claims only what its runs can show."""

import re

import pytest

from orchestration.cli.main import run
from orchestration.decide.estimate.clients import Pool
from orchestration.decide.estimate.results import Activity
from orchestration.engines.interface.observer import Listing, Selection
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import Policy, runbook_of
from tests.orchestration.decide.advise.local_runs import write_losses
from tests.orchestration.decide.advise.sweeps import BACKLOG, attached, scheduled
from tests.orchestration.decide.advise.sweeps import sweep as synthetic_sweep
from tests.orchestration.report import simulated, simulated_custom

ANY_1, ANY_2 = Listing(1, ("s1", "s2")), Listing(2, ("s1", "s2"))
SEMISYNC = {
    "version": "8.0.40",
    "rpl_semi_sync_source_enabled": "ON",
    "rpl_semi_sync_source_wait_for_replica_count": "2",
}


def having(k, names, **more):
    settings = {"synchronous_standby_names": names, "synchronous_commit": "on"}
    return {"manager": "", "quorum": k, "settings": settings | {"standbys": "s1, s2"} | more}


def pool_of(connections, busy=0.5):
    names = {"role": "app", "database": "shop", "application": "web"}
    pool = Pool(**names, connections=connections, busy=busy, commits_per_s=1_000)
    return Activity(1_000, 1_000, pools=[pool])


@pytest.mark.parametrize(
    ("engine", "revealed"),
    [
        ("postgres", having(2, "ANY 2 (*)")),
        ("postgres", having(2, "ANY 2 (s1, s2)") | {"manager": "patroni"}),
        ("mysql", {"quorum": 2, "settings": SEMISYNC}),
        ("valkey", {"settings": {"wait": "WAIT 2"}}),
        ("mongodb", {"settings": {"w": "3", "options": "w=3"}}),
        ("kv", {"quorum": 2}),
    ],
)
def test_only_a_requirement_lowers_k(tmp_path, answer, engine, revealed):
    synthetic_sweep(tmp_path, revealed | {"followers": 2}, (0, 1, 2), engine=engine)
    kept = answer()
    write_losses(tmp_path / "chaos" / "2", 60, engine=engine, followers=2, ack="fsync")
    lowered = answer("--require", "lost=0")
    assert (kept.code, kept.advice["chosen"]) == (0, {engine: 2})
    assert "k=1: it is weaker than today's k=2" in kept.memo["Other values of k"]
    assert (lowered.code, lowered.advice["chosen"]) == (0, {engine: 1})
    assert "k=1 is weaker than today's k=2" in lowered.memo.title
    assert "Today's k=2 costs" in lowered.memo.results["Cost"]


def test_k_of_an_engine_that_is_not_installed_stays_too(tmp_path, answer):
    synthetic_sweep(tmp_path, {"quorum": 2}, (0, 1, 2), engine="acme")
    assert answer().advice["chosen"] == {"acme": 2}


def test_k_in_force_stays_if_the_sweep_left_it_out(tmp_path, answer):
    synthetic_sweep(tmp_path, having(2, "ANY 2 (*)"), (0, 1))
    assert answer().memo.answer.startswith("# Keep synchronous replication to 2 of 2")


def test_clean_failovers_at_a_lower_k_do_not_count_against_todays(reports, answer):
    reports.sweep(quorum=2)
    reports.chaos()
    assert answer().k == 2


@pytest.mark.parametrize("staging_id", ["7", "8"])
def test_sweep_in_staging_does_not_hide_productions_setting(reports, answer, staging_id):
    name = reports.estimate(url="postgresql://production.example/shop", **having(2, "ANY 2 (*)"))
    reports.sweep(cluster_id=staging_id, **having(0, ""))
    assert re.search(f"{name} saw k=2.* can weaken", answer().memo.answer)
    reports.sweep(cluster_id=staging_id, **having(2, "ANY 2 (*)"))
    assert name not in answer().memo.answer


def test_chosen_standbys_are_not_dropped_on_the_way_to_a_sweep(reports, answer):
    name = reports.estimate(replicas=("s2",), **having(0, ""))
    assert "--rate N --replica s2`" in answer().memo.results["Capacity"]
    reports.sweep(**having(0, ""))
    assert f"{name} counted only `s2`" in answer().memo.answer


def test_pool_that_is_full_today_is_named(reports, answer):
    today = Selection([ANY_1, ANY_2], ANY_1)
    reports.estimate(activity=pool_of(2, busy=2.0), selection=today, **having(1, "ANY 1 (*)"))
    assert "2.0 of its 2 connections" in answer().memo.results["Capacity"]


def test_older_sweep_does_not_hide_a_shortage_of_connections(reports, answer):
    reports.sweep()
    name = reports.estimate(activity=pool_of(2))
    assert f"{name}: At k=1, `web`" in answer().memo.answer


@pytest.mark.parametrize("names", ["ANY 1 (s1)", "FIRST 1 (s1, s2, s3)"])
def test_higher_k_that_no_longer_needs_todays_standby_says_so(names):
    seen = Revealed(followers=3, **having(1, names, standbys="s1, s2, s3"))
    policy = Policy(engine=find("postgres"), k=2, followers=3, ack="fsync", readings=(seen,))
    assert runbook_of(policy).cautions[0].startswith("`s2` and `s3` will suffice")


def test_fallback_denies_the_protection_of_the_configured_k(tmp_path, answer):
    revealed = {"quorum": 0, "followers": 2, "settings": SEMISYNC}
    synthetic_sweep(tmp_path, revealed, (0, 1, 2), engine="mysql")
    code, _, memo, _ = answer()
    assert (code, memo.title.partition(",")[0]) == (2, "Writes are not protected at k=2")
    assert "has fallen back" in memo.results["Data loss"]
    assert "Follow Change in staging" in memo.results["Data loss"]


def test_overload_lowers_k(reports, answer):
    scheduled(reports, 20, {2: BACKLOG})
    reports.drill(2)
    assert "k=1 is weaker than today's k=2" in answer().memo.title


def test_k_that_was_lower_while_a_standby_was_down_is_not_todays(reports, answer):
    reports.sweep(quorum=2)
    reports.drill(1, followers=1)
    assert answer().k == 2
    reports.drill(1)
    assert answer().k == 1


@pytest.mark.parametrize("names", ["ANY 1 (s2)", "FIRST 1 (s2, s1)"])
def test_sweep_of_all_standbys_only_bounds_the_cost_of_a_shorter_list(reports, answer, names):
    reports.sweep(**having(1, names))
    reports.chaos()
    memo = answer().memo
    assert re.search(r"\+40\.0 ms.*as at k=2", memo.results["Cost"])
    assert "`--k 0,1`" in memo.answer
    assert answer("--require", "mean<1ms").code == 99
    assert answer("--require", "mean<30ms and lost=0").code == 2
    assert answer("--require", "mean<50ms and lost=0").k == 1


def test_todays_cost_is_a_range_if_the_sweep_did_not_have_its_list(reports, answer):
    reports.sweep(**having(1, "FIRST 1 (s1, s2, main)"))
    memo = answer("--require", "further_losses>=1").memo
    assert "Today's k=1 costs +20.0 ms to +40.0 ms" in memo.results["Cost"]
    assert 'ANY 2 ("s1", "s2", "main")' in memo["Change"]


@pytest.mark.parametrize(("level", "k"), [("remote_write", 2), ("local", 0)])
def test_level_is_raised_without_a_change_of_the_list(reports, answer, level, k):
    reports.estimate(**having(k, "FIRST 2 (*)", synchronous_commit=level))
    memo = answer().memo
    assert re.match(r"# Set `synchronous_commit = on`.*\(k=2\)", memo.answer)
    assert "SET synchronous_standby_names" not in memo["Change"]


def test_list_is_in_doubt_once_its_standby_is_the_primary(reports, answer):
    reports.estimate(**having(1, "ANY 1 (s2)"))
    reports.drill(0, followers=1, settings=having(0, "", standbys="s1")["settings"], manager="")
    assert "`s2` was not a standby in the last run" in answer().memo.answer


def test_own_sql_says_nothing_about_the_applications_pool(reports, answer):
    reports.sweep(simulated_custom.SQL)  # 350 transactions/s of 6.1 ms
    assert "needs over 2.1 connections" in answer().memo.results["Capacity"]


def test_logical_slot_rules_out_the_wildcard(reports, answer):
    reports.estimate(**having(0, "", logical_slots="feed"))
    assert 'ANY 1 ("s1", "s2", "walreceiver")' in answer().memo["Change"]
    reports.estimate(**having(1, "ANY 1 (*)", logical_slots="feed"))
    assert 'ANY 1 ("s1", "s2", "walreceiver")' in answer().memo["Change"]


def test_wildcard_that_is_kept_despite_a_logical_slot_gets_a_warning(reports, answer):
    reports.estimate(**having(1, "ANY 1 (*)", logical_slots="feed"))
    assert "subscriber of the logical slot `feed`" in answer().memo.answer


def test_standby_that_a_sweep_excluded_is_not_listed(tmp_path, answer):
    revealed = having(0, "", standbys="late, s1, s2")
    synthetic_sweep(tmp_path, revealed, (0, 1, 2), names=["s1", "s2"])
    assert 'ANY 1 ("s1", "s2")' in answer().memo["Change"]


@pytest.mark.parametrize(
    ("connections", "words"),
    [
        (2, r"^# At k=1, `web`.* need 2\.5 connections.* has 2 open(?s:.*)too few connections"),
        (3, r"^# Use(?s:.*)would use 2\.5 of its 3 connections"),
        (5, r"^# Use(?s:.*)If `s1` fails.* needs 5\.5 connections instead of its 5"),
        (9, r"^# Use(?s:.*)2 more connections are busy\. One connection.* at most 500 times"),
    ],
)
def test_estimate_relates_the_wait_to_the_pool(reports, answer, connections, words):
    reports.estimate(activity=pool_of(connections))
    code, _, memo, _ = answer("--writes-per-s", "5000")
    assert code == (2 if connections == 2 else 0)
    assert re.search(words, memo.answer)
    assert "cannot show that 5,000 writes/s" in memo.results["Capacity"]


def test_only_the_added_wait_occupies_further_connections(reports, answer):
    today = Selection([ANY_1, ANY_2], ANY_1)
    reports.estimate(activity=pool_of(3, busy=2.5), selection=today, **having(1, "ANY 1 (*)"))
    assert not re.search("would need|more connections", answer().memo.answer)
    assert "need 5.5 connections" in answer("--require", "further_losses>=1").memo.answer


@pytest.mark.parametrize("custom", [simulated_custom.PGBENCH, simulated_custom.LOCUSTFILE])
def test_only_the_users_own_workload_gives_more_than_a_lower_bound(reports, answer, custom):
    reports.sweep(custom)
    lines, is_synthetic = answer().memo.results, custom["kind"] == "pgbench"
    assert lines["Cost"].startswith("At least") == ("Capacity" in lines) == is_synthetic


def test_cloudnativepg_keeps_the_condition_for_a_failover(reports, answer):
    reports.estimate(**having(1, "ANY 1 (s1, s2)") | {"manager": "cloudnativepg"})
    memo = answer().memo
    for text in (memo.results["Benefit"], memo["Data loss (RPO)"]):
        assert re.search("must reach both standbys.*`failoverQuorum: true`", text)


@pytest.mark.usefixtures("no_charts")
def test_first_screen_of_an_estimate_fits_a_terminal(reports, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    reports.estimate(activity=pool_of(2), **having(0, ""))
    assert run(["advise", "--out", str(reports.root)]) == 2
    assert len(capsys.readouterr().out.strip().splitlines()) <= 24


def test_sweep_that_counted_more_standbys_than_the_estimate_gets_a_warning(reports, answer):
    reports.estimate(replicas=("s2",))
    reports.sweep()
    assert "counted only `s2`" in " ".join(answer().advice["warnings"])


@pytest.mark.parametrize(
    ("limits", "exit_code", "k"),
    [
        ('thresholds = ["mean < 1s"]', 0, 2),
        ('require = ["mean < 1s"]', 0, 1),
        ('require = ["errors < 1%"]\nthresholds = ["mean < 1s"]', 0, 1),
    ],
)
def test_thresholds_of_a_scenario_do_not_lower_k(tmp_path, answer, limits, exit_code, k):
    synthetic_sweep(tmp_path, having(2, "ANY 2 (*)"), (0, 1, 2))
    (tmp_path / "ci.toml").write_text(limits)
    found = answer("--scenario", "ci.toml", "sweep/01")
    assert (found.code, found.k) == (exit_code, k)


@pytest.mark.parametrize("share", [0, 0.5], ids=["undecided at k=1", "met at k=1"])
def test_threshold_that_todays_k_misses_is_reported_as_missed(tmp_path, answer, share):
    synthetic_sweep(tmp_path, having(2, "ANY 2 (*)"), (0, 1, 2))
    means = [option["price"]["response_ms"]["mean"] for option in answer().advice["options"]]
    limit_ms = means[1] + share * (means[2] - means[1])
    (tmp_path / "ci.toml").write_text(f'thresholds = ["mean < {limit_ms:.1f}ms"]')
    found = answer("--scenario", "ci.toml", "sweep/01")
    assert (found.code, found.k) == (99, None)
    assert found.memo.answer.startswith("# No k that is at least today's protects")
    assert ("k=1: it is weaker than today's k=2" in found.memo.answer) is bool(share)


@pytest.mark.parametrize("is_drilled", [True, False])
@pytest.mark.usefixtures("posix_quoting")
def test_drill_at_another_k_comes_with_the_steps_to_it(tmp_path, reports, answer, is_drilled):
    synthetic_sweep(tmp_path, having(2, "ANY 2 (*)") | {"cluster_id": "7"}, (0, 1, 2))
    if is_drilled:
        reports.drill(2, followers=2, **having(2, "ANY 2 (*)"))
    found = answer("--require", "lost=0 and downtime<5s")
    assert (found.code, found.k) == (2, None)
    assert "requires k=1, so first follow Change in staging. k=1 is weaker" in found.memo.answer
    assert "If no standby is reachable, commits block" in found.memo["Change"]
    assert found.memo.results.get("Cost", "").startswith("Today's k=2:") is is_drilled
    assert "quorumeter drill postgresql://" in found.memo.answer
    assert "= 'ANY 1 (" in found.memo["Change"]
    assert "synchronous_standby_names" in found.memo["Undo"]


@pytest.mark.parametrize(
    ("k", "quorums", "is_missing"), [(1, (0, 1), True), (1, (0, 1, 2), False), (2, (0, 2), False)]
)
def test_cost_without_the_fastest_follower_is_known_or_called_unmeasured(
    tmp_path, answer, k, quorums, is_missing
):
    revealed = {"followers": 2, "settings": {"w": str(k + 1), "options": f"w={k + 1}"}}
    synthetic_sweep(tmp_path, revealed, quorums, engine="mongodb")
    cost = answer().memo.results["Cost"]
    assert ("higher without the fastest secondary (not measured)" in cost) is is_missing


@pytest.mark.parametrize(
    ("quorums", "text"), [((0, 1, 2), "it can reach +"), ((0, 1), "(not measured)")]
)
def test_list_by_priority_has_a_cost_without_its_first_standby(tmp_path, answer, quorums, text):
    setting = {"k": 1, "is_by_priority": True, "followers": ["s1", "s2"]}
    rows = [
        row | {"ack": "fsync", "quorum_setting": setting} for row in simulated.sweep(quorums, n=2)
    ]
    simulated.write_run(tmp_path / "sweep" / "1", rows, **attached(having(0, ""), quorums))
    assert text in answer().memo.results["Cost"]


def test_warning_about_the_steps_needs_no_recommendation(tmp_path, answer):
    revealed = {"followers": 2, "settings": {"wait": "", "appendonly": "no"}}
    synthetic_sweep(tmp_path, revealed, (0, 1), engine="valkey", ack="memory")
    found = answer("--require", "lost=0")
    assert (found.code, "has no append-only file" in found.memo.answer) == (2, True)


@pytest.mark.parametrize(("quorums", "exit_code"), [((0, 1, 2), 99), ((0,), 2)])
def test_k0_does_not_keep_a_limit_on_loss_open(tmp_path, answer, quorums, exit_code):
    synthetic_sweep(tmp_path, having(0, ""), quorums)
    assert answer("--require", "mean<10ms").code == exit_code
    assert answer("--require", "mean<10ms and lost=0").code == exit_code
