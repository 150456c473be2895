"""Compares real runs whose truth is known: a store with itself, a slower one, an uneven one.

Each run starts new nodes, and the machine's noise is calibrated first, as `quorumeter calibrate`
does. Then, round by round, runs follow each other as those of somebody who compares two versions:

- the same store twice. Hardly ever may any figure be called changed.
- a store whose links are slower by a tenth of the median. It has to be called slower.
- a store with the same median and twice the p99, since the delays of its links lie further apart.
  It has to be told as that: the median stands, p99/p50 rose.

Each run and each outcome is kept as soon as there is one, so that a campaign that was stopped goes
on there with the same ``--seed``. What made runs of the same store differ is written down, too.
"""

from __future__ import annotations

import random
import shutil
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.commands.calibrate import noise_floor_of
from orchestration.commands.compare.results import (
    BETTER,
    FILE_NAME,
    TAIL,
    WORSE,
    compare,
    figure_name,
    percent,
)
from orchestration.findings.wording import labels
from orchestration.runs.folder import to_json
from orchestration.runs.records import read_run
from tests.campaigns.campaign import Stage, Violation, conduct, parser_of
from tests.campaigns.variances import RUNS_NEEDED, as_constant, measured_noise

if TYPE_CHECKING:
    from orchestration.commands.compare.results import Comparison, NoiseFloor
    from orchestration.runs.records import Run

FOLLOWERS, WRITE_QUORUM = 5, 1
# A region's links: some way, and some jitter. With k=1 they leave room for a longer tail.
DELAY_MS = (10.0, 20.0)
WARMUP_S = 0.5
DECLARED = WORSE + BETTER
# A run that may not be quoted, since something else took the machine, is made again.
ATTEMPTS = 10
OUTCOMES, NOISE = "outcomes.txt", "measured_noise.txt"
OK, UNKNOWN = 0, 2
STOP_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Form:
    """How much is measured.

    Attributes:
        quorums: the k of runs that are compared with the same store.
        trials: of each run and k.
        rate_per_s: of writes; with `duration_s` at least the 1,000 writes that a p99 takes.
        duration_s: of a trial.
        calibrated: with how many runs the noise is measured first; 0 for not at all.
        rounds: each has a slower store, an uneven one, and `twins` comparisons of equal ones.
        twins: how often a round compares the store with itself.
        alarms: how many of these comparisons may have a figure that is called changed.
        needed: how many of the other stores have to be recognised, of each kind.
        slower: by which share of the median the links are slower.
    """

    quorums: str
    trials: int
    rate_per_s: int
    duration_s: float
    calibrated: int
    rounds: int
    twins: int
    alarms: int
    needed: int
    slower: float


# At k=0 a write takes half a millisecond: on two cores that six nodes share, much of it is waiting
# for one of them, and such latencies are not quoted.
FULL = Form("1,3", 5, 450, 2.3, 10, 10, 2, 1, 9, 0.1)
SHORT = Form("1", 4, 350, 3.0, 0, 1, 1, 0, 1, 0.5)


@dataclass(slots=True)
class Tally:
    """What came of all comparisons of one kind.

    Attributes:
        kind: what NEW was, beside BASE.
        lines: what was said of each.
        right: how many were judged as they should be.
    """

    kind: str
    lines: list[str] = field(default_factory=list)
    right: int = 0

    def add(self, stage: Stage, name: str, comparison: Comparison, *, is_right: bool) -> None:
        """Counts the comparison with the run of this name, tells it, and writes it down."""
        self.right += is_right
        alarms = "; ".join(alarms_of(comparison)) or "nothing called changed"
        line = f"{name}, {self.kind}, {'right' if is_right else 'WRONG'}: {alarms}"
        self.lines.append(line)
        stage.say(f"  {line}")
        with (stage.folder / OUTCOMES).open("a", encoding="utf-8") as outcomes:
            outcomes.write(f"{line}\n")

    def __str__(self) -> str:
        """Returns how many of how many were judged rightly."""
        return f"{self.kind}: {self.right} of {len(self.lines)} right"


