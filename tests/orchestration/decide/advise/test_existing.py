"""`quorumeter advise` on the sweeps, estimates and drills of a user's own cluster."""

import json
import re
import shlex
from copy import replace

import pytest

from orchestration.cli.main import run
from orchestration.config.links import parse_links
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.sources.joining import unusual_options
from orchestration.decide.advise.sources.stored import Drill, Origin, read_drill
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.tables import tables
from orchestration.engines.interface.identity import Relation
from orchestration.engines.interface.revealed import Revealed
from orchestration.failover.chaos.results import summarise
from orchestration.failover.drill import records
from orchestration.failover.drill.summary import ApplicationResult
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise.folders import POSTGRES, URL, Reports
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.decide.advise.local_runs import KNOWN, run_with_losses, write_losses
from tests.orchestration.engines.runbooks.memos import memo_of
from tests.orchestration.failover.chaos.simulated import changed_plan
from tests.orchestration.failover.drill.scripted import add_application
from tests.orchestration.report import simulated, simulated_custom, simulated_search


def numbers(text):
    """All but the values of k."""
    return [float(number) for number in re.findall(r"(?<!k=)\d+(?:\.\d+)?", text)]


def test_connections_that_hung_count_against_every_k_alike(reports, answer):
    reports.sweep()
    first = reports.root / reports.drill(0, 23, hang_s=57)
    reports.drill(1, 23, hang_s=30)
    _, advice, memo, _ = answer("--require", "downtime<35s")
    assert [option["answers"][0] for option in advice["options"][:2]] == ["unknown", "unknown"]
    assert max(numbers(memo.results["Downtime"])) < 24
    assert re.search(r"up to 57\.\d s.*not depend on k.*tcp_user", memo.results["Connections"])
    manifest = json.loads((first / "manifest.json").read_text())
    manifest["plan"]["url"] += "?application_name=old"
    (first / "manifest.json").write_text(json.dumps(manifest))
    _, advice, memo, _ = answer("--require", "downtime<35s")
    assert [option["answers"][0] for option in advice["options"][:2]] == ["met", "met"]
    assert "at the earlier address" in memo.results["Connections"]


def test_memo_has_the_figures_of_the_sweep_and_the_drills(reports, answer):
    names = [
        reports.sweep(),
        reports.drill(0, 21, lost_s=2),
        reports.drill(1, 25),
        reports.drill(1, 23),
    ]
    code, advice, memo, skipped = answer()
    assert (code, advice["chosen"], advice["runs"]) == (0, {"postgres": 1}, names)
    assert (skipped, advice["warnings"]) == (set(), [])
    assert "`POST /checkout` +20.0 ms" in memo.results["Cost"]
    assert memo.comparison == {
        "setting": ["asynchronous (k=0)", "wait for 1 standby (k=1)"],
        "mean of `POST /checkout`": ["3.3 ms", "23.2 ms"],
        "data loss": [
            "1 of 1 failover lost data: 40 test writes, spanning 1.95 s",
            "2 failovers lost no test writes",
        ],
        "downtime": ["21.1 s", "23.1 to 25.1 s"],
    }
    assert re.findall(r"drill/\d+", memo["Drills"]) == names[1:]
    assert [option["answers"] for option in advice["options"]] == [["missed"], ["met"], ["met"]]


def test_local_failovers_are_never_the_users_downtime(reports, answer):
    reports.sweep()
    reports.chaos()
    local = answer()
    assert (local.k, numbers(local.memo.results["Downtime"])) == (1, [])
    assert answer("--require", "outage<30s").code == 2
    reports.drill(1, 21)
    both = answer()
    assert numbers(both.memo.results["Downtime"]) == pytest.approx([21], abs=0.2)
    assert numbers(both.memo.results["Benefit"]) == [1, 1, 0, 60]
    assert answer("--require", "outage<30s").k == 1
    assert answer("--require", "outage<5s").advice["options"][1]["answers"][0] == "missed"


@pytest.mark.parametrize(
    ("is_recovered", "limit", "expected"),
    [(True, 40, "met"), (True, 30, "missed"), (False, 40, "unknown"), (False, 30, "missed")],
)
def test_applications_downtime_counts(reports, is_recovered, limit, expected):
    sweep = read_run(reports.root / reports.sweep())
    manifest, summary, _ = read_drill(reports.root / reports.drill(1, 21))
    application = ApplicationResult(
        downtime_s=32.4,
        downtime_at_least_s=32.4,
        downtime_at_most_s=32.4 if is_recovered else None,
        is_recovered=is_recovered,
        errors=25,
    )
    drills = [Drill(manifest, replace(summary, application=application))]
    required = Conditions(**KNOWN | {"requirements": parse(f"outage<{limit}s", "--require")})
    assert advise([sweep], [], required, drills=drills).options[1].answer == expected
    downtime = memo_of(advise([sweep], [], Conditions(**KNOWN), drills=drills)).results["Downtime"]
    assert (32.4 in numbers(downtime), "at least" in downtime) == (
        True,
        not is_recovered,
    )


