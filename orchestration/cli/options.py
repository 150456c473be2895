"""Options that several commands share, and the types that parse their values.

A command lists its options under headings in ``groups``. To add an option, put it into one of those
lists. An option that belongs wherever --delay is accepted goes into `layout`.

Most defaults depend on the engine or the scenario, and are filled in after parsing. Click does not
know them, so the help texts state them.
"""

from collections.abc import Callable, Iterable
from dataclasses import Field, fields
from functools import wraps
from pathlib import Path
from typing import Any

import click

from orchestration.analysis.links import Link, leaders_zone
from orchestration.cli.command import Option, old_words, warn
from orchestration.engines import registry
from orchestration.errors import UsageError, bad_value
from orchestration.load.contract.plan import LoadSettings
from orchestration.spec import limits, request
from orchestration.spec.links import (
    describe_layout,
    layout_warnings,
    parse_links,
    parse_zone,
    with_leader_zone,
)
from orchestration.spec.target import parse_target
from orchestration.system import network
from orchestration.text import exact, series

# --------------------------------------------------------------------------------------------------
# Types


def _name_of(param: click.Parameter | None) -> str:
    """Return the name that the help shows for an option or an argument."""
    if param is None:
        return "The value"
    return param.opts[0] if isinstance(param, click.Option) else param.human_readable_name


class Parsed(click.ParamType[Any]):
    """A type that calls a parser with the text and the name to use in errors."""

    def __init__(self, metavar: str, parse: Callable[[str, str], Any]) -> None:
        self.name = metavar
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        del ctx
        return self._parse(value, _name_of(param)) if isinstance(value, str) else value


class Choice(click.Choice[str]):
    """One of ``words``, in any spelling that `limits.canonical` knows.

    The ``hidden`` words are accepted too, but neither the help nor an error offers them.
    """

    def __init__(self, words: Iterable[str], hidden: Iterable[str] = ()) -> None:
        self._offered = limits.Choice(tuple(words))
        super().__init__([*self._offered.words, *hidden])

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        del ctx
        word = limits.canonical(value)
        return word if word in self.choices else self._offered.parse(value, _name_of(param))

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        del param, ctx
        return f"[{'|'.join(self._offered.words)}]"

    def get_missing_message(self, param: click.Parameter, ctx: click.Context | None) -> str:
        del param, ctx
        return f"Choose {series(self._offered.words, 'or')}."


def _parse_follower_url(text: str, name: str) -> str:
    if text.isdecimal():
        raise UsageError(f"{name} takes a URL. Did you mean --followers {text}?")
    return parse_target(text, name)


URL = Parsed("URL", network.parse_url)
FOLLOWER_URL = Parsed("URL", _parse_follower_url)
TARGET = Parsed("URL", parse_target)
FOLLOWERS = Parsed("N", limits.FOLLOWERS.parse)
RATE = Parsed("PER_S", limits.RATE.parse)
FILE = click.Path(path_type=Path, dir_okay=False)
FOLDER = click.Path(path_type=Path, file_okay=False)

# --------------------------------------------------------------------------------------------------
# The cluster


def engine(names: Iterable[str] = registry.ENGINES, hidden: Iterable[str] = ()) -> Option:
    others = [name for name in names if name != registry.KV.name]
    return Option(
        "--engine",
        type=Choice([registry.KV.name, *others], hidden),
        metavar="NAME",
        help=f"Database to start: kv (the built-in store), {series(others, 'or')}. `quorumeter "
        "engines` shows which are installed. Default: kv.",
    )


def quorums(default: str = "every k that the engine supports") -> Option:
    return Option(
        "--k",
        "-k",
        "quorums",
        metavar="LIST",
        help="Write quorums, such as 2, 0-3 or 0-2,5. k is the number of followers that must "
        f"acknowledge a write. Default: {default}.",
    )