def campaign(stage: Stage) -> str:
    """Calibrates, then compares round by round."""
    form = SHORT if stage.options.short else FULL
    started_s = time.monotonic()
    # Those of an earlier start are told again, from the runs that it has left.
    (stage.folder / OUTCOMES).unlink(missing_ok=True)
    equal = [sweep(stage, form, f"calibration{index + 1}") for index in range(form.calibrated)]
    floor = calibration(stage, equal)
    same = Tally("the same store")
    slower = Tally(f"a store slower by {form.slower:.0%}")
    uneven = Tally("a store with the same median and twice the p99")
    for index in range(1, form.rounds + 1):
        base = sweep(stage, form, f"round{index}-base")
        equal.append(base)
        for twin in range(1, form.twins + 1):
            name = f"round{index}-same{twin}"
            if twin > 1:
                equal.append(sweep(stage, form, f"{name}-base"))
            equal.append(sweep(stage, form, name))
            comparison = compare(equal[-2], equal[-1], floor)
            same.add(stage, name, comparison, is_right=not alarms_of(comparison))
        name = f"round{index}-slower"
        comparison = compare(base, sweep(stage, form, name, slower_ms(base, form.slower)), floor)
        slower.add(stage, name, comparison, is_right=verdict_of(comparison, "p50") == "slower")
        name = f"round{index}-uneven"
        comparison = compare(base, sweep(stage, form, name, uneven_ms(base)), floor)
        uneven.add(stage, name, comparison, is_right=is_uneven(comparison))
        passed = (time.monotonic() - started_s) / 60
        stage.say(f"Round {index} of {form.rounds} after {passed:.1f} min")
    tell_noise(stage, equal)
    return judged(form, same, slower, uneven)


def judged(form: Form, same: Tally, slower: Tally, uneven: Tally) -> str:
    """The sentence of the verdict.

    Raises:
        Violation: There were too many alarms, or too few changes were found.
    """
    sentence = "; ".join(map(str, (same, slower, uneven)))
    is_calm = same.right >= len(same.lines) - form.alarms
    if not (is_calm and min(slower.right, uneven.right) >= form.needed):
        needed = f"{len(same.lines) - form.alarms}, {form.needed} and {form.needed} are needed"
        raise Violation(f"{sentence}; {needed}.", [*same.lines, *slower.lines, *uneven.lines])
    return sentence


def tell_noise(stage: Stage, same: list[Run]) -> None:
    """Writes down what made runs of the same store differ, as the simulations take it."""
    if len(same) < RUNS_NEEDED:
        return
    lines = as_constant(measured_noise(same), len(same))
    (stage.folder / NOISE).write_text("\n".join([*lines, ""]), encoding="utf-8")
    stage.say(f"What made {len(same)} runs of the same store differ is in {stage.folder / NOISE}.")


def calibration(stage: Stage, runs: list[Run]) -> NoiseFloor | None:
    """The noise floor of the machine, as `quorumeter calibrate` stores it; None without runs."""
    if not runs:
        return None
    floor = noise_floor_of(runs, stage.options.seed)
    (stage.folder / FILE_NAME).write_bytes(to_json(floor))
    return floor


