"""The commands on runs, engines and histories: `report`, `compare`, `check` and more."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

import json
import os
from pathlib import Path
from typing import Any, override

import click

from orchestration.cli import cluster_options, options
from orchestration.cli.command import Option, command, warn
from orchestration.cli.options import Choice, Parsed
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.request import DEFAULT_OUT, SweepRequest
from orchestration.engines.interface.registry import all_engines, load_plugins
from orchestration.errors import UsageError, bad_value
from orchestration.text import series

# 100 sweeps of a minute or more each take hours, so a larger number is probably a typo.
RUNS = limits.whole(2, 100)
MARGIN = limits.real(0.1, 100.0, "percent, such as 5%")


class _RunFolder(click.Path):
    """The folder of a run. Its report stands for it, because a browser shows that path."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Path:
        path = Path(os.fsdecode(super().convert(value, param, ctx)))
        if not path.is_file():
            return path
        if path.name == "report.html" and path.with_name("manifest.json").is_file():
            return path.parent
        raise UsageError(f"{path} is a file. Pass the folder of a run, such as reports/latest.")


RUN_FOLDER = _RunFolder()


@command(
    examples={"quorumeter report": "Show the results of the latest run."},
    groups={"Options": (options.json,)},
    is_batch=True,
)
@click.argument("run_dir", type=RUN_FOLDER, required=False)
def report(run_dir: Path | None, *, is_json: bool) -> int:
    """Print the results of a run, and rebuild its report.

    The command reads the data in RUN_DIR, by default reports/latest. It measures nothing.
    """
    from orchestration.runner.outcome import RunOutcome
    from orchestration.runner.output import OutputOptions, report_run, report_running
    from orchestration.runs.lock import is_running

    output = OutputOptions(is_quiet=is_json, is_json=is_json)
    folder = run_dir or _latest_run()
    if is_running(folder):
        return report_running(folder, output)
    return report_run(folder, RunOutcome("complete"), output)


def _latest_run() -> Path:
    """Return the folder of the latest run, and say which it is."""
    from orchestration.runs.latest import LATEST_NAME, find_latest
    from orchestration.system.terminal import print_note

    latest = DEFAULT_OUT / LATEST_NAME
    if not latest.is_dir():
        raise UsageError(
            f"There is no latest run, because {latest} does not exist. Pass the folder of a run "
            "(`quorumeter runs` lists them), or start one with `quorumeter sweep`."
        )
    folder, doubt = find_latest(DEFAULT_OUT)
    print_note(f"The latest run is {folder}. {doubt}".rstrip())
    return folder


@command(
    "runs",
    examples={"quorumeter runs": "List the runs in the folder reports."},
    groups={"Options": (options.out, options.json)},
    is_batch=True,
)
def list_runs(out: Path | None, *, is_json: bool) -> int:
    """List all runs and comparisons, newest first.

    The command also writes the list to index.html in the folder that holds the runs.
    """
    from orchestration.runner.index import print_runs

    return print_runs(out or DEFAULT_OUT, is_json=is_json)


@command(
    examples={
        "quorumeter compare main/reports/latest reports/latest": (
            "Compare your latest run with one from another checkout."
        ),
        "quorumeter compare base new --margin 5% --fail-on-regression": (
            "Fail a CI job if the new run is worse."
        ),
    },
    groups={
        "Options": (
            Option(
                "--fail-on-regression",
                "fails_on_regression",
                is_flag=True,
                help="Exit with code 99 if a metric got worse, and with code 2 if the comparison "
                "is inconclusive, or a metric looks over 25% worse.",
            ),
            Option(
                "--margin",
                "margin_percent",
                type=Parsed(
                    "PERCENT", lambda text, name: MARGIN.parse(text.removesuffix("%"), name)
                ),
                help="Largest change that does not matter to you, such as 5%. A metric is reported "
                "as `no change` if its whole confidence interval is within this margin, which "
                "requires a noise floor of the built-in store. For drills, the default is 25%.",
            ),
            Option(
                "--noise",
                "noise_path",
                type=click.Path(path_type=Path),
                metavar="FILE",
                help="Noise floor that `quorumeter calibrate` measured for the built-in store. "
                "Default: noise_floor.json in the folder that holds the runs.",
            ),
            Option(
                "--out",
                type=options.FOLDER,
                metavar="DIR",
                help="Also write the comparison to DIR as HTML, Markdown, JSON and charts.",
            ),
            options.json,
        )
    },
    is_batch=True,
)
@click.argument("base", type=RUN_FOLDER)
@click.argument("new", type=RUN_FOLDER)
def compare(base: Path, new: Path, **chosen: Any) -> int:
    """Compare two runs, and show what changed.

    BASE and NEW are the folders of two sweeps, two drills or two rehearsals.
    """
    from orchestration.decide.compare import command as compare_command

    return compare_command.compare(base, new, **chosen)


