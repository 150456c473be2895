"""Brings the files of older runs to the current format while they are read.

Only this folder knows what earlier versions stored. Its functions take plain JSON and return plain
JSON, and nothing is rewritten on disk. The rest of the tool sees only the current format, in which
a value that a run did not record is unknown.

A manifest whose ``format`` is current needs no step, and neither do the records of its run. Up to
version 0.9.0, a manifest had no ``format``, so each step is chosen by a missing field. A resumed
run keeps its ``format``, and can therefore have records of several versions.

To change what a run stores, raise `FORMAT`, add a step, and add a stored run to ``tests/compat``.
"""

from collections.abc import Mapping
from typing import Any, Final

FORMAT: Final = 3
"""Unlike ``schema``, which is for users' programs, it changes whenever a step is added."""


def is_current(manifest: Mapping[str, Any]) -> bool:
    stored = manifest.get("format")
    return isinstance(stored, int) and stored >= FORMAT
