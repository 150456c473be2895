"""The commands that measure: `sweep`, `saturate`, and `worker` for a share of their load."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

import os
from copy import replace
from pathlib import Path
from typing import Any

import click

from orchestration.cli import cluster_options, options
from orchestration.cli.cluster_options import (
    cluster_group,
    scenario_request,
    warn_of_ignored,
    warned,
    with_notes,
)
from orchestration.cli.command import (
    Option,
    command,
    refuse_beside_resume,
    warn,
    warn_of_unused_locustfile,
)
from orchestration.cli.options import Choice, Parsed
from orchestration.config import limits, rehearsal, requirements
from orchestration.config.cluster import ClusterRequest
from orchestration.config.request import (
    DEFAULT_DURATION_S,
    SweepRequest,
    ignored_variables,
    with_environment,
)
from orchestration.config.scenario import WORKLOADS
from orchestration.config.thresholds import parse_thresholds
from orchestration.config.workers import Address, parse_address
from orchestration.errors import UsageError
from orchestration.text import exact

# All other options would change what is measured, and the trials of one run must be comparable.
BESIDE_RESUME = {
    "resume_dir",
    "is_confirmed",
    "is_strict",
    "is_quiet",
    "is_json",
    "has_locust_html",
}
OUTPUT = (
    options.dry_run,
    options.out,
    options.label,
    options.json,
    options.quiet,
    options.locust_html,
)
CLUSTER = with_notes(
    cluster_group(cluster_options.quorums(), sizes="1,3,5"),
    {
        "--engine": "With --app, it is postgres.",
        "--k": "With --app, it is 0,1.",
        "--followers": "With --app, it is the largest k + 1, and at least 2.",
        "--ack": "With --attach, majority compares w=1 with w=majority.",
    },
)
EXISTING_CLUSTER = with_notes(
    cluster_options.EXISTING_CLUSTER,
    {
        "--set-quorum": "On MongoDB, Valkey and Redis, the command reconfigures the application "
        "behind -f instead."
    },
)
LOAD_GENERATOR = (
    options.processes,
    options.pin,
    Option(
        "--workers",
        type=Parsed("N", limits.PROCESSES.parse),
        help="Start N Locust workers on this machine to generate the load.",
    ),
    Option(
        "--expect-workers",
        "expected_workers",
        type=Parsed("N", limits.PROCESSES.parse),
        help="Wait for N workers that you start with `quorumeter worker`, on this machine "
        "or on others.",
    ),
    Option(
        "--master-bind",
        type=Parsed("ADDRESS", parse_address),
        help="Address at which to listen for workers. Ports 5557 and 5558 are opened there "
        "without authentication. Default: 127.0.0.1.",
    ),
)


@command(
    examples={
        "quorumeter sweep --workload lab": (
            "Run the lab: 100 writes at each k, a latency chart and a replica check."
        ),
        "quorumeter sweep -f locustfile.py -u 10 -t 10s --k 0,3": (
            "Run your locustfile on the built-in store, at k=0 and k=3."
        ),
        "quorumeter sweep --engine postgres --delay 1:2,30:40": (
            "Measure a local PostgreSQL cluster with a near and a distant standby."
        ),
    },
    usual=(
        "--locustfile",
        "--host",
        "--users",
        "--rate",
        "--duration",
        "--trials",
        "--k",
        "--followers",
        "--delay",
        "--engine",
        "--attach",
        "--threshold",
        "--quick",
    ),
    groups={
        "Cluster": (
            *with_notes(CLUSTER, {"--ack": "With a list, the sweep compares the levels."}),
            Option("--durable", is_flag=True, help="Short for --ack memory,fsync."),
        ),
        "Trials": (
            Option(
                "--quick",
                "is_quick",
                is_flag=True,
                help="Finish in about 20 s (kv only). Runs one trial at k=0, and derives the "
                "latency at every k from the times of the followers' acknowledgments.",
            ),
            options.trials,
            options.duration.with_note(options.LOCUST_DURATION),
            options.warmup.with_note(options.LOCUST_WARMUP),
            options.seed,
            Option(
                "--resume",
                "resume_dir",
                type=click.Path(path_type=Path),
                metavar="DIR",
                help="Measure the missing trials of the interrupted run in DIR, with that run's "
                "settings.",
            ),
        ),
        "Workload": (
            options.rate.with_note(
                "A locustfile's rate counts its tasks, and an ordinary one has no default rate."
            ),
            options.users.with_note(
                "With --rate and an ordinary locustfile, N users take the tasks."
            ),
            Option(
                "--workload",
                type=Choice(WORKLOADS),
                metavar="NAME",
                help="writes, mixed (reads and writes), ycsb-a to ycsb-f, or lab. The lab "
                "workload sends 100 writes to 10 keys from 10 clients, and has its own defaults "
                "for k, trials and link delays. Its other name is seed. Default: writes.",
            ),
            *options.LOAD_SETTINGS,
        ),
        "Your own workload": (*options.OWN_WORKLOAD, options.app),
        "Existing cluster": EXISTING_CLUSTER,
        "Pass or fail": (
            Option(
                "--threshold",
                "thresholds",
                multiple=True,
                metavar="TEXT",
                help="SLO such as 'p99 < 50ms at k=3'. The command exits with code 99 if it is "
                "breached. Can be repeated.",
            ),
            Option(
                "--strict",
                "is_strict",
                is_flag=True,
                help="Exit with code 2 if any configuration has a status other than ok, or a "
                "threshold applies to a marked value.",
            ),
        ),
        "Load generator": LOAD_GENERATOR,
        "Output": OUTPUT,
    },
)
@cluster_options.with_cluster
def sweep(
    cluster: ClusterRequest,
    resume_dir: Path | None,
    *,
    is_strict: bool,
    is_dry_run: bool,
    has_locust_html: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Measure write latency at each write quorum.

    The command starts a local cluster, runs several trials at each k, and writes an HTML report. By
    default it measures the built-in store, which needs no database. Use --engine to start a real
    database instead, or --attach to measure an existing cluster.
    """
    from orchestration.latency.sweep import command as sweep_command
    from orchestration.runner.output import OutputOptions

    output = OutputOptions(
        is_quiet=is_quiet,
        is_json=is_json,
        is_strict=is_strict,
        has_locust_html=has_locust_html,
    )
    if resume_dir is not None:
        refuse_beside_resume(BESIDE_RESUME)
        return sweep_command.resume(resume_dir, output, is_confirmed=cluster.is_confirmed)
    request = _request(cluster, chosen)
    if request.workload is None and not request.custom.pgbench:
        warn_of_unused_locustfile(request.custom.locustfile)
    if is_dry_run:
        return sweep_command.dry_run(request, fresh_seed=limits.random_seed(), is_json=is_json)
    return sweep_command.sweep(request, output, fresh_seed=limits.random_seed())


