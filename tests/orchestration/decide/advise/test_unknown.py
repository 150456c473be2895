"""A hidden k is not 0, and an unknown acknowledgment level is no other level, in any command."""

import json
import re

import pytest

from orchestration.cli.main import run
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Server
from orchestration.failover.drill import records
from tests.orchestration.decide.advise.local_runs import write_losses
from tests.orchestration.decide.advise.sweeps import attached, sweep
from tests.orchestration.report import simulated, simulated_search

RDS = {"cluster_id": "7", "manager": "rds", "followers": None}
ALONE = {"cluster_id": "7", "manager": "", "followers": 0}
AZURE = {
    "cluster_id": "7",
    "manager": "azure",
    "followers": 1,
    "settings": {"synchronous_standby_names": "b", "synchronous_commit": "on", "standbys": "b"},
}
WITHOUT_STANDBY = RDS | {"manager": "azure"}
CLAIMS = re.compile(r"(?i)\basync|any failover can lose|standby and the primary have|--set-quorum")


@pytest.mark.parametrize(("revealed", "words"), [(RDS, "Amazon RDS"), (ALONE, "visible standby")])
@pytest.mark.usefixtures("no_charts")
def test_sweep_and_search_claim_nothing_about_replication(tmp_path, revealed, words):
    folder = sweep(tmp_path, revealed)
    assert run(["report", str(folder)]) == 0
    report = (folder / "report.md").read_text("utf-8")
    assert f"{words} (k unknown)" in report
    assert "Durability: unknown" in report
    assert not CLAIMS.search(report)
    assert json.loads((folder / "summary.json").read_bytes())["cells"][0]["k"] == 0

    stores, goal = {0: simulated_search.queue(1_000)}, simulated_search.goal([0])
    search = simulated_search.summary_of(tmp_path / "search", stores, goal, **attached(revealed))
    assert f"{words} (k unknown)" in search.headline
    assert not CLAIMS.search(search.sentence)


@pytest.mark.parametrize(
    ("incident", "words"),
    [({"stall_ms": 300.0}, "Responses stalled"), ({"errors": {"timeout": 1}}, "timeout")],
)
def test_warning_in_the_memo_does_not_call_a_hidden_k_zero(reports, answer, incident, words):
    rows = [row | incident | {"ack": "fsync"} for row in simulated.sweep([0], n=2)]
    name = "sweep/01"
    simulated.write_run(
        reports.root / name, rows, run=name, planned_trials=len(rows), **attached(RDS)
    )
    text = answer().memo.answer
    assert "k=0" not in text
    assert f"{words} at the cluster's own k" in text


@pytest.mark.usefixtures("no_charts")
def test_warning_of_a_search_does_not_call_a_hidden_k_zero(tmp_path, capsys):
    rates = []

    def slow_in_one_trial(rate, block):
        rates.append(rate)
        return simulated_search.queue(1 if rates.count(rate) == 3 else 1_000)(rate, block)

    goal = simulated_search.goal([0])
    simulated_search.summary_of(tmp_path, {0: slow_in_one_trial}, goal, **attached(RDS))
    run(["report", str(tmp_path)])
    assert "The cluster passed most trials" in capsys.readouterr().out


def test_memo_has_the_measurements_and_no_setting(reports, answer):
    sweep(reports.root, RDS)
    estimate, chaos = reports.estimate(**RDS), reports.chaos()
    reports.drill(None, **RDS)
    code, advice, memo, skipped = answer(has_page=True)
    assert (code, advice["chosen"], skipped) == (2, {}, {estimate, chaos})
    assert memo.answer.startswith("# Amazon RDS manages")
    assert "the mean was" in memo.results["Latency"]
    assert "1 failover lost no test writes" in memo.results["Data loss"]
    assert "down for 21.1 s" in memo.results["Downtime"]
    text = " ".join([memo.answer, *memo.sections.values()])
    assert not re.search(r"k=\d|quorumeter estimate", text)
    assert not CLAIMS.search(text)


@pytest.mark.parametrize(
    ("requirement", "code"),
    [
        ("p99<1s", 0),
        ("p99<0.001ms", 99),
        ("downtime<30s", 0),
        ("downtime<10s", 99),
        ("lost=0", 2),
        ("further_losses>=1", 2),
        ("loss_events/yr<0.1", 2),
        ("rate>=10/s", 2),
    ],
)
def test_only_measurements_decide_requirements(reports, answer, requirement, code):
    sweep(reports.root, RDS)
    reports.drill(None, **RDS)
    result = answer("--require", requirement)
    assert result.code == code
    assert not re.search(r"k=\d|quorumeter chaos", result.memo.answer)
    assert not CLAIMS.search(result.memo.answer)
    assert "Change" not in result.memo.sections


def test_failover_that_looks_like_a_restart_is_reported_but_passes_nothing(reports, answer):
    drill = records.read(reports.root / reports.drill(None, **RDS))
    for number, name in enumerate(("db1.example:5432", "db2.example:5432")):
        drill.add(records.Sighting(0, name, Server(node="5432", incarnation=str(number))))
    code, _, memo, _ = answer("--require", "downtime<30s")
    assert code == 2
    assert "21.1 s in a failover or a restart" in memo.results["Downtime"]
    assert "1 outage lost no test writes" in memo.results["Data loss"]
    assert "no drill could confirm a failover" in memo.answer


