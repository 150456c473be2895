"""``quorumeter advise``: joins latency and data loss, and checks the user's requirements."""

import io
import json
import re
import shutil
import tempfile
from copy import replace
from functools import cache
from itertools import combinations
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console

from orchestration import shell
from orchestration.analysis.links import same_links
from orchestration.cli.main import run as run_command
from orchestration.config.links import parse_links, with_leader_zone
from orchestration.decide.advise.choice.decision import decide
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.command import run
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.cost_sentences import UNKNOWN_COST
from orchestration.decide.advise.wording.report import document
from orchestration.decide.advise.wording.tables import loss_events, tables
from orchestration.engines.interface.engine import Manual
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.engines.interface.spec import Attached
from orchestration.errors import UsageError
from orchestration.failover.chaos import report as chaos_report
from orchestration.failover.chaos.results import summarise
from orchestration.latency.records.run import read_run
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.saturate.report import read as read_search
from orchestration.report.media import print_document, render_markdown
from orchestration.text import ABSENT
from tests.orchestration.decide.advise.joined import advise, headline_of
from tests.orchestration.decide.advise.local_runs import (
    KNOWN,
    advice,
    losses,
    measured,
    run_with_losses,
    write_losses,
)
from tests.orchestration.engines.runbooks.memos import advice_for, memo_for, memo_of
from tests.orchestration.failover.chaos.simulated import changed_plan, cluster, lost_leader, run_of
from tests.orchestration.report import simulated, simulated_search
from tests.orchestration.report.simulated import sweep, write_run
from tests.orchestration.report.simulated_search import goal, limited, queue, rows
from tests.orchestration.report.simulated_search import write_run as write_search


def columns(advised):
    return [column for table in tables(advised) for column in table.columns]


def test_without_requirements_the_smallest_k_without_data_loss_is_chosen():
    """The advice shows its added latency, its durability, and the upper bound on data loss."""
    advised = advice()
    assert advised.chosen == 1
    page = document(advised)
    assert "(k=1)" in page.sentence
    results = memo_of(advised).results
    assert [*results] == ["Cost", "Capacity", "Benefit", "Downtime", "After a failover", "New risk"]
    assert "+13.4 ms" in results["Cost"]
    assert re.findall(r"\d+ of \d+", results["Benefit"]) == ["0 of 60", "60 of 60"]
    assert "≤ 4.9%" in memo_of(advised)["Risk of data loss at each k"]


def test_smallest_k_is_in_the_chart_without_a_latency_of_its_own():
    """It costs no more than itself, also where the machine had no free core for it."""
    with tempfile.TemporaryDirectory() as folder:
        busy = {"stamp": "machine-bound", "reason": "no free core"}
        rows = [row | (busy if row["k"] == 0 else {}) for row in sweep(range(4))]
        run = read_run(write_run(Path(folder), rows))
    page = document(advise([run], [losses(60)], Conditions(**KNOWN)))
    texts = [text.get_text() for text in page.chart.draw().axes[0].get_yticklabels()]
    assert {"k=0\nasync", "k=1\nrecommended", "k=2", "k=3"} <= {*texts}
    assert page.table.rows[0][1] == "0.0"


def test_distorted_cost_is_marked_and_hollow_and_still_an_answer(tmp_path):
    busy = {"stamp": "machine-bound", "reason": "no free core"}
    rows = [row | (busy if row["k"] == 1 else {}) for row in sweep(range(3))]
    runs = [read_run(write_run(tmp_path, rows))], [losses(60)]
    page = document(advise(*runs, Conditions(**KNOWN)))
    assert re.fullmatch(r"\+[\d.]+\*", page.table.rows[1][1])
    assert page.table.rows[3][1] == ABSENT
    assert [warning.mark for warning in page.warnings] == ["*"]
    bars = page.chart.draw().axes[0].containers[0]
    assert [bar.get_facecolor() == (1, 1, 1, 1) for bar in bars] == [False, True, False, False]
    assert "* ms" in page.results[0].value
    assert page.judgements[-1].tone == "good"
    requirements = parse("p50<10s", "--require")
    required = advise(*runs, Conditions(**KNOWN | {"requirements": requirements}))
    assert required.options[1].answer == "met"


def test_few_faults_are_no_yes():
    """What did not happen in three faults may happen in the fourth."""
    for faults, tone in ((10, "doubtful"), (60, "good")):
        (judgement,) = document(advice(faults=faults)).judgements
        assert judgement.tone == tone
    few = advice(faults=3)
    assert (few.chosen, document(few).judgements[0].text) == (1, "few failovers tested")


