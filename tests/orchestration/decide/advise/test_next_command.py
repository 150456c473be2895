"""A run that `advise` suggests measures the k that is missing."""

from copy import replace

import msgspec
import pytest

from orchestration.decide.advise.choice.next_command import NextRuns
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.report import _reasons, document
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise.joined import advise, subject_of
from tests.orchestration.decide.advise.local_runs import KNOWN, losses, measured
from tests.orchestration.decide.advise.sweeps import attached
from tests.orchestration.engines.runbooks.memos import advice_for, memo_of
from tests.orchestration.report.simulated import sweep, trial, write_run

EVERY_K = "`quorumeter sweep --engine postgres --ack fsync --k 0-3`"


def advice_on(quorums, require=""):
    """One standby is in the primary's zone, so k=1 among the others costs as much as k=2."""
    return advice_for("postgres", followers=3, zones="abc", quorums=quorums, require=require)


def test_latency_requirement_leads_to_a_sweep_of_the_k_with_the_same_cost():
    (why,) = advice_on((0, 1), "mean<1s").options[1].why
    assert EVERY_K in why
    assert advice_on((0, 1, 2, 3), "mean<1s").options[1].why == []


def test_rate_requirement_leads_to_a_search_of_the_k_with_the_same_cost():
    (why,) = advice_on((0, 1), "rate>=100/s").options[1].why
    assert "`quorumeter saturate " in why
    assert " --k 0-2 " in why


@pytest.mark.parametrize("quorums", [(0,), (2,), (0, 1)], ids=str)
def test_sweep_that_gives_no_cost_leads_to_a_sweep_of_every_k(quorums):
    assert EVERY_K in memo_of(advice_on(quorums)).answer


def test_sweep_that_gives_the_cost_is_enough():
    assert "quorumeter sweep --engine" not in memo_of(advice_on((0, 1, 2))).answer


@pytest.mark.parametrize(("chaos_runs", "has_drill"), [(0, True), (1, False)])
def test_drill_is_suggested_only_without_a_failover_test(chaos_runs, has_drill):
    page = document(advise([measured()], [losses(60)] * chaos_runs, Conditions(**KNOWN)))
    assert bool(page.next_command) is has_drill


@pytest.mark.parametrize(
    ("trials", "remedy"), [(2, "--trials 5`"), (6, "--trials 20`"), (20, "cannot measure")]
)
def test_noisy_cost_leads_to_more_trials_at_most_twice(tmp_path, trials, remedy):
    rows = [
        trial(k, block, writes=100, delay_ms=(0, 1), cost_ms=(10, 50)[(k + block) % 2])
        for block in range(trials)
        for k in (0, 1)
    ]
    (warning,) = advise([read_run(write_run(tmp_path, rows))], [], Conditions(**KNOWN)).warnings
    assert remedy in warning


def test_sweep_of_an_existing_cluster_gets_no_k_that_its_owner_did_not_use(tmp_path):
    spec = replace(measured().manifest.cluster, location=Attached("http://127.0.0.1:8000"))
    run = read_run(write_run(tmp_path, sweep([1]), clusters=msgspec.to_builtins([spec])))
    subject = subject_of([run], is_named=True)
    assert NextRuns("memory", [1, 2], subject, "").for_latency(None).endswith(" --k 1-2`")


@pytest.mark.parametrize("is_usual", [True, False])
def test_untested_k_gets_the_faults_of_the_tested_ones(is_usual):
    """Otherwise it could look safer than a k that was tested with the failure of a zone."""
    tested = losses(3, is_aimed=not is_usual)
    tested = replace(
        tested, outcomes=tested.outcomes[:1], command=["quorumeter", "chaos", "--faults", "zone"]
    )
    subject = Subject("kv", cost=measured(), chaos=[tested])
    clause = NextRuns("memory", range(4), subject, request="").for_failovers(1)
    assert "--k 1-3" in clause
    assert ("--faults zone" in clause) is is_usual


def test_no_run_is_suggested_for_a_k_that_is_ruled_out():
    tested = losses(3)
    tested = replace(tested, outcomes=tested.outcomes[:1])
    slowest = advise([measured()], [], Conditions(**KNOWN)).options[-2:]
    limit_ms = sum(option.evidence("mean").interval.most for option in slowest) / 2
    requirements = parse(f"mean<{limit_ms:.1f}ms and outage<60s", "--require")
    advice = advise([measured()], [tested], Conditions(**KNOWN | {"requirements": requirements}))
    assert [option.answer for option in advice.options[1:]] == ["unknown", "unknown", "missed"]
    (suggestion,) = (line for line in _reasons(advice) if "quorumeter chaos" in line)
    assert suggestion.startswith("k=1-2: ")
    assert "--k 1-2" in suggestion


@pytest.mark.parametrize(("path", "database"), [("", "YOUR_DATABASE"), ("/shop", "shop")])
@pytest.mark.usefixtures("posix_quoting")
def test_drill_of_mysql_has_a_database_or_a_placeholder(tmp_path, answer, path, database):
    """A sweep needs no database in its address."""
    location = Attached(f"mysql://tester@db1.example,db2.example{path}")
    spec = ClusterSpec(engine="mysql", followers=2, location=location)
    manifest = attached({"quorum": 0}, (0, 1), "mysql") | {"clusters": [msgspec.to_builtins(spec)]}
    rows = [row | {"ack": "fsync"} for row in sweep((0, 1), n=2)]
    write_run(tmp_path / "sweep" / "1", rows, **manifest)
    url = f"mysql://tester@db1.example,db2.example/{database}"
    assert f"quorumeter drill {url} --expect" in answer().memo.answer
