"""``timeline.csv``: what happened in each second of each trial of a run."""

import csv
import re
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

from orchestration.load.contract.results import TimelineRow, TimelineTail, merged_row

# "block10", "k3", "rate1500.5", "fsync"
_NUMBERED = re.compile(r"([a-z]+)([\d.]*)")
_ATTEMPT = "attempt"
TIMELINE_COLUMNS = ("trial", "block", "k", "ack", *TimelineRow._fields)


def gather_timelines(run_path: Path) -> None:
    """Merge the timelines of all trials into one file."""
    with (run_path / "timeline.csv").open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(TIMELINE_COLUMNS)
        for folder in _counted((run_path / "trials").glob("block*")):
            block, k, *suffixes = folder.name.split("-")
            ack = next((part for part in suffixes if not part.startswith(("rate", _ATTEMPT))), "")
            trial = [folder.name, block.removeprefix("block"), k.removeprefix("k"), ack]
            for row in _rows(folder):
                writer.writerow([*trial, *row])


def _counted(folders: Iterable[Path]) -> Iterable[Path]:
    """The folders of trials in order; for a repeated trial that of the last attempt."""
    ordered = sorted(folders, key=_in_order)
    return {folder.name.partition(f"-{_ATTEMPT}")[0]: folder for folder in ordered}.values()


def _in_order(trial: Path) -> list[tuple[str, float]]:
    """Sort key in which block 2 comes before block 10."""
    parts = (_NUMBERED.fullmatch(part) for part in trial.name.split("-"))
    return [(part[1], float(part[2] or 0)) for part in parts if part]


def _rows(trial: Path) -> list[TimelineRow]:
    """The rows of a trial. Those of several load processes are merged into one per second."""
    processes = [TimelineTail(path).new_rows() for path in sorted(trial.glob("timeline-*.csv"))]
    if len(processes) == 1:
        return processes[0]
    seconds: dict[int, list[TimelineRow]] = defaultdict(list)
    in_flight: Counter[int] = Counter()
    for rows in processes:
        for row in rows:
            seconds[round(row.t_s)].append(row)
        # A process adds a row when it ends. If two share a second, the later has the current count.
        in_flight.update({round(row.t_s): row.in_flight for row in rows})
    return [
        merged_row(seconds[second])._replace(in_flight=in_flight[second])
        for second in sorted(seconds)
    ]