def _request(cluster: ClusterRequest, chosen: dict[str, Any]) -> SweepRequest:
    """Combine options, scenario file and environment, in this order of precedence."""
    if chosen.pop("durable"):
        if click.get_current_context().params["acks"] is not None:
            raise UsageError("--durable is short for --ack memory,fsync. Pass only one of them.")
        cluster = replace(cluster, acks=("memory", "fsync"))
    chosen["is_pinned"] = chosen["is_pinned"] or None
    request = SweepRequest.from_options({"cluster": cluster, **chosen})
    in_file = scenario_request()
    required = requirements.not_overridden(
        in_file.requirements or (), parse_thresholds(request.thresholds, "--threshold")
    )
    is_closed = in_file.is_read_whole and request.users and not request.rate_per_s
    if is_closed and in_file.rate_per_s:
        warn(
            "--users replaces the scenario's rate with a closed loop. To keep it, pass --rate too."
        )
    warn_of_ignored(limit for limit in required if not requirements.is_swept(limit))
    swept = tuple(limit.text for limit in required if requirements.is_swept(limit))
    request = _combined(request, replace(in_file, thresholds=in_file.thresholds + swept))
    if in_file.users and not request.users:
        advice = " To keep them, pass --users too." if request.custom.locustfile else ""
        warn(f"--rate replaces the scenario's users={in_file.users}.{advice}")
    request, warnings = with_environment(request, os.environ).without_unused()
    return warned(request, warnings + ignored_variables(request, os.environ))


def _combined(given: SweepRequest, in_file: SweepRequest) -> SweepRequest:
    request = given.over(in_file)
    cluster_options.warn_of_replaced_init(given.custom, in_file.custom)
    cluster_options.announce_application(request.custom)
    if request.custom.app is not None:
        return replace(request, cluster=rehearsal.for_application(request.cluster))
    return request


def _for_search(given: SweepRequest, objective: str | None) -> tuple[SweepRequest, str | None]:
    """Return the settings that a search takes from the scenario, and its SLO."""
    from orchestration.config.goal import is_objective

    in_file = scenario_request()
    rate_per_s = None
    if in_file.is_read_whole:
        rate_per_s = in_file.rate_per_s
        if objective is None:
            objective = next((each.text for each in in_file.all_limits if is_objective(each)), None)
    # The users of a closed loop are a load, and as a pool they would cap the search.
    users = in_file.users if rate_per_s and not given.rate_per_s else None
    warn_of_ignored(
        (limit for limit in in_file.all_limits if limit.text != objective),
        users=None if users or given.users else in_file.users,
    )
    in_file = replace(in_file, rate_per_s=rate_per_s, users=users)
    return replace(in_file, total_requests=None, thresholds=(), is_quick=False), objective


PRECISION_PERCENT = limits.real(1.0, 50.0, "%")
CONFIRM = limits.whole(1, 20)


def parse_precision(text: str, name: str) -> float:
    """Parse a percentage: 5 and 5% are 0.05."""
    return PRECISION_PERCENT.parse(text.strip().removesuffix("%"), name) / 100