def layout(
    *,
    followers: str = str(registry.DEFAULT_FOLLOWERS),
    delay: str = "0:100 for kv, 0 for other engines",
) -> tuple[Option, ...]:
    """Return the options that describe the followers and their links, with these defaults."""
    return (
        Option("--followers", type=FOLLOWERS, help=f"Number of followers. Default: {followers}."),
        Option(
            "--delay",
            "links",
            type=Parsed("MS:MS", parse_links),
            help="Round-trip time from the leader to the followers in ms: a range such as 1:2, or "
            "a file with the output of ping. Pass one value for all followers, or a list with one "
            "per follower, such as 1:2,30:40. A value can name its zone, as in a=0.3:0.6,b=1:2. "
            f"Default: {delay}.",
        ),
        Option(
            "--leader-zone",
            type=Parsed("ZONE", parse_zone),
            help="Zone of the leader. It need not contain a follower. Default: the first zone "
            "named in --delay.",
        ),
    )


def with_layout(function: Callable[..., int]) -> Callable[..., int]:
    """Decorate a command that has the options of `layout`.

    The command receives ``links`` that include the leader's zone and, if it has --scenario, the
    file's request as ``scenario``. The layout that was understood is reported on stderr.
    """

    @wraps(function)
    def run(leader_zone: str | None, links: tuple[Link, ...] | None, **chosen: Any) -> int:
        from orchestration.spec.scenario_file import read_scenario  # noqa: PLC0415
        from orchestration.system.terminal import one_line  # noqa: PLC0415

        in_file = None
        if (name := chosen.get("scenario")) is not None:
            chosen["scenario"] = scenario = read_scenario(name, old_words())
            in_file = None if chosen.get("attach_url") else scenario.links
        if in_file:
            leader_zone = leader_zone or in_file[0].leader_zone or None
        links = with_leader_zone(links or in_file, leader_zone)
        if links and (len(links) > 1 or leaders_zone(links)[0]):
            if not chosen.get("is_quiet"):
                click.echo(one_line(describe_layout(links)), err=True)
            for warning in layout_warnings(links):
                warn(one_line(warning))
        return function(links=links, **chosen)

    return run


def delay_model(default: str = "independent for kv; other engines support only fifo") -> Option:
    return Option(
        "--delay-model",
        type=Choice(registry.DELAY_MODELS),
        help="With independent, each write has its own link delay and can overtake others. With "
        f"fifo, writes arrive in order, as in a WAL or binlog stream. Default: {default}.",
    )


ACK_HELP = (
    "When followers acknowledge a write: memory (on receipt) or fsync (once it is on disk). "
    "postgres also has apply, valkey has waitaof, and mongodb has majority. PostgreSQL's names "
    "work too: remote_write (memory), on (fsync) and remote_apply (apply). Pass fsync to measure "
    "PostgreSQL's default setting."
)
ACK_DEFAULT = "Default: memory (fsync for etcd)."
SIZED_ENGINES = series(name for name, engine in registry.ENGINES.items() if engine.axis == "size")

place = Option(
    "--in",
    "place",
    type=Choice(["local", "compose"]),
    help="Run the nodes as local processes or, for kv only, in Docker Compose. Default: local.",
)
settings = Option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Engine setting, such as synchronous_standbys=FIRST for postgres. "
    "docs/reference/engines.md lists the settings. Can be repeated.",
)
scenario = Option(
    "--scenario",
    "scenario",
    metavar="FILE",
    help="Read settings from a TOML file, or from a bundled scenario: zones, wan, disks or "
    "sessions. Options override the scenario.",
)

# --------------------------------------------------------------------------------------------------
# An existing cluster

attach = Option(
    "--attach",
    "attach_url",
    type=URL,
    help="URL of the leader of an existing cluster. Default: the background cluster that "
    "`quorumeter up` started.",
)
confirmed = Option(
    "--yes",
    "is_confirmed",
    is_flag=True,
    help="Change the existing cluster without asking for confirmation.",
)
password = Option(
    "--password-file",
    type=FILE,
    help="File that contains the database password. Default: the password in the environment "
    "variable QUORUMETER_PASSWORD.",
)
EXISTING_CLUSTER = (
    Option(
        "--attach",
        "attach_url",
        type=TARGET,
        help="Use an existing cluster instead of starting one. Pass the URL of its leader, such "
        "as postgresql://user@host/db. The command sends writes to the cluster and may change "
        "its write quorum. It restores the settings afterward.",
    ),
    password,
    confirmed,
    Option(
        "--follower",
        "reached_urls",
        multiple=True,
        type=FOLLOWER_URL,
        help="URL of a follower, so that the replica check can compare its data with the "
        "leader's. Can be repeated.",
    ),
    Option(
        "--replica",
        "replica_names",
        multiple=True,
        metavar="NAME",
        help="Count only the named replicas toward k. The confirmation prompt shows their names. "
        "Can be repeated. Default: all replicas except delayed and non-promotable ones.",
    ),
)


