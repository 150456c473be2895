"""The commands on runs, engines and histories: `report`, `compare`, `check` and more."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from __future__ import annotations

import json
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from orchestration.cli import options
from orchestration.cli.options import FOLLOWERS, Command, Parsed
from orchestration.engines.registry import ENGINES, known
from orchestration.errors import OF_VERDICT, ExitCode, UsageError, bad_value
from orchestration.spec import limits
from orchestration.spec.request import DEFAULT_OUT, SweepRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.histories.judgment import Judgment
    from orchestration.histories.operation import Operation
    from orchestration.histories.sessions import Endings


# 100 sweeps of a minute and more take hours: a larger number is most likely a typing error.
RUNS = limits.whole(2, 100)
MARGIN = limits.real(0.1, 100.0, "%, such as 5%")


@click.command(cls=Command, example="quorumeter report reports/latest")
@click.argument("run_dir", type=click.Path(path_type=Path))
@options.json
def report(run_dir: Path, *, is_json: bool) -> int:
    """Write the report of a finished run again, from the files in RUN_DIR, and print it."""
    from orchestration.experiments.measuring import Ending
    from orchestration.experiments.session import OutputOptions, report_run

    output = OutputOptions(is_quiet=is_json, is_json=is_json)
    return report_run(run_dir, Ending("complete"), output)


@click.command("runs", cls=Command, example="quorumeter runs")
@options.out
@options.json
def list_runs(out: Path | None, *, is_json: bool) -> int:
    """List all runs, the newest first, and write that list as a page: index.html."""
    from orchestration.experiments.index import print_runs

    return print_runs(out or DEFAULT_OUT, is_json=is_json)


@click.command(cls=Command, example="quorumeter compare main/reports/latest reports/latest")
@click.argument("base", type=click.Path(path_type=Path))
@click.argument("new", type=click.Path(path_type=Path))
@click.option(
    "--noise",
    "noise_path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Noise floor that `calibrate` wrote (noise_floor.json in the folder of all runs).",
)
@click.option(
    "--margin",
    "margin_percent",
    type=Parsed("PERCENT", lambda text, name: MARGIN.parse(text.removesuffix("%"), name)),
    help="Change that does not matter to you, such as 5%: figures that surely changed by less are "
    "called `no change`.",
)
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Folder to write the comparison to, as a page, JSON, Markdown and charts.",
)
@click.option(
    "--fail-on-regression",
    "fails_on_regression",
    is_flag=True,
    help="Exit with 99 if a figure got worse, and with 2 if that could not be decided.",
)
@options.json
def compare(base: Path, new: Path, **chosen: Any) -> int:
    """Compare the run in folder NEW with the one in folder BASE, and say what changed."""
    from orchestration.experiments.compare import command as compare_command

    return compare_command.compare(base, new, **chosen)


@click.command(cls=Command, example="quorumeter calibrate --k 0,3")
@click.option("--runs", type=Parsed("N", RUNS.parse), help="How many identical sweeps to run (10).")
@options.trials
@click.option("--k", "quorums", metavar="LIST", help="Write quorums to measure (0 and a majority).")
@click.option(
    "--rate",
    "rate_per_s",
    type=Parsed("PER_S", limits.RATE.parse),
    help="Requests per second (260).",
)
@options.duration
@options.followers
@options.delay
@options.delay_model
@options.out
@options.seed
@options.dry_run
@options.quiet
@options.json
def calibrate(
    runs: int | None,
    out: Path | None,
    *,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Measure this machine's noise: how much identical runs differ.

    Values in parentheses are the defaults.
    """
    from orchestration.experiments import calibrate as experiments_calibrate

    fresh_seed = secrets.randbelow(limits.SEED.high + 1)
    request = SweepRequest(**chosen)
    calibration = experiments_calibrate.plan(request, runs=runs, fresh_seed=fresh_seed, out=out)
    if is_dry_run:
        return experiments_calibrate.dry_run(calibration, is_json=is_json)
    return experiments_calibrate.calibrate(calibration, is_quiet=is_quiet, is_json=is_json)


