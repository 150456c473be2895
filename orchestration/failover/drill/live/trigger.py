"""Runs the user's command that causes a failover, and keeps its output."""

import tempfile
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Final

from orchestration.config.target import known_passwords
from orchestration.errors import QuorumeterError
from orchestration.failover.drill.records import DrillRun, Round
from orchestration.system import processes, user_command
from orchestration.system.user_command import MAX_OUTPUT_BYTES, end_of, size_of
from orchestration.text import exact

ROUND_VARIABLE: Final = "QUORUMETER_ROUND"
SHOWN_LINES: Final = 5
SHOWN_CHARACTERS: Final = 1_000

Wait = Callable[[Callable[[], bool], float], bool]
"""Waits for a condition with a time limit, and returns whether it holds."""
Held = Callable[[], AbstractContextManager[None]]


def run_trigger(
    run: DrillRun, number: int, secret: str, now_ns: Callable[[], int], wait: Wait, held: Held
) -> None:
    """Run the command in a shell. What it leaves running after a normal exit is not stopped.

    Raises:
        QuorumeterError: The command failed, or had to be stopped.
    """
    plan = run.manifest.plan
    log = _log_path(run, number)
    with tempfile.TemporaryFile("a+b") as output, ExitStack() as starting:
        # Until `finally` can stop the command, Ctrl-C would leave it running.
        starting.enter_context(held())
        start_ns = now_ns()
        child = user_command.start(plan.trigger, {ROUND_VARIABLE: str(number)}, output)
        try:
            starting.close()
            is_in_time = wait(
                lambda: child.poll() is not None or size_of(output) > MAX_OUTPUT_BYTES,
                plan.timeout_s,
            )
        finally:
            if (exit_code := child.poll()) is None:
                user_command.stop(child)
            run.add(
                Round(
                    number=number,
                    start_ns=start_ns,
                    end_ns=now_ns(),
                    exit_code=exit_code,
                    output_file=log.name,
                )
            )
            log.write_bytes(end_of(output, known_passwords(secret)))
    if exit_code == 0:
        return
    if exit_code is not None:
        problem = f"exited with code {exit_code}" if exit_code > 0 else "was killed by a signal"
    elif is_in_time:
        problem = f"was stopped because it printed more than {MAX_OUTPUT_BYTES // 10**6} MB"
    else:
        problem = f"was stopped because it ran longer than --timeout ({exact(plan.timeout_s)} s)"
    raise QuorumeterError(f"In round {number}, the trigger {problem}. {output_of(run, number)}")


def output_of(run: DrillRun, number: int) -> str:
    """Return the end of an error message, with the trigger's last lines."""
    log = _log_path(run, number)
    if not log.stat().st_size:
        return "The trigger printed nothing."
    lines = processes.tail(log)[-SHOWN_CHARACTERS:].splitlines()[-SHOWN_LINES:]
    return "\n  ".join([f"The trigger's output is in {log}, and ends with:", *lines])


def _log_path(run: DrillRun, number: int) -> Path:
    return run.folder / f"trigger-{number}.log"
