"""What must hold between the findings of a sweep and the exit code of every command that reads it.

1. A limit does not pass against a growing backlog, or against a stall that could breach it.
2. A requirement that is breached or undecided does not give exit code 0.
3. Exit code 2 has a cause that the manual lists, and that the output states.
4. `advise` passes neither an inconclusive sweep, nor a limit that the sweep's figure did not pass.
"""

import re
import zipfile
from copy import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.decide.advise.choice.decision import Cause, decide
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.headline import WHY_INCONCLUSIVE, headline
from orchestration.decide.compare import command as comparing
from orchestration.decide.compare.results import compare
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep import report
from orchestration.latency.sweep.files import suite
from orchestration.latency.sweep.results import conclude, summarise
from orchestration.runs.folder import SWEEP, run_type_name
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.latency.sweep.troubled import Story, run_of, stories

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[3]
FOLDERS = ("reports/example", "tests/compat", "tests/orchestration/across_tools/recorded")
BEHIND = {"no", "doubtful", "machine"}
# The causes of exit code 2 without thresholds, as in the manual's table and in the headline.
CAUSES = {
    r"a \w+ was missing": "was missing, so this run is inconclusive",
    "no valid result": "the run is inconclusive|ended before it had a result",
    "requests failed|invalid trial|locustfile failed": "so this run is inconclusive",
    "no wait": "does not seem to wait",
    "growing backlog": "may not sustain",
    "overloaded CPUs": "CPUs were overloaded",
    "too few requests": "too few for a result|ended before it had a result",
}
LIMITS = ("mean<60s", "p50<500ms", "p95<1s", "mean<5ms", "rate>=100/s", "errors<1%")


def sweeps_below(folder):
    runs = sorted(path.parent for path in folder.rglob("trials.jsonl"))
    return [run for run in runs if run_type_name(run) == SWEEP]


def name_of(path):
    return path.relative_to(ROOT).as_posix()


def with_threshold(run, text):
    scenario = run.manifest.scenario | {"thresholds": [text] if text else []}
    return replace(run, manifest=replace(run.manifest, scenario=scenario))


def advice_on(run, text):
    requirements = parse(text, "--require") if text else ()
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=requirements)
    return advise([run], [], conditions)


def check_outputs_agree(run):
    summary = summarise(run)
    page = report.document(run, summary)
    badge = page.judgements[-1]
    code, reason = conclude(summary)
    faults = {case.fault for case in suite(run, summary).cases}
    assert bool(reason) == bool(code)
    assert not code or faults & {"failure", "error", "skipped"}
    assert (code == 1) == badge.text.startswith("violated") == run.has_mismatch
    assert page.sentence.count("gives no guarantee") <= 1
    if badge.text.startswith("valid"):
        assert summary.verdict == "valid"
        assert not re.search("too few|not sustain|not seem|inconclusive", page.sentence)
    if "does not sustain" in summary.title:
        assert badge.tone == "bad"
    if "raises the" in summary.title:
        assert summary.verdict == "valid"
    if summary.result and summary.result != "passed":
        assert code != 0  # law 2
    if code == 2 and summary.result in {"unknown", "unclear"}:  # law 3
        assert any("inconclusive" in result.verdict for result in page.results)
    elif code == 2:
        (stated,) = (text for cause, text in CAUSES.items() if re.search(cause, badge.text))
        assert re.search(stated, page.sentence)
    return summary


def check_no_pass_against_backlog(summary):
    behind = {each.k: each for each in summary.configurations if each.kept_up in BEHIND}
    for threshold in summary.thresholds:
        for check in threshold.checks:
            if check.status != "passed" or check.k not in behind or not check.rate:
                continue
            assert threshold.unit != "ms"
            if threshold.unit == "/s":
                assert threshold.limit < check.rate


def check_advice(run, summary, limit):
    """``summary`` is that of the run with this limit as its threshold."""
    if not run.rows or {row.operation for row in run.rows} == {"read"}:
        return  # advise refuses it
    advice = advice_on(run, limit)
    decision = decide(advice)
    if decision.cause is Cause.RUN_MISSING:  # law 3
        assert re.search("A decision .*needs|unknown|no basis", headline(advice, decision))
    elif decision.cause is Cause.NOT_WAITING:
        assert "seen not to wait" in headline(advice, decision)
    elif decision.exit_code == 2:
        assert decision.cause in WHY_INCONCLUSIVE
    if decision.exit_code:
        return
    own = summarise(run)
    assert own.verdict == "valid"  # law 4
    assert own.doubt != "no-wait"
    assert limit or not own.doubt
    assert "too few" not in own.headline
    for option in filter(None, [advice.recommended]):
        assert option.answer == "met"  # law 2
        checks = [check for result in summary.thresholds for check in result.checks]
        at_k = [check for check in checks if (check.k, check.ack) == (option.k, option.latency.ack)]
        assert {check.status for check in at_k} == ({"passed"} if limit else set())


def check_comparison(base, new):
    comparison = compare(base, new)
    code = comparing.exit_code(comparison)
    if code == 2:  # law 3
        assert "inconclusive" in comparison.sentence
    if new.has_mismatch or new.lacks_followers:
        assert code != 0


def check_laws(run, limits):
    for limit in limits:
        summary = check_outputs_agree(with_threshold(run, limit))
        check_no_pass_against_backlog(summary)
        check_advice(with_threshold(run, ""), summary, limit)


def check_recording(folder):
    run = read_run(folder)
    rate = max((row.rate or 0.0 for row in run.rows), default=0.0)
    check_laws(run, ["", "mean<60s", f"rate>={rate or 1:g}/s"])
    check_comparison(run, run)


@pytest.mark.parametrize(
    "folder", [run for name in FOLDERS for run in sweeps_below(ROOT / name)], ids=name_of
)
def test_laws_hold_for_a_recording(folder):
    check_recording(folder)


def test_laws_hold_for_the_recording_in_an_archive(tmp_path):
    with zipfile.ZipFile(ROOT / "tests" / "compat" / "e9b54c1c" / "shop.zip") as archive:
        archive.extractall(tmp_path)
    (folder,) = sweeps_below(tmp_path)
    check_recording(folder)


@given(stories, st.sampled_from(LIMITS))
def test_laws_hold_for_a_simulated_sweep(story, limit):
    check_laws(run_of(story), ["", limit])


@given(stories)
def test_laws_hold_for_a_comparison_with_a_healthy_sweep(story):
    check_comparison(run_of(Story(story.workload)), run_of(story))


def test_comparison_does_not_pass_a_backlog_where_base_had_none():
    base, new = run_of(Story("tasks")), run_of(Story("tasks", at_k1="backlog"))
    assert "Only NEW had a growing backlog at k=1." in compare(base, new).sentence
    only_k0 = replace(base, rows=[row for row in base.rows if not row.k])
    codes = [comparing.exit_code(compare(each, new)) for each in (base, new, only_k0)]
    assert codes == [2, 0, 0]


@pytest.mark.parametrize("workload", ["writes", "tasks", "users"])
@pytest.mark.parametrize("trouble", ["", "busy"])
def test_healthy_sweep_still_gets_its_answers(workload, trouble):
    """The laws alone would hold for a tool that never passes anything."""
    run = run_of(Story(workload, at_k0=trouble))
    assert conclude(summarise(with_threshold(run, "p95<1s")))[0] == 0
    assert decide(advice_on(run, "")).exit_code == decide(advice_on(run, "p95<1s")).exit_code == 0
    assert comparing.exit_code(compare(run, run)) == 0
