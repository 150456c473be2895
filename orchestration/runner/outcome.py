"""How a run ended, and the exit code that follows from that and from its results."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestration.errors import ExitCode
from orchestration.runs.folder import RunStatus
from orchestration.system.terminal import print_problem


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


def explain_end(
    outcome: RunOutcome, conclusion: tuple[ExitCode, str], page: Path, hint: str = ""
) -> int:
    """Return the exit code of a run; print why it is not 0, what to do, and where the report is.

    Args:
        outcome: its message is always printed. Its exit code, if any, overrides the conclusion's.
        conclusion: the exit code for the results, and the reason.
        hint: what to do.
    """
    if reason := explanation(outcome, conclusion):
        # The hint comes last and on its own line, because it may end with a command to paste.
        print_problem("\n".join(filter(None, [reason, f"Report: {page}", hint])))
    return conclusion[0] if outcome.exit_code is None else outcome.exit_code


def explanation(outcome: RunOutcome, conclusion: tuple[ExitCode, str]) -> str:
    """Return why the exit code is not 0, and the outcome's message; empty if all is well."""
    reasons = (
        [outcome.message] if outcome.exit_code is not None else [conclusion[1], outcome.message]
    )
    return " ".join(filter(None, reasons))


def worst(codes: Sequence[int]) -> int:
    """Return the worst exit code; one that is no result, such as that of a stop, is the worst."""
    results: list[int] = [ExitCode.OK, ExitCode.UNKNOWN, ExitCode.VIOLATED]
    return max(codes, key=lambda code: results.index(code) if code in results else 3, default=0)