def drop_unused(sweep: request.SweepRequest) -> request.SweepRequest:
    """Return the request without the options that have no effect, and warn about each."""
    sweep, warnings = sweep.without_unused()
    for warning in warnings:
        warn(warning)
    return sweep


# --------------------------------------------------------------------------------------------------
# The load and the trials

rate = Option(
    "--rate",
    "rate_per_s",
    type=RATE,
    help="Requests per second, sent on schedule whether or not earlier requests have completed "
    f"(open loop). Default: {exact(request.DEFAULT_RATE_PER_S)}.",
)
users = Option(
    "--users",
    type=Parsed("N", limits.USERS.parse),
    help="Instead of a fixed rate, run N clients that each wait for a response before sending the "
    "next request (closed loop).",
)
trials = Option(
    "--trials",
    type=Parsed("N", limits.TRIALS.parse),
    help=f"Number of trials per k. Default: {request.DEFAULT_TRIALS}.",
)
duration = Option(
    "--duration",
    "duration_s",
    type=Parsed("TIME", limits.DURATION.parse),
    help="Measured time per trial, such as 10s or 2m. "
    f"Default: {exact(request.DEFAULT_DURATION_S)}s.",
)
warmup = Option(
    "--warmup",
    "warmup_s",
    type=Parsed("TIME", limits.WARMUP.parse),
    help="Unmeasured time at the start of each trial. Default: 1s.",
)
seed = Option(
    "--seed",
    type=Parsed("N", limits.SEED.parse),
    help="Seed for all random choices, such as keys and link delays. Default: random.",
)
processes = Option(
    "--processes",
    type=Parsed("N", limits.PROCESSES.parse),
    help="Number of load generator processes. Default: 1.",
)
pin = Option(
    "--pin",
    "is_pinned",
    is_flag=True,
    help="Run the nodes and the load generator on separate CPU cores.",
)


def _load_option(setting: Field[Any]) -> Option:
    limit, about = limits.LOAD[setting.name], setting.metadata
    return Option(
        about["option"],
        type=Choice(limit.words)
        if isinstance(limit, limits.Choice)
        else Parsed(about["option"].rpartition("-")[2].upper(), limit.parse),
        help=f"{about['help']}. Default: {about.get('usual', setting.default)}.",
    )


LOAD_SETTINGS = tuple(map(_load_option, fields(LoadSettings)))

# --------------------------------------------------------------------------------------------------
# Output

MAX_LABEL = 200


def _parse_label(text: str, name: str) -> str:
    if len(text) > MAX_LABEL or not text.isprintable():
        raise bad_value(name, text, f"one line of at most {MAX_LABEL} characters")
    return text


dry_run = Option(
    "--dry-run",
    "is_dry_run",
    is_flag=True,
    help="Print the plan and its expected duration without running it.",
)
out = Option(
    "--out",
    type=FOLDER,
    metavar="DIR",
    help=f"Folder that holds the runs and their reports. Default: {request.DEFAULT_OUT}.",
)
label = Option(
    "--label",
    type=Parsed("TEXT", _parse_label),
    default="",
    help="Name or note for this run. `quorumeter runs` shows it.",
)
json = Option("--json", "is_json", is_flag=True, help="Print the result as JSON.")
quiet = Option("--quiet", "is_quiet", is_flag=True, help="Do not print progress.")
locust_html = Option(
    "--locust-html/--no-locust-html",
    "has_locust_html",
    default=True,  # as in the first release, whose users may look for the file
    help="Keep or discard Locust's own report of each trial (locust.html, about 1 MB). "
    "Default: keep.",
)