@command(
    examples={
        'quorumeter saturate --k 0,3 --slo "p99 < 200ms"': (
            "Compare the throughput of the built-in store at k=0 and k=3."
        ),
        'quorumeter saturate --engine postgres --slo "p99 < 20ms"': (
            "Measure a local PostgreSQL cluster with two standbys."
        ),
        "quorumeter saturate -f locustfile.py --k 0,3": (
            "Run the tasks of your locustfile at rising rates."
        ),
    },
    usual=(
        "--slo",
        "--start",
        "--duration",
        "--k",
        "--followers",
        "--delay",
        "--engine",
        "--attach",
        "--locustfile",
        "--host",
        "--app",
        "--dry-run",
    ),
    groups={
        "Search": (
            Option(
                "--slo",
                "objective",
                metavar="TEXT",
                help="Latency limit that a rate must meet. It is an upper bound on mean, p50, p95, "
                "p99 or max. Default: 'p99 < 200ms', or 'p95 < 1s' for an ordinary locustfile.",
            ),
            Option(
                "--start",
                "rate_per_s",
                type=options.RATE,
                help="First rate to try, in requests per second. Default: 1000, or 10 tasks per "
                "second for an ordinary locustfile.",
            ),
            Option(
                "--precision",
                type=Parsed("PERCENT", parse_precision),
                default="10%",
                help="Precision with which to find the maximum rate. Default: 10%.",
            ),
            Option(
                "--confirm",
                type=Parsed("N", CONFIRM.parse),
                default="3",
                help="Number of extra trials at the maximum rate. A majority of them must meet the "
                "SLO. Default: 3.",
            ),
        ),
        "Cluster": CLUSTER,
        "Trials": (
            Option(
                "--workload",
                type=Choice(name for name in WORKLOADS if name != "seed"),
                metavar="NAME",
                help="writes, mixed (reads and writes), or ycsb-a to ycsb-f. Default: writes.",
            ),
            options.duration.with_help(
                "Measured time per trial, such as 30s or 1m30s. Trials of the search can be "
                "shorter, and those at a low rate longer. "
                f"Default: {exact(DEFAULT_DURATION_S)}s. {options.LOCUST_DURATION}"
            ),
            options.warmup.with_note(options.LOCUST_WARMUP),
            options.seed,
        ),
        "Your own workload": (
            *options.OWN_WORKLOAD,
            options.app,
            Option(
                "--users",
                "-u",
                type=options.users.type,
                help="Number of users that take the tasks of an ordinary locustfile. Default: as "
                "many as each rate needs.",
            ),
            options.arrivals,
        ),
        "Existing cluster": EXISTING_CLUSTER,
        "Load generator": LOAD_GENERATOR,
        "Output": OUTPUT,
    },
)
@cluster_options.with_cluster
def saturate(
    objective: str | None,
    precision: float,
    confirm: int,
    *,
    cluster: ClusterRequest,
    is_pinned: bool,
    is_dry_run: bool,
    has_locust_html: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Find the maximum throughput at each write quorum.

    For each k, the command searches for the highest request rate at which latency still meets an
    SLO, and then confirms that rate with further trials.
    """
    from orchestration.latency.saturate import command as saturate_command
    from orchestration.runner.output import OutputOptions

    shared = SweepRequest.from_options(
        {
            "cluster": warned(*cluster.with_one_ack()),
            "name": "saturate",
            "trials": 1,  # not used: the search decides how many trials it needs
            "is_pinned": is_pinned or None,
            **chosen,
        }
    )
    in_file, objective = _for_search(shared, objective)
    if in_file.workload == "seed" and shared.workload is None:
        raise UsageError(
            "saturate cannot use the scenario's lab workload, which has a fixed number of "
            "clients. Choose another one with --workload."
        )
    request = saturate_command.SaturateRequest(
        sweep=warned(*_combined(shared, in_file).without_unused()),
        objective=objective,
        precision=precision,
        confirm=confirm,
    )
    if is_dry_run:
        return saturate_command.dry_run(request, fresh_seed=limits.random_seed(), is_json=is_json)
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json, has_locust_html=has_locust_html)
    return saturate_command.saturate(request, output, fresh_seed=limits.random_seed())


@command(examples={"quorumeter worker 10.0.0.5": "Join the sweep that runs on 10.0.0.5."})
@click.argument("sweep", metavar="MASTER_HOST", type=Parsed("MASTER_HOST", parse_address))
def worker(sweep: Address) -> int:
    """Generate load for a run on another machine.

    Start sweep or saturate on MASTER_HOST with `--expect-workers` and `--master-bind`. The worker
    runs until that command ends. The command decides which requests this machine sends and where
    they go, so connect only to a machine that you trust. If the cluster requires a password or a
    token, set QUORUMETER_PASSWORD or CLUSTER_TOKEN on this machine too.
    """
    from orchestration.latency.worker import work

    return work(sweep)
