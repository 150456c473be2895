"""Texts that a user might pass as a value."""

import ast
import re
from itertools import chain

from tests.docs.pages import ROOT

SOURCES = [
    path for folder in ("kv_app", "orchestration") for path in ROOT.glob(f"{folder}/**/*.py")
]
# A placeholder for a message's variable part: a node name, a number or an address.
FILLED_IN = "7"


def texts_of(source):
    """The texts of a module that are sentences; docstrings are for its readers."""
    tree = ast.parse(source)
    parts = {
        part
        for node in ast.walk(tree)
        for part in (
            node.values
            if isinstance(node, ast.JoinedStr)
            else [node.value]
            if isinstance(node, ast.Expr)
            else []
        )
    }
    for node in ast.walk(tree):
        if node in parts:
            continue
        if isinstance(node, ast.JoinedStr):
            values = (getattr(part, "value", None) for part in node.values)
            yield "".join(value if isinstance(value, str) else FILLED_IN for value in values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield re.sub(r"\{[^}]*\}", FILLED_IN, node.value)


FOUND = chain.from_iterable(texts_of(path.read_text("utf-8")) for path in SOURCES)
TEXTS = sorted({text for text in FOUND if " " in text})
