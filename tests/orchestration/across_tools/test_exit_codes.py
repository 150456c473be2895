"""A command does not exit with 0 if its own report states a failure of what it checks.

The tests read only what a user gets: the exit code, the console, the page's badges and junit.xml.
"""

import html
import io
import json
import re
import shutil
import tempfile
import zipfile
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from orchestration.cli.main import run as quorumeter
from orchestration.failover.chaos import report as chaos_report
from orchestration.failover.chaos.results import summarise as summarise_chaos
from orchestration.load.contract.first_failures import BACKGROUND, FirstFailureLog
from orchestration.runner.run_types import RUN_TYPES
from orchestration.runs.folder import run_type_name
from tests.orchestration.failover.chaos import simulated as chaos
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application
from tests.orchestration.failover.rehearsal import simulated as rehearsal
from tests.orchestration.latency.sweep import troubled
from tests.orchestration.report import simulated_search as search

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("no_charts")]
with_fixtures = settings(suppress_health_check=[HealthCheck.function_scoped_fixture])

ROOT = Path(__file__).parents[3]
PLACES = ("reports/example", "tests/compat", "tests/docs", "tests/orchestration")
BADGE = r'class="[^"]*?\b(good|doubtful|bad)\b[^"]*">([^<]*)<'
FAILURE = re.compile(
    r"inconclusive|FAILED|requests? failed\.|not sustain|does not meet|misses the SLO|not seem to"
    r"|lost data|did not (recover|resume)|different data|was missing|error stopped|cleanup failed"
    r"|[Ss]plit brain|reappeared|cannot be checked|kept \d+ connection"
)


class Report(NamedTuple):
    """Each badge is a pair of its tone and its text."""

    code: int
    text: str
    badges: list[tuple[str, str]]
    faults: set[str]


def report_of(*arguments, folder):
    printed = io.StringIO()
    with redirect_stdout(printed), redirect_stderr(io.StringIO()):
        code = quorumeter([*map(str, arguments)])
    page = (folder / "report.html").read_text("utf-8")
    kicker = re.search(r'<p class="kicker">.*', page)[0]
    badges = [(tone, html.unescape(text)) for tone, text in re.findall(BADGE, kicker)]
    junit = folder / "junit.xml"
    faults = {*re.findall(r"<(failure|error) ", junit.read_text("utf-8") if junit.exists() else "")}
    return Report(code, " ".join(printed.getvalue().split()), badges, faults)


def check_law(folder):
    """Return the exit code of the run's report."""
    report = report_of("report", folder, folder=folder)
    assert report.badges or run_type_name(folder) == "estimate"
    words = {re.match(r"\w+", text)[0] for _, text in report.badges}
    if report.code == 0:
        assert words <= {"valid", "passed"}
        assert not report.faults
        assert not FAILURE.search(report.text)
    else:
        assert words - {"valid", "passed"}
    if "inconclusive" in words and all(tone != "bad" for tone, _ in report.badges):
        assert report.code == 2
    return report.code


def check_law_of_advice(runs, out):
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        is_refused = quorumeter(["advise", *map(str, runs), "--out", str(out)]) == 64
    if is_refused or not (out / "advice").exists():
        return
    report = report_of("advise", *runs, "--out", out, folder=out / "advice")
    ((tone, text),) = report.badges
    if report.code == 0:
        assert tone != "bad" or text == "a run breached a limit"  # of that run, not of the advice
        assert "inconclusive" not in text
        assert not re.search(r"(failover|load): No\b", report.text)


def recordings():
    """Return each folder that has one run, and each archive that has any."""
    paths = []
    for place in PLACES:
        paths += [path.parent for path in (ROOT / place).rglob("manifest.json")]
        for path in (ROOT / place).rglob("*.zip"):
            with zipfile.ZipFile(path) as archive:
                if any(name.endswith("manifest.json") for name in archive.namelist()):
                    paths.append(path)
    return sorted(paths)


def copy_of(recording, folder):
    """Return the runs of a recording, because a report is written into its run."""
    if recording.is_dir():
        others = [path.parent.name for path in recording.glob("*/manifest.json")]
        return [shutil.copytree(recording, folder / "run", ignore=lambda *_: others)]
    shutil.unpack_archive(recording, folder)
    return sorted(path.parent for path in folder.rglob("manifest.json"))


def change_manifest(folder, **changes):
    path = folder / "manifest.json"
    path.write_text(json.dumps(json.loads(path.read_bytes()) | changes), "utf-8")


@pytest.mark.parametrize("recording", recordings(), ids=lambda path: str(path.relative_to(ROOT)))
def test_law_holds_for_a_recording(recording, tmp_path):
    runs = copy_of(recording, tmp_path / "runs")
    for folder in runs:
        check_law(folder)
    check_law_of_advice(runs, tmp_path / "out")


