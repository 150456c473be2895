"""``junit.xml`` as the CI systems' schemas want it, written here as checks of structure."""

from copy import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import Link, same_links
from orchestration.config.request import to_scenario, with_environment
from orchestration.failover.chaos import report as chaos_report
from orchestration.failover.chaos.plan import make_plan
from orchestration.failover.chaos.results import summarise as summarise_chaos
from orchestration.latency.records.run import Run
from orchestration.latency.sweep.files import suite as suite_of
from orchestration.latency.sweep.results import summarise
from orchestration.report import junit
from tests.orchestration.clusters import manifest_of
from tests.orchestration.decide.advise.local_runs import run_with_losses
from tests.orchestration.report import approval, simulated
from tests.orchestration.report.junit_files import parse
from tests.orchestration.requests import chaos_request, sweep_request

Rows = list[dict[str, Any]]


@pytest.fixture
def render(make_run):
    """Return a function that gives the cases of a run by name, of a document that is checked."""

    def cases(rows, **manifest):
        run = make_run(rows, **manifest)
        root = parse(junit.render(suite_of(run, summarise(run))))
        return {case.attrib["name"]: case for case in root.iter("testcase")}

    return cases


def fault_of(case):
    """Return failure, error or skipped; None for a case that passed."""
    return case[0].tag if len(case) else None


def suite_with(make_run, **options):
    """Return the parsed document of a sweep with these options."""
    request = with_environment(sweep_request(**options), {})
    spec = request.cluster.to_spec()
    scenario = to_scenario(
        request, replace(spec, followers=5) if spec.attached else None, fresh_seed=3
    )
    engine = scenario.as_dict()["engine"]
    run = make_run(
        simulated.sweep(scenario.quorums, trials=1, engine=engine),
        run=f"{scenario.name}/now",
        engine=engine,
        leader_url=options.get("attach_url", "http://127.0.0.1:20001"),
        scenario=scenario.as_dict(),
    )
    return parse(junit.render(suite_of(run, summarise(run))))


def names_of(root):
    return {(case.attrib["classname"], case.attrib["name"]) for case in root.iter("testcase")}


def settings_of(root):
    return root.find(".//property[@name='settings']").attrib["value"]


def test_settings_are_a_property_and_no_part_of_a_class_name(make_run):
    """Users filter by class, and CI systems split a class name at the dot of 1.5."""
    root = suite_with(make_run, followers=2, quorums="1", rate_per_s=150.0, duration_s=1.5)
    assert names_of(root) == {("quorumeter.writes.cells", "k=1")}
    assert settings_of(root) == "duration_s=1.5, followers=2, rate_per_s=150"


def test_different_sweeps_differ_in_their_classes_or_settings(make_run):
    attached = {"quorums": "0,1", "attach_url": "http://10.0.0.1:8000"}
    sweeps: list[dict[str, Any]] = [
        {},
        {"links": same_links(1, (0.0, 50.0))},
        {"links": same_links(1, (0.0, 0.5))},
        {"followers": 2},
        {"rate_per_s": 100.0},
        {"users": 4},
        {"acks": ("fsync",)},
        {"workload": "mixed"},
        {"workload": "mixed", "name": "wan"},
        {"workload": "writes", "name": "wan"},
        {"workload": "seed"},
        {"engine": "valkey"},
        {"engine": "etcd"},
        {"engine": "compose"},
        attached,
        attached | {"attach_url": "http://10.0.0.2:8000"},
    ]
    roots = [suite_with(make_run, **options) for options in sweeps]
    classes = {name for root in roots for name, _ in names_of(root)}
    assert classes == {f"quorumeter.{name}.cells" for name in ("writes", "mixed", "wan", "seed")}
    identities = [{(*name, settings_of(root)) for name in names_of(root)} for root in roots]
    assert len(set.union(*identities)) == sum(map(len, identities))


@pytest.mark.parametrize(
    "options",
    [{}, {"workload": "mixed"}, {"workload": "ycsb-a"}, {"workload": "seed"}, {"name": "wan"}],
)
def test_cases_of_a_default_sweep_keep_their_names(make_run, options):
    """Names do not depend on the seed or the length, so a CI system can track their history."""
    name = options.get("name", options.get("workload", "writes"))
    again = options | {"seed": 7, "trials": 9, "quorums": "1,3"}
    assert names_of(suite_with(make_run, **again)) == {
        (f"quorumeter.{name}.cells", f"k={k}") for k in (1, 3)
    }


