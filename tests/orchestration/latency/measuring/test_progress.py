"""Progress output during a sweep, on a terminal and in logs."""

import io
from copy import replace

import pytest
from rich.console import Console

from orchestration.config.scenario import BURN_IN, PlannedTrial
from orchestration.engines.interface.status import FollowerPosition, Positions
from orchestration.errors import ClusterError
from orchestration.latency.measuring.progress import (
    LiveTrialProgress,
    TrialProgress,
    describe_trial,
    make_trial_progress,
)
from orchestration.latency.records.run import TrialLatency, TrialRow
from orchestration.load.contract.results import TimelineRow
from orchestration.runner.progress import announcement
from orchestration.system.terminal import _TolerantStream

CELL = PlannedTrial(block=0, k=3, seed=1)
ROW = TrialRow(
    scenario="writes",
    k=3,
    block=0,
    followers=5,
    samples=1_000,
    response_ms=TrialLatency(p50=50.0, p99=99.0, max=1_200.0),
    achieved_rate=99.75,
    errors={"outcome_unknown": 1},
)
SECOND = TimelineRow(2.0, 100, 99, 98, 1, 0, 5, 50.0, 99.0, 100.0)
POSITIONS = Positions(9, (FollowerPosition("follower1", 7), FollowerPosition("follower2", None)))


class Terminal(io.StringIO):
    """A stream that says it is one."""

    def isatty(self):
        return True


def console(*, is_terminal=False):
    text = Terminal() if is_terminal else io.StringIO()
    return Console(file=text, force_terminal=is_terminal, width=100, color_system=None), text


def tell(progress):
    """A sweep of one trial."""
    progress.say("[starting]")
    with progress.running(1):
        progress.trial_started(CELL, 0)
        progress.row(SECOND)
        progress.comparing()
        progress.trial_ended(CELL, ROW)


def test_lines_have_one_for_each_trial():
    """A log gets the message as it is and a line that says how the trial went."""
    out, text = console()
    tell(TrialProgress(out))
    assert text.getvalue().splitlines() == [
        "[starting]",
        "[1/1] k=3, trial 1  99.8/s  p50 50.0 ms  p99 99.0 ms  1 error",
    ]


def test_a_trial_that_is_not_ok_says_why():
    """The status and its reason end the line."""
    out, text = console()
    TrialProgress(out).trial_ended(
        CELL, replace(ROW, status="invalid", reason="no request succeeded")
    )
    assert text.getvalue().endswith("invalid: no request succeeded\n")


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_long_line_breaks_between_words_on_a_terminal_alone(*, is_terminal):
    """A log keeps one line for each trial."""
    out, text = console(is_terminal=is_terminal)
    reason = "too many requests were in flight, so the load generator dropped 24 of 1,000"
    TrialProgress(out).trial_ended(CELL, replace(ROW, status="saturated", reason=reason))
    lines = text.getvalue().splitlines()
    assert (len(lines) > 1) is is_terminal
    assert " ".join(" ".join(lines).split()).endswith(f"saturated: {reason}")


def test_a_trial_that_does_not_count_says_so():
    """Else the number of trials would not seem to add up."""
    out, text = console()
    progress = TrialProgress(out)
    progress.trial_set_aside(replace(CELL, attempt=BURN_IN), ROW)
    progress.trial_set_aside(CELL, replace(ROW, status="generator-bound", reason="late"))
    burn_in, again = text.getvalue().splitlines()
    assert burn_in.startswith("[not counted] k=3, warm-up trial  99.8/s")
    assert again.startswith("[will be repeated] k=3, trial 1")
    assert again.endswith("  load generator lagged")


def test_a_terminal_sees_the_running_trial_and_the_replicas():
    """It shows the configuration, its last second, and how far each follower is behind."""
    out, text = console(is_terminal=True)
    progress = LiveTrialProgress(out, lambda: POSITIONS)
    with progress.running(2):
        progress.trial_started(CELL, 1)
        progress.row(SECOND)
        out.print(progress._render())
    shown = text.getvalue()
    for words in ("k=3, trial 1", "1/2", "p50 50.0 ms", "1 error"):
        assert words in shown
    assert "log position 9, replication lag: follower1 2, follower2 disconnected" in shown


def test_replicas_that_do_not_answer_do_not_end_the_view():
    """The view says how the request to the leader failed, and continues."""

    def refuse():
        raise ClusterError("http://leader does not answer")

    out, text = console(is_terminal=True)
    progress = LiveTrialProgress(out, refuse)
    with progress.running(1):
        progress.row(SECOND)
        out.print(progress._render())
    assert "does not answer" in text.getvalue()


@pytest.mark.parametrize(
    ("is_terminal", "is_quiet", "kind"),
    [(True, False, LiveTrialProgress), (False, False, TrialProgress), (True, True, TrialProgress)],
)
def test_the_fitting_progress_is_taken(*, is_terminal, is_quiet, kind):
    """Live on a terminal, lines elsewhere, nothing if quiet."""
    out, text = console(is_terminal=is_terminal)
    progress = make_trial_progress(out, lambda: POSITIONS, is_quiet=is_quiet)
    assert type(progress) is kind
    tell(progress)
    assert bool(text.getvalue()) is not is_quiet


def test_a_log_is_no_terminal_for_being_coloured():
    """FORCE_COLOR in a CI asks for colors; a live view would fill the log."""
    text = io.StringIO()
    out = Console(file=text, force_terminal=True)
    assert type(make_trial_progress(out, lambda: POSITIONS, is_quiet=False)) is TrialProgress


def test_a_terminal_that_was_closed_does_not_break_what_writes_to_it():
    """Cleanup continues after the reader has closed the pipe."""

    class Closed(io.StringIO):
        def write(self, _text):
            raise OSError(5, "Input/output error")

        def flush(self):
            raise OSError(5, "Input/output error")

    tell(TrialProgress(Console(file=_TolerantStream(Closed(), ignores_all_errors=True))))


def test_time_remaining_starts_from_the_plan_and_follows_the_pace():
    out, text = console()
    now = [0.0]
    progress = TrialProgress(out, clock=lambda: now[0])
    progress.say(announcement("10 trials", 100.0))
    with progress.running(10, 100.0):
        assert progress.time_left() == "about 100 s left"
        now[0] = 4.0
        assert progress.time_left() == "about 96 s left"
        now[0] = 60.0  # a step that overruns does not use up the time of the others
        assert progress.time_left() == "about 90 s left"
        progress.trial_ended(CELL, ROW)
        progress.show("", advance=9)
        assert progress.time_left() == ""
    first, second = text.getvalue().splitlines()
    assert first == "Measuring 10 trials will take about 100 s."
    assert second.endswith("(about 3 min left)")


def test_a_resumed_run_estimates_only_its_missing_trials():
    progress = TrialProgress(clock=lambda: 0.0)
    with progress.running(30, 20.0, done=28):
        progress.trial_started(CELL, 28)
        assert progress.time_left() == "about 20 s left"


def test_the_bar_shows_the_time_remaining():
    out, text = console(is_terminal=True)
    progress = LiveTrialProgress(out, lambda: None, clock=lambda: 0.0)
    with progress.running(4, 600.0):
        out.print(progress._render())
    assert "0/4 about 10 min left" in text.getvalue()


def test_line_of_a_trial_names_a_stall_and_no_percentile_of_too_few_requests():
    line = describe_trial(CELL, replace(ROW, samples=240, stall_ms=1_100.0))
    assert "p50 50.0 ms  max 1,200 ms  stalled for 1.10 s" in line
