"""The command `drill`."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from copy import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import click

from orchestration.cli import cluster_options, drill_options, options
from orchestration.cli.command import Option, command, given_options, refuse_beside_resume
from orchestration.cli.options import Parsed
from orchestration.cli.rehearse import OF_REHEARSAL, has_application, run_rehearsal
from orchestration.config import limits, rehearsal
from orchestration.config.cluster import ClusterRequest
from orchestration.config.fault_names import with_shown_names
from orchestration.config.request import DEFAULT_OUT, LOCUST_USERS
from orchestration.config.requirements import APPLICATION_QUANTITIES, READER_QUANTITIES
from orchestration.config.target import engine_at, parse_probe_address
from orchestration.config.thresholds import Threshold
from orchestration.errors import UsageError
from orchestration.text import series

_ADDRESS: Final = Parsed("URL", parse_probe_address)
_NEED_URL: Final = ("trigger", "times", "expect", "duration_s", "reader_url", "password_file")


@command(
    examples={
        "quorumeter drill postgresql://app@db.staging.example/shop": (
            "Write until Ctrl-C, while you cause a failover."
        ),
    },
    usual=(
        "--trigger",
        "--times",
        "--duration",
        "--require",
        "--locustfile",
        "--host",
        "--users",
        "--password-file",
        "--dry-run",
    ),
    groups={
        "Drill": (
            Option(
                "--trigger",
                metavar="COMMAND",
                help="Shell command that causes a failover. Default: you cause it yourself.",
            ),
            Option(
                "--times",
                type=Parsed("N", limits.whole(1, 500).parse),
                help="Number of times to run the trigger. Default: 1.",
            ),
            Option(
                "--expect",
                type=click.Choice(["failover", "no-failover"]),
                help="Whether the primary must change; otherwise the drill is inconclusive. Use "
                "no-failover for the failure of a standby, which needs to cause no outage. "
                "Default: any outage counts.",
            ),
            Option(
                "--settle",
                "settle_s",
                type=Parsed("TIME", limits.duration(1.0, 3_600.0).parse),
                help="How long writes must succeed after the trigger before the database counts "
                "as recovered. Default: 10s, or 5s in a rehearsal.",
            ),
            Option(
                "--timeout",
                "timeout_s",
                type=Parsed("TIME", limits.duration(1.0, 86_400.0).parse),
                help="Longest wait for the trigger to exit, for an outage to begin, and for it to "
                "end. Default: 5m. In a rehearsal, how long the application has to recover (30s).",
            ),
            Option(
                *options.DURATION_NAMES,
                "duration_s",
                type=Parsed("TIME", limits.duration(1.0, 86_400.0).parse),
                default="24h",
                help="Finish after this time. Default: 24h, which is also the maximum.",
            ),
            drill_options.rate,
            Option(
                "--reader",
                "reader_url",
                type=Parsed("URL", partial(parse_probe_address, use="reader")),
                help="Address of a replica. Measure how soon each write is visible there.",
            ),
            drill_options.require("downtime<30s and lost=0"),
            Option(
                "--resume",
                "folder",
                type=options.FOLDER,
                metavar="DIR",
                help="Make the final check of the drill in DIR, and remove its table. Use this if "
                "the database was down at the end of the drill. Pass a URL if its address has "
                "changed.",
            ),
        ),
        "Application": drill_options.OF_APPLICATION,
        "Rehearsal (without URL)": OF_REHEARSAL,
        "Database": (
            cluster_options.password,
            Option("--yes", "is_confirmed", is_flag=True, help="Do not ask for confirmation."),
        ),
        "Output": (options.dry_run, options.out, options.label, options.json, options.quiet),
    },
    terms={
        "Quantities of --require": {
            "downtime": "Duration of the longest outage. Also called rto.",
            "lost": "Number of acknowledged writes that were lost in the whole drill.",
            "rpo": "Longest time span of the writes that one outage lost.",
            "app_downtime": "Longest downtime of a request of the application (with -f).",
            "app_errors": "Number of the application's requests that failed (with -f).",
            "stale": "Percentage of reads right after a write that missed it (with --reader).",
            "visible": "Time within which 99% of the writes were visible (with --reader).",
        },
        "Faults of a rehearsal": with_shown_names(rehearsal.MEANINGS),
    },
)
@click.argument("url", type=_ADDRESS, required=False, metavar="URL")
@cluster_options.with_cluster
def drill(
    folder: Path | None,
    out: Path | None,
    cluster: ClusterRequest,
    *,
    label: str,
    is_dry_run: bool,
    is_json: bool,
    is_quiet: bool,
    **chosen: Any,
) -> int:
    """Measure a failover of your own database.

    URL is the address that your application uses, such as a load balancer, a pooler or a list of
    hosts. The command writes to one table of its own while you or --trigger cause a failover. It
    changes no setting, and removes the table at the end.

    The command exits with code 1 after a split brain, or if acknowledged writes were lost or
    missing for a time, unless a requirement on lost or rpo permits that. It exits with 99 if
    another requirement was not met, and with 2 if the result is inconclusive: no outage was seen,
    the trigger failed, --expect was not met, the database or the application was not seen to
    recover, or a requirement could not be decided.

    Without URL, this is the same as `quorumeter rehearse`.
    """
    from orchestration.failover.drill import command as drill_command
    from orchestration.failover.drill.live import application
    from orchestration.failover.drill.records import DrillPlan
    from orchestration.runner.output import OutputOptions

    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    if folder is not None:
        refuse_beside_resume(
            {"folder", "url", "password_file", "is_confirmed", "is_json", "is_quiet"}
        )
        return drill_command.resume(folder, output, cluster.password_file, chosen["url"])
    chosen["requirements"] = sum(chosen["requirements"], ())
    _check_mode(chosen["url"], has_app=has_application(chosen))
    _check(**chosen)
    if chosen["url"] is None:
        return run_rehearsal(cluster, chosen, out, output, label=label, is_dry_run=is_dry_run)
    custom = drill_options.take_workload(chosen)
    chosen |= {
        "times": chosen["times"] or int(bool(chosen["trigger"])),
        "settle_s": chosen["settle_s"] or 10.0,
        "timeout_s": chosen["timeout_s"] or 300.0,
    }
    plan = DrillPlan(
        engine=engine_at(chosen["url"]).name,
        table=drill_command.new_table_name(),
        **{name: value for name, value in chosen.items() if value is not None},
    )
    if custom.locustfile:
        plan = replace(plan, users=plan.users or LOCUST_USERS)
        cluster = replace(cluster, engine=plan.engine, attach_url=plan.url)
        workload = application.read_workload(custom.locustfile, custom, cluster)
        plan = replace(plan, workload=workload)
    return drill_command.drill(
        plan,
        out or DEFAULT_OUT,
        output,
        password_file=cluster.password_file,
        label=label,
        is_confirmed=cluster.is_confirmed,
        is_dry_run=is_dry_run,
    )


def _check_mode(url: str | None, *, has_app: bool) -> None:
    """Refuse to mix the options of a drill at a URL with those of a rehearsal."""
    given = given_options()
    if url is not None:
        if misplaced := [given[option.name] for option in OF_REHEARSAL if option.name in given]:
            raise UsageError(
                f"A drill at a URL starts no cluster or application. Omit {series(misplaced)}, or "
                "omit the URL to rehearse on a local cluster."
            )
    elif not has_app:
        raise UsageError(
            "The URL is missing. Pass the address that your application uses, such as "
            "postgresql://USER@HOST/DATABASE. To rehearse on a local cluster instead, pass the "
            "command that starts your application with --app."
        )
    elif misplaced := [given[name] for name in _NEED_URL if name in given]:
        raise UsageError(
            f"A rehearsal injects its own faults on a local cluster. Omit {series(misplaced)}."
        )


def _check(
    url: str | None,
    reader_url: str | None,
    trigger: str | None,
    requirements: tuple[Threshold, ...],
    **others: object,
) -> None:
    if trigger is not None and not trigger.strip():
        raise UsageError("--trigger is empty. Pass the command that causes a failover.")
    if trigger and trigger.encode(errors="replace").decode() != trigger:
        raise UsageError("--trigger is not valid UTF-8 text. Put the command in a script.")
    if url and not trigger and (others["times"] or others["settle_s"]):
        raise UsageError("--times and --settle apply only to --trigger. Add it, or omit them.")
    if url and reader_url and engine_at(reader_url).probe != engine_at(url).probe:
        raise UsageError("--reader must be an address of the same database as the URL.")
    if (
        url
        and not others["locustfile"]
        and any(map(others.get, ("host", "users", "spawn_rate", "locust_options")))
    ):
        raise UsageError(
            "--host, --users, --spawn-rate and --locust-options apply only to -f. Add it, or omit "
            "them."
        )
    for requirement in requirements:
        if requirement.quantity in READER_QUANTITIES and not reader_url:
            raise UsageError(f"--require {requirement.text!r} can be tested only with --reader.")
        if url and requirement.quantity in APPLICATION_QUANTITIES and not others["locustfile"]:
            raise UsageError(f"--require {requirement.text!r} can be tested only with -f.")
        if url and requirement.quantity in rehearsal.WRITE_QUANTITIES:
            raise UsageError(
                f"--require {requirement.text!r} can be tested only by `quorumeter rehearse`, "
                "because a drill never searches your own database."
            )