@command(
    examples={"quorumeter calibrate --k 0,3": "Measure the noise at k=0 and k=3."},
    usual=("--runs", "--trials", "--duration", "--rate", "--k", "--followers", "--delay", "--out"),
    groups={
        "Trials": (
            Option(
                "--runs",
                type=Parsed("N", RUNS.parse),
                help="Number of identical sweeps. Default: 10.",
            ),
            options.trials,
            options.duration,
            options.rate,
            options.seed,
        ),
        "Cluster": (
            cluster_options.quorums("0, and the k that makes a majority of the nodes"),
            *cluster_options.layout(delay="0:100"),
            cluster_options.delay_model("independent"),
        ),
        "Output": (options.dry_run, options.out, options.json, options.quiet),
    },
)
@cluster_options.with_cluster
def calibrate(
    runs: int | None,
    out: Path | None,
    *,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Measure how much identical runs differ on this machine.

    The command repeats a sweep of the built-in store, and saves the variation between the runs as a
    noise floor. `quorumeter compare` uses it to distinguish real changes from noise.
    """
    from orchestration.decide import calibrate as calibrate_command

    request = SweepRequest(**chosen)
    calibration = calibrate_command.plan(
        request, runs=runs, fresh_seed=limits.random_seed(), out=out
    )
    if is_dry_run:
        return calibrate_command.dry_run(calibration, is_json=is_json)
    return calibrate_command.calibrate(calibration, is_quiet=is_quiet, is_json=is_json)


@command(
    examples={
        "quorumeter advise": "Recommend a k based on the latest runs.",
        'quorumeter advise --require "p99<80ms and loss_events/yr<0.1"': (
            "Require p99 below 80 ms, and data loss less than once in ten years."
        ),
    },
    groups={
        "Your deployment": (
            Option(
                "--scenario",
                metavar="FILE",
                help="Read the rate and the requirements from a TOML file. Options override it.",
            ),
            Option(
                "--require",
                metavar="TEXT",
                multiple=True,
                help="Requirements that k must meet, joined by `and`. Each compares one of the "
                "metrics below with a limit. Can be repeated.",
            ),
            Option(
                "--writes-per-s",
                type=options.RATE,
                help="Write rate of your application, used to calculate the number of lost writes. "
                "With your own workload or a `saturate` run, k must also sustain this rate, in "
                "that workload's tasks or requests per second.",
            ),
            Option(
                "--leader-failures-per-year",
                "failures_per_year",
                type=Parsed("N", limits.FAILURES.parse),
                default="2",
                help="How often you expect the leader to fail. Default: 2.",
            ),
        ),
        "Output": (options.out, options.json, options.quiet),
    },
    terms={
        "Metrics for --require": {
            "mean, p50, p95, p99": "Any latency that `sweep --threshold` accepts. Without `of`, "
            "it also applies to the request that slows most, as in p99<80ms.",
            "errors": "Failed requests in the sweep, as in errors<1%.",
            "rate": "Maximum throughput, as in rate>2000/s.",
            "downtime": "The database's longest downtime (RTO) in drills or chaos "
            "runs, as in downtime<5s.",
            "app_downtime": "The application's longest downtime in drills, as in app_downtime<30s.",
            "outage": "The longer of these two, as in outage<30s.",
            "lost": "Acknowledged writes lost in failover tests. A limit above 0 permits a k that "
            "loses data, as in lost<100.",
            "rpo": "The period whose writes a failover lost, as in rpo<1s.",
            "app_errors": "The application's failed requests in drills, as in app_errors<100.",
            "app_lost": "The application's lost or partly stored writes, as in app_lost=0.",
            "app_duplicates": "Those that it stored twice, as in app_duplicates=0.",
            "loss_events/yr": "Failovers with data loss per year, as in loss_events/yr<0.1.",
            "further_losses": "Followers that can fail together with the leader without data "
            "loss, as in further_losses>=1.",
        }
    },
    is_batch=True,
)
@click.argument("runs", nargs=-1, type=RUN_FOLDER)
def advise(
    runs: tuple[Path, ...],
    failures_per_year: float,
    writes_per_s: float | None,
    require: tuple[str, ...],
    out: Path | None,
    *,
    scenario: str | None,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Recommend a write quorum based on your runs.

    The command writes a one-page memo that weighs latency against data loss. A `sweep` or an
    `estimate` gives the cost. Drills and `chaos` runs give data loss and downtime, and a `saturate`
    run adds throughput. RUNS are the folders of these runs, or the one folder that was their --out.
    By default, the latest runs are used.

    The command exits with code 0 if some k meets the requirements, 99 if none does or the
    application failed at that k, and 2 if the runs are not sufficient to decide.
    """
    from orchestration.config.scenario_file import read_scenario
    from orchestration.decide.advise import command as advise_command
    from orchestration.decide.advise.choice.requirements import parse
    from orchestration.decide.advise.summary import Conditions

    in_file = SweepRequest() if scenario is None else read_scenario(scenario)
    conditions = Conditions(
        failures_per_year=failures_per_year,
        writes_per_s=writes_per_s or in_file.rate_per_s,
        is_scenarios_rate=bool(in_file.rate_per_s and not writes_per_s),
        requirements=tuple(limit for text in require if text for limit in parse(text, "--require")),
    )
    return advise_command.run(
        runs,
        out,
        conditions,
        in_file,
        scenario_file=scenario or "",
        is_quiet=is_quiet,
        is_json=is_json,
    )


@command(
    examples={"quorumeter engines": "See which values of --engine work on this machine."},
    groups={"Options": (options.json,)},
)
def engines(*, is_json: bool) -> int:
    """List the supported databases, and which are installed.

    For a database that cannot start on this machine, the list says what is missing.
    """
    from rich import box
    from rich.table import Table

    from orchestration.engines.base.programs import availability
    from orchestration.system.terminal import make_console, print_json

    for problem in load_plugins().values():
        warn(problem)
    states = {name: availability(engine) for name, engine in all_engines().items()}
    if is_json:
        result = {
            name: {**state._asdict(), "can_start": not state.why_not}
            for name, state in states.items()
        }
        print_json(f"{json.dumps(result, indent=2)}\n")
        return 0
    table = Table("Engine", "Description", "Sweep varies", "Installed", box=box.SIMPLE_HEAD)
    table.columns[-1].overflow = "fold"  # a truncated path or command would be useless
    for engine in all_engines().values():
        state = states[engine.name]
        details = ", ".join(filter(None, [state.version, state.program]))
        installed = f"Yes: {details}" if details else "Yes"
        axis = "--k" if engine.axis == "k" else "--size"
        table.add_row(
            engine.name, engine.title, axis, f"No. {state.why_not}" if state.why_not else installed
        )
    make_console().print(table)
    return 0


def _engine_names(text: str, name: str) -> tuple[str, ...]:
    engine = limits.Choice(tuple(all_engines()))
    return tuple(dict.fromkeys(engine.parse(word.strip(), name) for word in text.split(",")))


@command(
    "compare-engines",
    examples={
        "quorumeter compare-engines --engines kv,postgres": (
            "Compare the built-in store with PostgreSQL."
        )
    },
    usual=(
        "--engines",
        "--k",
        "--followers",
        "--delay",
        "--trials",
        "--duration",
        "--rate",
        "--users",
        "--dry-run",
    ),
    groups={
        "Clusters": (
            Option(
                "--engines",
                "names",
                type=Parsed("LIST", _engine_names),
                help="Databases to measure, such as postgres,mysql. kv is the built-in store. "
                "Default: all that are installed.",
            ),
            cluster_options.quorums(),
            *cluster_options.layout(followers="2", delay="0"),
        ),
        "Trials": (
            options.trials,
            options.duration,
            options.warmup,
            options.rate,
            options.users,
            options.seed,
        ),
        "Output": (options.dry_run, options.out, options.json, options.quiet),
    },
)
@click.argument("runs", nargs=-1, type=RUN_FOLDER)
@cluster_options.with_cluster
def compare_engines(
    runs: tuple[Path, ...],
    names: tuple[str, ...] | None,
    out: Path | None,
    seed: int | None,
    *,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Compare the latency of each k across databases.

    The command runs a sweep of each engine in turn, and shows the results on one page. To compare
    finished sweeps instead, pass their folders as RUNS.

    The command exits with the code of the worst outcome among its sweeps, or with code 2 if no run
    has a valid latency.
    """
    from orchestration.decide import compare_engines as engines_command

    root = (out or DEFAULT_OUT).resolve()
    if runs:
        is_described = chosen.pop("cluster") != ClusterRequest()
        if (
            is_dry_run
            or is_described
            or any(value is not None for value in (names, seed, *chosen.values()))
        ):
            raise UsageError(
                "The runs in RUNS have already been measured, so options that control a "
                "measurement do not apply. Omit those options, or omit RUNS to measure again."
            )
        return engines_command.compare(runs, root, is_quiet=is_quiet, is_json=is_json)
    engines_options = engines_command.EnginesOptions(
        request=SweepRequest(**chosen),
        engines=names,
        seed=limits.random_seed() if seed is None else seed,
        out=root,
    )
    if is_dry_run:
        return engines_command.dry_run(engines_options, is_json=is_json)
    return engines_command.run(engines_options, is_quiet=is_quiet, is_json=is_json)


_CHARTS = (".png", ".svg")
_MODELS = {
    "linearizable": "Each key behaves like a single copy that is updated in real-time order.",
    "serializable": "All keys together behave that way (strict serializability). The history "
    "must include log positions.",
    "session": "No client reads an older value than it has already seen.",
}


def _chart_file(text: str, name: str) -> Path:
    if not text.lower().endswith(_CHARTS):
        raise bad_value(name, text, f"a file name that ends in {series(_CHARTS, 'or')}")
    return Path(text)


@command(
    examples={
        "quorumeter check history.jsonl": "Check that each key is linearizable.",
        "quorumeter check history.edn --chart violation.png": (
            "Check a Jepsen history, and draw any violation."
        ),
    },
    groups={
        "Check": (
            Option(
                "--model",
                type=Choice(_MODELS),
                default="linearizable",
                metavar="NAME",
                help=f"Consistency model: {series(_MODELS, 'or')}. See the list below. Default: "
                "linearizable.",
            ),
            Option(
                "--initial",
                metavar="VALUE",
                help="Initial value of every key, such as 0. By default, keys start without a "
                "value.",
            ),
            Option(
                "--steps",
                type=Parsed("N", limits.SEARCH_STEPS.parse),
                help="Give up after N search steps, and report the result as unknown. Default: "
                "1000000 (about 10 s), or more for a history of over 100,000 operations.",
            ),
        ),
        "Output": (
            Option(
                "--chart",
                type=Parsed("FILE", _chart_file),
                help="Draw the conflicting operations and those around them to a .png or .svg "
                "file. If there is no conflict, draw the first operations.",
            ),
            Option(
                "--save-as",
                "copy",
                type=options.FILE,
                help="Also write the history to FILE. A name that ends in .edn selects Jepsen's "
                "format.",
            ),
            options.json,
            Option(
                "--quiet", "is_quiet", is_flag=True, help="Print nothing if the history is valid."
            ),
        ),
    },
    terms={"Consistency models": _MODELS},
    is_batch=True,
)
@click.argument("file", type=options.FILE)
def check(file: Path, **chosen: Any) -> int:
    """Check a history of operations for consistency violations.

    A history records the operations that clients sent to a database, and their outcomes. FILE is
    either JSON Lines with one operation per line, or a Jepsen register history.
    docs/guides/histories.md describes both formats. Pass - to read standard input.

    The command exits with code 0 if the history is valid, 1 if it violates the consistency model,
    and 2 if the result is unknown.
    """
    from orchestration.failover import check as check_command

    return check_command.check(file, **chosen)