def test_inconclusive_drill_does_not_show_that_the_application_fails_to_recover(reports):
    sweep = read_run(reports.root / reports.sweep())
    manifest, summary, _ = read_drill(reports.root / reports.drill(1, is_final=False))
    application = ApplicationResult(downtime_s=32.4, is_recovered=False, errors=25)
    drills = [Drill(manifest, replace(summary, application=application))]
    warnings = " ".join(advise([sweep], [], Conditions(**KNOWN), drills=drills).warnings)
    assert "recover" in warnings
    assert "not recover" not in warnings


def test_downtime_of_rare_requests_is_only_a_lower_bound(sweep_and_drill):
    sweep, (manifest, summary, _) = sweep_and_drill
    application = ApplicationResult(
        downtime_s=22, downtime_at_least_s=22, downtime_at_most_s=45, is_recovered=True, errors=2
    )
    drills = [Drill(manifest, replace(summary, application=application))]
    for limit, expected in ((22, "missed"), (30, "unknown"), (50, "met")):
        required = Conditions(**KNOWN | {"requirements": parse(f"outage<{limit}s", "--require")})
        assert advise([sweep], [], required, drills=drills).options[1].answer == expected


def test_drill_counts_for_the_database_although_the_application_stayed_down(reports, answer):
    reports.sweep()
    add_application(records.read(reports.root / reports.drill(1, 21)), {"GET /": (3, 99)})
    results = answer().memo.results
    assert "At k=1, 1 failover lost no test writes." in results["Benefit"]
    assert numbers(results["Downtime"])[0] == pytest.approx(21, abs=0.2)
    assert "application for at least" in results["Downtime"]
    assert answer("--require", "outage<60s").code == 99


@pytest.mark.parametrize(("k", "code"), [(0, 2), (1, 99)])
def test_application_that_stayed_down_in_a_drill_is_no_success(reports, answer, k, code):
    reports.sweep()
    reports.drill(1)
    add_application(records.read(reports.root / reports.drill(k, 21)), {"GET /": (3, 99)})
    result = answer()
    assert (result.k, result.code) == (1, code)


def test_one_drill_does_not_make_a_quorum_safe(sweep_and_drill):
    sweep, drill = sweep_and_drill
    advice = advise([sweep], [], Conditions(**KNOWN), drills=[drill])
    assert advice.options[1].answers == ["met"]
    assert tables(advice)[0].rows[1][-1] == "no loss seen"


@pytest.mark.parametrize("doubt", [{"skipped_hosts": ["refused"]}, {"longest_pause_s": 35.0}])
def test_outage_is_unknown_if_the_drills_own_requirement_would_be(reports, doubt):
    sweep = read_run(reports.root / reports.sweep())
    manifest, summary, _ = read_drill(reports.root / reports.drill(1, 21))
    drills = [Drill(manifest, replace(summary, **doubt))]
    required = Conditions(**KNOWN | {"requirements": parse("outage<30s", "--require")})
    assert advise([sweep], [], required, drills=drills).options[1].answer == "unknown"


def test_without_a_failover_test_the_memo_has_the_drill_command(reports, answer, tmp_path):
    locustfile = tmp_path / "my shop.py"
    locustfile.write_text(
        "from locust import HttpUser, task\nclass A(HttpUser):\n  @task\n  def a(self): pass\n"
    )
    url = "postgresql://app@127.0.0.1:1/shop"
    workload = {"path": str(locustfile), "arguments": ["--exclude-tags", "payment"]}
    reports.sweep(simulated_custom.LOCUSTFILE | workload, url=url)
    untested = answer()
    assert (untested.code, untested.k, "Downtime" in untested.memo.results) == (0, 1, False)
    (command,) = re.findall(
        r"^quorumeter drill .*", (tmp_path / "advice/summary.md").read_text("utf-8"), re.MULTILINE
    )
    words = shlex.split(command)
    assert words[2:5] == [url, "-f", str(locustfile)]
    assert words[-6:-4] == ["--locust-options", "--exclude-tags payment"]
    assert words[-4:] == ["--expect", "failover", "--users", "8"]
    assert run([*words[1:], "--dry-run"]) == 0


