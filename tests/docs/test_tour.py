"""docs/store/tour.md: its stops refer to code that exists."""

import ast
import re
from typing import NamedTuple

import pytest

from tests.docs.pages import ROOT

PAGE = ROOT / "docs" / "store" / "tour.md"
_STOP = re.compile(
    r"^(\d+)\. \[`[^`]+`\]\(\.\./\.\./([^)]+)\): ((?:`[^`]+`(?:,\s+|\.))+)", re.MULTILINE
)


class Stop(NamedTuple):
    """A numbered place of the tour."""

    number: int
    file: str
    names: list[str]


def stops():
    """All stops, as the page has them."""
    text = PAGE.read_text(encoding="utf-8")
    return [
        Stop(int(number), file, re.findall(r"`([^`]+)`", names))
        for number, file, names in _STOP.findall(text)
    ]


def lines_of(file, name):
    """How many lines a class, a function or a method has; 0 if it is not there."""
    body: list[ast.stmt] = ast.parse((ROOT / file).read_text(encoding="utf-8")).body
    lines = 0
    for part in name.split("."):
        matches = [
            node
            for node in body
            if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
            and node.name == part
        ]
        if not matches:
            return 0
        body, lines = matches[0].body, (matches[0].end_lineno or 0) - matches[0].lineno + 1
    return lines


def test_every_stop_is_recognized():
    """A stop that the pattern missed would not be checked below."""
    (announced,) = re.findall(r"in (\d+) stops", PAGE.read_text(encoding="utf-8"))
    assert [stop.number for stop in stops()] == list(range(1, int(announced) + 1))


@pytest.mark.parametrize("stop", stops(), ids=lambda stop: f"{stop.number}-{stop.file}")
def test_stop_names_code_that_there_is(stop):
    """A reader who looks for a name in the file finds it."""
    assert [name for name in stop.names if not lines_of(stop.file, name)] == []
