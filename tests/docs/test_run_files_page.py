"""The hand-written fields, exit codes and sample outputs are those of the tool."""

import json
import re
import signal

import pytest

from orchestration.errors import ExitCode, of_signal
from orchestration.latency.records import timeline
from tests.docs import example
from tests.docs.pages import ROOT, anchor_of, table_after

PAGE = ROOT / "docs" / "reference" / "run-files.md"
COMMANDS = PAGE.with_name("commands.md")


def test_results_come_first_and_their_types_need_no_raw_record():
    results, separator, records = PAGE.read_text("utf-8").partition("## Reports and raw records\n")
    assert separator
    types = re.findall(r"(?m)^\| `[^|]+\|([^|]+)\|", results)
    needed = set(re.findall(r"\(#(.+?)\)", " ".join(types)))
    assert needed
    assert not needed & {*map(anchor_of, re.findall(r"(?m)^#+ (.+)", records))}


def test_documented_fields_of_the_perf_summary_are_written():
    """No type has them. The approved file is what today's code writes for a sweep."""
    approved = ROOT / "tests/orchestration/report/approved/mixed.perf_summary.json"
    written = set(re.findall(r'"(\w+)":', approved.read_text("utf-8")))
    section = PAGE.read_text("utf-8").partition("# perf_summary.json\n")[2]
    for_any_workload = section.partition("- With the lab workload")[0]
    documented = set(re.findall(r"`(\w+)`", for_any_workload))
    assert documented - written == {"seed", "catch_up"}  # a value, and a result that it lacks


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
    errors_ms = [abs(cell["catch_up_ms"]["value"] - cell["theory_catch_up_ms"]) for cell in cells]
    assert f"catch-up time is within {max(errors_ms):.1f} ms" in example.README.read_text("utf-8")
