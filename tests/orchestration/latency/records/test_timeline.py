"""All trials' timelines in one file."""

from orchestration.config.scenario import BURN_IN, PlannedTrial
from orchestration.latency.records.timeline import TIMELINE_COLUMNS, gather_timelines
from orchestration.load.contract.results import TimelineRow, TimelineWriter, timeline_path
from orchestration.runs.folder import RunFolder


def write(folder, process, *rows):
    """Leaves the timeline of one process."""
    folder.mkdir(parents=True, exist_ok=True)
    writer = TimelineWriter(timeline_path(folder, process))
    for row in rows:
        writer.append(row)
    writer.close()


def second(t_s, ok):
    return TimelineRow(t_s, ok, ok, ok, 0, 0, 0, 1.0, 1.0, 1.0)


def gathered(tmp_path):
    """The rows of timeline.csv by their columns."""
    gather_timelines(tmp_path)
    header, *lines = (tmp_path / "timeline.csv").read_text("utf-8").splitlines()
    assert header.split(",") == list(TIMELINE_COLUMNS)
    return [dict(zip(TIMELINE_COLUMNS, line.split(","), strict=True)) for line in lines]


def test_each_row_names_its_trial(tmp_path):
    """Block, k and ack stand beside every second, in a run of any form."""
    run = RunFolder(path=tmp_path, root=tmp_path)
    cells = [
        PlannedTrial(block=1, k=3, seed=1),
        PlannedTrial(block=0, k=10, seed=1, ack="fsync", rate_per_s=1500.5),
        PlannedTrial(block=0, k=2, seed=1, rate_per_s=0.5),
    ]
    for cell in cells:
        write(run.trial(cell), 0, second(1.0, cell.k))
    merged = [(row["block"], row["k"], row["ack"], row["ok"]) for row in gathered(tmp_path)]
    assert sorted(merged) == [("0", "10", "fsync", "10"), ("0", "2", "", "2"), ("1", "3", "", "3")]


def test_trials_stand_in_the_order_of_their_blocks(tmp_path):
    """Block 10 comes after block 2, and k=10 after k=2: by number, not by text."""
    run = RunFolder(path=tmp_path, root=tmp_path)
    for block, k in ((10, 1), (2, 10), (2, 2)):
        write(run.trial(PlannedTrial(block=block, k=k, seed=1)), 0, second(1.0, 1))
    merged = [(row["block"], row["k"]) for row in gathered(tmp_path)]
    assert merged == [("2", "2"), ("2", "10"), ("10", "1")]


def test_a_trial_that_was_measured_again_has_the_rows_of_its_last_attempt(tmp_path):
    """What does not count in the report is not in the table either, a burn-in no more than that."""
    run = RunFolder(path=tmp_path, root=tmp_path)
    for attempt in (BURN_IN, 1, 2, 3):
        for ack in ("memory", "fsync"):
            cell = PlannedTrial(block=0, k=1, seed=1, ack=ack, attempt=attempt)
            write(run.trial(cell), 0, second(1.0, attempt))
    merged = [(row["k"], row["ack"], row["ok"]) for row in gathered(tmp_path)]
    assert merged == [("1", "fsync", "3"), ("1", "memory", "3")]


def test_rows_of_processes_are_joined_by_their_time(tmp_path):
    """A process that has no row for a second adds nothing to it, and not its next one."""
    folder = RunFolder(path=tmp_path, root=tmp_path).trial(PlannedTrial(block=0, k=1, seed=1))
    write(folder, 0, second(1.0, 3), second(2.0, 5), second(3.0, 7))
    write(folder, 1, second(2.02, 10), second(3.01, 20))
    assert [row["ok"] for row in gathered(tmp_path)] == ["3", "15", "27"]


def test_seconds_of_several_processes_are_one(tmp_path):
    """What all processes of a trial did in a second adds up; one may end before another."""
    folder = RunFolder(path=tmp_path, root=tmp_path).trial(PlannedTrial(block=0, k=1, seed=1))
    write(folder, 0, second(1.0, 3), second(2.0, 5))
    write(folder, 1, second(1.0, 4))
    assert [row["ok"] for row in gathered(tmp_path)] == ["7", "5"]


def test_requests_in_flight_count_once_if_the_last_row_is_in_the_same_second(tmp_path):
    folder = RunFolder(path=tmp_path, root=tmp_path).trial(PlannedTrial(block=0, k=1, seed=1))
    rows = second(1.0, 5)._replace(in_flight=7), second(1.2, 1)._replace(in_flight=10)
    for process in (0, 1):
        write(folder, process, *rows)
    assert [(row["ok"], row["in_flight"]) for row in gathered(tmp_path)] == [("12", "20")]
