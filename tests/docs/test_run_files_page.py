"""The hand-written fields, exit codes and sample outputs are those of the tool."""

import json
import signal

import pytest

from orchestration.errors import ExitCode, of_signal
from orchestration.latency.records import timeline
from tests.docs import example
from tests.docs.pages import ROOT, table_after

PAGE = ROOT / "docs" / "reference" / "run-files.md"
COMMANDS = PAGE.with_name("commands.md")


def test_manifest_of_the_example_is_explained():
    """A manifest also has fields that no type reads."""
    keys = json.loads((example.EXAMPLE / "manifest.json").read_text("utf-8")).keys()
    section = PAGE.read_text("utf-8").partition("# manifest.json\n")[2].partition("# Pilot\n")[0]
    names = " ".join(row.split("|")[1] for row in section.splitlines() if row.startswith("|"))
    assert not [key for key in keys if f"`{key}`" not in names]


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
