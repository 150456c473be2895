"""How a run ended, and the exit code of several runs."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from orchestration.errors import ExitCode
from orchestration.runs.folder import RunStatus


@dataclass(frozen=True, slots=True)
class RunOutcome:
    """How a run ended.

    Attributes:
        exit_code: that of the command; None if the run's results decide.
        message: for the user; empty if there is nothing to say.
        error: the exception that ended the run, if any.
    """

    status: RunStatus
    exit_code: int | None = None
    message: str = ""
    error: BaseException | None = field(default=None, compare=False)


def worst(codes: Sequence[int]) -> int:
    """Return the worst exit code; one that is no result, such as that of a stop, is the worst."""
    results: list[int] = [ExitCode.OK, ExitCode.UNKNOWN, ExitCode.BREACHED, ExitCode.VIOLATED]
    return max(codes, key=lambda code: results.index(code) if code in results else 4, default=0)
