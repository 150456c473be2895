"""The report of a chaos run agrees with itself, also after an interrupt, in the engine's words."""

import json
import re
from contextlib import nullcontext
from copy import replace
from itertools import combinations

import pytest
from matplotlib.text import Text
from msgspec.structs import asdict

from orchestration.analysis.links import Link
from orchestration.cli.main import run as run_command
from orchestration.config.links import parse_links
from orchestration.engines.base.faults.injection import FAULTS
from orchestration.engines.interface.registry import DEFAULT_ENGINE, ENGINES, find
from orchestration.failover.chaos import command, results
from orchestration.failover.chaos.campaign import ClusterRun, FinalState
from orchestration.failover.chaos.checking import judge_part
from orchestration.failover.chaos.plan import ChaosRequest, make_plan
from orchestration.failover.chaos.report import document
from orchestration.failover.chaos.results import summarise
from orchestration.histories.files import write_history
from orchestration.report.charts import style
from orchestration.report.document import Curves
from orchestration.report.media import render_html, render_markdown
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runs.folder import RunFolder
from orchestration.system.interrupt import SignalGuard
from tests.orchestration.failover.chaos.simulated import MS, cluster, lost_leader, run_of, table_of
from tests.orchestration.histories.small import did
from tests.orchestration.latency.saturate.documents import EXAMPLE, assert_short
from tests.orchestration.report import media
from tests.orchestration.requests import chaos_request


def planned(run, **options):
    run.manifest.plan = make_plan(chaos_request(**{"quorums": "1", **options}), fresh_seed=1)
    return run


def first_row(run, heading=""):
    return {
        column.heading.replace("\n", " "): column.texts[0]
        for column in table_of(run, heading).columns
    }


def warnings_of(run):
    return [warning.cause for warning in document(run, summarise(run)).warnings]


def interrupted(number, fault="isolate"):
    return lost_leader(number, fault=fault, is_interrupted=True, is_blocked=False)


def checked(tmp_path, rounds, *lost_at_ms):
    """Return a run in which the writes that were acknowledged at these times are missing."""
    (tmp_path / results.HISTORIES).mkdir()
    kept_at_ms = [*range(100, 4_000, 100)]
    writes = [
        did("write", "v", max(at_ms - 150, 0) * MS, at_ms * MS, key=f"once-{at_ms}")
        for at_ms in (*kept_at_ms, *lost_at_ms)
    ]
    write_history(tmp_path / "clients.jsonl", writes)
    plan = make_plan(chaos_request(quorums="1"), fresh_seed=1)
    cluster_run = ClusterRun(plan, RunFolder(path=tmp_path, root=tmp_path), 0, 1, SignalGuard())
    state = FinalState({f"once-{at_ms}": "v" for at_ms in kept_at_ms}, "match", "")
    return run_of(*judge_part(cluster_run, rounds, [str(tmp_path / "clients.jsonl")], state))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("rounds", "lost_at_ms", "failovers", "lost"),
    [
        ([lost_leader(1), interrupted(2)], (2_050, 2_150), "1 of 2", 2),
        ([lost_leader(1), interrupted(2, "crash")], (1_950,), "1 of 2", 1),
        ([lost_leader(1, lost=["once-1050"]), interrupted(2)], (1_050, 2_050), "2 of 2", 2),
        ([lost_leader(1, lost=["once-1050"]), interrupted(2)], (1_050,), "1 of 1", 1),
        ([lost_leader(1), interrupted(2)], (), "0 of 1", 0),
        ([interrupted(1)], (1_050,), "1 of 1", 1),
        ([interrupted(1)], (), "unknown", 0),
        # Either fault may have lost a write that is older than both.
        ([lost_leader(1), interrupted(2)], (550,), "unknown", 1),
        ([lost_leader(1), interrupted(2)], (550, 2_050), "at least 1 of 2", 2),
        # Earlier versions did not record an interrupted fault.
        ([lost_leader(1)], (2_050, 2_150), "unknown", 2),
    ],
)
def test_lost_writes_never_stand_beside_zero_failovers_with_data_loss(
    rounds, lost_at_ms, failovers, lost, tmp_path
):
    run = checked(tmp_path, rounds, *lost_at_ms)
    row = first_row(run)
    assert row["failovers with data loss"] == failovers
    assert row["lost writes"].startswith(f"{lost} of ")
    assert (summarise(run).outcomes[0].losing_share_at_most is None) == (not failovers[0].isdigit())
    assert results.losses_in_words(summarise(run).outcomes[0], DEFAULT_ENGINE).startswith(failovers)
    assert ("interrupted" in table_of(run, "All faults").rows[-1]) == rounds[-1].is_interrupted
    assert all(chart.draw() for chart in document(run, summarise(run)).charts)


