"""Shared campaign code: options, a working folder, stop signals, and the verdict's exit code."""

import argparse
import random
import secrets
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console

from orchestration.system import processes
from orchestration.system.interrupt import Interrupted, SignalGuard

MAX_SHOWN_EVIDENCE = 40
VIOLATED = 1
KEPT = Path("reports")


class Violation(Exception):  # noqa: N818  it is what a campaign looks for, not a failure of its own
    """The store violated a guarantee.

    Args:
        sentence: The guarantee that was violated.
        evidence: Lines of evidence.
    """

    def __init__(self, sentence: str, evidence: list[str] | None = None) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.evidence = evidence or []


@dataclass(frozen=True, slots=True)
class Stage:
    """The environment in which a campaign runs.

    Attributes:
        options: The command-line options, which always include ``short`` and ``seed``.
        random: The seeded source of all random choices.
        folder: Initially empty. It is removed at the end unless there was a violation.
        held: Defers a stop signal while a process is being started and registered.
        console: Where progress is printed.
    """

    options: argparse.Namespace
    random: random.Random
    folder: Path
    held: Callable[[], AbstractContextManager[None]]
    console: Console

    def say(self, text: str) -> None:
        """Prints a line of progress."""
        self.console.print(text, highlight=False)

    def room(self, name: str) -> Path:
        """Returns a new folder of this name below the campaign's."""
        path = self.folder / name
        path.mkdir(parents=True)
        return path


@contextmanager
def removed(folder: Path) -> Iterator[None]:
    """Removes a folder after a block that succeeded, to save disk space."""
    yield
    shutil.rmtree(folder)


def parser_of(name: str, description: str) -> argparse.ArgumentParser:
    """Returns a parser with the options that every campaign has."""
    parser = argparse.ArgumentParser(
        prog=f"python -m tests.campaigns.{name}",
        description=description,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--short", action="store_true", help="the form for every day: a minute")
    parser.add_argument("--seed", type=int, help="repeats the random choices of an earlier run")
    return parser


def run_campaign(
    parser: argparse.ArgumentParser, campaign: Callable[[Stage], str], *, is_kept: bool = False
) -> None:
    """Runs a campaign, and exits with code 0, or with code 1 if it found a violation.

    Args:
        parser: From ``parser_of``.
        campaign: Returns its verdict as a sentence, or raises ``Violation``.
        is_kept: Whether to use a persistent folder under `KEPT`. The same seed selects the same
            folder, which is never removed.
    """
    options = parser.parse_args()
    if options.seed is None:
        options.seed = secrets.randbits(32)
    console = Console(width=100, soft_wrap=True)
    name = parser.prog.rpartition(".")[2]
    form = "short form" if options.short else "full form"
    console.print(f"[bold]{name}[/], {form}, --seed {options.seed}", highlight=False)
    if is_kept:
        folder = KEPT / f"{name}-{options.seed}{'-short' if options.short else ''}"
        folder.mkdir(parents=True, exist_ok=True)
        console.print(f"Results are kept in {folder}; with this seed they are taken up again.")
    else:
        folder = Path(tempfile.mkdtemp(prefix=f"quorumeter-{name}-"))
    with SignalGuard(watch_parent=True) as guard:
        stage = Stage(options, random.Random(options.seed), folder, guard.held, console)
        code = _judge(stage, campaign)
        if not (is_kept or code == VIOLATED):
            shutil.rmtree(folder, ignore_errors=True)  # a thread may still be using it
        sys.exit(code)


def _judge(stage: Stage, campaign: Callable[[Stage], str]) -> int:
    started_s = time.monotonic()
    try:
        with processes.no_child_left():
            sentence = campaign(stage)
    except Violation as violation:
        stage.say(f"[bold red]VIOLATED[/] after {time.monotonic() - started_s:.0f} s")
        stage.console.print(violation.sentence, markup=False)
        for line in violation.evidence[:MAX_SHOWN_EVIDENCE]:
            stage.console.print(f"  {line}", markup=False)
        if len(violation.evidence) > MAX_SHOWN_EVIDENCE:
            stage.say(f"  and {len(violation.evidence) - MAX_SHOWN_EVIDENCE} more")
        stage.say(f"Data and logs of the nodes are in {stage.folder}.")
        return VIOLATED
    except Interrupted as stop:
        stage.say(f"[yellow]{stop}[/]: no verdict.")
        return stop.exit_code
    stage.say(f"[bold green]HELD[/] after {time.monotonic() - started_s:.0f} s: {sentence}")
    return 0
