"""What must hold for the advice on any collection of runs."""

import ast
import inspect
import math
import re
import tempfile
from copy import replace
from functools import cache
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.decide.advise.choice.decision import decide
from orchestration.decide.advise.choice.requirements import check_requirements, parse
from orchestration.decide.advise.observations.existing import outcomes_at
from orchestration.decide.advise.results import advise
from orchestration.decide.advise.sources.stored import Drill, read_drill
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.report import document
from orchestration.failover.drill.summary import ApplicationResult
from orchestration.failover.drill.verdict import judge
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep.outcome import outcome_of
from tests.orchestration.decide.advise.folders import POSTGRES, URL, Reports
from tests.orchestration.decide.advise.joined import headline_of, subject_of
from tests.orchestration.engines.runbooks.memos import memo_of
from tests.orchestration.failover.chaos.simulated import changed_plan, cluster, lost_leader, run_of

pytestmark = pytest.mark.extended

ADVISE = "orchestration.decide.advise"


class Outage(NamedTuple):
    k: int | None
    down_s: int
    lost: int = 0
    ending: str = "failover"


class Story(NamedTuple):
    """The truth about one drill. An empty ``cluster_id`` comes with another address."""

    outages: list[Outage]
    is_finished: bool = True
    is_recovered: bool = True
    cluster_id: str = "7"

    @property
    def counted(self):
        """If one server lowers k by itself, its next outage still counts for the higher k."""
        first, last = self.outages[0], self.outages[-1]
        if first.ending == "restart" and None not in {first.k, last.k} and last.k < first.k:
            return [first, last._replace(k=first.k)]
        return self.outages


class Chaos(NamedTuple):
    k: int
    failovers: int
    has_lost: bool = False
    engine: str = "postgres"
    followers: int = 2


quorums = st.integers(0, 2)
mostly = st.sampled_from([True, True, True, False])
outages = st.builds(
    Outage,
    st.sampled_from([0, 1, 1, 2, None]),
    st.integers(11, 59),
    st.sampled_from([0, 0, 0, 103]),
    st.sampled_from(["failover", "failover", "failover", "restart", "split"]),
)


def drills_on(*cluster_ids):
    events = st.lists(outages, min_size=1, max_size=2)
    return st.builds(Story, events, mostly, mostly, st.sampled_from(cluster_ids))


own_drills = st.lists(drills_on("7"), max_size=3)
chaos_runs = st.builds(
    Chaos,
    quorums,
    st.sampled_from([1, 8, 9]),
    mostly.map(lambda is_clean: not is_clean),
    st.just("postgres"),
    st.just(2),
)
own_runs = st.lists(drills_on("7") | chaos_runs, max_size=3)
limits = st.sampled_from(["", "outage<60s", "lost=0", "mean<1s"])


@cache
def templates():
    with tempfile.TemporaryDirectory() as folder:
        reports = Reports(Path(folder))
        return read_run(reports.root / reports.sweep()), read_drill(reports.root / reports.drill(1))


@pytest.fixture(autouse=True, scope="module")
def _summarize_the_sweep_once():
    """Every example has the same sweep, whose statistics take most of the time of its advice."""
    outcome = outcome_of(templates()[0])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"{ADVISE}.sources.selection.outcome_of", lambda _: outcome)
        yield


def drill_of(story, name):
    manifest, summary, _ = templates()[1]
    results = [
        replace(
            summary.outages[0],
            k=outage.k,
            downtime_s=outage.down_s,
            lost=outage.lost,
            new_server="" if outage.ending == "restart" else "other",
            split_brain_s=1.0 if outage.ending == "split" else 0.0,
        )
        for outage in story.outages
    ]
    if not story.is_finished:
        results[-1] = replace(results[-1], is_over=False, new_server="")
    stuck = ApplicationResult(downtime_s=0, is_recovered=False, errors=9)
    summary = replace(
        summary,
        run=name,
        outages=results,
        lost=sum(outage.lost for outage in results),
        failovers=sum(bool(outage.new_server) for outage in results),
        application=None if story.is_recovered else stuck,
    )
    plan = replace(
        manifest.plan, url=URL if story.cluster_id else "postgresql://proxy.example/shop"
    )
    judge(summary, plan)
    revealed = replace(manifest.revealed, quorum=results[0].k, cluster_id=story.cluster_id)
    return Drill(replace(manifest, run=name, revealed=revealed, plan=plan), summary)


