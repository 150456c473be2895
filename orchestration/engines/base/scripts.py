"""Runs a user's SQL script with a database's own client program."""

import re
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from orchestration.errors import ClusterError, UsageError
from orchestration.system.encoding import encoding_advice, utf8_file
from orchestration.system.processes import TAIL_LINES


def run_client(
    command: Sequence[str | Path],
    script: Path,
    environment: Mapping[str, str],
    error_pattern: re.Pattern[str],
) -> None:
    """Run a client in the script's folder, with the script as its input.

    Args:
        error_pattern: matches the client's report of an error, with the groups ``line`` and
            ``message``, and optionally ``file`` for a script that this one includes.

    Raises:
        UsageError: The script has failed.
        ClusterError: The client is not installed, or has failed for another reason.
    """
    program = Path(command[0])
    if not program.exists():
        raise ClusterError(
            f"--init requires the database's client program, but {program} does not exist. "
            f"Install the package that contains {program.name}."
        )
    with (
        tempfile.TemporaryDirectory(prefix="quorumeter-init-") as folder,
        utf8_file(script, Path(folder, script.name)).open("rb") as statements,
    ):
        process = subprocess.run(  # noqa: S603 - a program of the engine
            [str(word) for word in command],
            stdin=statements,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
            cwd=script.parent,
            env=environment,
        )
    if not process.returncode:
        return
    if error := error_pattern.search(process.stderr):
        file = script.parent / (error.groupdict().get("file") or script.name)
        raise UsageError(
            f"--init failed at {file}, line {error['line']}: {error['message'].strip()}"
            + encoding_advice(script)
        )
    # psql explains on stdout that it cannot read an archive of pg_dump.
    last_lines = "\n".join((process.stderr or process.stdout).strip().splitlines()[-TAIL_LINES:])
    raise ClusterError(f"{program.name} could not run {script}:\n{last_lines}")
