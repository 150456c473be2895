"""All files of a report, as a reader finds them."""

import html
import re
import shlex
import subprocess
import sys

import pytest

from orchestration.analysis import stats
from orchestration.latency.records.run import UnreadableRunError, read_run
from orchestration.latency.sweep.report import RUN_TYPE as SWEEP
from orchestration.load.contract.histogram import decode_histogram
from orchestration.runs.lab_files import copy_to_root
from orchestration.runs.latest import point_latest
from tests.orchestration.latency.sweep.pages import Page
from tests.orchestration.report import simulated


@pytest.fixture
def run_dir(tmp_path):
    """Return the folder of a complete simulated run below a root."""
    folder = tmp_path / "reports" / "writes" / "now"
    return simulated.write_run(folder, simulated.sweep())


def test_report_writes_all_files_and_nothing_temporary(run_dir):
    """The run's folder and the root hold exactly the documented files.

    Drawing a run again does not make it the latest.
    """
    root = run_dir.parents[1]
    SWEEP.write(run_dir)
    assert {path.name for path in root.iterdir()} == {"writes"}
    assert copy_to_root(root, run_dir) == []
    assert point_latest(root, run_dir) == ""
    charts = {
        f"{n}.{e}" for n in ("quorum_vs_latency", "percentile_spectrum") for e in ("png", "svg")
    }
    pages = {
        *("manifest.json", "trials.jsonl", "summary.json", "junit.xml"),
        *("report.html", "report.md", "summary.md", "perf_summary.json"),
    }
    spectra = {f"response_k{k}.hgrm" for k in range(6)}
    assert {path.name for path in run_dir.iterdir()} == charts | pages | spectra
    assert {path.name for path in root.iterdir()} == {
        "quorum_vs_latency.png",
        "perf_summary.json",
        "latest",
        "writes",
    }


def test_page_needs_nothing_but_itself(run_dir):
    """The page refers only to parts of its own, holds the sentence, and its tags close."""
    summary = SWEEP.write(run_dir).summary
    text = (run_dir / "report.html").read_text(encoding="utf-8")
    page = Page()
    page.feed(text)
    assert page.open == []
    assert len(page.ids) == len(set(page.ids))
    assert all(reference.startswith("#") for reference in page.references)
    assert {reference[1:] for reference in page.references} <= set(page.ids)
    assert not re.search(r"@import|url\((?!#)|\bimport\b|fetch\(", text)
    foreign = re.sub(r"http://www\.w3\.org/[\w/]+", "", text).replace(simulated.LEADER_URL, "")
    assert "://" not in re.sub("<td>[^<]*</td>", "", foreign)  # the followers are named by URL
    title, _, rest = summary.headline.partition(". ")
    assert f"<h1>{title}.</h1>" in text
    assert rest in text


@pytest.mark.usefixtures("no_charts")
def test_page_does_not_call_threads_of_one_core_separate_cores(tmp_path):
    """--pin divides those, too, if a machine has no other core."""
    rows = simulated.sweep([1], trials=1)
    machine = {"cores": 2, "physical_cores": 1}
    run_dir = simulated.write_run(tmp_path, rows, machine=machine, scenario={"is_pinned": True})
    SWEEP.write(run_dir)
    text = (run_dir / "report.html").read_text(encoding="utf-8")
    assert "ran on separate threads of one core, so they may have slowed each other" in text
    assert "ran on separate cores" not in text


@pytest.mark.usefixtures("no_charts")
def test_page_escapes_what_the_run_contains(tmp_path):
    """Reasons, details and settings are shown as text, whatever they hold."""
    evil = "<script>alert(1)</script>"
    parity = {"status": "error", "replicas": [{"url": "u", "status": "error", "detail": evil}]}
    rows = simulated.sweep([1], trials=1, stamp="invalid", reason=evil, parity=parity)
    run_dir = simulated.write_run(tmp_path, rows, scenario={"name": evil}, command=[evil])
    SWEEP.write(run_dir)
    text = (run_dir / "report.html").read_text(encoding="utf-8")
    assert evil not in text
    assert html.escape(evil, quote=False) in text


@pytest.mark.usefixtures("no_charts")
@pytest.mark.usefixtures("posix_quoting")
def test_command_of_a_run_can_be_pasted_into_a_shell(tmp_path):
    """A threshold has spaces and a sign that a shell would take for its own."""
    command = ["quorumeter", "sweep", "--threshold", "p99 < 50ms", "--out", "my runs"]
    run_dir = simulated.write_run(tmp_path, simulated.sweep([0], trials=1), command=command)
    SWEEP.write(run_dir)
    page = html.unescape((run_dir / "report.html").read_text(encoding="utf-8"))
    (shown,) = re.findall(r"quorumeter sweep --threshold[^\n]*?my runs'", page)
    assert shlex.split(shown) == command


@pytest.mark.usefixtures("no_charts")
def test_distribution_of_a_configuration_that_became_invalid_is_removed(run_dir):
    """A regenerated report leaves no chart of an earlier one."""
    SWEEP.write(run_dir)
    rows = [r | ({"stamp": "saturated"} if r["k"] == 1 else {}) for r in simulated.sweep()]
    SWEEP.write(simulated.write_run(run_dir, rows))
    assert {path.name for path in run_dir.glob("*.hgrm")} == {
        f"response_k{k}.hgrm" for k in (0, 2, 3, 4, 5)
    }


def test_unreadable_run_writes_nothing(tmp_path):
    """A folder that is no run stays as it was."""
    with pytest.raises(UnreadableRunError):
        SWEEP.write(tmp_path)
    assert list(tmp_path.iterdir()) == []


def test_report_is_cheap_to_import():
    """A command line that only mentions reports loads neither matplotlib nor scipy."""
    code = (
        "import sys, orchestration.latency.sweep.report, orchestration.report.media;"
        "print([m for m in ('matplotlib', 'scipy', 'jinja2') if m in sys.modules])"
    )
    process = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    )
    assert process.stdout.strip() == "[]"


@pytest.mark.usefixtures("no_charts")
def test_histograms_of_a_run_match_its_latencies(run_dir):
    """The simulated rows are consistent: text, histogram and latencies agree."""
    row = read_run(run_dir).rows[4]
    histogram = decode_histogram(row.operations["write"].histograms["response"])
    assert stats.describe_ms(histogram)["p99"] == row.response_ms.p99
