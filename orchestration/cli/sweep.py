"""The commands that measure: `sweep`, `saturate`, and `worker` for a share of a sweep's load."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from __future__ import annotations

import os
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from orchestration.cli import options
from orchestration.cli.options import Command, Parsed, old_words, tell_old_words
from orchestration.engines import registry
from orchestration.errors import UsageError
from orchestration.spec import limits
from orchestration.spec.request import (
    Address,
    SweepRequest,
    parse_acks,
    parse_address,
    with_environment,
)
from orchestration.spec.scenario import WORKLOADS

if TYPE_CHECKING:
    from orchestration.engines.registry import Ack

# The options that --resume allows beside itself change only what is printed and kept. All others
# would change what is measured, but the trials of one run must be alike.
BESIDE_RESUME = {"resume_dir", "is_strict", "is_quiet", "is_json", "has_locust_html"}


@click.command(cls=Command, example="quorumeter sweep --k 0,3 --threshold 'p99 < 150ms at k=3'")
@options.scenario
@click.option(
    "--resume",
    "resume_dir",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Folder of a run that was stopped: measure its missing trials, with its own settings.",
)
@click.option(
    "--workload",
    type=click.Choice(WORKLOADS),
    help="Kind of load (writes). seed: 100 writes to 10 keys, 10 at a time.",
)
@options.quorums
@click.option(
    "--size",
    "sizes",
    metavar="LIST",
    hidden=all(engine.axis == "k" for engine in registry.ENGINES.values()),
    help="Cluster sizes to measure, for a store whose quorum is always a majority (1,3,5).",
)
@click.option(
    "--quick",
    "is_quick",
    is_flag=True,
    help="Measure every k with one run at k=0, in 20 s: the leader sees how long each would wait.",
)
@options.trials
@options.warmup
@options.duration
@options.rate
@options.users
@options.load
@options.followers
@options.delay
@options.delay_model
@options.engine
@options.place
@click.option(
    "--ack",
    "acks",
    type=Parsed("LIST", parse_acks),
    help="When nodes acknowledge: with the write in memory, after an fsync, or a list of both to "
    "compare; some engines have more kinds (the engine's first).",
)
@click.option(
    "--durable",
    is_flag=True,
    help="Measure what the disk costs: short for --ack memory,fsync.",
)
@options.settings
@options.processes
@click.option(
    "--workers",
    type=Parsed("N", limits.PROCESSES.parse),
    help="Number of load processes to start here as separate workers (none).",
)
@click.option(
    "--expect-workers",
    "expected_workers",
    type=Parsed("N", limits.PROCESSES.parse),
    help="Number of workers that you start with `quorumeter worker HOST`, here or on other "
    "machines (none).",
)
@click.option(
    "--master-bind",
    type=Parsed("ADDRESS", parse_address),
    help="Address at which workers on other machines reach this one (127.0.0.1: none do). Ports "
    "5557 and 5558 there ask for no password.",
)
@options.pin
@click.option(
    "--threshold",
    "thresholds",
    multiple=True,
    metavar="TEXT",
    help="Objective such as 'p99 < 50ms at k=3'; exit code 99 if it is breached. Repeatable.",
)
@options.deployment
@options.out
@options.label
@options.seed
@click.option("--strict", "is_strict", is_flag=True, help="Exit with 2 if any cell is not ok.")
@options.dry_run
@options.locust_html
@options.quiet
@options.json
def sweep(
    scenario_name: str | None,
    resume_dir: Path | None,
    *,
    is_strict: bool,
    is_dry_run: bool,
    has_locust_html: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Measure the response time at every write quorum, and write a report.

    Values in parentheses are the defaults.
    """
    from orchestration.experiments.session import OutputOptions
    from orchestration.experiments.sweep import command as sweep_command

    output = OutputOptions(
        is_quiet=is_quiet,
        is_json=is_json,
        is_strict=is_strict,
        has_locust_html=has_locust_html,
    )
    if resume_dir is not None:
        _refuse_beside_resume()
        return sweep_command.resume(resume_dir, output)
    request = _request(scenario_name, chosen)
    fresh_seed = secrets.randbelow(limits.SEED.high + 1)
    if is_dry_run:
        return sweep_command.dry_run(request, fresh_seed=fresh_seed, is_json=is_json)
    return sweep_command.sweep(request, output, fresh_seed=fresh_seed)


def _refuse_beside_resume() -> None:
    """Refuse options beside --resume that would change what is measured, even to their default."""
    context = click.get_current_context()
    chosen = [
        param.opts[0]
        for param in context.command.params
        if param.name not in BESIDE_RESUME
        and context.get_parameter_source(param.name or "") is ParameterSource.COMMANDLINE
    ]
    if chosen:
        raise UsageError(f"--resume keeps the run's own settings: leave out {', '.join(chosen)}.")


