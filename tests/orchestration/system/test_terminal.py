"""What stdout and stderr are made to take."""

import io
import json
from types import SimpleNamespace

import pytest

from orchestration.system import terminal


@pytest.mark.parametrize(
    ("page", "utf8_mode", "written"),
    [(437, 0, b"\xf1 ?"), (0, 0, b"\xb1 \x97"), (437, 1, b"\xb1 \x97")],
    ids=["the console's encoding", "no console", "the user's choice"],
)
def test_a_pipe_on_windows_gets_what_its_reader_expects(page, utf8_mode, written, monkeypatch):
    """PowerShell reads `quorumeter sweep | Tee-Object` in the encoding of its console."""
    pipe = io.TextIOWrapper(io.BytesIO(), encoding="cp1252")
    system = SimpleNamespace(
        platform="win32",
        flags=SimpleNamespace(utf8_mode=utf8_mode),
        stdin=io.StringIO(),
        stdout=pipe,
        stderr=io.StringIO(),
    )
    console = SimpleNamespace(GetConsoleOutputCP=lambda: page)
    monkeypatch.delenv("PYTHONIOENCODING", raising=False)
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
    assert printed.isprintable()
