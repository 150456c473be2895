"""Reads a file to which a run appends one JSON record per line."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from orchestration.errors import UsageError
from orchestration.input_files import RUN_RECORDS, FileLimitError, read_lines, why_unreadable


def read_records(
    path: Path, record_type: Any, migrate: Callable[[Any], Any] | None = None
) -> Iterator[Any]:
    """Yield the records of a file, without a truncated last line. A missing file has none.

    Args:
        migrate: brings the JSON of a line to the current format.
    """
    decode = msgspec.json.Decoder(record_type).decode
    try:
        for line_number, line in enumerate(read_lines(path, RUN_RECORDS), 1):
            try:
                if migrate:
                    yield msgspec.convert(migrate(msgspec.json.decode(line)), record_type)
                else:
                    yield decode(line)
            except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
                if line.endswith(b"\n"):
                    raise damaged_line(path, line_number, problem) from problem
    except FileNotFoundError, NotADirectoryError:
        return
    except FileLimitError as problem:
        raise UsageError(why_unreadable(path, problem)) from problem


def damaged_line(path: Path, line_number: int, problem: object) -> UsageError:
    return UsageError(
        f"{path}, line {line_number} is damaged ({problem}). Restore the file from a copy, or "
        "repair that line."
    )
