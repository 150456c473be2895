"""Options that several commands share, and the types that parse their values."""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

import click

from orchestration.engines import registry
from orchestration.errors import MEANINGS, bad_value
from orchestration.load.contract import renamed
from orchestration.load.contract.plan import LoadSettings
from orchestration.spec import limits
from orchestration.spec.links import parse_links
from orchestration.spec.target import parse_target
from orchestration.system import network

EXIT_CODES = (
    f"Exit codes: {'; '.join(f'{code:d} {meaning}' for code, meaning in MEANINGS.items())}; "
    "130 and 143 stopped by a signal. docs/reports.md explains them."
)

OLD_WORDS = f"{__name__}.old_words"


class Command(click.Command):
    """A command whose help ends with an example, and which accepts old names of options.

    If an option is given twice, the last value counts, and the user is told: so a script can append
    a user's options to its own.
    """

    def __init__(self, name: str | None, *, example: str, **options: Any) -> None:
        super().__init__(name, **options)
        self.example = example
        # A backspace keeps click from filling the lines that follow.
        self.epilog = f"\b\nExample:\n  {example}\n\n{EXIT_CODES}"

    def invoke(self, ctx: click.Context) -> Any:
        """Undo faults that a killed command left behind, then run this one."""
        from orchestration.engines import faults  # noqa: PLC0415 - not for --help

        for sentence in faults.mend_leftovers():
            click.echo(f"quorumeter: {sentence}", err=True)
        return super().invoke(ctx)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse; say on stderr which value counts of an option that was given twice."""
        known = {name for param in self.params for name in param.opts}
        args = renamed.arguments(args, known, ctx.meta.setdefault(OLD_WORDS, {}))
        values, _, order = self.make_parser(ctx).parse_args(list(args))
        for param, times in Counter(order).items():
            has_one = isinstance(param, click.Option) and not (param.multiple or param.is_flag)
            if has_one and times > 1:
                last = f"{param.opts[0]} {values[param.name or '']}"
                click.echo(f"quorumeter: of {times} values the last one counts: {last}", err=True)
        return super().parse_args(ctx, args)


def old_words() -> dict[str, str]:
    """The old names and values in the current command line, each with its new one."""
    found: dict[str, str] = click.get_current_context().meta[OLD_WORDS]
    return found


def tell_old_words(found: Mapping[str, str]) -> None:
    """Warn on stderr of old names, with the new ones."""
    if found:
        click.echo(f"quorumeter: {renamed.warning(found)}", err=True)


class Parsed(click.ParamType[Any]):
    """A type for click: a parser of `limits`, which names the option in errors."""

    def __init__(self, metavar: str, parse: Callable[[str, str], Any]) -> None:
        self.name = metavar
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        del ctx
        option = param.opts[0] if param is not None else self.name
        return self._parse(value, option) if isinstance(value, str) else value


DELAY = Parsed("MS:MS", parse_links)
URL = Parsed("URL", network.parse_url)
TARGET = Parsed("URL", parse_target)
FOLLOWERS = Parsed("N", limits.FOLLOWERS.parse)
settings = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Setting of the engine, such as synchronous_standbys=FIRST for postgres; docs/engines.md "
    "lists them. Repeatable.",
)
followers = click.option("--followers", type=FOLLOWERS, help="Number of followers (5).")
quorums = click.option(
    "--k", "quorums", metavar="LIST", help="Write quorums: 0-5, 1,3 or 0-2,5 (0-n)."
)
scenario = click.option(
    "--scenario",
    "scenario_name",
    metavar="FILE",
    help="Scenario: a TOML file, or one of zones, wan, disks, sessions. Options override it.",
)
trials = click.option(
    "--trials", type=Parsed("N", limits.TRIALS.parse), help="Number of trials per k (5)."
)
processes = click.option(
    "--processes", type=Parsed("N", limits.PROCESSES.parse), help="Load processes (1)."
)
seed = click.option(
    "--seed",
    type=Parsed("N", limits.SEED.parse),
    help="Random seed for the order of trials, arrivals, keys and delays (drawn).",
)
dry_run = click.option("--dry-run", "is_dry_run", is_flag=True, help="Print the plan; run nothing.")
quiet = click.option("--quiet", "is_quiet", is_flag=True, help="Print no progress on stderr.")
delay = click.option(
    "--delay",
    "links",
    type=DELAY,
    help="Round trips to the followers in ms (0:100): a range, or a file with what ping printed; "
    "one for all, or one for each. Name zones if a follower shares the leader's, which comes "
    "first: a=0.3:0.6,b=1:2.",
)
delay_model = click.option(
    "--delay-model",
    type=click.Choice(registry.DELAY_MODELS),
    help="Order of entries on a link. independent (default): an entry may overtake others; fifo: "
    "entries arrive in order, as in the stream of a WAL or a binlog.",
)
attach = click.option(
    "--attach",
    "attach_url",
    type=URL,
    help="URL of the cluster's leader (the cluster that `up` started).",
)
locust_html = click.option(
    "--locust-html/--no-locust-html",
    "has_locust_html",
    default=True,  # as in the first version, whose users may look for the file
    help="Keep Locust's own report of each trial: locust.html, about 1 MB (kept).",
)
json = click.option("--json", "is_json", is_flag=True, help="Print the result as JSON.")
engine = click.option(
    "--engine",
    type=click.Choice(registry.choices()),
    help="Store to run (kv); `quorumeter engines` describes each, and says whether it can start "
    "here. local and compose are short for kv with --in.",
)
place = click.option(
    "--in",
    "place",
    type=click.Choice(["local", "compose"]),
    help="Where the nodes run: as local processes, or in Docker Compose (local).",
)
warmup = click.option(
    "--warmup",
    "warmup_s",
    type=Parsed("TIME", limits.WARMUP.parse),
    help="Warm-up per trial, not measured (1s).",
)
duration = click.option(
    "--duration",
    "duration_s",
    type=Parsed("TIME", limits.DURATION.parse),
    help="Measured time per trial, after the warm-up (4s).",
)
rate = click.option(
    "--rate",
    "rate_per_s",
    type=Parsed("PER_S", limits.RATE.parse),
    help="Requests per second of an open loop (260).",
)
users = click.option(
    "--users", type=Parsed("N", limits.USERS.parse), help="Number of clients of a closed loop."
)
pin = click.option(
    "--pin", "is_pinned", is_flag=True, help="Run nodes and load generator on separate cores."
)
confirmed = click.option(
    "--yes",
    "is_confirmed",
    is_flag=True,
    help="With --attach: change that cluster without asking for confirmation.",
)
password = click.option(
    "--password-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="File with the password of an existing deployment (the variable QUORUMETER_PASSWORD).",
)
_DEPLOYMENT = (
    click.option(
        "--attach",
        "attach_url",
        type=TARGET,
        help="URL of the leader of a running cluster to measure, such as "
        "postgresql://user@host/db; its settings are restored afterwards.",
    ),
    click.option(
        "--follower",
        "reached_urls",
        multiple=True,
        type=TARGET,
        help="With --attach: URL of a follower whose data are to be compared. Repeatable.",
    ),
    click.option(
        "--replica",
        "replica_names",
        multiple=True,
        metavar="NAME",
        help="With --attach: a replica that counts toward k, by the name that the confirmation "
        "shows. Repeatable. By default all count, except delayed and non-promotable ones.",
    ),
    password,
    confirmed,
)


def deployment(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options for attaching to an existing cluster."""
    for option in reversed(_DEPLOYMENT):
        command = option(command)
    return command


def load(command: Callable[..., int]) -> Callable[..., int]:
    """Add an option for each of `LoadSettings`."""
    for setting in reversed(fields(LoadSettings)):
        limit, option = limits.LOAD[setting.name], setting.metadata["option"]
        command = click.option(
            option,
            type=click.Choice(limit.words)
            if isinstance(limit, limits.Choice)
            else Parsed(option.rpartition("-")[2].upper(), limit.parse),
            help=f"{setting.metadata['help']} ({setting.metadata.get('usual', setting.default)}).",
        )(command)
    return command


out = click.option(
    "--out", type=click.Path(file_okay=False, path_type=Path), help="Folder for all runs (reports)."
)

MAX_LABEL = 200


def _parse_label(text: str, name: str) -> str:
    if len(text) > MAX_LABEL or not text.isprintable():
        raise bad_value(name, text, f"one line of at most {MAX_LABEL} characters")
    return text


label = click.option(
    "--label",
    type=Parsed("TEXT", _parse_label),
    default="",
    help="Your name or note for this run, which `quorumeter runs` shows.",
)