@click.command(cls=Command, example="quorumeter advise --require 'p99<80ms and loss_events/yr<0.1'")
@click.argument("runs", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--leader-failures-per-year",
    "failures_per_year",
    type=Parsed("N", limits.FAILURES.parse),
    default="2",
    show_default=True,
    help="How often your leader is lost.",
)
@click.option(
    "--writes-per-s",
    type=Parsed("PER_S", limits.RATE.parse),
    help="Write rate of your application, to which lost writes are scaled. With a run of "
    "`saturate`, a k also has to sustain it.",
)
@click.option(
    "--require",
    metavar="TEXT",
    help="Requirements on a write quorum, joined by `and`: mean, p50, p95, p99 and outage (with ms "
    "or s), rate (with /s), loss_events/yr, further_losses.",
)
@options.out
@options.quiet
@options.json
def advise(
    runs: tuple[Path, ...],
    failures_per_year: float,
    writes_per_s: float | None,
    require: str | None,
    out: Path | None,
    *,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Say which write quorum to take: what each costs, and what it buys, on one page.

    RUNS are the folders of a `quorumeter sweep` and a `quorumeter chaos` for each engine, and of
    `quorumeter saturate` for the highest rates (the newest runs). The exit code is 0 if a k meets
    the requirements, 99 if none does, and 2 if that is not known yet.
    """
    from orchestration.experiments.advise import command as advise_command
    from orchestration.experiments.advise.results import Conditions, parse

    conditions = Conditions(
        failures_per_year=failures_per_year,
        writes_per_s=writes_per_s,
        requirements=parse(require, "--require") if require else (),
    )
    root = (out or DEFAULT_OUT).resolve()
    return advise_command.run(runs, root, conditions, is_quiet=is_quiet, is_json=is_json)


@click.command(cls=Command, example="quorumeter engines")
@options.json
def engines(*, is_json: bool) -> int:
    """List the stores that can be measured, and whether they can start here."""
    from rich import box
    from rich.table import Table

    from orchestration.engines.servers.programs import availability
    from orchestration.system.terminal import make_console, print_json

    found = {engine.name: availability(engine) for engine in ENGINES.values()}
    if is_json:
        result = {
            name: {**one._asdict(), "can_start": not one.why_not} for name, one in found.items()
        }
        print_json(f"{json.dumps(result, indent=2)}\n")
        return 0
    table = Table("engine", "what it is", "swept", "can start here", box=box.SIMPLE_HEAD)
    for engine in ENGINES.values():
        one = found[engine.name]
        what = one.why_not or " ".join(filter(None, ["yes", one.version, one.program]))
        axis = "--k" if engine.axis == "k" else "--size"
        table.add_row(engine.name, engine.title, axis, what)
    make_console().print(table)
    return 0


def _engine_names(text: str, name: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(text.replace(" ", "").split(",")))
    for one in names:
        if known(one) is None or one not in ENGINES:
            raise UsageError(f"{name}: there is no engine {one!r}; there are {', '.join(ENGINES)}.")
    return names


@click.command(
    name="compare-engines", cls=Command, example="quorumeter compare-engines --engines kv,postgres"
)
@click.argument("runs", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--engines",
    "names",
    type=Parsed("LIST", _engine_names),
    help="Engines to sweep, such as kv,postgres (all that can start here).",
)
@click.option("--k", "quorums", metavar="LIST", help="Write quorums, where k can be chosen.")
@click.option("--followers", type=FOLLOWERS, help="Number of followers of each engine (2).")
@options.trials
@options.warmup
@options.duration
@options.rate
@options.users
@options.delay
@options.out
@options.seed
@options.dry_run
@options.quiet
@options.json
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
    """Show what each k costs on several engines, on one page.

    It sweeps one engine after the other, or with RUNS compares finished sweeps, given by their
    folders. Values in parentheses are the defaults.
    """
    from orchestration.experiments import engines as engines_command

    root = (out or DEFAULT_OUT).resolve()
    if runs:
        if is_dry_run or names is not None or any(one is not None for one in chosen.values()):
            raise UsageError("RUNS were measured already: leave out the options for measuring.")
        return engines_command.compare(runs, root, is_quiet=is_quiet, is_json=is_json)
    order = engines_command.EnginesOrder(
        request=SweepRequest(**chosen),
        engines=names,
        seed=secrets.randbelow(limits.SEED.high + 1) if seed is None else seed,
        out=root,
    )
    if is_dry_run:
        return engines_command.dry_run(order, is_json=is_json)
    return engines_command.run(order, is_quiet=is_quiet, is_json=is_json)


_SHOWN_OPERATIONS = 20
NS_PER_MS = 1e6
_CHARTS = (".png", ".svg")


def _chart_file(text: str, name: str) -> Path:
    if not text.lower().endswith(_CHARTS):
        raise bad_value(name, text, f"a file that ends in {' or '.join(_CHARTS)}")
    return Path(text)


@click.command(cls=Command, example="quorumeter check history.jsonl")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option(
    "--model",
    type=click.Choice(["linearizable", "serializable", "session"]),
    default="linearizable",
    show_default=True,
    help="What the store promises. linearizable: each key is one register; serializable: so are "
    "all keys together (needs positions); session: no client reads older values than before.",
)
@click.option(
    "--steps",
    type=Parsed("N", limits.SEARCH_STEPS.parse),
    help="Steps of the search after which the verdict is unknown (1000000, some ten seconds; more "
    "for a history of more than 100,000 operations).",
)
@click.option(
    "--initial",
    metavar="VALUE",
    help="Value of each register at the start, such as 0 (none).",
)
@click.option(
    "--save-as",
    "copy",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Also write the history to a file: as Jepsen's EDN if its name ends in .edn.",
)
@click.option(
    "--chart",
    type=Parsed("FILE", _chart_file),
    help="Also draw the operations that contradict each other, with those around them, or else the "
    "first operations, to a .png or .svg file.",
)
@click.option("--quiet", "is_quiet", is_flag=True, help="Only say why the exit code is not 0.")
@options.json
def check(
    file: Path,
    model: str,
    steps: int | None,
    initial: str | None,
    copy: Path | None,
    chart: Path | None,
    *,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Judge a history: the operations that clients sent to a store, and their outcomes.

    FILE has one operation per line, or is a register history of Jepsen; docs/histories.md describes
    both. - is standard input. The exit code is 0 if the history is valid, 1 if it violates the
    store's promise, 2 if that is unknown.
    """
    from orchestration.histories.files import read, write_history
    from orchestration.histories.judgment import Model, hints, judge, parse_value
    from orchestration.histories.operation import HistoryError
    from orchestration.system.terminal import tell

    try:
        history = read(file)
        operations = history.operations
        if copy is not None:
            write_history(copy, operations)
    except HistoryError as error:
        raise UsageError(str(error)) from error
    start = None if initial is None else parse_value(initial)
    found = judge(operations, Model(model), steps, start)
    sentence = f"{found.verdict.capitalize()}: {found.reason}{_advice(found)}."
    notes = [*history.notes]
    if found.witness:
        notes += hints(operations, found.witness)
        notes += [f"fields ignored: {', '.join(history.ignored)}"] if history.ignored else []
    code = OF_VERDICT[found.verdict]
    if code is not ExitCode.OK:
        tell(sentence)
    if code is not ExitCode.OK or not is_quiet:
        for note in notes:
            tell(f"{note[0].upper()}{note[1:]}.")
    if is_json:
        _print_json(found, sentence, notes, model, len(operations))
    elif not is_quiet:
        _print(found, sentence)
    if chart is not None and operations:
        _draw(chart, operations, found, sentence, footnote=file.name)
    return code


def _advice(found: Judgment) -> str:
    """How to search longer, if that may help."""
    from orchestration.histories.register import RegisterFindings

    findings = found.findings
    if found.verdict != "unknown" or not isinstance(findings, RegisterFindings):
        return ""
    more = min(10 * findings.steps, limits.SEARCH_STEPS.high)
    return f"; --steps {more} searches longer" if findings.undecided else ""


def _draw(
    path: Path, operations: Sequence[Operation], found: Judgment, sentence: str, footnote: str
) -> None:
    from orchestration.histories.judgment import window
    from orchestration.histories.sessions import first_loss
    from orchestration.report import charts as report_charts
    from orchestration.report import history_chart

    witness = found.contradiction or first_loss(operations, found.endings)
    shown = witness.operations if witness else []
    figure = history_chart.draw(window(operations, shown), shown, sentence, footnote)
    to_bytes = report_charts.to_png if path.suffix.lower() == ".png" else report_charts.to_svg
    path.write_bytes(to_bytes(figure))


def _print(found: Judgment, sentence: str) -> None:
    from orchestration.system.terminal import make_console

    stdout = make_console()
    if found.verdict == "valid":
        stdout.print(sentence, soft_wrap=True)
    if found.witness:
        _print_witness(found.witness)
    for one in _about_writes(found.endings):
        stdout.print(one, soft_wrap=True)


def _print_witness(operations: Sequence[Operation]) -> None:
    """Print contradicting operations in order of time."""
    from rich import box
    from rich.table import Column, Table

    from orchestration.histories.operation import did, named
    from orchestration.system.terminal import make_console, print_whole
    from orchestration.text import decimals_apart

    shown = operations[-_SHOWN_OPERATIONS:]
    start_ns = operations[0].start_ns
    moments = {one.start_ns for one in shown} | {one.end_ns for one in shown if one.end_ns}
    decimals = decimals_apart([(one - start_ns) / NS_PER_MS for one in moments], least=3)
    begin, end = Column("begin ms", justify="right"), Column("end ms", justify="right")
    table = Table("process", "what it did", "where", begin, end, box=box.SIMPLE_HEAD)
    for one in shown:
        began, ended = (
            "never" if moment is None else f"{(moment - start_ns) / NS_PER_MS:.{decimals}f}"
            for moment in (one.start_ns, one.end_ns)
        )
        table.add_row(str(one.process), did(one), named(one.key), began, ended)
    stdout = make_console()
    print_whole(stdout, table)
    if len(operations) > _SHOWN_OPERATIONS:
        stdout.print(f"These are the last {_SHOWN_OPERATIONS} of {len(operations):,} operations.")


def _about_writes(endings: Endings) -> list[str]:
    """Return sentences on lost writes, and on those with an unknown outcome."""
    from orchestration.histories.judgment import lost

    sentences = []
    most = _greatest_loss(endings)
    if most is not None:
        sentences.append(
            f"By the final reads {lost(endings)}; the true share is at most {most:.2%} (95% "
            "confidence, if losses are independent)."
        )
    if endings.happened + endings.absent + endings.open:
        sentences.append(
            f"Writes with an unknown outcome: {endings.happened:,} happened, {endings.absent:,} "
            f"left no trace, and {endings.open:,} may have happened."
        )
    return sentences


def _greatest_loss(endings: Endings) -> float | None:
    """Upper bound of the share of lost writes; None if no write was judged."""
    from orchestration.analysis.stats import greatest_share

    return greatest_share(len(endings.lost), endings.judged) if endings.judged else None


def _print_json(
    found: Judgment, sentence: str, notes: Sequence[str], model: str, operations: int
) -> None:
    from orchestration.runs.folder import to_json
    from orchestration.system.terminal import print_json

    findings, endings = found.findings._asdict(), found.endings._asdict()
    del findings["verdict"], findings["witness"], endings["unwritten"]
    result = {
        "schema": 1,
        "verdict": found.verdict,
        "sentence": sentence,
        "notes": notes,
        "model": model,
        "operations": operations,
        "reads": findings,
        "writes": {
            **endings,
            "lost": len(found.endings.lost),
            "lost_share_at_most": _greatest_loss(found.endings),
        },
        "witness": found.witness,
    }
    print_json(to_json(result).decode())
