"""The documented fields, exit codes and sample outputs are those of the tool."""

import json
import signal
from dataclasses import fields, is_dataclass

import msgspec
import pytest

from orchestration.analysis.guarantees import Guarantees, ZoneFailure
from orchestration.commands import engines as engines_results
from orchestration.commands.advise import summary as advise_summary
from orchestration.commands.chaos import results as chaos_results
from orchestration.commands.drill import records as drill_records
from orchestration.commands.drill import summary as drill_summary
from orchestration.commands.estimate import results as estimate_results
from orchestration.commands.predict import Prediction
from orchestration.commands.rehearsal import records as rehearsal_records
from orchestration.commands.rehearsal import summary as rehearsal_summary
from orchestration.commands.saturate import results as saturate_results
from orchestration.commands.sweep import results as sweep_results
from orchestration.engines.postgres.state import State
from orchestration.engines.released import cluster
from orchestration.errors import ExitCode, of_signal
from orchestration.findings import configurations, threshold_results
from orchestration.histories.operation import Operation
from orchestration.runs import records, timeline
from tests.docs import example
from tests.docs.pages import ROOT, fields_below, inline_code_of, table_after

PAGE = ROOT / "docs" / "reference" / "run-files.md"
COMMANDS = PAGE.with_name("commands.md")
SWEEP, CHAOS = "summary.json of a sweep", "Files of chaos"
TRIALS = "trials.jsonl and set_aside.jsonl"
DRILL = "Files of a drill"
REHEARSAL = "Files of a rehearsal"
OTHERS = "Files of advise and compare-engines"


def names_of(structure):
    if is_dataclass(structure):
        return {field.name for field in fields(structure)}
    return {field.encode_name for field in msgspec.structs.fields(structure)}


@pytest.mark.parametrize(
    ("heading", "group", "structure"),
    [
        (SWEEP, "", sweep_results.Summary),
        (SWEEP, "thresholds[]", threshold_results.ThresholdResult),
        ("A configuration", "", configurations.Configuration),
        ("A configuration", "a latency", configurations.Difference),
        (TRIALS, "", records.TrialRow),
        (TRIALS, "machine", records.MachineUse),
        ("saturation.json", "", saturate_results.SaturationSummary),
        ("saturation.json", "results[]", saturate_results.QuorumResult),
        ("saturation.json", "points[]", saturate_results.Point),
        (CHAOS, "summary.json", chaos_results.ChaosSummary),
        (CHAOS, "goods[]", chaos_results.QuorumOutcome),
        (CHAOS, "rounds.jsonl", chaos_results.Round),
        (CHAOS, "parts.jsonl", chaos_results.Part),
        (DRILL, "summary.json", drill_summary.DrillSummary),
        (DRILL, "outages[]", drill_summary.OutageResult),
        (DRILL, "rounds[]", drill_records.Round),
        (DRILL, "reader", drill_summary.ReaderResult),
        (DRILL, "requirements[]", drill_summary.RequirementResult),
        (DRILL, "timeline", drill_summary.Timeline),
        (DRILL, "plan", drill_records.DrillPlan),
        (DRILL, "check", drill_records.Check),
        (DRILL, "reads", drill_records.Reads),
        (REHEARSAL, "summary.json", rehearsal_summary.RehearsalSummary),
        (REHEARSAL, "faults[]", rehearsal_summary.FaultResult),
        (REHEARSAL, "connections", rehearsal_records.Connections),
        (REHEARSAL, "writes[]", rehearsal_records.CheckedWrites),
        (REHEARSAL, "plan", rehearsal_records.RehearsalPlan),
        (REHEARSAL, "fault.json", rehearsal_records.FaultRecord),
        (OTHERS, "advice.json", advise_summary.Advice),
        (OTHERS, "options[]", advise_summary.Option),
        (OTHERS, "engines.json", engines_results.EngineComparison),
        (OTHERS, "measured[]", engines_results.Measured),
    ],
)
def test_each_field_of_a_file_is_explained(heading, group, structure):
    """Once, and no other is. A bold row explains a field that has fields of its own."""
    groups = fields_below(PAGE, heading)
    explained = [*groups[group], *(name.removesuffix("[]") for name in groups)]
    wanted = names_of(structure) - {
        "is_of_first_version",
        "engine_settings",
    }  # noted as a line is read
    assert len(groups[group]) == len({*groups[group]})
    assert set(groups[group]) <= wanted <= set(explained)


@pytest.mark.parametrize(
    "structure",
    [
        configurations.Operation,
        threshold_results.Check,
        records.OperationRow,
        cluster.Parity,
        cluster.ReplicaParity,
        chaos_results.Outage,
        advise_summary.Conditions,
        advise_summary.Sustained,
        engines_results.Step,
    ],
)
def test_small_records_are_explained_where_they_stand(structure):
    assert names_of(structure) <= set(inline_code_of(PAGE))


def test_manifest_is_explained():
    """All that a report needs of it, and all that the example has."""
    manifest_keys = json.loads((example.EXAMPLE / "manifest.json").read_text("utf-8")).keys()
    wanted = manifest_keys | names_of(records.Manifest) | names_of(chaos_results.ChaosManifest)
    wanted |= names_of(drill_records.DrillManifest) | names_of(rehearsal_records.RehearsalManifest)
    assert wanted <= set(fields_below(PAGE, "manifest.json")[""])


def test_fields_that_a_drill_adds_to_a_history_are_explained():
    names = set(drill_records.Attempt.__struct_encode_fields__)
    added = names - set(Operation.__struct_encode_fields__)
    assert added <= set(fields_below(PAGE, DRILL)["history.jsonl"]) <= names


def test_timeline_columns_are_named_in_their_order():
    names = ", ".join(f"`{name}`" for name in timeline.TIMELINE_COLUMNS)
    assert names in " ".join(PAGE.read_text("utf-8").split())


def test_exit_codes_are_all_explained():
    """Each code stands in the page's table once, and no other does."""
    shown = [int(code) for row in table_after(COMMANDS, "Exit codes") for code in row[0].split(",")]
    of_signals = [of_signal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    assert shown == [*ExitCode, *of_signals]
    rows = {row[0]: row[1] for row in table_after(COMMANDS, "Exit codes")}
    if hasattr(signal, "SIGHUP"):
        assert f"{of_signal(signal.SIGHUP)} by a closed terminal" in rows["130, 143"]


@pytest.mark.parametrize("page", example.PARTS, ids=lambda page: page.name)
def test_page_has_the_figures_of_the_example(page):
    text = page.read_text(encoding="utf-8")
    assert example.PARTS[page](text) == text


def test_readme_has_the_distance_of_the_default_sweep_from_theory():
    cells = json.loads((example.DEFAULT_SWEEP / "summary.json").read_text("utf-8"))["cells"]
    furthest_ms = max(abs(cell["residual_ms"]["mean"]) for cell in cells)
    assert f"within {furthest_ms:.1f} ms" in example.README.read_text("utf-8")


def test_fields_of_a_prediction_are_explained():
    wanted = names_of(Prediction) | names_of(Guarantees) | names_of(ZoneFailure)
    assert wanted <= set(inline_code_of(COMMANDS))


def test_fields_of_an_estimate_are_explained():
    groups = fields_below(COMMANDS, "Fields of an estimate")
    assert {*groups[""], "quorums", "standbys", "state"} == names_of(estimate_results.Prices)
    assert set(groups["quorums[]"]) == names_of(estimate_results.EstimatedCost)
    assert set(groups["standbys[]"]) == names_of(estimate_results.Standby)
    assert set(groups["state"]) == names_of(State)