def test_loss_is_in_the_headline(reports, answer):
    reports.drill(None, lost_s=1, **RDS)
    result = answer()
    assert result.code == 99
    assert "A drill lost acknowledged writes." in result.memo.answer
    assert "Run `quorumeter sweep --attach URL`" in result.memo.answer


def test_neither_a_local_sweep_nor_read_replicas_give_a_service_a_k(reports, answer):
    local = reports.sweep(url="")
    reports.drill(None, **RDS)
    assert (answer().k, answer().skipped) == (None, {local})
    reports.estimate(**RDS)
    assert [option["k"] for option in answer().advice["options"]] == [0]


def test_standby_that_is_down_in_one_drill_hides_nothing(reports, answer):
    reports.sweep(manager="", quorum=0)
    reports.drill(None, **ALONE)
    assert [option["hidden"] for option in answer().advice["options"]] == [None] * 3


def test_service_keeps_the_k_that_it_has_chosen(reports, answer):
    reports.estimate(quorum=1, **AZURE)
    result = answer()
    assert "Keep synchronous replication to 1 of 1 standby" in result.memo.answer
    assert "commits block" in result.memo.results["After a failover"]
    assert answer("--require", "further_losses>=1").code == 99
    swept = sweep(reports.root, AZURE | {"quorum": 1}, (0, 1))
    assert answer(str(swept), "--require", "p50<1s").k == 1


def test_runs_from_before_a_change_of_high_availability_are_skipped(reports, answer):
    sweep(reports.root, AZURE | {"quorum": 1}, (0, 1))
    protected = reports.drill(1, **AZURE)
    alone = reports.drill(None, lost_s=1, **WITHOUT_STANDBY)
    result = answer("--require", "lost=0")
    assert (result.code, result.skipped) == (99, {"sweep/01", protected})
    reports.drill(1, **AZURE)
    result = answer("--require", "lost=0")
    assert (result.k, result.skipped) == (1, {alone})
    assert f"{alone} lost" in result.memo.answer


def test_service_that_drops_its_standby_in_a_failover_has_lowered_k(reports, answer):
    sweep(reports.root, AZURE | {"quorum": 1}, (0, 1))
    drill = records.read(reports.root / reports.drill(1, **AZURE))
    alone = Revealed(
        manager="azure", settings=AZURE["settings"] | {"synchronous_standby_names": ""}
    )
    where = {"at_ns": 60 * records.NS_PER_S, "server": "db2.example:5432"}
    drill.add(records.Setting(**where, durability="", replication=None, revealed=alone))
    memo = answer().memo
    assert memo.results["Last run"].startswith("Commits wait for no standby")
    assert "a failover lowered k" in memo.answer


def test_standby_that_was_added_after_the_sweep_is_named(reports, answer):
    reports.sweep()
    name = reports.drill(1, followers=3)
    assert f"with 2 standbys, but {name} saw 3" in answer().memo.answer


def test_hidden_k_is_compared_with_the_k_in_force(tmp_path, capsys):
    alone = sweep(tmp_path, WITHOUT_STANDBY)
    protected = sweep(tmp_path, AZURE | {"quorum": 1}, (0, 1), name="sweep/02")
    out = f"--out={tmp_path / 'out'}"
    assert run(["compare", str(alone), str(protected), out, "--fail-on-regression"]) == 99
    assert "k of BASE is unknown" in capsys.readouterr().out


def test_loss_at_the_only_swept_k_rules_out_no_other(reports, answer):
    sweep(reports.root, {"cluster_id": "7", "manager": "cloudnativepg", "quorum": 0})
    reports.drill(0, lost_s=1, manager="cloudnativepg")
    result = answer()
    assert (result.code, result.k) == (2, 1)
    assert "with `--set-quorum`" in result.memo.answer
    assert "requires `--set-quorum`" in answer("--require", "lost=0 and p99<1s").memo.answer


def test_unknown_level_differs_from_none(tmp_path, answer, capsys):
    redis = {"revealed": {"followers": 2}, "quorums": (0, 1, 2), "engine": "redis"}
    unknown = sweep(tmp_path, ack="unknown", **redis)
    write_losses(tmp_path / "chaos" / "02", 60, engine="redis", followers=2, ack="memory")
    result = answer()
    assert not result.skipped
    assert result.memo.results["Cost"].startswith("At least +")
    assert not re.search(
        "--ack|did not start",
        " ".join([result.memo.answer, result.memo["Conditions of the sweep"]]),
    )

    known = sweep(tmp_path, ack="memory", name="sweep/03", **redis)
    assert run(["compare", str(unknown), str(known), "--json"]) == 0
    comparison = json.loads(capsys.readouterr().out)
    assert comparison["differences"] == comparison["only_in_base"] == []
    assert "level of BASE is unknown" in " ".join(comparison["notes"])
