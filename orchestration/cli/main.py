"""The command line: all commands, and the options before a command's name.

Results go to stdout, progress and logs to stderr, so that output can be piped. A command that ends
with another exit code than 0 says why in a sentence on stderr. `errors` lists the codes.

Commands import httpx, scipy, matplotlib and others only when they run: else --help would take a
second longer.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from orchestration.cli import cluster, faults, runs, sweep
from orchestration.cli.ending import end
from orchestration.cli.options import EXIT_CODES, Command
from orchestration.spec.target import refuse_passwords

INTRODUCTION = """\
Quorumeter measures what a write quorum costs and what it buys, on its own replicated store.

Try first:
  quorumeter sweep           start a cluster, measure every write quorum, write a report
  quorumeter up              start a cluster and keep it; quorumeter down stops it
  quorumeter failover        make another node of that cluster its leader
  quorumeter sweep --help    list the options of a sweep

Pages that a help text names, such as docs/reports.md, are in {manual}.
"""


@dataclass(slots=True)
class GlobalOptions:
    """The options before the command's name."""

    is_debug: bool = False


@click.group(
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog=EXIT_CODES,
)
@click.version_option(package_name="quorumeter", prog_name="quorumeter")
@click.option("--debug", "is_debug", is_flag=True, help="Show the traceback of an error.")
@click.pass_context
def cli(ctx: click.Context, *, is_debug: bool) -> None:
    """Measure what a write quorum costs and what it buys."""
    ctx.ensure_object(GlobalOptions).is_debug = is_debug
    if ctx.invoked_subcommand is None:
        click.echo(INTRODUCTION.format(manual=_manual()), nl=False)


def _manual() -> Path:
    """The folder with docs/: this repository, or where an installed package has it."""
    from importlib.metadata import files  # noqa: PLC0415 - only here, and it takes a while

    for path in files("quorumeter") or ():
        if path.match("docs/reports.md"):
            return Path(str(path.locate())).resolve().parents[1]
    return Path(__file__).parents[2]


for module in (cluster, faults, runs, sweep):
    for command in vars(module).values():
        if isinstance(command, Command):
            cli.add_command(command)


def run(arguments: Sequence[str]) -> int:
    """Run the command line and return its exit code; an error is one sentence on stderr."""
    chosen = GlobalOptions()

    def invoke() -> object:
        refuse_passwords(arguments)
        return cli.main(list(arguments), prog_name="quorumeter", standalone_mode=False, obj=chosen)

    return end(
        invoke,
        is_debug=lambda: chosen.is_debug,
    )
