"""Finds what an ``--init`` script needs of the test table, or of its schema."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from orchestration.decoding import NotTextError, as_utf8
from orchestration.input_files import INIT_SCRIPT, lines_of, read_chunks

# The user has the schema's name too, as in "OWNER TO quorumeter".
_SCHEMA: Final = re.compile(
    rb"(?i)(?<![\w@/-])quorumeter\.\w|\bschema\s+(if\s+(not\s+)?exists\s+)?quorumeter\b"
    rb"|\bsearch_path\b[^;]*\bquorumeter\b"
)
_TABLE: Final = re.compile(
    rb"(?i)\b(?P<own>create\s+table(\s+if\s+not\s+exists)?|drop\s+table\s+if\s+exists)\s+(\w+\.)?kv\b"
    rb"|\b(table|into|from|join|update|truncate|copy|references|like|on)\s+(\w+\.)?kv\b"
)
_INCLUDE: Final = re.compile(rb"(?i)\s*(\\i\w*|source|\\\.)\s+'?(?P<file>[^';\r\n]+)")


class UsedObjects(NamedTuple):
    """Whether a script names our schema, uses our table ``kv``, or creates its own."""

    schema: bool = False
    table: bool = False
    own_table: bool = False


def used_objects(script: Path) -> UsedObjects:
    """A script that begins by creating its own table ``kv`` does not use ours."""
    names_schema, first_mention = False, None
    for line in _lines(script, script.parent, set()):
        lowered = line.lower()  # the expressions would be slow on the rows of a dump
        if b"quorumeter" in lowered and _SCHEMA.search(line):
            names_schema = True
        if first_mention is None and b"kv" in lowered:
            first_mention = _TABLE.search(line)
    if first_mention is None:
        return UsedObjects(schema=names_schema)
    is_own = bool(first_mention["own"])
    return UsedObjects(schema=names_schema, table=not is_own, own_table=is_own)


def _lines(script: Path, working_folder: Path, seen: set[Path]) -> Iterator[bytes]:
    """Yield the lines of a script and of those that it includes, without comments and quoting."""
    if not script.is_file() or script.resolve() in seen:
        return
    seen.add(script.resolve())
    for stored_line in _stored_lines(script):
        line = stored_line.translate(None, b'"`').partition(b"--")[0]
        if include := _INCLUDE.match(line):
            name = include["file"].strip().decode(errors="replace")
            for folder in (working_folder, script.parent):
                yield from _lines(folder / name, working_folder, seen)
        else:
            yield line


def _stored_lines(script: Path) -> Iterator[bytes]:
    with suppress(NotTextError):  # running the script reports that
        yield from lines_of(as_utf8(read_chunks(script, INIT_SCRIPT)))