def test_interrupted_fault_has_no_downtime():
    stopped = replace(interrupted(2, "crash"), lost=["once-a"], outage_ms=9_000.0)
    run = run_of([lost_leader(1), stopped])
    assert first_row(run, "Write downtime (RTO)")["crash"] == "0.07 s"


def test_unfinished_run_names_the_write_quorums_without_results():
    run = planned(run_of([lost_leader()]), quorums="1-3")
    run.manifest.status = "interrupted"
    (warning,) = warnings_of(run)
    assert "k=2-3" in warning
    assert "interrupted" in document(run, summarise(run)).judgements[-1].text


@pytest.mark.parametrize(
    ("changes", "shown"),
    [({"outage_ms": 3_000.0}, "3.00 s"), ({"is_blocked": True}, "until repaired")],
)
def test_main_table_has_the_worst_downtime(changes, shown):
    run = run_of([lost_leader(1, outage_ms=500.0), lost_leader(2, fault="pause", **changes)])
    assert table_of(run, "").rows[0][-1] == shown
    assert len(warnings_of(run)) == ("is_blocked" in changes)


@pytest.mark.parametrize("lost", [[], ["once-a"]])
def test_replicas_that_differ_have_one_warning_and_no_reassurance(lost):
    run = run_of([lost_leader(lost=lost)], cluster(replicas="mismatch"))
    (warning,) = warnings_of(run)
    assert "replicas" in warning
    assert not re.search("No data|Risk", media.printed(document(run, summarise(run)), 200))


@pytest.mark.parametrize(("is_blocked", "shown"), [(False, "0.07 s"), (True, "until repaired")])
def test_run_without_failovers_answers_with_its_downtime(is_blocked, shown):
    rounds = [lost_leader(fault="silent-follower", is_blocked=is_blocked)]
    run = planned(run_of(rounds, cluster(timeline={})), faults="silent-follower")
    answer = document(run, summarise(run))
    assert shown in answer.sentence
    assert [chart.name for chart in answer.charts] == ["outage"]
    assert not re.search("failovers with|forced promotion|each failover", media.page(answer))


def test_ordinary_answer_is_short():
    run = results.read(EXAMPLE / "chaos")
    assert_short(document(run, summarise(run)))


def test_forced_promotions_are_in_the_main_table_unless_the_cluster_elects():
    rounds = [lost_leader(1, is_refused=True), lost_leader(2), lost_leader(3)]
    assert first_row(run_of(rounds))["forced promotions"] == "1 of 3"
    elected = planned(run_of(rounds), engine="etcd", followers=2, quorums=None)
    assert "forced promotions" not in first_row(elected)


def test_fault_that_is_not_counted_has_a_reason():
    run = run_of([lost_leader(1), lost_leader(2, in_flight=0)])
    assert first_row(run)["failovers with data loss"] == "0 of 1"
    assert [row[-1] for row in table_of(run, "All faults").rows] == ["yes", "no"]
    assert "in flight" in table_of(run, "All faults").caption
    printed = media.printed(document(run, summarise(run)), 200)
    assert (
        "Not counted: faults that did not occur while writes were in flight (1 at k=1)" in printed
    )


def test_fault_without_a_failover_is_named_as_not_counted():
    run = run_of([lost_leader(1), lost_leader(2, fault="silent-follower")])
    assert first_row(run)["failovers with data loss"] == "0 of 1"
    assert "follower, which causes no failover" in media.printed(document(run, summarise(run)), 200)


