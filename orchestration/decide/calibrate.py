"""``quorumeter calibrate``: identical runs, and the noise floor that they show.

Each run has new nodes and another seed, like two runs that a user compares. The file has the
standard deviations of their means; ``analysis.changes`` computes noise floors from them.
"""

import random
from collections.abc import Sequence
from copy import replace
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import asdict

from orchestration.analysis.changes import RUNS_NEEDED, Calibrated, percent_of
from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.stats import STATISTICS
from orchestration.config import limits
from orchestration.config.limits import format_duration
from orchestration.config.request import DEFAULT_OUT, SweepRequest
from orchestration.config.scenario import expected_duration_s
from orchestration.decide.compare.metrics import metric_name, trials_by_configuration, values_of
from orchestration.decide.compare.noise import (
    CALIBRATION_FOLDER,
    FILE_NAME,
    NoiseFloor,
    noise_floor_of,
)
from orchestration.errors import ExitCode
from orchestration.latency.measuring.benchmark import resolve
from orchestration.latency.measuring.pilot import forecast, planned_pilot
from orchestration.latency.records.run import Run, read_run
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.results.incidents import incidents
from orchestration.latency.results.plan_warnings import foreseen
from orchestration.latency.sweep.command import sweep_all
from orchestration.report.document import Caution, Column, Document, Table
from orchestration.report.media import print_document
from orchestration.runner.index import write_index
from orchestration.runner.output import print_plan
from orchestration.runner.progress import announcement
from orchestration.runs.folder import to_json
from orchestration.system.files import check_replaceable, replace_file
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import (
    make_console,
    print_json,
    print_note,
    print_path,
    print_problem,
)
from orchestration.text import ABSENT, count, exact, fixed

DEFAULT_RUNS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Calibration:
    """A calibration as the user asked for it.

    Attributes:
        request: The sweep to repeat, without ``out``.
        runs: The number of sweeps, at least 2.
        out: The folder for ``noise_floor.json``.
    """

    request: SweepRequest
    runs: int
    seed: int
    out: Path

    def sweeps(self) -> list[SweepRequest]:
        """The sweeps; only their seeds differ."""
        draw = random.Random(self.seed)  # noqa: S311 - reproducible, no secret
        # In a subfolder, so that these sweeps do not become the latest run in `out`.
        request = replace(self.request, out=self.out / CALIBRATION_FOLDER)
        return [
            replace(request, seed=draw.randrange(limits.SEED.high + 1)) for _ in range(self.runs)
        ]


def plan(
    request: SweepRequest, *, runs: int | None, fresh_seed: int, out: Path | None
) -> Calibration:
    if request.cluster.quorums is None:
        followers = request.cluster.to_spec().followers
        request = request.with_cluster(quorums=f"0,{majority_quorum(followers)}")
    return Calibration(
        request=request,
        runs=DEFAULT_RUNS if runs is None else runs,
        seed=fresh_seed if request.seed is None else request.seed,
        out=(out or DEFAULT_OUT).resolve(),
    )


def dry_run(calibration: Calibration, *, is_json: bool) -> int:
    """Print what would run and for how long; start nothing."""
    scenario = resolve(calibration.sweeps()[0], fresh_seed=0)
    for sentence in foreseen(scenario):
        print_problem(sentence)
    total_s = calibration.runs * expected_duration_s(scenario)
    content = {
        "scenario": scenario.as_dict(),
        "runs": calibration.runs,
        "seed": calibration.seed,
        "expected_duration_s": round(total_s, 1),
    }
    followers = count(scenario.cluster.followers, scenario.engine.follower_noun)
    text = (
        f"The calibration repeats one sweep {calibration.runs} times, with seed "
        f"{calibration.seed}. Each sweep runs the {scenario.workload} workload at "
        f"{exact(scenario.rate_per_s or 0)} requests/s with {followers}. It measures "
        f"k={limits.format_quorums(scenario.quorums)} in {count(scenario.trials, 'trial')} of "
        f"{exact(scenario.duration_s or 0)} s per k. The calibration will take about "
        f"{format_duration(total_s)}."
    )
    if pilot := planned_pilot(calibration.request, scenario):
        text = f"{text} {forecast(scenario, pilot)}"
    return print_plan(content, text, is_json=is_json)


