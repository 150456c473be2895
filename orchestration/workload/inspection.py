"""Checks a user's locustfile before any load is sent."""

import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from orchestration.errors import UsageError
from orchestration.installation import command_to_install, why_locust_is_unsupported
from orchestration.load.contract.locustfile import (
    INSPECTION_VARIABLE,
    PROGRAM,
    Inspection,
    Locustfile,
    Unusable,
)
from orchestration.system import processes
from orchestration.workload.locust import locust_environment

IMPORT_TIMEOUT_S = 60.0


def inspect_locustfile(
    path: Path,
    arguments: Sequence[str] = (),
    environment: Mapping[str, str] | None = None,
    *,
    host: str = "",
) -> Locustfile:
    """Import the file in a process of its own, as each trial will.

    Args:
        path: the value of Locust's -f, with absolute paths.
        arguments: the user's options for Locust.
        environment: further variables that each trial will have.

    Raises:
        UsageError: The file is missing, cannot be imported, or has no user class.
    """
    with tempfile.TemporaryDirectory(prefix="quorumeter-inspect-") as name:
        folder = Path(name)
        answer_path, log_path = folder / "inspection.json", folder / "locust.log"
        variables = locust_environment(folder) | {INSPECTION_VARIABLE: str(answer_path)}
        options = {"locustfile": path, "host": host}
        words = (f"--{option}={value}" for option, value in options.items() if value)
        command = [*PROGRAM, *words, "--", *arguments]
        child = processes.spawn(command, variables | dict(environment or {}), log_path)
        mark = processes.mark(child.pid)
        try:
            child.wait(IMPORT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise UsageError(
                f"Importing {path} took more than {IMPORT_TIMEOUT_S:.0f} s. Every trial imports "
                "the file, so move slow preparations to a separate script."
            ) from None
        finally:
            processes.stop([mark])
            child.wait()
        if not answer_path.exists():
            # Locust's log would say so too, but after any warnings of its libraries.
            if "," not in str(path) and not path.exists():
                raise UsageError(f"The locustfile {path} does not exist. Check its path.")
            tail = processes.tail(log_path)
            if unsupported := why_locust_is_unsupported():
                raise UsageError(f"{unsupported}\nLocust's log ends with:\n{tail}")
            raise UsageError(f"Locust cannot run {path}:\n{tail}")
        inspection: Inspection = msgspec.json.decode(answer_path.read_bytes(), type=Inspection)
    if isinstance(inspection, Unusable):
        message = inspection.message
        if inspection.lacks_module:
            # A module's name is not its package's, and a guess could install a stranger's package.
            message += ". Install it, with the name of its package in place of PACKAGE: "
            message += command_to_install("PACKAGE")
        if unsupported := why_locust_is_unsupported():
            message += f"\n{unsupported}"
        raise UsageError(message)
    return inspection
