"""On a terminal, a sweep fills one table in the order of k, and leaves only bad news behind."""

import io
import re
import signal
from copy import replace

import pytest
from rich.console import Console

from orchestration.config.scenario import PlannedTrial
from orchestration.latency.measuring.trial_table import TrialTable
from orchestration.latency.records.run import TrialLatency
from orchestration.latency.sweep.command import open_run, start
from orchestration.system.interrupt import Interrupted
from tests.orchestration.latency.measuring import staged_sweep
from tests.orchestration.latency.measuring.staged_sweep import PLAN, row_of
from tests.orchestration.latency.sweep import faked
from tests.orchestration.pseudo_terminal import left_on_screen, needs_pty, written_by
from tests.orchestration.requests import sweep_request


def staged(case, **terminal):
    return written_by(staged_sweep.__file__, case, **terminal)


def last_table(written):
    """Return the rows of the last table that was drawn."""
    plain = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", written.rpartition("mean latency")[2])
    return re.findall(r"^ (k=\d) +(\d/\d) +(\S*) (\S+ ms.*?)\s*$", plain, re.MULTILINE)


def rows_of(table, width=80):
    console = Console(file=io.StringIO(), width=width, legacy_windows=False)
    return [line.plain for line in table.lines(console)[1:]]


@needs_pty
@pytest.mark.parametrize(
    ("variables", "block"),
    [({}, "█"), ({"NO_COLOR": "1"}, "█"), ({"PYTHONIOENCODING": "cp437"}, "#")],
)
def test_table_fills_in_the_order_of_k_and_leaves_nothing_behind(variables, block):
    written = staged("clean", **variables)
    labels, trials, bars, means = zip(*last_table(written), strict=True)
    assert labels == ("k=0", "k=1", "k=2")
    assert trials == ("2/2",) * 3
    assert means == ("1.0 ms", "11.0 ms", "21.0 ms")
    assert block in bars[0] < bars[1] < bars[2]
    assert left_on_screen(written) == []


@needs_pty
@pytest.mark.parametrize(
    ("case", "times", "news"),
    [
        ("errors", 2, "k=1, trial .* 2 errors"),
        ("stall", 2, "k=1, trial .* stalled for 1.10 s"),
        ("invalid", 2, "k=1, trial .* the replicas differ"),
        ("retry", 1, r"\[will be repeated\] k=1, trial 1 .* busy machine"),
        ("busy", 1, r"Distorted trials: 2 at k=1 \(busy machine\)\."),
        ("interrupted", 1, r"Distorted trials: 2 at k=1 \(busy machine\)\."),
    ],
)
def test_bad_news_stays_on_the_screen(case, times, news):
    lines = left_on_screen(staged(case, columns=120))
    assert len(lines) == times
    assert all(re.search(news, line) for line in lines)


@needs_pty
@pytest.mark.parametrize("terminal", [{"TERM": "dumb"}, {"lines": 8}, {"columns": 20}])
def test_terminal_that_cannot_show_the_table_gets_a_line_per_trial(terminal):
    written = staged("clean", **terminal)
    assert "mean latency" not in written
    counters = re.findall(r"\[(\d)/6\]", "\n".join(left_on_screen(written)))
    assert counters == [*"123456"]


def test_log_gets_a_line_per_trial(capsys):
    staged_sweep.main("clean")
    assert len(capsys.readouterr().err.splitlines()) == 1 + len(PLAN)


def test_mean_is_that_of_all_requests_so_far_and_shows_doubt():
    table = TrialTable(PLAN)
    table.add(PLAN[0], row_of(PLAN[0]))
    table.add(PLAN[2], row_of(PLAN[2]))
    few = row_of(PLAN[3], samples=100, response_ms=TrialLatency(mean=22.0), status="saturated")
    table.add(PLAN[3], few)
    waiting, doubtful, valid = rows_of(table)
    assert waiting.split() == ["k=0", "0/2"]
    assert re.fullmatch(r" k=1 +2/2  ░+ 12.0 ms \(saturated\)", doubtful)
    assert re.fullmatch(r" k=2 +1/2  █+ 21.0 ms", valid)


@pytest.mark.parametrize("mean_ms", [None, float("nan")])
def test_trial_without_a_latency_has_no_bar(mean_ms):
    table = TrialTable(PLAN)
    failed = row_of(PLAN[1], samples=0, response_ms=TrialLatency(mean=mean_ms), status="invalid")
    table.add(PLAN[1], failed)
    assert rows_of(table)[0].split() == ["k=0", "1/2", "(invalid)"]


def test_each_acknowledgment_level_has_its_rows():
    trial = PlannedTrial(block=0, k=0, seed=1)
    table = TrialTable(replace(trial, k=k, ack=ack) for k in (1, 0) for ack in ("fsync", "memory"))
    labels = [line.replace("0/1", "").strip() for line in rows_of(table)]
    assert labels == ["k=0", "k=1", "k=0 fsync", "k=1 fsync"]


def test_resumed_sweep_starts_with_its_earlier_trials(tmp_path):
    def trial(index):
        if index == 3:
            raise Interrupted(signal.SIGINT)
        return faked.good_result()

    _, folder = faked.run_sweep(tmp_path, faked.FakeCluster(), trial)
    rows = rows_of(open_run(folder.path).table)
    assert sorted(line.split()[1] for line in rows) == ["1/2", "2/2"]
    assert all(line.endswith(" ms") for line in rows)


@pytest.mark.parametrize("is_quick", [False, True])
def test_sweep_has_a_table_unless_it_runs_only_one_k(tmp_path, is_quick):
    benchmark = start(sweep_request(out=tmp_path, is_quick=is_quick), fresh_seed=1)
    assert (benchmark.table is None) is is_quick