def chaos_of(story, name):
    lost = ["once-a-1"] if story.has_lost else []
    rounds = [lost_leader(number, k=story.k, lost=lost) for number in range(story.failovers)]
    run = run_of(rounds, cluster(k=story.k))
    spec = POSTGRES | {"engine": story.engine, "followers": story.followers}
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(story.k,), **spec)
    run.manifest.run = name
    return run


def name_of(index):
    return f"run/{20 + index}"


def advice_on(stories, require=""):
    runs = {Path("sweep"): templates()[0]}
    for index, story in enumerate(stories):
        build = drill_of if isinstance(story, Story) else chaos_of
        runs[Path(name_of(index))] = build(story, name_of(index))
    requirements = parse(require, "--require") if require else ()
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=requirements)
    return advise(subject_of(reversed(runs.values())), conditions)


def lines_of(advice):
    return {result.name: result.value for result in document(advice).results}


@given(st.lists(drills_on("7", "7", ""), max_size=3), limits)
def test_bad_news_is_on_the_first_screen(stories, require):
    page = document(advice_on(stories, require))
    lines = " ".join(result.value for result in page.results)
    compared = {name: cells for name, *cells in page.table.rows} if page.table else {}
    if "data loss" in compared:
        for setting, loss in zip(compared["setting"], compared["data loss"], strict=True):
            lines += f" At {re.search(r'k=[0-9]', setting)[0]}, {loss}."
    for index, story in enumerate(stories):
        warnings = " ".join(text for text in map(str, page.warnings) if name_of(index) in text)
        for outage in story.counted:
            if outage.lost and outage.k == 0 and story.cluster_id:
                assert re.search(r"At k=0, [^.]*(lost data|data was lost)", lines)
            elif outage.lost:
                assert re.search(r"lost \d+ acknowledged writes", warnings)
        if story.cluster_id and not story.is_finished:
            assert f"not resumed after {story.outages[-1].down_s}.0 s" in warnings
        elif story.cluster_id and not story.is_recovered:
            assert "recover" in warnings


@given(own_runs, limits)
def test_k_that_lost_data_is_never_green_nor_the_default(stories, require):
    losing = {0} | {story.k for story in stories if isinstance(story, Chaos) and story.has_lost}
    drills = [story for story in stories if isinstance(story, Story)]
    losing |= {outage.k for story in drills for outage in story.counted if outage.lost}
    advice = advice_on(stories, require)
    if any(option.k in losing for option in filter(None, [advice.recommended])):
        decision = decide(advice)
        assert require not in {"", "lost=0"}
        assert decision.status.tone == "bad"
        assert "can lose data" in headline_of(advice)


@given(own_drills)
def test_downtime_has_an_upper_bound_only_after_finished_failovers(stories):
    for option in advice_on(stories).options:
        figure = option.evidence("downtime")
        at_k = [outage for story in stories for outage in story.counted if outage.k == option.k]
        if figure is None:
            assert not at_k
            continue
        assert figure.interval.least >= max(outage.down_s for outage in at_k) * 1_000
        endings = {outage.ending for outage in at_k}
        is_open = any(story.counted[-1].k == option.k for story in stories if not story.is_finished)
        if is_open or "split" in endings or "failover" not in endings:
            assert figure.interval.most == math.inf


unrelated_runs = drills_on("8") | st.sampled_from(
    [Chaos(1, 3, has_lost=True, engine="valkey"), Chaos(1, 3, has_lost=True, followers=3)]
)