def test_answer_counts_the_failovers_and_only_the_details_bound_their_risk():
    run = run_of([lost_leader(number) for number in range(17)])
    answer = document(run, summarise(run))
    assert not re.search("%|Not counted", media.printed(answer, 200))
    assert "%" not in str(table_of(run, "Failovers with data loss (RPO)").rows)
    assert first_row(run, "Risk of data loss")["crash"] == "at most 16%"
    assert table_of(run, "Risk of data loss") in answer.details


def test_lost_writes_can_be_related_to_those_of_the_memo():
    rounds = [lost_leader(size, lost=["once-a"] * size) for size in (0, 2, 4, 9)]
    run = run_of(rounds)
    assert first_row(run, "Writes")["lost per failover with data loss"] == "median 4, max 9"
    assert f"{1 / results.WATCHED_SHARE:g} times these" in table_of(run, "Writes").caption


def test_stale_reads_beside_a_valid_verdict_are_explained():
    run = run_of([lost_leader()], cluster(model="session", stale=6))
    row = first_row(run, "Checks")
    assert (row["read consistency"], row["stale reads"]) == ("session-consistent", "6")
    assert "stale" in table_of(run, "Checks").caption


@pytest.mark.parametrize(
    ("lost_at", "part_at_0", "is_expected"),
    [
        ({0}, {}, True),
        ({0, 1}, {}, False),
        ({1}, {}, False),
        (set(), {"replicas": "mismatch"}, False),
        ({0}, {"replicas": "mismatch"}, False),
    ],
)
def test_only_a_loss_without_a_guarantee_is_expected(lost_at, part_at_0, is_expected):
    rounds = [lost_leader(k=k, part=k, lost=["once-a"] if k in lost_at else []) for k in range(3)]
    parts = [cluster(k=0, **part_at_0), cluster(k=1, part=1), cluster(k=2, part=2)]
    run = planned(run_of(rounds, *parts), quorums="0-2")
    summary = summarise(run)
    assert (summary.verdict, summary.is_loss_expected) == ("violated", is_expected)
    assert document(run, summary).judgements[-1].tone == ("good" if is_expected else "bad")


def test_no_observed_loss_without_a_guarantee_is_not_presented_as_safe():
    rounds = [lost_leader(k=k, part=k, fault="zone") for k in (1, 2)]
    links = parse_links("eu-central-1a=1,eu-central-1b=2,eu-central-1c=3", "--delay")
    run = run_of(rounds, *(cluster(k=k, part=k, timeline={}) for k in (1, 2)))
    planned(run, quorums="1,2", links=links, faults="zone")
    page = document(run, summarise(run))
    (warning,) = warnings_of(run)
    assert "possible at k=1," in warning
    assert warning in summarise(run).sentence
    assert page.judgements[0].tone == "doubtful"


WRITE, NEWER = did("write", 1, 0, 1), did("write", 2, 2, 3)
OLD_READ, EMPTY_READ = did("read", 1, 4, 5), did("read", None, 4, 5)


@pytest.mark.parametrize(
    ("model", "witness", "ending"),
    [
        ("session", [OLD_READ], "no client had written 1"),
        ("session", [NEWER, OLD_READ], "older than its own earlier write (2)"),
        ("linearizable", [WRITE, NEWER, OLD_READ], "overwritten with 2"),
    ],
)
@pytest.mark.parametrize("has_loss", [False, True])
def test_stored_violations_are_described_in_current_words(stored, model, witness, ending, has_loss):
    drawn = [WRITE, EMPTY_READ] if has_loss else witness
    contradiction = results.Contradiction(sentence="old words", witness=drawn, operations=drawn)
    part = cluster(model=model, witness=[*map(asdict, witness)], contradiction=contradiction)
    results.append(stored / results.PARTS_FILE, replace(part, reason="old words"))
    (part,) = results.read(stored).parts
    assert part.reason.endswith(ending)
    assert part.contradiction is not None
    assert part.contradiction.sentence.endswith("but then lost" if has_loss else ending)


def test_violations_are_folded_and_name_their_history():
    witness = [did("write", 1, 0, 2 * MS), did("read", None, 5 * MS, 6 * MS)]
    part = cluster(verdict="violated", reason="a reason", witness=[*map(asdict, witness)])
    run = run_of([lost_leader()], part, part)
    rows = table_of(run, "Consistency violations").rows
    assert rows == [("1", part.history, "a reason")] * 2
    assert "first violation" not in render_markdown(document(run, summarise(run)), has_charts=False)