def test_smallest_k_that_meets_the_requirements_is_chosen():
    """Here one that only the quicker ones meet, and only larger k are safe enough for."""
    p99 = {
        cell.k: cell.response_ms.p99 or 0.0 for cell in configurations_of(measured().rows, "memory")
    }
    between = (p99[2] + p99[3]) / 2
    advised = advice(f"p99<{between:.1f}ms and further_losses>=1")
    assert advised.chosen == 2
    assert [option.answer for option in advised.options] == ["missed", "missed", "met", "missed"]
    assert advice("p99<0.001ms").chosen is None
    assert (
        headline_of(advice("p99<0.001ms"))
        == "No k protects acknowledged writes and meets p99<0.001ms."
    )


def test_too_few_faults_leave_a_requirement_open_and_say_how_many_are_needed():
    """Two failures a year, and at most one loss in ten years: 5% of them."""
    demand = "loss_events/yr<0.1"
    open_ = advice(demand, faults=10)
    assert open_.chosen is None
    assert [option.answer for option in open_.options] == [
        "missed",
        "unknown",
        "unknown",
        "unknown",
    ]
    more = "59 failovers without data loss per type of fault, so run `quorumeter chaos --resume"
    assert more in open_.options[1].why[0]
    assert advice(demand, faults=59).chosen == 1


def test_lost_writes_are_scaled_to_the_users_rate_and_marked():
    """Five were lost at 200 writes/s."""
    first = advice(writes_per_s=2_000.0).options[0]
    assert (first.writes_lost, first.is_scaled) == ((75.0, 75.0), True)
    assert advice().options[0].writes_lost == (7.5, 7.5)
    page = document(advice(writes_per_s=2_000.0))
    assert any(
        "(scaled to your rate)" in text
        for table in page.tables
        for row in table.rows
        for text in row
    )


@pytest.mark.parametrize(
    "text",
    [
        "rate>=3",
        "rate>=3ms",
        "p99<3/s",
        "p98<3ms at k=1",
        "downtime of write<3s",
        "p99<3",
        "loss_events/yr<3ms",
        "p99=3ms",
        "",
        "p99<80ms or mean<3ms",
    ],
)
def test_invalid_requirement_is_refused_with_an_example(text):
    """What it measures is named too."""
    with pytest.raises(UsageError, match="p99<80ms and loss_events/yr"):
        parse(text, "--require")


@pytest.mark.parametrize("engine", ["kv", "postgres", "patroni", "mysql", "valkey"])
def test_answer_is_short_and_the_setting_is_not_folded(engine):
    advised = advice_for(engine)
    page = replace(document(advised), table=None)
    output = io.StringIO()
    print_document(Console(file=output, width=80), page)
    assert len(output.getvalue().splitlines()) <= 14  # with the table, one screen of 24 lines
    assert "Change" in [block.heading for block in page.blocks[:2]]
    assert {"Failover", "Undo", "Not tested"} <= memo_of(advised).sections.keys()


def test_losses_that_no_fault_explains_are_no_small_risk():
    """A run with any other violation does not qualify either."""
    for changes in ({"lost_unseen": ["once-a-9"]}, {"replicas": "mismatch"}):
        run = run_of([lost_leader(number) for number in range(60)], cluster(**changes))
        advised = advise([measured()], [summarise(run)], Conditions(**KNOWN))
        assert advised.chosen is None, changes
    lost = run_of([lost_leader(number) for number in range(60)], cluster(lost_unseen=["once-a-9"]))
    demand = KNOWN | {"requirements": parse("loss_events/yr<0.1", "--require")}
    assert advise([measured()], [summarise(lost)], Conditions(**demand)).chosen is None


@pytest.mark.parametrize(("model", "chosen"), [("session", 1), ("linearizable", None)])
def test_old_read_is_a_warning_where_the_store_does_not_rule_it_out(model, chosen):
    """As MongoDB's just after an election: its writes are all there."""
    part = cluster(model=model, verdict="violated", reason="process 3 read 1 after 2")
    run = run_of([lost_leader(number) for number in range(60)], part)
    advised = advise([measured()], [summarise(run)], Conditions(**KNOWN))
    assert advised.chosen == chosen
    assert any("process 3 read 1" in warning for warning in advised.warnings) == bool(chosen)


def test_clusters_of_another_size_are_distinguished():
    """K of three is more than k of five."""
    run = run_of([lost_leader()])
    run.manifest.plan = changed_plan(run.manifest.plan, followers=3)
    with pytest.raises(
        UsageError, match=r"followers is 5 in writes/.*, but 3 in chaos/.*--followers"
    ):
        advise([measured()], [summarise(run)], Conditions(**KNOWN))


def test_zero_losses_at_k0_are_no_promise():
    """At k=0 a fast link usually replicates a write in time, but the user's link may not."""
    runs = [measured()], [losses(300, losing_at_0=False)]
    assert advise(*runs, Conditions(**KNOWN)).chosen == 1
    demand = KNOWN | {"requirements": parse("loss_events/yr<0.1", "--require")}
    advised = advise(*runs, Conditions(**demand))
    assert (advised.chosen, advised.options[0].answer) == (1, "unknown")
    shown = [loss_events(option) for option in advised.options[:2]]
    assert shown == ["depends on replication lag", "at most 0.02"]


