"""A new chart needs only a block in one document, and a new run type only a registration."""

import json
import sys
from copy import replace
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from matplotlib.figure import Figure

from orchestration.cli.main import run
from orchestration.decide.compare import command as comparing
from orchestration.errors import ExitCode, UsageError
from orchestration.latency.sweep import report as sweep_report
from orchestration.latency.sweep.command import open_run
from orchestration.report.document import Chart, Column, Document, Table
from orchestration.runner import run_types
from orchestration.runner.run_types import RunType, run_type_of
from orchestration.runs.folder import to_json
from tests.orchestration.report import simulated


def test_block_that_is_added_to_a_document_is_in_all_pages(tmp_path):
    def with_stalls(run, summary):
        stalls = [Column("k", ["3"]), Column("longest stall", ["812 ms"])]
        blocks = [
            Table(heading="Stalls", columns=stalls, caption="Seconds without answers."),
            Chart(name="stalls", shows="Stalls over time", draw=Figure),
        ]
        return replace(sweep_report.document(run, summary), blocks=blocks)

    folder = simulated.write_run(tmp_path, simulated.sweep([0, 3]))
    replace(run_type_of(folder), document=with_stalls).write(folder)
    shown = [
        (folder / name).read_text("utf-8") for name in ("report.html", "report.md", "summary.md")
    ]
    for text in shown:
        assert "longest stall" in text
        assert "812 ms" in text
        assert "Seconds without answers." in text
    assert 'aria-label="Stalls over time"' in shown[0]
    assert "![Stalls over time](stalls.png)" in shown[1]
    assert (folder / "stalls.png").read_bytes()[:4] == b"\x89PNG"
    assert (folder / "stalls.svg").exists()


class Toss(NamedTuple):
    """What a toy kind of run finds."""

    heads: int


TOY = RunType(
    read=lambda folder: json.loads((folder / "tosses.json").read_text("utf-8")),
    summarise=lambda tosses: Toss(tosses.count("heads")),
    document=lambda tosses, toss: Document(
        name="coin/now",
        sentence=f"{toss.heads} of {len(tosses)} tosses were heads.",
        table=Table(columns=[Column("toss", tosses, is_number=False)]),
    ),
    files=lambda _, toss: {"coin.json": to_json(toss)},
    conclude=lambda toss, **_: (ExitCode.OK, "") if toss.heads else (ExitCode.UNKNOWN, "No heads."),
    why_incomparable="a toss of coins",
    why_unresumable="a toss of coins",
)


@pytest.fixture
def known(monkeypatch):
    """That kind, in a folder of its own."""
    monkeypatch.setattr(run_types, "RUN_TYPES", run_types.RUN_TYPES | {"toy": "toy_report"})
    report = SimpleNamespace(RUN_TYPE=TOY)
    monkeypatch.setitem(sys.modules, "toy_report", report)


@pytest.fixture
def toy(tmp_path):
    """The folder of a run of a kind that only its manifest names."""
    (tmp_path / "manifest.json").write_text('{"run": "coin/now", "kind": "toy"}')
    (tmp_path / "tosses.json").write_text('["heads", "tails"]')
    return tmp_path


@pytest.mark.usefixtures("known")
def test_run_type_that_is_registered_is_reported_like_any_other(toy, capsys):
    """Its files, pages, terminal and exit code come with its name in the list of kinds."""
    assert run(["report", str(toy)]) == 0
    assert "1 of 2 tosses were heads." in capsys.readouterr().out
    assert "<h1>1 of 2 tosses were heads.</h1>" in (toy / "report.html").read_text("utf-8")
    assert "| tails |" in (toy / "summary.md").read_text("utf-8")
    assert json.loads((toy / "coin.json").read_text("utf-8")) == [1]
    (toy / "tosses.json").write_text('["tails"]')
    assert run(["report", "--json", str(toy)]) == 2
    seen = capsys.readouterr()
    assert json.loads(seen.out) == [0]
    assert "No heads." in seen.err


@pytest.mark.usefixtures("known")
def test_run_type_says_what_cannot_be_done_with_its_runs(toy):
    """Comparing and resuming ask its kind, and repeat the reason."""
    with pytest.raises(UsageError, match=r"is a toss of coins\."):
        comparing.read(toy)
    with pytest.raises(UsageError, match=r"is a toss of coins\."):
        open_run(toy)


def test_run_type_that_is_not_known_is_refused(toy):
    """A run of a newer version is not taken for a sweep."""
    with pytest.raises(UsageError, match=r"of kind 'toy', .* supports only sweep, saturate"):
        run_type_of(toy)
