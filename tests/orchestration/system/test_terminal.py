"""What stdout and stderr are made to take."""

import io
import json
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.system import terminal


@pytest.mark.parametrize(
    ("page", "choice", "written"),
    [(437, "", b"\xf1 ?"), (0, "", b"\xb1 \x97"), (437, "1", b"\xb1 \x97")],
    ids=["the console's encoding", "no console", "the user's choice"],
)
def test_a_pipe_on_windows_gets_what_its_reader_expects(page, choice, written, monkeypatch):
    """PowerShell reads `quorumeter sweep | Tee-Object` in the encoding of its console."""
    pipe = io.TextIOWrapper(io.BytesIO(), encoding="cp1252")
    system = SimpleNamespace(
        platform="win32",
        flags=SimpleNamespace(utf8_mode=1),  # the default of Python 3.15
        stdin=io.StringIO(),
        stdout=pipe,
        stderr=io.StringIO(),
    )
    console = SimpleNamespace(GetConsoleOutputCP=lambda: page)
    monkeypatch.delenv("PYTHONIOENCODING", raising=False)
    monkeypatch.setenv("PYTHONUTF8", choice)
    monkeypatch.setattr(terminal, "sys", system)
    monkeypatch.setattr(
        terminal, "ctypes", SimpleNamespace(windll=SimpleNamespace(kernel32=console))
    )
    terminal.prepare_streams()
    pipe.write("± —")
    pipe.flush()
    assert pipe.buffer.getvalue() == written


def test_json_with_control_characters_stays_json(capsys):
    """JSON has no escape such as the console's ``\\x7f``."""
    value = {"key": "it\x92s \\\x7f \u202e"}
    terminal.print_json(json.dumps(value, ensure_ascii=False))
    printed = capsys.readouterr().out
    assert json.loads(printed) == value
    assert printed.isascii()
    assert all(map(str.isprintable, printed.splitlines()))


def screen(width, *, is_terminal=True):
    return SimpleNamespace(width=width, file=SimpleNamespace(isatty=lambda: is_terminal))


@given(st.lists(st.text("ab:/.-", min_size=1, max_size=30), min_size=1), st.integers(20, 80))
def test_sentences_break_only_between_words_and_only_on_a_terminal(words, width):
    sentence = " ".join(words)
    lines = terminal.wrapped(sentence, screen(width)).splitlines()
    assert " ".join(lines) == sentence
    assert all(len(line) <= width or " " not in line for line in lines)
    assert terminal.wrapped(sentence, screen(width, is_terminal=False)) == sentence


def test_a_line_that_fits_keeps_its_spaces():
    assert terminal.wrapped("Leader    here", screen(20)) == "Leader    here"


@pytest.mark.parametrize(
    "text",
    [
        "Stop it with `{command}`, and try again.",
        "To undo that, run:\n  {command} .",
        "The program said:\n{command}",
    ],
)
def test_no_line_break_gets_into_a_command(text):
    command = "quorumeter sweep --label 'two  spaces' --k 0,3"
    assert command in terminal.wrapped(text.format(command=command), screen(20))