@pytest.mark.parametrize("name", [name for name, engine in ENGINES.items() if engine.promotes])
def test_page_uses_the_nouns_of_its_engine_and_correct_plurals(name):
    engine = find(name)
    quorums = None if engine.axis == "size" else "1"
    rounds = [lost_leader(node="node1", lost=["once-a"], lost_late=1, is_blocked=True)]
    run = planned(run_of(rounds), engine=name, followers=2, quorums=quorums, lagging=1)
    page = document(run, summarise(run))
    html = render_html(page, {chart.name: "<svg></svg>" for chart in page.charts})
    text = re.sub(r"<(script|style).*?</\1>|<.*?>", " ", html, flags=re.DOTALL)
    foreign = {"leader", "follower"} - {engine.leader_noun, engine.follower_noun}
    assert not [noun for noun in foreign if noun in text.lower()]
    assert not re.findall(r"(?<![\d,.=])1 (?:fault|failover|write|follower|standby|replica)s", text)


def test_downtimes_fit_a_table_cell():
    rounds = [
        lost_leader(k=0),
        lost_leader(k=0, fault="isolate", lost=["once-a"]),
        lost_leader(k=0, fault="zone", is_blocked=True),
    ]
    (outcome,) = summarise(planned(run_of(rounds, cluster(k=0)), quorums="0")).outcomes
    assert results.downtimes_in_words(outcome, find("kv")) == (
        "crash: 0.07 s; network partition: split brain; zone failure: until repaired"
    )


def with_faults(faults, ks):
    rounds = [lost_leader(k=k, part=k, fault=fault) for k in ks for fault in faults]
    lines = {fault: [1_200.0] * 59 for fault in faults}
    latencies = dict.fromkeys(faults, dict.fromkeys(("p50", "p95", "p99"), [1.0] * 59))
    parts = [cluster(k=k, part=k, timeline=lines, response_ms=latencies) for k in ks]
    return planned(run_of(rounds, *parts), followers=20, quorums=",".join(map(str, ks)))


def test_main_chart_shows_the_data_loss_at_each_k():
    rounds = [lost_leader(k=k) for k in range(4)]
    rounds += [lost_leader(k=0, lost=["a", "b"]), lost_leader(k=4, in_flight=0)]
    parts = [cluster(k=k, replicas="mismatch" if k == 3 else "match") for k in range(5)]
    run = planned(run_of(rounds, *parts), quorums="0-4", further=1)
    (axes,) = document(run, summarise(run)).charts[0].draw().axes
    assert [text.get_text() for text in axes.texts] == [
        "1 of 2\n2 writes lost",
        "0 of 1\nloss is still possible",
        "0 of 1\nno loss seen",
        "0 of 1\na check failed",
        "inconclusive",
    ]
    assert [bar.get_width() for bar in axes.patches] == [50, 0, 0, 0, 0]


def test_each_k_has_one_color_in_all_charts():
    run = with_faults(["crash", "pause"], [1, 3])
    page = document(run, summarise(run))
    panels = page.charts[1].draw().axes
    drawn = [{line.get_label(): line.get_color() for line in axes.lines} for axes in panels]
    interactive = [block.colours for block in page.details if isinstance(block, Curves)]
    assert drawn == interactive == [drawn[0]] * 2
    assert len({*drawn[0].values()}) == 2


@pytest.mark.extended
@pytest.mark.parametrize(("faults", "ks"), [(1, 1), (3, 4), (5, 8), (9, 21)])
def test_labels_of_the_throughput_chart_do_not_overlap(faults, ks):
    run = with_faults(FAULTS[:faults], range(ks))
    figure = document(run, summarise(run)).charts[1].draw()
    with style():
        figure.canvas.draw()
        areas = [part.get_tightbbox() for part in (*figure.axes, *figure.legends)]
    assert not [pair for pair in combinations(areas, 2) if pair[0].overlaps(pair[1])]
    assert {f"k={k}" for k in range(ks)} <= {text.get_text() for text in figure.findobj(Text)}


