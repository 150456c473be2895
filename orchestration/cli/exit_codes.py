"""Turns any exception of a command into a message on stderr and an exit code.

Python exits with code 1 on an unhandled exception. Here 1 means that a store violated a guarantee,
so a crash needs another code.
"""

import os
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable

import click

from orchestration.errors import ExitCode, QuorumeterError, UsageError, of_signal
from orchestration.input_files import FileLimitError, why_unreadable
from orchestration.system.interrupt import Interrupted
from orchestration.system.terminal import is_reader_gone, prepare_streams, print_problem


def run_to_exit_code(
    command: Callable[[], object], *, is_debug: Callable[[], bool] = lambda: False
) -> int:
    """Run a command and return its exit code, whatever it raises.

    ``is_debug`` says whether to print a traceback; it is called after the command.
    """
    prepare_streams()
    try:
        returned = command()
        code = returned if isinstance(returned, int) else ExitCode.OK
    except BaseException as problem:  # noqa: BLE001 - every exception maps to an exit code
        code = _report_error(problem, is_debug=is_debug())
    return _close_stdout(code)


def _report_error(problem: BaseException, *, is_debug: bool) -> int:
    """Print an exception as a sentence, and return its exit code."""
    if is_debug:
        traceback.print_exception(problem)
    if isinstance(problem, MemoryError):
        _clear_frames(problem)
        problem = QuorumeterError("Out of memory. Close other programs, or use a smaller input.")
    if isinstance(problem, FileLimitError):
        problem = UsageError(why_unreadable(problem.filename, problem))
    if isinstance(problem, click.ClickException):
        context = problem.ctx if isinstance(problem, click.UsageError) else None
        hint = f" Run `{context.command_path} --help` for usage." if context else ""
        print_problem(f"{problem.format_message()}{hint}")
        return ExitCode.USAGE
    if isinstance(problem, (QuorumeterError, Interrupted)):
        print_problem(str(problem))
        return problem.exit_code
    if isinstance(problem, (KeyboardInterrupt, click.Abort)):  # click raises Abort on Ctrl-C
        print_problem("stopped by SIGINT")
        return of_signal(signal.SIGINT)
    if isinstance(problem, SystemExit):  # click raises it if an output pipe was closed
        return ExitCode.OK
    if isinstance(problem, OSError):
        return _report_os_error(problem)
    traceback_note = "" if is_debug else f" {_save_traceback(problem)}"
    description = "".join(traceback.format_exception_only(problem)).strip()
    print_problem(f"Internal error: {description}. This is a bug in Quorumeter.{traceback_note}")
    return ExitCode.INTERNAL


def _clear_frames(problem: BaseException) -> None:
    """Free the data in the command's stack frames, so that there is memory for the sentence."""
    chained: BaseException | None = problem
    while chained is not None:
        traceback.clear_frames(chained.__traceback__)
        chained = chained.__context__


def _report_os_error(problem: OSError) -> int:
    """Print the error of a full disk or a missing file; a closed pipe is not an error."""
    # Windows has one error number for a closed pipe and for a bad file name; a pipe has no name.
    if problem.filename is None and is_reader_gone(problem):
        return ExitCode.OK
    prefix = "" if problem.filename is None else f"{problem.filename}: "
    remedies = getattr(problem, "__notes__", [])
    print_problem(" ".join([f"{prefix}{problem.strerror or problem}.", *remedies]))
    return ExitCode.IO


def _save_traceback(problem: BaseException) -> str:
    """Write the traceback to a temporary file, and return a sentence with its path.

    If no file can be written, print the traceback.
    """
    text = "".join(traceback.format_exception(problem))
    try:
        handle, path = tempfile.mkstemp(prefix="quorumeter-", suffix=".traceback", text=True)
        with os.fdopen(handle, "w", encoding="utf-8", errors="replace") as file:
            file.write(text)
    except OSError:
        click.echo(text, err=True)
        return ""
    return f"The traceback is in {path}."


def _close_stdout(code: int) -> int:
    """Flush stdout, and return the exit code.

    Python would flush it at exit, and print a traceback if the pipe was closed.
    """
    try:
        sys.stdout.flush()
    except OSError as problem:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return code or _report_os_error(problem)
    return code
