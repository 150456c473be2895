"""The sentences in the source code that a user may be shown."""

import ast
import re
from itertools import chain

from tests.docs.pages import ROOT

SOURCES = [
    path for folder in ("kv_app", "orchestration") for path in ROOT.glob(f"{folder}/**/*.py")
]
# A placeholder for a message's variable part: a node name, a number or an address.
FILLED_IN = "7"


def texts_of(node):
    """The texts below a node of a syntax tree, except for docstrings."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Constant(value=str(text)):
            yield re.sub(r"\{[^}]*\}", FILLED_IN, text)
        case ast.JoinedStr(values=parts):
            yield "".join(
                part.value if isinstance(part, ast.Constant) else FILLED_IN for part in parts
            )
            for part in parts:
                if isinstance(part, ast.FormattedValue):
                    yield from texts_of(part)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from texts_of(child)


FOUND = chain.from_iterable(texts_of(ast.parse(path.read_bytes())) for path in SOURCES)
TEXTS = sorted({text for text in FOUND if " " in text})