def test_estimate_gives_the_cost(reports, answer):
    reports.estimate()
    code, advice, memo, _ = answer()
    assert (code, advice["chosen"]) == (0, {"postgres": 1})
    assert [option["added_ms"] for option in advice["options"]] == pytest.approx(
        [0, 2, 5], rel=0.01
    )
    assert re.match(
        r"At least \+2\.0 ms.* If `s1` fails, it is at least 5\.0 ms", memo.results["Cost"]
    )
    assert answer("--require", "further_losses>=1").k == 2
    assert answer("--require", "p99<1s").code == 2, "an estimate has no total latency"
    reports.estimate(hanging=(False, True))
    assert answer("--require", "further_losses>=1").code == 99


@pytest.mark.parametrize(("is_by_priority", "mode"), [(False, "quorum"), (True, "on")])
def test_patroni_gets_its_own_setting_in_the_measured_mode(reports, answer, is_by_priority, mode):
    setting = {"k": 1, "followers": ["s1"], "is_by_priority": is_by_priority}
    reports.sweep(row={"quorum_setting": setting})
    memo = answer().memo
    assert f"-s synchronous_mode={mode} " in memo.code("Change")[-1]
    assert not any(word in "".join(memo.sections.values()) for word in ("ALTER SYSTEM", "ttl"))
    reports.sweep(manager="", cluster_id="8")
    assert "ALTER SYSTEM" in answer().memo["Change"]


def test_loss_at_the_recommended_k_is_never_hidden(reports, answer):
    reports.sweep()
    lossy = reports.drill(1, lost_s=1)
    reports.drill(1)
    assert (answer().code, answer().k) == (99, None), "the guarantee of k=2 is no longer enough"
    assert answer("--require", "outage<30s").k is None
    required = answer("--require", "outage<30s and lost<100")
    assert required.k == 1
    assert "1 of 2 failovers lost data: 20 test writes" in required.memo.results["Data loss"]
    assert lossy in required.advice["warnings"][0]
    reports.drill(2)
    assert answer().k == 2


def test_drills_of_other_clusters_are_skipped_or_named(reports, answer):
    sweep = reports.sweep(quorum=1)
    other, calm = reports.drill(1, cluster_id="8"), reports.drill(1, 0)
    plain = answer()
    assert (plain.advice["runs"], plain.skipped) == ([sweep], {other, calm})
    proxied = reports.drill(1, cluster_id="")
    manifest = reports.root / proxied / "manifest.json"
    manifest.write_text(manifest.read_text("utf-8").replace("db.example", "proxy.example"), "utf-8")
    assert proxied in answer().skipped
    (warning,) = answer(sweep, proxied, proxied).advice["warnings"]
    assert warning == f"{proxied} may not apply: it used another address than {sweep}."


def test_address_decides_if_a_server_reveals_no_identity(reports, answer):
    old = reports.drill(None, cluster_id="")
    reports.sweep(url=URL.replace("app@", "monitor@"))
    joined = answer()
    assert numbers(joined.memo.results["Downtime"]) == pytest.approx([21], abs=0.2)
    assert "At an unknown k, 1 failover" in joined.memo.results["Benefit"]
    reports.sweep(url=URL.replace("db.", "other."), cluster_id="8")
    assert old in answer().skipped


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("db.example/shop", "app@db.example/shop", True),
        ("db.example/shop?sslmode=require", "db.example/shop", True),
        ("a.example/shop?user=app@corp", "b.example/shop?user=app@corp", False),
    ],
)
def test_addresses_are_compared_without_their_logins(first, second, is_same):
    ours, theirs = (
        Origin("", "postgres", f"postgresql://{rest}", [Revealed()]).identity
        for rest in (first, second)
    )
    assert (ours.relation_to(theirs) is Relation.SAME) == is_same


def test_local_sweep_stands_in_for_one_cluster_with_a_warning(reports, answer):
    sweep, older = reports.sweep(url=""), reports.drill(1, cluster_id="8")
    larger, newer = reports.drill(1, cluster_id="9", followers=3), reports.drill(1)
    _, advice, memo, skipped = answer()
    assert (advice["runs"], skipped) == ([sweep, newer], {older, larger})
    assert len(advice["warnings"]) == 1
    assert "patronictl" in memo["Verify"]


