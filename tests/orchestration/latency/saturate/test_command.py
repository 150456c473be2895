"""The search on a fake cluster: its trials, files and messages, however it ends."""

import json
import re
from copy import replace
from functools import partial
from typing import Any

import msgspec
import pytest

from orchestration.cli import sweep
from orchestration.cli.main import run as run_command
from orchestration.config.goal import make_goal
from orchestration.config.scenario import PlannedTrial
from orchestration.errors import UsageError
from orchestration.latency.measuring import benchmark
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.saturate.command import search as search_rates
from orchestration.latency.saturate.report import RUN_TYPE as SATURATE
from orchestration.system.interrupt import Interrupted
from orchestration.workload.locust import LostWorkerError, UnfitWorkerError
from tests.orchestration.latency.sweep.faked import (
    SCENARIO,
    FakeCluster,
    good_result,
    new_run,
    rows,
)
from tests.orchestration.stand_ins import group_of

pytestmark = pytest.mark.usefixtures("no_charts")

LONG = replace(SCENARIO, duration_s=40.0)
# The fake trial has 1,000 writes of 1 ms.
GOAL = make_goal(LONG, "p99 < 50ms", precision=0.05, confirm=3, start_per_s=100.0)
# That of the command without --start.
PLAIN = make_goal(SCENARIO, "p99 < 50ms", precision=0.1, confirm=3)


class Heard(TrialProgress):
    """Records the messages."""

    def __init__(self):
        super().__init__()
        self.said: list[str] = []

    def say(self, text, **_):
        self.said.append(text)


def overloaded(result):
    return replace(result, dropped=50, offered=450)


def search(tmp_path, cluster, trial):
    """Run a search whose results come from ``trial``; also return its messages."""
    details = {"planned_trials": None, "saturation": msgspec.to_builtins(GOAL)}
    run = new_run(tmp_path, replace(SCENARIO, name="saturate"), run_type="saturate", **details)
    heard = Heard()

    def run_trial(cell, *_):
        return trial(cell)

    ending = Measurement(
        SCENARIO,
        run,
        group_of({SCENARIO.clusters()[0]: cluster}),
        run_trial=run_trial,
        progress=heard,
    ).execute(partial(search_rates, GOAL))
    return ending, run.folder, heard.said


def sustaining(rates):
    """A store that keeps up to a rate of its own at each k."""

    def trial(cell):
        assert cell.rate_per_s is not None
        result = good_result()
        return result if cell.rate_per_s <= rates[cell.k] else overloaded(result)

    return trial


def test_each_k_is_searched_in_the_order_of_the_goal_and_reported(tmp_path):
    """Each trial is in a folder and with a seed of its own, and k is set before it."""
    cluster = FakeCluster()
    cells: list[PlannedTrial] = []

    def trial(cell):
        cells.append(cell)
        return sustaining({0: 1_000, 1: 500})(cell)

    ending, run, _ = search(tmp_path, cluster, trial)
    assert ending.status == "complete"
    assert list(dict.fromkeys(cell.k for cell in cells)) == list(GOAL.quorums)
    assert cluster.quorums == [cell.k for cell in cells]
    assert cluster.calls == ["start", "stop"]
    assert len({cell.folder for cell in cells}) == len(cells)
    for k in GOAL.quorums:
        mine = [cell for cell in cells if cell.k == k]
        assert [cell.block for cell in mine] == list(range(len(mine)))
        assert len({cell.seed for cell in mine}) == len(mine)
    written = rows(run)
    assert [(row["k"], row["block"], row["rate"]) for row in written] == [
        (cell.k, cell.block, cell.rate_per_s) for cell in cells
    ]
    assert {row["parity"]["status"] for row in written} == {"match"}
    by_k = {result.k: result for result in SATURATE.write(run.path).summary.results}
    assert (by_k[0].found, by_k[1].found) == ("sustained", "sustained")
    assert 950 < (by_k[0].rate or 0) <= 1_000
    assert by_k[1].share == pytest.approx(0.5, abs=0.03)


def test_confirming_trials_come_last_in_blocks_of_all_k(tmp_path):
    """A machine that slows down during the run must not look like the cost of a k."""
    cells: list[PlannedTrial] = []

    def trial(cell):
        cells.append(cell)
        return sustaining({0: 1_000, 1: 500})(cell)

    search(tmp_path, FakeCluster(), trial)
    searching, confirming = cells[:-6], cells[-6:]
    assert all(cell.duration_s == SCENARIO.duration_s for cell in confirming)
    assert all(cell.duration_s == 0.5 * (SCENARIO.duration_s or 0) for cell in searching)
    blocks = [confirming[start : start + 2] for start in (0, 2, 4)]
    assert all({cell.k for cell in block} == {0, 1} for block in blocks)
    assert len({block[0].k for block in blocks}) == 2