@pytest.mark.parametrize("change", [{"status": "failed"}, {"cleanup_error": "k is still 0."}])
def test_error_of_any_type_of_run_is_no_success(change, tmp_path):
    examples = [path for path in recordings() if "f160bd3e" in path.parts]
    by_type = {}
    for number, recording in enumerate(examples):
        for folder in copy_of(recording, tmp_path / str(number)):
            by_type[run_type_name(folder)] = folder
    assert by_type.keys() == {*RUN_TYPES}
    for folder in by_type.values():
        change_manifest(folder, **change)
        assert check_law(folder) != 0
        junit = folder / "junit.xml"
        assert not junit.exists() or re.search("<(failure|error) ", junit.read_text("utf-8"))


NO_FAILURES = {"", "busy", "late", "stall"}


@with_fixtures
@given(troubled.stories, st.sampled_from(["", "p95<60s", "errors<1%", "mean<5ms"]))
def test_law_holds_for_a_simulated_sweep(story, limit):
    with tempfile.TemporaryDirectory() as scratch:
        folder = troubled.write(story, Path(scratch, "run"), thresholds=[limit] if limit else [])
        code = check_law(folder)
        check_law_of_advice([folder], Path(scratch, "out"))
    if {story.at_k0, story.at_k1} & {"invalid", "overload", "behind", "differs", "failing"}:
        assert code != 0


@pytest.mark.parametrize("workload", ["writes", "noisy writes", "busy clients", "tasks", "users"])
@pytest.mark.parametrize("trouble", sorted(NO_FAILURES))
def test_noise_and_a_busy_machine_are_no_failure(workload, trouble, tmp_path):
    """The law alone would hold for a tool that never exits with 0."""
    story = troubled.Story(workload, at_k1=trouble)
    assert check_law(troubled.write(story, tmp_path, thresholds=["p95<60s"])) == 0


@pytest.mark.parametrize(("trouble", "code"), [("busy", 0), ("failing", 2), ("overload", 99)])
def test_comparison_of_engines_has_the_code_of_its_worst_sweep(trouble, code, tmp_path):
    healthy = troubled.write(troubled.Story(), tmp_path / "a")
    other = troubled.write(troubled.Story(at_k1=trouble), tmp_path / "b")
    out = tmp_path / "out"
    report = report_of("compare-engines", healthy, other, "--out", out, folder=out / "engines")
    ((_, badge),) = report.badges
    assert (report.code, badge.startswith("valid")) == (code, code == 0)


def test_sweep_that_is_no_pass_does_not_pass_through_another_command(tmp_path):
    healthy = troubled.write(troubled.Story("tasks"), tmp_path / "healthy")
    unlogged = troubled.write(troubled.Story("tasks", at_k1="unlogged"), tmp_path / "unlogged")
    stopped = troubled.write(troubled.Story("tasks", status="failed"), tmp_path / "stopped")
    for new, code in {healthy: 0, unlogged: 2, stopped: 2}.items():
        assert quorumeter(["compare", str(healthy), str(new), "--fail-on-regression"]) == code
        assert quorumeter(["advise", str(new), "--out", str(tmp_path / "out")]) == code


def test_search_does_not_pass_if_a_rare_request_always_fails(tmp_path):
    (folder,) = copy_of(ROOT / "tests/compat/f160bd3e/shop-saturate.zip", tmp_path)
    assert check_law(folder) == 0
    path = folder / "trials.jsonl"
    rows = [*map(json.loads, path.read_text("utf-8").splitlines())]
    for row in rows:
        row["operations"]["POST /pay"] = {"errors": {"http_500": 1}}
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows), "utf-8")
    assert check_law(folder) == 2


STORES = {
    "fast": search.queue(2_000),
    "behind a slow generator": search.limited(2_000, 500),
    "too slow": search.queue(1),
    "invalid": lambda *_: {"stamp": "invalid", "reason": "as planted"},
    "not written to": lambda *at: search.queue(2_000)(*at) | {"is_log_unchanged": True},
}


@pytest.mark.parametrize(
    ("store", "code"),
    [
        ("fast", 0),
        ("behind a slow generator", 0),
        ("too slow", 99),
        ("invalid", 2),
        ("not written to", 2),
    ],
)
def test_law_holds_for_a_simulated_search(store, code, tmp_path):
    goal = search.goal()
    rows = search.rows(goal, {0: STORES["fast"], 3: STORES[store]})
    assert check_law(search.write_run(tmp_path, goal, rows)) == code


def test_search_for_a_maximum_does_not_pass_beside_a_longer_stall(tmp_path):
    goal = search.goal([3], "max<800ms")
    rows = search.rows(goal, {3: lambda *at: search.queue(2_000)(*at) | {"stall_ms": 990.0}})
    assert check_law(search.write_run(tmp_path, goal, rows)) == 2


rounds = st.fixed_dictionaries(
    {},
    optional={"lost": st.just(["once-a"]), "is_blocked": st.booleans(), "in_flight": st.just(0)},
)
clusters = st.fixed_dictionaries(
    {},
    optional={
        "verdict": st.sampled_from(["violated", "unknown"]),
        "replicas": st.sampled_from(["mismatch", "error"]),
    },
)


