"""The command `rehearse`."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from copy import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from orchestration.cli import cluster_options, drill_options, options
from orchestration.cli.command import Option, command, warn
from orchestration.cli.options import Parsed
from orchestration.config import limits, rehearsal, requirements
from orchestration.config.cluster import ClusterRequest, parse_engine
from orchestration.config.custom_workload import CustomRequest
from orchestration.config.fault_names import with_shown_names
from orchestration.config.request import DEFAULT_OUT, LOCUST_USERS
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import UsageError
from orchestration.text import count, exact, series

if TYPE_CHECKING:
    from orchestration.failover.rehearsal.records import RehearsalPlan
    from orchestration.runner.output import OutputOptions

_QUORUM: Final = cluster_options.quorum("Write quorum. Default: 1.")
_SHARED: Final = {option.opts[0]: option for option in cluster_options.cluster_group(_QUORUM)}
OF_REHEARSAL: Final = (
    options.app,
    Option(
        "--faults",
        type=Parsed("LIST", rehearsal.parse_faults),
        help="Faults to cause, separated by commas. See the list below. Default: all.",
    ),
    Option(
        "--fault-duration",
        "fault_s",
        type=Parsed("TIME", limits.duration(3.0, 600.0).parse),
        help="How long each fault lasts. Use the time that your own failovers take. Default: 5s.",
    ),
    Option(
        "--init",
        "init_file",
        type=options.FILE,
        metavar="FILE",
        help="SQL file that prepares each new database, before the application starts.",
    ),
    Option(
        "--engine",
        type=Parsed("NAME", parse_engine, choices=rehearsal.ENGINES),
        help=f"Database: {series(rehearsal.ENGINES, 'or')}. Default: {rehearsal.ENGINES[0]}.",
    ),
    _QUORUM,
    *cluster_options.layout(followers="k + 1, and at least 2", delay="0"),
    _SHARED["--ack"].with_help(
        "When followers acknowledge a write: memory (on receipt) or fsync (once it is on disk). "
        "postgres also has apply. Default: fsync."
    ),
    _SHARED["--scenario"],
    _SHARED["--set"],
)


@command(
    examples={
        'quorumeter rehearse --app "npm start" -f users.py -H http://127.0.0.1:3000': (
            "Rehearse your application through five faults, on a local PostgreSQL."
        ),
        "quorumeter rehearse --scenario shop.toml": "Take the application from a scenario file.",
    },
    usual=(
        "--app",
        "--locustfile",
        "--host",
        "--users",
        "--engine",
        "--init",
        "--faults",
        "--k",
        "--require",
    ),
    groups={
        "Rehearsal": OF_REHEARSAL,
        "Load": drill_options.OF_APPLICATION,
        "Measurement": (
            Option(
                "--settle",
                "settle_s",
                type=Parsed("TIME", limits.duration(1.0, 3_600.0).parse),
                help="How long the application must work before it counts as recovered. "
                "Default: 5s.",
            ),
            Option(
                "--timeout",
                "timeout_s",
                type=Parsed("TIME", limits.duration(1.0, 86_400.0).parse),
                help="How long the application has to recover, and then to store the writes that "
                "are missing. Default: 30s.",
            ),
            drill_options.rate,
            drill_options.require("app_downtime<15s and app_lost=0"),
        ),
        "Output": (options.dry_run, options.out, options.label, options.json, options.quiet),
    },
    terms={
        "Faults": with_shown_names(rehearsal.MEANINGS),
        "Quantities of --require, for each fault": {
            "app_downtime": "Longest downtime of a request of the application.",
            "app_errors": "Number of the application's requests that failed.",
            "app_lost": "Number of the application's acknowledged writes that were lost, or only "
            "partly stored.",
            "app_duplicates": "Number of those writes that were stored twice.",
            "downtime, lost, rpo": "As for a drill, measured with the rehearsal's own writes.",
        },
    },
)
@cluster_options.with_cluster
def rehearse(
    out: Path | None,
    cluster: ClusterRequest,
    *,
    label: str,
    is_dry_run: bool,
    is_json: bool,
    is_quiet: bool,
    **chosen: Any,
) -> int:
    """Test your application in failovers of a local database.

    For each fault, the command starts a new cluster and your application (--app), and sends it the
    requests of a locustfile (-f). If a request names a unique value with context={"stored": value},
    the command searches the database for that value after the fault.

    The command exits with code 1 if writes were lost or duplicated, unless a requirement permits
    that, or if they were acknowledged after their commits were canceled. It exits with 99 if the
    application does not recover or another requirement is not met, and with 2 if a fault is
    inconclusive.
    """
    from orchestration.runner.output import OutputOptions

    chosen["requirements"] = sum(chosen["requirements"], ())
    if not has_application(chosen):
        raise UsageError(
            "--app is missing. Pass the command that starts your application, or a --scenario "
            "with app in [load]."
        )
    for requirement in chosen["requirements"]:
        if requirement.quantity in requirements.READER_QUANTITIES:
            raise UsageError(f"--require {requirement.text!r} applies only to `quorumeter drill`.")
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    return run_rehearsal(cluster, chosen, out, output, label=label, is_dry_run=is_dry_run)


def has_application(chosen: dict[str, Any]) -> bool:
    return bool(chosen["app"] or cluster_options.scenario_request().custom.app)


def _with_scenario(
    cluster: ClusterRequest, chosen: dict[str, Any]
) -> tuple[CustomRequest, dict[str, Any]]:
    """Return the workload and the other options, completed by the scenario."""
    custom = replace(drill_options.take_workload(chosen), app=chosen["app"])
    in_file = cluster_options.scenario_request()
    k, users = chosen["quorum"], chosen["users"]
    if not in_file.is_read_whole:
        cluster_options.warn_of_ignored(
            in_file.all_limits,
            k=cluster.quorums if k is None and cluster.quorums != "1" else None,
            users=None if users else in_file.users,
        )
        return custom, chosen
    other_quorums: list[int] = []
    if k is None and (quorums := cluster.named_quorums):
        # In a list, k=0 is only the baseline of the cost.
        k, *other_quorums = sorted(set(quorums) - {0}) or [0]
    required = requirements.not_overridden(in_file.all_limits, chosen["requirements"])
    cluster_options.warn_of_ignored(
        (limit for limit in required if not requirements.is_rehearsed(limit)),
        k=limits.format_quorums(other_quorums) or None,
    )
    users = users or in_file.users or LOCUST_USERS
    if in_file.rate_per_s:
        warn(
            f"A rehearsal has no fixed rate, so it runs {count(users, 'user')} instead of the "
            f"scenario's {exact(in_file.rate_per_s)} tasks/s."
        )
    cluster_options.warn_of_replaced_init(custom, in_file.custom)
    custom = custom.over(in_file.custom)
    cluster_options.announce_application(custom)
    return custom, chosen | {
        "app": custom.app,
        "quorum": k,
        "users": users,
        "requirements": (*filter(requirements.is_rehearsed, required), *chosen["requirements"]),
    }


def run_rehearsal(
    cluster: ClusterRequest,
    chosen: dict[str, Any],
    out: Path | None,
    output: OutputOptions,
    *,
    label: str,
    is_dry_run: bool,
) -> int:
    from orchestration.failover.rehearsal import command as rehearsal_command

    plan, spec = _plan(cluster, *_with_scenario(cluster, chosen))
    return rehearsal_command.rehearse(
        plan, spec, out or DEFAULT_OUT, output, label=label, is_dry_run=is_dry_run
    )


def _plan(
    cluster: ClusterRequest, custom: CustomRequest, chosen: dict[str, Any]
) -> tuple[RehearsalPlan, ClusterSpec]:
    from orchestration.config.application import listening_address
    from orchestration.failover.drill.live.application import read_workload
    from orchestration.failover.rehearsal.records import RehearsalPlan
    from orchestration.workload.preparation import with_digests

    if custom.locustfile is None:
        raise UsageError("--app requires -f with a locustfile that sends it requests.")
    k = 1 if chosen["quorum"] is None else chosen["quorum"]
    users = chosen["users"] or LOCUST_USERS
    settle_s, timeout_s = chosen["settle_s"] or 5.0, chosen["timeout_s"] or 30.0
    if timeout_s < settle_s:
        raise UsageError(
            "--timeout is shorter than --settle, so no recovery could be confirmed. Raise "
            "--timeout, or lower --settle."
        )
    request = cluster_options.one_cluster(cluster)
    spec = rehearsal.choose_cluster(request, k, chosen["faults"] or rehearsal.MEANINGS)
    faults = rehearsal.choose_faults(spec, chosen["faults"])
    workload = read_workload(custom.locustfile, custom, replace(cluster, engine=spec.engine))
    listening_address(workload.host)
    workload = replace(workload, app_folder=str(custom.app_folder or ""))
    plan = RehearsalPlan(
        app=chosen["app"],
        workload=with_digests(workload, custom.init_file),
        k=k,
        faults=faults,
        users=users,
        spawn_rate=chosen["spawn_rate"],
        rate_per_s=chosen["rate_per_s"],
        settle_s=settle_s,
        timeout_s=timeout_s,
        requirements=chosen["requirements"],
        fault_s=chosen["fault_s"] or 5.0,
    )
    return plan, spec