def test_rate_that_is_not_confirmed_is_followed_by_a_lower_one_that_is(tmp_path):
    """The other k keeps what it has, and waits until both can continue."""
    cells: list[PlannedTrial] = []

    def trial(cell):
        cells.append(cell)
        is_worn = cell.k == 1 and cell.duration_s == SCENARIO.duration_s
        return sustaining({0: 1_000, 1: 470 if is_worn else 500})(cell)

    _, run, _ = search(tmp_path, FakeCluster(), trial)
    first, second = SATURATE.write(run.path).summary.results
    assert (first.confirmed, second.confirmed) == ((3, 3), (3, 3))
    assert (second.rate or 0) <= 470 < (second.next_rate or 0)
    confirming = [cell.k for cell in cells if cell.duration_s == SCENARIO.duration_s]
    assert [sorted(confirming[start : start + 2]) for start in (0, 2, 4)] == [[0, 1]] * 3
    assert confirming[6:] == [1, 1]


def test_second_k_is_searched_from_where_the_first_one_came_to(tmp_path):
    """Mostly it sustains something near, so that it needs no climb."""
    cells: list[PlannedTrial] = []

    def trial(cell):
        cells.append(cell)
        return sustaining({0: 8_000, 1: 8_000})(cell)

    _, run, _ = search(tmp_path, FakeCluster(), trial)
    rates = {k: [cell.rate_per_s for cell in cells if cell.k == k] for k in GOAL.quorums}
    first, second = GOAL.quorums
    assert rates[second][0] == SATURATE.write(run.path).summary.results[first].rate
    assert len(rates[second]) < len(rates[first]) - 3


def test_trials_that_lose_a_worker_change_no_result(tmp_path):
    def trial(cell):
        if cell.attempt < 3:
            raise LostWorkerError("Worker w1 was lost")
        return sustaining({0: 1_000, 1: 500})(cell)

    _, steady, _ = search(tmp_path / "a", FakeCluster(), sustaining({0: 1_000, 1: 500}))
    _, losing, _ = search(tmp_path / "b", FakeCluster(), trial)
    results = [SATURATE.write(run.path).summary.results for run in (steady, losing)]
    assert results[0] == results[1]


def test_worker_that_cannot_start_ends_the_search_at_once(tmp_path):
    def trial(_):
        raise UnfitWorkerError("The worker on w1 did not start")

    ending, _, _ = search(tmp_path, cluster := FakeCluster(), trial)
    assert (ending.status, len(cluster.quorums)) == ("failed", 1)
    assert "w1 did not start" in ending.message


def test_every_trial_is_reported(tmp_path):
    """A line each, with the rate, what the trial says, and why."""
    _, _, output = search(tmp_path, FakeCluster(), sustaining({0: 1_000, 1: 500}))
    assert "k=1 at 400/s: SLO met, p99 1.0 ms" in output
    (missed, *_) = [line for line in output if line.startswith("k=1 at 800/s: SLO missed, ")]
    assert missed.endswith("dropped 50 of 450")


def test_failing_requests_are_reported_with_their_number(tmp_path):
    """A store that answers with errors does not meet the objective."""

    def trial(cell):
        result = good_result()
        write = replace(result.operations["write"], errors={"timeout": 40})
        failing = replace(result, operations={"write": write}, offered=440)
        return failing if (cell.rate_per_s or 0) > 300 else result

    _, run, output = search(tmp_path, FakeCluster(), trial)
    assert any(line.startswith("k=1 at 400/s: SLO missed") for line in output)
    assert any(line.endswith("40 of 440 requests failed") for line in output)
    assert {result.found for result in SATURATE.write(run.path).summary.results} == {"sustained"}


def test_interrupted_search_keeps_its_rows_and_stops_its_cluster(tmp_path):
    """What was measured is reported, and what is missing named."""
    count = iter(range(100))

    def trial(cell):
        if next(count) == 5:
            raise Interrupted(2)
        return sustaining({0: 1_000, 1: 1_000})(cell)

    cluster = FakeCluster()
    ending, run, _ = search(tmp_path, cluster, trial)
    assert (ending.status, ending.exit_code) == ("interrupted", 130)
    assert cluster.calls[-1] == "stop"
    summary = SATURATE.write(run.path).summary
    assert (
        summary.missing
        == "The run was interrupted after 5 trials, without a result for k=0 and k=1."
    )
    assert summary.verdict == "unknown"


def test_leader_that_dies_ends_the_search_with_a_sentence(tmp_path):
    """The trial in which it died is written down."""
    cluster = FakeCluster()

    def trial(_):
        cluster.is_leader_alive = False
        return good_result()

    ending, run, _ = search(tmp_path, cluster, trial)
    assert (ending.status, ending.exit_code) == ("failed", 2)
    assert "leader is unreachable" in ending.message
    assert len(rows(run)) == 1


