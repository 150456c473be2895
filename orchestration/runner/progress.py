"""The progress of a run on stderr: live on a terminal, in lines elsewhere, or not at all."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console, RenderableType
from rich.live import Live
from rich.progress import BarColumn, MofNCompleteColumn, TextColumn
from rich.progress import Progress as Bar
from rich.text import Text

from orchestration.config.limits import format_duration
from orchestration.system.messages import print_message
from orchestration.system.terminal import silent_console
from orchestration.text import exact

REFRESH_PER_S = 4
WHOLE_MINUTES_FROM = 5
# The planned pace weighs as much as this many finished steps, so that one slow first step does not
# multiply the estimate.
PLANNED_STEPS_WEIGHT = 3


def announcement(what: str, expected_s: float) -> str:
    """Return the sentence with which a run says how long it will take."""
    return f"Measuring {what} will take about {format_estimate(expected_s)}."


def format_estimate(expected_s: float) -> str:
    """Whole minutes would be off by up to a quarter, so 150 s are "2.5 min"."""
    minutes = expected_s / 60
    if 2 <= minutes < WHOLE_MINUTES_FROM:  # noqa: PLR2004 - shorter times are in seconds
        return f"{exact(round(minutes, 1))} min"
    return format_duration(expected_s)


class Progress:
    """Counts the steps of a run, and prints its messages. Without a console it prints nothing."""

    def __init__(
        self, console: Console | None = None, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._console = console or silent_console()
        self._clock = clock
        self._total = self._done = self._done_before = 0
        self._expected_s: float | None = None
        self._started_at = self._last_step_at = clock()

    def say(self, text: str, *, is_result: bool = False) -> None:
        """Print a text. Any other than a result may have commands to paste."""
        if is_result and self._console.is_terminal:
            self._console.print(Text(text))
        else:
            print_message(self._console, text)

    @contextmanager
    def running(
        self, total: int, expected_s: float | None = None, *, done: int = 0
    ) -> Iterator[None]:
        """Track the steps of a run: its trials or faults.

        Args:
            expected_s: how long the remaining steps should take.
            done: how many steps were finished before the run was resumed.
        """
        self._total, self._done, self._done_before = total, done, done
        self._expected_s = expected_s
        self._started_at = self._last_step_at = self._clock()
        yield

    def expect(self, remaining_s: float) -> None:
        """Replace the estimate for the steps that have not finished."""
        self._expected_s, self._done_before = remaining_s, self._done
        self._started_at = self._last_step_at = self._clock()

    def time_left(self) -> str:
        """Return "about 3 min left", or "" if there is no estimate or no step is left."""
        steps, seconds = self._done - self._done_before, self._last_step_at - self._started_at
        remaining = self._total - self._done
        if remaining <= 0:
            return ""
        if self._expected_s is not None:
            seconds += PLANNED_STEPS_WEIGHT * self._expected_s / (self._total - self._done_before)
            steps += PLANNED_STEPS_WEIGHT
        if not steps:
            return ""
        step_s = seconds / steps
        in_step_s = min(self._clock() - self._last_step_at, step_s)
        left = format_duration(max(remaining * step_s - in_step_s, 1.0))
        return f"about {left} left"

    def show(self, text: str, *, advance: int = 0) -> None:
        """Show the current step on a live view, and add ``advance`` to the finished steps."""
        del text
        self._reach(self._done + advance)

    def _reach(self, done: int) -> None:
        if done != self._done:
            self._done, self._last_step_at = done, self._clock()


class LiveProgress(Progress):
    """Shows the current step and a bar below its messages, on a terminal on stderr."""

    def __init__(self, console: Console, *, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(console, clock=clock)
        self._bar = Bar(
            TextColumn("{task.description}"),
            BarColumn(bar_width=24),
            MofNCompleteColumn(),
            TextColumn("{task.fields[left]}"),
            console=console,
        )
        self._task = self._bar.add_task("", total=None, left="")

    @contextmanager
    def running(
        self, total: int, expected_s: float | None = None, *, done: int = 0
    ) -> Iterator[None]:
        live = Live(
            get_renderable=self._render,
            console=self._console,
            refresh_per_second=REFRESH_PER_S,
            transient=True,
        )
        with super().running(total, expected_s, done=done), live:
            yield

    def show(self, text: str, *, advance: int = 0) -> None:
        super().show(text, advance=advance)
        self._bar.update(self._task, description=text)

    def _render(self) -> RenderableType:
        self._bar.update(self._task, total=self._total, completed=self._done, left=self.time_left())
        return self._bar


def is_live(console: Console) -> bool:
    """Whether a console can show a live view."""
    # `is_interactive` is also true for a log file in CI with FORCE_COLOR.
    return console.is_interactive and console.file.isatty()


def make_progress(console: Console, *, is_quiet: bool) -> Progress:
    """Return a silent progress if quiet, a live one on a terminal, and lines elsewhere."""
    if is_quiet:
        return Progress()
    return LiveProgress(console) if is_live(console) else Progress(console)
