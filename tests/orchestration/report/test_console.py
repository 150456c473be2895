"""The table on terminals of all widths."""

import io
from collections import Counter

import pytest
from rich.console import Console

from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from orchestration.report.media import drawn, fitting_columns
from tests.orchestration.report import simulated
from tests.orchestration.report.media import printed


def shown(run, width, **options):
    """Return what a terminal of this width shows of a sweep."""
    return printed(document(run, summarise(run)), width, **options)


@pytest.mark.parametrize("width", [30, 40, 60, 80, 100, 120, 160])
def test_table_fits_and_keeps_the_headline(make_run, width):
    """No line is wider than the terminal, and k, the mean and the added latency stay whole."""
    run = make_run(simulated.sweep())
    text = shown(run, width)
    lines = text.splitlines()
    assert max(len(line) for line in lines if not line.startswith("Parity:")) <= width
    heading = next(line for line in lines if "(ms)" in line)
    assert {"k", "mean", "added"} <= set(heading.split())
    assert not any("…" in line for line in lines)
    assert document(run, summarise(run)).sentence in " ".join(text.split())


def test_no_color_prints_no_escape(make_run):
    """Without colour the text is plain, so that it can be piped and compared."""
    assert "\x1b" not in shown(make_run(simulated.sweep()), 80, no_color=True)


def test_markup_in_data_is_printed_as_text(make_run):
    """What a reason or an error code contains is shown as it is, not taken for a style."""
    errors = {"[b]bang[/b]": 1}
    rows = simulated.sweep([0], stamp="invalid", reason="[red]boom[/red]", errors=errors)
    text = shown(make_run(rows), 160)
    assert "[red]boom[/red]" in text
    assert "[b]bang[/b]" in text


@pytest.mark.parametrize("width", [45, 50, 60])
def test_narrow_table_wraps_numbers_and_truncates_none(make_run, width):
    """A number that silently lost its last digits would be misread."""
    rows = [
        row | {"ack": ack, "stamp": stamp, "reason": "late"}
        for ack, stamp in (("memory", "generator-bound"), ("fsync", "ok"))
        for row in simulated.sweep([1, 3], trials=2)
    ]
    run = make_run(rows)
    console = Console(file=io.StringIO(), width=width)
    (table,) = [table for table in document(run, summarise(run)).tables if table.look == "main"]
    columns = fitting_columns(console, table)
    console.print(drawn(columns))
    seen: str = console.file.getvalue()
    texts = "".join(text for column in columns for text in column.texts)
    assert Counter("".join(texts.split())) <= Counter(seen)
