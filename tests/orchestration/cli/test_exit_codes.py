"""Every failure of a command yields a message on stderr and the correct exit code."""

import errno
import io
import json
import os
import re
import signal
import subprocess
import sys
import weakref
from contextlib import contextmanager, suppress
from pathlib import Path

import click
import pytest

from orchestration.cli import exit_codes
from orchestration.cli.exit_codes import run_to_exit_code
from orchestration.cli.main import run
from orchestration.cluster import up as up_command
from orchestration.errors import ClusterError, ExitCode, UsageError
from orchestration.system.interrupt import Interrupted
from tests.orchestration.report import simulated

pytestmark = pytest.mark.usefixtures("no_charts")

FULL = Path("/dev/full")
needs_full = pytest.mark.skipif(
    sys.platform != "linux", reason="only Linux has a device that is full"
)


def raising(problem):
    """A command that fails so."""

    def command():
        raise problem

    return command


@contextmanager
def writing_to(file):
    """A stream into something that may refuse what is left in it at its end, too."""
    try:
        yield file
    finally:
        with suppress(OSError):
            file.close()


@pytest.fixture
def run_dir(tmp_path):
    return simulated.write_run(tmp_path / "reports" / "writes" / "now", simulated.sweep())


def test_memory_is_free_again_when_its_shortage_is_reported(monkeypatch):
    """Otherwise printing would fail too, and Python would exit with 1, the code for a violation."""
    held: list[weakref.ref[set[int]]] = []

    def command():
        read = {1, 2, 3}
        held.append(weakref.ref(read))
        try:
            int("x")
        except ValueError:
            raise MemoryError  # noqa: B904 - as it comes

    monkeypatch.setattr(exit_codes, "print_problem", lambda _text: held.append(held[0]()))
    assert (run_to_exit_code(command), held[1]) == (2, None)


@pytest.mark.parametrize(
    ("problem", "code", "told"),
    [
        (UsageError("Give one."), 64, "Give one."),
        (click.UsageError("No such option: --x"), 64, "No such option: --x"),
        (ClusterError("It is gone."), 2, "It is gone."),
        (MemoryError(), 2, "Out of memory. Close other programs, or use a smaller input."),
        (Interrupted(signal.SIGTERM), 143, "stopped by SIGTERM"),
        (KeyboardInterrupt(), 130, "stopped by SIGINT"),
        (click.Abort(), 130, "stopped by SIGINT"),
        (
            OSError(errno.ENOSPC, "No space left on device", "/f"),
            74,
            "/f: No space left on device.",
        ),
        (OSError(errno.EDQUOT, "Disk quota exceeded"), 74, "Disk quota exceeded."),
        (PermissionError(errno.EACCES, "Permission denied", "/f"), 74, "/f: Permission denied."),
        # An error with a file name is not a closed pipe, whatever its error number.
        (BrokenPipeError(errno.EPIPE, "Broken pipe", "/fifo"), 74, "/fifo: Broken pipe."),
    ],
)
def test_an_expected_error_exits_with_its_message_and_code(problem, code, told, capsys):
    """One line on stderr, and no traceback."""
    assert run_to_exit_code(raising(problem)) == code
    assert capsys.readouterr().err == f"quorumeter: {told}\n"