def test_leader_alone_in_its_zone_gets_a_new_cluster_for_each_fault():
    """After a failover, the leader would share its zone with all followers."""
    link = Link(((0.0, 1.0), (1.0, 2.0)), zone="eu-central-1b", leader_zone="eu-central-1a")
    request = chaos_request(links=(link, link), quorums="0,1", kills=2, faults="zone")
    plan = make_plan(request, fresh_seed=1)
    assert [len(numbers) for _, numbers in plan.clusters()] == [1] * 4
    assert plan.planned_faults(1, 2, range(1))[0].followers == ()
    assert [plan.keeps_writes(k) for k in plan.quorums] == [False, True]


@pytest.mark.parametrize(("further", "smallest"), [(0, 3), (1, 4)])
def test_zone_failure_is_survived_by_more_copies_than_it_takes_down(further, smallest):
    links = parse_links("a=1,a=1,b=2,b=2,c=3", "--delay")
    plan = make_plan(chaos_request(links=links, faults="zone", further=further), fresh_seed=1)
    assert [k for k in range(6) if plan.keeps_writes(k)] == [*range(smallest, 6)]


@pytest.fixture
def stored(tmp_path):
    """The folder of a run on this machine that has no faults yet."""
    folder = RunFolder(tmp_path / "chaos" / "20260101T000000Z", tmp_path)
    folder.path.mkdir(parents=True)
    command.create_run(folder, make_plan(ChaosRequest(), fresh_seed=1)).record()
    return folder.path


@pytest.mark.parametrize(
    ("part", "changes", "code"),
    [
        ("machine", {}, 0),
        ("versions", {"quorumeter": "0.1.0"}, 0),
        ("machine", {"machine_id": "another"}, 64),
        ("versions", {"python": "3.0.0"}, 64),
    ],
)
def test_resume_refuses_another_machine_or_other_versions(stored, part, changes, code, monkeypatch):
    started = []
    monkeypatch.setattr(
        command, "_run_and_report", lambda *arguments: started.append(arguments) or 0
    )
    manifest = json.loads((stored / "manifest.json").read_text("utf-8"))
    manifest[part] |= changes
    (stored / "manifest.json").write_text(json.dumps(manifest))
    assert run_command(["chaos", "--resume", str(stored)]) == code
    assert bool(started) == (code == 0)


def test_violation_that_only_a_final_read_shows_can_be_read_back(stored):
    final = did("read", "a", 4, 5, is_final=True)
    drawn = results.Contradiction(sentence="old words", witness=[final], operations=[final])
    results.append(
        stored / results.PARTS_FILE, cluster(witness=[asdict(final)], contradiction=drawn)
    )
    (part,) = results.read(stored).parts
    assert part.contradiction is not None
    assert part.contradiction.sentence.endswith('no client had written "a"')


@pytest.mark.parametrize(("kept", "parts"), [(10, [0, 2]), (-1, [0, 1, 2])])
def test_run_can_be_continued_after_a_truncated_record(stored, kept, parts):
    """A full disk leaves one. If it lacks only its line break, it counts."""
    path = stored / results.PARTS_FILE
    results.append(path, cluster(part=0))
    whole = path.read_bytes()
    path.write_bytes(whole + whole.replace(b'"part":0', b'"part":1')[:kept])
    results.append(path, cluster(part=2))
    assert [part.part for part in results.read(stored).parts] == parts


@pytest.mark.parametrize(("logs", "first"), [((), 2), (("k0-1", "k1-2"), 3)])
def test_resumed_run_keeps_its_histories_if_logs_were_deleted(stored, logs, first, monkeypatch):
    """A history is named after the number of its cluster."""
    numbers = []
    monkeypatch.setattr("orchestration.system.processes.no_child_left", nullcontext)
    monkeypatch.setattr(command, "_run_on_cluster", lambda run, *_: numbers.append(run.part))
    results.append(stored / results.PARTS_FILE, cluster(part=1))
    for name in logs:
        (stored / "nodes" / name).mkdir(parents=True)
    run = ActiveRun.load(stored)
    command.run_plan(run, results.read(stored).manifest.plan, SignalGuard(), is_quiet=True)
    assert numbers[0] == first