@given(own_runs, st.lists(unrelated_runs, min_size=1, max_size=2), limits)
def test_runs_of_other_clusters_change_nothing(stories, unrelated, require):
    alone, together = advice_on(stories, require), advice_on(stories + unrelated, require)
    assert msgspec.to_builtins(alone) == msgspec.to_builtins(together)


@given(own_runs, limits, st.booleans())
def test_clean_failover_keeps_the_recommendation(stories, require, is_drill):
    before = advice_on(stories, require)
    if option := before.recommended:
        clean = Story([Outage(option.k, 11)]) if is_drill else Chaos(option.k, 1)
        after = advice_on([*stories, clean], require)
        assert after.chosen == option.k
        assert decide(after).exit_code <= decide(before).exit_code


@given(own_drills, st.integers(11, 60))
def test_downtime_that_meets_a_limit_is_shown_below_it(stories, limit_s):
    advice = advice_on(stories, f"downtime<{limit_s}s")
    for option in filter(None, [advice.recommended]):
        lines = lines_of(advice)
        if compared := memo_of(advice).comparison.get("downtime"):
            lines["Downtime"] = f"At k={option.k}, {compared[1]}"
        shown = re.search(rf"At k={option.k}, (.*?)(\. |, and|;|$)", lines["Downtime"])[1]
        times_s = [*map(float, re.findall(r"\d+\.\d+", shown))]
        (tested_s,) = map(float, re.findall(r"\d+\.\d+", lines["Limits"]))
        assert max(times_s) <= tested_s < limit_s
        assert f"{tested_s:.1f} s" in lines["Downtime"]
        assert "at least" not in shown


@given(st.lists(st.tuples(quorums, st.booleans(), mostly), max_size=4))
def test_choice_follows_a_simple_model(cases):
    """Any loss rules out its k. After a synchronous loss, only a finished drill supports a k."""
    stories = [
        Story([Outage(k, 21, 5 if has_lost else 0)], is_finished)
        for k, has_lost, is_finished in cases
    ]
    losing = {k for k, has_lost, _ in cases if has_lost}
    supported = {k for k, _, is_finished in cases if is_finished} if losing - {0} else {1, 2}
    weaker = {0, *range(cases[-1][0] if cases else 0)}
    chosen = advice_on(stories).chosen
    assert chosen == min(supported - losing - weaker, default=None)


def test_loss_counts_for_the_k_that_a_failover_left_behind():
    advice = advice_on([Story([Outage(1, 21), Outage(0, 21, lost=50)])])
    assert [[drill.lost for drill in option.drills] for option in advice.options] == [[50], [0], []]
    assert advice.chosen == 1
    assert decide(advice).status.tone == "bad"
    assert advice_on([Story([Outage(1, 21), Outage(0, 21, lost=50)])], "lost=0").chosen is None


def test_lower_k_is_noticed_without_a_reading_between_two_failovers():
    drill = drill_of(Story([Outage(1, 21), Outage(None, 21)]), "drill/1")
    drill.summary.outages[0].k_after, drill.summary.outages[1].k_after = None, 0
    assert [outcome.lowers_k for outcome in outcomes_at(1, [drill])] == [True]


def test_loss_after_a_fallback_counts_against_the_configured_k():
    stall = Outage(1, 11, ending="restart")
    advice = advice_on([Story([Outage(1, 21)]), Story([stall, Outage(0, 21, lost=208)])], "lost=0")
    assert [option.answer for option in advice.options] == ["missed", "missed", "unknown"]


@pytest.mark.parametrize("decider", [check_requirements, decide])
def test_decisions_never_read_the_results_of_a_run(decider):
    """`advice.json` has those results beside the observations, so no type keeps them apart."""
    of_option = {
        "latency",
        "added_ms",
        "estimated",
        "sustained",
        "outcome",
        "writes_lost",
        "drills",
    }
    of_engine = {"rehearsed", "unpassed_rehearsals", "skipped_losses", "subject"}
    tree = ast.parse(inspect.getsource(inspect.getmodule(decider)))
    read = {node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)}
    assert not read & (of_option | of_engine)
