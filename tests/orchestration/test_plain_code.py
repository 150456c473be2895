"""Conditions are neither factors nor nested in an expression, and tests are independent."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Types are not known here, so a Boolean is recognized by its name.
PREDICATE = re.compile(
    r"_?(is|are|was|has|can|may|needs|lacks|uses)_\w+"
    r"|bool|any|all|isinstance|is(alnum|alpha|digit|decimal)|(starts|ends)with"
)


def is_condition(node):
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.BoolOp(values=values):
            return any(map(is_condition, values))
        case ast.Call(func=function):
            return is_condition(function)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return PREDICATE.fullmatch(name) is not None
    return False


def is_compressed(node):
    match node:
        case ast.BinOp(op=ast.Mult(), left=left, right=right):
            return is_condition(left) or is_condition(right)
        case ast.AugAssign(op=ast.Mult(), value=factor):
            return is_condition(factor)
        case ast.IfExp():
            return sum(isinstance(part, ast.IfExp) for part in ast.walk(node)) > 1
    return False


def compressed_lines(source):
    return [node.lineno for node in ast.walk(ast.parse(source)) if is_compressed(node)]


@pytest.mark.parametrize(
    "source",
    [
        "'s' * (n != 1)",
        "[a] * (not b)",
        "bool(a) * text",
        "a * b.is_on",
        "a if b else c if d else e",
    ],
)
def test_compressed_expression_is_found(source):
    assert compressed_lines(source) == [1]


@pytest.mark.extended  # it takes seconds
def test_nothing_is_multiplied_by_a_condition_and_no_conditional_expression_is_nested():
    paths = [ROOT / "noxfile.py"]
    for folder in ("docs", "kv_app", "locustfiles", "orchestration", "tests"):
        paths += ROOT.glob(f"{folder}/**/*.py")
    places = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in paths
        for line in compressed_lines(path.read_text(encoding="utf-8"))
    ]
    assert not places, f"Use an `if` statement at {', '.join(places)}."


def test_no_test_module_is_imported():
    """What several tests share belongs in a file of its own."""
    importing = re.compile(r"^ *from tests\S*(\.| import )test_", re.MULTILINE)
    paths = ROOT.glob("tests/**/*.py")
    assert not [path for path in paths if importing.search(path.read_text(encoding="utf-8"))]
