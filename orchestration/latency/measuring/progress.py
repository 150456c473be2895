"""The progress of a run of trials: a line for each, or a table, and the running trial."""

import math
import time
from collections.abc import Callable

from rich.console import Console, Group, RenderableType
from rich.text import Text

from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.config.scenario import BURN_IN, PlannedTrial
from orchestration.engines.interface.status import Positions
from orchestration.errors import ClusterError
from orchestration.latency.measuring.trial_table import TrialTable, quorum_label
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.wording import SHORT_CAUSES
from orchestration.load.contract.results import TimelineRow
from orchestration.runner.progress import LiveProgress, Progress, is_live
from orchestration.text import ABSENT, count, exact, fixed, ms, seconds


class TrialProgress(Progress):
    """Prints a line for each trial, for logs and pipes."""

    def trial_started(self, trial: PlannedTrial, index: int) -> None:
        """``index`` counts from 0."""
        del trial
        self._total = max(self._total, index + 1)  # a search can need more trials than expected
        self._reach(index)

    def row(self, row: TimelineRow) -> None:
        """Show the last second of the running trial."""

    def comparing(self) -> None:
        """Show that the load has ended and the replica check is running."""

    def trial_ended(self, trial: PlannedTrial, row: TrialRow) -> None:
        self._reach(self._done + 1)
        line = f"[{self._done}/{self._total}] {describe_trial(trial, row)}"
        self.say(f"{line}{self._line_end()}", is_result=True)

    def trial_set_aside(
        self, trial: PlannedTrial, row: TrialRow, *, is_derived: bool = False
    ) -> None:
        """Print the result of a discarded trial: a burn-in, or a distorted attempt."""
        consequence = "not counted" if trial.attempt == BURN_IN else "will be repeated"
        if is_derived:
            consequence += ", derived from k=0"
        self.say(f"[{consequence}] {describe_trial(trial, row)}", is_result=True)

    def finish(self) -> None:
        """Print what only the live view has shown, after the last trial."""

    def _line_end(self) -> str:
        return f"  ({left})" if (left := self.time_left()) else ""


class LiveTrialProgress(TrialProgress, LiveProgress):
    """Prints a line for each finished trial, and below them a live view of the running one.

    Args:
        console: a terminal on stderr.
        ask_positions: called once per second while a trial runs.
    """

    def __init__(
        self,
        console: Console,
        ask_positions: Callable[[], Positions | None],
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(console, clock=clock)
        self._ask_positions = ask_positions
        self._load = Text("")
        self._replicas = Text("")

    def trial_started(self, trial: PlannedTrial, index: int) -> None:
        super().trial_started(trial, index)
        self.show(_name(trial))
        self._load = Text("warming up", style="dim")

    def row(self, row: TimelineRow) -> None:
        self._load = Text(describe_row(row))
        try:
            self._replicas = Text(describe_positions(self._ask_positions()), style="dim")
        except ClusterError as problem:
            self._replicas = Text(str(problem), style="red")

    def comparing(self) -> None:
        self._load = Text("checking the replicas", style="dim")

    def _line_end(self) -> str:
        return ""  # the bar shows the time remaining

    def _render(self) -> RenderableType:
        return Group(super()._render(), *filter(None, (self._load, self._replicas)))


class TableProgress(LiveTrialProgress):
    """Fills a table above the live view. Only a trial with bad news also gets a line.

    The table disappears with the view, because the report follows with its own.
    """

    def __init__(
        self, console: Console, ask_positions: Callable[[], Positions | None], table: TrialTable
    ) -> None:
        super().__init__(console, ask_positions)
        self._table = table

    def trial_ended(self, trial: PlannedTrial, row: TrialRow) -> None:
        self._table.add(trial, row)
        if _has_bad_news(row):
            super().trial_ended(trial, row)
        else:
            self._reach(self._done + 1)

    def trial_set_aside(
        self, trial: PlannedTrial, row: TrialRow, *, is_derived: bool = False
    ) -> None:
        if trial.attempt != BURN_IN or _has_bad_news(row):
            super().trial_set_aside(trial, row, is_derived=is_derived)

    def finish(self) -> None:
        if sentence := self._table.distortions():
            self.say(sentence)

    def _render(self) -> RenderableType:
        table = Text("\n", no_wrap=True, overflow="crop").join(self._table.lines(self._console))
        return Group("", table, "", super()._render())


def _has_bad_news(row: TrialRow) -> bool:
    """Whether a trial needs a line. A busy machine can affect all, so `finish` sums those up."""
    is_summed_up = row.status == "ok" or row.status in SHORT_CAUSES
    return bool(row.stall_ms) or any(row.errors.values()) or not is_summed_up


def describe_trial(trial: PlannedTrial, row: TrialRow) -> str:
    """Return a trial's rate and latency, and what went wrong if anything did."""
    parts = [_name(trial), f"{fixed(row.achieved_rate or 0.0, 1)}/s"]
    for name, otherwise in (("p50", "mean"), ("p99", "max")):
        shown = name if row.headline_ok >= SAMPLES_NEEDED[name] else otherwise
        parts.append(f"{shown} {_ms(getattr(row.response_ms, shown))}")
    if row.stall_ms:
        parts.append(f"stalled for {seconds(row.stall_ms / 1_000)}")
    if errors := sum(row.errors.values()):
        parts.append(count(errors, "error"))
    if row.status != "ok":
        parts.append(SHORT_CAUSES.get(row.status, f"{row.status}: {row.reason}"))
    return "  ".join(parts)


def _name(trial: PlannedTrial) -> str:
    if trial.pilot_step:
        return f"{quorum_label(trial)}, trying {exact(trial.rate_per_s or 0)}/s"
    if trial.attempt == BURN_IN:
        return f"{quorum_label(trial)}, warm-up trial"
    return f"{quorum_label(trial)}, trial {trial.block + 1}"


def describe_row(row: TimelineRow) -> str:
    return (
        f"{row.t_s:5.1f} s   {row.ok:,} ok   p50 {_ms(row.response_p50_ms)}   "
        f"p99 {_ms(row.response_p99_ms)}   {count(row.errors, 'error')}   "
        f"{row.in_flight:,} in flight"
    )


def describe_positions(positions: Positions | None) -> str:
    """Return the replication lag of each follower, or "" if it is unknown."""
    if positions is None:
        return ""
    lags = [
        f"{name} {'disconnected' if position is None else f'{positions.leader - position:,}'}"
        for name, position in positions.followers
    ]
    return f"log position {positions.leader:,}, replication lag: {', '.join(lags) or 'none'}"


def make_trial_progress(
    console: Console,
    ask_positions: Callable[[], Positions | None] = lambda: None,
    *,
    is_quiet: bool,
    table: TrialTable | None = None,
) -> TrialProgress:
    """Return a silent progress if quiet, a live one on a terminal, and lines elsewhere.

    Args:
        table: replaces the lines of ordinary trials on a terminal that has room for it.
    """
    if is_quiet:
        return TrialProgress()
    if not is_live(console):
        return TrialProgress(console)
    if table is not None and table.fits(console):
        return TableProgress(console, ask_positions, table)
    return LiveTrialProgress(console, ask_positions)


def _ms(value: float | None) -> str:
    return ABSENT if value is None or math.isnan(value) else ms(value)