@pytest.fixture
def command(monkeypatch, tmp_path):
    """A function that runs ``quorumeter saturate`` with these arguments."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    return lambda *arguments: run_command(["saturate", *arguments])


def test_dry_run_states_the_bound_and_starts_nothing(command, capsys):
    """Objective, order of k, range of rates, at most so many trials, and the time they take."""
    assert command("--dry-run", "--slo", "p99<50ms", "--k", "0,2", "--seed", "4") == 0
    out = " ".join(capsys.readouterr().out.split())
    for words in (
        "Seed: 4.",
        "p99 < 50ms",
        "10%",
        "262 to 100,000",
        f"at most {PLAIN.search.most_trials} ",
        "Duration: about ",
    ):
        assert words in out


def test_search_announces_its_duration(command, monkeypatch, tmp_path):
    sessions = []
    monkeypatch.setattr(
        "orchestration.latency.saturate.command.run_benchmark",
        lambda session, *_: sessions.append(session) or 0,
    )
    assert command("--k", "0,2", "--out", str(tmp_path / "reports")) == 0
    assert re.fullmatch(
        r"\D+ 2 write quorums will take about [\d.]+ min\.", sessions[0].announcement
    )


def test_progress_shows_the_expected_time_and_not_the_longest(tmp_path, monkeypatch):
    times = []
    monkeypatch.setattr(Heard, "trial_started", lambda self, *_: times.append(self.time_left()))
    search(tmp_path, FakeCluster(), sustaining(dict.fromkeys(GOAL.quorums, 100)))
    assert times[0].startswith("about ")


def test_dry_run_as_json_has_the_goal(command, capsys):
    """The scenario, what is looked for, and the bounds."""
    assert command("--dry-run", "--json", "--k", "1-3", "--confirm", "5", "--precision", "2%") == 0
    plan: dict[str, Any] = json.loads(capsys.readouterr().out)
    assert plan["scenario"]["name"] == "saturate"
    assert plan["saturation"]["objective"] == "p99 < 200ms"
    assert plan["saturation"]["search"]["confirm"] == 5
    assert plan["saturation"]["search"]["precision"] == 0.02
    assert sorted(plan["saturation"]["quorums"]) == [1, 2, 3]
    assert plan["most_trials"] % 3 == 0
    a_trial_s = plan["scenario"]["warmup_s"] + plan["scenario"]["duration_s"]
    assert plan["longest_duration_s"] > a_trial_s * plan["most_trials"]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--slo", "p99 = 5ms"], ["--slo", "'p99 = 5ms'", "character 5"]),
        (["--slo", "rate > 5/s"], ["--slo", "'rate > 5/s'", "latency"]),
        (["--precision", "0.5"], ["--precision", "'0.5'", "1 to 50 %"]),
        (["--confirm", "0"], ["--confirm", "'0'", "1 to 20"]),
        (["--start", "0"], ["--start", "'0'", "0.1 to 100,000"]),
        (["--k", "9"], ["--k", "has 5 followers", "--followers with 9"]),
        (["--workload", "seed"], ["--workload", "'seed'"]),
        (["--ack", "fsync", "--engine", "compose"], ["--ack", "DATA_DIR"]),
    ],
)
def test_bad_option_is_refused_in_one_sentence(command, capsys, arguments, words):
    """Exit code 64; the sentence names the option, what was given and what is allowed."""
    assert command("--dry-run", *arguments) == 64
    captured = capsys.readouterr()
    assert not captured.out
    assert captured.err.count("\n") == 1
    for word in words:
        assert word in captured.err


@pytest.mark.parametrize(("text", "share"), [("5%", 0.05), ("5", 0.05), (" 2.5 % ", 0.025)])
def test_precision_is_written_in_percent(text, share):
    """With the sign or without it."""
    assert sweep.parse_precision(text, "--precision") == pytest.approx(share)


def test_report_draws_a_search_again(tmp_path, capsys):
    """The report command recognizes such a run by its manifest."""
    _, run, _ = search(tmp_path, FakeCluster(), sustaining({0: 1_000, 1: 500}))
    assert run_command(["report", str(run.path)]) == 0
    captured = capsys.readouterr()
    assert "481" in " ".join(captured.out.split())
    assert "report.html" in captured.err
    assert run_command(["report", str(run.path), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["results"][0]["found"] == "sustained"
    assert not (run.path / "summary.json").exists()


def test_damaged_search_is_a_usage_error(tmp_path, capsys):
    """The sentence names the file."""
    _, run, _ = search(tmp_path, FakeCluster(), sustaining({0: 1_000, 1: 500}))
    (run.path / "trials.jsonl").write_text("{}\n{}\n")
    assert run_command(["report", str(run.path)]) == 64
    assert "trials.jsonl, line 1" in " ".join(capsys.readouterr().err.split())


def test_search_is_not_resumed_as_if_it_were_a_sweep(tmp_path, capsys):
    """Its manifest has a scenario, but its trials followed from each other."""
    _, run, _ = search(tmp_path, FakeCluster(), sustaining({0: 1_000, 1: 500}))
    before = (run.path / "trials.jsonl").read_bytes()
    assert run_command(["sweep", "--resume", str(run.path)]) == 64
    assert "cannot be resumed" in capsys.readouterr().err
    assert (run.path / "trials.jsonl").read_bytes() == before


def test_cores_that_cannot_be_divided_leave_no_folder_behind(command, monkeypatch, tmp_path):
    """A run that is refused has not begun."""

    def refuse(_):
        raise UsageError("--pin takes two cores at least")

    monkeypatch.setattr(benchmark, "divide_cores", refuse)
    assert command("--pin", "--out", str(tmp_path / "reports")) == 64
    assert not (tmp_path / "reports").exists()
