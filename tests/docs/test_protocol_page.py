"""docs/store/protocol.md: its rules refer to tests and code that exist."""

import ast
import re
import tomllib
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.docs.pages import ROOT, table_after

PAGE = ROOT / "docs" / "store" / "protocol.md"
RULES = 32
CHECKS = tomllib.loads(Path(__file__).with_name("protocol_rules.toml").read_text("utf-8"))

_CODE = re.compile(r"`([^`]+)`")
_RULE = re.compile(r"^\| (\d+) \| (.+) \| (.+) \|$", re.MULTILINE)


class Rule(NamedTuple):
    """A row of a table of rules."""

    number: str
    text: str
    where: str


def rules():
    section = PAGE.read_text("utf-8").partition("\n## Rules\n")[2].partition("\n## ")[0]
    return [Rule(*row) for row in _RULE.findall(section)]


def names_in(path):
    """What a file defines: functions, classes, and all that it assigns to, attributes too."""
    names: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                names.add(name)
            case ast.ClassDef(name=name):
                names.add(name)
            case ast.Name(id=name, ctx=ast.Store()):
                names.add(name)
            case ast.Attribute(attr=name, ctx=ast.Store()):
                names.add(name)
            case _:
                pass
    return names


def all_tests():
    """The names of all test functions of the project."""
    sources = (file.read_text("utf-8") for file in (ROOT / "tests").rglob("test_*.py"))
    return {name for source in sources for name in re.findall(r"\bdef (test_\w+)", source)}


def problem_of(place):
    """What is wrong with a place in the code: a file, or a name in a module of a room."""
    if place.endswith(".py"):
        return None if (ROOT / "kv_app" / place).is_file() else f"there is no kv_app/{place}"
    module, _, name = place.partition(".")
    file = ROOT / "kv_app" / f"{module}.py"
    if not file.is_file():
        return f"there is no module {module}"
    return None if name in names_in(file) else f"{module} has no {name}"


def test_rules_are_each_there_once_and_in_order():
    """Code and tests refer to them by their numbers."""
    assert [rule.number for rule in rules()] == [str(number) for number in range(1, RULES + 1)]


def test_rules_name_code_that_there_is():
    """What is moved or renamed has to be so on the page too."""
    places = [(rule.number, place) for rule in rules() for place in _CODE.findall(rule.where)]
    assert {number for number, _ in places} == {rule.number for rule in rules()}
    problems = [f"rule {number}: {problem_of(place)}" for number, place in places]
    assert [line for line in problems if not line.endswith(": None")] == []


def test_each_rule_has_tests_that_there_are():
    """A rule without a test is a hope; a test that was renamed is looked for in vain."""
    test_names = all_tests()
    named = {number: checks["tests"] for number, checks in CHECKS.items()}
    assert [*named] == [rule.number for rule in rules()]
    assert [number for number, names in named.items() if not names] == []
    unknown = [
        f"rule {number}: there is no {name}"
        for number, names in named.items()
        for name in names
        if name not in test_names
    ]
    assert unknown == []


def test_rules_name_invariants_that_the_page_explains():
    """Those that the search holds a run to."""
    explained = {row[0].split()[0] for row in table_after(PAGE, "Verification")}
    named = {name for checks in CHECKS.values() for name in checks.get("invariants", ())}
    assert named <= explained


@pytest.mark.parametrize(
    "place", ["failover/nowhere.py", "nowhere", "nowhere.may_open", "voters.nowhere"]
)
def test_place_that_there_is_not_is_a_problem(place):
    """Else the page could name anything."""
    assert problem_of(place) is not None
