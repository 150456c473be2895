"""Compares real runs with known differences: identical, slower, and longer-tailed stores.

Each run starts new nodes. The machine's noise is calibrated first, as `quorumeter calibrate` does.
Each round then performs runs in the order that a user comparing two versions would:

- The same store twice. Almost no metric may be reported as changed.
- A store whose links are slower by a tenth of the median. It must be reported as slower.
- A store with the same median and twice the p99, because its link delays vary more. The report must
  say that the median is unchanged and that p99/p50 rose.

Runs and outcomes are saved as they complete, so an interrupted campaign resumes with the same
``--seed``. The variance between runs of the same store is also recorded.
"""

import random
import shutil
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass, field

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.decide.calibrate import noise_floor_of
from orchestration.decide.compare.metrics import TAIL, metric_name
from orchestration.decide.compare.noise import FILE_NAME, NoiseFloor
from orchestration.decide.compare.results import BETTER, WORSE, Comparison, compare, percent
from orchestration.latency.records.run import Run, read_run
from orchestration.latency.results.wording import labels
from orchestration.runs.folder import to_json
from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.campaigns.variances import RUNS_NEEDED, as_constant, measured_noise

FOLLOWERS, WRITE_QUORUM = 5, 1
# Links within a region: some latency and some jitter. With k=1 they leave room for a longer tail.
DELAY_MS = (10.0, 20.0)
WARMUP_S = 0.5
DECLARED = WORSE + BETTER
# A run that other load on the machine has invalidated is repeated.
ATTEMPTS = 10
OUTCOMES, NOISE = "outcomes.txt", "measured_noise.txt"
OK, UNKNOWN = 0, 2
STOP_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Form:
    """The size of the campaign.

    Attributes:
        quorums: The values of k in comparisons of identical stores.
        trials: Trials per run and k.
        rate_per_s: The write rate. With `duration_s` it must give the 1,000 writes that a p99
            requires.
        duration_s: The duration of a trial.
        calibrated: The number of calibration runs, or 0 for no calibration.
        rounds: Each has a slower store, an uneven one, and `twins` comparisons of equal ones.
        twins: How often a round compares the store with itself.
        alarms: How many of those comparisons may report a change.
        needed: How many of the changed stores of each kind must be detected.
        slower: The added link delay, as a fraction of the median.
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


# At k=0 a write takes half a millisecond. With six nodes on two cores much of that is CPU
# contention, and such latencies are not reported.
FULL = Form("1,3", 5, 450, 2.3, 10, 10, 2, 1, 9, 0.1)
SHORT = Form("1", 4, 350, 3.0, 0, 1, 1, 0, 1, 0.5)


@dataclass(slots=True)
class Tally:
    """The outcomes of all comparisons of one kind.

    Attributes:
        kind: How NEW differed from BASE.
        lines: The report on each comparison.
        right: How many had the expected verdict.
    """

    kind: str
    lines: list[str] = field(default_factory=list)
    right: int = 0

    def add(self, stage: Stage, name: str, comparison: Comparison, *, is_right: bool) -> None:
        """Counts, prints and saves the comparison with the named run."""
        self.right += is_right
        alarms = "; ".join(alarms_of(comparison)) or "nothing called changed"
        line = f"{name}, {self.kind}, {'right' if is_right else 'WRONG'}: {alarms}"
        self.lines.append(line)
        stage.say(f"  {line}")
        with (stage.folder / OUTCOMES).open("a", encoding="utf-8") as outcomes:
            outcomes.write(f"{line}\n")

    def __str__(self) -> str:
        """Returns how many of the comparisons had the expected verdict."""
        return f"{self.kind}: {self.right} of {len(self.lines)} right"


def campaign(stage: Stage) -> str:
    """Calibrates, then compares round by round."""
    form = SHORT if stage.options.short else FULL
    started_s = time.monotonic()
    # Comparisons from an earlier invocation are reported again from its saved runs.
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
    save_noise(stage, equal)
    return judged(form, same, slower, uneven)


def judged(form: Form, same: Tally, slower: Tally, uneven: Tally) -> str:
    """Returns the campaign's verdict.

    Raises:
        Violation: There were too many false alarms, or too few changes were detected.
    """
    sentence = "; ".join(map(str, (same, slower, uneven)))
    is_calm = same.right >= len(same.lines) - form.alarms
    if not (is_calm and min(slower.right, uneven.right) >= form.needed):
        needed = f"{len(same.lines) - form.alarms}, {form.needed} and {form.needed} are needed"
        raise Violation(f"{sentence}; {needed}.", [*same.lines, *slower.lines, *uneven.lines])
    return sentence


def save_noise(stage: Stage, same: list[Run]) -> None:
    """Saves the variance between identical runs, in the form that the simulations use."""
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
    """Measures a run on new nodes, as a user would, or returns the saved run.

    Args:
        stage: The campaign's environment.
        form: The size of the campaign.
        name: The name of the run's folder, which exists once the run is complete.
        delay_ms: The link delays of a changed store, measured only at `WRITE_QUORUM`.

    Raises:
        Violation: The sweep failed, replicas differed, or no attempt had valid results.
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
        # Not from the stage's random sequence, which restarts when the campaign is resumed.
        draw = random.Random(f"{stage.options.seed} {name} {attempt}")
        seed = str(draw.getrandbits(32))
        code, output = run_interruptibly([*command, "--seed", seed, "--out", str(out)])
        if code == OK:
            out.rename(run_folder)
            stage.say(f"  {name} is measured.")
            return read_run(run_folder / "latest")
        if code != UNKNOWN:
            break
        stage.say("  A run whose figures may not be quoted is made again.")
    raise Violation(f"A sweep ended with {code}.", output.splitlines())


def run_interruptibly(command: list[str]) -> tuple[int, str]:
    """Returns a command's exit code and output. If interrupted, lets it stop its nodes first.

    `subprocess.run` would kill it a quarter of a second after Ctrl-C, leaving its nodes running.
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
    """The link delays that slow every write by a fraction of a run's median."""
    added_ms = share * measured_ms(base, "p50")
    low, high = DELAY_MS
    return low + added_ms, high + added_ms


def uneven_ms(base: Run) -> tuple[float, float]:
    """The link delays that keep a run's median and double its p99.

    If other load disturbed the run, they raise the p99 as far as nonnegative delays can.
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
    """The verdict on a metric at `WRITE_QUORUM`."""
    (cell,) = [cell for cell in comparison.configurations if cell.k == WRITE_QUORUM]
    return cell.figures[name].verdict


def is_uneven(comparison: Comparison) -> bool:
    """Whether a comparison reports an unchanged median and a higher p99/p50."""
    stands = verdict_of(comparison, "p50") not in DECLARED
    return stands and verdict_of(comparison, TAIL) == "wider"


def alarms_of(comparison: Comparison) -> list[str]:
    """One line for each configuration with a metric reported as changed."""
    lines = []
    for cell, label in zip(
        comparison.configurations, labels(comparison.configurations), strict=True
    ):
        changed = [
            f"{metric_name(name)} {figure.verdict} {percent(figure.change_percent[1])}"
            for name, figure in cell.figures.items()
            if figure.verdict in DECLARED and figure.change_percent
        ]
        if changed:
            lines.append(f"{label}: {', '.join(changed)}")
    return lines


if __name__ == "__main__":
    run_campaign(parser_of("comparisons", __doc__ or ""), campaign, is_kept=True)