def _request(scenario_name: str | None, chosen: dict[str, Any]) -> SweepRequest:
    """Combine options, scenario file and environment, in this order of precedence."""
    if chosen.pop("durable"):
        if chosen["acks"] is not None:
            raise UsageError("--durable stands for --ack memory,fsync: give one of the two.")
        chosen["acks"] = ("memory", "fsync")
    chosen["is_pinned"] = chosen["is_pinned"] or None
    request, noted = SweepRequest.from_options(chosen), old_words()
    if scenario_name is not None:
        from orchestration.spec.scenario_file import read_scenario

        request = request.over(read_scenario(scenario_name, noted))
    tell_old_words(noted)
    request, unused = with_environment(request, os.environ).without_unused()
    for sentence in unused:
        click.echo(f"quorumeter: {sentence}", err=True)
    return request


PRECISION_PERCENT = limits.real(1.0, 50.0, "%")
CONFIRM = limits.whole(1, 20)


def parse_precision(text: str, name: str) -> float:
    """Parse a percentage: 5 and 5% are 0.05."""
    return PRECISION_PERCENT.parse(text.strip().removesuffix("%"), name) / 100


@click.command(cls=Command, example="quorumeter saturate --k 0,3 --slo 'p99 < 200ms'")
@click.option(
    "--slo",
    "objective",
    default="p99 < 200ms",
    show_default=True,
    metavar="TEXT",
    help="Objective that a rate has to meet: an upper bound for mean, p50, p95, p99 or max.",
)
@options.quorums
@click.option(
    "--precision",
    type=Parsed("PERCENT", parse_precision),
    default="10%",
    show_default=True,
    help="Precision of the found rate.",
)
@click.option(
    "--confirm",
    type=Parsed("N", CONFIRM.parse),
    default="3",
    show_default=True,
    help="Number of further trials at the rate that was found; most must meet the objective.",
)
@click.option(
    "--start",
    "rate_per_s",
    type=Parsed("PER_S", limits.RATE.parse),
    help="First rate to try, in requests per second; the search climbs from there (1000).",
)
@options.warmup
@options.duration
@click.option(
    "--workload",
    type=click.Choice([name for name in WORKLOADS if name != "seed"]),
    help="Kind of load (writes).",
)
@options.followers
@options.delay
@options.delay_model
@options.engine
@options.place
@click.option(
    "--ack",
    type=click.Choice(list(dict.fromkeys(a for e in registry.ENGINES.values() for a in e.acks))),
    help="When nodes acknowledge, such as with the write in memory or after an fsync (the "
    "engine's first).",
)
@options.processes
@options.pin
@options.deployment
@options.out
@options.label
@options.seed
@options.dry_run
@options.locust_html
@options.quiet
@options.json
def saturate(
    objective: str,
    precision: float,
    confirm: int,
    *,
    ack: Ack | None,
    is_pinned: bool,
    is_dry_run: bool,
    has_locust_html: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Find the highest request rate at which each write quorum meets an objective.

    Values in parentheses are the defaults.
    """
    from orchestration.experiments.saturate import command as saturate_command
    from orchestration.experiments.session import OutputOptions

    tell_old_words(old_words())
    request = saturate_command.SaturateRequest(
        sweep=SweepRequest(
            name="saturate",
            trials=1,  # not used: the search decides how many trials it needs
            acks=(ack,) if ack else None,
            is_pinned=is_pinned or None,
            **chosen,
        ),
        objective=objective,
        precision=precision,
        confirm=confirm,
    )
    fresh_seed = secrets.randbelow(limits.SEED.high + 1)
    if is_dry_run:
        return saturate_command.dry_run(request, fresh_seed=fresh_seed, is_json=is_json)
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json, has_locust_html=has_locust_html)
    return saturate_command.saturate(request, output, fresh_seed=fresh_seed)


@click.command(cls=Command, example="quorumeter worker 10.0.0.5")
@click.argument("sweep", metavar="MASTER_HOST", type=Parsed("MASTER_HOST", parse_address))
def worker(sweep: Address) -> int:
    """Carry a share of the load of a sweep on MASTER_HOST, until the sweep ends.

    The sweep needs --expect-workers. It decides which store this machine loads, and how: work only
    for a machine that you trust. If the store needs a token, set CLUSTER_TOKEN here, too.
    """
    from orchestration.experiments.worker import work

    return work(sweep)