def test_few_failovers_never_lead_to_a_larger_k():
    outcomes = [*losses(3).outcomes[:2], *losses(60).outcomes[2:]]
    runs = [measured()], [replace(losses(60), outcomes=outcomes)]
    assert advise(*runs, Conditions(**KNOWN)).chosen == 1
    only_k3 = [measured()], [replace(losses(60), outcomes=outcomes[3:])]
    assert advise(*only_k3, Conditions(**KNOWN)).chosen == 1

    demand = KNOWN | {"requirements": parse("loss_events/yr<0.1", "--require")}
    advised = advise(*runs, Conditions(**demand))
    assert advised.options[2].answer == "met"
    assert (advised.chosen, advised.provisional, decide(advised).exit_code) == (None, 1, 2)
    assert headline_of(advised) == "A decision on k=1 needs more failovers in `chaos`."
    assert "`quorumeter chaos --resume" in render_markdown(document(advised), has_charts=False)


STORES = {
    0: limited(9_000, 500),  # the generator ends the climb
    1: queue(1_000),
    2: queue(20),  # too slow at any rate
    3: lambda *_: {"stamp": "invalid", "reason": "the load ended"},
}


@cache
def searched(**manifest):
    """A search for the highest rate of each k at which p99 < 50 ms."""
    search_goal = goal(STORES)
    with tempfile.TemporaryDirectory() as folder:
        return read_search(
            write_search(Path(folder), search_goal, rows(search_goal, STORES), **manifest)
        )


def with_rates(require="", **fields):
    """Return the advice for a sweep, a chaos run, and that search."""
    fields |= {"requirements": parse(require, "--require") if require else ()}
    return advise([measured()], [losses(60)], Conditions(**KNOWN | fields), [searched()])


def test_highest_rates_keep_what_is_not_sure_of_them():
    """A lower bound is marked, none is a result, and what is not known has its reason."""
    shown = {column.heading: column.texts for column in columns(with_rates())}
    rates = shown["max writes/s (p99 < 50ms)"]
    assert re.fullmatch(r"≥ 4\d\d", rates[0])
    assert re.fullmatch(r"8\d\d", rates[1])
    assert rates[2:] == ["none", ABSENT]
    assert with_rates().options[3].sustained.why == "the load ended"
    assert not any("writes/s" in column.heading for column in columns(advice()))


@pytest.mark.parametrize(
    ("require", "answers"),
    [
        ("rate>=1/s", ["missed", "met", "unknown", "unknown"]),
        ("rate>=300/s", ["missed", "met", "missed", "unknown"]),
        ("rate>=2000/s", ["missed", "missed", "missed", "unknown"]),
    ],
)
def test_rate_requirement_is_checked_against_the_measured_bounds(require, answers):
    """A lower bound meets it or leaves it open; it never misses it."""
    advised = with_rates(require)
    assert [option.answer for option in advised.options] == answers
    assert re.fullmatch(
        r"rate>=\d+/s: the SLO p99 < 50ms was missed even at 2\d.\d/s", advised.options[2].why[0]
    )
    assert advised.options[3].why == [f"{require}: the load ended"]
    (why,) = advice(require).options[1].why
    assert why.startswith(f"{require}: not measured; run `quorumeter saturate --engine kv ")


def test_k_that_does_not_sustain_the_users_rate_is_out():
    """With what ended its climb; one that may or may not is not taken either."""
    advised = with_rates(writes_per_s=2_000.0)
    assert (advised.chosen, [option.answer for option in advised.options]) == (
        None,
        ["missed", "missed", "missed", "unknown"],
    )
    assert re.fullmatch(
        r"your 2,000 writes/s: the maximum throughput with p99 < 50ms is 8\d\d/s; "
        r"the SLO was missed at 9\d\d/s",
        advised.options[1].why[0],
    )
    assert with_rates(writes_per_s=300.0).chosen == 1
    between = with_rates(writes_per_s=900.0).options[1]
    assert between.answer == "unknown"
    assert between.why[0].endswith("--start 900)")
    next_rate = advised.options[1].sustained.next_rate if advised.options[1].sustained else None
    assert with_rates(writes_per_s=next_rate).options[1].answer == "missed", "it was missed itself"
    none = with_rates("p99<0.001ms", writes_per_s=2_000.0)
    assert headline_of(none).endswith("meets p99<0.001ms and sustains 2,000 writes/s.")
    assert document(none).judgements[0].tone == "bad"


def test_k_whose_rate_was_not_searched_is_not_sure_to_sustain_the_users(tmp_path):
    """Another one that fails does not make it better."""
    only_2 = goal([2])
    search = read_search(write_search(tmp_path, only_2, rows(only_2, STORES)))
    conditions = Conditions(**KNOWN | {"writes_per_s": 100.0})
    advised = advise([measured()], [losses(60)], conditions, [search])
    assert advised.options[1].answer == "unknown"
    assert "--k 0-3 --start 100" in advised.options[1].why[0]


