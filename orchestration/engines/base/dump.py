"""Reads a local database through the engine's own dump program, as a stream."""

import re
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Final, cast

from orchestration.errors import ClusterError
from orchestration.system.processes import TAIL_LINES

BLOCK_BYTES: Final = 1 << 20
# A dump waits for as long as the application holds a lock on a table.
BLOCK_TIMEOUT_S: Final = 60.0


def read_dump(
    command: Sequence[str | Path], environment: Mapping[str, str], heading: re.Pattern[bytes]
) -> Iterator[tuple[str, bytes]]:
    """Yield the name of a table, and some whole lines of its rows.

    Args:
        heading: matches a line feed and the line that begins a table. Its group is the name.

    Raises:
        ClusterError: The program is not installed, or has failed.
    """
    program = Path(command[0])
    if not program.exists():
        raise ClusterError(
            f"Checking the application's writes requires {program}, which does not exist. Install "
            f"the package that contains {program.name}."
        )
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(  # noqa: S603 - a program of the engine
            [str(word) for word in command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            env=environment,
        ) as process,
    ):
        try:
            yield from split_tables(_blocks(process, program.name), heading)
        except BaseException:
            process.kill()
            raise
        if process.wait():
            errors.seek(0)
            lines = errors.read().decode(errors="replace").splitlines()[-TAIL_LINES:]
            raise ClusterError("\n".join([f"{program.name} failed:", *lines]))


def _blocks(process: subprocess.Popen[bytes], name: str) -> Iterator[bytes]:
    """Yield whole lines of its output."""
    output = cast("IO[bytes]", process.stdout)
    while True:
        deadline_s = time.monotonic() + BLOCK_TIMEOUT_S
        watchdog = threading.Timer(BLOCK_TIMEOUT_S, process.kill)
        watchdog.start()
        try:
            block = output.read(BLOCK_BYTES) + output.readline()
        finally:
            watchdog.cancel()
        if time.monotonic() >= deadline_s:
            raise ClusterError(
                f"{name} made no progress for {BLOCK_TIMEOUT_S:.0f} s. Check whether the "
                "application keeps a table locked."
            )
        if not block:
            return
        yield block


def split_tables(
    blocks: Iterable[bytes], heading: re.Pattern[bytes]
) -> Iterator[tuple[str, bytes]]:
    table = ""
    for block in blocks:
        rows, *names_and_rows = heading.split(b"\n" + block)
        yield table, rows
        for name, rows in zip(names_and_rows[::2], names_and_rows[1::2], strict=True):
            table = name.decode(errors="replace")
            yield table, rows