def test_best_cost_of_the_latest_cluster_is_used(reports, answer):
    synthetic = reports.sweep(simulated_custom.PGBENCH)
    assert answer().advice["runs"] == [synthetic]
    estimate, newer = reports.estimate(), reports.sweep(simulated_custom.PGBENCH)
    assert answer().advice["runs"] == [estimate]
    partial, own, local = reports.sweep(busy_k=1), reports.sweep(), reports.sweep(url="")
    simulated.write_run(reports.root / "writes" / "99", simulated.sweep([0, 1]))
    best = answer()
    assert best.advice["runs"] == [own]
    assert best.skipped == {synthetic, estimate, newer, partial, local, "writes/99"}
    elsewhere = reports.estimate(cluster_id="8")
    assert answer().advice["runs"] == [elsewhere]


def test_damaged_runs_are_skipped(reports, answer):
    reports.sweep()
    damaged = {reports.drill(1), reports.estimate()}
    for name in damaged:
        (reports.root / name / "manifest.json").write_text(json.dumps({"kind": name.split("/")[0]}))
    assert answer().skipped == damaged


@pytest.fixture(scope="module")
def sweep_and_drill(tmp_path_factory):
    reports = Reports(tmp_path_factory.mktemp("reports"))
    return read_run(reports.root / reports.sweep()), read_drill(reports.root / reports.drill(1))


def test_limit_that_asynchronous_replication_meets_names_the_safe_k(reports, answer):
    reports.sweep()
    reports.drill(0, lost_s=2)
    reports.drill(1)
    released = answer("--require", "outage<60s and lost<100")
    assert (released.code, released.k) == (0, 0)
    assert re.search(
        r"but can lose data\..*without data loss is k=1", released.memo.answer, re.DOTALL
    )
    assert answer("--require", "downtime<60s").k == 1
    assert answer("--require", "app_downtime<60s").code == 2


def test_lucky_asynchronous_drill_does_not_meet_lost_0(reports, answer):
    reports.sweep()
    reports.drill(0)
    assert answer("--require", "lost=0").code == 2


def test_latency_limit_applies_to_the_request_that_is_shown(reports, answer):
    reports.sweep()
    price = answer().advice["options"][1]["price"]
    shown_ms = price["operations"]["POST /checkout"]["response_ms"]["mean"]
    between_ms = (shown_ms + price["response_ms"]["mean"]) / 2
    limited = answer("--require", f"mean<{between_ms:.1f}ms").advice["options"][1]
    assert limited["answers"][0] == "missed"


def test_unfinished_outage_is_shown_and_leaves_the_advice_open(reports, answer):
    reports.sweep()
    reports.drill(1, 24)
    reports.drill(1, 110, successor="none", is_final=False)
    code, _, memo, _ = answer()
    assert code == 2
    assert re.search(
        r"24\.\d s in a failover and at least 1(09|10)\.\d s", memo.results["Downtime"]
    )


def test_suggested_drill_repeats_the_last_trigger_that_caused_a_failover(reports, answer):
    reports.sweep()
    reports.drill(0, trigger="./crash.sh 60")
    reports.drill(0, trigger="./restart.sh", successor="same")
    command = answer().advice["existing"]["postgres"]["drill_command"]
    assert shlex.split(command)[3:] == [
        "--trigger",
        "./crash.sh 60",
        "--times",
        "2",
        "--expect",
        "failover",
    ]


def test_drill_from_before_a_fix_can_be_left_out(reports, answer, tmp_path_factory):
    sweep, before, after = reports.sweep(), reports.drill(1, lost_s=1), reports.drill(1)
    assert (answer().k, answer(sweep, after).k) == (None, 1)
    (reports.root / before).rename(tmp_path_factory.mktemp("elsewhere") / "drill")
    assert answer().k == 1


def test_drills_alone_give_a_memo_without_a_cost(reports, answer):
    simulated.write_run(reports.root / "writes" / "01", simulated.sweep([0, 1]))
    reports.drill(0, lost_s=1)
    code, advice, memo, _ = answer(has_page=True)
    assert (code, advice["chosen"], numbers(memo.results["Cost"])) == (2, {"postgres": 1}, [])
    assert [option["added_ms"] for option in advice["options"]] == [None, None]


def test_drills_of_a_cluster_that_hides_its_k_give_their_results_and_no_change(reports, answer):
    reports.drill(None, 21, followers=None)
    code, advice, memo, _ = answer(has_page=True)
    assert (code, advice["options"], "Change" in memo.sections) == (2, [], False)
    assert numbers(memo.results["Downtime"]) == pytest.approx([21], abs=0.2)