def with_rows(**changes):
    search = searched()
    changed = [replace(row, **changes) for row in search.run.rows]
    return search._replace(run=replace(search.run, rows=changed))


def test_search_that_does_not_fit_is_treated_like_other_runs():
    """Other followers are refused, another ack level is ignored, and other delays are reported."""
    arguments = [measured()], [losses(60)], Conditions(**KNOWN)
    with pytest.raises(UsageError, match=r"followers is 3 in .*, but 5 in chaos/"):
        advise(*arguments, [searched(followers=3)])
    advised = advise(*arguments, [with_rows(ack="fsync")])
    assert [option.sustained for option in advised.options] == [None] * 4
    assert "is ignored, because the acknowledgment level is fsync" in advised.warnings[0]
    delayed = searched(delay_ms=(0.0, 7.0))
    assert "0 to 7 ms" in advise(*arguments, [delayed]).warnings[0]


def test_second_search_of_an_engine_is_refused(tmp_path):
    """Its rates may be at another objective; so is one that counts reads as well."""
    search_goal = goal([1])
    paths = [
        write_search(tmp_path / name, search_goal, rows(search_goal, STORES), **changes)
        for name, changes in (("a", {}), ("b", {}), ("mixed", {"scenario": {"workload": "mixed"}}))
    ]
    for folders, problem in (
        (paths[:2], "Pass only the one with your SLO"),
        (paths[2:], "a workload with reads"),
    ):
        with pytest.raises(UsageError, match=problem):
            run(folders, tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=True)


@pytest.mark.usefixtures("no_charts")
def test_k_with_unknown_latency_is_an_incomplete_answer(tmp_path, capsys):
    """The exception is a user's own requirement that is met."""
    busy = {"stamp": "generator-bound", "reason": "late", "dropped": 100}
    rows = [row | (busy if row["k"] == 1 else {}) for row in sweep(range(4))]
    write_run(tmp_path / "writes" / "1", rows)
    write_losses(tmp_path / "chaos" / "1", 60)
    assert run([], tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=True) == 2
    assert "the cost of that k is not known" in " ".join(capsys.readouterr().err.split())
    assert "## Failover\n" in (tmp_path / "advice" / "summary.md").read_text("utf-8")
    assert run([], tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=False) == 2
    assert "Cost: About +13.4? ms" in " ".join(capsys.readouterr().out.split())
    demand = KNOWN | {"requirements": parse("further_losses>=0", "--require")}
    assert run([], tmp_path, Conditions(**demand), is_quiet=True, is_json=False) == 0
    assert "That figure is inconclusive." in " ".join(capsys.readouterr().out.split())


SPECIAL: tuple[dict[str, Any], ...] = (
    {"followers": 3},
    {"ack": "fsync"},
    {"rule": "most-received"},
    {"is_aimed": True},
)


@pytest.mark.usefixtures("no_charts")
def test_run_with_too_few_faults_is_named_with_its_folder(tmp_path, capsys):
    write_run(tmp_path / "writes" / "1", sweep(range(4)))
    write_losses(tmp_path / "chaos" / "1", 3)
    demand = KNOWN | {"requirements": parse("loss_events/yr<0.1", "--require")}
    run([], tmp_path, Conditions(**demand), is_quiet=True, is_json=True)
    options = shell.join(["--resume", tmp_path / "chaos" / "1", "--kills"])
    assert json.dumps(options).strip('"') in json.dumps(json.loads(capsys.readouterr().out))


@pytest.mark.usefixtures("no_charts")
def test_usual_runs_with_faults_are_joined(tmp_path, capsys):
    """A newer run that does not match the sweep, or used unusual faults, does not hide them."""
    write_run(tmp_path / "writes" / "1", sweep(range(4)))
    for number, plan in enumerate(({}, {}, *SPECIAL)):
        write_losses(tmp_path / "chaos" / str(number), **plan)
    run([], tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=True)
    advice_json = json.loads(capsys.readouterr().out)
    assert (advice_json["runs"][1:], advice_json["warnings"]) == (["1", "0"], [])


@pytest.mark.usefixtures("no_charts")
def test_unusual_losses_are_joined_with_a_warning_if_they_are_named(tmp_path, capsys):
    """Those of nodes that acknowledge from elsewhere cannot be joined with others."""
    path = write_run(tmp_path / "writes" / "1", sweep(range(4)))
    write_losses(tmp_path / "aimed", is_aimed=True, rule="most-received")
    conditions = Conditions(**KNOWN)
    run([path, tmp_path / "aimed"], tmp_path, conditions, is_quiet=True, is_json=True)
    (warning,) = json.loads(capsys.readouterr().out)["warnings"]
    assert "(--after-ack --rule most-received)" in warning
    other = replace(losses(3, ack="fsync"), run="chaos/other", outcomes=losses(3).outcomes[:1])
    with pytest.raises(UsageError, match="with the same --ack"):
        advise([], [replace(losses(3), outcomes=losses(3).outcomes[1:]), other], conditions)


