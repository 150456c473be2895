"""The bound on data loss is that of the worst type of fault, wherever it is shown or tested."""

import random
import re
from copy import replace

import msgspec
import pytest

from orchestration.analysis.stats import greatest_share
from orchestration.config.links import parse_links
from orchestration.decide.advise.choice.decision import Status, decide
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.report import document, memo_text
from orchestration.errors import ExitCode
from orchestration.failover.chaos import report as chaos_report
from orchestration.failover.chaos.results import ChaosSummary, summarise
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.decide.advise.local_runs import KNOWN, measured
from tests.orchestration.engines.runbooks.memos import memo_of
from tests.orchestration.failover.chaos.simulated import (
    changed_plan,
    cluster,
    lost_leader,
    run_of,
    table_of,
)

LIMIT = "loss_events/yr<0.1"
FIVE = ("crash", "isolate", "pause", "wipe", "long-isolate")


def failovers(fault, total, losing=0, **changes):
    return [
        lost_leader(number, fault=fault, lost=["once-a"] if number < losing else [], **changes)
        for number in range(total)
    ]


def with_zone_losses():
    return run_of(failovers("crash", 17) + failovers("isolate", 20) + failovers("zone", 20, 2))


def extend(run, kills, counts=lambda _: True):
    """Add the faults that `chaos --resume --kills` would inject, without data loss."""
    plan = replace(run.manifest.plan, kills=kills)
    for part, (k, numbers) in enumerate(plan.clusters(), start=len(run.rounds)):
        run.rounds += [
            lost_leader(fault=planned.fault, in_flight=int(counts(planned.fault)))
            for planned in plan.planned_faults(k, part, numbers)
        ]
    return run


def planned_run(kills, counts=lambda _: True, **plan):
    run = run_of([])
    run.manifest.plan = changed_plan(run.manifest.plan, **plan)
    return extend(run, kills, counts)


def advice_on(run, require=""):
    requirements = parse(require, "--require") if require else ()
    summary = run if isinstance(run, ChaosSummary) else summarise(run)
    return advise([measured()], [summary], Conditions(**KNOWN | {"requirements": requirements}))


def kills_in(text):
    return int(re.search(r"--kills (\d+)", text)[1])


def test_chaos_bounds_each_type_of_fault():
    run = with_zone_losses()
    (outcome,) = summarise(run).outcomes
    assert outcome.losing_share_at_most == pytest.approx(0.283, abs=0.001)
    assert b"at most 28% per zone failure" in chaos_report.files(run, summarise(run))["junit.xml"]
    (losses,) = table_of(run, "Failovers with data loss (RPO)").rows
    assert [*losses] == ["1", "0 of 17", "0 of 20", "2 of 20"]
    (risks,) = table_of(run, "Risk of data loss").rows
    assert [*risks] == ["1", "at most 16%", "at most 14%", "at most 28%"]


def test_memo_names_the_worst_fault_without_a_quorum_and_counts_its_losses():
    rounds = failovers("crash", 9, 4, k=0) + failovers("zone", 3, 3, k=0)
    run = run_of(rounds, cluster(k=0))
    run.manifest.plan = changed_plan(run.manifest.plan, quorums=(0,))
    assert "| zone failure | 3 of 3 lost data |" in memo_text(document(advice_on(run)))


def test_more_kills_than_failovers_are_explained():
    (why,) = advice_on(run_of(failovers("crash", 10)), LIMIT).options[1].why
    assert kills_in(why) > 59
    assert why.endswith("which allows for faults that do not count")


def test_advice_has_the_bound_in_its_table_and_only_counts_in_its_chart():
    page = document(advice_on(with_zone_losses()))
    assert "2 of 57" in page.table.rows[1]
    assert "| zone failure | ≤ 28% |" in memo_text(page)
    labels = [text.get_text() for text in page.chart.draw().axes[1].texts]
    assert "2 of 57 lost data" in labels


def test_labels_of_the_chart_are_beside_its_bars():
    run = run_of(failovers("zone", 12, 1, is_refused=True))
    axes = document(advice_on(run)).chart.draw().axes[1]
    label = axes.texts[1]
    assert not any(
        label.get_window_extent().overlaps(bar.get_window_extent()) for bar in axes.patches
    )
    assert label.get_text() == "1 of 12 lost data\n12 forced"