@pytest.mark.parametrize(
    "path", sorted(approval.FOLDER.glob("*.junit.xml")), ids=lambda path: path.name
)
def test_approved_documents_follow_the_schemas(path):
    parse(path.read_bytes())


@pytest.mark.parametrize(
    ("changes", "fault", "kind"),
    [
        (
            {"stamp": "invalid", "reason_code": "ended_early", "errors": {"timeout": 200}},
            "error",
            "invalid",
        ),
        ({"stamp": "invalid", "reason": "x", "errors": {"timeout": 200}}, "failure", "invalid"),
        ({"parity": {"status": "error", "replicas": []}}, "error", "parity"),
    ],
)
def test_bad_configuration_is_a_store_failure_or_a_measurement_error(render, changes, fault, kind):
    case = render(simulated.sweep([3], trials=2, **changes))["k=3"]
    assert (fault_of(case), case[0].attrib["type"]) == (fault, kind)


def test_threshold_passes_only_with_a_measured_value(render):
    texts = ["errors < 1%", "p99 < 1s at k=7"]
    cases = render(simulated.sweep([0], trials=2), scenario={"thresholds": texts})
    passed, unknown = (cases[text] for text in texts)
    assert (fault_of(passed), fault_of(unknown)) == (None, "error")
    assert unknown[0].attrib["type"] == "unknown"
    assert "k=7 was not measured" in unknown[0].attrib["message"]


@pytest.mark.parametrize(
    ("status", "fault", "words"),
    [("interrupted", "skipped", "was stopped"), ("failed", "error", "failed")],
)
def test_unmeasured_configuration_does_not_pass(render, status, fault, words):
    """A run that was stopped skipped it; one that failed leaves an error."""
    rows = simulated.sweep([0], trials=1)
    cases = render(rows, status=status, scenario={"quorums": [0, 1, 2]})
    assert [fault_of(cases[f"k={k}"]) for k in range(3)] == [None, fault, fault]
    assert words in cases["k=2"][0].attrib["message"]


def test_ack_that_was_never_measured_does_not_pass(render):
    """Where memory and disk were planned, each k is two cases."""
    rows = [*simulated.sweep([0, 1], trials=1, ack="memory"), simulated.trial(0, ack="fsync")]
    plan = {"quorums": [0, 1], "acks": ["memory", "fsync"]}
    cases = render(rows, status="interrupted", scenario=plan)
    assert {name: fault_of(case) for name, case in cases.items()} == {
        "k=0, memory": None,
        "k=1, memory": None,
        "k=0, fsync": None,
        "k=1, fsync": "skipped",
    }


@given(st.text())
def test_any_text_becomes_a_document_that_parses(text):
    """Control characters of a log, markup and surrogates are harmless."""
    manifest = manifest_of(ack=text, scenario={"quorums": []}, status="failed")
    run = Run(manifest, [])
    assert parse(junit.render(suite_of(run, summarise(run)))).attrib["errors"] == "1"


def test_hostile_rows_become_a_document_that_parses(render):
    """A reason may hold what terminals and pages would take for commands."""
    evil = "\x1b[31m<b>]]>&amp;\x00\ufffe"
    rows = simulated.sweep([0], trials=1, stamp="invalid", reason=evil, errors={evil: 3})
    case = render(rows)["k=0"]
    assert "[31m<b>]]>&amp;" in case[0].attrib["message"]
    assert "\x1b" not in case[0].attrib["message"]


def chaos_settings(**options):
    plan = make_plan(chaos_request(**options), fresh_seed=1)
    run = run_with_losses(1)
    run.manifest = replace(run.manifest, plan=plan, started_at="2025-06-01T12:00:00Z")
    return settings_of(parse(chaos_report.files(run, summarise_chaos(run))["junit.xml"]))


@pytest.mark.parametrize(
    ("options", "settings"),
    [
        ({}, ""),
        ({"engine": "postgres", "followers": 3}, "engine=postgres, followers=3"),
        (
            {"links": (Link(((0.0, 0.0), (1.0, 100.0)), zone="a"),), "followers": 1},
            (
                "followers=1, links={'delay_ms': ((0.0, 0.0), (1.0, 100.0)), 'ack_ms': 0.0, "
                "'zone': 'a', 'leader_zone': ''}"
            ),
        ),
        ({"delay_model": "fifo"}, "delay_model=fifo"),
    ],
)
def test_settings_of_a_chaos_run_keep_their_released_text(options, settings):
    assert chaos_settings(**options) == settings