@pytest.mark.usefixtures("no_charts")
def test_newest_search_is_joined_unasked(tmp_path, capsys):
    """Like the newest sweep and chaos run; a search with other followers does not match."""
    write_run(tmp_path / "writes" / "1", sweep(range(4)))
    write_losses(tmp_path / "chaos" / "1")
    search_goal = goal([1])
    for name, changes in (("1", {}), ("2", {"followers": 3})):
        write_search(
            tmp_path / "saturate" / name, search_goal, rows(search_goal, STORES), **changes
        )
    run([], tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=True)
    options = json.loads(capsys.readouterr().out)["options"]
    assert [option["k"] for option in options if option["sustained"]] == [1]


@pytest.mark.usefixtures("no_charts")
def test_shipped_example_is_not_joined_with_runs_of_the_user(tmp_path, capsys):
    shutil.copytree(Path(__file__).parents[4] / "reports" / "example", tmp_path / "example")
    write_run(tmp_path / "writes" / "1", sweep(range(4)), followers=4)
    write_losses(tmp_path / "chaos" / "1", followers=4)
    run([], tmp_path, Conditions(**KNOWN), is_quiet=True, is_json=True)
    assert not any(option["sustained"] for option in json.loads(capsys.readouterr().out)["options"])


def test_data_loss_is_reported_for_each_fault_type():
    """A partitioned leader keeps acknowledging, and loses a thousand times as many writes."""
    rounds = [lost_leader(number, k=0, lost=["once-a"] * 6) for number in range(3)]
    rounds += [
        lost_leader(number, k=0, fault="isolate", lost=["once-a"] * 2_000) for number in (3, 4)
    ]
    run = run_of(rounds, cluster(k=0))
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(0,))
    summary = summarise(run)
    shown = {
        column.heading: column.texts[0]
        for column in columns(advise([], [summary], Conditions(**KNOWN)))
    }
    assert re.findall(r"\d+(?:,\d+)?", shown["writes lost"]) == ["9", "9", "3,000", "3,000", "200"]
    assert "network partition: split brain" in shown["write downtime"]
    assert not any("per year" in heading for heading in shown)


def test_a_violation_of_k_0_alone_is_no_bad_news():
    (judgement,) = chaos_report.document(run_with_losses(10), losses(10)).judgements
    assert judgement.tone != "bad"
    assert losses(10).verdict == "violated"


def test_each_server_waits_for_the_standbys_outside_its_own_zone():
    memo = memo_for("postgres", followers=3, zones="abc")
    _, *pastes = memo.pastes("Change")
    assert [(text, code.splitlines()[0].partition(" = ")[2]) for text, code in pastes] == [
        ("Run this on `primary` and `standby1`.", """'ANY 1 ("standby2", "standby3")';"""),
        (
            "Run this on `standby2` and `standby3`.",
            """'ANY 1 ("primary", "standby1", "standby2", "standby3")';""",
        ),
    ]
    assert "`application_name`" in memo["Change"]
    assert "survives the failure of zone a, which contains" in memo["Data loss (RPO)"]
    assert "Both standbys outside the primary's zone must be reachable" in memo["Failover"]


def test_setting_with_names_has_the_latency_of_the_follower_that_it_waits_for():
    """Not that of k=1, at which the leader's neighbour answers."""
    advised = advice_for("postgres", followers=3, zones="abc")
    assert f"+{advised.options[2].added_ms:.1f} ms" in memo_of(advised).results["Cost"]
    unmeasured = replace(advised, options=advised.options[:2])
    assert memo_of(unmeasured).results["Cost"] == UNKNOWN_COST
    assert document(unmeasured).judgements[-1].tone == "doubtful"


@pytest.mark.parametrize(
    ("engine", "default", "line"),
    [
        ("postgres", "fsync", "synchronous_commit = 'on'"),
        ("patroni", "fsync", "synchronous_commit='on'"),
        ("mysql", "fsync", "innodb_flush_log_at_trx_commit = 1"),
        ("mariadb", "fsync", "innodb_flush_log_at_trx_commit = 1"),
        ("mongodb", "majority", "w=majority"),
    ],
)
def test_runs_with_less_than_the_engines_default_are_not_recommended(engine, default, line):
    advised = advice_for(engine, ack="memory")
    assert any("--ack" in warning.cause for warning in document(advised).warnings)
    memo = memo_of(advised)
    assert line in memo["Change"]
    (commands,) = memo.code("Measured with weaker durability")
    assert commands.splitlines() == [
        f"quorumeter sweep --engine {engine} --ack {default}",
        f"quorumeter chaos --engine={engine} --ack {default}",
    ]
    for command in commands.splitlines():
        assert run_command([*command.split()[1:], "--dry-run"]) == 0
    assert "Measured with weaker durability" not in memo_for(engine, ack=default).sections