def test_runs_are_linked_by_way_of_others_that_share_a_member(reports, answer):
    sweep = reports.sweep(url=URL.replace("db.", "first."), cluster_id="", member_ids=["a"])
    later = reports.drill(1, lost_s=1, cluster_id="", member_ids=["c"])
    assert answer().advice["skipped_losses"] == {"postgres": [later]}
    link = reports.drill(0, cluster_id="", member_ids=["a", "b"])
    assert answer().advice["runs"] == [sweep, later, link]


def test_leftovers_of_the_tutorial_do_not_enter_the_memo(reports, answer):
    sweep = reports.sweep()
    simulated.write_run(reports.root / "writes" / "98", simulated.sweep([0, 1]))
    write_losses(reports.root / "chaos" / "99", 10)
    assert answer().advice["runs"] == [sweep]


def test_zone_faults_are_usual_even_if_the_run_ended_before_the_first():
    chaos = run_with_losses(1, links=parse_links("a=1,b=2,b=2,c=3,c=3", "--delay"))
    for further, unusual in ((0, ""), (1, "--follower-failures")):
        chaos.manifest.plan = changed_plan(
            chaos.manifest.plan, faults=("crash", "zone"), further=further
        )
        summary = summarise(chaos)
        assert (summary.most_taken, unusual_options(summary)) == (further + 1, unusual)


def test_valkey_at_a_redis_address_is_one_cluster(reports, answer):
    older, sweep = reports.sweep(manager=""), reports.sweep(manager="")
    drill = reports.drill(1, lost_s=1, manager="")
    for name, engine in ((older, "valkey"), (sweep, "redis"), (drill, "valkey")):
        manifest = reports.root / name / "manifest.json"
        text = manifest.read_text("utf-8").replace(URL, "redis://db.example")
        manifest.write_text(text.replace('"postgres"', f'"{engine}"'), "utf-8")
    code, advice, _, _ = answer()
    assert (code, advice["runs"], [*advice["existing"]]) == (99, [sweep, drill], ["redis"])


def test_throughput_of_a_local_cluster_gets_a_warning(reports, answer):
    reports.estimate()
    search_goal = simulated_search.goal([1])
    rows = simulated_search.rows(search_goal, {1: simulated_search.queue(1_000)})
    rows = [row | {"ack": "fsync", "followers": 2} for row in rows]
    simulated_search.write_run(reports.root / "saturate" / "11", search_goal, rows, **POSTGRES)
    _, advice, memo, _ = answer("--writes-per-s", "300")
    assert "sustains 300 writes/s" in memo.answer
    assert "The throughput was measured on a local cluster, not on yours." in advice["warnings"]


def test_latency_limit_on_an_estimate_names_a_sweep_that_would_be_used(reports, answer):
    reports.estimate()
    synthetic = reports.sweep(simulated_custom.PGBENCH)
    (why,) = answer("--require", "mean<1s").advice["options"][1]["why"]
    assert why.endswith("sweep --attach URL --set-quorum CMD`, and pass its folder to `advise`")
    assert answer(synthetic, "--require", "mean<1s").code == 0


def test_every_require_option_counts(reports, answer):
    reports.sweep()
    assert answer("--require", "mean<0.001ms", "--require", "mean<500ms").code == 99


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize("name", ["summary.md", "report.md"])
def test_users_own_folder_named_advice_is_kept(reports, name, capsys):
    reports.sweep()
    path = reports.root / "advice" / name
    path.parent.mkdir()
    path.write_text("mine")
    assert run(["advise", "--out", str(reports.root)]) == 64
    assert "--out" in capsys.readouterr().err
    assert [file.read_text("utf-8") for file in path.parent.iterdir()] == ["mine"]


def test_argument_that_is_not_text_is_stored(reports, answer, monkeypatch):
    reports.sweep()
    monkeypatch.setattr("sys.argv", ["quorumeter", "advise", "caf\udce9"])
    assert "caf\ufffd" in answer().advice["commands"][-1]


def test_sweep_of_only_reads_gives_no_write_latency(reports, answer):
    simulated.write_run(reports.root / "writes" / "01", simulated.sweep([0, 1]))
    rows = [
        row | {"operation": "read", "operations": {"read": row["operations"]["write"]}}
        for row in simulated.sweep([0, 1])
    ]
    reads = simulated.write_run(reports.root / "reads" / "02", rows, run="reads/02")
    assert answer().skipped == {"reads/02"}
    assert run(["advise", str(reads), "--require", "p50<1s"]) == 64


def test_sweep_of_a_scenario_named_chaos_is_used(reports, answer):
    simulated.write_run(reports.root / "chaos" / "01", simulated.sweep([0, 1]), kind="sweep")
    assert answer().advice["chosen"] == {"kv": 1}
