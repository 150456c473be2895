"""Names and values in a history can be any text; `check` prints and draws them safely."""

import json
import shlex
from xml.etree import ElementTree as ET

import pytest

from orchestration.cli.main import run
from orchestration.histories.files import write_history
from orchestration.histories.operation import shown
from tests.orchestration.histories.small import did

ODD_TEXTS = {
    "escape": "\x1b[31mred",
    "null": "a\x00b",
    "bell and backspace": "\x07\x08",
    "line breaks": "a\r\nb\x0b\x0c",
    "delete and C1": "\x7f\x85\x9b",
    "noncharacter": "\ufffe\uffff",
    "direction override": "\u202eabc",
    "markup": "</text><b>&amp; [bold] $x$ {value}",
    "long": "x" * 3_000,
    "long with spaces": "a few words " * 300,
    "long escapes": "\x01" * 3_000,
}


def stale_read(text):
    return [
        did("write", f"{text}1", 0, 1, key=text, process=text),
        did("write", f"{text}2", 2, 3, key=text, process=text),
        did("read", f"{text}1", 4, 5, key=text, process=text),
    ]


def assert_short_and_printable(capsys):
    printed = "".join(capsys.readouterr())
    assert len(printed) < 6_000
    assert printed.replace("\n", "").isprintable()
    return printed


@pytest.mark.extended
@pytest.mark.parametrize("text", ODD_TEXTS.values(), ids=list(ODD_TEXTS))
def test_output_is_short_and_printable_and_the_svg_is_xml(text, tmp_path, capsys):
    history, chart = tmp_path / "history.jsonl", tmp_path / "chart.svg"
    write_history(history, stale_read(text))
    assert run(["check", str(history), "--chart", str(chart)]) == 1
    assert "had already been overwritten" in assert_short_and_printable(capsys)
    assert "Violated" in "".join(ET.parse(chart).getroot().itertext())  # noqa: S314 - our own file


@pytest.mark.parametrize("text", ["x" * 9_000, "\u202e\x9b"], ids=["long", "control"])
@pytest.mark.parametrize(
    "record",
    [
        '{"process": 1, "kind": TEXT, "outcome": "ok", "start_ns": 1, "end_ns": 2}',
        '{"process": 1, TEXT: 1}',
        '{"process": TEXT, "type": "ok", "f": "read"}',
        '{"process": 1, "type": "invoke", "f": TEXT}',
        '{"process": 1, "type": "invoke", "f": "read", "time": TEXT}',
        '{"process": 1, "type": "invoke", "f": "cas", "value": TEXT}',
        '{"process": 1, "type": "invoke", "f": "write", "value": [TEXT]}',
        "[TEXT]",
    ],
)
def test_errors_quote_only_a_printable_excerpt(record, text, tmp_path, capsys):
    history = tmp_path / "history"
    history.write_text(record.replace("TEXT", json.dumps(text, ensure_ascii=False)), "utf-8")
    assert run(["check", str(history)]) == 64
    assert_short_and_printable(capsys)


def test_long_values_that_differ_only_in_the_middle_look_different():
    first, second = (shown(f"{'a' * 500}{middle}{'z' * 500}") for middle in "12")
    assert first != second
    assert len(first) < 80


def test_json_has_whole_values(tmp_path, capsys):
    history = tmp_path / "history.jsonl"
    write_history(history, stale_read("x" * 3_000))
    assert run(["check", str(history), "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    assert [len(operation["value"]) for operation in result["witness"]] == [3_001] * 3


@pytest.mark.parametrize("value", ["a\x1bb", "tab\there", "it's", "\u8336", "\u202e"])
@pytest.mark.usefixtures("posix_quoting")
def test_suggested_initial_value_works(value, tmp_path, capsys):
    history = tmp_path / "history.jsonl"
    write_history(history, [did("read", value, 0, 1)])
    assert run(["check", str(history), "--quiet"]) == 1
    suggestion = assert_short_and_printable(capsys).partition(", add ")[2].removesuffix(".\n")
    assert run(["check", str(history), *shlex.split(suggestion)]) == 0


def test_long_initial_value_is_not_suggested_in_a_shortened_form(tmp_path, capsys):
    history = tmp_path / "history.jsonl"
    write_history(history, [did("read", "x" * 9_000, 0, 1)])
    assert run(["check", str(history), "--quiet"]) == 1
    assert assert_short_and_printable(capsys).endswith("pass that value with --initial.\n")


@pytest.mark.parametrize(("text", "is_warned"), [("\u8336", True), ("Zo\u00e9", False)])
def test_png_with_characters_that_its_font_lacks_suggests_svg(text, is_warned, tmp_path, capsys):
    history = tmp_path / "history.jsonl"
    write_history(history, stale_read(text))
    assert run(["check", str(history), "--chart", str(tmp_path / "chart.png")]) == 1
    assert ("with an .svg file" in capsys.readouterr().err) == is_warned
