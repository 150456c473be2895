"""The tool's exit codes and errors."""

from collections.abc import Mapping
from enum import IntEnum
from typing import ClassVar, Final

from orchestration.load.contract.passwords import has_password

# --------------------------------------------------------------------------------------------------
# The exit codes; docs/reports.md explains them.


class ExitCode(IntEnum):
    """The exit codes of all commands; 64, 70 and 74 are from sysexits.h."""

    OK = 0
    VIOLATED = 1
    UNKNOWN = 2
    USAGE = 64
    INTERNAL = 70
    IO = 74
    BREACHED = 99


MEANINGS: Final[Mapping[ExitCode, str]] = {
    ExitCode.OK: "success",
    ExitCode.VIOLATED: "replicas differ, a history is violated, or a known failure did not occur",
    ExitCode.UNKNOWN: "result unknown, or not possible now",
    ExitCode.USAGE: "wrong usage",
    ExitCode.INTERNAL: "an error in the tool itself",
    ExitCode.IO: "a file could not be read or written",
    ExitCode.BREACHED: "a threshold is breached, no k meets the demands, or a run got worse",
}
OF_VERDICT: Final[Mapping[str, ExitCode]] = {
    "valid": ExitCode.OK,
    "violated": ExitCode.VIOLATED,
    "unknown": ExitCode.UNKNOWN,
}
OF_THRESHOLD: Final[Mapping[str, ExitCode]] = {
    "passed": ExitCode.OK,
    "unclear": ExitCode.UNKNOWN,
    "unknown": ExitCode.UNKNOWN,
    "breached": ExitCode.BREACHED,
}
OF_PARITY: Final[Mapping[str, ExitCode]] = {
    "match": ExitCode.OK,
    "none": ExitCode.OK,
    "mismatch": ExitCode.VIOLATED,
    "error": ExitCode.UNKNOWN,
}
# A shell reports 128 plus the signal's number: 130 after SIGINT.
_SIGNAL_BASE: Final = 128


def of_signal(signum: int) -> int:
    """The exit code of a command that a signal stopped."""
    return _SIGNAL_BASE + signum


# --------------------------------------------------------------------------------------------------
# The errors, each with its exit code.


class QuorumeterError(Exception):
    """An error that the user sees as one sentence: what happened, and what to do."""

    exit_code: ClassVar[ExitCode] = ExitCode.UNKNOWN


class UsageError(QuorumeterError):
    """The command cannot be run as it was given."""

    exit_code: ClassVar[ExitCode] = ExitCode.USAGE


class ClusterError(QuorumeterError):
    """A cluster did not start, is not there, or does not answer."""


class RefusedError(ClusterError):
    """A node refused a request, or its answer cannot be read."""


class NotNowError(RefusedError):
    """A node refused a request for now (429 or 503): the same request may succeed later."""


class OutcomeUnknownError(ClusterError):
    """A node did not confirm a change: it may have happened, or may still happen."""


class PortTakenError(ClusterError):
    """A node could not listen on its port because another program does."""


def bad_value(name: str, given: object, allowed: str) -> UsageError:
    """The error for a bad value: the option or variable, the value, and what is allowed."""
    shown = "a text with a password" if has_password(str(given)) else repr(str(given))
    return UsageError(f"{name} was given {shown}, but it must be {allowed}.")