def test_harmless_faults_do_not_dilute_the_loss_events():
    run = run_of(failovers("crash", 500) + failovers("zone", 10, 5))
    option = advice_on(run, LIMIT).options[1]
    # The lower bound is at 97.5%, because either of the two types could have been the highest.
    assert option.loss_events == pytest.approx((2 * 0.187, 2 * 0.778), abs=0.002)
    assert option.answer == "missed"


@pytest.mark.parametrize(
    ("kills", "status"),
    [(10, Status.FEW_FAILOVERS), (60, Status.FEW_FAILOVERS), (120, Status.RECOMMENDED)],
)
def test_badge_needs_enough_failovers_of_each_type_but_the_exit_code_does_not(kills, status):
    decision = decide(advice_on(planned_run(kills)))
    assert (decision.status, decision.exit_code) == (status, ExitCode.OK)


@pytest.mark.parametrize("kills", [1, 10, 100])
@pytest.mark.parametrize(
    "plan",
    [
        {},
        {"faults": ("crash", "silent-follower")},
        {"faults": ("crash", "crash", "crash", "isolate")},
        {"faults": FIVE},
        {"faults": FIVE, "links": parse_links("1,2,3,4,5", "--delay")},
    ],
)
def test_suggested_faults_are_enough_to_meet_a_limit(plan, kills):
    run = planned_run(kills, **plan)
    extend(run, kills_in(advice_on(run, LIMIT).options[1].why[0]))
    assert advice_on(run, LIMIT).chosen == 1


@pytest.mark.parametrize("seed", range(10))
def test_suggested_faults_are_enough_if_some_crashes_do_not_count(seed):
    source = random.Random(seed)

    def counts(fault):
        return fault != "crash" or source.random() < 0.8

    run = planned_run(10, counts)
    extend(run, kills_in(advice_on(run, LIMIT).options[1].why[0]), counts)
    assert advice_on(run, LIMIT).chosen == 1


def test_faults_that_the_memo_suggests_make_the_bound_tight():
    run = planned_run(10)
    extend(run, kills_in(memo_of(advice_on(run))["Not tested"]))
    assert decide(advice_on(run)).status is Status.RECOMMENDED


def test_type_that_never_counted_has_no_bound_and_more_faults_are_no_remedy():
    run = planned_run(200, lambda fault: fault != "crash")
    option = advice_on(run, LIMIT).options[1]
    assert (option.answer, option.loss_events) == ("unknown", (0, 2))
    assert "no crash was counted" in option.why[0]
    assert "--kills" not in option.why[0]


def test_loss_in_an_unknown_fault_leaves_no_bound():
    run = run_of(failovers("crash", 10), cluster(lost_unseen=["once-a"]))
    assert summarise(run).outcomes[0].losing_share_at_most is None
    assert table_of(run, "Failovers with data loss (RPO)").rows[0][1] == "unknown"
    assert "--kills" not in advice_on(run, LIMIT).options[1].why[0]


def test_stored_summary_without_counts_by_type_claims_no_bound():
    stored = msgspec.to_builtins(summarise(planned_run(200)))
    for outcome in stored["goods"]:
        outcome.pop("by_fault", None)
        outcome.pop("rotation", None)
        outcome["losing_share_at_most"] = greatest_share(0, 200)
    summary = msgspec.convert(stored, ChaosSummary)
    row = document(advice_on(summary)).table.rows[1]
    assert "0 of 200" in row
    assert "%" not in "".join(row)
    assert advice_on(summary, LIMIT).chosen is None


@pytest.mark.parametrize(("failures", "expected"), [("0.5", "met"), ("40", "unknown")])
def test_yearly_risk_grows_with_the_expected_leader_failures(reports, answer, failures, expected):
    reports.sweep(url="")
    reports.chaos()
    advice = answer("--require=loss_events/yr<0.2", "--leader-failures-per-year", failures).advice
    assert advice["options"][1]["answers"] == [expected]