def calibrate(calibration: Calibration, *, is_quiet: bool, is_json: bool) -> int:
    """Run the sweeps, store the noise floor of the completed ones, and print it."""
    path = calibration.out / FILE_NAME
    check_replaceable([path])
    if not is_quiet:
        sweep_s = expected_duration_s(resolve(calibration.sweeps()[0], fresh_seed=0))
        subject = f"the noise floor in {count(calibration.runs, 'sweep')}"
        print_note(announcement(subject, calibration.runs * sweep_s))
    with SignalGuard(watch_parent=True) as guard:
        sweeps = {
            f"Sweep {index} of {calibration.runs}": request
            for index, request in enumerate(calibration.sweeps(), 1)
        }
        # The report of each sweep is in its folder: stdout is for the noise floor.
        folders, code = sweep_all(
            sweeps, guard, ends_at=("interrupted", "failed"), is_quiet=is_quiet
        )
        all_runs = [read_run(folder) for folder in folders]
        runs = [run for run in all_runs if run.manifest.status == "complete"]
        with guard.held():
            write_index(calibration.out)
            floor = noise_floor_of(runs, calibration.seed) if len(runs) >= RUNS_NEEDED else None
            warnings = _warnings(runs, code)
            if floor is None or not floor.deviation or is_json:
                for warning in warnings:
                    print_note(str(warning))
            if floor is None or not floor.deviation:
                print_problem(
                    f"No noise floor was written. It requires at least {RUNS_NEEDED} complete "
                    "sweeps, and a k with valid results in all of them."
                )
                return code or ExitCode.UNKNOWN
            replace_file(path, _to_json(floor))
            if is_json:
                print_json(_to_json(floor).decode())
            else:
                print_document(make_console(), _document(floor, warnings))
            if not is_quiet:
                print_path("Noise floor", path)
    return code


def _warnings(runs: Sequence[Run], code: int) -> list[Caution]:
    """Explain each k without valid results in one of the runs, and the exit code."""
    reasons = {
        key.k: f"{run.manifest.run} has {values_of(trials, 'mean').reason}"
        for run in runs
        for key, trials in trials_by_configuration(run).items()
        if not values_of(trials, "mean").values
    }
    warnings = [
        Caution(f"Latency at k={k} has no noise floor, because {reason}.", "Try a lower `--rate`.")
        for k, reason in sorted(reasons.items())
    ]
    for run in runs:
        warnings += incidents(run, configurations_of(run.rows, run.manifest.ack), run.manifest.run)
    if code:
        warnings.append(Caution("A sweep was stopped or reported a problem (see above)."))
    return warnings


def _to_json(floor: NoiseFloor) -> bytes:
    """Return the content of the file, which also has each deviation as ``percent``."""
    trials = floor.conditions["trials"]
    percent = {
        k: {
            name: percent_of(Calibrated(size, len(floor.runs), trials).apart((trials, trials)))
            for name, size in deviation.items()
        }
        for k, deviation in floor.deviation.items()
    }
    fields = asdict(floor)
    del fields["is_upper_bound"]  # never true of a new calibration
    return to_json({**fields, "percent": percent})


def _document(floor: NoiseFloor, warnings: Sequence[Caution]) -> Document:
    runs = len(floor.runs)
    trials = floor.conditions["trials"]
    floors = {
        (k, name): f"{fixed(Calibrated(size, runs, trials).floor_percent((trials, trials)), 1)}%"
        for k, sizes in floor.deviation.items()
        for name, size in sizes.items()
    }
    columns = [
        Column(
            metric_name(name),
            [floors.get((k, name), ABSENT) for k in floor.deviation],
            rank=0 if name in STATISTICS else 1,
        )
        for name in dict.fromkeys(name for _, name in floors)
    ]
    return Document(
        name=CALIBRATION_FOLDER,
        sentence="Identical runs on this machine can differ by these percentages (measured in "
        f"{count(runs, 'sweep')}). `quorumeter compare` treats smaller changes as noise.",
        table=Table(columns=[Column("k", [*map(str, floor.deviation)]), *columns]),
        warnings=warnings,
    )
