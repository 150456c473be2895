"""The command `drill`."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from orchestration.cli import cluster_options, options
from orchestration.cli.command import Option, command, refuse_beside_resume
from orchestration.cli.options import Parsed
from orchestration.config import limits
from orchestration.config.custom_workload import CustomRequest
from orchestration.config.request import DEFAULT_OUT, LOCUST_USERS
from orchestration.config.requirements import Requirement, parse_requirements
from orchestration.config.target import engine_at, parse_probe_address
from orchestration.config.thresholds import TIME, QuantityUnits
from orchestration.errors import UsageError

_EXAMPLE: Final = "downtime<30s and lost=0"
_TIME: Final = QuantityUnits("ms", {**TIME.factors, "m": 60_000.0})
_OF_READER: Final = {"stale": QuantityUnits("%", {"%": 1.0}, 100.0), "visible": _TIME}
_OF_APPLICATION: Final = {"app_downtime": _TIME, "app_errors": QuantityUnits("", {"": 1.0})}
_QUANTITIES: Final = {
    "downtime": _TIME,
    "lost": QuantityUnits("", {"": 1.0}),
    "rpo": _TIME,
    "rto": _TIME,
}
_ADDRESS: Final = Parsed("URL", parse_probe_address)


def _parse_requirements(text: str, name: str) -> tuple[Requirement, ...]:
    quantities = _QUANTITIES | _OF_APPLICATION | _OF_READER
    requirements = (*parse_requirements(text, name, quantities, _EXAMPLE),)
    for requirement in requirements:
        if requirement.comparison.startswith(">"):
            raise UsageError(f"{name} {requirement.text!r} must be an upper bound. Use < or <=.")
    return tuple(
        replace(bound, quantity="downtime") if bound.quantity == "rto" else bound
        for bound in requirements
    )


@command(
    examples={
        "quorumeter drill postgresql://app@db.staging.example/shop": (
            "Write until Ctrl-C, while you cause a failover."
        ),
        'quorumeter drill "$URL" --trigger ./failover.sh -f locustfile.py': (
            "Cause a failover with a script, and also measure your application."
        ),
    },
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
                "as recovered. Default: 10s.",
            ),
            Option(
                "--timeout",
                "timeout_s",
                type=Parsed("TIME", limits.duration(1.0, 86_400.0).parse),
                default="5m",
                help="Longest wait for the trigger to exit, for an outage to begin, and for it to "
                "end. Default: 5m.",
            ),
            Option(
                "--duration",
                "duration_s",
                type=Parsed("TIME", limits.duration(1.0, 86_400.0).parse),
                default="24h",
                help="Finish after this time. Default: 24h, which is also the maximum.",
            ),
            Option(
                "--rate",
                "rate_per_s",
                type=Parsed("PER_S", limits.real(1.0, 500.0, "writes per second").parse),
                default="50",
                help="Writes per second. Default: 50.",
            ),
            Option(
                "--reader",
                "reader_url",
                type=_ADDRESS,
                help="Address of a replica. Measure how soon each write is visible there.",
            ),
            Option(
                "--require",
                "requirements",
                multiple=True,
                type=Parsed("TEXT", _parse_requirements),
                help=f"Limits on the quantities below, such as '{_EXAMPLE}'. Can be repeated.",
            ),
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
        "Application": (
            Option(
                "--locustfile",
                "-f",
                type=click.Path(path_type=Path),
                metavar="FILE",
                help="Run the users of this locustfile, folder or comma-separated list during the "
                "drill, and measure the downtime of each request.",
            ),
            options.host,
            Option(
                "--users",
                "-u",
                type=Parsed("N", limits.USERS.parse),
                help=f"Number of Locust users. Default: {LOCUST_USERS}.",
            ),
            Option(
                "--spawn-rate",
                "-r",
                type=Parsed("PER_S", limits.real(0.01, 100_000.0, "users per second").parse),
                help="Users to start per second, before the failover. Default: all at once.",
            ),
            options.locust_options,
        ),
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
        }
    },
)
@click.argument("url", type=_ADDRESS, required=False, metavar="URL")
def drill(
    folder: Path | None,
    out: Path | None,
    password_file: Path | None,
    *,
    label: str,
    is_confirmed: bool,
    is_dry_run: bool,
    is_json: bool,
    is_quiet: bool,
    **chosen: Any,
) -> int:
    """Measure downtime and data loss of your own failover.

    URL is the address that your application uses, such as a load balancer, a pooler or a list of
    hosts. The command writes to one table of its own while you or --trigger cause a failover. It
    changes no setting, and removes the table at the end.

    The command exits with code 1 if acknowledged writes were lost, unless a requirement on lost or
    rpo permits that, and with 99 if another requirement was not met. It exits with code 2 if the
    result is inconclusive: no outage was seen, the trigger failed, --expect was not met, the
    database or the application was not seen to recover, or a requirement could not be decided.
    """
    import msgspec

    from orchestration.commands.drill import application
    from orchestration.commands.drill import command as drill_command
    from orchestration.commands.drill.records import DrillPlan
    from orchestration.runner.output import OutputOptions

    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    if folder is not None:
        refuse_beside_resume(
            {"folder", "url", "password_file", "is_confirmed", "is_json", "is_quiet"}
        )
        return drill_command.resume(folder, output, password_file, chosen["url"])
    chosen["requirements"] = sum(chosen["requirements"], ())
    _check(**chosen)
    custom = CustomRequest(
        **{name: chosen.pop(name) for name in ("locustfile", "host", "locust_options")}
    )
    chosen |= {
        "times": chosen["times"] or int(bool(chosen["trigger"])),
        "settle_s": chosen["settle_s"] or 10.0,
    }
    plan = DrillPlan(
        engine=engine_at(chosen["url"]).name,
        table=drill_command.new_table_name(),
        **{name: value for name, value in chosen.items() if value is not None},
    )
    if custom.locustfile:
        plan = msgspec.structs.replace(plan, users=plan.users or LOCUST_USERS)
        workload = application.read_workload(custom.locustfile, custom, plan)
        plan = msgspec.structs.replace(plan, workload=workload)
    return drill_command.drill(
        plan,
        out or DEFAULT_OUT,
        output,
        password_file=password_file,
        label=label,
        is_confirmed=is_confirmed,
        is_dry_run=is_dry_run,
    )


def _check(
    url: str | None,
    reader_url: str | None,
    trigger: str | None,
    requirements: tuple[Requirement, ...],
    **others: object,
) -> None:
    if url is None:
        raise UsageError(
            "The URL is missing. Pass the address that your application uses, such as "
            "postgresql://USER@HOST/DATABASE."
        )
    if trigger is not None and not trigger.strip():
        raise UsageError("--trigger is empty. Pass the command that causes a failover.")
    if trigger and trigger.encode(errors="replace").decode() != trigger:
        raise UsageError("--trigger is not valid UTF-8 text. Put the command in a script.")
    if not trigger and (others["times"] or others["settle_s"]):
        raise UsageError("--times and --settle apply only to --trigger. Add it, or omit them.")
    if reader_url and engine_at(reader_url).probe != engine_at(url).probe:
        raise UsageError("--reader must be an address of the same database as the URL.")
    if not others["locustfile"] and any(
        map(others.get, ("host", "users", "spawn_rate", "locust_options"))
    ):
        raise UsageError(
            "--host, --users, --spawn-rate and --locust-options apply only to -f. Add it, or omit "
            "them."
        )
    for requirement in requirements:
        if requirement.quantity in _OF_READER and not reader_url:
            raise UsageError(f"--require {requirement.text!r} can be tested only with --reader.")
        if requirement.quantity in _OF_APPLICATION and not others["locustfile"]:
            raise UsageError(f"--require {requirement.text!r} can be tested only with -f.")