@given(st.lists(rounds, min_size=1, max_size=3), clusters)
def test_law_holds_for_a_simulated_chaos_run(faults, cluster):
    faults = [chaos.lost_leader(number, **fault) for number, fault in enumerate(faults)]
    run = chaos.run_of(faults, chaos.cluster(**cluster))
    summary = summarise_chaos(run)
    page = chaos_report.document(run, summary)
    code, _ = chaos_report.conclude(summary)
    text = " ".join([page.sentence, *map(str, page.warnings)])
    junit = chaos_report.files(run, summary)["junit.xml"]
    is_success = code == 0
    assert is_success == (page.judgements[0].text == "valid")
    assert is_success == (b"<failure" not in junit and b"<error" not in junit)
    assert not (is_success and FAILURE.search(text))
    assert not (is_success and any(fault.is_blocked or fault.lost for fault in faults))


incidents = st.builds(
    Incident,
    successor=st.sampled_from(["new", "same", "none"]),
    lost_s=st.sampled_from([0.0, 0.0, 0.5]),
    delayed_s=st.sampled_from([0.0, 0.0, 0.5]),
)


@with_fixtures
@given(
    st.lists(incidents, max_size=1),
    st.sampled_from([None, 5, 99]),
    st.sampled_from(["", "downtime<1s", "downtime<1m"]),
    st.booleans(),
)
def test_law_holds_for_a_simulated_drill(script, application_down_until_s, limit, is_final):
    with tempfile.TemporaryDirectory() as scratch:
        run = Simulation(script).save(Path(scratch), require=limit, is_final=is_final)
        if application_down_until_s:
            add_application(run, {"GET /": (3, application_down_until_s)})
        code = check_law(run.folder)
    has_failed = any(each.lost_s or each.successor == "none" for each in script)
    if has_failed or application_down_until_s == 99:
        assert code != 0


def split_brain_without_loss():
    """The writes of the old server reach the new one only after the drill has looked for them."""
    simulation = Simulation([Incident(split_brain_s=3.0, is_checked=False)])
    simulation.missing.clear()
    return simulation


@pytest.mark.parametrize(
    ("limit", "code"), [("", 1), ("lost=0", 1), ("rpo=0s", 1), ("downtime<1m", 1), ("lost<=20", 0)]
)
@pytest.mark.parametrize(
    ("simulation", "finding"),
    [
        (split_brain_without_loss(), "split brain"),
        (Simulation([Incident(delayed_s=1.0)]), "missing writes"),
    ],
)
def test_writes_at_risk_pass_only_if_their_loss_would(simulation, finding, limit, code, tmp_path):
    simulation.save(tmp_path, require=limit)
    report = report_of("report", tmp_path, folder=tmp_path)
    assert json.loads((tmp_path / "summary.json").read_bytes())["lost"] == 0
    assert report.code == code
    assert report.badges == [("bad", finding) if code else ("good", "valid")]
    assert report.faults == ({"failure"} if code else set())


@pytest.mark.parametrize("behavior", [None, rehearsal.Behavior(), rehearsal.STUCK])
def test_exception_in_a_greenlet_of_the_locustfile_is_reported(behavior, tmp_path):
    if behavior:
        drill_folder = rehearsal.save(tmp_path, {"crash": behavior}) / "faults" / "crash"
    else:
        run = add_application(Simulation([Incident()]).save(tmp_path), {"GET /": (3, 5)})
        drill_folder = run.folder
    log = FirstFailureLog(drill_folder / "application")
    log.note("GET /", "http_500")
    log.note(BACKGROUND, "KeyError at shop.py:6", "'id'")
    text = report_of("report", tmp_path, folder=tmp_path).text
    assert text.count("of the locustfile raised KeyError at shop.py:6: 'id'.") == 1
    assert "KeyError at shop.py:6" in (tmp_path / "report.html").read_text("utf-8")


BEHAVIORS = {
    "recovers": rehearsal.Behavior(),
    "stores each write": rehearsal.storing(),
    "is stuck": rehearsal.STUCK,
    "exits": rehearsal.STUCK._replace(exit_code=1),
    "loses": rehearsal.storing(lost=1),
    "duplicates": rehearsal.storing(duplicates=1),
    "names short values": rehearsal.storing(obstacle="short"),
    "deletes its values": rehearsal.storing(obstacle="not-kept"),
    "has idle connections": rehearsal.Behavior(stranded=2, lingering=2),
    "keeps a failed connection": rehearsal.Behavior(stranded=2, kept=1),
    "is not tested": None,
}


@with_fixtures
@given(
    st.dictionaries(
        st.sampled_from(["crash", "switchover"]), st.sampled_from([*BEHAVIORS]), min_size=1
    )
)
def test_law_holds_for_a_simulated_rehearsal(names):
    behaviors = {fault: BEHAVIORS[name] for fault, name in names.items()}
    with tempfile.TemporaryDirectory() as scratch:
        code = check_law(rehearsal.save(Path(scratch, "run"), behaviors))
    healthy = {"recovers", "stores each write", "has idle connections"}
    assert (code == 0) == ({*names.values()} <= healthy)