@pytest.mark.parametrize(
    "problem", [ValueError("no [b]such[/b] thing"), RecursionError(), KeyError("k")]
)
def test_an_unexpected_error_never_exits_with_the_code_of_a_violation(
    problem, tmp_path, monkeypatch, capsys
):
    """Code 70, a sentence with the error as it is, and the traceback in the file that it names."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    assert run_to_exit_code(raising(problem)) == 70
    told = capsys.readouterr().err
    assert told.count("\n") == 1
    assert str(problem) in told
    named = re.search(r"traceback is in (.+)\.\n", told)
    assert named is not None
    assert "raise problem" in Path(named[1]).read_text(encoding="utf-8")


def test_debug_shows_the_traceback(monkeypatch, capsys):
    """Before the sentence, and then no file is left."""
    monkeypatch.setattr(up_command, "down", raising(ValueError("odd")))
    assert run(["--debug", "down"]) == 70
    told = capsys.readouterr().err
    assert told.startswith("Traceback")
    assert "ValueError: odd" in told
    assert "traceback is in" not in told


def test_no_code_but_that_of_a_violation_is_pythons_own_for_a_crash():
    """Python exits with 1 on a crash, but that code is reserved for violations."""
    assert [code.name for code in ExitCode if code == 1] == ["VIOLATED"]


@needs_full
@pytest.mark.parametrize("arguments", [["--help"], ["sweep", "--dry-run", "--json"], ["down"]])
def test_a_full_disk_behind_stdout_is_reported(arguments, monkeypatch, capsys):
    """Truncated output must not pass for complete: exit code 74 and a message."""
    with writing_to(FULL.open("w", encoding="utf-8")) as full:
        monkeypatch.setattr(sys, "stdout", full)
        assert run(arguments) == 74
    told = capsys.readouterr().err
    assert "No space left on device" in told
    assert told.count("\n") == 1


@needs_full
def test_a_report_on_a_full_disk_is_reported(run_dir, monkeypatch, capsys):
    """JSON that is cut is not 0."""
    with writing_to(FULL.open("w", encoding="utf-8")) as full:
        monkeypatch.setattr(sys, "stdout", full)
        assert run(["report", str(run_dir), "--json"]) == 74
    assert capsys.readouterr().err.count("\n") == 1


@needs_full
def test_progress_on_a_full_disk_breaks_nothing_off(monkeypatch, capsys):
    """Messages on stderr may be lost; that must not stop an hour-long sweep."""
    with writing_to(FULL.open("w", encoding="utf-8")) as full:
        monkeypatch.setattr(sys, "stderr", full)
        assert run(["sweep", "--dry-run", "--k", "9"]) == 64
    assert not capsys.readouterr().out


def test_a_reader_that_has_read_enough_is_not_a_failure(monkeypatch):
    """``quorumeter sweep --dry-run | head -1`` exits with code 0."""
    for arguments in (["--help"], ["sweep", "--dry-run"]):
        reading, writing = os.pipe()
        os.close(reading)
        with writing_to(os.fdopen(writing, "w", encoding="utf-8")) as pipe:
            monkeypatch.setattr(sys, "stdout", pipe)
            assert run(arguments) == 0


@pytest.mark.parametrize("closed", [["stdout"], ["stderr"], ["stdin", "stdout", "stderr"]])
def test_streams_that_are_closed_change_no_exit_code(closed, monkeypatch):
    """The output is discarded, but the exit code still reports the result."""
    for arguments, code in ((["sweep", "--dry-run"], 0), (["sweep", "--dry-run", "--k", "9"], 64)):
        for name in closed:
            monkeypatch.setattr(sys, name, None)
        assert run(arguments) == code
        for name in closed:
            getattr(sys, name).close()


@pytest.mark.skipif(sys.platform == "win32", reason="cmd.exe cannot close a stream")
def test_no_file_takes_the_place_of_a_closed_stream():
    """A shell's ``>&-`` frees a number that the next file would get, and be printed into."""
    command = 'exec <&- >&- 2>&-; "$@" down'
    ended = subprocess.run(
        ["sh", "-c", command, "sh", sys.executable, "-m", "orchestration"], check=False
    )
    assert ended.returncode == 0


@pytest.mark.parametrize("encoding", ["ascii", "cp1252", "utf-16", "latin-1"])
def test_text_is_printed_in_any_encoding(encoding, run_dir, monkeypatch):
    """A question mark replaces characters that the encoding lacks; JSON is escaped in full."""
    for arguments in (["report", str(run_dir)], ["report", str(run_dir), "--json"]):
        stream = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
        monkeypatch.setattr(sys, "stdout", stream)
        assert run(arguments) == 0
        stream.seek(0)
        text = stream.read()
    assert json.loads(text) == json.loads((run_dir / "summary.json").read_bytes())


def test_report_prints_on_stderr_where_its_page_is(run_dir, capsys):
    """On stdout are the tables only, or the JSON, whose readers need no path."""
    assert run(["report", str(run_dir)]) == 0
    captured = capsys.readouterr()
    assert f"Report: {run_dir / 'report.html'}" in captured.err.replace("\n", "")
    assert "report.html" not in captured.out
    assert run(["report", str(run_dir), "--json"]) == 0
    assert "report.html" not in capsys.readouterr().err