def test_memo_names_the_limit_of_one_row_only_for_engines_with_row_locks():
    advised = advice_for("postgres")
    mean_ms = advised.options[1].latency.cost_ms.mean
    limit = f"one row can commit at most {1_000 / mean_ms:.0f} times per second"
    assert limit in memo_of(advised)["Capacity"]
    assert "one row" not in memo_for("valkey")["Capacity"]


def test_memo_says_which_settings_the_failovers_did_not_have():
    advised = advice_for("postgres", settings=["synchronous_standbys=FIRST"])
    assert "= 'FIRST 1 (" in memo_of(advised)["Change"]
    assert "`wal_sender_timeout`" in memo_of(advised).results["New risk"]
    assert "FIRST" not in memo_of(advised)["Not tested"]
    advised.fault_settings = ()
    assert "failovers with `synchronous_standbys=FIRST`" in memo_of(advised)["Not tested"]


def test_memo_marks_a_p99_that_chance_explains(tmp_path):
    trials = sweep(range(2))
    trials[-1] = simulated.scaled(trials[-1], 10)
    advised = advise([read_run(write_run(tmp_path, trials))], [losses(10)], Conditions(**KNOWN))
    assert tables(advised)[2].rows[1][1].endswith("?")
    assert "chaos --resume" in memo_of(advised)["Not tested"]


def test_engine_that_takes_no_names_gets_a_larger_k_where_it_needs_one():
    """The first k that leaves the leader's zone is chosen, although k=1 has lost nothing here."""
    advised = advice_for("kv", followers=3, zones="abc")
    assert memo_of(advised).code("Change")[0] == "WRITE_QUORUM=2"
    assert "outside zone a" in memo_of(advised).results["Benefit"]
    assert advised.options[1].why == [
        "all copies of a write can be in zone a, so a failure of that zone can lose it"
    ]


def test_memo_says_under_which_leaders_the_zone_guarantee_ends():
    memo = memo_for("kv", followers=4, zones="abbb")
    assert (
        "no longer holds after a failover to `follower2`, `follower3` or" in memo["Data loss (RPO)"]
    )
    assert "If zone b fails, too few nodes remain for k=2" in memo.results["New risk"]


@pytest.mark.parametrize(
    ("zones", "engine", "k"),
    [
        ("abc", "mariadb", 1),  # it has no larger k, and the memo says what may be lost
        ("aaa", "kv", 1),  # no k leaves the zone
        (["", "", ""], "kv", 1),
        ("aabc", "kv", 3),
        ("abc", "postgres", 1),  # it names a follower elsewhere
    ],
)
def test_a_larger_k_is_chosen_only_where_it_helps(zones, engine, k):
    advised = advice_for(engine, followers=len(zones), zones=zones)
    assert advised.chosen == k
    if engine == "mariadb":
        assert "can be lost in a failure of zone a" in memo_of(advised)["Data loss (RPO)"]


@given(st.lists(st.sampled_from(["a", "b", "c", ""]), min_size=2, max_size=6), st.data())
def test_guarantees_hold_for_every_set_of_followers_that_can_acknowledge(zones, data):
    leader, *followers = names = [f"n{number}" for number in range(len(zones))]
    policy = Policy(
        engine=find(data.draw(st.sampled_from(["postgres", "valkey"]))),
        k=data.draw(st.integers(1, len(followers))),
        followers=len(followers),
        ack="fsync",
        zones=dict(zip(names, zones, strict=True)),
    )
    candidates = policy.wait.among or followers
    quorums = [set(nodes) for nodes in combinations(candidates, policy.k)]
    in_zone = {name for name in followers if policy.zones[name] == zones[0] != ""}
    assert policy.survives_zone_of(leader) == all(quorum - in_zone for quorum in quorums)

    def always_has_every_write(number):
        return all(quorum & {*up} for quorum in quorums for up in combinations(candidates, number))

    assert always_has_every_write(policy.needed_for_failover)
    assert not always_has_every_write(policy.needed_for_failover - 1)


def test_memo_claims_no_more_than_was_seen_or_follows():
    """Without zones it says when they matter; k=1 keeps nothing if a follower is lost as well."""
    text = memo_of(advice())["Data loss (RPO)"]
    assert "survives the failure of the leader. The runs named no zones." in text
    assert "can lose" in memo_of(advice("p50<5ms and lost<1000")).results["Data loss"]
    assert "together with 1 follower" in memo_of(advice("further_losses>=1"))["Data loss (RPO)"]


def test_engine_without_a_runbook_is_advised_from_its_manual():
    assert memo_for("etcd").code("Change") == ["members: 3"]


