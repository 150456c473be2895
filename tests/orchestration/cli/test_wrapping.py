"""On a terminal, every command breaks its lines at spaces, but never a path or a command."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

import orchestration
from tests.orchestration.pseudo_terminal import left_on_screen, needs_pty, written_by
from tests.orchestration.report import simulated

COLUMNS = 60
RECORDED_RUN = Path(__file__).parents[1] / "across_tools" / "recorded" / "closed-loop"
# One word, one code span, or an indented command.
TO_COPY = re.compile(r"(\w+: )?\S+|`[^`]*`\W?|  quorumeter .*")


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


def shown(line):
    return left_on_screen(written_by("-m", "orchestration", *shlex.split(line), columns=COLUMNS))


def too_long(lines):
    return [line for line in lines if len(line) > COLUMNS and not TO_COPY.fullmatch(line)]


@needs_pty
@pytest.mark.parametrize(
    "line",
    [
        "predict --delay a=1:2,b=10:20,c=30:40",
        "sweep --dry-run --workload lab --read-share 0.1",
        "saturate --dry-run",
        "chaos --dry-run",
        "calibrate --dry-run",
        "sweep --headless",
        "failover",
    ],
)
def test_command_breaks_its_lines_at_spaces(line):
    lines = shown(line)
    assert len(lines) > 1
    assert not too_long(lines)


@needs_pty
def test_list_of_runs_breaks_a_label_but_no_path():
    shutil.copytree(RECORDED_RUN, "reports/closed loop/1")
    label = "with the new disks, and with one follower in another region of the country"
    simulated.write_run(Path("reports/writes/2"), simulated.sweep([0], trials=1), label=label)
    lines = shown("runs")
    assert not too_long(lines)
    assert any("  reports/closed loop/1" in line for line in lines)
    assert label in " ".join(" ".join(lines).split())


@needs_pty
def test_report_keeps_a_suggested_command_on_one_line():
    saturated = {"stamp": "saturated", "reason": "31 of 400 arrivals were dropped"}
    rows = [row | (saturated if row["k"] == 1 else {}) for row in simulated.sweep([0, 1, 3])]
    simulated.write_run(Path("run"), rows)
    lines = shown("report run")
    assert any(re.search("`quorumeter sweep .*--rate .*`", line) for line in lines)
    assert not too_long(lines)


def test_only_the_owners_of_the_rule_leave_line_breaks_to_the_terminal():
    """A sentence that is printed in one of these ways breaks inside a word."""
    package = Path(orchestration.__file__).parent
    bypass = re.compile(r"soft_wrap=|click\.echo\((f\"|one_line)")
    files = {
        path.relative_to(package).as_posix()
        for path in package.rglob("*.py")
        if bypass.search(path.read_text(encoding="utf-8"))
    }
    assert files <= {
        "system/terminal.py",
        "system/messages.py",
        "cluster/web/command.py",  # a URL
    }


@needs_pty
def test_table_of_failover_fits_80_columns_with_whole_urls():
    headings = ["node", "url", "role", "epoch", "log epoch", "position", "newest", "gaps"]
    row = ["follower1", "http://127.0.0.1:8101", "unreachable", "1", "1", "12345", "12345", "0"]
    program = (
        "from orchestration.cluster.output import *; "
        f"print_candidates(make_console(), NodeTable(headings={headings}, rows=[{row}]))"
    )
    lines = left_on_screen(written_by("-c", program))
    assert max(map(len, lines)) <= 80
    assert lines[-1].split() == row