def sweep(
    stage: Stage,
    form: Form,
    name: str,
    delay_ms: tuple[float, float] | None = None,
) -> Run:
    """A run, measured as a user measures it, on nodes of its own; or the one that was kept.

    Args:
        stage: Where.
        form: How much is measured.
        name: Of the run's folder, which is there once the run is whole.
        delay_ms: Of another store, which is measured at `WRITE_QUORUM` alone.

    Raises:
        Violation: The sweep failed, replicas differed, or no attempt had figures to quote.
    """
    run_folder, out = stage.folder / name, stage.folder / "unfinished"
    if run_folder.is_dir():
        return read_run(run_folder / "latest")
    quorums = str(WRITE_QUORUM) if delay_ms else form.quorums
    low, high = delay_ms or DELAY_MS
    command = [sys.executable, "-m", "orchestration", "sweep", "--quiet", "--strict"]
    command += ["--k", quorums, "--trials", str(form.trials), "--warmup", f"{WARMUP_S}s"]
    command += ["--rate", str(form.rate_per_s), "--duration", f"{form.duration_s}s"]
    command += ["--followers", str(FOLLOWERS), "--delay", f"{low:.3f}:{high:.3f}"]
    output = ""
    for attempt in range(ATTEMPTS):
        shutil.rmtree(out, ignore_errors=True)
        # Not from the stage's one sequence, which a second start would begin anew.
        draw = random.Random(f"{stage.options.seed} {name} {attempt}")
        seed = str(draw.getrandbits(32))
        code, output = run_to_its_end([*command, "--seed", seed, "--out", str(out)])
        if code == OK:
            out.rename(run_folder)
            stage.say(f"  {name} is measured.")
            return read_run(run_folder / "latest")
        if code != UNKNOWN:
            break
        stage.say("  A run whose figures may not be quoted is made again.")
    raise Violation(f"A sweep ended with {code}.", output.splitlines())


def run_to_its_end(command: list[str]) -> tuple[int, str]:
    """The exit code of a command, and what it printed; one that is stopped ends its nodes first.

    `subprocess.run` would kill it a quarter of a second after Ctrl-C, and its nodes would stay.
    """
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            output, _ = process.communicate()
        except BaseException:
            process.terminate()
            process.communicate(timeout=STOP_TIMEOUT_S)
            raise
        return process.returncode, output


def slower_ms(base: Run, share: float) -> tuple[float, float]:
    """The link delays with which every write takes longer by a share of a run's median."""
    added_ms = share * measured_ms(base, "p50")
    low, high = DELAY_MS
    return low + added_ms, high + added_ms


def uneven_ms(base: Run) -> tuple[float, float]:
    """The link delays that leave a run's median where it is, and double its p99.

    Or lengthen it as far as delays from 0 on can, if something else has disturbed the run.
    """
    of_all = QuorumWait(same_links(FOLLOWERS, (0.0, 1.0)), WRITE_QUORUM)
    middle, tail = of_all.percentiles_ms([50, 99])
    low, high = DELAY_MS
    median_ms, p99_ms = (low + (high - low) * part for part in (middle, tail))
    wanted_ms = p99_ms + measured_ms(base, "p99")
    width_ms = min((wanted_ms - median_ms) / (tail - middle), median_ms / middle)
    low = max(0.0, median_ms - middle * width_ms)
    return low, low + width_ms


def measured_ms(run: Run, name: str) -> float:
    """The mean over trials of a response time at `WRITE_QUORUM`."""
    rows = [row for row in run.rows if row.k == WRITE_QUORUM]
    return statistics.fmean(getattr(row.response_ms, name) for row in rows)


def verdict_of(comparison: Comparison, name: str) -> str:
    """What is said of a figure at `WRITE_QUORUM`."""
    (cell,) = [cell for cell in comparison.cells if cell.k == WRITE_QUORUM]
    return cell.figures[name].verdict


def is_uneven(comparison: Comparison) -> bool:
    """Whether a comparison says that the median stands and p99/p50 rose."""
    stands = verdict_of(comparison, "p50") not in DECLARED
    return (
        stands and verdict_of(comparison, TAIL) == "wider" and "varies more" in comparison.sentence
    )


def alarms_of(comparison: Comparison) -> list[str]:
    """A line for each cell with a figure that is called changed."""
    lines = []
    for cell, label in zip(comparison.cells, labels(comparison.cells), strict=True):
        changed = [
            f"{figure_name(name)} {figure.verdict} {percent(figure.change_percent[1])}"
            for name, figure in cell.figures.items()
            if figure.verdict in DECLARED and figure.change_percent
        ]
        if changed:
            lines.append(f"{label}: {', '.join(changed)}")
    return lines


if __name__ == "__main__":
    conduct(parser_of("comparisons", __doc__ or ""), campaign, is_kept=True)
