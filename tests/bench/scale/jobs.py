"""What the part ``scale`` times: each command, with each dimension of its input that can grow."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.bench.histories import write_history
from tests.bench.scale import failovers, files, sweeps

# These generate load or inject faults, so their options decide how long they take.
MEASURING = (
    "sweep",
    "chaos",
    "drill",
    "rehearse",
    "saturate",
    "estimate",
    "web",
    "reproduce",
    "calibrate",
    "worker",
)
# These need a running cluster, and are timed with the store's routes.
WITH_CLUSTER = ("up", "status", "node", "failover", "watch", "parity", "down")


class Dimension(NamedTuple):
    """A way in which the input of a command grows.

    Attributes:
        unit: What the size counts.
        usual: The usual size.
        write: Writes an input, given its path, a seed and its size. None if the size is an option.
    """

    unit: str
    usual: int
    write: Callable[[Path, int, int], None] | None = None


class Job(NamedTuple):
    """A command line.

    Attributes:
        arguments: ``{input}`` stands for an input of the dimension, ``{other}`` for one from
            another seed, ``{size}`` for their size, and ``{root}`` for the project's folder.
        dimension: None if nothing makes the command's work grow.
    """

    name: str
    arguments: str
    dimension: Dimension | None = None

    @property
    def command(self) -> str:
        return self.arguments.split()[0]


def _dimension(unit: str, usual: int, write: Callable[..., None], parameter: str) -> Dimension:
    return Dimension(unit, usual, lambda path, seed, size: write(path, seed, **{parameter: size}))


def _write_sweep_and_chaos(root: Path, seed: int, *, faults: int) -> None:
    files.write_runs(root, seed, runs=1, examples=(files.ZONES_SWEEP,))
    failovers.write_chaos(root / "chaos" / "20270101T000000Z", seed, faults=faults)


def _write_repeated_drill(folder: Path, seed: int, *, outages: int) -> None:
    failovers.write_drill(folder, seed, outages=outages, duration_s=15 * (outages + 1))


TRIALS = _dimension("trials", 25, sweeps.write_sweep, "trials")
DURATION = _dimension("s per trial", 18, sweeps.write_sweep, "duration_s")
NAMES = _dimension("request names", 10, sweeps.write_custom_sweep, "names")
SEARCH_DURATION = _dimension("s per trial", 4, sweeps.write_search, "duration_s")
FAULTS = _dimension("faults", 30, failovers.write_chaos, "faults")
ADVISED_FAULTS = _dimension("faults", 30, _write_sweep_and_chaos, "faults")
DRILL_DURATION = _dimension("s", 36, failovers.write_drill, "duration_s")
OUTAGES = _dimension("outage", 1, _write_repeated_drill, "outages")
DRILL_REQUESTS = _dimension("requests", 2_000, failovers.write_drill, "requests")
REHEARSED_REQUESTS = _dimension("requests", 2_000, failovers.write_rehearsal, "requests")
RUNS = _dimension("runs", 10, files.write_runs, "runs")
LOCAL_RUNS = _dimension("runs", 10, partial(files.write_runs, examples=files.STORED_LOCAL), "runs")
OPERATIONS = _dimension("operations", 10_000, write_history, "operations")
PINGS = _dimension("pings", 864, files.write_ping_output, "pings")

COMPARE = "compare {input} {other} --out comparison"
APPLICATION = "--app ./serve -f {root}/locustfiles/http_user.py -H http://127.0.0.1:3000"

JOBS = (
    Job("report, sweep", "report {input}", TRIALS),
    Job("report, sweep", "report {input}", DURATION),
    Job("report, sweep", "report {input}", NAMES),
    Job("report, saturate", "report {input}", SEARCH_DURATION),
    Job("report, chaos", "report {input}", FAULTS),
    Job("report, drill", "report {input}", DRILL_DURATION),
    Job("report, drill", "report {input}", OUTAGES),
    Job("report, drill", "report {input}", DRILL_REQUESTS),
    Job("report, rehearsal", "report {input}", REHEARSED_REQUESTS),
    Job("report, estimate", "report examples/estimate"),
    Job("compare, sweeps", COMPARE, TRIALS),
    Job("compare, sweeps", COMPARE, DURATION),
    Job("compare, sweeps", COMPARE, NAMES),
    Job("compare, drills", COMPARE, OUTAGES),
    Job("compare, rehearsals", COMPARE, REHEARSED_REQUESTS),
    Job("compare-engines", "compare-engines {input} {other}", TRIALS),
    Job("advise, sweep", "advise {input}", TRIALS),
    Job("advise, sweep", "advise {input}", NAMES),
    Job("advise, chaos", "advise --out {input}", ADVISED_FAULTS),
    Job("advise, drill", "advise {input}", DRILL_DURATION),
    Job("advise, local", "advise --out {input}", LOCAL_RUNS),
    Job("advise, mixed", "advise --out {input}", RUNS),
    Job("runs", "runs --out {input}", RUNS),
    Job("check", "check {input}", OPERATIONS),
    Job("check, session", "check {input} --model session", OPERATIONS),
    Job("predict", "predict --followers 2 --delay {input}", PINGS),
    Job("predict, 20 followers", "predict --followers 20"),
    Job("sweep --dry-run", "sweep --dry-run --trials {size}", Dimension("trials per k", 5)),
    Job("chaos --dry-run", "chaos --dry-run --kills {size}", Dimension("faults per k", 10)),
    Job("calibrate --dry-run", "calibrate --dry-run --trials {size}", Dimension("trials per k", 5)),
    Job("saturate --dry-run", "saturate --dry-run"),
    Job("compare-engines --dry-run", "compare-engines --dry-run --engines kv,postgres"),
    Job("drill --dry-run", "drill --dry-run postgresql://app@127.0.0.1:5432/shop"),
    Job("rehearse --dry-run", f"rehearse --dry-run {APPLICATION}"),
    Job("reproduce, the list", "reproduce"),
    Job("engines", "engines"),
    Job("--help", "--help"),
    Job("sweep --help", "sweep --help"),
)