def test_derived_engine_keeps_its_own_manual_or_inherits_the_runbook():
    def configuration(engine):
        return (
            runbook_of(Policy(engine=engine, k=1, followers=2, ack="fsync")).configuration[0].code
        )

    derived = replace(find("mysql"), name="mine")
    assert configuration(derived) == configuration(find("mysql"))
    assert configuration(replace(derived, manual=Manual(setting="mine = {k}"))) == "mine = 1"


def test_zones_that_only_chaos_names_count():
    run = run_of([lost_leader(number, fault="zone") for number in range(60)], cluster(k=1))
    links = parse_links("a=1,b=2,b=2,c=3,c=3", "--delay")
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(1,), links=links)
    advised = advise([measured()], [summarise(run)], Conditions(**KNOWN))
    assert advised.options[1].why == [
        "all copies of a write can be in zone a, so a failure of that zone can lose it"
    ]


@pytest.mark.parametrize(
    ("delays", "k"), [("a=1,b=2,b=2,c=3,c=3", 2), ("b=1,b=2,b=2,c=3,c=3", None)]
)
def test_loss_that_the_zones_predict_leaves_the_guarantee_of_a_larger_k(delays, k):
    run = run_of([lost_leader(0, fault="zone", lost=["once-a-1"])], cluster(k=1))
    links = with_leader_zone(parse_links(delays, "--delay"), "a")
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(1,), links=links)
    assert advise([measured()], [summarise(run)], Conditions(**KNOWN)).chosen == k


def test_without_a_decision_there_is_no_setting():
    """The page names the run that is missing."""
    advised = advice("rate>=300/s")
    assert headline_of(advised) == (
        "A decision on k=1 needs a run that shows whether it sustains 300 writes/s."
    )
    assert "Change" not in memo_of(advised).sections
    assert "`quorumeter saturate" in render_markdown(document(advised), has_charts=False)


def test_split_brain_is_no_short_outage():
    rounds = [lost_leader(n, k=0, fault=fault) for n, fault in enumerate(["crash", "isolate"] * 5)]
    assert with_rounds(rounds, 0, "outage<60s").options[0].answers[0] == "unknown"


def test_throughput_that_the_machine_limited_stays_a_lower_bound(tmp_path):
    goal = simulated_search.goal([1])
    rows = simulated_search.rows(goal, {1: simulated_search.queue(1_000)})
    busy = [row | {"stamp": "machine-bound", "reason": "busy"} for row in rows]
    search = read_search(simulated_search.write_run(tmp_path, goal, busy))
    conditions = Conditions(**KNOWN | {"requirements": parse("rate>=100000/s", "--require")})
    advised = advise([measured()], [], conditions, [search])
    limited = [
        option for option in advised.options if option.sustained and option.sustained.limited_by
    ]
    assert {option.answer for option in limited} == {"unknown"}
    assert all(tables(advised)[2].rows[option.k][-1].startswith("≥") for option in limited)


def test_cost_without_a_baseline_is_unknown_and_not_zero(tmp_path):
    advised = advise([read_run(write_run(tmp_path, sweep([1, 2])))], [], Conditions(**KNOWN))
    assert (advised.options[0].added_ms, tables(advised)[0].rows[0][1]) == (None, ABSENT)
    assert decide(advised).exit_code == 2


def test_without_a_failover_test_the_guarantees_decide():
    advised = advise([measured()], [], Conditions(**KNOWN))
    page = document(advised)
    assert (advised.chosen, page.judgements[0].tone) == (1, "doubtful")
    assert (len(page.warnings), page.next_command) == (1, 'quorumeter drill "$STAGING_URL"')


def test_narrow_terminal_has_each_row_on_one_line():
    output = io.StringIO()
    print_document(Console(file=output, width=50), document(advice()))
    assert re.search(r"k=1 +\+13\.4 .* 0 of 60", output.getvalue())


def with_rounds(rounds, k, require=""):
    run = run_of(rounds, cluster(k=k))
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(k,))
    requirements = parse(require, "--require") if require else ()
    conditions = Conditions(**KNOWN | {"requirements": requirements})
    return advise([measured()], [summarise(run)], conditions)


def test_page_shows_zone_failures_and_forced_promotions():
    rounds = [lost_leader(n, k=2, fault="zone", is_refused=n < 15) for n in range(60)]
    advised = with_rounds(rounds, 2, "further_losses>=1")
    page = document(advised)
    assert 0.25 in [bars[0].get_width() for bars in page.chart.draw().axes[1].containers]
    assert "| 15 of 60 |" in memo_of(advised)["Risk of data loss at each k"]
    assert "zone failures" not in memo_of(advised)["Not tested"]


def test_blocked_writes_are_not_reported_as_a_downtime():
    rounds = [lost_leader(number, fault="zone", is_blocked=True) for number in range(60)]
    downtime = memo_of(with_rounds(rounds, 1)).results["Downtime"]
    assert "blocked" in downtime
    assert not re.search(r"\d", downtime)
    required = with_rounds(rounds, 1, "outage<60s")
    assert required.options[1].why == ["outage<60s: writes did not resume without an operator"]


def test_added_p99_is_marked_if_the_sweep_marks_it():
    example = read_run(Path(__file__).parents[4] / "reports" / "example")
    for index, row in enumerate(example.rows):
        if row.k == 1:  # half of its p99 is lag in the load generator
            late_ms = replace(row.receive_delay_ms, p99=row.response_ms.p99 / 2)
            example.rows[index] = replace(row, receive_delay_ms=late_ms)
    advised = advise([example], [losses(60, followers=4)], Conditions(**KNOWN))
    assert tables(advised)[2].rows[1][1].endswith("*")


ZONED = parse_links("a=1:2,b=3:4", "--delay")
POSTGRES = {"engine": "postgres", "followers": 2, "links": ZONED, "delay_model": "fifo"}


def warnings_of(tmp_path, of_sweep, of_chaos):
    """The warnings for a sweep and a chaos run whose clusters are POSTGRES with these changes."""
    spec = replace(losses(1, **POSTGRES).cluster, **of_sweep)
    manifest = {"run": "first", "clusters": msgspec.to_builtins([spec])}
    latencies = read_run(write_run(tmp_path, sweep(range(3), n=2), **manifest))
    faults = run_of([lost_leader()])
    faults.manifest.run = "second"
    faults.manifest.plan = changed_plan(faults.manifest.plan, **POSTGRES | of_chaos)
    return advise([latencies], [summarise(faults)], Conditions(**KNOWN)).warnings


@pytest.mark.parametrize(
    ("changes", "field", "values", "option"),
    [
        (
            {"links": parse_links("a=1:2,b=2:4", "--delay")},
            "link delay of follower 2",
            ("2 to 4 ms", "3 to 4 ms"),
            "--delay",
        ),
        ({"links": parse_links("a=1:2,a=3:4", "--delay")}, "zone of follower 2", "ab", "--delay"),
        ({"links": with_leader_zone(ZONED, "b")}, "leader's zone", "ba", "--leader-zone"),
        ({"delay_model": "independent"}, "delay model", ("independent", "fifo"), "--delay-model"),
        (
            {"settings": {"synchronous_standbys": "FIRST"}},
            "setting synchronous_standbys",
            ("FIRST", "ANY"),
            "--set",
        ),
    ],
)
def test_warning_names_the_field_that_differs(tmp_path, changes, field, values, option):
    (warning,) = warnings_of(tmp_path, changes, {})
    assert warning == (
        f"postgres: the {field} is {values[0]} in first, but {values[1]} in second. Repeat one of "
        f"them with the same {option}."
    )


@pytest.mark.parametrize(
    ("of_sweep", "of_chaos"),
    [
        ({"settings": {"synchronous_standbys": "ANY"}}, {}),
        ({"links": same_links(1, (1.0, 2.0))}, {"links": same_links(2, (1.0, 2.0))}),
        (
            {"location": Attached("postgresql://127.0.0.1/db"), "links": (), "ack": ""},
            {"settings": {"synchronous_standbys": "FIRST"}},
        ),
    ],
)
def test_another_spelling_or_an_unknown_value_is_no_difference(tmp_path, of_sweep, of_chaos):
    assert warnings_of(tmp_path, of_sweep, of_chaos) == []


@pytest.mark.usefixtures("no_charts")
def test_runs_that_are_skipped_are_named_with_the_reason(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_run(tmp_path / "writes" / "1", sweep(range(4)))
    write_run(tmp_path / "writes" / "2", sweep(range(4)), status="interrupted")
    for number, plan in enumerate(({}, {}, {"followers": 3}, {"is_aimed": True}), 3):
        write_losses(tmp_path / "chaos" / str(number), **plan)
    run([], tmp_path, Conditions(**KNOWN), is_quiet=False, is_json=True)
    skipped = re.findall(r"Skipped \w+.(\d): (.*)", capsys.readouterr().err)
    sweep_name = measured().manifest.run
    assert dict(skipped) == {
        "6": "it used unusual faults (--after-ack).",
        "5": f"the number of followers is 3 in 5, but 5 in {sweep_name} (--followers).",
        "2": "it is not complete (its status is interrupted).",
    }


def test_replicas_that_differed_in_a_sweep_or_a_search_are_a_warning():
    parity = replace(measured().rows[0].parity, status="mismatch")
    differing = replace(measured().rows[0], parity=parity)
    swept = replace(measured(), set_aside=[differing])
    search = with_rows(parity=parity)
    advised = advise([swept], [losses(60)], Conditions(**KNOWN), [search])
    names = [text.partition(":")[0] for text in advised.warnings if "replicas differed" in text]
    assert names == [swept.manifest.run, search.run.manifest.run]
